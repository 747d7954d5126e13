//! What a session does with its points besides taking them. Since release 0.21.0.
//!
//! It copies them to a *target*, which is a bucket or folder outside the fleet. A *drill* proves
//! that the copy can be restored. A *warm standby* keeps volumes on another node at the newest
//! point.
//!
//! None of that is a job, so it never delays a point or a failover.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::job::{JobId, JobProgress};
use super::last_point::{LastPoint, VolumeFate};
use super::mirror::{IMAGE_BYTES_MAX, MirrorSetting};
use super::point::{Point, PointId};
use super::protection::Origins;
use crate::added::Added;
use crate::offsite::{Retention, Writer};

const HOUR_MS: u64 = 3_600_000;
/// How long a point may pause the containers, unless the user sets another limit.
pub const PAUSE_USUAL_MS: u64 = 5_000;
/// The lowest and the highest limit that a user can set for that pause.
const PAUSE_MIN_MS: u64 = 1_000;
pub const PAUSE_MAX_MS: u64 = 60_000;
const DRILL_USUAL_MS: u64 = 7 * 24 * HOUR_MS;
/// Most points that a session keeps in a target.
const TARGET_POINTS_MAX: u64 = 900;
/// A target is visited this often even without a new point, to extend the locks of the old copy.
const LOCK_RENEWAL_MS: u64 = 24 * HOUR_MS;
/// Shortest time between two copies, and between two drills.
const TASK_EVERY_MIN_MS: u64 = 10_000;
/// Longest time before a copy that has failed is tried again.
const COPY_RETRY_MS: u64 = 60_000;
/// The pause after a failed drill. It doubles with each failure, since a drill downloads
/// everything.
const DRILL_RETRY_MS: u64 = HOUR_MS;
const DRILL_DOUBLINGS_MAX: u8 = 19;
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

/// The backup settings that users choose, besides the schedule.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BackupSettings {
    /// How long a point may pause the containers.
    pub pause_ms: u64,
    /// The points that stay in the fleet beyond the schedule's `keep`.
    pub retention: Retention,
    /// Who has chosen the settings. Since release 0.29.0.
    pub origins: Added<Origins, 2>,
    /// `None`: the volumes are not mirrored. Since release 0.30.0.
    pub mirror: Added<Option<MirrorSetting>, 3>,
    /// `None`: the session's points are not copied to any target.
    pub offsite: Option<OffsitePolicy>,
    /// Time between two drills. `None`: there are no regular drills.
    pub drill_ms: Option<u64>,
    /// Whether the session keeps a [`WarmStandby`].
    pub is_warm: bool,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            pause_ms: PAUSE_USUAL_MS,
            retention: Retention::default(),
            origins: Added::default(),
            mirror: Added::default(),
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
    /// Also lets a failed conversion be tried again at once. Since release 0.30.0.
    Mirror(Option<MirrorSetting>),
}

/// The newest point that was copied to a target, and what else the session has there.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteCopy {
    pub target: String,
    pub writer: Writer,
    pub point: PointId,
    /// When the point was taken, in log time and by the wall clock.
    pub taken: LogTime,
    pub unix_ms: u64,
    pub has_data: bool,
    /// The number and the size of all points that the session has in the target.
    pub points: u32,
    pub bytes: u64,
    /// The packs of older points that the bucket has archived. Since release 0.26.0.
    pub archived_packs: Added<u32, 2>,
    /// The packs that the bucket has lost or truncated. Since release 0.28.0, like the next field.
    pub lost_packs: Added<u32, 3>,
    /// The last attempt to delete old points, if it has failed. The figures are then older.
    pub failed_prune: Added<Option<OffsiteAttempt>, 4>,
    /// Images and files that the point names and does not contain, in words.
    pub lacks: Option<String>,
}

/// What a holder of the session's points does with the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum OffsiteTaskKind {
    /// Copies this point to the target.
    Copy(PointId),
    /// Proves that the copy in the target can be restored.
    Drill,
    /// Deletes the old points that the last copy could not delete. Since release 0.28.0.
    Prune,
}

/// A copy, drill or prune that is assigned to a node. If that node falls silent, the group's leader
/// assigns the task to another one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteTask {
    pub id: JobId,
    pub kind: OffsiteTaskKind,
    pub node: NodeId,
    pub began: LogTime,
    pub progress: JobProgress,
}

/// The last attempt at a copy, a drill or a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OffsiteAttempt {
    pub began: LogTime,
    pub error: Option<String>,
    /// Failures in a row, including this attempt.
    pub failures: u8,
    /// A user wants the next attempt now.
    pub is_hastened: bool,
}

/// Volumes on another node that follow the newest point.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WarmStandby {
    pub node: NodeId,
    /// The names on the engine, by the names that users gave the volumes.
    pub volumes: BTreeMap<String, String>,
    /// The point that the volumes contain. Its packs must stay.
    pub at: Option<Point>,
    /// The point that is being written into the volumes. If that is interrupted, they are of no
    /// use.
    pub applying: Option<PointId>,
}

/// The part of a session's record that is about offsite copies, drills and the warm standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Backup {
    pub settings: BackupSettings,
    /// The points that the fleet has pinned. Since release 0.26.0, like `omitted`.
    pub last_points: Added<BTreeMap<PointId, LastPoint>, 8>,
    /// The caches that the newest point lacks, and what its dumps have left out, in words.
    pub omitted: Added<Option<String>, 9>,
    /// Why the last drill has proved no restore, although it has not failed. The session of a test
    /// has the same note about that test. Since release 0.26.0.
    pub inconclusive: Added<Option<String>, 10>,
    /// What a point has read before it gave up. It is never listed; the next one shares its packs.
    pub draft: Option<Point>,
    /// The newest copy in a target.
    pub copy: Option<OffsiteCopy>,
    /// The copy, drill or prune that is under way.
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
    /// Replaces the offsite task `former` by a `new` one for this node, or by none. Refused unless
    /// `former` is the present task.
    Assign {
        former: Option<JobId>,
        new: Option<(NodeId, OffsiteTaskKind)>,
    },
    Progress {
        task: JobId,
        progress: JobProgress,
    },
    /// Ends an offsite task. A copy or a prune reports what the target has now; a drill reports
    /// `None`.
    End {
        task: JobId,
        outcome: Result<Option<OffsiteCopy>, String>,
    },
    /// Makes a copy due, or a drill.
    Hasten {
        is_drill: bool,
    },
    /// Forgets [`Backup::draft`], so that its packs can be deleted.
    DropDraft,
    /// The node is about to write a point into its warm volumes. It gets new ones if it wants to
    /// begin `afresh`, or if they do not fit.
    Apply {
        node: NodeId,
        point: PointId,
        volumes: Vec<String>,
        afresh: bool,
    },
    /// The node's warm volumes now contain this point.
    Applied {
        node: NodeId,
        point: Box<Point>,
    },
    /// Gives up the warm volumes.
    DropWarm,
    /// Forgets the copy of a deploy's point, because the project has data by now or is removed.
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

impl BackupChange {
    /// The first format level at which all nodes can decode and apply this change.
    pub(super) fn level(&self) -> FormatLevel {
        match self {
            Self::Assign { new: Some((_, OffsiteTaskKind::Prune)), .. } => FormatLevel::V0_28,
            Self::End { outcome: Ok(Some(copy)), .. }
                if *copy.lost_packs > 0 || copy.failed_prune.is_some() =>
            {
                FormatLevel::V0_28
            }
            Self::End { outcome: Ok(Some(copy)), .. } if *copy.archived_packs > 0 => FormatLevel::V0_26,
            Self::KeepLast { .. } | Self::Omit(_) | Self::Inconclusive(_) => FormatLevel::V0_26,
            _ => FormatLevel::V0_21,
        }
    }
}

impl BackupSetting {
    pub(super) fn is_about_the_mirror(&self) -> bool {
        matches!(self, Self::Mirror(_))
    }
}

impl BackupSettings {
    /// Whether this setting would change nothing.
    pub fn has(&self, setting: &BackupSetting) -> bool {
        let mut changed = self.clone();
        changed.set(setting.clone()).is_ok() && changed == *self
    }

    /// Replaces one setting.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub(super) fn set(&mut self, setting: BackupSetting) -> Result<(), &'static str> {
        match setting {
            BackupSetting::Pause(ms @ PAUSE_MIN_MS..=PAUSE_MAX_MS) => self.pause_ms = ms,
            BackupSetting::Pause(_) => return Err("`pause` is 1 to 60 s"),
            BackupSetting::Retention(retention) => self.retention = retention,
            BackupSetting::Offsite(Some(OffsitePolicy { every_ms: ..TASK_EVERY_MIN_MS, .. }))
            | BackupSetting::Drill(Some(..TASK_EVERY_MIN_MS)) => {
                return Err("copies and drills can be made every 10 s at most");
            }
            BackupSetting::Offsite(Some(policy))
                if !(1..=TARGET_POINTS_MAX).contains(&policy.retention.total()) =>
            {
                return Err("`hourly`, `daily` and `monthly` must keep 1 to 900 points in a target");
            }
            BackupSetting::Offsite(policy) => self.offsite = policy,
            BackupSetting::Drill(every_ms) => self.drill_ms = every_ms,
            BackupSetting::Warm(is_warm) => self.is_warm = is_warm,
            BackupSetting::Mirror(Some(setting)) if setting.size_bytes > IMAGE_BYTES_MAX => {
                return Err("`mirror.size` is larger than an image can be");
            }
            BackupSetting::Mirror(setting) => *self.mirror = setting,
        }
        Ok(())
    }
}

impl OffsiteAttempt {
    /// Whether the next attempt is due: after `every_ms`, or after `retry_ms` if this one has
    /// failed.
    fn is_next_due(&self, every_ms: u64, retry_ms: u64, now: LogTime) -> bool {
        let pause_ms = if self.error.is_some() { every_ms.min(retry_ms) } else { every_ms };
        self.is_hastened || now.0 >= self.began.0.saturating_add(pause_ms)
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
        let last = if is_drill { &self.last_drill } else { &self.last_copy };
        last.as_ref().is_some_and(|last| last.is_hastened)
    }

    /// The next offsite task, if one is due. `copy` is the session's newest copy in its target, and
    /// `newest` is the point that a copy would upload.
    pub fn due(
        &self,
        copy: Option<&OffsiteCopy>,
        newest: Option<&Point>,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        self.due_copy_or_drill(copy, newest, now).or_else(|| self.due_prune(copy?, now))
    }

    /// Returns a prune (the deletion of old points in the target) if one is due. Each copy prunes
    /// too, so a prune is a task of its own only after a copy has failed at that.
    fn due_prune(&self, copy: &OffsiteCopy, now: LogTime) -> Option<OffsiteTaskKind> {
        let last = copy.failed_prune.as_ref()?;
        if self.has_last_copy_failed() {
            // The next attempt at the copy deletes too.
            return None;
        }
        let doublings = last.failures.saturating_sub(1).min(PRUNE_DOUBLINGS_MAX);
        let pause_ms = COPY_RETRY_MS << doublings;
        let is_pause_over = now.0 >= last.began.0.saturating_add(pause_ms);
        is_pause_over.then_some(OffsiteTaskKind::Prune)
    }

    fn has_last_copy_failed(&self) -> bool {
        self.last_copy.as_ref().is_some_and(|last| last.error.is_some())
    }

    /// Returns a copy of the `newest` point to the target if that is due, or else a drill (a test
    /// restore) if that is due. `copy` is the session's newest copy in the target.
    fn due_copy_or_drill(
        &self,
        copy: Option<&OffsiteCopy>,
        newest: Option<&Point>,
        now: LogTime,
    ) -> Option<OffsiteTaskKind> {
        let every_ms = self.copy_interval_ms(copy, newest)?;
        let is_copy_due =
            self.last_copy.as_ref().is_none_or(|last| last.is_next_due(every_ms, COPY_RETRY_MS, now));
        if is_copy_due && let Some(point) = newest {
            return Some(OffsiteTaskKind::Copy(point.id));
        }

        let can_drill = copy.is_some() && !self.has_last_copy_failed();
        (can_drill && self.is_drill_due(now)).then_some(OffsiteTaskKind::Drill)
    }

    /// The time from the last off-site copy to the next one. `None`: the session has opted out of
    /// copies. An urgent copy does not check that setting.
    fn copy_interval_ms(&self, copy: Option<&OffsiteCopy>, newest: Option<&Point>) -> Option<u64> {
        let has_failed = self.has_last_copy_failed();
        // The first copy of data, and the copy of a deploy's point, do not wait.
        let target_lacks_data = copy.is_none_or(|copy| !copy.has_data);
        // A point without volumes is one that saves a project's definition after a deploy.
        let is_of_a_deploy = newest.is_some_and(|point| !point.reason.has_data());
        let is_urgent = (target_lacks_data || is_of_a_deploy) && !has_failed;
        let every_ms = if is_urgent { 0 } else { self.settings.offsite.as_ref()?.every_ms };

        // With nothing to upload, a copy only renews the locks that protect the target's objects
        // from deletion.
        let has_new_point = newest.is_some_and(|point| copy.is_none_or(|copy| copy.point != point.id));
        Some(if has_failed || has_new_point { every_ms } else { LOCK_RENEWAL_MS })
    }

    /// Whether a drill, which is a test restore from the target, is due.
    fn is_drill_due(&self, now: LogTime) -> bool {
        match (self.settings.drill_ms, &self.last_drill) {
            // Without regular drills, only a user's request begins one. It sets `is_hastened`.
            (None, last) => last.as_ref().is_some_and(|last| last.is_hastened),
            (Some(_), None) => true,
            (Some(every_ms), Some(last)) => {
                let doublings = last.failures.saturating_sub(1).min(DRILL_DOUBLINGS_MAX);
                last.is_next_due(every_ms, DRILL_RETRY_MS << doublings, now)
            }
        }
    }
}
