//! The record of a session, and its limits.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{Blob, NodeId};

use super::backup::Backup;
use super::folder::DetachedFolder;
use super::job::{DataJob, EndedJob, JobId, Task};
use super::mirror::Mirroring;
use super::point::{POINTS_MAX, Point, PointId, PointReason};
use super::set_aside::SetAside;
use super::wait::{Term, Wait};
use crate::added::Added;
use crate::operations::Kept;
use crate::operations::Operations;
use crate::operations::{RunPlan, SessionId};

/// Most sessions with a record in one group.
pub const SESSIONS_MAX: usize = 256;
/// Most bytes of one value in a session's state. Every point contains the whole state.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// Most bytes of all keys and values in a session's state.
pub const STATE_BYTES_MAX: usize = 1 << 20;
/// Most keys in a session's state.
pub const STATE_KEYS_MAX: usize = 1_024;
/// Most bytes of the states of all sessions in a group.
pub const GROUP_STATE_BYTES_MAX: usize = 32 << 20;
/// Most bytes of a key of the state, and of a label's name or value.
pub const NAME_BYTES_MAX: usize = 128;
/// Most labels of a session.
pub const LABELS_MAX: usize = 64;
/// Most points that a schedule keeps. The rest is for pinned points, and those taken by hand.
pub(super) const SCHEDULED_MAX: u64 = POINTS_MAX as u64 * 9 / 10;
/// Shortest time between two scheduled points.
pub const EVERY_MIN_MS: u64 = 10_000;
/// How long the volumes stay that a restore or a move has replaced.
pub const RETAINED_MS: u64 = 24 * 3_600_000;
/// The volumes that a failover has replaced stay longer: they have writes that no point has.
pub const RETAINED_AFTER_FAILOVER_MS: u64 = 7 * RETAINED_MS;
/// How often the group checks whether the volume names of a removed session are still needed.
const REMOVED_TTL_MS: u64 = 60_000;

/// A session's state: keys and values that its points save together with the volumes.
pub type Values = BTreeMap<String, Blob>;

/// How the containers are kept from writing while a point is finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Consistency {
    /// The application finds what a power cut would have left.
    #[default]
    Pause,
    /// The application shuts down, and is started again.
    Stop,
    /// As `Pause`, but large files are only cloned during the pause. Since release 0.21.0.
    Clone,
}

/// When points are taken, and how long they stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct PointPolicy {
    pub every_ms: u64,
    /// Older points go when a new one is complete, unless they are pinned.
    pub keep_ms: u64,
    pub consistency: Consistency,
}

impl PointPolicy {
    /// Whether `keep_ms` spans more points than a schedule may keep.
    pub(super) fn overflows(&self) -> bool {
        self.keep_ms / self.every_ms > SCHEDULED_MAX
    }

    /// Checks the interval, and the number of points that the schedule would keep.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.every_ms < EVERY_MIN_MS {
            return Err("points can be taken every 10 s at most");
        }
        if self.keep_ms < self.every_ms {
            return Err("`keep` must not be shorter than `every`");
        }
        if self.overflows() {
            return Err("that would keep more than 900 points; raise `every` or lower `keep`");
        }
        Ok(())
    }
}

/// A volume that belongs to the session although no run uses it: a switch has replaced it, or a job
/// is filling it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retained {
    pub node: NodeId,
    /// Its name on the engine.
    pub volume: String,
    /// When its node removes it. `None`: the session's job is filling it.
    pub until: Option<LogTime>,
}

/// The stateful runs of a session at some time, with the volumes that they used.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Generation {
    pub home: Option<NodeId>,
    pub runs: Vec<RunPlan>,
    /// The names on the engine by the given names, like [`Session::volumes`].
    pub volumes: BTreeMap<String, String>,
}

/// The switch that has created a generation. The times are wall clocks, for people.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Start {
    pub task: Task,
    pub unix_ms: u64,
    /// The time of the point from which the volumes were filled, or of a promoted mirror's data.
    pub point_ms: u64,
}

/// The volumes that a switch (a restore, move, failover or undo) has replaced. Until they expire,
/// users can return to them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RetainedGeneration {
    /// From 1. A generation keeps its number when an undo returns to it.
    pub number: u32,
    /// [`Session::switches`] before the switch that has replaced it.
    pub switch: u32,
    /// The node that has the volumes. `None`: the generation has no volumes.
    pub home: Option<NodeId>,
    /// For each volume: the name that users gave it, and its name on the engine.
    pub volumes: BTreeMap<String, String>,
    /// The switch that has created it. `None`: it is the first one, or older than release 0.26.0.
    pub start: Option<Start>,
    /// The wall clock when it was replaced. `None`: before release 0.26.0.
    pub replaced_ms: Option<u64>,
    /// When the generation expires.
    pub until: LogTime,
}

/// The generation that a job returns to, or reads. The fields are those of [`RetainedGeneration`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Chosen {
    pub number: u32,
    pub switch: u32,
}

/// The generations of a session's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Generations {
    /// The number of the generation in use. Read it with [`Session::generation`].
    pub(super) present: Option<u32>,
    /// The switch that has created the present generation.
    pub start: Option<Start>,
    /// In the order in which they were replaced.
    pub retained: Vec<RetainedGeneration>,
    /// The generation to which an undo returns unless the user names one.
    pub undo: Option<u32>,
    /// The retained generation that the latest job works on, if it is an undo or a save.
    pub chosen: Option<Chosen>,
}

/// The last attempt at a point.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PointAttempt {
    pub began: LogTime,
    pub error: Option<String>,
}

/// The settings and the state of `--failover auto`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AutoFailover {
    /// A failover may lose the writes of this much time, from the newest point to the last write.
    pub max_loss_ms: u64,
    /// How long the session waits for a silent home. Since release 0.27.0, like the next two.
    pub wait: Added<Wait, 2>,
    /// The times with which the session was armed for `lease`. `None`: the containers end with the
    /// node's lease.
    pub term: Added<Option<Term>, 3>,
    /// The home has ended the containers, since it has no engine. Its next point has all writes.
    pub is_handed_over: Added<bool, 4>,
    /// The node whose guard knows the containers, and the epoch of its lease to which they are
    /// bound. `None`: the session is not armed, so it cannot fail over by itself.
    pub lease: Option<(NodeId, u64)>,
    /// The place in the log at which `lease` was last set.
    pub changed: JobId,
    /// No failover may use an earlier point: a restore has discarded that data.
    pub points_from: LogTime,
    /// The times of the last few automatic failovers, oldest first.
    pub happened: Vec<LogTime>,
}

/// A session, without the values of its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub name: SessionId,
    /// Rises with every change of the state. 0: the session has no record, only runs; or its record
    /// was removed, and only tells which volumes have the data.
    pub version: u64,
    pub labels: BTreeMap<String, String>,
    /// The schedule of its recovery points.
    pub policy: Option<PointPolicy>,
    /// Most bytes of its volumes, in a point that is taken or restored.
    pub quota_bytes: Option<u64>,
    /// The record goes once it has been without runs, points, retained volumes and changes for this
    /// long.
    pub ttl_ms: Option<u64>,
    pub changed: LogTime,
    /// Where its volumes were last. Its runs may have been removed since.
    pub home: Option<NodeId>,
    /// How often a job has replaced its runs and volumes.
    pub switches: u32,
    /// For each volume that was replaced: the name that users gave it, and its name on the engine.
    /// Docker cannot rename volumes.
    pub volumes: BTreeMap<String, String>,
    pub retained: Vec<Retained>,
    /// What the last switch has replaced, and until when it can be undone. From release 0.26.0 on,
    /// `generations` has that.
    pub previous: Option<(Generation, LogTime)>,
    /// Its recovery points, oldest first.
    pub points: Vec<Point>,
    /// For each volume of the newest point: since when all points have it. Since release 0.16.0.
    pub covered: Added<BTreeMap<String, LogTime>, 2>,
    /// The mounted folders that a switch has replaced, by the keys of `volumes`. Since release
    /// 0.26.0.
    pub folders: Added<BTreeMap<String, DetachedFolder>, 8>,
    /// Offsite copies, drills and the warm standby. Since release 0.21.0.
    pub backup: Added<Box<Backup>, 3>,
    /// The generations that switches have replaced. Since release 0.26.0.
    pub generations: Added<Box<Generations>, 11>,
    /// The writes that failovers have left on old hosts, oldest first. Since release 0.27.0.
    pub set_aside: Added<Vec<SetAside>, 12>,
    /// Its mirrored images. Since release 0.30.0.
    pub mirroring: Added<Box<Mirroring>, 13>,
    pub last_attempt: Option<PointAttempt>,
    pub job: Option<DataJob>,
    /// The results of the last few jobs, oldest first.
    pub ended: Vec<EndedJob>,
    /// `None`: only an operator fails it over. Since release 0.11.0.
    pub failover: Option<AutoFailover>,
}

impl Session {
    /// A session without a record.
    pub fn named(name: SessionId) -> Self {
        Self {
            name,
            version: 0,
            labels: BTreeMap::new(),
            policy: None,
            quota_bytes: None,
            ttl_ms: None,
            changed: LogTime(0),
            home: None,
            switches: 0,
            volumes: BTreeMap::new(),
            retained: Vec::new(),
            previous: None,
            points: Vec::new(),
            folders: Added::default(),
            covered: Added::default(),
            backup: Added::default(),
            generations: Added::default(),
            set_aside: Added::default(),
            mirroring: Added::default(),
            last_attempt: None,
            job: None,
            ended: Vec::new(),
            failover: None,
        }
    }

    pub fn point(&self, id: PointId) -> Option<&Point> {
        self.points.iter().find(|point| point.id == id)
    }

    /// The points that were taken of this session, newest first. Imported ones can be of any age.
    pub fn own_points(&self) -> impl Iterator<Item = &Point> {
        self.points.iter().rev().filter(|point| point.reason.is_own())
    }

    /// The newest point of a project without data.
    pub fn last_deploy(&self) -> Option<&Point> {
        self.points.iter().rfind(|point| !point.reason.has_data() && !point.is_damaged)
    }

    /// The newest point that is not known to be damaged.
    pub fn newest(&self) -> Option<&Point> {
        self.own_points().find(|point| !point.is_damaged)
    }

    /// The points that are not damaged: first the session's own, then the imports, each newest
    /// first.
    pub fn restorable(&self) -> impl Iterator<Item = &Point> {
        let mut imports: Vec<&Point> =
            self.points.iter().filter(|point| point.reason == PointReason::Import).collect();
        imports.sort_by_key(|point| std::cmp::Reverse(point.unix_ms));
        self.own_points().chain(imports).filter(|point| !point.is_damaged)
    }

    /// Updates [`Self::covered`] for a new point, which has exactly the volumes of the present
    /// runs. A volume that was covered before keeps its earlier time.
    pub(super) fn cover_with(&mut self, point: &Point, operations: &Operations) {
        let mut covered = BTreeMap::new();
        for on_engine in operations.stateful(&self.name).flat_map(Kept::volumes) {
            let given = self.given_name(on_engine);
            let since = self.covered.get(given).copied().unwrap_or(point.taken);
            covered.insert(given.to_owned(), since);
        }
        *self.covered = covered;
    }

    /// Lets the volumes expire that a job was filling and has not switched to.
    pub(super) fn expire_staged_volumes(&mut self, now: LogTime) {
        for volume in &mut self.retained {
            // Only the volumes that a job is filling have no expiry.
            volume.until.get_or_insert(now);
        }
    }

    /// A volume of these runs that a point lacks, as far as is known.
    pub fn uncovered<'a>(&'a self, point: &Point, runs: &[&'a Kept]) -> Option<&'a str> {
        let mut used = runs.iter().flat_map(|run| run.volumes()).map(|name| self.given_name(name));
        used.find(|name| !self.covers(point.taken, name))
    }

    /// Whether a point of this time has the volume with this given name, as far as is known.
    pub fn covers(&self, taken: LogTime, name: &str) -> bool {
        // An empty map means that nothing is on record, so the point may have any volume.
        self.covered.is_empty() || self.covered.get(name).is_some_and(|since| *since <= taken)
    }

    /// A pinned point, and the one after it that is far smaller. The volumes may have been emptied.
    /// Points whose pin has a reason in [`Backup::last_points`] do not count.
    pub fn shrinkage(&self) -> Option<(&Point, &Point)> {
        let is_pinned_without_reason =
            |point: &Point| point.is_pinned && !self.backup.last_points.contains_key(&point.id);
        let mut consecutive = self.own_points().skip(1).zip(self.own_points());
        consecutive.find(|(older, newer)| is_pinned_without_reason(older) && newer.is_far_smaller_than(older))
    }

    /// The name by which users know the volume that the engine calls `on_engine`.
    pub fn given_name<'a>(&'a self, on_engine: &'a str) -> &'a str {
        self.volumes.iter().find(|(_, name)| *name == on_engine).map_or(on_engine, |(given, _)| given)
    }

    /// Whether a node has something of this session to keep, to do or to remove.
    pub fn concerns(&self, node: NodeId) -> bool {
        self.job.is_some()
            || self.retained.iter().any(|retained| retained.node == node)
            || self.points.iter().chain(self.backup.unlisted()).any(|point| point.holder(node).is_some())
    }

    /// Whether the record may go, unless the session has runs.
    pub fn has_expired(&self, now: LogTime) -> bool {
        let is_empty = self.points.is_empty() && self.retained.is_empty() && self.job.is_none();
        // Version 0: the session was removed, and only the names of its volumes are left.
        let ttl_ms = if self.version == 0 { Some(REMOVED_TTL_MS) } else { self.ttl_ms };
        is_empty && ttl_ms.is_some_and(|ttl| now.0 >= self.changed.0.saturating_add(ttl))
    }
}
