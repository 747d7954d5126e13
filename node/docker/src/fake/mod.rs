//! An in-memory engine that follows scripts: it can be slow, hang, fail, return false errors, crash
//! during a call, or lose images.
//!
//! It holds a registry's contents, local images, containers, and a journal of container starts and
//! exits. Time comes from [`Runtime`], so under a simulated runtime a pull of an hour takes no real
//! time and always runs the same way. Must never hold its lock while it calls a listener.

mod builds;
mod container;
mod containers;
mod content;
mod files;
mod lifecycle;
mod output;
mod ports;
mod pulls;
mod queries;
mod services;
mod store;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::image::ImageReference;
use longshore_model::layers::{Platform, Sha256};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use containers::{Containers, Pending};
pub use containers::{JournalEntry, JournalEvent, OnJournal};
use lifecycle::Scripts;
pub use lifecycle::{ContainerCall, ContainerScript};
pub use output::{Commands, ExecResult, Program, Programs, WRITTEN_BYTES_MAX};
pub use pulls::{FakeImage, PullCounts, PullScript};
use pulls::{find_local, list_local, local_image};
pub use queries::QueryCounts;

use super::*;

/// CPU architecture of the fake's host.
const ARCH: &str = "amd64";

struct State {
    info: EngineInfo,
    /// See [`FakeEngine::with_containerd`].
    has_containerd: bool,
    down: Option<EngineError>,
    /// Incremented when the engine goes down. Calls from an earlier epoch fail.
    epoch: u64,
    full: bool,
    frozen: bool,
    query_counts: QueryCounts,
    registry: BTreeMap<ImageReference, FakeImage>,
    /// Credentials that registries require, by registry.
    protected: BTreeMap<String, (String, String)>,
    local: BTreeMap<ImageReference, FakeImage>,
    scripts: VecDeque<PullScript>,
    default_script: PullScript,
    counts: BTreeMap<ImageReference, PullCounts>,
    containers: Containers,
    container_scripts: Scripts,
    programs: Programs,
    commands: Commands,
    watchers: BTreeMap<u64, OnChanged>,
    watcher_count: u64,
    on_journal: Option<OnJournal>,
}

impl State {
    /// Fails if the disk is full.
    fn check_disk(&self) -> Result<(), EngineError> {
        match self.full {
            true => Err(EngineError::DiskFull { detail: "no space left on device".to_owned() }),
            false => Ok(()),
        }
    }
}

/// A handle to the engine. Clones share it.
#[derive(Clone)]
pub struct FakeEngine {
    state: Arc<Mutex<State>>,
    went_down: Arc<Notify>,
    /// Notified when a container or its log changes.
    state_changed: Arc<Notify>,
    credentials: Option<Credentials>,
}

impl fmt::Debug for FakeEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        write!(f, "FakeEngine({}, {:?})", state.info.name, state.containers)
    }
}

impl FakeEngine {
    /// A running engine with an empty registry and no containers.
    pub fn new(name: &str) -> Self {
        let info = EngineInfo {
            version: "20.10.24".to_owned(),
            api_version: "1.41".to_owned(),
            os: "linux".to_owned(),
            arch: ARCH.to_owned(),
            name: name.to_owned(),
            cpus: 4,
            memory_bytes: 8 << 30,
            root_dirs: vec!["/var/lib/docker".to_owned()],
            runtimes: vec!["runc".to_owned()],
            storage_driver: "overlay2".to_owned(),
            devices: Vec::new(),
            cgroup_version: "2".to_owned(),
            confinement: Default::default(),
        };
        let state = State {
            info,
            has_containerd: false,
            down: None,
            epoch: 0,
            full: false,
            frozen: false,
            query_counts: QueryCounts::default(),
            registry: BTreeMap::new(),
            protected: BTreeMap::new(),
            local: BTreeMap::new(),
            scripts: VecDeque::new(),
            default_script: PullScript::default(),
            counts: BTreeMap::new(),
            containers: Containers::new(name),
            container_scripts: Scripts::default(),
            programs: Arc::new(|_| Program::default()),
            commands: Arc::new(output::echo),
            watchers: BTreeMap::new(),
            watcher_count: 0,
            on_journal: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            went_down: Arc::default(),
            state_changed: Arc::default(),
            credentials: None,
        }
    }

    /// Behaves like a new installation of Engine 29: it keeps images in containerd, builds with
    /// BuildKit, and words some messages differently (moby's `daemon/containerd/`).
    pub fn with_containerd(name: &str) -> Self {
        let engine = Self::new(name);
        let mut state = engine.state.lock();
        state.has_containerd = true;
        state.info.version = "29.1.3".to_owned();
        state.info.api_version = "1.52".to_owned();
        state.info.storage_driver = "overlayfs".to_owned();
        drop(state);
        engine
    }

    /// Crashes the engine: current calls are interrupted, later ones find nothing at the socket.
    /// Local images stay. As with Docker, containers keep running until the engine restarts.
    pub fn crash(&self) {
        self.fail_with(unavailable());
    }

    /// Takes the host down, with the engine and all containers. [`restart`](Self::restart) brings
    /// the engine back.
    pub fn power_loss(&self) {
        self.change(|state, _| state.containers.lose_power());
        self.crash();
    }

    /// Like [`crash`](Self::crash), but later calls fail with this error.
    pub fn fail_with(&self, error: EngineError) {
        let mut state = self.state.lock();
        state.down = Some(error);
        state.epoch += 1;
        drop(state);
        self.went_down.notify_waiters();
    }

    /// Restarts an engine that is down. As Docker does, it ends the containers that kept running
    /// without it, and starts those whose policy says so. With `always` and `on-failure` these
    /// include containers that were stopped by hand. No effect on an engine that is up.
    pub fn restart(&self) {
        self.change(|state, now_ms| {
            if state.down.take().is_some() {
                let programs = state.programs.clone();
                state.containers.engine_starts(&*programs, now_ms);
            }
        });
    }

    /// Whether the engine is down.
    pub fn is_down(&self) -> bool {
        self.state.lock().down.is_some()
    }

    /// Sets whether the disk is full. If so, pulls, loads, new containers and starts fail.
    pub fn set_disk_full(&self, full: bool) {
        self.state.lock().full = full;
    }

    /// Locks the state; fails if the engine is down.
    fn up(&self) -> Result<MutexGuard<'_, State>, EngineError> {
        let state = self.state.lock();
        match &state.down {
            Some(error) => Err(error.clone()),
            None => Ok(state),
        }
    }

    /// Changes the state and notifies all listeners. `change` gets the current time in milliseconds
    /// since 1970.
    fn change<T>(&self, change: impl FnOnce(&mut State, u64) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state, Runtime::unix_time_ms());
        let Pending { changes, entries } = state.containers.take_pending();
        let watchers: Vec<OnChanged> = state.watchers.values().cloned().collect();
        let on_journal = state.on_journal.clone();
        drop(state);
        if let Some(on_journal) = on_journal {
            entries.iter().for_each(|entry| on_journal(entry));
        }
        for change in changes {
            watchers.iter().for_each(|watcher| watcher(change.clone()));
        }
        self.state_changed.notify_waiters();
        changed
    }

    fn change_if_up<T>(
        &self,
        change: impl FnOnce(&mut State, u64) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.change(|state, now_ms| match &state.down {
            Some(error) => Err(error.clone()),
            None => change(state, now_ms),
        })
    }

    /// Waits for a future. Fails if the engine of this epoch goes down first.
    async fn unless_down<T>(
        &self,
        epoch: u64,
        wait: impl Future<Output = T> + Send,
    ) -> Result<T, EngineError> {
        let mut went_down = std::pin::pin!(self.went_down.notified());
        // Register before the check, so that a crash in between is not missed.
        went_down.as_mut().enable();
        if self.state.lock().epoch != epoch {
            return Err(interrupted());
        }
        tokio::select! {
            biased;
            () = went_down => Err(interrupted()),
            waited = wait => Ok(waited),
        }
    }

    /// Waits until `look` returns a value. Calls it again after each change.
    async fn wait_until<T: Send>(&self, mut look: impl FnMut(&State) -> Option<T> + Send) -> T {
        loop {
            let mut state_changed = std::pin::pin!(self.state_changed.notified());
            state_changed.as_mut().enable();
            if let Some(found) = look(&self.state.lock()) {
                return found;
            }
            state_changed.await;
        }
    }

    async fn watch_changes(&self, on_changed: OnChanged) -> Result<(), EngineError> {
        let (epoch, guard) = {
            let mut state = self.up()?;
            state.watcher_count += 1;
            let number = state.watcher_count;
            state.watchers.insert(number, on_changed.clone());
            (state.epoch, WatcherGuard { state: self.state.clone(), number })
        };
        on_changed(Changed::Everything);
        let ended = self.unless_down(epoch, std::future::pending()).await;
        drop(guard);
        ended
    }
}

/// Removes a watcher when dropped.
struct WatcherGuard {
    state: Arc<Mutex<State>>,
    number: u64,
}

impl Drop for WatcherGuard {
    fn drop(&mut self) {
        self.state.lock().watchers.remove(&self.number);
    }
}

fn unavailable() -> EngineError {
    EngineError::Unavailable {
        endpoint: "fake".to_owned(),
        detail: "nothing listens on the socket".to_owned(),
    }
}

fn interrupted() -> EngineError {
    EngineError::Interrupted {
        endpoint: "fake".to_owned(),
        detail: "the connection was closed before the reply was complete".to_owned(),
    }
}

impl ContainerEngine for FakeEngine {
    fn info(&self) -> BoxFuture<'_, Result<EngineInfo, EngineError>> {
        Box::pin(self.query(|state| state.info.clone()))
    }

    fn authorized(&self, credentials: Credentials) -> Arc<dyn ContainerEngine> {
        Arc::new(Self { credentials: Some(credentials), ..self.clone() })
    }

    fn for_platform(&self, _: String) -> Arc<dyn ContainerEngine> {
        Arc::new(self.clone())
    }

    fn pull(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        Box::pin(self.pull_image(image.clone(), on_progress))
    }

    fn push(
        &self,
        image: &ImageReference,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        Box::pin(self.push_image(image.clone(), on_progress))
    }

    fn build(
        &self,
        order: &BuildOrder,
        context: ContextSource,
        on_progress: OnProgress,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        Box::pin(self.build_image(order.clone(), context, on_progress))
    }

    fn tag(
        &self,
        source: &ImageReference,
        target: &ImageReference,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        let (source, target) = (source.clone(), target.clone());
        Box::pin(async move { self.tag_image(&source, target) })
    }

    fn digest_of(&self, image: &ImageReference) -> BoxFuture<'_, Result<String, EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.published(&image).map(|published| published.digest) })
    }

    fn inspect_image(
        &self,
        image: &ImageReference,
    ) -> BoxFuture<'_, Result<Option<LocalImage>, EngineError>> {
        let image = image.clone();
        Box::pin(async move { Ok(self.up()?.image(&image).map(local_image)) })
    }

    fn save(
        &self,
        image: &ImageReference,
        _: &Platform,
        known: BTreeSet<Sha256>,
    ) -> BoxFuture<'_, Result<ContextBytes, EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.save_image(&image, known) })
    }

    fn load(
        &self,
        image: &ImageReference,
        diff_ids: &[Sha256],
        archive: ContextBytes,
    ) -> BoxFuture<'_, Result<LocalImage, EngineError>> {
        Box::pin(self.load_image(image.clone(), diff_ids.to_vec(), archive))
    }

    fn shared_layers(&self, diff_ids: &[Sha256]) -> BoxFuture<'_, Result<usize, EngineError>> {
        let diff_ids = diff_ids.to_vec();
        Box::pin(self.query(move |state| state.shared_layers(&diff_ids).len()))
    }

    fn remove_image(&self, image: &ImageReference) -> BoxFuture<'_, Result<(), EngineError>> {
        let image = image.clone();
        Box::pin(async move { self.change_if_up(|state, _| state.remove_image(&image)) })
    }

    fn prune_build_cache(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        // Its builds leave no cache.
        Box::pin(self.query(|_| ()))
    }

    fn create(&self, container: &NewContainer) -> BoxFuture<'_, Result<String, EngineError>> {
        Box::pin(self.create_container(container.clone()))
    }

    fn start(&self, container: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.start_container(container.to_owned()))
    }

    fn stop(&self, container: &str, grace: Option<Duration>) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.stop_container(container.to_owned(), grace))
    }

    fn signal(&self, container: &str, signal: &str) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.signal_container(container.to_owned(), signal.to_owned()))
    }

    fn remove(&self, container: &str, force: bool) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.remove_container(container.to_owned(), force))
    }

    fn inspect_container(&self, container: &str) -> BoxFuture<'_, Result<Option<Container>, EngineError>> {
        let container = container.to_owned();
        Box::pin(self.query_one(move |state| state.containers.view(&container)))
    }

    fn list_containers(&self) -> BoxFuture<'_, Result<Vec<Container>, EngineError>> {
        Box::pin(self.query_list(|state| state.containers.views()))
    }

    fn usage(&self, container: &str) -> BoxFuture<'_, Result<Usage, EngineError>> {
        let container = container.to_owned();
        Box::pin(async move { self.query(|state| queries::usage(state, &container)).await? })
    }

    fn list_images(&self) -> BoxFuture<'_, Result<Vec<ListedImage>, EngineError>> {
        Box::pin(self.query_list(list_local))
    }

    fn find_image(&self, image: &str) -> BoxFuture<'_, Result<Option<ListedImage>, EngineError>> {
        let image = image.to_owned();
        Box::pin(self.query_one(move |state| find_local(state, &image)))
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Vec<ListedVolume>, EngineError>> {
        Box::pin(self.query_list(|state| state.containers.volumes()))
    }

    fn find_volume(&self, volume: &str) -> BoxFuture<'_, Result<Option<ListedVolume>, EngineError>> {
        let volume = volume.to_owned();
        Box::pin(self.query_one(move |state| {
            state.containers.volumes().into_iter().find(|found| found.name == volume)
        }))
    }

    fn watch(&self, on_changed: OnChanged) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.watch_changes(on_changed))
    }

    fn logs(
        &self,
        container: &str,
        query: &LogQuery,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<(), EngineError>> {
        Box::pin(self.stream_logs(container.to_owned(), query.clone(), output))
    }

    fn exec(
        &self,
        container: &str,
        command: &ExecSpec,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        Box::pin(self.run_exec(
            container.to_owned(),
            command.clone(),
            tokio::sync::mpsc::channel(1).1,
            output,
        ))
    }

    fn talk(
        &self,
        container: &str,
        talk: &Talk,
        input: InputSource,
        output: OutputSink,
    ) -> BoxFuture<'_, Result<i64, EngineError>> {
        Box::pin(self.attach(container.to_owned(), talk.clone(), input, output))
    }
}
