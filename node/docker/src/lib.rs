//! The interface to container engines and its implementations. Only this crate uses bollard.
//!
//! [`BollardEngine`] talks to a real engine, [`NoEngine`] implements `--docker none`, and
//! [`FakeEngine`] follows a script. Both the real and the fake engine pass the tests in
//! [`conformance`].
//!
//! Must never: decide policy, retry on its own, or log credentials.

mod bollard_engine;
mod build_reads;
mod builds;
mod capabilities;
mod classic_reads;
mod classify;
mod confinement;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod connection;
mod containers;
mod decompress;
mod endpoint;
mod events;
#[cfg(any(test, feature = "testing"))]
mod fake;
#[expect(missing_debug_implementations, reason = "requests and containers hold secrets")]
pub mod gateway;
mod loaded;
mod none;
mod progress;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::NodeId;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use zeroize::Zeroizing;

pub use bollard_engine::BollardEngine;
pub use build_reads::ReadCheck;
pub use builds::{BuildOrder, ContextBytes, ContextSource, Secret};
pub use confinement::Confinement;
pub use connection::Timeouts;
pub use containers::*;
pub use decompress::{Codec, Decompressor};
pub use endpoint::{EndpointError, EngineEndpoint};
pub use events::{EngineEvent, EngineListener, listen};
#[cfg(any(test, feature = "testing"))]
pub use fake::{
    Commands, ContainerCall, ContainerScript, ExecResult, FakeEngine, FakeImage, JournalEntry, JournalEvent,
    OnJournal, Program, Programs, PullCounts, PullScript, QueryCounts, WRITTEN_BYTES_MAX,
};
pub use none::NoEngine;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Version, host and features of an engine, as it reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineInfo {
    pub version: String,
    /// The API version negotiated, such as `1.41`.
    pub api_version: String,
    pub os: String,
    pub arch: String,
    pub name: String,
    /// The part of the host's processors and memory that the engine may use.
    pub cpus: u32,
    pub memory_bytes: u64,
    /// Directories on the host where the engine keeps images and containers.
    pub root_dirs: Vec<String>,
    /// OCI runtimes, such as `runc`; sorted.
    pub runtimes: Vec<String>,
    /// Such as `overlay2`.
    pub storage_driver: String,
    /// CDI devices that the engine reports, such as `nvidia.com/gpu=0`.
    pub devices: Vec<String>,
    /// `1` or `2`; empty if the engine does not report it.
    pub cgroup_version: String,
    pub confinement: Confinement,
}

/// Progress of one pull or push, summed over layers. `total_bytes` excludes layers that the engine
/// has not announced yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PullProgress {
    pub layers_total: u32,
    pub layers_done: u32,
    pub current_bytes: u64,
    pub total_bytes: u64,
    pub step: ImageStep,
}

/// What a host that needs an image is doing, or waiting for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ImageStep {
    /// This engine pulls, pushes or builds the image.
    #[default]
    Engine,
    /// That node pulls or builds it.
    Awaiting(NodeId),
    /// That node copies it from its engine to its blob store.
    Exporting(NodeId),
    /// Its layers come from that node.
    Fetching(NodeId),
    /// This engine loads it.
    Loading,
}

/// An image in the engine's local store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalImage {
    /// The engine's image id, `sha256:...`.
    pub id: String,
    /// Repository digest, `sha256:...`, if the engine knows one.
    pub digest: Option<String>,
    pub size_bytes: u64,
    /// A hash of its layers and of how it starts. Unlike the id, it is the same in the classic
    /// image store and in containerd's. `None`: the engine reports no layers.
    pub content: Option<[u8; 32]>,
    /// A hash of all its settings, such as labels and the health check. Engines differ in it.
    pub settings: [u8; 32],
    /// Of its layers, the lowest first.
    pub diff_ids: Vec<Sha256>,
}

/// Why an engine call failed. The variant tells the caller whether to retry.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EngineError {
    /// Nothing answers at the socket. Retry with backoff; the node gets no work meanwhile.
    #[error("no Docker engine at {endpoint}: {detail}; start dockerd, or pass its socket with --docker PATH")]
    Unavailable { endpoint: String, detail: String },
    #[error(
        "no permission to use the Docker engine at {endpoint}; run longshore as root or as a member of the group that owns the socket"
    )]
    Forbidden { endpoint: String },
    #[error("Docker engine {version} at {endpoint} is too old; upgrade it to 20.10 or later")]
    TooOld { endpoint: String, version: String },
    /// The image, tag or platform does not exist, or needs credentials. Do not retry.
    #[error("image {image} was not found: {detail}")]
    ImageNotFound { image: String, detail: String },
    /// The engine does not have the image. Pull it first.
    #[error("the engine has no image {image}; pull it first")]
    NoSuchImage { image: String },
    /// The registry needs credentials, or rejected those it got. Do not retry.
    #[error(
        "the registry of {image} refused access: {detail}; set credentials with `longshore login REGISTRY --username NAME`"
    )]
    Denied { image: String, detail: String },
    /// The registry did not answer. Retry with backoff.
    #[error("the registry of {image} cannot be reached: {detail}")]
    RegistryUnavailable { image: String, detail: String },
    /// The registry limits the rate of requests. Retry until the deadline: some registries count
    /// over hours.
    #[error(
        "the registry of {image} limits the rate of pulls: {detail}; `longshore login` may raise the limit"
    )]
    RateLimited { image: String, detail: String },
    /// The connection to the engine broke, which cancels the call. Retry.
    #[error("the call to the Docker engine at {endpoint} was interrupted: {detail}")]
    Interrupted { endpoint: String, detail: String },
    /// No container has this name or id. Do not retry.
    #[error("the engine has no container {container}")]
    NoSuchContainer { container: String },
    /// Another container has this name. Its labels tell who owns it.
    #[error("another container on this engine already has the name {name}")]
    NameTaken { name: String },
    /// Another process listens on a requested host port. Do not retry here; the port may be free on
    /// another node.
    #[error("a host port of container {container} is already in use: {detail}")]
    PortTaken { container: String, detail: String },
    /// The call needs a running container.
    #[error("container {container} is not running")]
    NotRunning { container: String },
    /// The call needs a stopped container.
    #[error("container {container} is running; stop it first, or use --force")]
    StillRunning { container: String },
    /// The image is for another CPU architecture or operating system. Do not retry here; another
    /// node may fit.
    #[error("image {image} does not run on this host: {detail}")]
    WrongPlatform { image: String, detail: String },
    /// The kernel does not recognise the file format. Do not retry.
    #[error("cannot execute {program}: it is for another CPU architecture, or has no `#!` line")]
    NotExecutable { program: String },
    /// The Dockerfile is invalid, or one of its steps failed. Do not retry.
    #[error("the build failed: {detail}")]
    BuildFailed { detail: String },
    /// No node has an intact copy of the build context any more. Do not retry.
    #[error(
        "the build context is gone: no node has an undamaged copy of it; repeat `longshore build` to send it again"
    )]
    ContextGone,
    /// The build context exceeds this node's limit. Do not retry here; another node may accept it.
    #[error(
        "the build context has {bytes} bytes, and this node accepts at most {limit}; exclude files in .dockerignore, raise limits.build_context on this node, or build on another node with --on"
    )]
    ContextTooLarge { bytes: u64, limit: u64 },
    /// The node that has the context does not answer, or this node has no room for it. Retry until
    /// the deadline.
    #[error("the build context is not available: {detail}")]
    ContextUnavailable { detail: String },
    /// The image is not what its listing says. Do not retry.
    #[error("image {image} cannot be used: {detail}")]
    BadImage { image: String, detail: String },
    /// No holder of the image answers, or this node has no room for it. Retry with backoff.
    #[error("image {image} cannot be fetched from the fleet: {detail}")]
    ImageUnavailable { image: String, detail: String },
    #[error("the disk of the engine is full: {detail}")]
    DiskFull { detail: String },
    /// The call first needs an answer from a Raft group, which is not available. Retry with
    /// backoff.
    #[error("cannot ask the fleet {detail}")]
    Undecided { detail: String },
    /// The policy wants all nodes to use the same digest, and the registry does not tell it. Retry
    /// until the deadline.
    #[error("the tag of {image} must be pinned to a digest, and its registry does not answer: {detail}")]
    Unpinned { image: String, detail: String },
    /// The container of a client without the permission `host` could reach this host. Do not retry.
    #[error("{reason}")]
    Confined { reason: String },
    /// The host lacks something that a container of a project needs. Do not retry.
    #[error("{reason}")]
    Host { reason: String },
    /// The policy denies the image since the operation was accepted. Do not retry.
    #[error("image {image} is {reason}")]
    Blocked { image: String, reason: String },
    /// This node runs without an engine. Do not retry here; another node may have one.
    #[error("this node runs without a Docker engine: it was started with --docker none")]
    Disabled,
    /// Any other error of the engine. Do not retry.
    #[error("the Docker engine refused the request: {detail}")]
    Refused { detail: String },
}

impl EngineError {
    /// Whether the same call may succeed later, without a change to the request.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unavailable { .. }
                | Self::RegistryUnavailable { .. }
                | Self::RateLimited { .. }
                | Self::Interrupted { .. }
                | Self::Undecided { .. }
                | Self::ContextUnavailable { .. }
                | Self::ImageUnavailable { .. }
                | Self::DiskFull { .. }
                | Self::Unpinned { .. }
        )
    }
}

/// Credentials that an engine presents to a registry, for one call.
#[derive(Clone)]
pub struct Credentials {
    pub registry: String,
    pub username: String,
    pub password: Zeroizing<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials({}, ..)", self.registry)
    }
}

/// Called with progress, at most once for each message of the engine. Must not block.
pub type OnProgress = Arc<dyn Fn(PullProgress) + Send + Sync>;

/// A Docker Engine, 20.10 or later. Dropping a returned future closes its connection, which cancels
/// the call.
pub trait ContainerEngine: Send + Sync + 'static {
    /// Returns the engine's version, host and features. Callers must not cache the result for long:
    /// another engine may take over the socket at any time.
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>>;
    /// Asks for the version of the engine's API: the cheapest request that it answers.
    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(async move { self.info().await.map(drop) })
    }
    /// Returns a handle to the same engine that pulls and pushes with these credentials.
    fn authorized(&self, credentials: Credentials) -> Arc<dyn ContainerEngine>;
    /// Returns a handle to the same engine that pulls images for this platform
    /// (`OS/ARCH[/VARIANT]`) instead of the host's.
    fn for_platform(&self, platform: String) -> Arc<dyn ContainerEngine>;
    /// Pulls an image. Idempotent.
    fn pull(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>>;
    /// Pushes a local image to the registry in its name. Idempotent. Progress counts layers only:
    /// the engine does not tell which layer its byte counts belong to.
    fn push(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>>;
    /// Builds an image from a context and tags it. Idempotent. Progress counts the steps of the
    /// Dockerfile as layers, and has no bytes.
    fn build(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>>;
    /// Adds a tag to a local image. An image that had the tag loses it. Idempotent.
    fn tag(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>>;
    /// Asks the registry for the digest that a tag has at this moment.
    fn digest_of(&self, image: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>>;
    /// Asks the registry whether an image is an index of several.
    fn has_several_platforms(&self, _: &ImageReference) -> BoxFuture<'_, Result<bool, EngineError>> {
        Box::pin(async { Ok(false) })
    }
    /// Returns the local image with this reference, if there is one.
    fn inspect_image(&self, image: &ImageReference)
    -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>>;
    /// Streams a local image as the archive of `docker save`. `platform` is a hint for an image
    /// store that has the image for several. The archive may lack the layers in `known`.
    fn save(
        &self,
        image: &ImageReference,
        platform: &Platform,
        known: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Result<ContextBytes, EngineError>>;
    /// Loads an archive that names the image by [`ImageReference::loaded_name`], or else by its
    /// tag. It may leave out the layers that [`Self::shared_layers`] counts. Idempotent.
    ///
    /// # Errors
    /// [`EngineError::BadImage`] unless the engine has unpacked exactly the layers `diff_ids`. The
    /// engine does not keep such an image.
    fn load(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>>;
    /// Counts the longest run of these first layers that one image of the engine starts with too.
    fn shared_layers(&self, diff_ids: &[Sha256]) -> BoxFuture<'_, Result<usize, EngineError>>;
    /// Removes one name of an image, and the image with its last name. Removing a digest never
    /// removes a user's tag. Idempotent.
    ///
    /// # Errors
    /// [`EngineError::Refused`] if it is the last name and a container uses the image, or if the
    /// engine would remove a tag together with the digest.
    fn remove_image(&self, image: &ImageReference) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Deletes the part of the build cache that no image uses.
    fn prune_build_cache(&self) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Creates a container from a local image without starting it. Returns its id.
    fn create(&self, container: &NewContainer) -> BoxFuture<'_, Result<String, EngineError>>;
    /// Starts a container. Idempotent.
    fn start(&self, container: &str) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Stops a container: sends its stop signal, and kills it after `grace` (by default the
    /// container's own stop timeout). With a grace of zero it only kills. Idempotent.
    fn stop(&self, container: &str, grace: Option<Duration>) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Sends a signal, by name or number, to the main process of a running container.
    fn signal(&self, container: &str, signal: &str) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Removes a container with its anonymous volumes. A running one is removed only with `force`.
    /// Idempotent: a missing container is no error.
    fn remove(&self, container: &str, force: bool) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Returns the container with this name or id, if there is one.
    fn inspect_container(&self, container: &str) -> BoxFuture<'_, Result<Option<Container>, EngineError>>;
    /// Lists all containers, including stopped ones, sorted by name.
    fn list_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>>;
    /// Lists the containers with these ids or names, and all that do not run or are unhealthy,
    /// sorted by name.
    fn list_changed_containers(
        &self,
        keys: BTreeSet<String>,
    ) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        Box::pin(async move {
            let mut containers = self.list_containers().await?;
            containers.retain(|it| it.may_have_changed(&keys));
            Ok(containers)
        })
    }
    /// Like [`Self::list_containers`], but may miss what another program has just done to a
    /// container that runs. An event then follows. The node's own engine makes this much cheaper.
    fn list_recent_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        self.list_containers()
    }
    /// Returns the resource usage of a running container.
    fn usage(&self, container: &str) -> BoxFuture<'_, Result<Usage, EngineError>>;
    /// Lists all images except intermediate ones, sorted by id.
    fn list_images(&self) -> BoxFuture<'_, Result<Vec<ListedImage>, EngineError>>;
    /// Returns the image with this id or name, if there is one. An image without a name may be an
    /// intermediate one, which [`Self::list_images`] leaves out.
    fn find_image(&self, image: &str) -> BoxFuture<'_, Result<Option<ListedImage>, EngineError>>;
    /// Lists all volumes, sorted by name.
    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<ListedVolume>, EngineError>>;
    /// Returns the volume with this name, if there is one.
    fn find_volume(&self, volume: &str) -> BoxFuture<'_, Result<Option<ListedVolume>, EngineError>>;
    /// Reports all events from this moment until the connection breaks. So it always ends with an
    /// error.
    fn watch(&self, on_changed: OnChanged) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Streams the output of a container. Ends at the end of the log or, with `follow`, when the
    /// container stops.
    fn logs(
        &self,
        container: &str,
        query: &LogQuery,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<(), EngineError>>;
    /// Runs a command in a running container and returns its exit code. Dropping the future leaves
    /// the command running: Docker has no call to stop it.
    fn exec(
        &self,
        container: &str,
        command: &ExecSpec,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>>;
    /// Connects input and output to a process until it ends, and returns its exit code. Dropping
    /// the future closes the process's input.
    fn talk(
        &self,
        container: &str,
        talk: &Talk,
        input: InputSource,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>>;
}
