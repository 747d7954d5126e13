//! On the leader of a group: decides which copies and drills are due, and which points a target
//! needs.

use std::sync::Arc;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::offsite::TargetRecord;
use longshore_model::operations::Kept;
use longshore_model::projects::{Phase, Project};
use longshore_model::sessions::*;

use crate::offsite::is_rehearsal;
use crate::points::Points;
use crate::points::calls::Duty;

/// After a point of a deploy has failed, or lacks something.
const RETRY_MS: u64 = 30_000;
/// An image that is not stored by then is not going to be.
const COMPLETE_WITHIN_MS: u64 = 600_000;

/// The newest point that belongs into the target. A point from before the session had a target
/// lacks its images, and does not count.
pub(super) fn to_copy(session: &Session) -> Option<&Point> {
    session.points.iter().rev().find(|point| {
        let is_usable = !point.reason.is_import() && !point.is_damaged;
        is_usable && (*point.has_images || !point.reason.has_data())
    })
}

fn has_no_data(project: &Project, runs: &[&Kept]) -> bool {
    let uses_no_volume = project.services.iter().all(|service| service.container.named_volumes().is_empty());
    runs.is_empty() && uses_no_volume && !project.services.is_empty()
}

impl Points {
    /// Whether a copy would wait without end: its points are from before it had a target, and no
    /// schedule takes another one.
    pub(crate) fn needs_a_point_to_copy(session: &Session) -> bool {
        to_copy(session).is_none() && session.policy.is_none() && session.job.is_none()
    }

    pub(crate) fn has_target_only_as_a_project(&self, session: &Session) -> bool {
        self.has_target_as_a_project(session) && !self.has_target_of_its_own(session)
    }

    /// Whether a session has a target, provided that it is a project's.
    fn has_target_as_a_project(&self, session: &Session) -> bool {
        self.target_of(session, true).is_some()
    }

    /// Whether a session has a target even if it is not a project's.
    pub(in crate::points) fn has_target_of_its_own(&self, session: &Session) -> bool {
        self.target_of(session, false).is_some()
    }

    /// The bucket or folder that gets a session's off-site copies, with its name. `None`: nothing
    /// is copied. The default target applies only to projects, and to sessions that have a schedule
    /// or a copy already.
    pub(in crate::points) fn target_of(
        &self,
        session: &Session,
        is_project: bool,
    ) -> Option<(String, TargetRecord)> {
        // Without `offsite` nothing is copied. If it names no target, `named` is `None`, which
        // selects the default target.
        let named = session.backup.settings.offsite.as_ref()?.target.as_deref();
        let wants_target =
            is_project || session.policy.is_some() || named.is_some() || session.backup.copy.is_some();
        if !wants_target {
            return None;
        }

        self.core.group.with_state(|state| {
            let (name, record) = state.targets.get(named)?;
            // Nothing is copied while a rebuild of the fleet keeps the project from starting, or in
            // a fleet made by `rebuild --rehearse`, which only reads the target.
            if state.targets.holds(&session.name) || is_rehearsal(record) {
                return None;
            }
            Some((name.clone(), record.clone()))
        })
    }

    /// Returns the change that assigns the session's next off-site task (a copy, a drill or a
    /// deletion) to a node that has its newest point. While a task is assigned, it reminds that
    /// node, or withdraws the task if the node `is_away` or the target is gone.
    pub(in crate::points) fn tend_offsite_tasks(
        self: &Arc<Self>,
        session: &Session,
        is_project: bool,
        is_away: impl Fn(NodeId) -> bool,
        now: LogTime,
    ) -> Option<SessionChange> {
        let backup = &session.backup;
        let target = self.target_of(session, is_project);
        if let Some(task) = &backup.task {
            if target.is_none() || is_away(task.node) {
                return Some(SessionChange::Backup(BackupChange::Assign {
                    former: Some(task.id),
                    new: None,
                }));
            }
            self.remind(task.node, &session.name, Duty::OffsiteTask);
            return None;
        }

        // A project without data has one point, of its last deploy. That point is removed once the
        // project has data or is gone, and the record of its copy must follow.
        let is_copy_of_a_deploy = backup.copy.as_ref().is_some_and(|copy| !copy.has_data);
        if is_copy_of_a_deploy && session.last_deploy().is_none() {
            return Some(SessionChange::Backup(BackupChange::ForgetCopy));
        }

        // Wait until the target has a snapshot of the fleet with all data keys. No rebuild could
        // open a point whose key is in no snapshot.
        let (name, record) = target?;
        let key_count = self.core.group.with_state(|state| state.data_keys().count() as u32);
        let has_all_keys = record.snapshot.is_some_and(|snapshot| snapshot.keys >= key_count);
        if !has_all_keys {
            return None;
        }

        let newest = to_copy(session)?;
        // `writer` is this fleet's folder in the target. A copy in any other place does not count.
        let copy = backup.copy_in(&name, record.writer);
        let kind =
            backup.due(copy, Some(newest), now).or_else(|| self.overdue_copy(session, copy?, newest, now))?;
        let holder = newest.complete().find(|node| self.responds(*node))?;
        Some(SessionChange::Backup(BackupChange::Assign { former: None, new: Some((holder, kind)) }))
    }

    /// The task that copies `newest`, if the interval since the last good copy has passed by the
    /// wall clock. The usual check goes by log time, which can stand still.
    fn overdue_copy(
        &self,
        session: &Session,
        copy: &OffsiteCopy,
        newest: &Point,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        let last = session.backup.last_copy.as_ref().filter(|last| last.error.is_none())?;
        let every_ms = session.backup.settings.offsite.as_ref()?.every_ms;
        // The log time since that copy began, plus the time for which log time has stood still.
        let since_ms =
            now.0.saturating_sub(last.began.0) + self.stalled_ms(session, copy.taken, copy.unix_ms, now);
        (newest.id != copy.point && since_ms >= every_ms).then_some(OffsiteTaskKind::Copy(newest.id))
    }

    /// A project without data gets a point after each deploy, so that a rebuild from its target can
    /// bring it back. Returns the change that begins such a point when it is due, or removes it
    /// when it has no use any more. `runs`: the session's runs with volumes.
    pub(in crate::points) fn tend_deploys(
        &self,
        session: &Session,
        project: Option<&Project>,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        let needs_such_points = |project: &&Project| {
            // The scheduled points of its cache have all that the point of a deploy has.
            let has_scheduled_points = project.has_cache() && session.policy.is_some();
            !has_scheduled_points && has_no_data(project, runs) && self.has_target_as_a_project(session)
        };
        match project.filter(needs_such_points) {
            Some(project) => self.begin_deploy_point(session, project, now),
            None => self.remove_deploy_point(session),
        }
    }

    fn remove_deploy_point(&self, session: &Session) -> Option<SessionChange> {
        let point = session.last_deploy()?;
        let awaits_rebuild = self.core.group.with_state(|state| state.targets.holds(&session.name));
        if point.is_pinned || awaits_rebuild || session.job.is_some() {
            return None;
        }
        Some(SessionChange::Points { points: vec![point.id], change: PointChange::Remove })
    }

    /// The change that begins a point of the project's present revision, unless it has a good one,
    /// or has to wait.
    fn begin_deploy_point(
        &self,
        session: &Session,
        project: &Project,
        now: LogTime,
    ) -> Option<SessionChange> {
        let reason = PointReason::Deploy(project.revision);
        // The fleet may have stored an image only after the point was taken.
        let may_improve = |point: &Point| {
            let was_early = point.taken.0 < project.changed.0 + COMPLETE_WITHIN_MS;
            !*point.has_images && was_early && now.0 >= point.taken.0 + RETRY_MS
        };
        let is_due = session.last_deploy().is_none_or(|point| point.reason != reason || may_improve(point));
        let has_just_failed = session
            .last_attempt
            .as_ref()
            .is_some_and(|last| last.error.is_some() && now.0 < last.began.0 + RETRY_MS);
        let is_settled =
            !project.phase.is_rolling() && project.phase != Phase::Removed && session.job.is_none();

        let home = project.home?;
        if !is_due || has_just_failed || !is_settled || !self.responds(home) {
            return None;
        }
        Some(SessionChange::Begin(Box::new(JobRequest {
            task: Task::Point { reason, label: None, consistency: Consistency::Pause },
            source: None,
            target: Some(home),
            // Only an automatic failover is bounded, by `--max-loss`.
            is_bounded: false.into(),
            may_retarget: false,
            // The request holds even if the session's home or version changes meanwhile.
            checked: None,
        })))
    }
}
