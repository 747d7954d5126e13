//! The proxy process: starts, follows the node's calls, and ends with its last connection.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::Runtime;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::addresses::Addresses;
use crate::connection::Shared;
use crate::control::{self, List, Request, in_time};
use crate::error::Error;
use crate::flows::Flows;
use crate::forwarder::Forwarder;
use crate::handover::{self, Inheritance, Predecessor, Role};
use crate::listeners::{ACCEPT_PAUSE, Listeners};
use crate::port_users::port_user;
use crate::routes::{Forwarding, Status};
use crate::table::Table;
use crate::udp::{DnsSocket, TunnelSocket};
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
    let shared = Shared::new(sockets::raise_file_limit(), abort);
    let Some(inheritance) = stop.run_until_cancelled(acquire(&options.folder)).await else { return Ok(()) };
    let (mut server, claim) = Server::new(options.folder, shared.clone(), inheritance?)?;
    let tasks = Runtime::tasks();
    let result = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        failure = tasks.failed() => Err(Error::Failed(failure)),
        () = server.run(claim) => Ok(()),
    };
    shared.abort.cancel();
    server.stop_listening().await;
    server.tunnel.close(&shared).await;
    shared.connections.wait().await;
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
    lock: OwnedFd,
}

struct Server {
    folder: PathBuf,
    shared: Arc<Shared>,
    list: Option<List>,
    is_saved: bool,
    addresses: Addresses,
    flows: Flows,
    forwarder: Forwarder,
    listeners: Listeners,
    dns: DnsSocket,
    tunnel: TunnelSocket,
    predecessor: Option<Predecessor>,
    /// Those of the last [`Server::reconcile`].
    problems: Vec<String>,
    name_problems: Vec<String>,
}

impl Server {
    fn new(folder: PathBuf, shared: Arc<Shared>, inheritance: Inheritance) -> Result<(Self, Claim), Error> {
        let Inheritance { list, mut files, predecessor } = inheritance;
        let mut take =
            |role| files.remove(&role).ok_or_else(|| io::Error::other(format!("{role:?} is missing")));
        let claim =
            Claim { control: UnixListener::from_std(take(Role::Control)?.into())?, lock: take(Role::Lock)? };
        let (mut listeners, mut dns, mut tunnel) = <(Listeners, DnsSocket, TunnelSocket)>::default();
        if let (Ok(socket), Ok(packets)) = (take(Role::Tunnel), take(Role::Packets)) {
            tunnel.adopt(socket, packets);
        }
        if let Some(list) = &list {
            shared.router.set_table(Table::new(&list.routes));
            shared.resolver.set_upstreams(&list.setup.upstreams);
        }
        for (role, file) in files {
            match role {
                Role::Listener(bind) => listeners.adopt(bind, file, &shared),
                Role::Dns => dns.adopt(file, &shared),
                _ => {}
            }
        }
        let forwarding = list.as_ref().map(|list| list.routes.forwarding.clone()).unwrap_or_default();
        let addresses = Addresses::new(
            shared.router.table().addresses.iter().copied().chain(forwarding.served()).collect(),
        );
        let forwarder = Forwarder::new(&folder, forwarding);
        let predecessor = predecessor.map(|stream| Predecessor::new(stream, &shared.abort));
        let (is_saved, problems, name_problems) = (false, Vec::new(), Vec::new());
        Ok((
            Self {
                folder,
                shared,
                list,
                is_saved,
                addresses,
                flows: Flows::default(),
                forwarder,
                listeners,
                dns,
                tunnel,
                predecessor,
                problems,
                name_problems,
            },
            claim,
        ))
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
    }

    /// Serves until it is shut down or has handed over. Returns the connection to its successor.
    async fn follow_calls(&mut self, claim: Claim) -> Option<UnixStream> {
        self.reconcile().await;
        let (mut calls, mut retry_at) = (FuturesUnordered::new(), Runtime::now() + RETRY_INTERVAL);
        loop {
            let (request, mut stream) = tokio::select! {
                biased;
                () = Runtime::sleep_until(retry_at) => {
                    self.reconcile().await;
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
                Request::Apply(list) => self.apply(*list, stream).await,
                Request::PortUser(port) => Runtime::run_task("find the user of a port", async move {
                    let user = Runtime::blocking(move || port_user(port)).await.unwrap_or_default();
                    let _ = in_time(control::send(&mut stream, &user)).await;
                }),
                Request::ShutDown => {
                    self.shut_down(claim).await;
                    let _ = in_time(control::send(&mut stream, &())).await;
                    return None;
                }
                Request::TakeOver => match self.hand_over(&claim, &mut stream).await {
                    Ok(()) => return Some(stream),
                    Err(error) => tracing::warn!(%error, "a new proxy did not take over; this one goes on"),
                },
            }
        }
    }

    async fn apply(&mut self, list: List, mut caller: UnixStream) {
        self.set_list(list);
        self.reconcile().await;
        let status = self.status().await;
        Runtime::run_task("answer the node", async move {
            let _ = in_time(control::send(&mut caller, &status)).await;
        });
    }

    /// Keeps the routes current for connections that wait, and counts the open ones.
    async fn follow_successor(&mut self, mut stream: UnixStream) -> Result<(), Error> {
        control::send(&mut stream, &()).await?;
        while let Request::Apply(list) = control::receive(&mut stream).await? {
            self.set_list(*list);
            control::send(&mut stream, &self.status().await).await?;
        }
        Ok(())
    }

    fn set_list(&mut self, mut list: List) {
        if let Some(last) = self.list.as_ref().filter(|_| list.routes.keeps_forwarding) {
            list.routes.forwarding.clone_from(&last.routes.forwarding);
        }
        if self.list.as_ref() != Some(&list) {
            // Peers first: the new table wakes connections that ask for them.
            self.tunnel.set_peers(&list);
            self.shared.router.set_table(Table::new(&list.routes));
            (self.list, self.is_saved) = (Some(list), false);
        }
    }

    /// Makes sockets, addresses and the saved list match the list.
    async fn reconcile(&mut self) {
        let Some(list) = &self.list else { return };
        let (shared, table) = (&self.shared, self.shared.router.table());
        let mut problems = Vec::from_iter(self.tunnel.update(list, shared).await.err());
        problems.extend(self.forwarder.set(&list.routes.forwarding).await.err());
        // Without its rules, a stable address would lead to the host's own programs.
        let stable = list.routes.forwarding.served().filter(|_| self.forwarder.works());
        let wanted = table.addresses.iter().copied().chain(stable).collect();
        let addresses = self.addresses.set(&wanted).await;
        let has_addresses = addresses.is_ok() && !table.addresses.is_empty();
        let mut name_problems = Vec::from_iter(addresses.err());
        if has_addresses {
            shared.resolver.set_upstreams(&list.setup.upstreams);
            name_problems.extend(match self.dns.open(shared).await {
                Ok(()) => shared.firewall.review(&table),
                Err(problem) => Some(problem),
            });
        } else if table.addresses.is_empty() {
            self.dns.close().await;
        }
        self.flows.update(&list.routes.udp_ports);
        self.listeners.update(&table, has_addresses, shared).await;
        if !self.is_saved {
            let (path, list) = (self.folder.clone(), list.clone());
            // An older list would name containers that are gone.
            let save = move || folder::save(&path, &list).inspect_err(|_| folder::forget_list(&path));
            let saved = Runtime::blocking(save).await.flatten();
            self.is_saved = saved.is_ok();
            let folder = self.folder.display();
            problems
                .extend(saved.err().map(|error| format!("the routes cannot be saved in {folder}: {error}")));
        }
        let is_new = |it: &&String| !self.problems.contains(it) && !self.name_problems.contains(it);
        for problem in problems.iter().chain(&name_problems).filter(is_new) {
            tracing::warn!("{problem}");
        }
        (self.problems, self.name_problems) = (problems, name_problems);
    }

    async fn status(&mut self) -> Status {
        let table = self.shared.router.table();
        let mut status = Status {
            version: env!("CARGO_PKG_VERSION").into(),
            conflicts: table.conflicts.clone(),
            connections: self.shared.router.connections(),
            problems: [&table.problems[..], &self.problems, self.shared.overload().as_slice()].concat(),
            name_problems: self.name_problems.clone(),
            forwards: self.forwarder.works(),
        };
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
        let packets = in_time(handover::offer(successor, self.list.clone(), files)).await?;
        self.stop_listening().await;
        self.tunnel.retire(packets, &self.shared).await;
        Ok(())
    }

    async fn shut_down(&mut self, claim: Claim) {
        self.stop_listening().await;
        let addresses = self.addresses.set(&BTreeSet::new()).await;
        if let Err(problem) = addresses.and(self.forwarder.set(&Forwarding::default()).await) {
            tracing::warn!("{problem}");
        }
        folder::forget_list(&self.folder);
        let _ = std::fs::remove_file(self.folder.join(control::SOCKET));
        drop(claim);
    }

    async fn stop_listening(&mut self) {
        self.listeners.close().await;
        self.dns.close().await;
        self.shared.connections.close();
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
