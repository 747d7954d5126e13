//! Errors of reading a snapshot, with hints for the user.

use std::io;

use crate::types::ApiError;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the file is not a snapshot of a longshore fleet")]
    Foreign,
    #[error("wrong passphrase, or the header of the file is damaged")]
    Passphrase,
    #[error("the snapshot is damaged or truncated: {0}")]
    Damaged(String),
    #[error(
        "the snapshot was written by longshore {release}, in a format that this version does not support"
    )]
    Newer { release: String },
    #[error("the snapshot was saved without keys and cannot be restored")]
    WithoutKeys,
    #[error("the snapshot cannot be read: {0}")]
    Io(io::Error),
    /// The error because of which the node stopped writing the snapshot.
    #[error("{0}")]
    Failed(ApiError),
}

impl SnapshotError {
    /// What the user can do about it.
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Foreign => "use a file that `longshore snapshot save` wrote".to_owned(),
            Self::Passphrase => "try again with the passphrase that the snapshot was saved with".to_owned(),
            Self::Damaged(_) => {
                "use another copy of the file, or an earlier snapshot; nothing was changed".to_owned()
            }
            Self::Newer { release } => format!("install longshore {release} or later on this host"),
            Self::WithoutKeys => "use a snapshot that was saved without --without-keys".to_owned(),
            Self::Failed(error) => return error.hint.clone(),
            Self::Io(_) => return None,
        })
    }

    /// For errors while reading decrypted input. Invalid data means a damaged file, not a failed
    /// disk.
    pub(super) fn reading(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged(error.to_string()),
            _ => Self::Io(error),
        }
    }
}
