//! The data of projects on a simulated host. It has anonymous volumes, but no Compose and no folder
//! of a user.

use std::sync::Arc;

use longshore_model::container::volume_folder;
use longshore_model::image::ImageReference;
use longshore_model::projects::PathContent;
use longshore_node::docker::{ContainerEngine, EngineError, MountUser};
use longshore_node::ports::{DataHost, FolderState, HostResult, Located, Place, VolumeError, VolumeHost};
use longshore_volumes::VolumeFiles;

use super::HostEngine;
use super::projects::{Made, SimulatedHost};

impl HostEngine {
    /// Gives the host a folder with files at this absolute path.
    pub(crate) fn add_host_folder(&self, path: &str) {
        self.shared.made.lock().insert(Made::HostFolder(path.to_owned()));
    }
}

impl SimulatedHost {
    fn engine(&self) -> Result<&HostEngine, EngineError> {
        self.0.as_ref().ok_or(EngineError::Disabled)
    }

    fn unsimulated(&self, what: &str) -> HostResult<'_, ()> {
        self.with(|_| Err(EngineError::Host { reason: format!("a simulated host has no {what}") }))
    }
}

impl DataHost for SimulatedHost {
    fn image_volumes<'a>(&'a self, _: &'a ImageReference) -> HostResult<'a, Vec<String>> {
        self.with(|_| Ok(Vec::new()))
    }

    fn mount_users(&self) -> HostResult<'_, Vec<MountUser>> {
        self.with(|fake| fake.mount_users())
    }

    fn mount_users_with<'a>(&'a self, label: &'a str, value: &'a str) -> HostResult<'a, Vec<MountUser>> {
        let all = self.mount_users();
        Box::pin(async move { Ok(all.await?.into_iter().filter(|it| it.label(label) == value).collect()) })
    }

    fn restart_policy<'a>(&'a self, _: &'a str) -> HostResult<'a, String> {
        self.with(|_| Ok("no".to_owned()))
    }

    fn set_restart_policy<'a>(&'a self, _: &'a str, _: &'a str) -> HostResult<'a, ()> {
        self.unsimulated("containers of Compose")
    }

    fn remove_without_volumes<'a>(&'a self, container: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move { self.engine()?.shared.fake.remove(container, true).await })
    }

    fn files<'a>(&'a self, volume: &'a str) -> HostResult<'a, Option<Arc<dyn VolumeFiles>>> {
        self.with(|_| {
            let engine = self.engine()?;
            let files = engine.has(volume).then(|| engine.open_files(volume));
            files.transpose().map_err(|reason| EngineError::Host { reason })
        })
    }

    fn remove_volume<'a>(&'a self, volume: &'a str) -> HostResult<'a, ()> {
        Box::pin(async move {
            match VolumeHost::remove(self.engine()?, volume).await {
                Err(VolumeError::Engine(error)) => Err(error),
                _ => Ok(()),
            }
        })
    }

    fn locate<'a>(&'a self, folder: &'a str) -> HostResult<'a, Located> {
        let (project, path) = volume_folder(folder).unwrap_or_default();
        let made = self.ensure(Made::Place(Place::Data { project: project.into(), path: path.into() }), true);
        let state = if made.is_ok() { FolderState::Own } else { FolderState::Missing };
        self.with(|_| Ok(Located { path: format!("/{folder}"), state }))
    }

    fn link<'a>(&'a self, _: &'a str, path: Option<&'a str>) -> HostResult<'a, ()> {
        if path.is_some() { self.unsimulated("folders of users") } else { self.with(|_| Ok(())) }
    }

    fn exchange<'a>(&'a self, _: &'a str, _: &'a str) -> HostResult<'a, ()> {
        self.unsimulated("folders of users")
    }

    fn path_content<'a>(&'a self, path: &'a str) -> HostResult<'a, PathContent> {
        let exists = self.ensure(Made::HostFolder(path.to_owned()), true).is_ok();
        self.with(|_| Ok(if exists { PathContent::FilledFolder } else { PathContent::Missing }))
    }

    fn sees<'a>(&'a self, _: &'a str, _: &'a str) -> HostResult<'a, bool> {
        self.with(|_| Ok(false))
    }
}
