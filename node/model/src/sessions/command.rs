//! Commands and reads of sessions, and their replies. Since release 0.10.0.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{Blob, FormatLevel, NodeId};

use super::backup::{BackupChange, BackupSetting};
use super::failover::FailoverChange;
use super::folder::FolderChange;
use super::job::{JobId, JobProgress, Task};
use super::mirror::{ImageCopyId, MirrorChange, Seal};
use super::point::{Point, PointChange, PointId};
use super::protection::Declaration;
use super::record::{Consistency, PointPolicy, Session, Values};
use crate::added::Added;
use crate::operations::{Kept, OperationId, RunPlan, SessionId};

/// A log entry that changes one session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SessionCommand {
    pub session: SessionId,
    pub change: SessionChange,
    /// Wall clock of the proposing node, for people.
    pub unix_ms: u64,
}

/// What a [`SessionCommand`] does.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SessionChange {
    /// Creates the record if there is none.
    Update(SessionUpdate),
    /// Removes the record. Runs and volumes stay. `force`: also if it has points.
    Remove {
        force: bool,
    },
    /// Removes the record if it has expired. The leader proposes it.
    Expire,
    /// Begins a job, unless the session has one.
    Begin(Box<JobRequest>),
    /// Ends a job where it is.
    Cancel {
        job: JobId,
        why: String,
    },
    /// Begins the work of a silent target again on another node. The leader proposes it.
    Retarget {
        job: JobId,
        node: NodeId,
    },
    /// A node asks for a token for the present step.
    Claim {
        node: NodeId,
    },
    /// The node of the present step reports on it, with the token that its claim has returned.
    Report {
        job: JobId,
        token: u32,
        report: Report,
    },
    /// Makes the same change to each of these points.
    Points {
        points: Vec<PointId>,
        change: PointChange,
    },
    /// A retained volume no longer exists, or no longer belongs to the session.
    Forget {
        node: NodeId,
        volume: String,
    },
    /// Sets the most that an automatic failover may lose. `None`: there is none.
    SetFailover {
        max_loss_ms: Option<u64>,
    },
    /// Arms the session for automatic failover: the home sets
    /// [`AutoFailover::lease`](super::AutoFailover::lease). Refused if the lease was changed after
    /// the log position `seen`.
    Arm {
        seen: JobId,
        lease: Option<(NodeId, u64)>,
    },
    /// [`Self::Update`] and [`Self::SetFailover`], both or neither.
    UpdateWithFailover {
        update: SessionUpdate,
        max_loss_ms: Option<u64>,
    },
    /// Like [`Self::UpdateWithFailover`], with backup settings: all or nothing. `failover` is the
    /// most that a failover may lose; the outer `None` leaves it as it is.
    Configure {
        update: SessionUpdate,
        failover: Option<Option<u64>>,
        settings: Vec<BackupSetting>,
    },
    Backup(BackupChange),
    /// Begins [`Task::Undo`] or [`Task::Save`] with this retained generation.
    BeginWith {
        generation: u32,
        request: Box<JobRequest>,
    },
    /// Changes the record of the folder with this name on the engine.
    Folder {
        on_engine: String,
        change: FolderChange,
    },
    Failover(FailoverChange),
    /// Gives the session the fleet's default schedule, or ends that. The leader proposes it.
    FollowDefault {
        is_on: bool,
    },
    /// Applies the settings of a compose file.
    Declare(Box<Declaration>),
    Mirror(MirrorChange),
}

impl SessionChange {
    /// The first format level at which all nodes can decode and apply this change.
    pub fn level(&self) -> FormatLevel {
        match self {
            _ if self.is_about_mirrors() => FormatLevel::V0_30,
            Self::FollowDefault { .. } | Self::Declare(_) => FormatLevel::V0_29,
            Self::Failover(_) => FormatLevel::V0_27,
            Self::BeginWith { .. } | Self::Folder { .. } => FormatLevel::V0_26,
            Self::Backup(change) => change.level(),
            Self::Configure { .. } => FormatLevel::V0_21,
            Self::Update(update) | Self::UpdateWithFailover { update, .. } if update.clones_files() => {
                FormatLevel::V0_21
            }
            // A task that came with release 0.21.0.
            Self::Begin(request) if request.task.is_of_0_21() => FormatLevel::V0_21,
            Self::Report { report: Report::GaveUp { .. } | Report::TakeWarm(_), .. } => FormatLevel::V0_21,
            Self::Report { report: Report::KeepNames(_), .. } => FormatLevel::V0_26,
            Self::UpdateWithFailover { .. } => FormatLevel::V0_16,
            // A failover whose data loss is bounded by `--max-loss`.
            Self::Begin(request) if *request.is_bounded => FormatLevel::V0_16,
            Self::Begin(request) if matches!(request.task, Task::AutoFailover { .. }) => FormatLevel::V0_11,
            Self::SetFailover { .. } | Self::Arm { .. } => FormatLevel::V0_11,
            _ => FormatLevel::V0_10,
        }
    }

    fn is_about_mirrors(&self) -> bool {
        match self {
            Self::Mirror(_) => true,
            Self::Configure { settings, .. } => settings.iter().any(BackupSetting::is_about_the_mirror),
            Self::Declare(file) => file.settings.iter().any(BackupSetting::is_about_the_mirror),
            Self::Begin(request) => request.is_conversion() || request.is_promotion(),
            Self::Report { report, .. } => {
                matches!(report, Report::StageInImage { .. } | Report::Promote { .. })
            }
            _ => false,
        }
    }

    /// Whether the change creates the session's record if there is none.
    pub(super) fn may_create_record(&self) -> bool {
        matches!(
            self,
            Self::Update(_)
                | Self::UpdateWithFailover { .. }
                | Self::Configure { .. }
                | Self::FollowDefault { .. }
                | Self::Declare(_)
                | Self::Begin(_)
        )
    }
}

/// A change of a session's state and settings. For a setting, `None` leaves it as it is, and
/// `Some(None)` removes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SessionUpdate {
    /// Only if the session has this version. 0: only if it has no record.
    pub if_version: Option<u64>,
    /// A key or label without a value is removed.
    pub values: Vec<(String, Option<Blob>)>,
    pub labels: Vec<(String, Option<String>)>,
    pub policy: Option<Option<PointPolicy>>,
    /// `policy` applies only if the session has none.
    pub keeps_policy: bool,
    pub quota_bytes: Option<Option<u64>>,
    pub ttl_ms: Option<Option<u64>>,
}

impl SessionUpdate {
    fn clones_files(&self) -> bool {
        self.policy.flatten().is_some_and(|policy| policy.consistency == Consistency::Clone)
    }
}

/// What a new job should do.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct JobRequest {
    pub task: Task,
    /// The point to restore or import.
    pub source: Option<Point>,
    /// The node that gets the data. `None`: the home.
    pub target: Option<NodeId>,
    /// It is a failover that no operator has asked for, so `--max-loss` applies. Since release
    /// 0.16.0.
    pub is_bounded: Added<bool, 2>,
    /// The fleet has chosen the target, and may choose another one.
    pub may_retarget: bool,
    /// The home and the version that the sender has checked the request against. If either has
    /// changed since, the request is refused.
    pub checked: Option<(Option<NodeId>, u64)>,
}

impl JobRequest {
    /// A move without a target stays on its host.
    /// See [`DataJob::is_conversion`](super::DataJob::is_conversion).
    pub(super) fn is_conversion(&self) -> bool {
        self.task == Task::Move && self.target.is_none()
    }

    /// A failover without a point goes to the mirror.
    pub(super) fn is_promotion(&self) -> bool {
        self.task.is_failover() && self.source.is_none()
    }
}

/// What the node of a step tells the log.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Report {
    Progress(JobProgress),
    /// The node is about to stop the containers (`true`), or to start them again (`false`).
    Hold(bool),
    /// The node is about to create a new generation of these volumes, and needs names for them.
    Stage(Vec<String>),
    /// A part of the state for the switch.
    Values(Values),
    Done,
    /// Ends the step. The holders have all of the point.
    Captured(Box<Point>),
    /// Ends the step. The runs use the staged volumes.
    Switch(Vec<RunPlan>),
    /// Ends the job after its switch. The new containers are stopped.
    SwitchBack {
        error: Option<String>,
    },
    /// The attempt has failed. `may_pass`: another attempt may succeed.
    Failed {
        error: String,
        may_pass: bool,
    },
    /// Ends a point that would need too long a pause. The holders have all of the draft.
    GaveUp {
        error: String,
        draft: Box<Point>,
    },
    /// In place of `Stage`: the warm volumes, which have this point, become the new generation.
    TakeWarm(PointId),
    /// After `Stage` or `TakeWarm`: the node has created these volumes under the names that users
    /// gave them. Since release 0.26.0.
    KeepNames(Vec<String>),
    /// In place of `Stage`: the volumes are folders in a mirrored image. If that is a new one, it
    /// gets this copy and this size. Since release 0.30.0, like the next.
    StageInImage {
        volumes: Vec<String>,
        copy: ImageCopyId,
        size_bytes: u64,
    },
    /// In place of `Switch`: the runs use the staged names for the folders of the sealed mirror.
    Promote {
        runs: Vec<RunPlan>,
        seal: Seal,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SessionReply {
    Done,
    Begun(JobId),
    Claimed {
        job: JobId,
        token: u32,
    },
    /// The names that the new volumes must have on the engine, by their given names.
    Staged(BTreeMap<String, String>),
}

/// Why a command was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum SessionError {
    #[error("there is no such session")]
    Unknown,
    #[error("there is no recovery point {0}")]
    NoPoint(PointId),
    #[error("the session has changed meanwhile")]
    Changed,
    #[error("the session is busy with another job")]
    Busy,
    /// The job has ended, or its step belongs to another node or attempt.
    #[error("the job has gone on without this attempt")]
    Outdated,
    #[error("the session has no run with a named volume that the fleet keeps up")]
    NoVolumes,
    #[error("the session's runs with volumes are on several nodes, or have several copies")]
    Scattered,
    #[error("a container of the session is being started")]
    Starting,
    #[error("the session has recovery points")]
    HasPoints,
    #[error("recovery point {0} is pinned, or a job uses it")]
    PointInUse(PointId),
    #[error("there is no earlier generation of the session's volumes")]
    NothingToUndo,
    /// A limit, or a mistake of the sender. The texts must never change.
    #[error("{0}")]
    Invalid(String),
}

/// A query for sessions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SessionRead {
    One {
        name: SessionId,
        with_values: bool,
    },
    /// The session that has this point.
    OfPoint(PointId),
    /// The group's sessions whose names follow `after`: about a MiB of them, and at least one. With
    /// `concerning`, only those for which that node has something to keep or to do.
    Page {
        after: Option<SessionId>,
        concerning: Option<NodeId>,
    },
    /// The session of this run, if that has named volumes. Since release 0.11.0.
    OfRun(OperationId),
    /// The session with the runs, volumes and state of a retained generation. Since release 0.26.0.
    Generation {
        name: SessionId,
        number: u32,
    },
    /// As [`Self::Page`], for the sessions that [have](SessionInfo::has_volume) one of these
    /// volumes. Since release 0.31.0.
    WithVolumes {
        after: Option<SessionId>,
        volumes: BTreeSet<String>,
    },
}

/// A session with its stateful runs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SessionInfo {
    pub session: Session,
    pub runs: Vec<Kept>,
    /// Empty unless they were asked for.
    pub values: Values,
    pub now: LogTime,
}

/// Empty: there is no such session, or none is left.
pub type SessionAnswer = Vec<SessionInfo>;

impl Session {
    /// Whether a restore or a move has created the volume, or has left it behind.
    pub(super) fn keeps_volume(&self, volume: &str) -> bool {
        let mut names = self.volumes.values().chain(self.retained.iter().map(|it| &it.volume));
        names.any(|name| name == volume)
    }
}

impl SessionInfo {
    /// The node of the stateful runs. `None`: there are none.
    ///
    /// # Errors
    /// [`SessionError::Scattered`].
    pub fn home(&self) -> Result<Option<NodeId>, SessionError> {
        home_of(self.runs.iter())
    }

    /// Whether it belongs to a project, as far as its runs and points tell.
    pub fn is_project(&self) -> bool {
        self.runs.iter().any(|run| run.service().is_some()) || self.session.last_deploy().is_some()
    }

    /// Whether a run uses the volume, or the session keeps it.
    pub fn has_volume(&self, volume: &str) -> bool {
        self.runs.iter().any(|run| run.volumes().contains(&volume)) || self.session.keeps_volume(volume)
    }

    /// Whether a container with this name belongs to one of the stateful runs.
    pub fn has_container(&self, name: &str) -> bool {
        self.runs.iter().any(|run| run.spec.container_name(run.run, 0) == name)
    }

    /// The names on the engine of the volumes that the runs use.
    pub fn volumes(&self) -> Vec<String> {
        let names: std::collections::BTreeSet<&str> = self.runs.iter().flat_map(Kept::volumes).collect();
        names.into_iter().map(str::to_owned).collect()
    }
}

/// The node of these runs, or `None` if there are no runs. Fails unless each run has one copy
/// (container), and all are on the same node.
pub(super) fn home_of<'a>(runs: impl Iterator<Item = &'a Kept>) -> Result<Option<NodeId>, SessionError> {
    let mut home = None;
    for run in runs {
        let [copy] = &run.copies[..] else { return Err(SessionError::Scattered) };
        if home.is_some_and(|home| home != copy.node) {
            return Err(SessionError::Scattered);
        }
        home = Some(copy.node);
    }
    Ok(home)
}

pub(super) fn invalid(why: &str) -> SessionError {
    SessionError::Invalid(why.to_owned())
}
