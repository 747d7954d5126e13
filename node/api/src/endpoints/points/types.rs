//! Sessions as the unit of backup, their recovery points, and the jobs that take or restore one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::{BackupEdit, BackupView};

/// How containers are kept from writing while a point is finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[cfg_attr(feature = "clap", derive(clap::ValueEnum))]
#[serde(rename_all = "snake_case")]
pub enum PointConsistency {
    /// Freeze them for a moment: the application finds what a power cut would have left
    #[default]
    Pause,
    /// Stop them and start them again: the application has shut down cleanly
    Stop,
    /// As pause, but large files are only cloned meanwhile; needs XFS or btrfs
    Clone,
}

/// When recovery points are taken, and how long they stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PointSchedule {
    /// At least 10 s.
    pub every_ms: u64,
    /// At least `every_ms`, and at most 900 times as much.
    pub keep_ms: u64,
    #[serde(default)]
    pub consistency: PointConsistency,
}

/// What happens to a session when its host dies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "mode", rename_all = "snake_case", deny_unknown_fields)]
pub enum FailoverMode {
    /// It waits for the host, or for an operator.
    Manual,
    /// Another node restores the newest point, unless that is older than `max_loss_ms`, which must
    /// be more than the time between two points.
    Auto { max_loss_ms: u64 },
}

/// The automatic failover of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverView {
    /// 0: only a mirror that is in sync takes over.
    pub max_loss_ms: u64,
    /// The guard of its host enforces the lease. Until then, it does not fail over by itself.
    pub guarded: bool,
}

/// The times of a session's automatic failover, and what its failovers have left behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct FailoverDetails {
    /// For how long its host may be silent. `null`: it does not fail over by itself.
    pub wait_ms: Option<u64>,
    /// For how long its containers run on a host that is cut off.
    pub lease_ms: Option<u64>,
    /// The lost writes that are not accepted yet, oldest first.
    pub set_aside: Vec<SetAsideWrites>,
}

/// The writes between a recovery point and the failover to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct SetAsideWrites {
    pub from_at_ms: u64,
    pub until_at_ms: u64,
    /// The name of the node on which they were made, and their generation.
    pub node: String,
    pub generation: u32,
    /// The pinned point that the fleet has made of them, once that node was back.
    pub point: Option<String>,
}

/// Changes the failover of a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct FailoverEdit {
    /// 10 s to 1 hour. It needs automatic failover.
    pub wait_ms: Option<u64>,
    /// Ends the problem `writes-set-aside`. Nothing is deleted.
    pub accept: bool,
}

impl FailoverEdit {
    pub fn wait(wait_ms: u64) -> Self {
        Self { wait_ms: Some(wait_ms), accept: false }
    }

    pub fn accept() -> Self {
        Self { wait_ms: None, accept: true }
    }
}

/// Changes a session, and creates its record if it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct SessionEdit {
    /// Only if the session has this version. 0: only if it has no record.
    pub if_version: Option<u64>,
    /// Keys of the state; `null` removes one. 64 KiB per value, 1 MiB in all.
    pub state: BTreeMap<String, Option<String>>,
    /// `null` removes a label.
    pub labels: BTreeMap<String, Option<String>>,
    pub points: Option<PointSchedule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverMode>,
    /// `points` and `failover` count only for a session without a schedule.
    pub keep_schedule: bool,
    /// Ends the schedule, and automatic failover. The points stay.
    pub no_points: bool,
    /// Most bytes of its volumes in a point; 0: no limit.
    pub quota_bytes: Option<u64>,
    /// The record goes once it has been without runs, points and changes for this long; 0: never.
    pub ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "BackupEdit::is_empty")]
    pub backup: BackupEdit,
}

/// Whether a session may be removed although it has points.
#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct SessionRemoval {
    /// Removes its recovery points too.
    pub force: bool,
}

/// A session: its stateful runs, and how they are protected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionView {
    pub name: String,
    /// Rises with every change of the state. 0: it has runs, and no record.
    pub version: u64,
    pub labels: BTreeMap<String, String>,
    pub schedule: Option<PointSchedule>,
    /// `null`: manual.
    #[serde(default)]
    pub failover: Option<FailoverView>,
    pub quota_bytes: Option<u64>,
    pub ttl_ms: Option<u64>,
    /// Name of the node that has its volumes.
    pub home: Option<String>,
    /// Names of the containers of its kept runs with named volumes.
    pub runs: Vec<String>,
    /// For each volume: the name that users gave it, and its name on the engine.
    pub volumes: BTreeMap<String, String>,
    /// Number of its recovery points.
    pub points: u32,
    pub newest: Option<PointView>,
    pub retained: Vec<RetainedVolume>,
    /// The last few, oldest first. Only the last one can be running.
    pub jobs: Vec<JobView>,
    pub unprotected: Option<Unprotected>,
    #[serde(default)]
    pub backup: BackupView,
}

/// The state of a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionState {
    pub version: u64,
    pub state: BTreeMap<String, String>,
}

/// A volume that a restore, a move or a failover has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RetainedVolume {
    pub node: String,
    /// Its name on the engine.
    pub name: String,
    pub expires_in_ms: u64,
}

/// Why a session's data could be lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unprotected {
    pub session: String,
    pub what: String,
    /// The command that helps, or says more.
    pub hint: String,
    /// The session's schedule is not met. Otherwise it has none, or lacks a second holder.
    pub is_failure: bool,
}

/// A copy of a session at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PointView {
    /// Such as `pt-171-4211`.
    pub id: String,
    pub session: String,
    pub taken_at_ms: u64,
    pub age_ms: u64,
    /// `policy`, `manual`, `move`, `import`, or `deploy` for that of a project without data.
    pub reason: String,
    pub label: Option<String>,
    /// Bytes of its volumes, and bytes that each holder had to store for it.
    pub bytes: u64,
    pub new_bytes: u64,
    /// How long its containers were paused or stopped.
    pub paused_ms: u32,
    pub holders: Vec<HolderView>,
    /// It stays until it is unpinned.
    pub pinned: bool,
    /// No holder has an intact copy of all of it.
    pub damaged: bool,
}

/// What the newest point of a session lacks, and what is not proved of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct PointNotes {
    /// Oldest first.
    pub last_points: Vec<LastPointView>,
    /// What its `tar` commands have left out, in words.
    pub omitted: Option<String>,
    /// Why its last drill proved no restore. In the session of a test: why that test did not.
    pub inconclusive: Option<String>,
    /// The newest point of the data that `down --volumes` has deleted.
    #[serde(default)]
    pub before_deletion: Option<String>,
}

/// A point that the fleet has pinned, because it is the last one with a volume's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LastPointView {
    pub point: String,
    pub taken_at_ms: u64,
    /// Such as `the volume pgdata began anew`.
    pub what: String,
    /// A volume began empty in its place, within `keep` or the last day.
    pub began_anew: bool,
}

impl LastPointView {
    pub fn new(point: String, taken_at_ms: u64, what: String, began_anew: bool) -> Self {
        Self { point, taken_at_ms, what, began_anew }
    }
}

/// What a holder has of a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Holding {
    Complete,
    /// It reads everything again, because a user has asked for that.
    Verifying,
    /// It lacks a part, and tries to get it from the others.
    Copying,
}

/// A node that stores a point.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HolderView {
    pub node: String,
    pub state: Holding,
    pub responds: bool,
    /// It has written or read every byte within this time.
    pub verified_ago_ms: u64,
    /// Damaged packs that it has replaced at its last check.
    pub repaired: u32,
}

/// Changes a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PointEdit {
    pub pinned: bool,
}

/// The format of an export.
#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct PointExport {
    /// An unencrypted tar with a folder for each volume, which cannot be imported.
    pub tar: bool,
}

/// A file or folder in a point.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct PointPath {
    /// `VOLUME:/PATH`. Empty: the list of volumes.
    pub path: String,
}

/// An entry of a folder in a point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PointFile {
    /// As `VOLUME:/PATH`.
    pub path: String,
    /// `file`, `folder`, `link` or `special`.
    pub kind: String,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub bytes: u64,
    pub modified_at_ms: u64,
    /// Of a symbolic link.
    pub target: Option<String>,
}

/// What a job does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// Takes a recovery point.
    #[default]
    Point,
    /// Restores a point. With that of another session, it makes this one as a copy.
    Restore,
    /// Restores an isolated copy, waits until it is healthy, and removes it.
    Test,
    /// Brings the session to another node, and loses nothing.
    Move,
    /// Restores a point on another node.
    Failover,
    /// Returns to the volumes that the last restore, move or failover has replaced.
    Undo,
    /// Only in replies.
    Import,
}

/// Begins a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JobSubmission {
    pub kind: JobKind,
    /// The point to restore. Default: the session's newest.
    pub point: Option<String>,
    /// Name or id of the node to go to. Default: the fleet chooses.
    pub to: Option<String>,
    /// Of a new point: at most 64 bytes.
    pub label: Option<String>,
    /// Of a new point. Default: that of the schedule.
    pub consistency: Option<PointConsistency>,
    /// Restores although the session's state or runs have changed since the point. Also goes to
    /// another host without the absolute paths that no point has.
    pub force: bool,
    /// An operator has made sure that the session's host is off.
    pub confirmed_off: bool,
    /// Checks everything, and begins nothing.
    pub dry_run: bool,
}

/// What a job is going to do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobPlan {
    /// `null` for a dry run. A new point gets the same number, as `pt-...`.
    pub job: Option<String>,
    /// The session that has the job. That of a test is a new one.
    pub session: String,
    pub kind: JobKind,
    /// Names of the node that the session is on, and of the one that it will be on.
    pub from: Option<String>,
    pub to: String,
    /// What is restored. Writes since then are lost. A failover without one goes to the mirror, and
    /// the first of `discards` says which writes the mirror has.
    pub point: Option<PointView>,
    /// Names of the containers.
    pub runs: Vec<String>,
    /// The changes that it discards, and the data that stays behind; one sentence each.
    pub discards: Vec<String>,
    /// The projects with data that go along, because they share a network with this one.
    #[serde(default)]
    pub along: Vec<CompanionJob>,
}

/// The move or the failover of a project that follows another one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CompanionJob {
    pub session: String,
    /// `null` for a dry run, and if it is refused.
    pub job: Option<String>,
    /// Why it stays behind.
    pub refusal: Option<String>,
}

/// A job, running or ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    pub id: String,
    pub kind: JobKind,
    pub running: bool,
    /// Names of all its steps, and the index of the present or last one.
    pub steps: Vec<String>,
    pub step: u32,
    /// Name of the node that does this step.
    pub node: String,
    /// Such as `reading pgdata`.
    pub doing: String,
    /// All 0 if the step copies nothing.
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub bytes_per_s: u64,
    pub took_ms: u64,
    /// Why it has failed, or why its last attempt has if it is running.
    pub error: Option<String>,
}

/// The volumes that a session has used between two switches.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct GenerationView {
    /// From 1. A generation keeps its number when an undo returns to it.
    pub number: u32,
    /// The session uses it.
    pub present: bool,
    /// An undo returns to it, unless that names another one.
    pub undo: bool,
    /// Name of the node that has its volumes.
    pub node: Option<String>,
    pub responds: bool,
    /// The job that has created it, when, and the time of that job's point. `null` for the first.
    pub origin: Option<JobKind>,
    pub began_at_ms: Option<u64>,
    pub point_at_ms: Option<u64>,
    pub replaced_at_ms: Option<u64>,
    /// A return to it sets aside the writes since this time.
    pub lacks_since_at_ms: Option<u64>,
    pub expires_in_ms: Option<u64>,
    pub volumes: Vec<GenerationVolume>,
    /// The caches whose keys belong to it. Caches keep only what the last restore or undo replaced.
    pub caches: Vec<String>,
}

/// A volume of a generation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct GenerationVolume {
    /// The name that users gave it.
    pub name: String,
    pub on_engine: String,
    /// The fleet does not delete it when the generation expires.
    pub kept: bool,
    /// A compose file declares it as `external`.
    pub external: bool,
    /// The other projects that mount it.
    pub also_used_by: Vec<String>,
}

/// Begins a job with a retained generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct GenerationJob {
    pub generation: u32,
    /// `undo` returns to the generation. `point` makes a pinned recovery point of it.
    pub kind: JobKind,
    /// Checks everything, and begins nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl GenerationJob {
    pub fn new(generation: u32, kind: JobKind, dry_run: bool) -> Self {
        Self { generation, kind, dry_run }
    }
}

/// How far a project's data is on a second host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MirrorState {
    /// Its compose file asks for no mirror.
    #[default]
    Off,
    /// It waits for data, for a second host, or for the end of a deploy.
    Waiting,
    /// A job brings its volumes into the mirrored image, or back out of it.
    Converting,
    ConversionFailed,
    CatchingUp,
    /// The mirror has every synced write of all volumes.
    Mirrored,
    /// It runs without its mirror.
    NotMirrored,
    /// The copy of its home is doubted, lost, or cannot be mounted.
    HomeInDoubt,
    HomeSilent,
}

/// The mirror of a project. Experimental; since release 0.30.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct MirrorView {
    pub session: String,
    pub state: MirrorState,
    /// The state and its reason in one sentence, such as `mirrored on birch`.
    pub summary: String,
    /// The fleet is at work, and the state changes without a command.
    pub pending: bool,
    /// Names of the node that runs the project, and of the one with the second copy.
    pub home: Option<String>,
    pub mirror: Option<String>,
    /// What the image takes on each of them.
    pub size_bytes: Option<u64>,
    /// Of the catch-up, or of the conversion's present step.
    pub percent: Option<u8>,
    /// Between the two nodes. Each commit waits for it. A listing does not measure it.
    pub round_trip_us: Option<u64>,
    /// Unix time since which it is mirrored, or is not.
    pub since_ms: Option<u64>,
    /// If the home is silent or in doubt, and the mirror can take over: the mirror has every synced
    /// write until this Unix time.
    pub whole_until_ms: Option<u64>,
    pub why: Option<String>,
    /// What to do about it.
    pub hint: Option<String>,
    /// Why the image is smaller than it should be.
    pub cannot_grow: Option<String>,
    /// The ids of the session's jobs that are conversions. Their `kind` is `move`.
    pub conversions: Vec<String>,
    /// The retained volumes that expire early, since a mirror has taken over all their data.
    pub spare_volumes: Vec<String>,
}

/// What an operator can do to a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MirrorAction {
    /// Begins to compare the two copies. A difference ends the state `mirrored`.
    Check,
    /// Deletes the mirror's copy, so that the fleet makes a new one.
    Renew,
    /// Accepts the home's copy despite its doubt, and deletes the mirror's.
    Trust,
}

/// Asks for one such action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MirrorOrder {
    pub action: MirrorAction,
}

impl MirrorOrder {
    pub fn new(action: MirrorAction) -> Self {
        Self { action }
    }
}
