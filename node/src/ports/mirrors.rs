//! The port to the copies of mirrored images on a host, and to the processes that serve them.

use std::sync::Arc;

pub use longshore_mirror::{Contents, CopyId, Doubt, Progress, Record, Role, Status, Trouble};
pub use longshore_mirror_server::{Answer, GROUP_BYTES, Mount, Order, Report, VIEW_KEPT_FOR, ViewState};
use longshore_volumes::VolumeFiles;

use crate::docker::{BoxFuture, EngineError};

/// The copy with which `doctor` tries a mount. It does not grow.
pub const TRIAL_COPY: CopyId = CopyId(1);

/// Why a call of [`MirrorHost`] has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CopyError {
    /// The host lacks something. The text names the remedy.
    #[error("{0}")]
    Host(String),
    /// The files of the copy are gone, or cannot be opened.
    #[error("{0}")]
    Lost(String),
    #[error("the mirror's process does not answer")]
    Silent,
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The error for a volume that somebody has removed from the engine just now. It is retried.
pub(crate) fn just_removed() -> EngineError {
    EngineError::Undecided { detail: "for a mirrored volume that was just removed from Docker".to_owned() }
}

/// What all calls of the port return.
pub type CopyResult<'a, T> = BoxFuture<'a, Result<T, CopyError>>;

/// The copies of mirrored images on a host. All calls can be repeated.
pub trait MirrorHost: Send + Sync + 'static {
    /// Fails if this host cannot serve a copy. Otherwise returns the bytes that are free for one.
    fn room(&self) -> CopyResult<'_, u64>;

    /// Creates the files of a copy, unless it exists.
    fn create(&self, copy: CopyId, record: Record, size: u64) -> CopyResult<'_, ()>;

    /// Whether processes serve the copy. They outlive the node. Do not call it beside
    /// [`Self::start`].
    fn is_served(&self, copy: CopyId) -> CopyResult<'_, bool>;

    /// Starts the processes of a copy, and waits until they answer.
    fn start(&self, copy: CopyId) -> CopyResult<'_, ()>;

    fn order(&self, copy: CopyId, order: Order) -> CopyResult<'_, Answer>;

    /// Ends the processes of a copy, and deletes its files.
    fn remove(&self, copy: CopyId) -> CopyResult<'_, ()>;

    /// Lets a volume, or a project's folder, stand for a folder in the mounted image. That must
    /// exist, unless it `is_new`. Fails if the name stands for anything else.
    fn attach<'a>(&'a self, volume: ImageVolume<'a>, is_new: bool) -> CopyResult<'a, ()>;

    /// Removes the plain volume that the engine has made in place of a removed one, unless a
    /// container refers to it. Returns whether there was one. It never touches an image.
    fn remove_stand_in<'a>(&'a self, volume: &'a str) -> CopyResult<'a, bool>;

    /// The files of a volume in the mounted image. It needs no engine.
    fn open<'a>(&'a self, volume: ImageVolume<'a>) -> CopyResult<'a, Arc<dyn VolumeFiles>>;

    /// The same in the image's view, which must be mounted.
    fn open_in_the_view<'a>(&'a self, volume: ImageVolume<'a>) -> CopyResult<'a, Arc<dyn VolumeFiles>>;

    /// Returns when all that was written to the mounted image is synced.
    fn sync(&self, copy: CopyId) -> CopyResult<'_, ()>;

    /// Whether the whole host is stopping, and not only the node.
    fn is_shutting_down(&self) -> BoxFuture<'_, bool>;
}

/// A volume that is a folder in an image.
#[derive(Debug, Clone, Copy)]
pub struct ImageVolume<'a> {
    /// Its name on the engine.
    pub name: &'a str,
    pub session: &'a str,
    pub copy: CopyId,
    /// Relative to the root of the image.
    pub folder: &'a str,
}
