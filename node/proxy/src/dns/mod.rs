//! The DNS server: answers for services, and forwards other queries unchanged.

mod answer;

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use self::answer::{Decision, decide, is_withheld};
use crate::router::Router;
use crate::sockets;
use crate::table::{DNS_ADDRESS, DNS_PORT};

/// Most bytes of a message over UDP.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 4096;
/// Most queries that wait for an upstream. Further ones get SERVFAIL.
const FORWARDS_MAX: usize = 512;

/// As in the C library.
const UPSTREAMS_MAX: usize = 3;
/// Docker's own server gives up after 4 s.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(3);
/// If an upstream has not answered after this long, the next one is asked too.
const NEXT_UPSTREAM_AFTER: Duration = Duration::from_millis(500);
/// A TCP client that takes longer for a query and its reply is disconnected.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

#[derive(Debug)]
pub(crate) struct Resolver {
    upstreams: Mutex<Vec<SocketAddr>>,
    forwards: Semaphore,
}

impl Resolver {
    pub(crate) fn new() -> Self {
        Self { upstreams: Mutex::default(), forwards: Semaphore::new(FORWARDS_MAX) }
    }

    /// Uses `configured`, or else the servers in `/etc/resolv.conf`. The error is a sentence for the
    /// operator.
    pub(crate) fn set_upstreams(&self, configured: &[SocketAddr]) -> Result<(), String> {
        let listed = match configured {
            [] => std::fs::read_to_string("/etc/resolv.conf").ok().map(|file| name_servers(&file)),
            _ => Some(configured.to_vec()),
        };
        let mut upstreams = self.upstreams.lock();
        if let Some(listed) = listed {
            *upstreams = listed.into_iter().filter(|it| it.ip() != DNS_ADDRESS).take(UPSTREAMS_MAX).collect();
        }
        let problem = "containers cannot resolve names outside the fleet: /etc/resolv.conf has no usable \
                       name server; add one there, or to the setting `proxy.upstreams`";
        if upstreams.is_empty() { Err(problem.to_owned()) } else { Ok(()) }
    }

    /// The reply to `query`. `None` for a client outside this host, and for what is no query.
    pub(crate) async fn reply(
        &self,
        router: &Router,
        client: IpAddr,
        query: &[u8],
        over: Transport,
    ) -> Option<Vec<u8>> {
        let mut table = router.table();
        if !table.is_inside(client) {
            table = router.table_where(|it| it.is_inside(client)).await?;
        }
        if table.awaits(client) && is_withheld(&table, client, query) {
            table = router.table_where(|it| !it.awaits(client)).await.unwrap_or(table);
        }
        let decision = decide(&table, client, query);
        drop(table);
        match decision {
            Decision::Ignore => None,
            Decision::Reply(reply) => Some(reply),
            Decision::Forward { failure } => {
                let forwarded = Runtime::timeout(FORWARD_TIMEOUT, self.forward(query, over)).await;
                Some(forwarded.ok().flatten().unwrap_or(failure))
            }
        }
    }

    pub(crate) async fn serve_tcp(
        &self,
        mut stream: TcpStream,
        client: IpAddr,
        router: &Router,
    ) -> Option<()> {
        loop {
            let one = async {
                let query = read_message(&mut stream).await.ok()?;
                let reply = self.reply(router, client, &query, Transport::Tcp).await?;
                write_message(&mut stream, &reply).await.ok()
            };
            if !matches!(Runtime::timeout(TCP_TIMEOUT, one).await, Ok(Some(()))) {
                sockets::close(stream);
                return Some(());
            }
        }
    }

    async fn forward(&self, query: &[u8], over: Transport) -> Option<Vec<u8>> {
        let _permit = self.forwards.try_acquire().ok()?;
        let mut upstreams = self.upstreams.lock().clone().into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(upstreams.next().map(|upstream| ask(upstream, query, over)));
            if let Ok(answer) = Runtime::timeout(NEXT_UPSTREAM_AFTER, asked.next()).await
                && let Ok(reply) = answer?
                && !is_failure(&reply)
            {
                return Some(reply);
            }
        }
    }
}

/// Whether the next server may know better. Docker and the C library ask it too.
fn is_failure(reply: &[u8]) -> bool {
    let code = reply.get(3).map(|flags| ResponseCode::from_low(flags & 0x0f));
    matches!(code, None | Some(ResponseCode::ServFail | ResponseCode::Refused))
}

async fn ask(upstream: SocketAddr, query: &[u8], over: Transport) -> io::Result<Vec<u8>> {
    if let Transport::Tcp = over {
        let mut stream = TcpStream::connect(upstream).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    // A socket for each query has a random port, which makes replies hard to forge.
    let socket = UdpSocket::bind((sockets::any_like(upstream), 0)).await?;
    socket.connect(upstream).await?;
    socket.send(query).await?;
    loop {
        let mut reply = vec![0; DATAGRAM_BYTES_MAX];
        let len = socket.recv(&mut reply).await?;
        reply.truncate(len);
        if reply.get(..2) == query.get(..2) {
            return Ok(reply);
        }
    }
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).await
}

fn name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let server = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["nameserver", ip, ..] => match ip.split_once('%') {
            None => Some(SocketAddr::new(ip.parse().ok()?, DNS_PORT)),
            Some((ip, zone)) => {
                let index = zone.parse().ok().or_else(|| nix::net::if_::if_nametoindex(zone).ok())?;
                Some(SocketAddrV6::new(ip.parse().ok()?, DNS_PORT, 0, index).into())
            }
        },
        _ => None,
    };
    resolv_conf.lines().filter_map(server).collect()
}

/// The addresses of a name, according to `upstreams`, or else to the host's name servers. `None`:
/// they do not answer.
pub async fn resolve(name: &str, upstreams: &[SocketAddr]) -> Option<Vec<IpAddr>> {
    let (resolver, name) = (Resolver::new(), Name::from_ascii(format!("{name}.")).ok()?);
    resolver.set_upstreams(upstreams).ok()?;
    let mut all = Vec::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        let mut query = Message::new(Runtime::random_u64() as u16, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(name.clone(), kind)).metadata.recursion_desired = true;
        let reply =
            Runtime::timeout(FORWARD_TIMEOUT, resolver.forward(&query.to_vec().ok()?, Transport::Udp)).await;
        all.extend(Message::from_vec(&reply.ok()??).ok()?.answers.iter().filter_map(|it| it.data.ip_addr()));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::test_cases::{damaged, seeded};

    const FILE: &str =
        "nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%gone\nnameserver 192.0.2.1 # a";

    #[test]
    fn name_servers_keep_their_zones() {
        let expected = ["[fe80::1%1]:53", "[fe80::2%7]:53", "192.0.2.1:53"];
        assert_eq!(name_servers(FILE), expected.map(|it| it.parse().unwrap()));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn damaged_files_cause_no_panic(bytes in damaged(FILE.into())) {
            name_servers(&String::from_utf8_lossy(&bytes));
        }
    }
}
