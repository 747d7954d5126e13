//! What the containers of the real engine have mounted, and what a take-over changes of them.

use bollard::models::{
    ContainerCreateBody, ContainerSummary, ContainerUpdateBody, MountPoint, RestartPolicy,
};
use bollard::query_parameters::{CreateContainerOptions, ListContainersOptionsBuilder};
use longshore_model::image::ImageReference;

use super::super::classify::Subject;
use super::super::{EngineError, MountUser, Mounted};
use super::BollardEngine;
use super::containers::checked;
use super::images::has_all_blobs;

/// `None`: it is in memory, or an image.
pub(super) fn mounted(mount: MountPoint) -> Option<Mounted> {
    let kind = mount.typ.map(|kind| kind.to_string()).unwrap_or_default();
    let source = match kind.as_str() {
        "volume" => mount.name?,
        "bind" => mount.source?,
        _ => return None,
    };
    Some(Mounted { source, target: mount.destination?, is_writable: mount.rw != Some(false) })
}

fn user(listed: ContainerSummary) -> Option<MountUser> {
    // A link gives a container a further name, with a slash in it.
    let names = listed.names.unwrap_or_default();
    let name = names.iter().filter_map(|name| name.strip_prefix('/')).find(|name| !name.contains('/'))?;
    let state = listed.state.map(|state| state.to_string()).unwrap_or_default();
    let networks = listed.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    Some(MountUser {
        id: listed.id?,
        name: name.to_owned(),
        image_id: listed.image_id.unwrap_or_default(),
        labels: listed.labels.unwrap_or_default().into_iter().collect(),
        is_up: ["running", "paused", "restarting"].contains(&state.as_str()),
        mounts: listed.mounts.into_iter().flatten().filter_map(mounted).collect(),
        networks: networks.into_keys().collect(),
    })
}

impl BollardEngine {
    /// Newest first, as the engine lists them. `label`: only those that have it with this value.
    pub async fn mount_users(&self, label: Option<(&str, &str)>) -> Result<Vec<MountUser>, EngineError> {
        let (connection, mut options) =
            (self.connect().await?, ListContainersOptionsBuilder::new().all(true));
        if let Some((label, value)) = label {
            options = options.filters(&[("label", vec![format!("{label}={value}")])].into_iter().collect());
        }
        let listed = self.query(connection.docker.list_containers(Some(options.build()))).await?;
        Ok(listed.into_iter().flatten().filter_map(user).collect())
    }

    pub async fn image_volumes(&self, image: &ImageReference) -> Result<Vec<String>, EngineError> {
        let connection = self.connect().await?;
        let Some((name, found)) = self.resolve(&connection, image).await? else { return Ok(Vec::new()) };
        if has_all_blobs(&found) {
            return Ok(found.config.and_then(|config| config.volumes).unwrap_or_default());
        }
        // Only a container shows the volumes of such an image. It is never started.
        let cmd = Some(vec!["longshore-probe".to_owned()]);
        let probe = ContainerCreateBody { image: Some(name.clone()), cmd, ..Default::default() };
        let create = connection.docker.create_container(None::<CreateContainerOptions>, probe);
        let subject = Subject { container: "probe", image: &name };
        let id = self.request(subject, self.limits.silence, create).await?.id;
        let found = self.find(&connection, &id).await;
        self.remove_container(&id, false).await?;
        let found = found?.ok_or_else(|| self.interrupted(format!("the new container {id} is gone")))?;
        Ok(found.config.and_then(|config| config.volumes).unwrap_or_default())
    }

    /// The mounts of a container, and its option `userns`.
    pub async fn mounts_of(&self, container: &str) -> Result<(Vec<Mounted>, Option<String>), EngineError> {
        let found = self.find(&self.connect().await?, container).await?.unwrap_or_default();
        let mounts = found.mounts.into_iter().flatten().filter_map(mounted).collect();
        Ok((mounts, found.host_config.and_then(|config| config.userns_mode)))
    }

    pub async fn restart_policy(&self, container: &str) -> Result<String, EngineError> {
        let found = self.find(&self.connect().await?, container).await?;
        let policy = found.and_then(|found| found.host_config?.restart_policy).unwrap_or_default();
        let name = policy.name.map(|name| name.to_string()).filter(|name| !name.is_empty());
        let limit = policy.maximum_retry_count.filter(|count| *count > 0).map(|count| format!(":{count}"));
        Ok(name.unwrap_or_else(|| "no".to_owned()) + &limit.unwrap_or_default())
    }

    pub async fn set_restart_policy(&self, container: &str, policy: &str) -> Result<(), EngineError> {
        let (name, limit) = policy.split_once(':').unwrap_or((policy, ""));
        let policy = RestartPolicy { name: name.parse().ok(), maximum_retry_count: limit.parse().ok() };
        let update = ContainerUpdateBody { restart_policy: Some(policy), ..Default::default() };
        let connection = self.connect().await?;
        let update = connection.docker.update_container(checked(container)?, update);
        self.request(Subject::of(container), self.limits.silence, update).await
    }
}
