//! Deletes the volumes and folders of a removed project on this host, for `down --volumes`.
//!
//! Nothing is noted for later, and each volume waits for a fresh look at the project's record. So a
//! request that arrives late cannot hit a newer project of the same name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::container::{PROJECT_LABEL, SESSION_LABEL, volume_folder};
use longshore_model::operations::SessionId;

use super::Points;
use super::calls::Call;
use super::failure::Failure;
use crate::containers::projects::COMPOSE_PROJECT_LABEL;
use crate::ports::{FolderState, VolumeError};

const CONTAINERS_GONE_WITHIN: Duration = Duration::from_secs(60);
const CONTAINERS_POLL: Duration = Duration::from_millis(250);

/// One volume that a project's record owns.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Deletion {
    pub(crate) project: SessionId,
    /// When the project was removed. `None`: the host only tells what it would do.
    pub(crate) removed: Option<LogTime>,
    pub(crate) volume: String,
    /// Others may have created a volume of this name, so its labels must name the project.
    pub(crate) has_common_name: bool,
}

/// What has become of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Fate {
    Missing,
    Deleted { location: String },
    Kept { location: String, why: String },
}

impl Deletion {
    /// Why a volume with these labels is somebody else's. `None`: it is the project's.
    fn foreign_owner(&self, labels: &BTreeMap<String, String>) -> Option<String> {
        // The gateway labels what a user's own Compose creates with that user's session. So one
        // label that names the project is enough.
        let owner_labels = [SESSION_LABEL, PROJECT_LABEL, COMPOSE_PROJECT_LABEL];
        let owners = Vec::from_iter(owner_labels.iter().filter_map(|label| labels.get(*label)));
        if owners.iter().any(|owner| *owner == self.project.as_str()) {
            return None;
        }

        // No label names the project. The message prefers the owner in Compose's own label.
        match owners.last() {
            Some(other) => Some(format!("it was created for {other}")),
            // Without labels, only a name that nobody else would choose shows the owner.
            None if self.has_common_name => Some(format!("it was not created for {}", self.project)),
            None => None,
        }
    }
}

impl Points {
    pub(crate) async fn delete_at(
        self: &Arc<Self>,
        node: NodeId,
        deletion: Deletion,
    ) -> Result<Fate, Failure> {
        self.ask(node, Call::Delete(deletion)).await
    }

    /// Fails unless the project has stayed down since the `down` at the time `removed`.
    pub(super) async fn check_still_down(&self, name: &SessionId, removed: LogTime) -> Result<(), Failure> {
        match self.router.project(name).await? {
            Some(info) if info.project.is_down() && info.project.began == removed && !info.has_job => Ok(()),
            _ => Err(Failure::lasting(format!("another command has changed {name} meanwhile"))),
        }
    }

    /// Removes a volume as soon as no container uses it. Of a user's own folder, it removes only
    /// the node's link. `removed` is the time of the project's `down`.
    async fn remove_once_free(
        &self,
        name: &SessionId,
        removed: LogTime,
        volume: &str,
    ) -> Result<(), Failure> {
        let host = self.volume_host()?;
        let began = Instant::now();
        loop {
            self.check_still_down(name, removed).await?;
            match host.remove(volume).await {
                // `down` does not wait for the containers that a move has left on the former host.
                Err(VolumeError::InUse(_)) if began.elapsed() < CONTAINERS_GONE_WITHIN => {
                    // Let this node check now which containers it should remove.
                    self.expected.look();
                    Runtime::sleep(CONTAINERS_POLL).await;
                }
                result => return Ok(result?),
            }
        }
    }

    /// Deletes a volume of this host, unless somebody else owns or uses it. In a dry run, it only
    /// returns what it would do.
    pub(super) async fn delete_here(&self, deletion: Deletion) -> Result<Fate, Failure> {
        let Deletion { project, volume, .. } = &deletion;
        let hosting = &self.lifecycle.hosting;

        let mut location = volume.clone();
        let mut is_users_folder = false;
        if volume_folder(volume).is_some() {
            let found = hosting.locate(volume).await?;
            if found.state == FolderState::Missing {
                return Ok(Fate::Missing);
            }
            is_users_folder = found.state == FolderState::InPlace;
            location = found.path;
        } else {
            let Some(found) = hosting.volume(volume).await? else { return Ok(Fate::Missing) };
            if let Some(why) = deletion.foreign_owner(&found.labels) {
                return Ok(Fate::Kept { location, why });
            }
        }

        let other_users = hosting.other_users(project.as_str(), &location).await?;
        // `removed` is `None` in a dry run. Of a user's own folder, this removes only the node's
        // link, so the folder still counts as kept below.
        if other_users.is_empty()
            && let Some(removed) = deletion.removed
        {
            self.remove_once_free(project, removed, volume).await?;
        }

        if is_users_folder {
            return Ok(Fate::Kept { location, why: "it is your own".to_owned() });
        }
        Ok(match other_users.first() {
            Some(user) => Fate::Kept { location, why: format!("the container {} uses it", user.name) },
            None => Fate::Deleted { location },
        })
    }
}
