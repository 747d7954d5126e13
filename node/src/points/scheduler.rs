//! Runs on the leader of each group: begins the points, moves and failovers that are due, ends the
//! jobs of dead nodes, replaces lost holders, and reminds nodes of their duties.
//!
//! How long a node has been silent is only this node's view. That is enough: a job may be ended at
//! any time, and a holder too many does no harm.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::comeback::Subject;
use longshore_model::control::LeaseState;
use longshore_model::operations::{CopyState, Kept, RunPlan, SessionId};
use longshore_model::partition::PartitionState;
use longshore_model::sessions::*;
use parking_lot::Mutex;

use super::Points;
use super::calls::Duty;
use super::defaults::awaits_deploy;
use super::failover::is_copying;
use crate::fleet::presence::thresholds::{DOWNTIME_ENDS_AFTER, STEP_ENDS_AFTER};
use crate::fleet::ring::Replicas;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// Holders and retained volumes are looked at in every so many passes.
const KEEP_EVERY: u32 = 10;
/// For this long after any node has returned, homes are reminded of their sessions in every pass.
const REARM_WITHIN: Duration = Duration::from_secs(5);
/// A host that has returned has removed its old containers after this time.
const SAVE_AFTER: Duration = Duration::from_secs(5);
/// Longest pause after a point has failed.
const POINT_RETRY_MS: u64 = 300_000;
/// How long the packs of a point that has given up wait for the next attempt.
const DRAFT_KEPT_MS: u64 = 24 * 3_600_000;
/// Automatic failovers that copy at the same time in the fleet. Each group has its share of them,
/// and one at least.
const FAILOVERS_IN_FLEET: usize = 32;

/// See the module's docs. One per node.
pub(crate) struct Scheduler {
    points: Arc<Points>,
    replicas: Arc<Replicas>,
    /// Sessions with a proposal under way.
    proposing: Arc<Mutex<BTreeSet<SessionId>>>,
}

/// What a pass knows of the nodes.
#[derive(Default)]
struct Nodes {
    members: BTreeSet<NodeId>,
    draining: BTreeSet<NodeId>,
    /// Those of them that projects without a schedule leave too.
    moving_drains: BTreeSet<NodeId>,
    /// Nodes that are leaving, and dead ones that the ring has replaced.
    lost: BTreeSet<NodeId>,
    failovers_per_group: usize,
}

impl Scheduler {
    pub(crate) fn new(points: Arc<Points>, replicas: Arc<Replicas>) -> Self {
        Self { points, replicas, proposing: Arc::default() }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        for pass in (0..KEEP_EVERY).cycle() {
            Runtime::sleep(PASS_INTERVAL).await;
            self.points.note_sightings(&self.replicas);
            let mut led = self.replicas.led();
            let has_target = self.points.core.group.with_state(|state| !state.targets.all.is_empty());
            let tends_projects = has_target || self.points.has_default_backups() || self.has_drain();
            let has_work = |state: &PartitionState| {
                state.sessions().all().next().is_some() || tends_projects && state.projects().was_used()
            };
            led.retain(|(_, replica)| replica.with_state(has_work));
            if led.is_empty() {
                continue;
            }
            let nodes = self.look_at_nodes();
            for (_, replica) in led {
                let now = replica.log_time();
                replica.with_state(|state| {
                    let copying = state.sessions().all().filter(|it| it.job.as_ref().is_some_and(is_copying));
                    let mut room = nodes.failovers_per_group.saturating_sub(copying.count());
                    for session in state.sessions().all() {
                        self.points.note_faults(session, state, now);
                        let failover = self.fail_over(session, state, &mut room, now, pass == 0);
                        let change = failover.or_else(|| match &session.job {
                            Some(job) => self.supervise(session, job, state, &nodes),
                            None => self.save(session, now).or_else(|| self.due(session, state, &nodes, now)),
                        });
                        let kept = if pass == 0 { self.keep(session, &nodes, now) } else { Vec::new() };
                        let others = self.tend(session, state, now);
                        self.propose(&session.name, change.into_iter().chain(kept).chain(others).collect());
                    }
                    let projects = state.projects().all().filter(|_| tends_projects);
                    for project in projects.filter(|it| state.sessions().get(&it.name).is_none()) {
                        let unrecorded = Session::named(project.name.clone());
                        let mut changes = self.tend(&unrecorded, state, now);
                        changes.extend(self.due(&unrecorded, state, &nodes, now));
                        self.propose(&project.name, changes);
                    }
                });
            }
        }
    }

    fn has_drain(&self) -> bool {
        self.points.core.group.with_state(|state| !state.moving_drains.is_empty())
    }

    /// What is due besides jobs: the default, chores, a warm standby, and the points of deploys.
    fn tend(&self, session: &Session, state: &PartitionState, now: LogTime) -> Vec<SessionChange> {
        let (points, backup) = (&self.points, &session.backup);
        if !points.router.knows(FormatLevel::V0_21) {
            return Vec::new();
        }
        let (runs, project) =
            (Vec::from_iter(state.operations().stateful(&session.name)), state.projects().get(&session.name));
        let is_away = |node| !points.is_member(node) || points.presence.is_silent_for(node, STEP_ENDS_AFTER);
        let is_stale = backup.draft.as_ref().is_some_and(|draft| now.0 > draft.taken.0 + DRAFT_KEPT_MS);
        let changes = [
            points.tend_default(session, project, &runs, now),
            points.tend_chores((session, project.is_some()), is_away, now),
            points.tend_deploys(session, (project, &runs), now),
            points.tend_standby(session, project, &runs),
            is_stale.then_some(SessionChange::Backup(BackupChange::DropDraft)),
        ];
        changes.into_iter().flatten().collect()
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.points.presence.silent_for(node).is_some()
    }

    fn look_at_nodes(&self) -> Nodes {
        let (core, mut nodes) = (&self.points.core, Nodes::default());
        core.group.with_state(|state| {
            let groups = state.ring.as_ref().map_or(1, |ring| ring.groups().get() as usize);
            nodes.moving_drains.clone_from(&state.moving_drains);
            nodes.failovers_per_group = FAILOVERS_IN_FLEET.div_ceil(groups);
            for node in state.membership.members() {
                nodes.members.insert(node.id);
                nodes.draining.extend(node.is_draining().then_some(node.id));
                nodes.lost.extend(
                    (node.standing != longshore_core::membership::MemberStatus::Active).then_some(node.id),
                );
            }
        });
        let silent = nodes.members.iter().filter(|node| self.is_silent(**node));
        nodes.lost.extend(silent.filter(|node| self.points.router.is_given_up(**node)));
        nodes
    }

    fn propose(&self, session: &SessionId, changes: Vec<SessionChange>) {
        if changes.is_empty() || !self.proposing.lock().insert(session.clone()) {
            return;
        }
        let (points, proposing, session) =
            (Arc::clone(&self.points), Arc::clone(&self.proposing), session.clone());
        Runtime::run_task("change a session", async move {
            for change in changes {
                let target = if let SessionChange::Begin(job) = &change { job.target } else { None };
                match points.change(&session, change).await {
                    Ok(_) => target.into_iter().for_each(|node| points.remind(node, &session, Duty::Job)),
                    Err(failure) => tracing::debug!(%session, %failure, "cannot change a session; retrying"),
                }
            }
            proposing.lock().remove(&session);
        });
    }

    /// `room`: further failovers that the group may begin. `reminds`: also a home that has no lease
    /// for the session.
    fn fail_over(
        &self,
        session: &Session,
        state: &PartitionState,
        room: &mut usize,
        now: LogTime,
        reminds: bool,
    ) -> Option<SessionChange> {
        let is_auto = |job: &DataJob| matches!(job.task, Task::AutoFailover { .. });
        if session.failover.is_none() && !session.job.as_ref().is_some_and(is_auto) {
            return None;
        }
        let runs: Vec<&Kept> = state.operations().stateful(&session.name).collect();
        if let Some(home) = common_home(&runs).filter(|home| !self.is_silent(*home))
            && self.must_cover(session, &runs, home, now, reminds)
        {
            self.points.remind(home, &session.name, Duty::Cover);
        }
        let failover_view = self.points.failover_view(state.projects().get(&session.name));
        let change = session.failover_change(&failover_view, &runs, now)?;
        if matches!(change, SessionChange::Begin(_)) {
            *room = room.checked_sub(1)?;
        }
        Some(change)
    }

    fn must_cover(
        &self,
        session: &Session,
        runs: &[&Kept],
        home: NodeId,
        now: LogTime,
        reminds: bool,
    ) -> bool {
        let points = &self.points;
        let needs_lease = points.leases.why_no_lease(session, runs, home, now).is_none();
        match points.lease_of(session, home) {
            Some((epoch, _)) if is_idle_epoch(epoch) => false,
            Some((_, state)) => state != LeaseState::Open || !needs_lease,
            None => needs_lease && (reminds || points.presence.since_last_return() < REARM_WITHIN),
        }
    }

    fn supervise(
        &self,
        session: &Session,
        job: &DataJob,
        state: &PartitionState,
        nodes: &Nodes,
    ) -> Option<SessionChange> {
        let node = job.node();
        let patience = if job.holds_runs { DOWNTIME_ENDS_AFTER } else { STEP_ENDS_AFTER };
        if nodes.members.contains(&node) && !self.points.presence.is_silent_for(node, patience) {
            self.points.remind(node, &session.name, Duty::Job);
            return None;
        }
        let runs: Vec<RunPlan> = state.operations().stateful(&session.name).map(RunPlan::of).collect();
        let may_retarget = job.can_retarget() && !runs.is_empty();
        let subject = Subject { session, project: state.projects().get(&session.name), runs: &runs };
        let targets = self.points.targets_of(subject, job.draft.as_ref().or(job.source.as_ref()), job.home);
        Some(match targets.first() {
            Some(&node) if may_retarget => SessionChange::Retarget { job: job.id, node },
            _ => SessionChange::Cancel {
                job: job.id,
                why: format!("{} does not respond", self.points.name(node)),
            },
        })
    }

    /// Makes a pinned point of writes that a failover has set aside, once their host is back.
    fn save(&self, session: &Session, now: LogTime) -> Option<SessionChange> {
        let is_back =
            |node| self.points.is_member(node) && self.points.presence.is_at_work_for(node, SAVE_AFTER);
        let generation = session.unsaved(now).find(|entry| is_back(entry.node))?.generation;
        let request = JobRequest {
            task: Task::Save,
            source: None,
            target: None,
            is_bounded: false.into(),
            may_retarget: false,
            checked: None,
        };
        Some(SessionChange::BeginWith { generation, request: Box::new(request) })
    }

    fn is_point_due(&self, session: &Session, stateful: &[&Kept], now: LogTime) -> bool {
        let Some(policy) = session.policy else { return false };
        let Some(last) = &session.last_attempt else { return true };
        let needs_images =
            |point: &Point| !*point.has_images && self.points.target_of(session, false).is_some();
        let is_incomplete =
            session.newest().is_some_and(|it| session.uncovered(it, stateful).is_some() || needs_images(it));
        let pause_ms =
            if last.error.is_some() { policy.every_ms.min(POINT_RETRY_MS) } else { policy.every_ms };
        (is_incomplete && last.error.is_none())
            || now.0 >= last.began.0 + pause_ms
            || self.points.is_overdue(session, policy.every_ms, now)
    }

    /// The job that a session's policy or a drain asks for, if any.
    fn due(
        &self,
        session: &Session,
        state: &PartitionState,
        nodes: &Nodes,
        now: LogTime,
    ) -> Option<SessionChange> {
        if session.has_expired(now) && state.sessions().get(&session.name).is_some() {
            return Some(SessionChange::Expire);
        }
        if session.policy.is_none() && nodes.draining.is_empty() {
            return None;
        }
        let stateful: Vec<&Kept> = state.operations().stateful(&session.name).collect();
        let is_last = session.awaits_last_point();
        // A file's schedule is there before its services.
        let is_first_deploy = session.points.is_empty()
            && !session.origins().file_keys.is_empty()
            && state.projects().get(&session.name).is_some_and(|it| awaits_deploy(it, &stateful, now));
        let is_due = is_last || (!is_first_deploy && self.is_point_due(session, &stateful, now));
        if !is_due && nodes.draining.is_empty() {
            return None;
        }
        let runs = || stateful.iter().copied();
        let of_volumes = runs().next().map(|run| run.copies[0].node);
        let home =
            of_volumes.or_else(|| state.projects().get(&session.name).filter(|it| it.has_cache())?.home)?;
        let is_ready = runs().all(
            |run| matches!(&run.copies[..], [copy] if copy.node == home && copy.state != CopyState::Starting),
        );
        if !(is_ready || is_last) || self.is_silent(home) || !nodes.members.contains(&home) {
            return None;
        }
        let failover_view = self.points.failover_view(state.projects().get(&session.name));
        let moves = session.moves_in_a_drain(&stateful, nodes.moving_drains.contains(&home));
        let target = (nodes.draining.contains(&home) && moves && !is_last)
            .then(|| session.drain_target(&failover_view, &stateful, now));
        let (target, label) = (target.flatten(), None);
        let consistency = session.policy.map(|policy| policy.consistency).unwrap_or_default();
        let task = match target {
            Some(_) => Task::Move,
            None => is_due.then_some(Task::Point { reason: PointReason::Policy, label, consistency })?,
        };
        let (checked, target) =
            (Some((of_volumes, session.version)), if of_volumes.is_some() { target } else { Some(home) });
        Some(SessionChange::Begin(Box::new(JobRequest {
            task,
            source: None,
            target,
            is_bounded: false.into(),
            may_retarget: true,
            checked,
        })))
    }

    /// Reminds nodes of their duties, and returns changes of holders and retained volumes.
    fn keep(&self, session: &Session, nodes: &Nodes, now: LogTime) -> Vec<SessionChange> {
        let holders = session.points.iter().flat_map(|point| &point.holders);
        let expired = session.retained.iter().filter(|old| old.until.is_some_and(|until| until <= now));
        let due = holders.filter(|holder| self.points.is_due(holder, now)).map(|holder| holder.node);
        let due: BTreeSet<NodeId> = due.chain(expired.map(|old| old.node)).collect();
        for node in due.into_iter().filter(|node| nodes.members.contains(node) && !self.is_silent(*node)) {
            self.points.remind(node, &session.name, Duty::Keep);
        }
        let (mut changes, mut candidates) = (Vec::<(PointChange, Vec<PointId>)>::new(), None);
        for point in &session.points {
            let Some(change) = self.holder_change(session, point, nodes, &mut candidates) else { continue };
            match changes.iter_mut().find(|(same, _)| *same == change) {
                Some((_, points)) => points.push(point.id),
                None => changes.push((change, vec![point.id])),
            }
        }
        let gone =
            session.retained.iter().filter(|old| old.until.is_some() && !nodes.members.contains(&old.node));
        let gone = gone.map(|old| SessionChange::Forget { node: old.node, volume: old.volume.clone() });
        changes
            .into_iter()
            .map(|(change, points)| SessionChange::Points { points, change })
            .chain(gone)
            .collect()
    }

    /// A lost holder stays on record until others have the point: it may come back.
    fn holder_change(
        &self,
        session: &Session,
        point: &Point,
        nodes: &Nodes,
        candidates: &mut Option<Vec<NodeId>>,
    ) -> Option<PointChange> {
        let is_good = |node: &NodeId| nodes.members.contains(node) && !nodes.lost.contains(node);
        let is_safe = point.complete().filter(is_good).count() >= HOLDERS;
        let is_spare = |holder: &&Holder| {
            !nodes.members.contains(&holder.node)
                || is_safe && (!is_good(&holder.node) || holder.state == HolderState::Copying)
        };
        if let Some(holder) = point.holders.iter().find(is_spare) {
            return Some(PointChange::Dismiss(holder.node));
        }
        let is_full = |node: &NodeId| {
            let Some(load) = self.points.core.loads.of(*node).map(|seen| seen.load) else { return false };
            let is_limited = session.has_default_schedule() && point.holder(*node).is_none();
            let has_newest = session.newest().filter(|newest| newest.holder(*node).is_some());
            let held = has_newest.map_or(0, |newest| newest.bytes);
            let room =
                if is_limited { default_budget(load.disk_free_bytes, held) } else { load.disk_free_bytes };
            load.disk_bytes > 0 && room < point.bytes
        };
        let counts = |holder: &&Holder| {
            is_good(&holder.node) && !(holder.state == HolderState::Copying && is_full(&holder.node))
        };
        let has_source = point.complete().any(|node| !self.is_silent(node));
        if point.holders.iter().filter(counts).count() >= HOLDERS
            || point.holders.len() > HOLDERS + 1
            || !has_source
        {
            return None;
        }
        let candidates = candidates.get_or_insert_with(|| {
            let newest: Vec<NodeId> = session.newest().iter().flat_map(|newest| newest.complete()).collect();
            self.points.holder_candidates(&session.name, session.home, &newest)
        });
        candidates
            .iter()
            .find(|node| point.holder(**node).is_none() && !is_full(node))
            .map(|node| PointChange::Recruit(*node))
    }
}
