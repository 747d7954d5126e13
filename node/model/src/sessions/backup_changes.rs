//! The transitions of a session's [`Backup`](super::Backup).

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::backup::*;
use super::command::{SessionError, SessionReply, invalid};
use super::job::{JobId, JobProgress};
use super::jobs::{check_point, clipped};
use super::names::generation_of;
use super::point::PointId;
use super::record::{Retained, SCHEDULED_MAX, Session};
use super::table::{Context, Replied};

impl Session {
    pub(super) fn configure(&mut self, settings: Vec<BackupSetting>) -> Replied {
        let (backup, policy) = (&mut **self.backup, self.policy);
        let before = backup.settings.offsite.clone();
        settings.into_iter().try_for_each(|setting| backup.settings.set(setting)).map_err(invalid)?;
        let scheduled =
            policy.map_or(0, |policy| if policy.overflows() { 1 } else { policy.keep_ms / policy.every_ms });
        if scheduled + backup.settings.retention.total() > SCHEDULED_MAX {
            return Err(invalid(
                "that would keep more than 900 points; lower `keep`, `hourly`, `daily` or `monthly`",
            ));
        }
        if backup.settings.is_warm && policy.is_none() {
            return Err(invalid("a warm standby needs a schedule of recovery points"));
        }
        if backup.settings.offsite != before {
            (backup.task, backup.last_copy) = (None, None);
        }
        Ok(SessionReply::Done)
    }

    pub(super) fn change_backup(&mut self, context: &Context<'_>, change: BackupChange) -> Replied {
        let (backup, now) = (&mut **self.backup, context.now);
        match change {
            BackupChange::Assign { former, new } => {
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
            BackupChange::End { task, outcome } => backup.end(task, outcome, context.unix_ms)?,
            BackupChange::Hasten { is_drill } => {
                // One that is under way may have an older point. What it has uploaded stays.
                backup.task.take_if(|task| (task.kind == OffsiteTaskKind::Drill) == is_drill);
                let last = if is_drill { &mut backup.last_drill } else { &mut backup.last_copy };
                last.get_or_insert(OffsiteAttempt { began: now, ..OffsiteAttempt::default() }).is_hastened =
                    true;
            }
            BackupChange::DropDraft => backup.draft = None,
            BackupChange::Apply { node, point, volumes, afresh } => {
                return self.begin_applying(context, (node, point), volumes, afresh);
            }
            BackupChange::Applied { node, point } => {
                check_point(&point)?;
                let warm = backup.warm.as_mut().filter(|it| (it.node, it.applying) == (node, Some(point.id)));
                let warm = warm.ok_or(SessionError::Outdated)?;
                (warm.at, warm.applying) = (Some(*point), None);
            }
            BackupChange::ForgetCopy if backup.copy.as_ref().is_some_and(|copy| copy.has_data) => {}
            BackupChange::ForgetCopy => {
                (backup.copy, backup.last_copy, backup.last_drill, backup.proved_ms) = Default::default();
            }
            BackupChange::DropWarm => self.drop_warm(now),
            BackupChange::KeepLast { point, volume, fate } => self.keep_last(context, point, volume, fate)?,
            BackupChange::Omit(omitted) => *backup.omitted = omitted.map(clipped),
            BackupChange::Inconclusive(why) => *backup.inconclusive = why.map(clipped),
        }
        Ok(SessionReply::Done)
    }

    /// Its node removes the volumes.
    pub(super) fn drop_warm(&mut self, now: LogTime) {
        if let Some(WarmStandby { node, volumes, .. }) = self.backup.warm.take() {
            self.retained.extend(volumes.into_values().map(|volume| Retained {
                node,
                volume,
                until: Some(now),
            }));
        }
    }

    fn begin_applying(
        &mut self,
        context: &Context<'_>,
        (node, point): (NodeId, PointId),
        mut volumes: Vec<String>,
        afresh: bool,
    ) -> Replied {
        if self.is_switching() || !self.backup.settings.is_warm || self.point(point).is_none() {
            return Err(SessionError::Changed);
        }
        volumes.sort();
        let fits = |warm: &&mut WarmStandby| {
            let is_whole = warm.applying.is_none() && !afresh;
            is_whole && warm.node == node && warm.volumes.keys().eq(&volumes)
        };
        if let Some(warm) = self.backup.warm.as_mut().filter(fits) {
            warm.applying = Some(point);
            return Ok(SessionReply::Staged(warm.volumes.clone()));
        }
        let volumes = generation_of(self, volumes, context)?;
        self.drop_warm(context.now);
        self.backup.warm =
            Some(WarmStandby { node, volumes: volumes.clone(), at: None, applying: Some(point) });
        Ok(SessionReply::Staged(volumes))
    }

    /// Makes the warm volumes those of the job, if they are still `at` this point.
    pub(super) fn take_warm(&mut self, now: LogTime, at: PointId) -> Replied {
        let job = self.job.as_mut().ok_or(SessionError::Outdated)?;
        let is_usable = |warm: &mut WarmStandby| {
            warm.node == job.target
                && warm.applying.is_none()
                && warm.at.as_ref().is_some_and(|it| it.id == at)
        };
        job.staged = self.backup.warm.take_if(is_usable).ok_or(SessionError::Changed)?.volumes;
        self.retained.iter_mut().for_each(|earlier| earlier.until = earlier.until.or(Some(now)));
        let retained = |volume: &String| Retained { node: job.target, volume: volume.clone(), until: None };
        self.retained.extend(job.staged.values().map(retained));
        Ok(SessionReply::Staged(job.staged.clone()))
    }
}

impl Backup {
    fn task(&mut self, id: JobId) -> Result<&mut OffsiteTask, SessionError> {
        self.task.as_mut().filter(|task| task.id == id).ok_or(SessionError::Outdated)
    }

    fn end(
        &mut self,
        id: JobId,
        outcome: Result<Option<OffsiteCopy>, String>,
        unix_ms: u64,
    ) -> Result<(), SessionError> {
        let OffsiteTask { kind, began, .. } = *self.task(id)?;
        let last = match kind {
            OffsiteTaskKind::Copy(_) => self.last_copy.as_ref(),
            OffsiteTaskKind::Drill => self.last_drill.as_ref(),
            OffsiteTaskKind::Prune => self.failed_prune(),
        };
        let attempt = Some(attempt_after(last, began, outcome.clone().err()));
        match (kind, outcome) {
            (OffsiteTaskKind::Drill, Ok(_)) => {
                self.last_drill = attempt;
                self.proved_ms = self.inconclusive.is_none().then_some(unix_ms);
            }
            (OffsiteTaskKind::Drill, Err(_)) => self.last_drill = attempt,
            (OffsiteTaskKind::Copy(_), Err(_) | Ok(None)) => self.last_copy = attempt,
            (OffsiteTaskKind::Copy(_), Ok(Some(copy))) => {
                // A drill proves only the target that it has read.
                if self.copy_in(&copy.target, copy.writer).is_none() {
                    self.last_drill.take_if(|last| !last.is_hastened);
                    self.proved_ms = None;
                }
                let prune_error = copy.failed_prune.as_ref().and_then(|failed| failed.error.clone());
                let failed_prune =
                    prune_error.map(|why| attempt_after(self.failed_prune(), began, Some(why)));
                self.copy = Some(OffsiteCopy {
                    lacks: copy.lacks.map(clipped),
                    failed_prune: failed_prune.into(),
                    ..copy
                });
                self.last_copy = attempt;
            }
            (OffsiteTaskKind::Prune, Ok(Some(pruned))) => {
                if let Some(copy) = &mut self.copy {
                    *copy = OffsiteCopy { lacks: copy.lacks.take(), failed_prune: None.into(), ..pruned };
                }
            }
            (OffsiteTaskKind::Prune, Err(_) | Ok(None)) => {
                if let Some(copy) = &mut self.copy {
                    *copy.failed_prune = attempt;
                }
            }
        }
        self.task = None;
        Ok(())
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
