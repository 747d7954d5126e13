//! Finds a container for a connection, here or behind another proxy, and counts connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use longshore_core::{Instant, Runtime};
use longshore_raft::transport::tunnel::{Stream, Tunnel};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};

use crate::header::Ends;
use crate::sockets;
use crate::sources::{Way, ways};
use crate::table::{Table, Target};

/// How long a connection waits for a container. A failover takes up to 5 s, and a connection from
/// its first moment should see its end.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// The node names a container only after it has started, and may have asked. So this many queries
/// and connections of unknown clients wait for this long.
const STRANGERS_MAX: usize = 128;
const NEW_CONTAINER_TIMEOUT: Duration = Duration::from_secs(3);
/// Most connections that wait for a container. Further ones are reset.
const WAITING_MAX: usize = 4096;
/// If an attempt has no answer after this long, the next one starts beside it.
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_millis(250);
/// The pause after all candidates have failed. It grows with each waiting connection, so that all
/// of them together make at most 5,000 rounds a second.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const RETRY_PAUSE_PER_WAITING: Duration = Duration::from_micros(200);
/// Allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a lack of ports is reported: until the closed connections have freed theirs.
const SHORTAGE_REPORTED: Duration = Duration::from_secs(60);

/// What a connection is for. As JSON, it opens a stream to another proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opening {
    pub(crate) target: Target,
    pub(crate) ends: Ends,
    /// It has come from another machine to a listener on all addresses.
    #[serde(default)]
    pub(crate) is_public: bool,
}

/// A way to a container, on which nothing has been sent.
#[derive(Debug)]
pub(crate) enum Upstream<'a> {
    Local(TcpStream, Counted<'a>),
    Remote(Stream),
}

/// Counts as a connection to a container until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted<'a>(&'a Router, String);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let connections = &mut self.0.state.lock().connections;
        match connections.get_mut(&self.1) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(connections.remove(&self.1)),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Candidate {
    Container(String),
    Node(u64),
}

#[derive(Debug)]
pub(crate) struct Router {
    /// One lock, so that a container is counted before the table that it came from is replaced.
    state: Mutex<State>,
    changed: Notify,
    strangers: Semaphore,
    waiting: Semaphore,
}

#[derive(Debug, Default)]
struct State {
    table: Arc<Table>,
    tunnel: Option<Arc<Tunnel>>,
    connections: BTreeMap<String, u32>,
    /// When a connection last found no free port, and to where.
    shortage: Option<(Instant, SocketAddr)>,
}

/// The attempts of one connection.
#[derive(Default)]
struct Attempts<'a> {
    futures: FuturesUnordered<BoxFuture<'a, (Candidate, Option<Upstream<'a>>)>>,
    running: BTreeSet<Candidate>,
    /// The candidates of this round.
    tried: BTreeSet<Candidate>,
    turn: Option<usize>,
}

impl<'a> Attempts<'a> {
    fn is_new(&self, candidate: &Candidate) -> bool {
        !self.running.contains(candidate) && !self.tried.contains(candidate)
    }

    fn start(
        &mut self,
        candidate: Candidate,
        attempt: impl Future<Output = Option<Upstream<'a>>> + Send + 'a,
    ) {
        self.running.insert(candidate.clone());
        self.tried.insert(candidate.clone());
        self.futures.push(attempt.map(|upstream| (candidate, upstream)).boxed());
    }
}

impl Router {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::default(),
            changed: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
            strangers: Semaphore::new(STRANGERS_MAX),
        }
    }

    pub(crate) fn table(&self) -> Arc<Table> {
        self.state.lock().table.clone()
    }

    pub(crate) fn set_table(&self, table: Table) {
        let _old = std::mem::replace(&mut self.state.lock().table, Arc::new(table));
        self.changed.notify_waiters();
    }

    /// The first table that fulfils a condition about a new container. `None`: none has come in
    /// time.
    pub(crate) async fn table_where(&self, holds: impl Fn(&Table) -> bool) -> Option<Arc<Table>> {
        let (_permit, deadline) =
            (self.strangers.try_acquire().ok()?, Runtime::now() + NEW_CONTAINER_TIMEOUT);
        loop {
            let (changed, table) = (self.changed.notified(), self.table());
            if holds(&table) {
                return Some(table);
            }
            Runtime::timeout_at(deadline, changed).await.ok()?;
        }
    }

    pub(crate) fn set_tunnel(&self, tunnel: Option<Arc<Tunnel>>) {
        self.state.lock().tunnel = tunnel;
        self.changed.notify_waiters();
    }

    pub(crate) fn tunnel(&self) -> Option<Arc<Tunnel>> {
        self.state.lock().tunnel.clone()
    }

    /// A sentence for the operator if connections have failed for lack of ports.
    pub(crate) fn shortage(&self) -> Option<String> {
        let (_, address) = self.state.lock().shortage.filter(|(at, _)| at.elapsed() < SHORTAGE_REPORTED)?;
        Some(format!(
            "connections to the container at {address} find no free port: add replicas, or set \
             `sysctl net.ipv4.tcp_timestamps=1` if that is 0"
        ))
    }

    async fn connect_container(&self, ways: Vec<Way>) -> Option<TcpStream> {
        for (source, address) in ways {
            match Runtime::timeout(CONNECT_TIMEOUT, sockets::connect(source, address)).await {
                Ok(Ok(stream)) => return Some(stream),
                Ok(Err(error)) if sockets::lacks_port(&error) => {
                    self.state.lock().shortage = Some((Runtime::now(), address));
                }
                _ => {}
            }
        }
        None
    }

    /// Open connections and running attempts, by container.
    pub(crate) fn connections(&self) -> BTreeMap<String, u32> {
        self.state.lock().connections.clone()
    }

    /// Connects a client of this host. Waits up to [`WAIT_MAX`] for a container.
    pub(crate) async fn connect<'a>(&'a self, opening: &'a Opening) -> Option<Upstream<'a>> {
        Runtime::timeout(WAIT_MAX, self.search(opening, false)).await.ok()?
    }

    /// Connects a client of another proxy. Tries each container of this host once.
    pub(crate) async fn connect_forwarded<'a>(&'a self, opening: &'a Opening) -> Option<Upstream<'a>> {
        Runtime::timeout(WAIT_MAX, self.search(opening, true)).await.ok()?
    }

    async fn search<'a>(&'a self, opening: &'a Opening, is_forwarded: bool) -> Option<Upstream<'a>> {
        let (mut attempts, mut permit) = (Attempts::default(), None);
        loop {
            let changed = self.changed.notified();
            let has_started = self.start_next(opening, is_forwarded, &mut attempts).is_some();
            let mut pause = NEXT_ATTEMPT_AFTER;
            if !has_started && is_forwarded && attempts.running.is_empty() {
                return None;
            } else if !has_started && !is_forwarded {
                if permit.is_none() {
                    permit = Some(self.waiting.try_acquire().ok()?);
                }
                let waiting = WAITING_MAX - self.waiting.available_permits();
                pause = RETRY_PAUSE + RETRY_PAUSE_PER_WAITING * waiting as u32;
            }
            let is_round_over = tokio::select! {
                biased;
                Some((candidate, upstream)) = attempts.futures.next() => {
                    if upstream.is_some() {
                        return upstream;
                    }
                    attempts.running.remove(&candidate);
                    false
                }
                () = changed => true,
                () = Runtime::sleep(pause) => !has_started,
            };
            if is_round_over && !is_forwarded {
                attempts.tried.clear();
            }
        }
    }

    /// Starts an attempt with the next container of this host, else with the next node.
    fn start_next<'a>(
        &'a self,
        opening: &'a Opening,
        is_forwarded: bool,
        attempts: &mut Attempts<'a>,
    ) -> Option<()> {
        let mut state = self.state.lock();
        let table = state.table.clone();
        let service = table.service(&opening.target)?;
        if opening.is_public && service.private_ports.contains(&opening.target.port) {
            return None;
        }
        let turn = *attempts.turn.get_or_insert_with(|| service.turn.fetch_add(1, Relaxed));
        let mut backends =
            rotated(&service.backends, turn).map(|it| (it, Candidate::Container(it.id.clone())));
        if let Some((backend, candidate)) = backends.find(|(_, candidate)| attempts.is_new(candidate)) {
            *state.connections.entry(backend.id.clone()).or_default() += 1;
            drop(state);
            let counted = Counted(self, backend.id.clone());
            let ways = ways(&table, backend, &opening.target, opening.ends);
            attempts.start(candidate, async move {
                Some(Upstream::Local(self.connect_container(ways).await?, counted))
            });
            return Some(());
        }
        let tunnel = state.tunnel.clone().filter(|_| !is_forwarded)?;
        drop(state);
        let nodes =
            rotated(&service.nodes, turn).copied().filter(|&node| attempts.is_new(&Candidate::Node(node)));
        let node = nodes.min_by_key(|&node| !tunnel.is_responsive(node))?;
        attempts.start(Candidate::Node(node), async move {
            tunnel.open(node, &serde_json::to_vec(opening).ok()?).await.map(Upstream::Remote)
        });
        Some(())
    }
}

fn rotated<T>(items: &[T], by: usize) -> impl Iterator<Item = &T> {
    let (before, after) = items.split_at(by % items.len().max(1));
    after.iter().chain(before)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::test_cases::{damaged, seeded};

    fn opening(service: &str, port: u16) -> Opening {
        let target = Target { project: "shop".into(), service: service.into(), port, proxy_protocol: true };
        let client = "[2001:db8::1]:4000".parse().unwrap();
        Opening { target, ends: Ends { client, destination: ([192, 0, 2, 1], 80).into() }, is_public: true }
    }

    #[tokio::test]
    async fn only_so_many_connections_wait() {
        let (router, opening) = (Router::new(), opening("web", 80));
        let mut waiting: Vec<_> = (0..WAITING_MAX).map(|_| router.connect(&opening).boxed()).collect();
        assert!(waiting.iter_mut().all(|connection| connection.now_or_never().is_none()));
        assert!(matches!(router.connect(&opening).now_or_never(), Some(None)));
        waiting.pop();
        assert!(router.connect(&opening).now_or_never().is_none());
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn openings_survive_encoding(service in ".*", port: u16) {
            let bytes = serde_json::to_vec(&opening(&service, port)).unwrap();
            prop_assert_eq!(serde_json::from_slice::<Opening>(&bytes).unwrap(), opening(&service, port));
        }

        #[test]
        fn damaged_openings_cause_no_panic(bytes in damaged(serde_json::to_vec(&opening("web", 80)).unwrap())) {
            if let Ok(opening) = serde_json::from_slice::<Opening>(&bytes) {
                crate::header::encode_v2(opening.ends);
            }
        }
    }
}
