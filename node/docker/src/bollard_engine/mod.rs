//! The real engine: Docker behind a unix socket, used through bollard.
//!
//! Each call opens its own [`Connection`]; only caches are kept between calls. Must never retry.

mod archives;
#[cfg(test)]
mod archives_tests;
mod buildkit;
mod builds;
mod containerd;
mod containers;
mod convert;
#[cfg(test)]
mod credentials_tests;
mod events;
mod files;
mod frames;
mod grpc;
mod images;
#[cfg(test)]
mod images_tests;
mod listings;
#[cfg(test)]
mod mocked;
mod mounts;
mod output;
mod projects;
#[cfg(test)]
mod replies_tests;
mod routing;
mod subnets;
mod talk;
mod time;
mod usage;
mod volumes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::errors::Error as BollardError;
use bollard::models::SystemInfo;
use longshore_core::{Instant, Runtime};
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use parking_lot::Mutex;

pub(super) use self::convert::create_request;
use super::classify::Subject;
use super::connection::{Connection, Timeouts, VersionCache};
use super::*;

const HTTP_NOT_FOUND: u16 = 404;

/// A Docker Engine, 20.10 or later, behind a unix socket.
#[derive(Debug, Clone)]
pub struct BollardEngine {
    socket: PathBuf,
    limits: Timeouts,
    /// Used only for images of their registry.
    credentials: Option<Credentials>,
    /// Platform of pulled images. Default: the engine's own.
    platform: Option<String>,
    transfers: TransferActivity,
    /// Data directory of a containerd that the engine did not start itself.
    containerd_root: Option<PathBuf>,
    /// Cached version replies.
    versions: VersionCache,
    networks: routing::KnownNetworks,
    layers: archives::LayerCache,
}

/// When any pull or push on this engine last made progress.
#[derive(Debug, Clone)]
struct TransferActivity(Arc<Mutex<Instant>>);

impl TransferActivity {
    fn advance(&self) {
        *self.0.lock() = Runtime::now();
    }

    fn elapsed(&self) -> Duration {
        self.0.lock().elapsed()
    }
}

impl BollardEngine {
    /// Does not connect, so the engine may start later.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self::with_limits(socket, Timeouts::default())
    }

    pub fn with_limits(socket: impl Into<PathBuf>, limits: Timeouts) -> Self {
        let transfers = TransferActivity(Arc::new(Mutex::new(Runtime::now())));
        Self {
            socket: socket.into(),
            limits,
            credentials: None,
            platform: None,
            transfers,
            containerd_root: None,
            versions: VersionCache::default(),
            networks: Default::default(),
            layers: Default::default(),
        }
    }

    /// Sets the data directory of the host's own containerd.
    pub fn with_containerd_root(self, containerd_root: &Path) -> Self {
        Self { containerd_root: Some(containerd_root.to_owned()), ..self }
    }

    async fn connect(&self) -> Result<Connection, EngineError> {
        Connection::open(&self.socket, self.limits, &self.versions).await
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// The credentials for the registry of an image, if they are known.
    fn credentials_for(&self, image: &ImageReference) -> Option<DockerCredentials> {
        let credentials = self.credentials.as_ref().filter(|known| known.registry == image.registry())?;
        Some(DockerCredentials {
            username: Some(credentials.username.clone()),
            password: Some(credentials.password.to_string()),
            serveraddress: Some(credentials.registry.clone()),
            ..DockerCredentials::default()
        })
    }

    fn endpoint(&self) -> String {
        self.socket.display().to_string()
    }

    /// Awaits a request that the engine answers at once, and classifies its failures. `None` if the
    /// engine answers 404.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn query<T>(
        &self,
        request: impl Future<Output = Result<T, BollardError>>,
    ) -> Result<Option<T>, EngineError> {
        match tokio::time::timeout(self.limits.reply, request).await {
            Ok(Ok(reply)) => Ok(Some(reply)),
            Ok(Err(BollardError::DockerResponseServerError { status_code: HTTP_NOT_FOUND, .. })) => Ok(None),
            Ok(Err(BollardError::DockerResponseServerError { message, .. })) => {
                Err(EngineError::Refused { detail: classify::shorten(&message) })
            }
            Ok(Err(error)) => Err(self.interrupted(classify::describe(&error))),
            Err(_) => Err(self.interrupted(format!("no reply within {} s", self.limits.reply.as_secs_f32()))),
        }
    }

    /// Awaits a request about a container, and classifies its failures by the engine's text. The
    /// caller sets the timeout, since a slow disk or the grace period of `stop` may delay the
    /// reply.
    #[expect(clippy::disallowed_methods, reason = "the real implementation of `ContainerEngine`")]
    async fn request<T>(
        &self,
        subject: Subject<'_>,
        timeout: Duration,
        request: impl Future<Output = Result<T, BollardError>>,
    ) -> Result<T, EngineError> {
        match tokio::time::timeout(timeout, request).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(self.container_error(subject, error)),
            Err(_) => Err(self.interrupted(format!("no reply within {} s", timeout.as_secs_f32()))),
        }
    }

    fn container_error(&self, subject: Subject<'_>, error: BollardError) -> EngineError {
        match error {
            BollardError::DockerResponseServerError { message, .. }
            | BollardError::DockerStreamError { error: message } => {
                classify::container_error(&self.endpoint(), subject, &message)
            }
            error => self.interrupted(classify::describe(&error)),
        }
    }

    fn interrupted(&self, detail: String) -> EngineError {
        EngineError::Interrupted { endpoint: self.endpoint(), detail }
    }

    async fn engine_info(&self) -> Result<EngineInfo, EngineError> {
        let connection = self.connect().await?;
        let info = self.query(connection.docker.info()).await?.unwrap_or_default();
        let version = self.query(connection.version()).await?.unwrap_or_default();
        let external = self.containerd_root.as_deref().filter(|_| uses_external_containerd(&info));
        let containerd_root = external.map(|path| path.display().to_string());
        let confinement = confinement_of(&info);
        let root_dirs = info.docker_root_dir.into_iter().chain(containerd_root).collect();
        let mut runtimes: Vec<String> = info.runtimes.unwrap_or_default().into_keys().collect();
        runtimes.sort_unstable();
        Ok(EngineInfo {
            version: version.version.unwrap_or_default(),
            api_version: connection.api_version.clone(),
            os: version.os.unwrap_or_default(),
            arch: version.arch.unwrap_or_default(),
            name: info.name.unwrap_or_default(),
            cpus: info.ncpu.and_then(|cpus| u32::try_from(cpus).ok()).unwrap_or(0),
            memory_bytes: info.mem_total.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0),
            root_dirs,
            runtimes,
            storage_driver: info.driver.unwrap_or_default(),
            devices: info.discovered_devices.into_iter().flatten().filter_map(|device| device.id).collect(),
            cgroup_version: info.cgroup_version.map_or_else(String::new, |version| version.to_string()),
            confinement,
        })
    }
}

fn confinement_of(info: &SystemInfo) -> super::Confinement {
    let options = info.security_options.as_deref().unwrap_or_default();
    super::Confinement::of(options, info.docker_root_dir.as_deref().unwrap_or_default())
}

fn has_containerd_store(info: &SystemInfo) -> bool {
    info.driver_status.iter().flatten().flatten().any(|word| word == "io.containerd.snapshotter.v1")
}

/// Whether the engine keeps images in a containerd that it did not start itself. One that it
/// started has its files and its socket under the engine's own directories.
fn uses_external_containerd(info: &SystemInfo) -> bool {
    let address = info.containerd.as_ref().and_then(|containerd| containerd.address.as_deref());
    has_containerd_store(info)
        && !address.is_some_and(|address| address.ends_with("/docker/containerd/containerd.sock"))
}

impl ContainerEngine for BollardEngine {
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>> {
        Box::pin(self.engine_info())
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        // Every connection begins with `GET /_ping`.
        Box::pin(async move { self.connect().await.map(drop) })
    }

    fn authorized(&self, credentials: Credentials) -> Arc<dyn ContainerEngine> {
        Arc::new(Self { credentials: Some(credentials), ..self.clone() })
    }

    fn for_platform(&self, platform: String) -> Arc<dyn ContainerEngine> {
        Arc::new(Self { platform: Some(platform), ..self.clone() })
    }

    fn pull(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.pull_image(&image, on_progress).await })
    }

    fn push(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.push_image(&image, on_progress).await })
    }

    fn build(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let order = order.clone();
        Box::pin(async move { self.build_image(&order, context, on_progress).await })
    }

    fn tag(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let (source, target) = (source.clone(), target.clone());
        Box::pin(async move { self.tag_image(&source, &target).await })
    }

    fn digest_of(&self, image: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.registry_digest(&image).await })
    }

    fn has_several_platforms(&self, image: &ImageReference) -> BoxFuture<'_, Result<bool, EngineError>> {
        let image = image.clone();
        Box::pin(async move { Ok(self.ask_registry(&image).await?.platforms.len() > 1) })
    }

    fn inspect_image(
        &self,
        image: &ImageReference,
    ) -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>> {
        let image = image.clone();
        Box::pin(async move {
            let connection = self.connect().await?;
            self.inspect(&connection, &image).await
        })
    }

    fn save(
        &self,
        image: &ImageReference,
        platform: &Platform,
        known: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Result<ContextBytes, EngineError>> {
        let (image, platform) = (image.clone(), platform.clone());
        Box::pin(async move { self.save_image(&image, &platform, &known).await })
    }

    fn load(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let (image, diff_ids) = (image.clone(), diff_ids.to_vec());
        Box::pin(async move { self.load_image(&image, &diff_ids, archive).await })
    }

    fn shared_layers(&self, diff_ids: &[Sha256]) -> BoxFuture<'_, Result<usize, EngineError>> {
        let diff_ids = diff_ids.to_vec();
        Box::pin(async move { self.count_shared_layers(&diff_ids).await })
    }

    fn remove_image(&self, image: &ImageReference) -> BoxFuture<'_, Result<(), EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.remove_reference(&image).await })
    }

    fn prune_build_cache(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.prune_builds())
    }

    fn create(&self, container: &NewContainer) -> BoxFuture<'_, Result<String, EngineError>> {
        let container = container.clone();
        Box::pin(async move { self.create_container(&container).await })
    }

    fn start(&self, container: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.start_container(&container).await })
    }

    fn stop(&self, container: &str, grace: Option<Duration>) -> BoxFuture<'_, Result<(), EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.stop_container(&container, grace).await })
    }

    fn signal(&self, container: &str, signal: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        let container = container.to_owned();
        let signal = signal.to_owned();
        Box::pin(async move { self.signal_container(&container, &signal).await })
    }

    fn remove(&self, container: &str, force: bool) -> BoxFuture<'_, Result<(), EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.remove_container(&container, force).await })
    }

    fn inspect_container(&self, container: &str) -> BoxFuture<'_, Result<Option<Container>, EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.one_container(&container).await })
    }

    fn list_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        Box::pin(self.containers())
    }

    fn list_changed_containers(
        &self,
        keys: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        Box::pin(self.changed_containers(keys))
    }

    fn usage(&self, container: &str) -> BoxFuture<'_, Result<Usage, EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.container_usage(&container).await })
    }

    fn list_images(&self) -> BoxFuture<'_, Result<Vec<ListedImage>, EngineError>> {
        Box::pin(self.images())
    }

    fn find_image(&self, image: &str) -> BoxFuture<'_, Result<Option<ListedImage>, EngineError>> {
        let image = image.to_owned();
        Box::pin(async move { self.one_image(&image).await })
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<ListedVolume>, EngineError>> {
        Box::pin(self.volumes())
    }

    fn find_volume(&self, volume: &str) -> BoxFuture<'_, Result<Option<ListedVolume>, EngineError>> {
        let volume = volume.to_owned();
        Box::pin(async move { self.one_volume(&volume).await })
    }

    fn watch(&self, on_changed: OnChanged) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.watch_events(on_changed))
    }

    fn logs(
        &self,
        container: &str,
        query: &LogQuery,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        let (container, query) = (container.to_owned(), query.clone());
        Box::pin(async move { self.stream_logs(&container, &query, output).await })
    }

    fn exec(
        &self,
        container: &str,
        command: &ExecSpec,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        let talk = Talk { process: Process::Command(command.clone()), terminal: None };
        let container = container.to_owned();
        Box::pin(async move { self.attach(&container, &talk, None, output).await })
    }

    fn talk(
        &self,
        container: &str,
        talk: &Talk,
        input: InputSource,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        let (container, talk) = (container.to_owned(), talk.clone());
        Box::pin(async move { self.attach(&container, &talk, Some(input), output).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The relevant part of `GET /info` from engines 29 and 20.10; see moby's `api/swagger.yaml`
    /// and `daemon/info.go`.
    #[test]
    fn external_containerd_is_recognised() {
        let newer = |address: &str| {
            let status = r#"[["driver-type","io.containerd.snapshotter.v1"]]"#;
            format!(r#"{{"DriverStatus":{status},"Containerd":{{"Address":"{address}"}}}}"#)
        };
        let older = r#"{"DriverStatus":[["Backing Filesystem","extfs"],["Supports d_type","true"]]}"#;
        for (json, expected) in [
            (newer("/run/containerd/containerd.sock"), true),
            (newer("/var/run/docker/containerd/containerd.sock"), false),
            (older.to_owned(), false),
            ("{}".to_owned(), false),
        ] {
            let info: SystemInfo = serde_json::from_str(&json).unwrap();
            assert_eq!(uses_external_containerd(&info), expected, "{json}");
        }
    }
}
