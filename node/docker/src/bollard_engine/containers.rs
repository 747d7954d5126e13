//! Containers, volumes and events of the real engine.

use std::time::Duration;

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, MountType};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, EventsOptionsBuilder, InspectContainerOptions,
    KillContainerOptionsBuilder, ListVolumesOptions, LogsOptionsBuilder, RemoveContainerOptionsBuilder,
    StartContainerOptions, StopContainerOptionsBuilder, WaitContainerOptionsBuilder,
};
use futures_util::StreamExt;

use super::super::classify::{self, Subject};
use super::super::connection::Connection;
use super::super::{Changed, Container, ContainerState, EngineError, ListedVolume, NewContainer, OnChanged};
use super::time::unix_time;
use super::{BollardEngine, convert, events};

/// Docker's default stop timeout.
const DEFAULT_GRACE: Duration = Duration::from_secs(10);
/// How long to watch a program for another CPU architecture. Without an emulator it fails before
/// its first instruction.
const FOREIGN_ARCH_WATCH: Duration = Duration::from_secs(1);
/// The kernel's error for such a program.
const EXEC_FORMAT_ERROR: &str = "exec format error";

/// Checks that a name or id is valid, since it becomes part of a URL path.
pub(super) fn checked(key: &str) -> Result<&str, EngineError> {
    let is_valid = |b: u8| b.is_ascii_alphanumeric() || b".-_".contains(&b);
    match key.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric()) && key.bytes().all(is_valid) {
        true => Ok(key),
        false => Err(EngineError::NoSuchContainer { container: key.to_owned() }),
    }
}

/// The image that a container runs, and those that it mounts.
fn image_names(request: &mut ContainerCreateBody) -> Vec<&mut String> {
    let mounts = request.host_config.iter_mut().filter_map(|host| host.mounts.as_mut()).flatten();
    let mounted =
        mounts.filter(|mount| mount.typ == Some(MountType::IMAGE)).filter_map(|mount| mount.source.as_mut());
    request.image.iter_mut().chain(mounted).collect()
}

impl BollardEngine {
    pub(super) async fn create_container(&self, container: &NewContainer) -> Result<String, EngineError> {
        let connection = self.connect().await?;
        let image = container.spec.image.familiar();
        let subject = Subject { container: &container.name, image: &image };
        let mut options = CreateContainerOptionsBuilder::new().name(&container.name);
        if let Some(platform) = container.spec.more.option("platform") {
            options = options.platform(platform);
        }
        let mut request =
            convert::create_request(container).map_err(|detail| EngineError::Refused { detail })?;
        for name in image_names(&mut request) {
            let Ok(image) = name.parse() else { continue };
            if let Some(loaded) = self.loaded_as(&connection, &image).await? {
                *name = loaded.familiar();
            }
        }
        let create = connection.docker.create_container(Some(options.build()), request);
        Ok(self.request(subject, self.limits.silence, create).await?.id)
    }

    pub(super) async fn start_container(&self, key: &str) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let start = connection.docker.start_container(checked(key)?, None::<StartContainerOptions>);
        self.request(Subject::of(key), self.limits.silence, start).await?;
        self.check_platform(&connection, key).await
    }

    /// Fails if the image is for another CPU architecture and its program could not run. Docker
    /// starts such containers without an error, and with an emulator they work.
    async fn check_platform(&self, connection: &Connection, key: &str) -> Result<(), EngineError> {
        let Some(found) = self.find(connection, key).await? else { return Ok(()) };
        let image = self.query(connection.inspect_image(found.image.as_deref().unwrap_or(key))).await?;
        let Some(arch) = image.and_then(|image| image.architecture).filter(|arch| !arch.is_empty()) else {
            return Ok(());
        };
        let host = self.query(connection.version()).await?.and_then(|version| version.arch);
        let Some(host) = host.filter(|host| *host != arch) else {
            return Ok(());
        };
        self.wait_for_exit(connection, key, FOREIGN_ARCH_WATCH).await;
        let id = found.id.clone().unwrap_or_default();
        if !self.failed_to_exec(&id).await? {
            return Ok(());
        }
        let image = found.config.and_then(|config| config.image).unwrap_or_default();
        let detail = format!("it is for {arch}, and the engine's host is {host}");
        Err(EngineError::WrongPlatform { image, detail })
    }

    /// Whether a container is down or restarting, and the last line of its log is the kernel's exec
    /// error.
    async fn failed_to_exec(&self, id: &str) -> Result<bool, EngineError> {
        // The earlier connection may still be busy with the wait request.
        let connection = self.connect().await?;
        let state = self.find(&connection, id).await?.and_then(|found| found.state);
        if state.is_none_or(|state| convert::state(&state) == ContainerState::Running) {
            return Ok(false);
        }
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).tail("1").build();
        let mut lines = Box::pin(connection.docker.logs(id, Some(options)));
        let reading = async {
            let mut text = String::new();
            while let Some(Ok(line)) = lines.next().await {
                text.push_str(&String::from_utf8_lossy(line.as_ref()));
            }
            Ok(text)
        };
        Ok(self.request(Subject::of(id), self.limits.reply, reading).await?.contains(EXEC_FORMAT_ERROR))
    }

    /// Waits until a container has ended or the timeout expires.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn wait_for_exit(&self, connection: &Connection, key: &str, timeout: Duration) {
        let options = WaitContainerOptionsBuilder::new().condition("not-running").build();
        let mut ended = Box::pin(connection.docker.wait_container(key, Some(options)));
        // Ignore the result: the caller inspects the container afterwards.
        let _ = tokio::time::timeout(timeout, ended.next()).await;
    }

    pub(super) async fn stop_container(&self, key: &str, grace: Option<Duration>) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let key = checked(key)?;
        if grace == Some(Duration::ZERO) {
            // A stop sends its signal even then. A program that exits with 0 on it would look
            // completed. If the kill fails, the stop says why, or finds that nothing runs.
            let kill = Box::pin(connection.docker.kill_container(key, None));
            let _ = self.request(Subject::of(key), self.limits.silence, kill).await;
        }
        let mut options = StopContainerOptionsBuilder::new();
        let grace = match grace {
            Some(grace) => {
                // The API takes whole seconds; round up.
                let seconds = i32::try_from(grace.as_millis().div_ceil(1000)).unwrap_or(i32::MAX);
                options = options.t(seconds);
                grace
            }
            None => {
                let found = self.find(&connection, key).await?.and_then(|found| found.config);
                let own = found.and_then(|config| config.stop_timeout);
                own.and_then(|s| u64::try_from(s).ok()).map_or(DEFAULT_GRACE, Duration::from_secs)
            }
        };
        let timeout = self.limits.silence.saturating_add(grace);
        let docker = connection.docker.clone().with_timeout(timeout.saturating_add(Duration::from_secs(1)));
        self.request(Subject::of(key), timeout, docker.stop_container(key, Some(options.build()))).await
    }

    pub(super) async fn signal_container(&self, key: &str, signal: &str) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let key = checked(key)?;
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        let kill = Box::pin(connection.docker.kill_container(key, Some(options)));
        self.request(Subject::of(key), self.limits.silence, kill).await
    }

    pub(super) async fn remove_container(&self, key: &str, force: bool) -> Result<(), EngineError> {
        self.remove_with(key, force, true).await
    }

    /// `volumes`: also its anonymous volumes.
    pub async fn remove_with(&self, key: &str, force: bool, volumes: bool) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        let Ok(key) = checked(key) else { return Ok(()) };
        let options = RemoveContainerOptionsBuilder::new().v(volumes).force(force).build();
        let remove = connection.docker.remove_container(key, Some(options));
        match self.request(Subject::of(key), self.limits.silence, remove).await {
            Err(EngineError::NoSuchContainer { .. }) => Ok(()),
            Err(EngineError::Refused { detail }) if classify::is_being_removed(&detail) => {
                self.wait_for_removal(&connection, key).await
            }
            removed => removed,
        }
    }

    /// Waits for a removal that another client started.
    async fn wait_for_removal(&self, connection: &Connection, key: &str) -> Result<(), EngineError> {
        let options = WaitContainerOptionsBuilder::new().condition("removed").build();
        let mut removed = Box::pin(connection.docker.wait_container(key, Some(options)));
        let waiting = async {
            let _ = removed.next().await;
            Ok(())
        };
        self.request(Subject::of(key), self.limits.silence, waiting).await?;
        drop(removed);
        match self.find(connection, key).await? {
            None => Ok(()),
            Some(_) => Err(EngineError::Refused { detail: format!("container {key} cannot be removed") }),
        }
    }

    /// Inspects a container.
    pub(super) async fn find(
        &self,
        connection: &Connection,
        key: &str,
    ) -> Result<Option<ContainerInspectResponse>, EngineError> {
        let Ok(key) = checked(key) else { return Ok(None) };
        self.query(connection.docker.inspect_container(key, None::<InspectContainerOptions>)).await
    }

    pub(super) async fn one_container(&self, key: &str) -> Result<Option<Container>, EngineError> {
        let connection = self.connect().await?;
        Ok(self.find(&connection, key).await?.map(convert::container))
    }

    pub(super) async fn volumes(&self) -> Result<Vec<ListedVolume>, EngineError> {
        let connection = self.connect().await?;
        let listed = self.query(connection.docker.list_volumes(None::<ListVolumesOptions>)).await?;
        let listed = listed.and_then(|listed| listed.volumes).unwrap_or_default();
        let mut volumes: Vec<ListedVolume> = listed
            .into_iter()
            .map(|volume| ListedVolume { name: volume.name, driver: volume.driver })
            .collect();
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(volumes)
    }

    pub(super) async fn one_volume(&self, name: &str) -> Result<Option<ListedVolume>, EngineError> {
        let connection = self.connect().await?;
        // The name becomes part of a URL path.
        let Ok(name) = checked(name) else { return Ok(None) };
        let found = self.query(connection.docker.inspect_volume(name)).await?;
        Ok(found.map(|volume| ListedVolume { name: volume.name, driver: volume.driver }))
    }

    pub(super) async fn watch_events(&self, on_changed: OnChanged) -> Result<(), EngineError> {
        let connection = self.connect().await?;
        // The engine replies before the subscription is active, but keeps its latest events. So
        // request all events since the current time of the engine's own clock.
        let info = self.query(connection.docker.info()).await?.unwrap_or_default();
        let mut options = EventsOptionsBuilder::new();
        if let Some(since) = info.system_time.as_deref().and_then(unix_time) {
            options = options.since(&format!("{}.{:09}", since.as_secs(), since.subsec_nanos()));
        }
        let types = vec!["container", "image", "volume"];
        let options = options.filters(&[("type", types)].into_iter().collect()).build();
        on_changed(Changed::Everything);
        let mut events = Box::pin(connection.docker.events(Some(options)));
        loop {
            match events.next().await {
                Some(Ok(event)) => events::subject(event).into_iter().for_each(|changed| on_changed(changed)),
                Some(Err(error)) => return Err(self.container_error(Subject::of("events"), error)),
                None => return Err(self.interrupted("the event stream ended".to_owned())),
            }
        }
    }
}
