//! The data of projects on this host, outside their named volumes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use longshore_api::types::Checkout;
use longshore_core::Runtime;
use longshore_model::container::volume_folder;
use longshore_model::image::ImageReference;
use longshore_model::projects::PathContent;
use longshore_volumes::{RealVolume, VolumeFiles};

use super::folders::Folders;
use super::host_paths;
use crate::core::turns::Turns;
use crate::docker::{BollardEngine, EngineError, MountUser};
use crate::ports::{DataHost, HostResult, Located};

/// The real [`DataHost`].
#[derive(Debug)]
pub(super) struct LocalData {
    pub(super) engine: Option<BollardEngine>,
    pub(super) folders: Folders,
    /// By path. A share that hangs then blocks one thread, and not one for each look.
    pub(super) looking: Turns,
}

impl LocalData {
    fn engine(&self) -> Result<&BollardEngine, EngineError> {
        self.engine.as_ref().ok_or(EngineError::Disabled)
    }

    async fn with_folders<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(Folders, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        let (folders, owned) = (self.folders.clone(), name.to_owned());
        let done = Runtime::blocking(move || work(folders, &owned)).await.flatten();
        done.map_err(|error| EngineError::Host { reason: format!("cannot use {name}: {error}") })
    }
}

impl DataHost for LocalData {
    fn image_volumes<'a>(&'a self, image: &'a ImageReference) -> HostResult<'a, Vec<String>> {
        Box::pin(async move { self.engine()?.image_volumes(image).await })
    }

    fn mount_users(&self) -> HostResult<'_, Vec<MountUser>> {
        Box::pin(async move { self.engine()?.mount_users(None).await })
    }

    fn mount_users_with<'a>(&'a self, label: &'a str, value: &'a str) -> HostResult<'a, Vec<MountUser>> {
        Box::pin(async move { self.engine()?.mount_users(Some((label, value))).await })
    }

    fn restart_policy<'a>(&'a self, container: &'a str) -> HostResult<'a, String> {
        Box::pin(async move { self.engine()?.restart_policy(container).await })
    }

    fn set_restart_policy<'a>(&'a self, container: &'a str, policy: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.set_restart_policy(container, policy).await })
    }

    fn remove_without_volumes<'a>(&'a self, container: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.remove_with(container, true, false).await })
    }

    fn files<'a>(&'a self, volume: &'a str) -> HostResult<'a, Option<Arc<dyn VolumeFiles>>> {
        Box::pin(async move {
            if volume_folder(volume).is_some() {
                return self.with_folders(volume, |folders, volume| folders.open(volume)).await;
            }
            let Some(folder) = self.engine()?.volume_folder(volume).await? else { return Ok(None) };
            let open = move |_, _: &str| RealVolume::open(&folder.map_err(io::Error::other)?);
            Ok(Some(Arc::new(self.with_folders(volume, open).await?) as _))
        })
    }

    fn remove_volume<'a>(&'a self, volume: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.remove_volume(volume).await.map(drop) })
    }

    fn locate<'a>(&'a self, folder: &'a str) -> HostResult<'a, Located> {
        Box::pin(self.with_folders(folder, |folders, folder| folders.locate(folder)))
    }

    fn link<'a>(&'a self, folder: &'a str, path: Option<&'a str>) -> HostResult<'a, ()> {
        let path = path.map(str::to_owned);
        Box::pin(self.with_folders(folder, move |folders, folder| folders.link(folder, path.as_deref())))
    }

    fn exchange<'a>(&'a self, folder: &'a str, other: &'a str) -> HostResult<'a, ()> {
        let other = other.to_owned();
        Box::pin(self.with_folders(folder, move |folders, folder| folders.exchange(folder, &other)))
    }

    fn path_content<'a>(&'a self, path: &'a str) -> HostResult<'a, PathContent> {
        Box::pin(async move {
            let turn = self.looking.take(path.to_owned()).await;
            let look = move |_, path: &str| {
                let _turn = turn;
                Ok(host_paths::content(Path::new(path)))
            };
            self.with_folders(path, look).await
        })
    }

    fn sees<'a>(&'a self, path: &'a str, identity: &'a str) -> HostResult<'a, bool> {
        let identity = identity.to_owned();
        let is_same =
            move |_, path: &str| Ok(Checkout::of(Path::new(path)).is_some_and(|it| it.identity == identity));
        Box::pin(self.with_folders(path, is_same))
    }
}
