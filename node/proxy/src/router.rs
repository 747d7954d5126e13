//! Finds a container for a connection, here or behind another proxy, and counts connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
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

use crate::affinity::{Affinity, Chosen};
use crate::caches::{self, CACHE_SOCKET, CacheClient};
use crate::header::Ends;
use crate::refusals::Refusals;
use crate::routes::PortCaveat;
use crate::sockets;
use crate::sources::{Way, ways};
use crate::table::{Service, Table, Target};
use crate::traffic::{Flight, Loads};
use crate::waiting::WaitingRoom;
use crate::web::{Load, Protocol};

/// How long a connection waits for a container. A failover takes up to 5 s, and a connection from
/// its first moment should see its end.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// The wait is longer by this much if all hosts of the service are silent. After false alarms, the
/// fleet itself waits that long before it begins a failover.
const SILENT_HOST_WAIT: Duration = Duration::from_secs(12);
/// When a waiting connection looks for that. The tunnel notices a silence within 1.5 s.
const SILENCE_NOTICED_AFTER: Duration = Duration::from_secs(2);
/// Then a request goes to the old version.
const CANARY_WAIT_MAX: Duration = Duration::from_secs(1);
/// The node names a container only after it has started, and may have asked. So this many queries
/// and connections of unknown clients wait for this long.
const STRANGERS_MAX: usize = 128;
const NEW_CONTAINER_TIMEOUT: Duration = Duration::from_secs(3);
/// If an attempt has no answer after this long, the next one starts beside it.
const NEXT_ATTEMPT_AFTER: Duration = Duration::from_millis(250);
/// Another container would cost a sticky client its session.
const STICKY_ATTEMPT_AFTER: Duration = Duration::from_secs(3);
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
    /// It carries requests, which the container's proxy reads. Since release 0.19.0.
    #[serde(default)]
    pub(crate) http: Option<Protocol>,
    #[serde(default)]
    pub(crate) is_for_canary: bool,
    /// The sender wants to know why a request fails. Since release 0.28.0, like the next three.
    #[serde(default)]
    pub(crate) reads_reports: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) affinity: Option<Affinity>,
    /// For the handshake with a container that speaks HTTPS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) server_name: Option<String>,
    /// For the head of an answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) answer_limit: Option<Duration>,
}

impl Opening {
    /// For bytes that the proxy does not read.
    pub(crate) fn of_bytes(target: Target, ends: Ends, is_public: bool) -> Self {
        Self {
            target,
            ends,
            is_public,
            http: None,
            is_for_canary: false,
            reads_reports: false,
            affinity: None,
            server_name: None,
            answer_limit: None,
        }
    }

    pub(crate) fn of_requests(target: Target, ends: Ends, protocol: Protocol) -> Self {
        Self { http: Some(protocol), reads_reports: true, ..Self::of_bytes(target, ends, false) }
    }

    fn service<'a>(&self, table: &'a Table) -> Option<&'a Service> {
        let service = table.service(&self.target)?;
        if self.is_for_canary { service.canary.as_ref().map(|(_, it)| &**it) } else { Some(service) }
    }
}

/// Which candidates a request may get.
#[derive(Default)]
pub(crate) struct Choice {
    /// It has come from another proxy, so it stays on this host.
    pub(crate) is_forwarded: bool,
    pub(crate) first: Option<Candidate>,
    /// It has just failed, so the others come before it.
    pub(crate) last: Option<Candidate>,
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

impl Counted<'_> {
    pub(crate) fn begin_request(&self) -> Flight {
        self.0.state.lock().loads.begin(&self.1)
    }
}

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
pub(crate) enum Candidate {
    Container(String),
    Node(u64),
}

#[derive(Debug)]
pub(crate) struct Router {
    /// One lock, so that a container is counted before the table that it came from is replaced.
    state: Mutex<State>,
    changed: Notify,
    strangers: Semaphore,
    waiting: WaitingRoom,
    cache_socket: PathBuf,
}

#[derive(Debug, Default)]
struct State {
    table: Arc<Table>,
    tunnel: Option<Arc<Tunnel>>,
    connections: BTreeMap<String, u32>,
    loads: Loads,
    refusals: Refusals,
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
    first: Option<Candidate>,
}

impl<'a> Attempts<'a> {
    fn is_new(&self, candidate: &Candidate) -> bool {
        let is_due = self.first.as_ref().is_none_or(|first| first == candidate);
        is_due && !self.running.contains(candidate) && !self.tried.contains(candidate)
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
    pub(crate) fn new(cache_socket: PathBuf) -> Self {
        Self {
            cache_socket,
            state: Mutex::default(),
            changed: Notify::new(),
            waiting: WaitingRoom::default(),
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

    async fn connect_cache(&self, Opening { target, ends, .. }: &Opening) -> Option<Upstream<'_>> {
        let client = CacheClient {
            project: target.project.clone(),
            service: target.service.clone(),
            ip: ends.client.ip(),
        };
        let stream = Runtime::timeout(CONNECT_TIMEOUT, caches::connect(&self.cache_socket, client))
            .await
            .ok()?
            .ok()?;
        Some(Upstream::Local(stream, Counted(self, CACHE_SOCKET.to_owned())))
    }

    /// Open connections and running attempts, by container.
    pub(crate) fn connections(&self) -> BTreeMap<String, u32> {
        self.state.lock().connections.clone()
    }

    /// Connects a client of this host. Waits for a container; see [`WAIT_MAX`].
    pub(crate) async fn connect<'a>(&'a self, opening: &'a Opening) -> Option<Upstream<'a>> {
        Some(self.connect_by(opening, Choice::default()).await?.1)
    }

    /// Connects a client of another proxy. Tries each container of this host once.
    pub(crate) async fn connect_forwarded<'a>(&'a self, opening: &'a Opening) -> Option<Upstream<'a>> {
        Some(self.connect_by(opening, Choice { is_forwarded: true, ..Choice::default() }).await?.1)
    }

    pub(crate) async fn connect_by<'a>(
        &'a self,
        opening: &'a Opening,
        choice: Choice,
    ) -> Option<(Candidate, Upstream<'a>)> {
        let is_forwarded = choice.is_forwarded;
        let mut search = pin!(self.search(opening, choice));
        if opening.is_for_canary {
            return Runtime::timeout(CANARY_WAIT_MAX, search).await.ok()?;
        }

        let mut deadline = Runtime::now() + WAIT_MAX;
        if let Ok(found) = Runtime::timeout(SILENCE_NOTICED_AFTER, &mut search).await {
            return found;
        }
        if !is_forwarded && self.has_only_silent_hosts(opening) {
            deadline += SILENT_HOST_WAIT;
        }
        Runtime::timeout_at(deadline, search).await.ok()?
    }

    /// Whether the service has containers, but only on other hosts that do not answer.
    fn has_only_silent_hosts(&self, opening: &Opening) -> bool {
        let State { table, tunnel, .. } = &*self.state.lock();
        let Some(service) = opening.service(table) else { return false };
        let answers = |node: &u64| tunnel.as_ref().is_some_and(|tunnel| tunnel.is_responsive(*node));
        service.backends.is_empty() && !service.nodes.is_empty() && !service.nodes.iter().any(answers)
    }

    /// Whose turn a request is: all containers have one, on whichever host. One of this host is
    /// busy from now on.
    pub(crate) fn choose(
        &self,
        opening: &Opening,
        is_forwarded: bool,
    ) -> Option<(Candidate, Option<Flight>)> {
        let State { table, tunnel, loads, .. } = &mut *self.state.lock();
        let service = opening.service(table)?;
        if let Some(affinity) = opening.affinity {
            let is_usable = |node| !is_forwarded && tunnel.as_ref().is_some_and(|it| it.is_responsive(node));
            return Some(match affinity.choose(service, table.node, is_usable)? {
                Chosen::Local(backend) => {
                    (Candidate::Container(backend.id.clone()), Some(loads.begin(&backend.id)))
                }
                Chosen::Node(node) => (Candidate::Node(node), None),
            });
        }

        let (local, remote) = (&service.backends, if is_forwarded { &[][..] } else { &service.shares });
        let count = local.len() + remote.len();
        (0..count).map(|_| service.turn.fetch_add(1, Relaxed) % count).find_map(|turn| {
            match local.get(turn) {
                Some(backend) => {
                    Some((Candidate::Container(backend.id.clone()), Some(loads.begin(&backend.id))))
                }
                None => {
                    let node = remote[turn - local.len()];
                    tunnel.as_ref()?.is_responsive(node).then_some((Candidate::Node(node), None))
                }
            }
        })
    }

    pub(crate) fn refusals(&self) -> Vec<PortCaveat> {
        let State { table, refusals, .. } = &mut *self.state.lock();
        refusals.caveats(table)
    }

    pub(crate) fn loads(&self) -> BTreeMap<String, Load> {
        let State { table, loads, .. } = &mut *self.state.lock();
        loads.read(|id| table.containers.contains(id))
    }

    /// Resolves when a container is no longer in the routes.
    pub(crate) async fn until_withdrawn(&self, container: &str) {
        while let changed = self.changed.notified()
            && self.table().containers.contains(container)
        {
            changed.await;
        }
    }

    async fn search<'a>(&'a self, opening: &'a Opening, choice: Choice) -> Option<(Candidate, Upstream<'a>)> {
        let Choice { is_forwarded, first, last } = choice;
        // `choose` has taken the turn of a request.
        let turn = first.as_ref().map(|_| Runtime::random_u64() as usize);
        let mut attempts = Attempts { first, turn, tried: last.into_iter().collect(), ..Attempts::default() };
        let has_one_round = is_forwarded || opening.is_for_canary;
        let mut place = None;
        loop {
            let changed = self.changed.notified();
            let has_started = self.start_next(opening, is_forwarded, &mut attempts).is_some();
            if attempts.first.take().is_some() && !has_started {
                continue;
            }
            let mut pause =
                if opening.affinity.is_some() { STICKY_ATTEMPT_AFTER } else { NEXT_ATTEMPT_AFTER };
            if !has_started && has_one_round && attempts.running.is_empty() {
                return None;
            } else if !has_started && !has_one_round {
                if place.is_none() {
                    place = Some(self.waiting.enter(&opening.target)?);
                }
                pause = RETRY_PAUSE + RETRY_PAUSE_PER_WAITING * self.waiting.count() as u32;
            }
            let is_round_over = tokio::select! {
                biased;
                Some((candidate, upstream)) = attempts.futures.next() => {
                    if let Some(upstream) = upstream {
                        return Some((candidate, upstream));
                    }
                    attempts.running.remove(&candidate);
                    false
                }
                () = changed, if opening.affinity.is_none() || attempts.running.is_empty() => true,
                () = Runtime::sleep(pause) => !has_started,
            };
            if is_round_over && !has_one_round {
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
        let service = opening.service(&table)?;
        if opening.is_public && service.private_ports.contains(&opening.target.port) {
            return None;
        }
        let turn = *attempts.turn.get_or_insert_with(|| service.turn.fetch_add(1, Relaxed));
        // A request by host name must not reach it, as the target of `forward_auth`.
        if service.is_cache && opening.http.is_some() {
            return None;
        }
        if let Some(node) = service
            .is_cache
            .then(|| Candidate::Container(CACHE_SOCKET.to_owned()))
            .filter(|it| attempts.is_new(it))
        {
            attempts.start(node, self.connect_cache(opening));
            return Some(());
        }
        let mut backends =
            rotated(&service.backends, turn).map(|it| (it, Candidate::Container(it.id.clone())));
        if let Some((backend, candidate)) = backends.find(|(_, candidate)| attempts.is_new(candidate)) {
            *state.connections.entry(backend.id.clone()).or_default() += 1;
            drop(state);
            let counted = Counted(self, backend.id.clone());
            // The clients of a pooled connection differ, so headers name them.
            let ways = match opening.http {
                Some(_) => vec![(None, backend.address(opening.target.port))],
                None => ways(&table, backend, &opening.target, opening.ends),
            };
            let port = backend.address(opening.target.port).port();
            attempts.start(candidate, async move {
                let stream = self.connect_container(ways).await;
                if opening.http.is_some() {
                    self.state.lock().refusals.note(&counted.1, &opening.target, port, stream.is_none());
                }
                if stream.is_none() && opening.is_for_canary {
                    counted.begin_request().fail();
                }
                Some(Upstream::Local(stream?, counted))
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
    use crate::routes::{Routes, ServiceRoutes};
    use crate::test_cases::{damaged, seeded};

    fn opening(service: &str, port: u16) -> Opening {
        let target = Target { project: "shop".into(), service: service.into(), port, proxy_protocol: true };
        let client = "[2001:db8::1]:4000".parse().unwrap();
        Opening::of_bytes(target, Ends { client, destination: ([192, 0, 2, 1], 80).into() }, true)
    }

    #[tokio::test]
    async fn only_so_many_connections_wait() {
        let (router, opening) = (Router::new(Default::default()), opening("web", 80));
        let mut waiting: Vec<_> = (0..4096).map(|_| router.connect(&opening).boxed()).collect();
        assert!(waiting.iter_mut().all(|connection| connection.now_or_never().is_none()));
        assert!(matches!(router.connect(&opening).now_or_never(), Some(None)));
        waiting.pop();
        assert!(router.connect(&opening).now_or_never().is_none());
    }

    #[tokio::test]
    async fn services_that_are_down_leave_places_for_the_connections_of_another() {
        let router = Router::new(Default::default());
        let down = ["first", "second", "third"].map(|service| opening(service, 80));
        let mut flood = Vec::new();
        for opening in &down {
            flood.extend((0..5000).map(|_| router.connect(opening).boxed()));
        }
        flood.retain_mut(|connection| connection.now_or_never().is_none());

        assert_eq!(flood.len(), 4096 + 2048 + 1024);
        assert!(router.connect(&opening("web", 80)).now_or_never().is_none(), "it was reset");
        drop(flood);
        assert_eq!(router.waiting.count(), 0);
    }

    /// For how many seconds a connection waits, if the service is on these nodes and none answers.
    async fn wait_s(nodes: Vec<u64>) -> u64 {
        let web = ServiceRoutes {
            project: "shop".into(),
            name: "web".into(),
            exposed: vec![80],
            nodes,
            ..ServiceRoutes::default()
        };
        let router = Router::new(Default::default());
        router.set_table(Table::new(&Routes { services: vec![web.into()], ..Routes::default() }));
        let opening = Opening { is_public: false, ..opening("web", 80) };

        let began = Runtime::now();
        assert!(router.connect(&opening).await.is_none());
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_outlasts_the_longest_wait_for_a_silent_host() {
        assert_eq!(wait_s(vec![2]).await, 20);
        assert_eq!(wait_s(Vec::new()).await, 8);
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
