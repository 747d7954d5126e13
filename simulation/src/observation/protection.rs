//! What a user says about the backups and the failover of a project, and what the fleet shows.

use serde::Serialize;

/// One thing that a user can say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Wish {
    /// A deploy whose file has no settings.
    PlainFile,
    /// A deploy on the route that cannot carry settings.
    OlderClient,
    /// A deploy with `backup: false`.
    FileWithoutBackups,
    /// A deploy with `backup.every` and `failover.max_loss`.
    File { every_ms: u64, max_loss_ms: u64 },
    /// `project set --points every=…`.
    SetSchedule { every_ms: u64 },
    /// `project set --no-points`.
    SetNoBackups,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ProtectionEvent {
    /// The fleet has acknowledged it.
    Said { project: String, wish: Wish },
    /// What the fleet shows once the project's protection is no longer pending.
    Shown {
        project: String,
        every_ms: Option<u64>,
        max_loss_ms: Option<u64>,
        has_point: bool,
        has_failed: bool,
    },
}
