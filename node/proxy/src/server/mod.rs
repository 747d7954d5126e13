//! The proxy process: starts, follows the node's calls, and ends with its last connection.

mod list;
mod reconcile;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::addresses::Addresses;
use crate::certificates::Certificates;
use crate::connection::Shared;
use crate::control::{self, Amendment, List, Request, in_time};
use crate::error::Error;
use crate::firewall::PortRules;
use crate::float::FloatingAddress;
use crate::flows::Flows;
use crate::folder::Saving;
use crate::forwarder::Forwarder;
use crate::handover::{self, Inheritance, Predecessor, Role};
use crate::listeners::Listeners;
use crate::port_users::port_user;
use crate::redirects::Redirects;
use crate::replies::Replies;
use crate::routes::{Forwarding, Status};
use crate::sockets::ACCEPT_PAUSE;
use crate::table::Table;
use crate::udp::{DnsSockets, TunnelSocket};
use crate::watch::KernelWatch;
use crate::web::WebStatus;
use crate::{folder, sockets};

/// How often a proxy retries what has failed, and reads `resolv.conf`, if the node does not call.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Most calls that are being read at a time.
const CALLS_MAX: usize = 16;
/// How long a new process tries to get the folder, and the pause between its attempts.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_PAUSE: Duration = Duration::from_millis(100);

/// The settings of a proxy process.
#[derive(Debug, Clone)]
pub struct Options {
    /// Holds the socket, the lock and the last list. Created with mode 0700 if it is missing.
    pub folder: PathBuf,
}

/// Runs a proxy. If one runs in the folder already, this one takes its sockets over.
///
/// Returns after the last connection once it was taken over or [shut down](crate::shut_down).
/// `stop` resets all connections and returns at once; the list and the addresses stay for the next
/// start. The process must ignore SIGPIPE, as Rust programs do by default.
///
/// # Errors
/// If the folder cannot be used, its proxy does not hand over within 10 s, or a task panics.
pub async fn serve(options: Options, stop: CancellationToken) -> Result<(), Error> {
    let abort = stop.child_token();
    let _abort = abort.clone().drop_guard();
    let shared = Shared::new(sockets::raise_file_limit(), &options.folder, abort)?;
    let Some(inheritance) = stop.run_until_cancelled(acquire(&options.folder)).await else { return Ok(()) };
    let (mut server, claim) = Server::new(options.folder.clone(), shared.clone(), inheritance?).await?;
    let tasks = Runtime::tasks();
    let result = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        failure = tasks.failed() => Err(Error::Failed(failure)),
        () = server.run(claim) => Ok(()),
        never = shared.http.tend(&options.folder) => never,
    };
    shared.abort.cancel();
    server.stop_listening().await;
    server.tunnel.close(&shared).await;
    shared.connections.wait().await;
    shared.http.log.flush(&options.folder).await;
    result
}

async fn acquire(path: &Path) -> Result<Inheritance, Error> {
    let deadline = Runtime::now() + START_TIMEOUT;
    let unusable = |source| Error::Folder { folder: path.to_owned(), source };
    loop {
        if let Some(lock) = folder::lock(path).map_err(unusable)? {
            let files = [(Role::Lock, lock), (Role::Control, folder::listen(path).map_err(unusable)?)].into();
            return Ok(Inheritance { list: folder::load(path), files, predecessor: None });
        }
        match in_time(handover::take_over(path)).await {
            Ok(inheritance) => return Ok(inheritance),
            Err(error) if Runtime::now() > deadline => {
                return Err(Error::Handover { folder: path.to_owned(), source: error.into() });
            }
            // The other process may be starting, ending, or handing over to a third.
            Err(_) => Runtime::sleep(START_PAUSE).await,
        }
    }
}

/// What makes a process the proxy of its folder.
struct Claim {
    control: UnixListener,
    lock: Arc<OwnedFd>,
}

struct Server {
    folder: PathBuf,
    /// That of its [`Claim`].
    lock: Weak<OwnedFd>,
    shared: Arc<Shared>,
    list: Option<Arc<List>>,
    /// See [`Status::list_id`].
    list_id: Option<u64>,
    saving: Saving,
    /// The last [`Server::set_sockets`] was for this list, and nothing has failed in it.
    has_sockets: bool,
    kernel: Arc<Mutex<KernelWatch>>,
    addresses: Addresses,
    flows: Flows,
    certificates: Certificates,
    float: FloatingAddress,
    forwarder: Forwarder,
    redirects: Redirects,
    replies: Replies,
    /// Why no container sees its clients.
    hides_clients: Option<String>,
    port_rules: PortRules,
    listeners: Listeners,
    dns: DnsSockets,
    tunnel: TunnelSocket,
    predecessor: Option<Predecessor>,
    /// Those of the last [`Server::reconcile`].
    problems: Vec<String>,
    name_problems: Vec<String>,
}

impl Server {
    async fn new(
        folder: PathBuf,
        shared: Arc<Shared>,
        inheritance: Inheritance,
    ) -> Result<(Self, Claim), Error> {
        let Inheritance { list, mut files, predecessor } = inheritance;
        let mut take =
            |role| files.remove(&role).ok_or_else(|| io::Error::other(format!("{role:?} is missing")));
        let claim = Claim {
            control: UnixListener::from_std(take(Role::Control)?.into())?,
            lock: Arc::new(take(Role::Lock)?),
        };
        // Callers learn the id of the process that has last called listen(2).
        rustix::net::listen(&claim.control, sockets::BACKLOG).map_err(io::Error::from)?;
        let routes = list.as_ref().map(|list| list.routes.clone()).unwrap_or_default();
        let addresses =
            Table::new(&routes).addresses.into_inner().into_iter().chain(routes.forwarding.served());
        let mut server = Self {
            addresses: Addresses::new(addresses.collect()),
            flows: Flows::default(),
            certificates: Certificates::load(&folder).await,
            float: FloatingAddress::default(),
            forwarder: Forwarder::new(&folder, routes.forwarding.clone()),
            redirects: Redirects::new(&folder, routes.frees_ports),
            replies: Replies::new(&folder),
            hides_clients: None,
            port_rules: PortRules::default(),
            listeners: Listeners::default(),
            dns: DnsSockets::default(),
            tunnel: TunnelSocket::default(),
            predecessor: predecessor.map(|stream| Predecessor::new(stream, &shared.abort)),
            problems: Vec::new(),
            name_problems: Vec::new(),
            lock: Arc::downgrade(&claim.lock),
            list: list.map(Arc::new),
            list_id: None,
            saving: Saving::AtOnce,
            has_sockets: false,
            kernel: Arc::default(),
            folder,
            shared,
        };
        if let (Ok(socket), Ok(packets)) = (take(Role::Tunnel), take(Role::Packets)) {
            server.tunnel.adopt(socket, packets);
        }
        server.set_table(&routes).await;
        server.certificates.serve(&routes.ingress.certificates, &server.shared.http.tls).await;
        if let Some(list) = &server.list {
            let _ = server.shared.resolver.set_upstreams(&list.setup.upstreams);
        }
        for (role, file) in files {
            match role {
                Role::Listener(bind) => server.listeners.adopt(bind, file, &server.shared),
                Role::Dns => server.dns.adopt(file, &server.shared),
                _ => {}
            }
        }
        Ok((server, claim))
    }

    async fn run(&mut self, claim: Claim) {
        let successor = self.follow_calls(claim).await;
        tracing::info!(
            connections = self.shared.connections.len(),
            "the proxy ends with its last connection"
        );
        let (connections, gone) =
            (self.shared.connections.clone(), self.predecessor.as_ref().map(|it| it.gone.clone()));
        let ended = async {
            // The packets and the calls for the predecessor pass through this process.
            if let Some(gone) = gone {
                gone.cancelled().await;
            }
            connections.wait().await;
        };
        let is_last = successor.is_none();
        let follow = async {
            if let Some(successor) = successor {
                let _ = self.follow_successor(successor).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = follow => {}
            () = ended => {}
        }
        // A proxy that has started meanwhile needs the rules.
        if is_last && control::connect(&self.folder).await.is_err() {
            self.replies.remove().await;
        }
    }

    /// Serves until it is shut down or has handed over. Returns the connection to its successor.
    async fn follow_calls(&mut self, claim: Claim) -> Option<UnixStream> {
        self.reconcile(false).await;
        let (mut calls, mut retry_at) = (FuturesUnordered::new(), Runtime::now() + RETRY_INTERVAL);
        loop {
            let (request, mut stream) = tokio::select! {
                biased;
                () = Runtime::sleep_until(retry_at) => {
                    self.reconcile(true).await;
                    retry_at = Runtime::now() + RETRY_INTERVAL;
                    continue;
                }
                Some(call) = calls.next() => match call {
                    Some(call) => call,
                    None => continue,
                },
                accepted = claim.control.accept(), if calls.len() < CALLS_MAX => {
                    match accepted {
                        Ok((stream, _)) => calls.push(read_call(stream)),
                        Err(_) => Runtime::sleep(ACCEPT_PAUSE).await,
                    }
                    continue;
                }
            };
            match request {
                Request::Apply(list) => {
                    self.set_list(*list).await;
                    self.confirm(stream).await;
                }
                Request::Amend(Amendment { of, change }) => {
                    // Only an older node sends a change in this form. It then sends its whole list.
                    let is_current = change.is_none() && self.list_id == Some(of);
                    self.confirm_if(is_current, stream).await;
                }
                Request::Change(changes) => {
                    let is_applied = self.change(*changes).await.is_some();
                    self.confirm_if(is_applied, stream).await;
                }
                Request::PortUser(port) => Runtime::run_task("find the user of a port", async move {
                    let user = Runtime::blocking(move || port_user(port)).await.unwrap_or_default();
                    let _ = in_time(control::send(&mut stream, &user)).await;
                }),
                Request::Probe(address) => {
                    let tunnel = self.shared.router.tunnel();
                    Runtime::run_task("probe a proxy", async move {
                        let answers = match tunnel {
                            Some(tunnel) => tunnel.answers(address).await,
                            None => false,
                        };
                        let _ = in_time(control::send(&mut stream, &answers)).await;
                    });
                }
                Request::Store(files) => {
                    self.certificates.add(files);
                    self.reconcile(false).await;
                    let _ = in_time(control::send(&mut stream, &())).await;
                }
                Request::ShutDown => {
                    self.shut_down(claim).await;
                    let _ = in_time(control::send(&mut stream, &())).await;
                    return None;
                }
                Request::TakeOver | Request::Succeed => {
                    if let Some(list) = self.list.as_mut().filter(|_| request == Request::TakeOver) {
                        Arc::make_mut(list).routes.frees_ports = false;
                        (self.list_id, self.has_sockets) = (None, false);
                        self.reconcile(false).await;
                    }
                    match self.hand_over(&claim, &mut stream).await {
                        Ok(()) => return Some(stream),
                        Err(error) => {
                            tracing::warn!(%error, "a new proxy did not take over; this one goes on")
                        }
                    }
                }
            }
        }
    }

    /// The answer `null` makes the node send its whole list.
    async fn confirm_if(&mut self, has_the_list: bool, mut caller: UnixStream) {
        if has_the_list {
            self.confirm(caller).await;
        } else {
            let _ = in_time(control::send(&mut caller, &())).await;
        }
    }

    async fn confirm(&mut self, mut caller: UnixStream) {
        self.reconcile(false).await;
        let status = self.status().await;
        Runtime::run_task("answer the node", async move {
            let _ = in_time(control::send(&mut caller, &status)).await;
        });
    }

    /// Keeps the routes current for connections that wait, and counts the open ones.
    async fn follow_successor(&mut self, mut stream: UnixStream) -> Result<(), Error> {
        control::send(&mut stream, &()).await?;
        while let Request::Apply(list) = control::receive(&mut stream).await? {
            self.set_list(*list).await;
            control::send(&mut stream, &self.status().await).await?;
        }
        Ok(())
    }

    async fn status(&mut self) -> Status {
        let table = self.shared.router.table();
        let wanted = self.list.as_ref().map(|list| list.routes.ingress.certificates.clone());
        let mut status = Status {
            version: env!("CARGO_PKG_VERSION").into(),
            list_id: self.list_id,
            conflicts: table.conflicts.clone(),
            connections: self.shared.router.connections(),
            problems: [&table.problems[..], &table.bridge_problems, &self.problems].concat(),
            name_problems: self.name_problems.clone(),
            forwards: self.forwarder.works(),
            broken_ways: self.shared.router.tunnel().map(|it| it.broken_ways()).unwrap_or_default(),
            caveats: [self.port_rules.review(&table), table.caveats.clone(), self.shared.router.refusals()]
                .concat(),
            web: WebStatus {
                listens: false,
                missing: self.certificates.missing(&wanted.unwrap_or_default()),
                can_hold: self.float.can_hold(),
                containers: self.shared.router.loads(),
                traffic: table.sites.traffic(),
                dropped_lines: self.shared.http.log.dropped(),
            },
        };
        status.problems.extend(self.shared.overload().into_iter().chain(self.shared.router.shortage()));
        status.problems.extend(self.shared.http.log.problem());
        status.caveats.extend(table.hidden_clients(self.hides_clients.as_deref()));
        self.forwarder.count(&mut status.connections).await;
        self.listeners.report(&table, &mut status);
        self.predecessor.take_if(|predecessor| predecessor.gone.is_cancelled());
        if let (Some(predecessor), Some(list)) = (&mut self.predecessor, &self.list) {
            predecessor.apply(list, &mut status).await;
        }
        status
    }

    async fn hand_over(&mut self, claim: &Claim, successor: &mut UnixStream) -> Result<(), Error> {
        let mut files = vec![(Role::Lock, claim.lock.as_fd()), (Role::Control, claim.control.as_fd())];
        files.extend(self.tunnel.socket().map(|socket| (Role::Tunnel, socket)));
        files.extend(self.dns.socket().map(|socket| (Role::Dns, socket)));
        files.extend(self.listeners.sockets().map(|(bind, socket)| (Role::Listener(bind), socket)));
        let packets = in_time(handover::offer(successor, self.list.as_deref().cloned(), files)).await?;
        self.stop_listening().await;
        self.tunnel.retire(packets, &self.shared).await;
        Ok(())
    }

    async fn shut_down(&mut self, claim: Claim) {
        self.stop_listening().await;
        let addresses = self.addresses.set(&BTreeSet::new()).await;
        self.redirects.set(BTreeSet::new(), false).await;
        if let Err(problem) = addresses.and(self.forwarder.set(&Forwarding::default(), false).await) {
            tracing::warn!("{problem}");
        }
        let _ = self.float.set(None, false).await;
        self.certificates.serve(&Default::default(), &self.shared.http.tls).await;
        folder::forget_list(&self.folder);
        let _ = std::fs::remove_file(self.folder.join(control::SOCKET));
        drop(claim);
    }

    async fn stop_listening(&mut self) {
        self.listeners.close().await;
        self.dns.retain(None).await;
        self.shared.mirrors.close();
        self.shared.connections.close();
        self.shared.http.retire();
    }
}

async fn read_call(mut stream: UnixStream) -> Option<(Request, UnixStream)> {
    // Another user may have connected before the socket got its mode.
    let uid = stream.peer_cred().ok()?.uid();
    if uid != 0 && uid != rustix::process::geteuid().as_raw() {
        return None;
    }
    match in_time(control::receive(&mut stream)).await {
        Ok(request) => return Some((request, stream)),
        // Any message tells the caller this version.
        Err(Error::Version { .. }) => drop(in_time(control::send(&mut stream, &())).await),
        Err(error) => tracing::debug!(%error, "cannot read a call"),
    }
    None
}
