//! On the leader of a group: decides which copies and drills are due, and which points a target needs.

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

/// The point that belongs into the target, unless it is from before the session had one.
pub(super) fn to_copy(session: &Session) -> Option<&Point> {
    let is_fit = |point: &&Point| *point.has_images || !point.reason.has_data();
    session.points.iter().rev().filter(|it| !it.reason.is_import() && !it.is_damaged).find(is_fit)
}

fn has_no_data(project: &Project, runs: &[&Kept]) -> bool {
    let uses_no_volume = project.services.iter().all(|it| it.container.named_volumes().is_empty());
    runs.is_empty() && uses_no_volume && !project.services.is_empty()
}

impl Points {
    /// Whether a copy would wait without end: its points are from before it had a target, and no
    /// schedule takes another one.
    pub(crate) fn needs_a_point_to_copy(session: &Session) -> bool {
        to_copy(session).is_none() && session.policy.is_none() && session.job.is_none()
    }

    pub(crate) fn has_target_only_as_a_project(&self, session: &Session) -> bool {
        self.target_of(session, true).is_some() && self.target_of(session, false).is_none()
    }

    /// The target of a session, with its name. Without a schedule, only a project has the default.
    pub(in crate::points) fn target_of(
        &self,
        session: &Session,
        is_project: bool,
    ) -> Option<(String, TargetRecord)> {
        let named = session.backup.settings.offsite.as_ref()?.target.as_deref();
        let is_meant =
            is_project || session.policy.is_some() || named.is_some() || session.backup.copy.is_some();
        self.core.group.with_state(|state| {
            let (name, record) =
                state.targets.get(named).filter(|_| is_meant && !state.targets.holds(&session.name))?;
            (!is_rehearsal(record)).then(|| (name.clone(), record.clone()))
        })
    }

    /// Assigns the session's next chore, or reminds its node. `is_away`: a node is silent.
    pub(in crate::points) fn tend_chores(
        self: &Arc<Self>,
        (session, is_project): (&Session, bool),
        is_away: impl Fn(NodeId) -> bool,
        now: LogTime,
    ) -> Option<SessionChange> {
        let (backup, target) = (&session.backup, self.target_of(session, is_project));
        let former = backup.task.as_ref().map(|chore| chore.id);
        if let Some(chore) = &backup.task {
            if target.is_none() || is_away(chore.node) {
                return Some(SessionChange::Backup(BackupChange::Assign { former, new: None }));
            }
            self.remind(chore.node, &session.name, Duty::Chore);
            return None;
        }
        if backup.copy.as_ref().is_some_and(|copy| !copy.has_data) && session.last_deploy().is_none() {
            return Some(SessionChange::Backup(BackupChange::ForgetCopy));
        }
        let ((name, record), newest) = (target?, to_copy(session));
        // No rebuild could open a point whose key is in no snapshot.
        let keys = self.core.group.with_state(|state| state.data_keys().count() as u32);
        record.snapshot.filter(|snapshot| snapshot.keys >= keys)?;
        let copy = backup.copy_in(&name, record.writer);
        let kind =
            backup.due(copy, newest, now).or_else(|| self.overdue_copy(session, copy?, newest?, now))?;
        let node = newest?.complete().find(|node| self.responds(*node))?;
        Some(SessionChange::Backup(BackupChange::Assign { former, new: Some((node, kind)) }))
    }

    /// The copy of a new point that has become due while log time stood still.
    fn overdue_copy(
        &self,
        session: &Session,
        copy: &OffsiteCopy,
        newest: &Point,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        let last = session.backup.last_copy.as_ref().filter(|last| last.error.is_none())?;
        let every_ms = session.backup.settings.offsite.as_ref()?.every_ms;
        let since_ms =
            now.0.saturating_sub(last.began.0) + self.stalled_ms(session, copy.taken, copy.unix_ms, now);
        (newest.id != copy.point && since_ms >= every_ms).then_some(OffsiteTaskKind::Copy(newest.id))
    }

    /// The point of a project without data that is due, or the removal of one that has no use.
    pub(in crate::points) fn tend_deploys(
        &self,
        session: &Session,
        (project, runs): (Option<&Project>, &[&Kept]),
        now: LogTime,
    ) -> Option<SessionChange> {
        // The scheduled points of its cache have all that one of a deploy has.
        let project = project.filter(|it| !it.has_cache() || session.policy.is_none());
        let project = project.filter(|it| has_no_data(it, runs) && self.target_of(session, true).is_some());
        let last = session.last_deploy();
        let is_held = self.core.group.with_state(|state| state.targets.holds(&session.name));
        let Some(project) = project else {
            let points = vec![last.filter(|it| !it.is_pinned && !is_held && session.job.is_none())?.id];
            return Some(SessionChange::Points { points, change: PointChange::Remove });
        };
        let reason = PointReason::Deploy(project.revision);
        let may_improve = |point: &Point| {
            !*point.has_images
                && point.taken.0 < project.changed.0 + COMPLETE_WITHIN_MS
                && now.0 >= point.taken.0 + RETRY_MS
        };
        let is_due = last.is_none_or(|point| point.reason != reason || may_improve(point));
        let rests = session
            .last_attempt
            .as_ref()
            .is_some_and(|it| it.error.is_some() && now.0 < it.began.0 + RETRY_MS);
        let is_settled =
            !project.phase.is_rolling() && project.phase != Phase::Removed && session.job.is_none();
        let target = project.home.filter(|home| is_due && !rests && is_settled && self.responds(*home))?;
        Some(SessionChange::Begin(Box::new(JobRequest {
            task: Task::Point { reason, label: None, consistency: Consistency::Pause },
            source: None,
            target: Some(target),
            is_bounded: false.into(),
            may_retarget: false,
            checked: None,
        })))
    }
}
