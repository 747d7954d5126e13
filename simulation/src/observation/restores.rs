//! What happens to the project of the profile `restores`.

use serde::{Deserialize, Serialize};

/// The project that clients use. All others with data are copies of it.
pub const PRODUCTION: &str = "shop";

/// How a server starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Startup {
    /// From then on it listens, passes its health check, and acknowledges writes.
    pub ready_after_ms: u64,
    /// `None`: it has no health check.
    pub check_every_ms: Option<u64>,
}

/// What the operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Backup,
    /// Restores the last backup. The next four commands use that one too.
    Restore,
    Test,
    Copy,
    /// Copies the backup to a target, and tests it from there.
    Drill,
    /// The project's host dies first.
    Failover,
    Undo,
    /// `undo --to` the generation that has been out of use for the longest time.
    UndoTo,
    Move,
    /// On the new host, the containers take writes and fail their health checks.
    MoveToFailingChecks,
    /// The project reads a folder that only its host has.
    MoveWithoutPath,
    /// `down`, and `docker volume rm`.
    LoseVolumes,
    /// The same with a schedule, and `up` once all points are older than the schedule keeps them.
    BeginAnew,
    /// `session rm --force`, and `restart`.
    RemoveSession,
    /// Deploys a version of the last service that never listens.
    DeployWithoutListener,
    /// Drains the host of another project, which has no data.
    Drain,
    /// `down`, a backup, and its restore.
    BackupWhileDown,
    /// `hand-back` on the first host that runs, and `up`.
    HandBack,
    /// `down --volumes`, and `up`.
    DeleteData,
}

/// An event of the profile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum RestoreEvent {
    /// A container has acknowledged an entry of its ledger. `parent`: the last one in its volume.
    Wrote {
        service: String,
        volume: String,
        is_copy: bool,
        entry: u64,
        parent: Option<u64>,
    },
    Began(Command),
    /// The command has ended, and the project has come to rest. `is_calm`: no fault has met it.
    Ended {
        error: Option<String>,
        is_calm: bool,
    },
    /// The operator has chosen the point for the next restores. It was taken since the last
    /// [`Command::Backup`] began.
    ChosePoint,
    /// The project is at rest, and the fleet gives its volumes this number.
    InGeneration(u32),
    /// The operator names this generation in a [`Command::UndoTo`].
    ChoseGeneration(u32),
    /// The data belongs to Compose, which knows no generations.
    HandedBack,
    /// The fleet has deleted the project's data.
    Deleted,
    /// The project does not come to rest, although the faults have ended.
    Stuck(String),
    /// The points after the first one of volumes that began anew.
    Listed {
        points: Vec<String>,
        last_of_old_volumes: String,
    },
    /// The project has gone to a host that lacks this path.
    LeftPath(String),
    /// A copy can write to this volume of production.
    CopyMounted(String),
    /// Whether a proxy leads to a container that listens, while the service is being replaced.
    Probed {
        service: String,
        is_served: bool,
    },
}
