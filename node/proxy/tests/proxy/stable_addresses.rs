//! The kernel forwards a stable address. The client and the containers have network namespaces of
//! their own.

use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::fixtures::*;

const STABLE: Ipv4Addr = Ipv4Addr::new(172, 18, 255, 249);
const OLD: Ipv4Addr = Ipv4Addr::new(172, 18, 1, 2);
const NEW: Ipv4Addr = Ipv4Addr::new(172, 18, 2, 2);
/// Far more than the proxy's own flows.
const REQUESTS: usize = 100;

/// Both ends of a connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    async fn open(container: &TcpListener) -> Self {
        let socket = within("client", TcpSocket::new_v4).unwrap();
        let client = soon(socket.connect((STABLE, TARGET).into())).await.unwrap();
        let (server, _) = soon(container.accept()).await.unwrap();
        Self { client, server }
    }

    /// The container replies and closes, as a web server does.
    async fn finish(mut self) {
        self.server.write_all(b"reply").await.unwrap();
        drop(self.server);
        let mut reply = Vec::new();
        soon(self.client.read_to_end(&mut reply)).await.unwrap();
        assert_eq!(reply, b"reply");
    }
}

fn add_namespaces() {
    shell(
        "echo 1 > /proc/sys/net/ipv4/ip_forward && mount -t tmpfs none /run && add() {
           ip netns add $1 && ip link add $1 type veth peer name eth0 netns $1 && ip link set $1 up &&
           ip address add $2.1/24 dev $1 && ip -n $1 link set eth0 up &&
           ip -n $1 address add $2.2/24 dev eth0 && ip -n $1 route add default via $2.1
         } && add client 172.18.0 && add old 172.18.1 && add new 172.18.2",
    );
}

fn listen(namespace: &str) -> TcpListener {
    let listener = within(namespace, || std::net::TcpListener::bind(("0.0.0.0", TARGET))).unwrap();
    listener.set_nonblocking(true).unwrap();
    TcpListener::from_std(listener).unwrap()
}

async fn lead_to(host: &mut Host, target: Ipv4Addr) {
    host.routes.forwarding.targets = [(STABLE, vec![target])].into();
    assert_eq!(host.apply().await.problems, [""; 0]);
}

fn flows() -> usize {
    shell("cat /proc/sys/net/netfilter/nf_conntrack_count").trim().parse().unwrap()
}

#[tokio::test]
async fn only_open_connections_keep_their_flows_to_an_old_container() {
    if !is_isolated("") {
        return;
    }
    add_namespaces();
    let old = listen("old");
    let new = listen("new");
    let mut host = Host::start(&fleet(), 1).await;
    lead_to(&mut host, OLD).await;

    let open = Connection::open(&old).await;
    for _ in 0..REQUESTS {
        Connection::open(&old).await.finish().await;
    }
    assert!(flows() > REQUESTS / 2);

    lead_to(&mut host, NEW).await;
    until(async || flows() < REQUESTS / 10).await;
    open.finish().await;
    Connection::open(&new).await.finish().await;
}
