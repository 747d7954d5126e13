//! Serves one connection, of a client or of another proxy.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_raft::transport::tunnel::Incoming;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::caches::CACHE_SOCKET;
use crate::dns::Resolver;
use crate::firewall::Firewall;
use crate::header::{self, Ends, Parsed};
use crate::http::Http;
use crate::mirrors::Mirrors;
use crate::relay;
use crate::router::{Opening, Router, Upstream};
use crate::table::{Purpose, SERVICE_ADDRESSES, SIDE_PORT, Table};

/// How long a balancer has for its header. Without one, a server that speaks first is this late.
const HEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// What all connections share.
pub(crate) struct Shared {
    pub(crate) router: Arc<Router>,
    pub(crate) http: Arc<Http>,
    pub(crate) mirrors: Mirrors,
    pub(crate) resolver: Resolver,
    pub(crate) firewall: Arc<Firewall>,
    /// Closed once the process takes no new connections.
    pub(crate) connections: TaskTracker,
    /// Resets all connections and stops all tasks.
    pub(crate) abort: CancellationToken,
    budget: Budget,
}

impl Shared {
    pub(crate) fn new(
        file_limit: u64,
        folder: &Path,
        abort: CancellationToken,
    ) -> std::io::Result<Arc<Self>> {
        let budget = Budget::new(file_limit);
        let cache_socket = folder.with_file_name(CACHE_SOCKET);
        let (router, resolver, connections) =
            (Arc::new(Router::new(cache_socket)), Resolver::new(), budget.connections.clone());
        let http = Http::new(router.clone(), budget.clone(), abort.clone())?;
        let mirrors = Mirrors::new(folder, router.clone(), abort.clone());
        let firewall = Arc::default();
        Ok(Arc::new(Self { router, http, mirrors, resolver, firewall, connections, abort, budget }))
    }

    /// A sentence for the operator if new connections are reset.
    pub(crate) fn overload(&self) -> Option<String> {
        let limit = self.connections.len();
        self.budget.is_spent().then(|| format!("the proxy has reached its limit of {limit} connections"))
    }

    /// Runs `work` as one connection, or drops it if there are too many.
    pub(crate) fn start(&self, work: impl Future + Send + 'static) {
        if !self.budget.is_spent() {
            // Boxed, because each future that wraps it would otherwise store it again.
            let work = self.abort.clone().run_until_cancelled_owned(Box::pin(work));
            let token = self.connections.token();
            Runtime::run_task("connection", async move {
                work.await;
                drop(token);
            });
        }
    }

    /// Serves a connection that a listener has accepted.
    pub(crate) async fn serve_client(
        self: Arc<Self>,
        mut stream: TcpStream,
        client: SocketAddr,
    ) -> Option<()> {
        let plain = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let mut ends = Ends { client: plain(client), destination: plain(stream.local_addr().ok()?) };
        if ends.destination.port() == SIDE_PORT && SERVICE_ADDRESSES.contains(ends.destination.ip()) {
            ends.destination.set_port(rustix::net::sockopt::ip_original_dst(&stream).ok()?.port());
        }
        let (mut table, client) = (self.router.table(), ends.client.ip());
        if table.awaits(client) {
            let is_known = |table: &Table| !table.awaits(client);
            match table.purpose(client, ends.destination) {
                None => table = self.router.table_where(is_known).await?,
                // It may be a new container of a trusted service.
                Some((_, Purpose::Web(_))) if table.sites.trusts_services() => {
                    table = self.router.table_where(is_known).await.unwrap_or(table);
                }
                Some(_) => {}
            }
        }
        let (bind, purpose) = table.purpose(client, ends.destination)?;
        let is_public = bind.is_wildcard() && !client.is_loopback();
        let (purpose, is_balancer) = (purpose.clone(), table.is_balancer(client));
        let is_https = bind.port == table.sites.ingress.https_port;
        drop(table);
        let mut first = Vec::new();
        let target = match purpose {
            Purpose::Dns => return self.resolver.serve_tcp(stream, client, &self.router).await,
            Purpose::Web(_) => {
                if is_balancer {
                    ends = read_header(&mut stream, &mut first).await?.unwrap_or(ends);
                }
                let _counted = self.budget.web_clients.token();
                return Box::pin(self.http.serve_client(stream, first, ends, is_https)).await;
            }
            Purpose::Published(target) if is_balancer => {
                ends = read_header(&mut stream, &mut first).await?.unwrap_or(ends);
                target
            }
            Purpose::Published(target) | Purpose::Exposed(target) => target,
        };
        let opening = Opening::of_bytes(target, ends, is_public);
        match self.router.connect(&opening).await? {
            Upstream::Local(backend, _counted) => {
                relay::local(stream, backend, [header_for(&opening), first].concat()).await;
            }
            Upstream::Remote(remote) => relay::tunnelled(stream, remote, first).await,
        }
        Some(())
    }

    /// Serves a stream of another proxy. A connection is never forwarded again.
    pub(crate) async fn serve_peer(self: Arc<Self>, mut incoming: Incoming) -> Option<()> {
        let opening = incoming.opening().await.ok()?;
        if self.connections.is_closed() {
            incoming.redirect().await;
            return None;
        }
        let Ok(opening) = serde_json::from_slice::<Opening>(&opening) else {
            if let Ok(opening) = serde_json::from_slice(&opening) {
                return Box::pin(self.mirrors.serve_peer(incoming, opening)).await;
            }
            return self.router.tunnel()?.serve_detour(incoming, &opening).await;
        };
        if opening.http.is_some() {
            return Box::pin(self.http.serve_peer(incoming, opening)).await;
        }
        let Some(Upstream::Local(backend, _counted)) = self.router.connect_forwarded(&opening).await else {
            incoming.refuse().await;
            return None;
        };
        relay::write_all(&backend, &header_for(&opening)).await.ok()?;
        relay::tunnelled(backend, incoming.accept().await, Vec::new()).await;
        Some(())
    }
}

fn header_for(opening: &Opening) -> Vec<u8> {
    if opening.target.proxy_protocol { header::encode_v2(opening.ends) } else { Vec::new() }
}

/// Reads a balancer's header, if it sends one, and leaves further bytes in `data`. Returns `None`
/// for an invalid header.
async fn read_header(stream: &mut TcpStream, data: &mut Vec<u8>) -> Option<Option<Ends>> {
    let deadline = Runtime::now() + HEADER_TIMEOUT;
    loop {
        let parsed = header::parse(data);
        match parsed {
            Parsed::Header { len, ends } => {
                data.drain(..len);
                return Some(ends);
            }
            Parsed::Absent => return Some(None),
            Parsed::Invalid => return None,
            Parsed::Undecided | Parsed::Incomplete => {}
        }
        if Runtime::timeout_at(deadline, stream.read_buf(data)).await.unwrap_or(Ok(0)).ok()? == 0 {
            return (parsed == Parsed::Undecided).then_some(None);
        }
    }
}
