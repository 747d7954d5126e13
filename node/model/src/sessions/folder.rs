//! The record of a folder that a switch has replaced. Since release 0.26.0.
//!
//! If the containers used the user's own folder, that one still has their old files. Only what
//! changes there after they have left is the user's work.

use bincode::{Decode, Encode};

use crate::added::Added;

/// A mounted folder whose containers use a restored copy instead of the user's own folder. Times
/// are those of wall clocks, since they are compared with the times of files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct DetachedFolder {
    /// When the containers left the user's folder.
    pub detached_ms: u64,
    /// The time of a point from before `detached_ms` that has filled the present generation. The
    /// next update names the files that were written between the two, and clears it.
    pub restored_to_ms: Added<Option<u64>, 2>,
    /// The last deploy that has sent the user's changes to the copy.
    pub last_update: Option<FolderUpdate>,
    /// The name on the engine of the generation that has returned to the user's folder.
    pub returned: Option<String>,
}

/// The project's host has all changes of one checkout up to a time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FolderUpdate {
    /// A hash of the checkout's host and path.
    pub origin: [u8; 32],
    pub scanned_ms: u64,
}

/// A change of a [`DetachedFolder`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum FolderChange {
    Updated(FolderUpdate),
    /// The present generation is about to return to the user's folder.
    Returning,
}

/// The name under which a node retains its copy of a folder that has returned.
pub fn returned_copy(on_engine: &str) -> String {
    format!("{on_engine}.returned")
}

impl DetachedFolder {
    /// The time after which the project's host lacks the changes in the checkout `origin`.
    pub fn news_after_ms(&self, origin: [u8; 32]) -> u64 {
        match &self.last_update {
            Some(update) if update.origin == origin => update.scanned_ms.max(self.detached_ms),
            _ => self.detached_ms,
        }
    }
}
