//! Runs on the leader of each group: begins the points, moves and failovers that are due, ends the
//! jobs of dead nodes, replaces lost holders, and reminds nodes of their duties.
//!
//! How long a node has been silent is only this node's view. That is enough: a job may be ended at
//! any time, and a holder too many does no harm.

mod holders;
mod mirrors;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::LogTime;
use longshore_core::membership::MemberStatus;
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
use super::runner::is_copying_failover;
use crate::fleet::presence::thresholds::{DOWNTIME_ENDS_AFTER, STEP_ENDS_AFTER};
use crate::fleet::ring::Replicas;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// One in this many passes is a [thorough](Pass::is_thorough) one.
const THOROUGH_EVERY: u32 = 10;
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

/// Looks at every session of the groups that this node leads, once a second. One per node.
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
    /// The draining nodes that projects without a schedule leave too.
    moving_drains: BTreeSet<NodeId>,
    /// Nodes that are leaving, and dead ones that the ring has replaced.
    lost: BTreeSet<NodeId>,
    /// Each group's share of [`FAILOVERS_IN_FLEET`].
    failovers_per_group: usize,
}

impl Nodes {
    /// Whether a node counts as a holder.
    fn is_reliable(&self, node: NodeId) -> bool {
        self.members.contains(&node) && !self.lost.contains(&node)
    }
}

/// One pass over one group.
#[derive(Clone, Copy)]
struct Pass<'a> {
    state: &'a PartitionState,
    now: LogTime,
    nodes: &'a Nodes,
    /// It also looks at holders and retained volumes, and reminds homes of unarmed sessions.
    is_thorough: bool,
}

impl Scheduler {
    pub(crate) fn new(points: Arc<Points>, replicas: Arc<Replicas>) -> Self {
        Self { points, replicas, proposing: Arc::default() }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        for number in (0..THOROUGH_EVERY).cycle() {
            Runtime::sleep(PASS_INTERVAL).await;
            self.points.note_sightings(&self.replicas);

            let mut led = self.replicas.led();
            let tends_projects = self.tends_all_projects();
            let has_work = |state: &PartitionState| {
                let has_sessions = state.sessions().all().next().is_some();
                has_sessions || (tends_projects && state.projects().was_used())
            };
            led.retain(|(_, replica)| replica.with_state(has_work));
            if led.is_empty() {
                continue;
            }

            let nodes = self.look_at_nodes();
            for (_, replica) in led {
                let now = replica.log_time();
                replica.with_state(|state| {
                    let pass = Pass { state, now, nodes: &nodes, is_thorough: number == 0 };
                    self.schedule_sessions(pass);
                    if tends_projects {
                        self.schedule_unrecorded_projects(pass);
                    }
                });
            }
        }
    }

    /// Proposes the changes that are due for each session of one group, and sends its reminders.
    fn schedule_sessions(&self, pass: Pass<'_>) {
        let sessions = pass.state.sessions();
        let copying_failovers =
            sessions.all().filter(|session| session.job.as_ref().is_some_and(is_copying_failover)).count();
        let mut free_failovers = pass.nodes.failovers_per_group.saturating_sub(copying_failovers);

        for session in sessions.all() {
            self.points.note_faults(session, pass.state, pass.now);
            let mut changes = Vec::from_iter(self.data_job_change(session, pass, &mut free_failovers));
            if pass.is_thorough {
                self.remind_keepers(session, pass);
                changes.extend(self.holder_changes(session, pass.nodes));
                self.remind_mirrors(session, pass.nodes);
                let is_gone = |node| !pass.nodes.members.contains(&node);
                changes.extend(session.forget_former_members(is_gone, pass.now));
            }
            self.remind_of_conversion(session, pass);
            self.remind_of_mode(session, pass);
            changes.extend(self.tend(session, pass));
            self.propose(&session.name, changes);
        }
    }

    /// Treats each project whose session has no record yet as if it had an empty one.
    fn schedule_unrecorded_projects(&self, pass: Pass<'_>) {
        for project in pass.state.projects().all() {
            if pass.state.sessions().get(&project.name).is_some() {
                continue;
            }
            let unrecorded = Session::named(project.name.clone());
            let mut changes = self.tend(&unrecorded, pass);
            changes.extend(self.due_data_job(&unrecorded, pass));
            self.propose(&project.name, changes);
        }
    }

    /// The change that begins, redirects or ends the session's data job: a backup, restore, move or
    /// failover. An automatic failover comes first.
    fn data_job_change(
        &self,
        session: &Session,
        pass: Pass<'_>,
        free_failovers: &mut usize,
    ) -> Option<SessionChange> {
        if let Some(change) = self.fail_over(session, pass, free_failovers) {
            return Some(change);
        }
        match &session.job {
            Some(job) => self.supervise(session, job, pass),
            None => self.save_set_aside(session, pass.now).or_else(|| self.due_data_job(session, pass)),
        }
    }

    /// Whether even a project whose session has no record can need something: a copy in a target,
    /// default backups, or a move from a draining host.
    fn tends_all_projects(&self) -> bool {
        let control = &self.points.core.group;
        let has_target = control.with_state(|state| !state.targets.all.is_empty());
        has_target
            || self.points.has_default_backups()
            || control.with_state(|state| !state.moving_drains.is_empty())
    }

    /// The changes that are due besides those of [`Self::data_job_change`]: for default backups,
    /// off-site tasks, the points of deploys and a warm standby. It also drops an old draft: the
    /// packs that a failed point has left for the next attempt.
    fn tend(&self, session: &Session, pass: Pass<'_>) -> Vec<SessionChange> {
        let Pass { state, now, .. } = pass;
        let points = &self.points;
        if !points.router.knows(FormatLevel::V0_21) {
            return Vec::new();
        }
        let runs = Vec::from_iter(state.operations().stateful(&session.name));
        let project = state.projects().get(&session.name);
        let is_away = |node| !points.is_member(node) || points.presence.is_silent_for(node, STEP_ENDS_AFTER);

        let mut changes = Vec::new();
        changes.extend(points.tend_default(session, project, &runs, now));
        changes.extend(points.tend_offsite_tasks(session, project.is_some(), is_away, now));
        changes.extend(points.tend_deploys(session, project, &runs, now));
        changes.extend(points.tend_standby(session, project, &runs));
        if session.backup.draft.as_ref().is_some_and(|draft| now.0 > draft.taken.0 + DRAFT_KEPT_MS) {
            changes.push(SessionChange::Backup(BackupChange::DropDraft));
        }
        changes
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.points.presence.silent_for(node).is_some()
    }

    /// Collects what a pass needs to know of the nodes: which are members, draining or lost.
    fn look_at_nodes(&self) -> Nodes {
        let mut nodes = Nodes::default();
        self.points.core.group.with_state(|state| {
            let groups = state.ring.as_ref().map_or(1, |ring| ring.groups().get() as usize);
            nodes.failovers_per_group = FAILOVERS_IN_FLEET.div_ceil(groups);
            nodes.moving_drains.clone_from(&state.moving_drains);
            for member in state.membership.members() {
                nodes.members.insert(member.id);
                if member.is_draining() {
                    nodes.draining.insert(member.id);
                }
                if member.standing != MemberStatus::Active {
                    nodes.lost.insert(member.id);
                }
            }
        });

        for &node in &nodes.members {
            // Given up: the ring has replaced the dead node.
            if self.is_silent(node) && self.points.router.is_given_up(node) {
                nodes.lost.insert(node);
            }
        }
        nodes
    }

    /// Commits changes in the background. They are dropped if the session has a proposal under way:
    /// a later pass finds what is still missing.
    fn propose(&self, session: &SessionId, changes: Vec<SessionChange>) {
        if changes.is_empty() || !self.proposing.lock().insert(session.clone()) {
            return;
        }
        let points = Arc::clone(&self.points);
        let proposing = Arc::clone(&self.proposing);
        let session = session.clone();

        Runtime::run_task("change a session", async move {
            for change in changes {
                let new_target = if let SessionChange::Begin(job) = &change { job.target } else { None };
                if let Err(failure) = points.change(&session, change).await {
                    tracing::debug!(%session, %failure, "cannot change a session; retrying");
                } else if let Some(node) = new_target {
                    points.remind(node, &session, Duty::Job);
                }
            }
            proposing.lock().remove(&session);
        });
    }

    /// Returns the change that begins or ends an automatic failover, if one is due. It also reminds
    /// the home (the node with the volumes) to take or give up the lease that such a failover
    /// needs. `free_failovers`: how many more the group may begin.
    fn fail_over(
        &self,
        session: &Session,
        pass: Pass<'_>,
        free_failovers: &mut usize,
    ) -> Option<SessionChange> {
        let is_auto = |job: &DataJob| matches!(job.task, Task::AutoFailover { .. });
        if session.failover.is_none() && !session.job.as_ref().is_some_and(is_auto) {
            return None;
        }

        let runs: Vec<&Kept> = pass.state.operations().stateful(&session.name).collect();
        if let Some(home) = common_home(&runs)
            && !self.is_silent(home)
            && self.must_change_lease(session, &runs, home, pass)
        {
            self.points.remind(home, &session.name, Duty::Cover);
        }

        let failover_view = self.points.failover_view(pass.state.projects().get(&session.name));
        let change = session.failover_change(&failover_view, &runs, pass.now)?;
        if matches!(change, SessionChange::Begin(_)) {
            if *free_failovers == 0 {
                return None;
            }
            *free_failovers -= 1;
        }
        Some(change)
    }

    /// Whether the session's lease for automatic failover differs from what it needs: `home` has to
    /// take a lease, confirm or replace one that is not open, or give one up.
    fn must_change_lease(&self, session: &Session, runs: &[&Kept], home: NodeId, pass: Pass<'_>) -> bool {
        let points = &self.points;
        let needs_lease = points.leases.why_no_lease(session, runs, home, pass.now).is_none();
        match points.lease_of(session, home) {
            // An epoch is the number of a lease. An idle one stands for a time in which no
            // container runs, and the home leaves it by itself before it starts one.
            Some((epoch, _)) if is_idle_epoch(epoch) => false,
            // Only an open lease can be renewed.
            Some((_, state)) => {
                let is_outdated = session.has_outdated_term(points.leases.timing_of(home));
                state != LeaseState::Open || !needs_lease || is_outdated
            }
            // There is no lease. Remind the home only now and then, unless a node has just
            // returned.
            None => needs_lease && (pass.is_thorough || points.presence.since_last_return() < REARM_WITHIN),
        }
    }

    /// Reminds the node that has the data job's present step. If that node is gone or has been
    /// silent for too long, returns the change that gives the data job another target, or cancels
    /// it.
    fn supervise(&self, session: &Session, job: &DataJob, pass: Pass<'_>) -> Option<SessionChange> {
        let Pass { state, nodes, .. } = pass;
        let node = job.node();
        // The application is down while the data job keeps its containers stopped.
        let patience = if job.holds_runs { DOWNTIME_ENDS_AFTER } else { STEP_ENDS_AFTER };
        if nodes.members.contains(&node) && !self.points.presence.is_silent_for(node, patience) {
            self.points.remind(node, &session.name, Duty::Job);
            return None;
        }

        let runs: Vec<RunPlan> = state.operations().stateful(&session.name).map(RunPlan::of).collect();
        let may_retarget = job.can_retarget() && !runs.is_empty();
        let subject = Subject { session, project: state.projects().get(&session.name), runs: &runs };
        // The data comes from the point that a move has read so far, or else from the one to
        // restore. The home of the data job is not a target.
        let targets = self.points.targets_of(subject, job.draft.as_ref().or(job.source.as_ref()), job.home);
        Some(match targets.first() {
            Some(&best) if may_retarget => SessionChange::Retarget { job: job.id, node: best },
            _ => SessionChange::Cancel {
                job: job.id,
                why: format!("{} does not respond", self.points.name(node)),
            },
        })
    }

    /// After a failover, the old host may have writes that no point has. Once that host is back,
    /// this returns the change that saves its replaced volumes (a generation) as a pinned point.
    fn save_set_aside(&self, session: &Session, now: LogTime) -> Option<SessionChange> {
        let is_back =
            |node| self.points.is_member(node) && self.points.presence.is_at_work_for(node, SAVE_AFTER);
        let generation = session.unsaved(now).find(|entry| is_back(entry.node))?.generation;
        // `generation` says what to save. `is_bounded` (by `--max-loss`) is only for failovers.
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

    /// Whether the session's schedule asks for a point. `stateful`: its runs with volumes.
    fn is_point_due(&self, session: &Session, stateful: &[&Kept], now: LogTime) -> bool {
        let Some(policy) = session.policy else { return false };
        let Some(last) = &session.last_attempt else { return true };
        let has_failed = last.error.is_some();

        // A point is replaced at once if it lacks a volume, or the images that its copy in an
        // off-site backup target needs.
        let is_incomplete = session.newest().is_some_and(|newest| {
            let lacks_volume = session.uncovered(newest, stateful).is_some();
            lacks_volume || (!*newest.has_images && self.points.has_target_of_its_own(session))
        });
        if (is_incomplete || session.has_spare_image_since(last.began)) && !has_failed {
            return true;
        }

        let pause_ms = if has_failed { policy.every_ms.min(POINT_RETRY_MS) } else { policy.every_ms };
        // Log time can stand still, so `is_overdue` also looks at the newest point's true age.
        now.0 >= last.began.0 + pause_ms || self.points.is_overdue(session, policy.every_ms, now)
    }

    /// What is due for a session without a data job: its expiry, a move from a draining host, or a
    /// point. `None`: nothing is, or it has to wait.
    fn due_data_job(&self, session: &Session, pass: Pass<'_>) -> Option<SessionChange> {
        let Pass { state, nodes, now, .. } = pass;
        // The empty session that stands in for a missing record has nothing to remove.
        if session.has_expired(now) && state.sessions().get(&session.name).is_some() {
            return Some(SessionChange::Expire);
        }
        if session.policy.is_none() && nodes.draining.is_empty() && !session.awaits_last_point() {
            return None;
        }
        let stateful: Vec<&Kept> = state.operations().stateful(&session.name).collect();
        let project = state.projects().get(&session.name);

        // A schedule from a compose file (`file_keys`) is on record before the file's services run.
        // Its first point waits for that deploy.
        let is_first_deploy = session.points.is_empty()
            && !session.origins().file_keys.is_empty()
            && project.is_some_and(|project| awaits_deploy(project, &stateful, now));
        // A last point is the one that a host takes after it has lost its engine.
        let needs_point =
            session.awaits_last_point() || (!is_first_deploy && self.is_point_due(session, &stateful, now));
        if !needs_point && nodes.draining.is_empty() {
            return None;
        }

        // A project whose only data is in a cache gets points too.
        let home_of_volumes = stateful.first().map(|run| run.copies[0].node);
        let home = match home_of_volumes {
            Some(home) => home,
            None => project.filter(|project| project.has_cache())?.home?,
        };
        if !self.can_work_at(home, session, &stateful, nodes) {
            return None;
        }

        let move_target = self.drain_target(session, &stateful, home, pass);
        let task = if move_target.is_some() {
            Task::Move
        } else if needs_point {
            let consistency = session.policy.map(|policy| policy.consistency).unwrap_or_default();
            Task::Point { reason: PointReason::Policy, label: None, consistency }
        } else {
            return None;
        };
        Some(SessionChange::Begin(Box::new(JobRequest {
            task,
            source: None,
            // Without volumes, the log cannot tell which node is to do the job.
            target: if home_of_volumes.is_some() { move_target } else { Some(home) },
            is_bounded: false.into(),
            may_retarget: true,
            // The request is refused if the home or the session has changed by then.
            checked: Some((home_of_volumes, session.version)),
        })))
    }

    /// Whether a data job can begin at `home`: that node responds, and each run with volumes has
    /// one container, which is there and is not being started.
    fn can_work_at(&self, home: NodeId, session: &Session, stateful: &[&Kept], nodes: &Nodes) -> bool {
        let are_runs_settled = stateful.iter().all(|run| match &run.copies[..] {
            [copy] => copy.node == home && copy.state != CopyState::Starting,
            _ => false,
        });
        // A home that has lost its engine takes a last point, whatever state its runs are in.
        let is_ready = are_runs_settled || session.awaits_last_point();
        is_ready && !self.is_silent(home) && nodes.members.contains(&home)
    }

    /// The node to which the session should move because `home` is draining. `None`: it stays for
    /// now.
    fn drain_target(
        &self,
        session: &Session,
        stateful: &[&Kept],
        home: NodeId,
        pass: Pass<'_>,
    ) -> Option<NodeId> {
        let moves_projects_without_schedule = pass.nodes.moving_drains.contains(&home);
        let must_move = pass.nodes.draining.contains(&home)
            && session.moves_in_a_drain(stateful, moves_projects_without_schedule);
        // A home that has lost its engine first takes a last point, so that no write is lost.
        if !must_move || session.awaits_last_point() {
            return None;
        }
        let failover_view = self.points.failover_view(pass.state.projects().get(&session.name));
        session.drain_target(&failover_view, stateful, pass.now)
    }
}
