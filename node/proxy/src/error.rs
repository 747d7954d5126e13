//! The errors of the proxy process and of calls to it.

use std::io;
use std::path::PathBuf;

/// Why a proxy cannot start, or a call to it failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no proxy listens on {}", socket.display())]
    Absent { socket: PathBuf },
    #[error("the proxy uses version {theirs} of its control protocol instead of {ours}; restart the proxy")]
    Version { ours: u32, theirs: u32 },
    #[error("a message of {len} bytes is over the proxy's limit of {limit} bytes")]
    TooLarge { len: usize, limit: usize },
    /// The call may have taken effect. It is safe to repeat it.
    #[error("the call to the proxy failed: {0}")]
    Call(#[from] io::Error),
    #[error("the proxy cannot use the folder {}: {source}", folder.display())]
    Folder { folder: PathBuf, source: io::Error },
    #[error("another proxy uses {} and does not hand over: {source}", folder.display())]
    Handover { folder: PathBuf, source: Box<Error> },
    /// A background task has panicked.
    #[error("the proxy has failed: {0}")]
    Failed(String),
}

impl Error {
    /// Whether no proxy listens in the folder.
    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Absent { .. })
    }
}
