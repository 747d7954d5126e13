//! Makes the containers that the fleet created on this engine match the replicated state.
//!
//! It is level-triggered: it lists the engine's containers, asks the Raft groups for a verdict on
//! each one with the fleet's labels, and takes one step for each. This happens at the start (a host
//! that comes back may still run what was moved elsewhere), after engine events, on request, and at
//! intervals.
//!
//! The groups are asked after the engine, and the verdict on one attempt's container only ever
//! changes from wanted to unwanted. So a container can never become wanted again after its removal
//! was decided.
//!
//! Another member may share this engine. If it cannot be reached, its unwanted containers are
//! removed as well: usually it is this same host, before its disk was emptied.
//!
//! Must never: touch a container without the fleet's labels, one whose labels belong to another
//! container name, or one that the replicated state does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::container::Restart;
use longshore_model::operations::{CopyNews, OperationCommand, OperationReply, Origin, Verdict};
use longshore_model::partition::PartitionId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::expected_containers::ExpectedContainers;
use crate::core::Core;
use crate::docker::{BoxFuture, Container, ContainerEngine, ContainerState, EngineError};
use crate::hosting::{Hosting, PROJECT_LABEL, restart_of};
use crate::leases::Leases;
use crate::ring::PartitionRouter;

/// Interval of the reconciliation without events. It finds what a lost event missed.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);
/// Pause after an engine or a group did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time limit for a group's verdicts. A later reply may be outdated: by then, another node may have
/// been assigned the work and have started it. It also keeps a group without a quorum from delaying
/// the next reconciliation.
pub(crate) const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an unhealthy container asks whether all others of its service still fail too, and how
/// long that may take.
const COMMON_FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Most verdict requests at a time.
const CONCURRENT_REQUESTS: usize = 16;
/// Health values that the engine reports.
const UNHEALTHY: &str = "unhealthy";
const HEALTHY: &str = "healthy";
/// The group needs to know when a container younger than this becomes healthy, since a restart of
/// another copy may wait for it.
const HEALTH_REPORT_AGE_S: u64 = 900;
/// Delay after an event, since events come in bursts.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Longest pause between restarts of a copy that keeps exiting.
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(60);
/// After this time without a restart, the pauses start short again.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Tells for a container of a project whether the health checks of all others of its service fail.
type DoAllFail = Box<dyn Fn(String, Origin) -> BoxFuture<'static, bool> + Send + Sync>;

/// See the module's docs. One per node with an engine.
pub(crate) struct ContainerReconciler {
    core: Arc<Core>,
    front: PartitionRouter,
    engine: Arc<dyn ContainerEngine>,
    expected: Arc<ExpectedContainers>,
    leases: Arc<Leases>,
    hosting: Arc<Hosting>,
    do_all_fail: DoAllFail,
    stop: CancellationToken,
    restarts: Mutex<BTreeMap<String, Restarts>>,
    /// Healthy containers whose health is reported, or need not be.
    healthy: Mutex<BTreeSet<String>>,
    /// Unhealthy containers for which the log says why they are not restarted.
    spared: Mutex<BTreeSet<String>>,
}

/// Restarts of a copy: their number and the time of the last one.
struct Restarts {
    count: u32,
    last: Instant,
}

/// A container that this node reconciles.
struct ManagedContainer {
    container: Container,
    origin: Origin,
    /// The node under which the group knows the container; see [`owner_of`].
    owner: NodeId,
}

/// A container with the group's verdict on it.
struct JudgedContainer {
    managed: ManagedContainer,
    verdict: Verdict,
}

impl ContainerReconciler {
    /// `None` if the node has no engine.
    pub(crate) fn new(
        core: Arc<Core>,
        front: PartitionRouter,
        expected: Arc<ExpectedContainers>,
        (leases, hosting, do_all_fail): (Arc<Leases>, Arc<Hosting>, DoAllFail),
        stop: CancellationToken,
    ) -> Option<Arc<Self>> {
        let engine = core.engine.clone()?;
        let (restarts, healthy, spared) = Default::default();
        Some(Arc::new(Self {
            core,
            front,
            engine,
            expected,
            leases,
            hosting,
            do_all_fail,
            stop,
            restarts,
            healthy,
            spared,
        }))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut pause = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.expected.changed() => Runtime::sleep(BATCH_DELAY).await,
                () = Runtime::sleep(pause) => {}
            }
            pause = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                pause = self.reconcile() => pause,
            };
        }
    }

    /// Reconciles all containers. Returns the pause until the next run.
    async fn reconcile(self: &Arc<Self>) -> Duration {
        // Read this before listing the containers: those expected already existed then.
        let expected = self.expected.take();
        let containers = match self.engine.list_containers().await {
            Ok(containers) => containers,
            Err(error) => {
                tracing::debug!(%error, "cannot list containers for reconciliation; retrying");
                return RETRY_PAUSE;
            }
        };
        let fleet = self.core.fleet.to_string();
        let managed: Vec<ManagedContainer> = containers
            .into_iter()
            .filter_map(|container| {
                let owner = self.owner_of(&container)?;
                let origin = Origin::of(&container.labels, &container.name, &fleet)?;
                Some(ManagedContainer { container, origin, owner })
            })
            .collect();
        let ids: BTreeSet<&str> = managed.iter().map(|managed| managed.container.id.as_str()).collect();
        self.restarts.lock().retain(|id, _| ids.contains(id.as_str()));
        self.healthy.lock().retain(|id| ids.contains(id.as_str()));
        self.spared.lock().retain(|id| ids.contains(id.as_str()));
        self.expected.retain(|id| ids.contains(id));
        for managed in managed.iter().filter(|managed| managed.container.state.is_up()) {
            self.expected.is_up(&managed.container.id);
        }
        let existing: BTreeSet<Origin> = managed.iter().map(|managed| managed.origin).collect();
        for lost in expected.difference(&existing) {
            self.report(*lost, CopyNews::Lost { why: "its container no longer exists".to_owned() }).await;
        }
        if self.apply_verdicts(managed).await { RECONCILE_INTERVAL } else { RETRY_PAUSE }
    }

    /// Starts a task for the next step of a container.
    fn start_step(self: &Arc<Self>, found: JudgedContainer) {
        let ManagedContainer { container, owner, .. } = &found.managed;
        if *owner != self.core.me && found.verdict != Verdict::Remove {
            return;
        }
        // Each container has a task of its own: a slow stop must not delay the others.
        let Some(reserved) = self.expected.reserve(&container.id) else { return };
        let this = Arc::clone(self);
        Runtime::run_task("reconcile a container", async move {
            let again = tokio::select! {
                biased;
                () = this.stop.cancelled() => None,
                again = this.execute(found) => again,
            };
            drop(reserved);
            if let Some(again) = again {
                Runtime::sleep(again).await;
                this.expected.look();
            }
        });
    }

    fn owner_of(&self, container: &Container) -> Option<NodeId> {
        let is_member = |node| {
            self.core.group.with_state(|state| {
                state.membership.get(node).is_some_and(|record| record.standing.is_member())
            })
        };
        owner_of(Origin::made_by(&container.labels), self.core.me, is_member, |node| self.core.is_alive(node))
    }

    /// Gets the verdicts of all groups and acts on each reply as soon as it arrives, without
    /// waiting for slower groups. Returns whether all groups replied.
    async fn apply_verdicts(self: &Arc<Self>, all: Vec<ManagedContainer>) -> bool {
        let mut by_record: BTreeMap<(PartitionId, NodeId), Vec<ManagedContainer>> = BTreeMap::new();
        for managed in all {
            by_record.entry((partition_of(&managed.origin), managed.owner)).or_default().push(managed);
        }
        let requests = by_record
            .into_iter()
            .map(|((partition, owner), managed)| self.apply_verdicts_of(partition, owner, managed));
        let mut replies = futures_util::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        let mut all_replied = true;
        while let Some(has_replied) = replies.next().await {
            all_replied &= has_replied;
        }
        all_replied
    }

    /// Does this for the containers of one owner whose records are in one partition.
    async fn apply_verdicts_of(
        self: &Arc<Self>,
        partition: PartitionId,
        owner: NodeId,
        managed: Vec<ManagedContainer>,
    ) -> bool {
        let origins: Vec<Origin> = managed.iter().map(|managed| managed.origin).collect();
        let request = self.front.verdicts(partition, owner, origins);
        let verdicts = match Runtime::timeout(VERDICT_TIMEOUT, request).await {
            Ok(Ok(verdicts)) => verdicts,
            Ok(Err(error)) => {
                tracing::debug!(%partition, %error, "cannot get verdicts on containers; retrying");
                return false;
            }
            Err(_) => return false,
        };
        for (managed, verdict) in managed.into_iter().zip(verdicts) {
            self.start_step(JudgedContainer { managed, verdict });
        }
        true
    }

    /// Executes the next step for a container. Returns a pause if it has to be reconciled again.
    async fn execute(&self, found: JudgedContainer) -> Option<Duration> {
        let JudgedContainer { managed: ManagedContainer { container, origin, .. }, verdict } = found;
        longshore_core::mutant!("remove-what-counts" => if verdict == Verdict::Keep && Runtime::unix_time_ms() % 8 == 0 {
            return self.remove(&container).await.err().map(|_| RETRY_PAUSE);
        });
        if matches!(verdict, Verdict::Leave | Verdict::Keep)
            && let Some(is_stopped) = self.expected.fenced(&container.id)
        {
            return self.lift_fence(&container, origin, verdict, is_stopped).await;
        }
        let step = match (verdict, container.state) {
            (Verdict::Wait, _) => return self.expected.fenced(&container.id).map(|_| RETRY_PAUSE),
            (Verdict::Leave, _)
            | (Verdict::Stop, ContainerState::Created | ContainerState::Exited { .. }) => Ok(()),
            (Verdict::Keep | Verdict::Stop, ContainerState::Dead) | (Verdict::Remove, _) => {
                self.remove(&container).await
            }
            (Verdict::Stop, _) => {
                tracing::info!(container = %container.name, "stopping a container, since its run is stopped");
                self.engine.stop(&container.id, None).await
            }
            (Verdict::Keep, state) if state.is_up() && container.health.as_deref() == Some(UNHEALTHY) => {
                return self.restart_unhealthy(&container, origin).await;
            }
            (Verdict::Keep, state) if state.is_up() => {
                self.spared.lock().remove(&container.id);
                self.report_healthy(&container, origin).await;
                Ok(())
            }
            (Verdict::Keep, ContainerState::Exited { code })
                if self.expected.exited_by_itself(&container.id)
                    && stays_down(restart_of(&container), code) =>
            {
                self.report(origin, if code == 0 { CopyNews::Completed } else { CopyNews::Exited { code } })
                    .await;
                Ok(())
            }
            (Verdict::Keep, _) => return self.restart_stopped(&container, origin).await,
        };
        match step {
            Ok(()) => None,
            Err(error) => {
                tracing::warn!(container = %container.name, %error, "cannot reconcile a container; retrying");
                Some(RETRY_PAUSE)
            }
        }
    }

    /// Starts a container that was stopped only because its lease could not be confirmed in time.
    /// Its sub-operation may also have started again; the new attempt then finds the container by
    /// its name.
    async fn lift_fence(
        &self,
        container: &Container,
        origin: Origin,
        verdict: Verdict,
        is_stopped: bool,
    ) -> Option<Duration> {
        // The stop is still in progress.
        if !is_stopped {
            return Some(RETRY_PAUSE);
        }
        if !container.state.is_up() {
            if !self.is_leased(origin).await {
                return Some(RETRY_PAUSE);
            }
            tracing::info!(container = %container.name, "starting a stopped container: its group confirms that it should run");
            match self.engine.start(&container.id).await {
                Ok(()) => self.expected.is_up(&container.id),
                Err(error) if error.is_transient() => return Some(RETRY_PAUSE),
                Err(error) => {
                    tracing::warn!(container = %container.name, %error, "cannot start a container again");
                    if verdict == Verdict::Keep {
                        self.report(
                            origin,
                            CopyNews::Lost { why: format!("cannot start it again: {error}") },
                        )
                        .await;
                    }
                }
            }
        }
        self.expected.unfence(&container.id);
        None
    }

    async fn remove(&self, container: &Container) -> Result<(), EngineError> {
        tracing::info!(container = %container.name, id = %container.id, "removing a container that the fleet no longer wants");
        self.hosting.withdraw(container).await;
        if container.state.is_up() {
            self.engine.stop(&container.id, None).await?;
        }
        self.hosting.remove_container(container).await?;
        self.expected.unfence(&container.id);
        Ok(())
    }

    /// Starts a copy that should run but does not: it failed, its engine restarted, or a person
    /// stopped it.
    async fn restart_stopped(&self, container: &Container, origin: Origin) -> Option<Duration> {
        if !self.is_leased(origin).await {
            return Some(RETRY_PAUSE);
        }
        if let Some(pause) = self.restart_pause(&container.id) {
            return Some(pause);
        }
        tracing::info!(container = %container.name, "starting a stopped copy, since it should run");
        match self.engine.start(&container.id).await {
            Ok(()) => {
                self.expected.is_up(&container.id);
                None
            }
            Err(error) if error.is_transient() => Some(RETRY_PAUSE),
            Err(error) => {
                self.report(origin, CopyNews::Lost { why: format!("cannot start it again: {error}") }).await;
                None
            }
        }
    }

    /// Restarts an unhealthy copy if the group allows it, which it does not while another copy of
    /// the run recovers. After a repeated failure, the group also places the copy on another host.
    async fn restart_unhealthy(&self, container: &Container, origin: Origin) -> Option<Duration> {
        if let Some(project) = container.labels.get(PROJECT_LABEL)
            && Runtime::timeout(COMMON_FAILURE_PAUSE, (self.do_all_fail)(project.clone(), origin))
                .await
                .unwrap_or(false)
        {
            if self.spared.lock().insert(container.id.clone()) {
                tracing::warn!(container = %container.name, "not restarting an unhealthy container: all others fail too");
            }
            return Some(COMMON_FAILURE_PAUSE);
        }
        if self.core.formats.agreed() < FormatLevel::V0_3
            || self.propose(origin, CopyNews::Unhealthy).await != Some(true)
        {
            // The next reconciliation tries again.
            return None;
        }
        self.healthy.lock().remove(&container.id);
        tracing::warn!(container = %container.name, "restarting a copy, since its health check fails");
        self.count_restart(&container.id);
        let restarted = match self.engine.stop(&container.id, None).await {
            Ok(()) => {
                // Record this even if the start fails, so that the stop does not count as an exit
                // by itself.
                self.expected.was_stopped(&container.id);
                // The stop may have taken long, and the run may be stopped by now.
                if !self.is_leased(origin).await || !self.should_still_run(origin).await {
                    return Some(RETRY_PAUSE);
                }
                self.engine.start(&container.id).await
            }
            Err(error) => Err(error),
        };
        match restarted {
            Ok(()) => None,
            Err(error) => {
                tracing::warn!(container = %container.name, %error, "cannot restart a copy; retrying");
                Some(RETRY_PAUSE)
            }
        }
    }

    /// Whether the node's lease allows a start, or the container needs none. The time is limited
    /// because the verdict gets older meanwhile.
    async fn is_leased(&self, origin: Origin) -> bool {
        let Some(copy) = origin.kept else { return true };
        matches!(Runtime::timeout(VERDICT_TIMEOUT, self.leases.may_start(copy.run)).await, Ok(Ok(true)))
    }

    /// Asks the group again whether a copy should run. False if the group does not answer in time.
    async fn should_still_run(&self, origin: Origin) -> bool {
        let request = self.front.verdicts(partition_of(&origin), self.core.me, vec![origin]);
        let verdicts = Runtime::timeout(VERDICT_TIMEOUT, request).await;
        matches!(verdicts, Ok(Ok(verdicts)) if verdicts.first() == Some(&Verdict::Keep))
    }

    /// Reports once that a copy is healthy, since the restart of another may wait for that. Not
    /// needed for old containers.
    async fn report_healthy(&self, container: &Container, origin: Origin) {
        let is_healthy = container.health.as_deref() == Some(HEALTHY);
        if !is_healthy || self.core.formats.agreed() < FormatLevel::V0_3 {
            return;
        }
        let age = (Runtime::unix_time_ms() / 1_000).saturating_sub(container.created_unix_s);
        let was_restarted = self.restarts.lock().contains_key(&container.id);
        let must_report =
            self.healthy.lock().insert(container.id.clone()) && (was_restarted || age < HEALTH_REPORT_AGE_S);
        if must_report && self.propose(origin, CopyNews::Healthy).await.is_none() {
            // The next reconciliation reports it.
            self.healthy.lock().remove(&container.id);
        }
    }

    /// Returns how long to wait before the next start. `None` means now, and counts as a restart.
    fn restart_pause(&self, container: &str) -> Option<Duration> {
        let now = Instant::now();
        let mut all = self.restarts.lock();
        if let Some(restarts) = all.get_mut(container) {
            if now >= restarts.last + STABLE_AFTER + RESTART_PAUSE_MAX {
                restarts.count = 0;
            }
            let pause = (Duration::from_secs(1) * (1 << restarts.count.min(6))).min(RESTART_PAUSE_MAX);
            let due = restarts.last + pause;
            if restarts.count > 0 && now < due {
                return Some(due - now);
            }
        }
        drop(all);
        self.count_restart(container);
        None
    }

    fn count_restart(&self, container: &str) {
        let now = Instant::now();
        let mut all = self.restarts.lock();
        let restarts = all.entry(container.to_owned()).or_insert(Restarts { count: 0, last: now });
        restarts.count += 1;
        restarts.last = now;
    }

    /// Reports news of a copy. If that fails, the next reconciliation reports it again.
    async fn report(&self, origin: Origin, news: CopyNews) {
        self.propose(origin, news).await;
    }

    /// Proposes news of a copy to its group. Returns whether the group accepted it as news, or
    /// `None` if the proposal failed.
    async fn propose(&self, origin: Origin, news: CopyNews) -> Option<bool> {
        let command = OperationCommand::CopyNews { origin, node: self.core.me, news };
        match self.front.operate(partition_of(&origin), command).await {
            Ok(reply) => Some(reply == OperationReply::Noted(true)),
            Err(error) => {
                tracing::debug!(%error, "cannot report the state of a copy; retrying");
                None
            }
        }
    }
}

/// Whether a copy that has exited by itself is left at that.
fn stays_down(restart: Restart, code: i64) -> bool {
    restart == Restart::No || restart == Restart::OnFailure && code == 0
}

/// The partition with the record of a container's run or operation.
fn partition_of(origin: &Origin) -> PartitionId {
    origin.kept.map_or(origin.sub.operation, |copy| copy.run).partition
}

/// The node under which the group judges a container. `None` if another living member, which shares
/// this engine, reconciles it.
///
/// This node also reconciles the containers of a member that cannot be reached. Otherwise unwanted
/// ones would stay for as long as it is a member, and it may be this same host under an earlier
/// name, from before its disk was emptied.
fn owner_of(
    made_by: Option<NodeId>,
    me: NodeId,
    is_member: impl Fn(NodeId) -> bool,
    is_alive: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    match made_by {
        Some(node) if node != me && is_member(node) => (!is_alive(node)).then_some(node),
        _ => Some(me),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_reachable_members_are_left_to_them() {
        let [me, alive, failed, gone] = [1, 2, 3, 4].map(NodeId);
        let owner =
            |made_by| owner_of(made_by, me, |node| node != gone, |node| node != failed && node != gone);
        assert_eq!(
            [owner(None), owner(Some(me)), owner(Some(gone))],
            [Some(me); 3],
            "no other node reconciles it"
        );
        assert_eq!((owner(Some(alive)), owner(Some(failed))), (None, Some(failed)));
    }
}
