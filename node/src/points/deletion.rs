//! Deletes the volumes and folders of a removed project on this host, for `down --volumes`.
//!
//! Nothing is noted for later, and each volume waits for a fresh look at the project's record. So a
//! request that arrives late cannot hit a newer project of the same name.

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

impl Points {
    pub(crate) async fn delete_at(
        self: &Arc<Self>,
        node: NodeId,
        deletion: Deletion,
    ) -> Result<Fate, Failure> {
        self.ask(node, Call::Delete(deletion)).await
    }

    /// Fails unless the project is still down after the removal of this time.
    pub(super) async fn check_still_down(&self, name: &SessionId, removed: LogTime) -> Result<(), Failure> {
        match self.router.project(name).await? {
            Some(info) if info.project.is_down() && info.project.began == removed && !info.has_job => Ok(()),
            _ => Err(Failure::lasting(format!("another command has changed {name} meanwhile"))),
        }
    }

    /// Of the user's own folder, it removes only the node's link.
    async fn remove_once_free(
        &self,
        name: &SessionId,
        removed: LogTime,
        volume: &str,
    ) -> Result<(), Failure> {
        let (host, _) = self.host()?;
        let began = Instant::now();
        loop {
            self.check_still_down(name, removed).await?;
            match host.remove(volume).await {
                // `down` does not wait for the containers that a move has left on the former host.
                Err(VolumeError::InUse(_)) if began.elapsed() < CONTAINERS_GONE_WITHIN => {
                    self.expected.look();
                    Runtime::sleep(CONTAINERS_POLL).await;
                }
                result => return Ok(result?),
            }
        }
    }

    pub(super) async fn delete_here(&self, deletion: Deletion) -> Result<Fate, Failure> {
        let Deletion { project, removed, volume, has_common_name } = deletion;
        let hosting = &self.lifecycle.hosting;
        let mut location = volume.clone();
        let mut is_link = false;
        let mut objection = None;
        if volume_folder(&volume).is_some() {
            let found = hosting.locate(&volume).await?;
            if found.state == FolderState::Missing {
                return Ok(Fate::Missing);
            }
            is_link = found.state == FolderState::InPlace;
            location = found.path;
        } else {
            let Some(found) = hosting.volume(&volume).await? else { return Ok(Fate::Missing) };
            let labels = [SESSION_LABEL, PROJECT_LABEL, COMPOSE_PROJECT_LABEL];
            let owners = Vec::from_iter(labels.iter().filter_map(|label| found.labels.get(*label)));
            // The gateway labels what a user's own Compose creates with that user's session.
            if !owners.iter().any(|owner| *owner == project.as_str()) {
                objection = match owners.last() {
                    Some(other) => Some(format!("it was created for {other}")),
                    None => has_common_name.then(|| format!("it was not created for {project}")),
                };
            }
        }
        if objection.is_none() {
            let others = hosting.other_users(project.as_str(), &location).await?;
            objection = others.first().map(|user| format!("the container {} uses it", user.name));
        }

        if let Some(removed) = removed.filter(|_| objection.is_none()) {
            self.remove_once_free(&project, removed, &volume).await?;
        }
        if is_link {
            objection = Some("it is your own".to_owned());
        }
        Ok(match objection {
            Some(why) => Fate::Kept { location, why },
            None => Fate::Deleted { location },
        })
    }
}
