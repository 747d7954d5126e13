//! Keeps the TCP listeners that the routes need, and knows why some are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::runtime::JoinHandle;
use longshore_core::{Instant, Runtime};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::connection::Shared;
use crate::port_users::{self, Protocol};
use crate::routes::{Conflict, Status};
use crate::sockets::{self, ACCEPT_PAUSE};
use crate::table::{Bind, Purpose, Table};

/// How long the name of a port's user is remembered. Finding it is expensive.
const EXPLANATION_AGE_MAX: Duration = Duration::from_secs(10);
/// A listener on a service address keeps other programs from binding the wildcard address. So a
/// port that one of them has had stays free for this long: it may be sshd, restarting.
const RESTART_GRACE: Duration = Duration::from_secs(60);

/// A socket and the task that reads it.
#[derive(Debug)]
pub(crate) struct Served<S> {
    pub(crate) socket: Arc<S>,
    stop: CancellationToken,
    task: JoinHandle<Option<()>>,
}

impl<S> Served<S> {
    pub(crate) fn start<F>(socket: S, shared: &Arc<Shared>, serve: fn(Arc<S>, Arc<Shared>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (socket, stop) = (Arc::new(socket), shared.abort.child_token());
        let task =
            Runtime::spawn(stop.clone().run_until_cancelled_owned(serve(socket.clone(), shared.clone())));
        Self { socket, stop, task }
    }

    pub(crate) async fn close(self) {
        self.stop.cancel();
        let _ = self.task.await;
    }
}

#[derive(Debug)]
struct Failure {
    why: String,
    explained_at: Instant,
    in_use_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Listeners {
    open: BTreeMap<Bind, Served<TcpListener>>,
    failed: BTreeMap<Bind, Failure>,
}

impl Listeners {
    /// Serves a listener of the process before this one.
    pub(crate) fn adopt(&mut self, bind: Bind, socket: OwnedFd, shared: &Arc<Shared>) {
        self.open.extend(sockets::listen(socket).map(|socket| (bind, Served::start(socket, shared, accept))));
    }

    pub(crate) fn sockets(&self) -> impl Iterator<Item = (Bind, BorrowedFd<'_>)> {
        self.open.iter().map(|(bind, served)| (*bind, served.socket.as_fd()))
    }

    /// Opens those of `wanted` that are missing.
    pub(crate) async fn open(&mut self, wanted: &BTreeSet<Bind>, table: &Table, shared: &Arc<Shared>) {
        let mut errors = Vec::new();
        for &bind in wanted {
            let is_published =
                matches!(table.listeners.get(&bind), Some(Purpose::Published(_) | Purpose::Web(_)));
            if self.open.contains_key(&bind) {
                continue;
            }
            match self.listen(bind, is_published) {
                Ok(Some(socket)) => drop(self.open.insert(bind, Served::start(socket, shared, accept))),
                Ok(None) => {}
                Err(error) => errors.push((bind, error)),
            }
        }
        self.failed.retain(|bind, _| !self.open.contains_key(bind));
        self.note(errors).await;
    }

    /// Closes all others.
    pub(crate) async fn retain(&mut self, wanted: &BTreeSet<Bind>) {
        let unwanted: Vec<_> = self.open.extract_if(.., |bind, _| !wanted.contains(bind)).collect();
        for (_, served) in unwanted {
            let socket = Arc::clone(&served.socket);
            served.close().await;
            // A program that is being started, such as `nft`, has the socket too until its `exec`.
            let _ = rustix::net::shutdown(&socket, rustix::net::Shutdown::Read);
        }
        self.failed.retain(|bind, _| wanted.contains(bind));
    }

    pub(crate) fn lacks_some(&self) -> bool {
        !self.failed.is_empty()
    }

    pub(crate) fn has_all(&self, wanted: &BTreeSet<Bind>) -> bool {
        wanted.iter().all(|bind| self.open.contains_key(bind))
    }

    /// `None` during [`RESTART_GRACE`].
    fn listen(&self, bind: Bind, is_published: bool) -> io::Result<Option<TcpListener>> {
        let same_port =
            self.open.range(Bind { ip: None, ..bind }..).take_while(|(it, _)| it.port == bind.port);
        let overlapped: Vec<_> =
            same_port.filter(|(other, _)| other.is_wildcard() || bind.is_wildcard()).collect();
        // Only SO_REUSEPORT lets a wildcard and an address have one port. It would also hide a
        // conflict with another program that uses it, so the loopback address is tried without.
        if bind.is_wildcard() && !overlapped.is_empty() {
            let is_on_loopback = |other: &Bind| other.is_wildcard() || other.is_loopback();
            if !overlapped.iter().any(|(other, _)| is_on_loopback(other)) {
                sockets::bind(Bind { ip: Some(Ipv4Addr::LOCALHOST.into()), ..bind }, false)?;
            }
        }
        for (_, served) in &overlapped {
            rustix::net::sockopt::set_socket_reuseport(&served.socket, true)?;
        }
        let socket = sockets::bind(bind, !is_published || !overlapped.is_empty())?;
        let in_use_at = self.failed.get(&bind).and_then(|failure| failure.in_use_at);
        if !is_published && in_use_at.is_some_and(|at| at.elapsed() < RESTART_GRACE) {
            return Ok(None);
        }
        sockets::listen(socket).map(Some)
    }

    async fn note(&mut self, errors: Vec<(Bind, io::Error)>) {
        let now = Runtime::now();
        let is_known =
            |bind| self.failed.get(bind).is_some_and(|it| now - it.explained_at < EXPLANATION_AGE_MAX);
        let new: Vec<_> = errors.iter().filter(|(bind, _)| !is_known(bind)).collect();
        let ports: Vec<_> = new.iter().map(|(bind, error)| (bind.port, error)).collect();
        for ((bind, _), why) in new.into_iter().zip(port_users::explain(Protocol::Tcp, &ports).await) {
            if self.failed.get(bind).is_none_or(|known| known.why != why) {
                tracing::warn!("cannot listen on {bind}: {why}");
            }
            self.failed.insert(*bind, Failure { why, explained_at: now, in_use_at: None });
        }
        for (bind, _) in errors.iter().filter(|(_, error)| error.kind() == io::ErrorKind::AddrInUse) {
            self.failed.entry(*bind).and_modify(|failure| failure.in_use_at = Some(now));
        }
    }

    /// Adds the listeners that are missing.
    pub(crate) fn report(&self, table: &Table, status: &mut Status) {
        let open = table.published().map(|(bind, _)| bind).filter(|bind| self.open.contains_key(bind));
        let web = open.filter(|bind| matches!(table.listeners.get(bind), Some(Purpose::Web(_))));
        status.web.listens = web.count() == 2;
        for (bind, Failure { why, .. }) in &self.failed {
            match table.listeners.get(bind) {
                Some(Purpose::Published(target)) => {
                    status.conflicts.push(target.conflict(bind.port, why.clone()))
                }
                Some(Purpose::Web(target)) => {
                    let by_project = BTreeMap::from_iter(
                        table.sites.all().map(|it| (it.project.clone(), it.service.clone())),
                    );
                    let conflict = |(project, service)| Conflict {
                        project,
                        service,
                        ..target.conflict(bind.port, why.clone())
                    };
                    status.conflicts.extend(by_project.into_iter().map(conflict));
                }
                Some(Purpose::Exposed(target)) => status.name_problems.push(format!(
                    "the name {}.{} does not lead to port {} of its service: {why}",
                    target.service, target.project, bind.port
                )),
                // The names of services fit into UDP, and the other server answers the rest.
                Some(Purpose::Dns) | None => {}
            }
        }
    }

    pub(crate) async fn close(&mut self) {
        for served in std::mem::take(&mut self.open).into_values() {
            served.close().await;
        }
    }
}

async fn accept(listener: Arc<TcpListener>, shared: Arc<Shared>) {
    loop {
        match listener.accept().await {
            Ok((stream, client)) => shared.start(shared.clone().serve_client(stream, client)),
            Err(error) => {
                tracing::debug!(%error, "accept failed");
                Runtime::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
