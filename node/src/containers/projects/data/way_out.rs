//! What a host does when a project's data returns to Compose, or is deleted.

use longshore_api::command::PLACEHOLDER_LABEL;
use longshore_model::container::{Owner, VolumeSpec};
use longshore_model::operations::Origin;
use longshore_model::projects::Service;

use super::Hosting;
use super::ledger::Slot;
use super::strangers::COMPOSE_PROJECT_LABEL;
use crate::containers::projects::PROJECT_LABEL;
use crate::docker::{EngineError, MountUser};
use crate::ports::FolderState;

impl Hosting {
    /// `None`: the engine has no such volume.
    pub(crate) async fn volume(&self, name: &str) -> Result<Option<VolumeSpec>, EngineError> {
        self.parts.host.volume_settings(name).await
    }

    /// The containers outside a project that mount a volume or a path, also stopped ones.
    pub(crate) async fn other_users(
        &self,
        project: &str,
        source: &str,
    ) -> Result<Vec<MountUser>, EngineError> {
        let mut users = self.data_host().mount_users().await?;
        users.retain(|user| {
            let is_own = self.is_of_the_fleet(user) && user.label(PROJECT_LABEL) == project;
            !is_own && user.mounts.iter().any(|mount| mount.is_of(source))
        });
        Ok(users)
    }

    /// The containers that Compose has made for a project of this name.
    pub(crate) async fn containers_of_compose(&self, project: &str) -> Result<Vec<MountUser>, EngineError> {
        let mut users = self.data_host().mount_users_with(COMPOSE_PROJECT_LABEL, project).await?;
        users
            .retain(|it| Origin::made_by(&it.labels).is_none() && !it.labels.contains_key(PLACEHOLDER_LABEL));
        Ok(users)
    }

    /// Creates a volume with the labels by which Compose knows it, if these services name it.
    pub(crate) async fn create_for_compose(
        &self,
        name: &str,
        services: &[Service],
    ) -> Result<(), EngineError> {
        let Some(service) = services.iter().find(|it| it.setup().compose.volume_keys.contains_key(name))
        else {
            return Ok(());
        };
        let volumes = Self::volumes_as_compose(service.setup(), &Owner::of(&service.container));
        match volumes.iter().find(|volume| volume.name == name) {
            Some(volume) => self.parts.host.ensure_volume(volume).await,
            None => Ok(()),
        }
    }

    /// Lets a project's folder stand for the user's `path`. If the node has files of its own under
    /// that name, they get the name `spare`, which must be free.
    pub(crate) async fn use_in_place(
        &self,
        folder: &str,
        path: &str,
        spare: &str,
    ) -> Result<(), EngineError> {
        let host = self.data_host();
        if host.locate(folder).await?.state != FolderState::Own {
            return host.link(folder, Some(path)).await;
        }
        host.link(spare, Some(path)).await?;
        host.exchange(folder, spare).await
    }

    /// Gives the next containers of a service these anonymous volumes, by their targets.
    pub(crate) async fn note_slot(
        &self,
        project: &str,
        service: &str,
        slot: Slot,
    ) -> Result<(), EngineError> {
        let _turn = self.turn(project).await;
        let mut ledger = self.ledger(project).await;
        ledger.slots.insert(service.to_owned(), vec![slot]);
        self.save_ledger(project, &ledger).await
    }
}
