//! What recovery points need of the real engine: the folders of volumes, and their containers.

use std::path::PathBuf;

use bollard::errors::Error as BollardError;
use bollard::models::{ContainerInspectResponse, Volume, VolumeCreateRequest};
use bollard::query_parameters::RemoveVolumeOptions;
use longshore_model::container::{MIRROR_LABEL, SESSION_LABEL};

use super::super::classify::Subject;
use super::super::{EngineError, VolumeUser};
use super::containers::checked;
use super::mounts::mounted;
use super::{BollardEngine, convert};

const HTTP_NOT_FOUND: u16 = 404;
const HTTP_CONFLICT: u16 = 409;

/// The folder that has the files of a volume, or why there is none.
pub(crate) type VolumeFolder = Result<PathBuf, String>;

fn folder_of(volume: Volume) -> VolumeFolder {
    match volume.driver.as_str() {
        "local" if volume.options.is_empty() => Ok(volume.mountpoint.into()),
        // Its folder exists only while the image is mounted, so it never looks empty.
        "local"
            if volume.labels.contains_key(MIRROR_LABEL)
                && let Some(device) = volume.options.get("device") =>
        {
            Ok(device.into())
        }
        "local" => Err(match volume.options.get("type") {
            Some(kind) if kind != "none" => format!("it is a mount of type {kind}"),
            _ => "it has driver options".to_owned(),
        }),
        driver => Err(format!("it belongs to the driver {driver}")),
    }
}

fn user_of(mut found: ContainerInspectResponse, volumes: &[String]) -> Option<VolumeUser> {
    let mounts = found.mounts.take().into_iter().flatten().filter_map(mounted);
    let mut mounts = mounts.filter(|mount| volumes.iter().any(|source| mount.is_of(source))).peekable();
    mounts.peek()?;
    let state = found.state.clone().unwrap_or_default();
    let image_id = found.image.clone().unwrap_or_default();
    let container = convert::container(found);
    Some(VolumeUser {
        id: container.id,
        name: container.name,
        state: container.state,
        image_id,
        pid: state.pid.and_then(|pid| u32::try_from(pid).ok()).unwrap_or(0),
        may_write: mounts.any(|mount| mount.is_writable),
    })
}

impl BollardEngine {
    /// `None`: there is no such volume.
    pub async fn volume_folder(&self, name: &str) -> Result<Option<VolumeFolder>, EngineError> {
        let connection = self.connect().await?;
        let Ok(name) = checked(name) else { return Ok(None) };
        Ok(self.query(connection.docker.inspect_volume(name)).await?.map(folder_of))
    }

    /// Returns an existing volume as it is.
    pub async fn create_volume(&self, name: &str, session: &str) -> Result<VolumeFolder, EngineError> {
        let connection = self.connect().await?;
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some("local".to_owned()),
            labels: Some([(SESSION_LABEL.to_owned(), session.to_owned())].into()),
            ..Default::default()
        };
        let create = connection.docker.create_volume(request);
        Ok(folder_of(self.request(Subject::of(name), self.limits.silence, create).await?))
    }

    /// Returns false if a container refers to the volume.
    pub async fn remove_volume(&self, name: &str) -> Result<bool, EngineError> {
        let connection = self.connect().await?;
        let Ok(name) = checked(name) else { return Ok(true) };
        let remove = async {
            match connection.docker.remove_volume(name, None::<RemoveVolumeOptions>).await {
                Err(BollardError::DockerResponseServerError { status_code: HTTP_CONFLICT, .. }) => Ok(false),
                Err(BollardError::DockerResponseServerError { status_code: HTTP_NOT_FOUND, .. }) => Ok(true),
                removed => removed.map(|()| true),
            }
        };
        self.request(Subject::of(name), self.limits.silence, remove).await
    }

    /// `volumes`: their names, or absolute paths of the host.
    pub async fn volume_users(&self, volumes: &[String]) -> Result<Vec<VolumeUser>, EngineError> {
        let mut listed = if volumes.is_empty() { Vec::new() } else { self.mount_users(None).await? };
        listed
            .retain(|user| user.mounts.iter().any(|mount| volumes.iter().any(|source| mount.is_of(source))));
        let (connection, mut users) = (self.connect().await?, Vec::new());
        for id in listed.into_iter().map(|user| user.id) {
            users.extend(self.find(&connection, &id).await?.and_then(|found| user_of(found, volumes)));
        }
        users.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(users)
    }
}
