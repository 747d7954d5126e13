//! A simulated host for projects. Its proxy only remembers its routes, and its files are empty.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_model::container::{Attachment, NetworkSpec, SecretMount, VolumeSpec};
use longshore_node::docker::{BoxFuture, ContainerDetails, EngineError, JournalEvent, NewContainer, Program};
use longshore_node::ports::mirrors::MirrorHost;
use longshore_node::ports::{DataHost, HostResult, InUse, Place, ProjectHost, proxy};
use longshore_storage::BlobReader;

use super::HostEngine;
use crate::observation::applications::{CRASHED, ERRING_LABEL};

/// A container whose variable `CRASH` has this value exits at once.
pub const AT_ONCE: &str = "at-once";

/// A container with this label exits with 0 at once. The value names its version.
pub const JOB_LABEL: &str = "job";

/// A container with this label listens on port 80 after this time.
pub const SERVER_LABEL: &str = "server";
pub const LISTENS_AFTER_MS: u64 = 400;

/// A container with this label listens on port 80 after as many ms as it says.
pub const START_LABEL: &str = "start-ms";

/// The value of a container's variable.
pub fn variable<'a>(container: &'a NewContainer, name: &str) -> Option<&'a str> {
    container.spec.env.iter().find(|it| it.name == name).map(|it| it.value.as_str())
}

pub(super) fn program(container: &NewContainer) -> Program {
    let completes = container.spec.labels.contains_key(JOB_LABEL).then_some(0);
    Program {
        ends: (variable(container, "CRASH") == Some(AT_ONCE)).then_some(CRASHED).or(completes),
        ..Program::default()
    }
}

impl HostEngine {
    /// Each container with a route gets ten requests a second.
    fn take_routes(&self, mut routes: proxy::Routes) -> proxy::WebStatus {
        let named = || routes.services.iter().filter(|it| !it.routes.is_empty());
        let load = |backend: &proxy::Backend| {
            let last_minute = proxy::Tally {
                requests: 600,
                errors: 60 * u32::from(self.is_erring(&backend.id)),
                micros: 0,
            };
            (
                backend.id.clone(),
                proxy::Load { in_flight: 0, total: crate::runtime::global_ns() / 100_000_000, last_minute },
            )
        };
        let containers = named()
            .flat_map(|it| it.backends.iter().chain(it.canary.iter().flat_map(|it| &it.backend)))
            .map(load)
            .collect();
        let (listens, mut last) = (named().next().is_some(), self.shared.routes.lock());
        last.iter().for_each(|last| routes.ingress.prefer(&last.ingress));
        let can_hold = last.insert(routes).ingress.float.is_some();
        proxy::WebStatus { listens, can_hold, containers, ..proxy::WebStatus::default() }
    }

    /// `None`: it does not run, or has no [`START_LABEL`].
    pub fn has_started(&self, container: &str) -> Option<bool> {
        let (_, found, running_ms) =
            self.running_with(START_LABEL).into_iter().find(|(id, ..)| id == container)?;
        Some(running_ms >= found.spec.labels.get(START_LABEL)?.parse().ok()?)
    }

    pub fn is_erring(&self, container: &str) -> bool {
        self.running_with(ERRING_LABEL).iter().any(|(id, ..)| id == container)
    }

    /// What the proxy of the host was last told. It outlives the node, but not a loss of power.
    pub fn routes(&self) -> Option<proxy::Routes> {
        self.shared.routes.lock().clone()
    }

    /// Whether it has [`Self::routes`].
    pub fn has_proxy(&self) -> bool {
        self.shared.routes.lock().is_some()
    }

    /// Id, request, and ms since the start.
    pub fn running_requests(&self) -> Vec<(String, NewContainer, u64)> {
        self.shared.context.enter(|| self.shared.fake.running_requests(|_| true))
    }

    /// Those of them to which their user has given this label.
    pub fn running_with(&self, label: &str) -> Vec<(String, NewContainer, u64)> {
        self.shared
            .context
            .enter(|| self.shared.fake.running_requests(|it| it.spec.labels.contains_key(label)))
    }

    /// The value of [`JOB_LABEL`] for each start of a container that has it.
    pub fn started_jobs(&self) -> Vec<String> {
        let starts = self.shared.fake.journal().into_iter().filter(|it| it.what == JournalEvent::Started);
        starts.filter_map(|mut it| it.labels.remove(JOB_LABEL)).collect()
    }

    /// Makes a running container exit with an error.
    pub fn crash_container(&self, id: &str) {
        self.end_container(id, CRASHED);
    }

    /// The host that it belongs to.
    pub fn host(&self) -> crate::plan::HostId {
        self.shared.host
    }
}

/// Whether a host gets an answer from a proxy at an address.
pub type Probe = Box<dyn Fn(SocketAddr) -> bool + Send + Sync>;

/// The port of a host with this engine.
pub fn project_host(engine: Option<HostEngine>, probe: Probe) -> Arc<dyn ProjectHost> {
    Arc::new(SimulatedHost(engine, probe))
}

pub(super) struct SimulatedHost(pub(super) Option<HostEngine>, Probe);

/// What a host has for projects.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Made {
    Network(String),
    Volume(String),
    Place(Place),
    HostFolder(String),
}

impl SimulatedHost {
    pub(super) fn ensure(&self, wanted: Made, must_exist: bool) -> Result<(), EngineError> {
        let mut made = self.0.as_ref().ok_or(EngineError::Disabled)?.shared.made.lock();
        if must_exist && !made.contains(&wanted) {
            return Err(EngineError::Host { reason: format!("{wanted:?} does not exist") });
        }
        made.insert(wanted);
        Ok(())
    }

    /// On the engine's clock.
    pub(super) fn with<T: Send + 'static>(
        &self,
        call: impl FnOnce(&super::Fake) -> Result<T, EngineError>,
    ) -> HostResult<'_, T> {
        let shared = self.0.as_ref().map(|engine| &engine.shared).ok_or(EngineError::Disabled);
        Box::pin(std::future::ready(shared.and_then(|shared| shared.context.enter(|| call(&shared.fake)))))
    }
}

impl ProjectHost for SimulatedHost {
    fn data(&self) -> &dyn DataHost {
        self
    }

    fn mirrors(&self) -> Option<&dyn MirrorHost> {
        self.0.as_ref().filter(|engine| engine.can_mirror()).map(|engine| engine as _)
    }

    fn ensure_network<'a>(&'a self, _: &'a str, network: &'a NetworkSpec) -> HostResult<'a, ()> {
        let made = self.ensure(Made::Network(network.name.clone()), network.is_external);
        self.with(|fake| made.map(|()| fake.add_network(&network.name)))
    }

    fn ensure_volume<'a>(&'a self, volume: &'a VolumeSpec) -> HostResult<'a, ()> {
        self.0.iter().for_each(|engine| engine.label(&volume.name, volume.labels.clone()));
        self.0
            .iter()
            .filter(|_| !volume.is_external)
            .for_each(|engine| engine.create_if_missing(&volume.name));
        self.with(|_| self.ensure(Made::Volume(volume.name.clone()), volume.is_external))
    }

    fn volume_settings<'a>(&'a self, name: &'a str) -> HostResult<'a, Option<VolumeSpec>> {
        let is_stored = self.0.as_ref().is_some_and(|engine| engine.has(name));
        let found = self.ensure(Made::Volume(name.to_owned()), !is_stored).ok();
        let labels = self.0.as_ref().map(|engine| engine.labels_of(name)).unwrap_or_default();
        self.with(|_| {
            Ok(found.map(|()| VolumeSpec { name: name.to_owned(), labels, ..VolumeSpec::default() }))
        })
    }

    fn copy_file<'a>(&'a self, container: &'a str, _: &'a SecretMount, _: &'a [u8]) -> HostResult<'a, ()> {
        self.with(|fake| fake.details(container).map(drop))
    }

    fn connect<'a>(&'a self, container: &'a str, _: &'a Attachment) -> HostResult<'a, ()> {
        self.with(|fake| fake.details(container).map(drop))
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> HostResult<'a, ()> {
        self.with(|fake| fake.rename(container, name))
    }

    fn details<'a>(&'a self, container: &'a str) -> HostResult<'a, Option<ContainerDetails>> {
        let server = self.0.as_ref().and_then(|engine| engine.server(container));
        self.with(|fake| {
            let mut details = fake.details(container)?;
            if let (Some(server), Some(details)) = (server, &mut details) {
                server.complete(details);
            }
            Ok(details)
        })
    }

    fn find<'a>(&'a self, place: &'a Place) -> HostResult<'a, Option<String>> {
        self.with(|_| Ok(self.ensure(Made::Place(place.clone()), true).ok().map(|()| "/files".to_owned())))
    }

    fn create<'a>(&'a self, place: &'a Place, _: Option<BlobReader>) -> HostResult<'a, String> {
        self.with(|_| self.ensure(Made::Place(place.clone()), false).map(|()| "/files".to_owned()))
    }

    fn write_secret<'a>(&'a self, _: &'a Place, _: &'a SecretMount, _: &'a [u8]) -> HostResult<'a, String> {
        self.with(|_| Ok("/secret".to_owned()))
    }

    fn collect<'a>(&'a self, in_use: &'a BTreeMap<String, InUse>) -> HostResult<'a, ()> {
        let stays = |made: &Made| match made {
            Made::Place(Place::Files { project, version, .. }) => {
                in_use.get(project).is_some_and(|used| used.versions.contains(version))
            }
            _ => true,
        };
        self.0.iter().for_each(|engine| engine.shared.made.lock().retain(stays));
        Box::pin(std::future::ready(Ok(())))
    }

    fn route<'a>(
        &'a self,
        _: &'a proxy::Setup,
        routes: &'a Arc<proxy::Routes>,
    ) -> BoxFuture<'a, Result<proxy::Status, String>> {
        let web = self
            .0
            .as_ref()
            .map(|engine| engine.take_routes(proxy::Routes::clone(routes)))
            .unwrap_or_default();
        Box::pin(std::future::ready(Ok(proxy::Status { web, ..proxy::Status::default() })))
    }

    fn store_certificates(&self, _: BTreeMap<String, String>) -> BoxFuture<'_, ()> {
        unreachable!("a simulated proxy needs only their hashes")
    }

    fn access_log(&self, _: proxy::LogQuery) -> BoxFuture<'_, Vec<proxy::LogLine<'static>>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn engine_start_unix_ms(&self) -> HostResult<'_, Option<u64>> {
        self.with(|fake| fake.started_unix_ms().map(Some))
    }

    fn is_rootless(&self) -> HostResult<'_, bool> {
        self.with(|_| Ok(false))
    }

    fn port_user(&self, _: u16) -> BoxFuture<'_, Option<String>> {
        Box::pin(std::future::ready(None))
    }

    /// Only servers have ports. Of other containers, the host cannot tell.
    fn listening_ports(&self, container: &str, _: &ContainerDetails) -> BoxFuture<'_, Option<Vec<u16>>> {
        let listens = self.0.as_ref().and_then(|engine| {
            if let Some(server) = engine.server(container) {
                return Some(server.listens());
            }
            if let Some(has_started) = engine.has_started(container) {
                return Some(has_started);
            }
            let (.., running_ms) =
                engine.running_with(SERVER_LABEL).into_iter().find(|(id, ..)| id == container)?;
            Some(running_ms >= LISTENS_AFTER_MS)
        });
        Box::pin(std::future::ready(listens.map(|listens| Vec::from_iter(listens.then_some(80)))))
    }

    fn proxy_answers(&self, address: SocketAddr) -> BoxFuture<'_, bool> {
        let has_proxy = self.0.as_ref().is_some_and(HostEngine::has_proxy);
        Box::pin(std::future::ready(has_proxy && self.1(address)))
    }

    fn end_proxy(&self) -> BoxFuture<'_, ()> {
        self.0.iter().for_each(|engine| *engine.shared.routes.lock() = None);
        Box::pin(std::future::ready(()))
    }
}
