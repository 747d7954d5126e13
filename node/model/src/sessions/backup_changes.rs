//! Applies the changes of a session's [`Backup`]: its settings, its offsite tasks and its warm
//! standby.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::backup::*;
use super::command::{SessionError, SessionReply, invalid};
use super::job::{JobId, JobProgress};
use super::jobs::{check_point, clipped};
use super::names::next_generation_names;
use super::point::{Point, PointId};
use super::record::{Retained, SCHEDULED_MAX, Session};
use super::table::{Context, Replied};

impl Session {
    /// Applies backup settings. A refusal leaves some of them applied, so call it on a copy.
    pub(super) fn configure(&mut self, settings: Vec<BackupSetting>) -> Replied {
        if settings.iter().any(BackupSetting::is_about_the_mirror) {
            self.mirroring.failed_conversion = None;
        }
        let backup = &mut **self.backup;
        let former_offsite = backup.settings.offsite.clone();
        for setting in settings {
            backup.settings.set(setting).map_err(invalid)?;
        }

        let scheduled_points = match self.policy {
            None => 0,
            // This schedule alone exceeds the limit. Retention cuts it down to the room that the
            // other points leave, so it needs room for only one.
            Some(policy) if policy.overflows() => 1,
            Some(policy) => policy.keep_ms / policy.every_ms,
        };
        if scheduled_points + backup.settings.retention.total() > SCHEDULED_MAX {
            return Err(invalid(
                "that would keep more than 900 points; lower `keep`, `hourly`, `daily` or `monthly`",
            ));
        }
        if backup.settings.is_warm && self.policy.is_none() {
            return Err(invalid("a warm standby needs a schedule of recovery points"));
        }

        // With new offsite settings, the present task ends and the next copy is due at once.
        if backup.settings.offsite != former_offsite {
            backup.task = None;
            backup.last_copy = None;
        }
        Ok(SessionReply::Done)
    }

    /// Applies a change to the session's off-site tasks, its warm standby, or its notes on points.
    pub(super) fn change_backup(&mut self, context: &Context<'_>, change: BackupChange) -> Replied {
        let backup = &mut **self.backup;
        let now = context.now;
        match change {
            // Offsite tasks.
            BackupChange::Assign { former, new } => {
                // `former` is the task that the sender has seen. Another one may have come since.
                if backup.task.as_ref().map(|task| task.id) != former {
                    return Err(SessionError::Changed);
                }
                let progress = JobProgress::default();
                backup.task =
                    new.map(|(node, kind)| OffsiteTask { id: context.id, kind, node, began: now, progress });
            }
            BackupChange::Progress { task, progress } => {
                backup.task(task)?.progress = JobProgress { doing: clipped(progress.doing), ..progress };
            }
            BackupChange::End { task, outcome } => backup.end_task(task, outcome, context.unix_ms)?,
            // Makes a drill (a test restore) or an off-site copy due at once.
            BackupChange::Hasten { is_drill } => backup.hasten(is_drill, now),
            BackupChange::ForgetCopy => backup.forget_copy_without_data(),
            // Why the last drill has proved no restore, although it has not failed.
            BackupChange::Inconclusive(why) => *backup.inconclusive = why.map(clipped),

            // The warm standby.
            BackupChange::Apply { node, point, volumes, afresh } => {
                return self.begin_applying(context, node, point, volumes, afresh);
            }
            BackupChange::Applied { node, point } => backup.finish_applying(node, *point)?,
            BackupChange::DropWarm => self.drop_warm(now),

            // Points.
            BackupChange::DropDraft => backup.draft = None,
            // Pins the last point that has the volume's data.
            BackupChange::KeepLast { point, volume, fate } => self.keep_last(context, point, volume, fate)?,
            // What the newest point leaves out, in words.
            BackupChange::Omit(omitted) => *backup.omitted = omitted.map(clipped),
        }
        Ok(SessionReply::Done)
    }

    /// Gives up the warm standby. Its volumes expire at once, so that their node removes them.
    pub(super) fn drop_warm(&mut self, now: LogTime) {
        let Some(WarmStandby { node, volumes, .. }) = self.backup.warm.take() else { return };
        for volume in volumes.into_values() {
            self.retained.push(Retained { node, volume, until: Some(now) });
        }
    }

    /// Notes that `node` is about to write a point into its warm volumes (the standby's copies of
    /// `volumes`), and replies with their names. The node gets new volumes if it asks to begin
    /// `afresh`, or if the present ones do not fit.
    fn begin_applying(
        &mut self,
        context: &Context<'_>,
        node: NodeId,
        point: PointId,
        mut volumes: Vec<String>,
        afresh: bool,
    ) -> Replied {
        // A session is *switching* while a job, such as a restore, may replace its volumes.
        if self.is_switching() || !self.backup.settings.is_warm || self.point(point).is_none() {
            return Err(SessionError::Changed);
        }

        // The present volumes are reused only if their last write was finished (`applying` is
        // `None`). Otherwise they are a mix of two points.
        volumes.sort();
        if !afresh
            && let Some(warm) = &mut self.backup.warm
            && warm.applying.is_none()
            && warm.node == node
            && warm.volumes.keys().eq(&volumes)
        {
            warm.applying = Some(point);
            return Ok(SessionReply::Staged(warm.volumes.clone()));
        }

        // The new volumes contain no point yet, so `at` is `None`.
        let volumes = next_generation_names(self, volumes, context)?;
        self.drop_warm(context.now);
        self.backup.warm =
            Some(WarmStandby { node, volumes: volumes.clone(), at: None, applying: Some(point) });
        Ok(SessionReply::Staged(volumes))
    }

    /// Gives the warm standby's volumes to the job as the new volumes that it switches to, if they
    /// are on the job's target and still contain `point`.
    pub(super) fn take_warm(&mut self, now: LogTime, point: PointId) -> Replied {
        let target = self.job.as_ref().ok_or(SessionError::Outdated)?.target;
        let is_usable = |warm: &mut WarmStandby| {
            let has_point = warm.at.as_ref().is_some_and(|contained| contained.id == point);
            warm.node == target && warm.applying.is_none() && has_point
        };
        let warm = self.backup.warm.take_if(is_usable).ok_or(SessionError::Changed)?;
        self.set_staged_volumes(warm.volumes, now)
    }
}

impl Backup {
    /// The present offsite task, unless the task with this id has ended.
    fn task(&mut self, id: JobId) -> Result<&mut OffsiteTask, SessionError> {
        self.task.as_mut().filter(|task| task.id == id).ok_or(SessionError::Outdated)
    }

    /// Makes a drill or a copy due at once.
    fn hasten(&mut self, is_drill: bool, now: LogTime) {
        // A task that is under way may have an older point, so it ends. What it has uploaded stays.
        self.task.take_if(|task| (task.kind == OffsiteTaskKind::Drill) == is_drill);

        let last = if is_drill { &mut self.last_drill } else { &mut self.last_copy };
        let last = last.get_or_insert(OffsiteAttempt { began: now, ..OffsiteAttempt::default() });
        last.is_hastened = true;
    }

    /// Forgets the off-site copy and its drills, unless the copy has volumes. A copy without them
    /// has only a project's definition.
    fn forget_copy_without_data(&mut self) {
        if self.copy.as_ref().is_some_and(|copy| copy.has_data) {
            return;
        }
        self.copy = None;
        self.last_copy = None;
        self.last_drill = None;
        self.proved_ms = None;
    }

    /// Notes that the warm volumes contain `point`, if `node` has announced that it writes this
    /// point.
    fn finish_applying(&mut self, node: NodeId, point: Point) -> Result<(), SessionError> {
        check_point(&point)?;
        let warm = self.warm.as_mut().ok_or(SessionError::Outdated)?;
        if warm.node != node || warm.applying != Some(point.id) {
            return Err(SessionError::Outdated);
        }
        warm.at = Some(point);
        warm.applying = None;
        Ok(())
    }

    /// Records the outcome of the present offsite task, and ends the task. A successful copy or
    /// prune reports what the target has; a successful drill reports `None`.
    fn end_task(
        &mut self,
        id: JobId,
        outcome: Result<Option<OffsiteCopy>, String>,
        unix_ms: u64,
    ) -> Result<(), SessionError> {
        let OffsiteTask { kind, began, .. } = *self.task(id)?;
        let error = outcome.as_ref().err().cloned();
        match kind {
            OffsiteTaskKind::Drill => {
                self.last_drill = Some(attempt_after(self.last_drill.as_ref(), began, error));
                if outcome.is_ok() {
                    // A drill can pass without proving a restore. `inconclusive` then says why.
                    self.proved_ms = if self.inconclusive.is_none() { Some(unix_ms) } else { None };
                }
            }
            OffsiteTaskKind::Copy(_) => {
                self.last_copy = Some(attempt_after(self.last_copy.as_ref(), began, error));
                if let Ok(Some(copy)) = outcome {
                    self.note_copy(copy, began);
                }
            }
            OffsiteTaskKind::Prune => {
                let attempt = attempt_after(self.failed_prune(), began, error);
                if let Some(copy) = &mut self.copy {
                    if let Ok(Some(pruned)) = outcome {
                        // `lacks` names the images and files missing from the newest point. A prune
                        // leaves that point alone, so the note stays.
                        *copy = OffsiteCopy { lacks: copy.lacks.take(), failed_prune: None.into(), ..pruned };
                    } else {
                        *copy.failed_prune = Some(attempt);
                    }
                }
            }
        }
        self.task = None;
        Ok(())
    }

    /// Records a successful off-site copy, whose task `began` at this time.
    fn note_copy(&mut self, copy: OffsiteCopy, began: LogTime) {
        // A drill (a test restore) proves only the target that it has read, so a new target needs a
        // new drill. The record of the last drill stays only if a user has asked for the next one.
        let is_new_target = self.copy_in(&copy.target, copy.writer).is_none();
        if is_new_target {
            self.last_drill.take_if(|last| !last.is_hastened);
            self.proved_ms = None;
        }

        // The node reports only the error of its prune. The failures in a row are counted here.
        let prune_error = copy.failed_prune.as_ref().and_then(|failed| failed.error.clone());
        let failed_prune = prune_error.map(|why| attempt_after(self.failed_prune(), began, Some(why)));
        self.copy =
            Some(OffsiteCopy { lacks: copy.lacks.map(clipped), failed_prune: failed_prune.into(), ..copy });
    }

    fn failed_prune(&self) -> Option<&OffsiteAttempt> {
        self.copy.as_ref()?.failed_prune.as_ref()
    }
}

/// The record of an attempt that follows `last`.
fn attempt_after(last: Option<&OffsiteAttempt>, began: LogTime, error: Option<String>) -> OffsiteAttempt {
    let earlier_failures = last.map_or(0, |last| last.failures);
    let failures = if error.is_some() { earlier_failures.saturating_add(1) } else { 0 };
    OffsiteAttempt { began, error: error.map(clipped), failures, is_hastened: false }
}
