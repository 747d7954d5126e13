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
//! A listing is older than the verdict, so a container is inspected again before it is started.
//!
//! While a group does not answer, [`alone`] restarts its containers.
//!
//! Another member may share this engine. If it cannot be reached, its unwanted containers are
//! removed as well: usually it is this same host, before its disk was emptied.
//!
//! Must never: touch a container without the fleet's labels, one whose labels belong to another
//! container name, or one of which the replicated state knows neither the run nor the project.

mod alone;
mod running;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::GroupId;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::operations::{CopyNews, CopyState, OperationCommand, OperationReply, Origin, Verdict};
use longshore_model::partition::PartitionId;
use longshore_model::projects::ProjectInfo;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::running::is_unhealthy;
use super::expected_containers::ExpectedContainers;
use super::lifecycle::{Lifecycle, is_of_a_project};
use super::restarts::Restarts;
use crate::containers::leases::Leases;
use crate::containers::projects::{Hosting, Namespaces, is_one_off};
use crate::core::Core;
use crate::docker::{BoxFuture, Container, ContainerEngine, ContainerState, EngineError};
use crate::fleet::ring::PartitionRouter;

/// Interval of the reconciliation without events and copies. It finds what a lost event missed.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);
/// Pause after an engine or a group did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Time limit for a group's verdicts. A later reply may be outdated: by then, another node may have
/// been assigned the work and have started it. It also keeps a group without a quorum from delaying
/// the next reconciliation.
pub(crate) const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);
/// Most verdict requests at a time.
const CONCURRENT_REQUESTS: usize = 16;
/// Delay after an event, since events come in bursts.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Pause while the log is about to learn of a start. No event of the engine tells when it has.
const RECORDING_PAUSE: Duration = Duration::from_millis(300);
/// The same for a container that runs. It gets its note once the log has the start.
const NOTING_PAUSE: Duration = Duration::from_secs(1);
/// How soon a container that waits for its restart notices a deploy.
const DEPLOY_NOTICED_WITHIN: Duration = Duration::from_secs(5);

/// Tells for a container of a project whether the health checks of all others of its service fail.
type DoAllFail = Box<dyn Fn(String, Origin) -> BoxFuture<'static, bool> + Send + Sync>;

/// The loop that makes the fleet's containers on this engine match the state. One per node with an
/// engine.
pub(crate) struct ContainerReconciler {
    core: Arc<Core>,
    front: PartitionRouter,
    engine: Arc<dyn ContainerEngine>,
    expected: Arc<ExpectedContainers>,
    leases: Arc<Leases>,
    hosting: Arc<Hosting>,
    do_all_fail: DoAllFail,
    stop: CancellationToken,
    lifecycle: Arc<Lifecycle>,
    restarts: Mutex<Restarts>,
    /// Healthy containers whose health is reported, or need not be.
    healthy: Mutex<BTreeSet<String>>,
    /// Plain containers whose listener is reported.
    listening: Mutex<BTreeSet<String>>,
    /// By container: [`Leases::releases`] when it has last got its note, or needed none.
    considered: Mutex<BTreeMap<String, u64>>,
    /// The groups that do not answer: when they were first asked in vain, and when that last ended.
    silent: Mutex<BTreeMap<GroupId, (Instant, Instant)>>,
    /// The first listing has not been made yet.
    is_new: AtomicBool,
}

/// When a container must be reconciled again without an event.
type Step = Result<Option<Duration>, EngineError>;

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
        lifecycle: Arc<Lifecycle>,
        leases: Arc<Leases>,
        do_all_fail: DoAllFail,
        stop: CancellationToken,
    ) -> Option<Arc<Self>> {
        let (core, front) = (Arc::clone(&lifecycle.core), lifecycle.router.clone());
        let (expected, hosting) = (Arc::clone(&lifecycle.expected), Arc::clone(&lifecycle.hosting));
        let (engine, (restarts, healthy)) = (core.engine.clone()?, Default::default());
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
            lifecycle,
            listening: Mutex::default(),
            considered: Mutex::default(),
            silent: Mutex::default(),
            is_new: AtomicBool::new(true),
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
        let containers = match self.engine.list_recent_containers().await {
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
        self.restarts.lock().retain(|id| ids.contains(id));
        self.healthy.lock().retain(|id| ids.contains(id.as_str()));
        self.listening.lock().retain(|id| ids.contains(id.as_str()));
        self.lifecycle.failed_starts.lock().retain(|id, _| ids.contains(id.as_str()));
        if self.is_new.swap(false, Ordering::Relaxed) {
            self.hosting.load_exits().await;
            self.lifecycle.keep_marks_of(ids.iter().map(|id| (*id).to_owned()).collect()).await;
        }
        self.expected.retain(|id| ids.contains(id));
        self.keep_notes_of(&ids).await;
        self.hosting.keep_exits_of(&ids).await;
        for managed in managed.iter().filter(|managed| managed.container.state.is_up()) {
            self.expected.is_up(&managed.container.id);
        }
        let existing: BTreeSet<Origin> = managed.iter().map(|managed| managed.origin).collect();
        // See `Lifecycle::is_irreplaceable`.
        let may_be_adopted = |origin: &Origin| {
            managed.iter().any(|it| it.origin.sub == origin.sub && is_of_a_project(&it.container))
        };
        for lost in expected.difference(&existing).filter(|origin| !may_be_adopted(origin)) {
            self.report(*lost, CopyNews::Lost { why: "its container no longer exists".to_owned() }).await;
        }
        let has_copies = existing.iter().any(|it| it.kept.is_some());
        let interval = if has_copies { super::EXPECTED_INTERVAL } else { RECONCILE_INTERVAL };
        self.expected.set_listed(existing);
        if self.apply_verdicts(managed).await { interval } else { RETRY_PAUSE }
    }

    /// Starts a task for the next step of a container.
    fn start_step(self: &Arc<Self>, found: JudgedContainer) {
        let ManagedContainer { container, owner, .. } = &found.managed;
        if *owner != self.core.me && found.verdict != Verdict::Remove {
            return;
        }
        let (this, id) = (Arc::clone(self), container.id.clone());
        self.spawn_step(&id, async move { this.execute(found).await });
    }

    /// Each container has a task of its own: a slow stop must not delay the others.
    fn spawn_step(self: &Arc<Self>, id: &str, step: impl Future<Output = Option<Duration>> + Send + 'static) {
        let Some(reserved) = self.expected.reserve(id) else { return };
        let this = Arc::clone(self);
        Runtime::run_task("reconcile a container", async move {
            let again = this.stop.run_until_cancelled(step).await.flatten();
            drop(reserved);
            if let Some(again) = again {
                this.expected.look_after(again).await;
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
        let began = Instant::now();
        let requests = by_record
            .into_iter()
            .map(|((partition, owner), managed)| self.apply_verdicts_of((partition, owner), managed, began));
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
        (partition, owner): (PartitionId, NodeId),
        managed: Vec<ManagedContainer>,
        began: Instant,
    ) -> bool {
        let origins: Vec<Origin> = managed.iter().map(|managed| managed.origin).collect();
        let Ok(group) = self.front.groups().map(|groups| groups.group_of(partition)) else { return false };
        let has_just_failed = self.silent.lock().get(&group).is_some_and(|(_, last)| *last > began);
        let verdicts = match has_just_failed {
            true => None,
            false => {
                Runtime::timeout(VERDICT_TIMEOUT, self.front.verdicts(partition, owner, origins)).await.ok()
            }
        };
        let Some(Ok(verdicts)) = verdicts else {
            tracing::debug!(%partition, "cannot get verdicts on containers; retrying");
            let since = self.silent.lock().get(&group).map_or(began, |(since, _)| *since);
            self.silent.lock().insert(group, (since, Instant::now()));
            longshore_core::mutant!("stop-without-a-verdict" => {
                managed.into_iter().for_each(|managed| self.start_step(JudgedContainer { managed, verdict: Verdict::Stop }));
                return false;
            });
            if since.elapsed() >= alone::ALONE_AFTER {
                managed.into_iter().for_each(|managed| self.start_alone(managed));
            }
            return false;
        };
        self.silent.lock().remove(&group);
        for (managed, verdict) in managed.into_iter().zip(verdicts) {
            self.start_step(JudgedContainer { managed, verdict });
        }
        true
    }

    /// Executes the next step for a container. Returns a pause if it has to be reconciled again.
    async fn execute(&self, found: JudgedContainer) -> Option<Duration> {
        let JudgedContainer { managed: ManagedContainer { container, origin, .. }, verdict } = found;
        longshore_core::mutant!("remove-what-counts" => if verdict == Verdict::Keep && Runtime::unix_time_ms().is_multiple_of(8) {
            return self.remove(&container).await.err().map(|_| RETRY_PAUSE);
        });
        self.take_step(&container, origin, verdict).await.unwrap_or_else(|error| {
            tracing::warn!(container = %container.name, %error, "cannot reconcile a container; retrying");
            Some(RETRY_PAUSE)
        })
    }

    async fn take_step(&self, listed: &Container, origin: Origin, verdict: Verdict) -> Step {
        // A full disk must not keep a container from being started or stopped.
        let noted = match verdict {
            Verdict::Keep => self.note(listed, origin).await,
            _ => self.forget_note(listed).await,
        };
        let again = self.follow(listed, origin, verdict).await?;
        let failed = noted.inspect_err(|error| tracing::debug!(container = %listed.name, %error, "retrying"));
        Ok(again.or(failed.err().map(|_| RETRY_PAUSE)))
    }

    async fn follow(&self, listed: &Container, origin: Origin, verdict: Verdict) -> Step {
        let fenced = self.expected.fenced(&listed.id);
        let must_inspect = match verdict {
            Verdict::Keep => !listed.state.is_up() || is_unhealthy(listed) || fenced.is_some(),
            Verdict::Remove => is_of_a_project(listed),
            Verdict::Leave => fenced.is_some(),
            Verdict::Stop => is_of_a_project(listed) && listed.state.is_up(),
            Verdict::Wait => false,
        };
        let inspected = if must_inspect { self.engine.inspect_container(&listed.id).await? } else { None };
        let Some(container) = inspected.as_ref().or((!must_inspect).then_some(listed)) else {
            return Ok(None);
        };
        if let (Verdict::Leave | Verdict::Keep, Some(is_stopped)) = (verdict, fenced) {
            // The stop may still be in progress.
            return if is_stopped {
                self.lift_fence(container, origin, verdict).await
            } else {
                Ok(Some(RETRY_PAUSE))
            };
        }
        match (verdict, container.state) {
            (Verdict::Wait, _) if fenced.is_some() => Ok(Some(RETRY_PAUSE)),
            (Verdict::Wait, ContainerState::Exited { .. }) if is_of_a_project(container) => {
                Ok(Some(RECORDING_PAUSE))
            }
            (Verdict::Wait, state) if state.is_up() && origin.kept.is_some() => Ok(Some(NOTING_PAUSE)),
            // It awaits its replacement on another host.
            (Verdict::Leave, state) if state.is_up() && is_of_a_project(container) => Ok(Some(RETRY_PAUSE)),
            (Verdict::Leave, ContainerState::Exited { .. }) if is_one_off(container) => {
                self.remove_if_forgotten(container, origin).await
            }
            (Verdict::Wait | Verdict::Leave, _)
            | (Verdict::Stop, ContainerState::Created | ContainerState::Exited { .. }) => Ok(None),
            (Verdict::Keep | Verdict::Stop, ContainerState::Dead) => {
                self.remove(container).await.map(|()| None)
            }
            (Verdict::Remove, _) => self.remove_unless_adopted(container, origin).await,
            (Verdict::Stop, _) => {
                tracing::info!(container = %container.name, "stopping a container, since its run is stopped");
                self.lifecycle.stop(container).await.map(|()| None)
            }
            (Verdict::Keep, state) if state.is_up() => self.keep_running(container, origin).await,
            // Its client starts it.
            (Verdict::Keep, ContainerState::Created) if is_one_off(container) => Ok(None),
            (Verdict::Keep, _) => {
                let info = self.lifecycle.project_of(container).await?;
                if info.as_ref().is_some_and(|it| it.project.phase.is_rolling()) {
                    self.hosting.excuse_crashes(&container.id);
                }
                match self.report_end(container, origin, info.as_ref()).await? {
                    Some(is_recorded) => Ok((!is_recorded).then_some(RETRY_PAUSE)),
                    None => self.restart_stopped(container, origin, info.map(|it| it.project.revision)).await,
                }
            }
        }
    }

    /// A recovery may have lost the run of an ended job, and kept its project. Each deploy of that
    /// would wait for the container to go.
    async fn remove_if_forgotten(&self, container: &Container, origin: Origin) -> Step {
        let Some(info) = self.lifecycle.project_of(container).await? else { return Ok(None) };
        let is_known = origin.kept.is_none_or(|copy| info.all_runs().any(|run| run.run == copy.run));
        if !is_known {
            self.remove(container).await?;
        }
        Ok(None)
    }

    /// Reports that a container has exited for good, and returns whether the group has replied.
    /// `None`: it should run.
    async fn report_end(
        &self,
        container: &Container,
        origin: Origin,
        info: Option<&ProjectInfo>,
    ) -> Result<Option<bool>, EngineError> {
        let Some(news) = self.lifecycle.last_news(container, info).await? else {
            return Ok(None);
        };
        Ok(Some(self.propose(origin, news).await.is_some()))
    }

    /// A later attempt at the same part adopts a container if [`Lifecycle::is_irreplaceable`].
    /// Its labels still have the token of the earlier one.
    async fn remove_unless_adopted(&self, container: &Container, origin: Origin) -> Step {
        let info = self.lifecycle.project_of(container).await?;
        let copies = info
            .iter()
            .flat_map(ProjectInfo::all_runs)
            .filter(|run| !run.stopped)
            .flat_map(|run| &run.copies);
        let mut copies = copies.filter(|copy| copy.part == origin.sub && copy.node == self.core.me);
        match copies.next().map(|copy| &copy.state) {
            Some(CopyState::Starting) if self.lifecycle.is_irreplaceable(container).await? => {
                return Ok(Some(RETRY_PAUSE));
            }
            Some(CopyState::Up { token, container: id, .. }) if *id == container.id => {
                let origin = Origin { token: *token, ..origin };
                match self.report_end(container, origin, info.as_ref()).await? {
                    Some(is_recorded) => return Ok((!is_recorded).then_some(RETRY_PAUSE)),
                    None if container.state.is_up() => return Ok(None),
                    None => self.report(origin, CopyNews::Lost { why: "it has exited".to_owned() }).await,
                }
            }
            // The verdict is outdated.
            Some(state) if state.has_exited() => return Ok(None),
            _ => {}
        }
        self.remove(container).await.map(|()| None)
    }

    /// Starts a container that was stopped only because its lease could not be confirmed in time.
    /// Its sub-operation may also have started again; the new attempt then finds the container by
    /// its name.
    async fn lift_fence(&self, container: &Container, origin: Origin, verdict: Verdict) -> Step {
        let info = self.lifecycle.project_of(container).await?;
        let ended =
            if info.is_some() { self.report_end(container, origin, info.as_ref()).await? } else { None };
        if ended == Some(false) {
            return Ok(Some(RETRY_PAUSE));
        }
        if ended.is_none() && !container.state.is_up() && !is_one_off(container) {
            if !self.is_leased(container, origin).await {
                return Ok(Some(RETRY_PAUSE));
            }
            tracing::info!(container = %container.name, "starting a stopped container: its group confirms that it should run");
            match self.lifecycle.start(container).await {
                Ok(()) => {}
                Err(error) if error.is_transient() => return Ok(Some(RETRY_PAUSE)),
                Err(error) => {
                    tracing::warn!(container = %container.name, %error, "cannot start a container again");
                    if verdict == Verdict::Keep {
                        self.report(origin, cannot_start(&error)).await;
                    }
                }
            }
        }
        self.expected.unfence(&container.id);
        Ok(None)
    }

    async fn remove(&self, container: &Container) -> Result<(), EngineError> {
        tracing::info!(container = %container.name, id = %container.id, "removing a container that the fleet no longer wants");
        self.hosting.withdraw(container).await;
        if container.state.is_up() {
            self.lifecycle.stop(container).await?;
        }
        if self.expected.exited_by_itself(&container.id) {
            self.hosting.note_rest(container).await;
        }
        self.hosting.remove_container(container).await?;
        self.expected.unfence(&container.id);
        self.lifecycle.unmark(container).await;
        Ok(())
    }

    /// Starts a copy that should run but does not: it failed, its engine restarted, or a person
    /// stopped it.
    /// `revision`: of its project.
    async fn restart_stopped(&self, container: &Container, origin: Origin, revision: Option<u64>) -> Step {
        let awaits_owner =
            revision.is_some() && self.hosting.namespaces_of(&container.id).await? == Namespaces::Closed;
        if awaits_owner || !self.is_leased(container, origin).await {
            return Ok(Some(RETRY_PAUSE));
        }
        let is_clean = revision.is_some() && container.state == ContainerState::Exited { code: 0 };
        if let Some(pause) = self.restarts.lock().pause(&container.id, is_clean, revision, Instant::now()) {
            return Ok(Some(if revision.is_some() { pause.min(DEPLOY_NOTICED_WITHIN) } else { pause }));
        }
        tracing::info!(container = %container.name, "starting a stopped copy, since it should run");
        self.hosting.note_exit(container);
        self.start_if_wanted(container, origin).await
    }

    /// The steps before may have taken long, and the run may be stopped by now.
    async fn start_if_wanted(&self, container: &Container, origin: Origin) -> Step {
        if !self.should_still_run(origin).await {
            return Ok(Some(RETRY_PAUSE));
        }
        self.healthy.lock().remove(&container.id);
        match self.lifecycle.start(container).await {
            Err(error) if !error.is_transient() => self.report(origin, cannot_start(&error)).await,
            started => started?,
        }
        Ok(None)
    }

    /// Whether the node's lease allows a start, or the container needs none. The time is limited
    /// because the verdict gets older meanwhile.
    async fn is_leased(&self, container: &Container, origin: Origin) -> bool {
        let Some(copy) = origin.kept else { return true };
        // A new lease needs the control group, which may still lack its majority after a reboot.
        if self.leases.wanted(&container.id).await.is_some() {
            return true;
        }
        matches!(Runtime::timeout(VERDICT_TIMEOUT, self.leases.may_start(copy.run)).await, Ok(Ok(true)))
    }

    /// Asks the group again whether a copy should run. False if the group does not answer in time.
    async fn should_still_run(&self, origin: Origin) -> bool {
        let request = self.front.verdicts(partition_of(&origin), self.core.me, vec![origin]);
        let verdicts = Runtime::timeout(VERDICT_TIMEOUT, request).await;
        matches!(verdicts, Ok(Ok(verdicts)) if verdicts.first() == Some(&Verdict::Keep))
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

fn cannot_start(error: &EngineError) -> CopyNews {
    CopyNews::Lost { why: format!("cannot start it again: {error}") }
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
