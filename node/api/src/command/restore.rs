//! Input and results of `snapshot restore` and `rebuild`, which write a data folder.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use longshore_core::ring::GroupCount;
use zeroize::Zeroizing;

use super::error::{CliError, Exit};
use crate::snapshot::{Passphrase, SnapshotError};
use crate::types::{NewTarget, TargetPointView};

/// A snapshot to restore, with its passphrase.
#[derive(Debug, Clone)]
pub struct RestoreSource {
    pub file: PathBuf,
    pub passphrase: Passphrase,
    /// `None`: as many groups as the fleet had.
    pub groups: Option<GroupCount>,
}

/// A fleet that was restored and does not run yet.
#[derive(Debug, Clone)]
pub struct RestoredFleet {
    pub fleet: String,
    pub saved_at_ms: u64,
    /// The id of its node.
    pub node: String,
}

/// A target to rebuild a fleet from.
pub struct RebuildSource {
    pub target: NewTarget,
    /// As the user has typed it.
    pub key: Zeroizing<String>,
    pub writer: Option<String>,
    pub until_ms: Option<u64>,
    pub is_dry_run: bool,
    pub is_confirmed_off: bool,
}

impl std::fmt::Debug for RebuildSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RebuildSource").field("target", &self.target).finish_non_exhaustive()
    }
}

/// What a target has of a fleet.
#[derive(Debug, Clone)]
pub struct TargetSurvey {
    pub fleet: String,
    pub snapshot_at_ms: u64,
    /// The newest one of each session. Only a dry run lists them.
    pub points: Vec<TargetPointView>,
    /// The data folder has this fleet already, from an earlier attempt.
    pub is_resumed: bool,
}

/// Opens a snapshot that is still encrypted.
///
/// # Errors
/// If the file cannot be opened, or is a folder.
pub fn open_file(path: &Path) -> Result<BufReader<File>, SnapshotError> {
    let file = File::open(path).map_err(SnapshotError::Io)?;
    match file.metadata().map_err(SnapshotError::Io)?.is_dir() {
        true => Err(SnapshotError::Foreign),
        false => Ok(BufReader::new(file)),
    }
}

/// The error for a snapshot that cannot be used.
pub fn unusable(file: &Path, error: &SnapshotError) -> CliError {
    let exit = match error {
        SnapshotError::Failed(error) => return error.clone().into(),
        _ => Exit::Failed,
    };
    let cli = CliError::new(exit, format!("{} cannot be used: {error}", file.display()));
    CliError { hint: error.hint(), ..cli }
}
