//! What projects need of a host for their data outside named volumes.
//!
//! A *volume* is one of the engine, or a project's folder under the name that
//! [`folder_volume`](longshore_model::container::folder_volume) gives it.

use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_model::image::ImageReference;
use longshore_model::projects::PathContent;
use longshore_volumes::VolumeFiles;

use crate::docker::{BoxFuture, EngineError, MountUser};

type DataResult<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// Where a project's folder is on a host, or would be.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Located {
    pub path: String,
    pub state: FolderState,
}

/// Whose folder it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum FolderState {
    Missing,
    /// It is in the node's data folder.
    Own,
    /// It is the user's. The node only reads it.
    InPlace,
}

/// All calls can be repeated.
pub trait DataHost: Send + Sync + 'static {
    /// The paths that an image declares with `VOLUME`.
    fn image_volumes<'a>(&'a self, image: &'a ImageReference) -> DataResult<'a, Vec<String>>;
    /// All containers of the engine.
    fn mount_users(&self) -> DataResult<'_, Vec<MountUser>>;
    /// Those with this value of a label. The engine takes milliseconds for each that it lists.
    fn mount_users_with<'a>(&'a self, label: &'a str, value: &'a str) -> DataResult<'a, Vec<MountUser>>;
    /// As `docker run --restart` takes it; `no` also for a container that is gone.
    fn restart_policy<'a>(&'a self, container: &'a str) -> DataResult<'a, String>;
    fn set_restart_policy<'a>(&'a self, container: &'a str, policy: &'a str) -> DataResult<'a, ()>;
    /// Removes a container, also a running one, and leaves its anonymous volumes.
    fn remove_without_volumes<'a>(&'a self, container: &'a str) -> DataResult<'a, ()>;
    /// `None`: there is no such volume. Fails with [`EngineError::Host`] if the node cannot read it.
    fn files<'a>(&'a self, volume: &'a str) -> DataResult<'a, Option<Arc<dyn VolumeFiles>>>;
    /// Removes a volume of the engine, unless a container refers to it.
    fn remove_volume<'a>(&'a self, volume: &'a str) -> DataResult<'a, ()>;
    fn locate<'a>(&'a self, folder: &'a str) -> DataResult<'a, Located>;
    /// Lets a folder that is missing or in place stand for the user's `path`, or for none.
    fn link<'a>(&'a self, folder: &'a str, path: Option<&'a str>) -> DataResult<'a, ()>;
    /// Swaps the names of two folders at once. Unlike the other calls, it must not be repeated.
    fn exchange<'a>(&'a self, folder: &'a str, other: &'a str) -> DataResult<'a, ()>;
    /// What the host has at an absolute path. It may never answer, as for a share that is away.
    fn path_content<'a>(&'a self, path: &'a str) -> DataResult<'a, PathContent>;
    /// Whether the node sees the same folder at `path` as the client that has described it. See
    /// [`Checkout`](longshore_api::types::Checkout).
    fn sees<'a>(&'a self, path: &'a str, identity: &'a str) -> DataResult<'a, bool>;
}
