//! What a session does with its points besides taking them: it copies them to a target, proves that
//! they can be restored, and keeps a warm standby. Since release 0.21.0.
//!
//! None of that is a job, so it never delays a point or a failover.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::job::{JobId, JobProgress};
use super::last_point::{LastPoint, VolumeFate};
use super::point::{Point, PointId};
use super::protection::Origins;
use crate::added::Added;
use crate::offsite::{Retention, Writer};

const HOUR_MS: u64 = 3_600_000;
/// The usual limit of a pause, and the highest one.
pub const PAUSE_USUAL_MS: u64 = 5_000;
pub const PAUSE_MAX_MS: u64 = 60_000;
const DRILL_USUAL_MS: u64 = 7 * 24 * HOUR_MS;
/// Shortest time between two copies, and between two drills.
const TASK_EVERY_MIN_MS: u64 = 10_000;
/// Longest time before a copy that has failed is tried again.
const COPY_RETRY_MS: u64 = 60_000;
/// The same for a drill. It doubles with each failure, since a drill downloads everything.
const DRILL_RETRY_MS: u64 = HOUR_MS;
/// The pause after a failed deletion begins with that of a copy, and doubles this often: to 17 h.
const PRUNE_DOUBLINGS_MAX: u8 = 10;

/// Where and how often a session's points are copied, and which stay there.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OffsitePolicy {
    /// `None`: the fleet's default.
    pub target: Option<String>,
    pub every_ms: u64,
    pub retention: Retention,
}

impl Default for OffsitePolicy {
    fn default() -> Self {
        Self { target: None, every_ms: HOUR_MS, retention: Retention::OF_POINTS }
    }
}

/// What users set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BackupSettings {
    pub pause_ms: u64,
    /// The points that stay in the fleet beyond the schedule's `keep`.
    pub retention: Retention,
    /// Since release 0.29.0.
    pub origins: Added<Origins, 2>,
    /// `None`: it has opted out.
    pub offsite: Option<OffsitePolicy>,
    pub drill_ms: Option<u64>,
    pub is_warm: bool,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            pause_ms: PAUSE_USUAL_MS,
            retention: Retention::default(),
            origins: Added::default(),
            offsite: Some(OffsitePolicy::default()),
            drill_ms: Some(DRILL_USUAL_MS),
            is_warm: false,
        }
    }
}

/// Each replaces one of the [`BackupSettings`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum BackupSetting {
    Pause(u64),
    Retention(Retention),
    Offsite(Option<OffsitePolicy>),
    Drill(Option<u64>),
    Warm(bool),
}

/// A point in a target.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteCopy {
    pub target: String,
    pub writer: Writer,
    pub point: PointId,
    /// As those of the point.
    pub taken: LogTime,
    pub unix_ms: u64,
    pub has_data: bool,
    /// What the session has in the target.
    pub points: u32,
    pub bytes: u64,
    /// The packs of older points that the bucket has archived. Since release 0.26.0.
    pub archived_packs: Added<u32, 2>,
    /// Those that the bucket has lost or truncated. Since release 0.28.0, like the next.
    pub lost_packs: Added<u32, 3>,
    /// The last attempt to delete old points, if it has failed. The figures are then older.
    pub failed_prune: Added<Option<OffsiteAttempt>, 4>,
    /// Images and files that the point names and does not contain, in words.
    pub lacks: Option<String>,
}

/// What a holder does for a session with a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum OffsiteTaskKind {
    Copy(PointId),
    Drill,
    /// Deletes the old points that the last copy could not delete. Since release 0.28.0.
    Prune,
}

/// A holder's claim. The group's leader gives it to another one if its node is silent.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteTask {
    pub id: JobId,
    pub kind: OffsiteTaskKind,
    pub node: NodeId,
    pub began: LogTime,
    pub progress: JobProgress,
}

/// The last attempt at a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteAttempt {
    pub began: LogTime,
    pub error: Option<String>,
    /// Of this attempt and those directly before it.
    pub failures: u8,
    /// A user wants the next one now.
    pub is_hastened: bool,
}

/// Volumes on another node that follow the newest point.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WarmStandby {
    pub node: NodeId,
    /// As [`Session::volumes`](super::Session::volumes).
    pub volumes: BTreeMap<String, String>,
    /// What they have. Its packs stay.
    pub at: Option<Point>,
    /// They are between two points. If that is interrupted, they are of no use.
    pub applying: Option<PointId>,
}

/// A part of a session's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Backup {
    pub settings: BackupSettings,
    /// The points that the fleet has pinned. Since release 0.26.0, like `omitted`.
    pub last_points: Added<BTreeMap<PointId, LastPoint>, 8>,
    /// The caches that the newest point lacks, and what its dumps have left out, in words.
    pub omitted: Added<Option<String>, 9>,
    /// Why the last drill has proved no restore although it has not failed. In the session of a
    /// test: the same of that test. Since release 0.26.0.
    pub inconclusive: Added<Option<String>, 10>,
    /// What a point has read before it gave up. It is never listed; the next one shares its packs.
    pub draft: Option<Point>,
    /// The newest one.
    pub copy: Option<OffsiteCopy>,
    pub task: Option<OffsiteTask>,
    pub last_copy: Option<OffsiteAttempt>,
    pub last_drill: Option<OffsiteAttempt>,
    /// The wall clock when a drill has last proved a restore.
    pub proved_ms: Option<u64>,
    pub warm: Option<WarmStandby>,
}

/// A change of a [`Backup`] that nodes propose.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum BackupChange {
    /// Replaces the task `former`. Without a node, it only ends that.
    Assign {
        former: Option<JobId>,
        new: Option<(NodeId, OffsiteTaskKind)>,
    },
    Progress {
        task: JobId,
        progress: JobProgress,
    },
    /// A drill has no copy.
    End {
        task: JobId,
        outcome: Result<Option<OffsiteCopy>, String>,
    },
    /// Makes a copy due, or a drill.
    Hasten {
        is_drill: bool,
    },
    DropDraft,
    /// The node is about to write a point into its warm volumes. It gets new ones if it wants to
    /// begin `afresh`, or if they do not fit.
    Apply {
        node: NodeId,
        point: PointId,
        volumes: Vec<String>,
        afresh: bool,
    },
    Applied {
        node: NodeId,
        point: Box<Point>,
    },
    DropWarm,
    /// The copy is that of a deploy, and the project has data by now, or is removed.
    ForgetCopy,
    /// Pins the last point with a volume's data. Since release 0.26.0, like the next one.
    KeepLast {
        point: PointId,
        volume: String,
        fate: VolumeFate,
    },
    /// Sets [`Backup::omitted`].
    Omit(Option<String>),
    /// Sets [`Backup::inconclusive`]. Since release 0.26.0.
    Inconclusive(Option<String>),
}

impl BackupSettings {
    /// Whether this setting would change nothing.
    pub fn has(&self, setting: &BackupSetting) -> bool {
        let mut changed = self.clone();
        changed.set(setting.clone()).is_ok() && changed == *self
    }

    /// # Errors
    /// A sentence that says what is wrong.
    pub(super) fn set(&mut self, setting: BackupSetting) -> Result<(), &'static str> {
        match setting {
            BackupSetting::Pause(ms @ 1_000..=PAUSE_MAX_MS) => self.pause_ms = ms,
            BackupSetting::Pause(_) => return Err("`pause` is 1 to 60 s"),
            BackupSetting::Retention(retention) => self.retention = retention,
            BackupSetting::Offsite(Some(OffsitePolicy { every_ms: ..TASK_EVERY_MIN_MS, .. }))
            | BackupSetting::Drill(Some(..TASK_EVERY_MIN_MS)) => {
                return Err("copies and drills can be made every 10 s at most");
            }
            BackupSetting::Offsite(Some(policy)) if !(1..=900).contains(&policy.retention.total()) => {
                return Err("`hourly`, `daily` and `monthly` must keep 1 to 900 points in a target");
            }
            BackupSetting::Offsite(policy) => self.offsite = policy,
            BackupSetting::Drill(every_ms) => self.drill_ms = every_ms,
            BackupSetting::Warm(is_warm) => self.is_warm = is_warm,
        }
        Ok(())
    }
}

impl Backup {
    /// The points that are not listed, and whose packs must stay.
    pub fn unlisted(&self) -> impl Iterator<Item = &Point> {
        self.draft.iter().chain(self.warm.iter().flat_map(|warm| &warm.at))
    }

    /// The newest copy, if it belongs to this writer of this target.
    pub fn copy_in(&self, target: &str, writer: Writer) -> Option<&OffsiteCopy> {
        self.copy.as_ref().filter(|copy| copy.target == target && copy.writer == writer)
    }

    /// Whether a user waits for a copy, or for a drill.
    pub fn is_hastened(&self, is_drill: bool) -> bool {
        (if is_drill { &self.last_drill } else { &self.last_copy })
            .as_ref()
            .is_some_and(|last| last.is_hastened)
    }

    /// What a session with this `copy` in its target should do next. `newest`: its point to copy.
    pub fn due(
        &self,
        copy: Option<&OffsiteCopy>,
        newest: Option<&Point>,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        self.due_copy_or_drill(copy, newest, now).or_else(|| self.due_prune(copy?, now))
    }

    fn due_prune(&self, copy: &OffsiteCopy, now: LogTime) -> Option<OffsiteTaskKind> {
        let last = copy.failed_prune.as_ref()?;
        let pause_ms = COPY_RETRY_MS << last.failures.saturating_sub(1).min(PRUNE_DOUBLINGS_MAX);
        let has_rested = now.0 >= last.began.0.saturating_add(pause_ms);
        // The next attempt at the copy deletes too.
        let copy_fails = self.last_copy.as_ref().is_some_and(|last| last.error.is_some());
        (has_rested && !copy_fails).then_some(OffsiteTaskKind::Prune)
    }

    fn due_copy_or_drill(
        &self,
        copy: Option<&OffsiteCopy>,
        newest: Option<&Point>,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        let is_due = |last: &Option<OffsiteAttempt>, every_ms: u64, retry_ms: u64| {
            let pause_ms =
                |last: &OffsiteAttempt| last.error.as_ref().map_or(every_ms, |_| every_ms.min(retry_ms));
            last.as_ref()
                .is_none_or(|last| last.is_hastened || now.0 >= last.began.0.saturating_add(pause_ms(last)))
        };
        let has_failed = self.last_copy.as_ref().is_some_and(|last| last.error.is_some());
        // A first copy of data, and that of a deploy, do not wait.
        let is_urgent =
            copy.is_none_or(|copy| !copy.has_data) || newest.is_some_and(|point| !point.reason.has_data());
        let every_ms = if is_urgent && !has_failed { 0 } else { self.settings.offsite.as_ref()?.every_ms };
        // An old copy is visited daily: its locks must be extended.
        let is_news = |point: &&Point| copy.is_none_or(|copy| copy.point != point.id);
        let every_ms = if has_failed || newest.filter(is_news).is_some() { every_ms } else { 24 * HOUR_MS };
        match newest.filter(|_| is_due(&self.last_copy, every_ms, COPY_RETRY_MS)) {
            Some(point) => Some(OffsiteTaskKind::Copy(point.id)),
            None => {
                let every_ms = self.settings.drill_ms.or(self.is_hastened(true).then_some(0));
                let every_ms = every_ms.filter(|_| copy.is_some() && !has_failed)?;
                let failures = self.last_drill.as_ref().map_or(0, |last| last.failures.clamp(1, 20) - 1);
                is_due(&self.last_drill, every_ms, DRILL_RETRY_MS << failures)
                    .then_some(OffsiteTaskKind::Drill)
            }
        }
    }
}
