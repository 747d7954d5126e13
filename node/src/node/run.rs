//! Runs a node from its start to its end.

use std::sync::Arc;
use std::time::Duration;

use longshore_api::service::TokenService;
use longshore_core::machine::Role;
use longshore_core::membership::MemberStatus;
use longshore_core::{FleetId, FormatLevel, NodeId, Runtime};
use longshore_raft::consensus::formats::Formats;
use longshore_raft::transport::{BoxFuture, TransportRef};
use tokio_util::sync::CancellationToken;

use super::assemble::assemble;
use super::error::NodeError;
use super::ignored_settings::GivenSettings;
use super::start::{Start, start};
use crate::core::Core;
use crate::core::node_store::NodeStore;
use crate::fleet::history::History;
use crate::fleet::presence::ShutdownNotices;
use crate::fleet::recovery::Surveyor;
use crate::fleet::ring::Replicas;
use crate::host::inventory::Inventory;
use crate::points::Points;
use crate::ports::{NodeOptions, Ports, StartedCommitter};
use crate::service::NodeApi;

/// How long a stopping leader waits for another node to take over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping leader waits for a running change of voters.
const VOTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node waits for its background tasks.
const TASKS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node tries to record the refusals that it has counted.
const COUNTS_TIMEOUT: Duration = Duration::from_millis(500);
/// How often to check whether a replica of the ring has stopped by itself.
const REPLICA_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for the reply to `leave` to reach its client.
const REPLY_DELAY: Duration = Duration::from_millis(200);

/// Progress to show at the terminal, in the order in which it happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    Fleet(FleetId),
    Listening {
        node: NodeId,
        name: String,
        address: std::net::SocketAddr,
    },
    /// The fleet was founded, and others can join with this token, which is a secret.
    Invitation {
        token: String,
        advertise: std::net::SocketAddr,
    },
    /// A warning about a setting that was given and has no effect.
    Ignored(String),
    /// The API answers, and the node has caught up.
    Ready,
}

/// Why a node ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It was asked to stop. `run` starts it again.
    Stopped,
    /// It left the fleet permanently.
    Left,
    /// It must restart at once to recover the control group.
    Restart,
}

/// The entry point that runs a node, from its start until it stops.
#[derive(Debug)]
pub struct Node;

/// A node whose parts all run.
pub(super) struct Running {
    pub(super) core: Arc<Core>,
    pub(super) replicas: Arc<Replicas>,
    pub(super) history: Arc<History>,
    pub(super) hosting: Arc<crate::containers::projects::Hosting>,
    pub(super) points: Arc<Points>,
    /// None without an engine.
    pub(super) inventory: Option<Arc<Inventory>>,
    pub(super) service: Arc<NodeApi>,
    pub(super) store: NodeStore,
    pub(super) transport: TransportRef,
    /// Stops the node's own tasks.
    pub(super) tasks: CancellationToken,
    /// Stops the API.
    pub(super) api: CancellationToken,
    pub(super) left: CancellationToken,
    pub(super) surveyor: Arc<Surveyor>,
}

impl Node {
    /// Runs a node until `shutdown` is cancelled, the node leaves the fleet, or it fails.
    ///
    /// Boxed, so that callers do not compile the whole node again.
    pub fn run(
        ports: Ports,
        options: NodeOptions,
        how: Start,
        on_event: Arc<dyn Fn(Event) + Send + Sync>,
        shutdown: CancellationToken,
    ) -> BoxFuture<Result<Exit, NodeError>> {
        Box::pin(Self::run_to_end(ports, options, how, on_event, shutdown))
    }

    async fn run_to_end(
        ports: Ports,
        mut options: NodeOptions,
        how: Start,
        on_event: Arc<dyn Fn(Event) + Send + Sync>,
        shutdown: CancellationToken,
    ) -> Result<Exit, NodeError> {
        let formats = Formats::new(FormatLevel::known_by(&options.version));
        let store = NodeStore::with_known_level(Arc::clone(&ports.disk), formats.known());
        let is_new_fleet = matches!(how, Start::Init);
        let seeds = if let Start::Run { seeds } = &how { seeds.clone() } else { Vec::new() };
        let started = tokio::select! {
            biased;
            () = shutdown.cancelled() => return Ok(Exit::Stopped),
            started = start(how, &store, &ports.network, &options) => started?,
        };
        formats.agree(started.node.level);
        on_event(Event::Fleet(started.node.identity.fleet()));
        let given = GivenSettings::of(&options);
        // `run` takes the name from the data folder.
        options.profile.name = started.node.name.clone();
        let (running, committer) = assemble(ports, &options, started, store, seeds, formats).await?;
        on_event(Event::Listening {
            node: running.core.me,
            name: options.profile.name.clone(),
            address: running.transport.local_addr(),
        });
        let outcome = running.until_end(&options, given, is_new_fleet, on_event, shutdown).await;
        if matches!(outcome, Ok(Exit::Left) | Err(NodeError::Gone { .. })) {
            running.hosting.end_proxy().await;
        }
        running.shut_down(committer, matches!(outcome, Ok(Exit::Stopped))).await;
        outcome
    }
}

impl Running {
    async fn until_end(
        &self,
        options: &NodeOptions,
        given: GivenSettings,
        is_new_fleet: bool,
        on_event: Arc<dyn Fn(Event) + Send + Sync>,
        shutdown: CancellationToken,
    ) -> Result<Exit, NodeError> {
        let ready = async {
            self.until_caught_up().await;
            for warning in given.warnings(&self.core) {
                tracing::warn!("{warning}");
                on_event(Event::Ignored(warning));
            }
            if is_new_fleet && let Some(invitation) = self.invitation(options).await {
                on_event(invitation);
            }
            on_event(Event::Ready);
            std::future::pending::<()>().await;
        };
        let tasks = Runtime::tasks();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Ok(Exit::Stopped),
            () = self.left.cancelled() => {
                self.store.mark_gone("has left the fleet")?;
                Box::pin(self.points.stop_copies()).await;
                Runtime::sleep(REPLY_DELAY).await;
                Ok(Exit::Left)
            }
            why = self.until_gone() => {
                // A leaving node also learns it here. The reply to its client must go out first.
                Runtime::sleep(REPLY_DELAY).await;
                // Its replica may have been dropped before it applied the request to leave.
                let leaves = why == MemberStatus::Left || self.left.is_cancelled();
                let why = if leaves { "has left the fleet" } else { "was removed from the fleet" };
                self.store.mark_gone(why)?;
                Box::pin(self.points.stop_copies()).await;
                if leaves { Ok(Exit::Left) } else { Err(NodeError::Gone { why: why.into() }) }
            }
            refused = self.core.lineage.refused() => {
                Err(NodeError::refused(&refused, &options.profile.name, &self.store)?)
            }
            () = self.surveyor.restart() => Ok(Exit::Restart),
            failed = tasks.failed() => Err(NodeError::Task(failed)),
            fatal = self.until_fatal() => Err(NodeError::Fatal(fatal)),
            () = ready => unreachable!("it never ends"),
        }
    }

    /// Resolves when this node knows a leader and has applied its own admission.
    async fn until_caught_up(&self) {
        let mut seen = 0;
        loop {
            let status = self.core.group.status();
            let admitted = self.core.group.with_state(|s| s.membership.get(self.core.me).is_some());
            if admitted && status.leader.is_some() && self.core.group.read_barrier().await.is_ok() {
                return;
            }
            seen = self.core.group.changed(seen).await;
        }
    }

    async fn invitation(&self, options: &NodeOptions) -> Option<Event> {
        let request = longshore_api::types::TokenCreate { ttl_ms: Some(24 * 3_600_000), uses: Some(0) };
        match self.service.create_token(request).await {
            Ok(created) => Some(Event::Invitation { token: created.token, advertise: options.advertise }),
            Err(error) => {
                tracing::warn!(%error, "cannot create a join token; run `longshore token create`");
                None
            }
        }
    }

    /// Resolves when this node is no longer a member, according to its own replica or to a peer.
    async fn until_gone(&self) -> MemberStatus {
        let mut seen = 0;
        loop {
            let standing = self.core.group.with_state(|s| s.membership.get(self.core.me).map(|n| n.standing));
            match standing {
                Some(gone @ (MemberStatus::Left | MemberStatus::Removed)) => return gone,
                Some(MemberStatus::Leaving) if self.core.removed.is_cancelled() => return MemberStatus::Left,
                _ if self.core.removed.is_cancelled() => return MemberStatus::Removed,
                _ => {}
            }
            tokio::select! {
                biased;
                () = self.core.removed.cancelled() => {}
                version = self.core.group.changed(seen) => seen = version,
            }
        }
    }

    /// Resolves when a replica has stopped by itself. The node must then restart: requests to this
    /// replica get no answer, and only a new process finds out what it could not read or write.
    async fn until_fatal(&self) -> String {
        tokio::select! {
            biased;
            fatal = self.until_control_stops() => fatal,
            fatal = self.until_replica_stops() => fatal,
        }
    }

    async fn until_control_stops(&self) -> String {
        let mut seen = 0;
        loop {
            if let Some(fatal) = self.core.group.fatal() {
                return fatal;
            }
            seen = self.core.group.changed(seen).await;
        }
    }

    /// Polls, since there may be hundreds of replicas, which come and go. One that has stopped does
    /// not start again.
    async fn until_replica_stops(&self) -> String {
        loop {
            if let Some((group, fatal)) = self.replicas.stopped() {
                return format!("this node's replica of {group} has stopped: {fatal}");
            }
            Runtime::sleep(REPLICA_CHECK_INTERVAL).await;
        }
    }

    /// Shuts all parts down. `will_return`: the node was asked to stop, so it tells its peers that
    /// it will probably be back.
    async fn shut_down(self, committer: StartedCommitter, will_return: bool) {
        if will_return {
            Box::pin(self.points.prepare_stop()).await;
        }
        Runtime::tasks().stop();
        let _ = Runtime::timeout(COUNTS_TIMEOUT, self.service.record_counts()).await;
        self.hand_over().await;
        if will_return {
            let me = self.core.me;
            let others = self.core.group.with_state(|state| {
                let others = state.membership.members().map(|node| node.id).filter(|id| *id != me);
                others.filter(|id| self.core.is_alive(*id)).collect()
            });
            ShutdownNotices::send(&self.transport, others).await;
        }
        self.api.cancel();
        self.tasks.cancel();
        self.service.note_stop();
        self.history.close().await;
        if let Some(inventory) = &self.inventory {
            inventory.close().await;
        }
        self.replicas.shutdown().await;
        self.core.group.shutdown().await;
        self.core.monitor.stop();
        self.transport.close().await;
        let late = Runtime::tasks().ended(TASKS_TIMEOUT).await;
        if !late.is_empty() {
            tracing::warn!(?late, "background tasks did not end in time");
        }
        committer.await;
    }

    /// Transfers leadership before the node stops, so that the group does not wait for an election.
    async fn hand_over(&self) {
        if self.core.group.status().role != Role::Leader {
            return;
        }
        // A joint change needs the old voters until it is complete. In a fleet that has just got
        // its second and third node, this node is the only old voter.
        let change_done = async {
            let mut seen = 0;
            while self.core.group.status().joint {
                seen = self.core.group.changed(seen).await;
            }
        };
        let _ = Runtime::timeout(VOTER_CHANGE_TIMEOUT, change_done).await;
        let status = self.core.group.status();
        let mut successors = self.core.candidates(&status);
        successors.retain(|c| c.is_voter && c.alive && c.caught_up && c.node != self.core.me);
        if let Some(successor) = successors.first() {
            let handed =
                Runtime::timeout(HAND_OVER_TIMEOUT, self.core.group.transfer_leader(successor.replica)).await;
            let done = matches!(handed, Ok(Ok(())));
            tracing::info!(to = %successor.node, done, "transferred leadership");
        }
    }
}
