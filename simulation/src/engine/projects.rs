//! A simulated host for projects. Its proxy only remembers its routes, and it has no files.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_model::container::{Attachment, NetworkSpec, SecretMount, VolumeSpec};
use longshore_node::docker::{BoxFuture, ContainerDetails, EngineError, NewContainer, Program};
use longshore_node::ports::{HostResult, InUse, Place, ProjectHost, proxy};
use longshore_storage::BlobReader;

use super::HostEngine;

/// A container whose variable `CRASH` has this value exits at once.
pub const AT_ONCE: &str = "at-once";

/// The value of a container's variable.
pub fn variable<'a>(container: &'a NewContainer, name: &str) -> Option<&'a str> {
    container.spec.env.iter().find(|it| it.name == name).map(|it| it.value.as_str())
}

pub(super) fn program(container: &NewContainer) -> Program {
    Program { ends: (variable(container, "CRASH") == Some(AT_ONCE)).then_some(3), ..Program::default() }
}

impl HostEngine {
    /// What the proxy of the host was last told. It outlives the node, but not a loss of power.
    pub fn routes(&self) -> Option<proxy::Routes> {
        self.shared.routes.lock().clone()
    }

    /// Id, request, and ms since the start.
    pub fn running_requests(&self) -> Vec<(String, NewContainer, u64)> {
        self.shared.context.enter(|| self.shared.fake.running_requests())
    }

    /// Makes a running container exit with an error.
    pub fn crash_container(&self, id: &str) {
        self.shared.context.enter(|| self.shared.fake.exit(id, 3)).expect("the container runs");
    }

    /// The host that it belongs to.
    pub fn host(&self) -> crate::plan::HostId {
        self.shared.host
    }
}

/// The port of a host with this engine.
pub fn project_host(engine: Option<HostEngine>) -> Arc<dyn ProjectHost> {
    Arc::new(SimulatedHost(engine))
}

struct SimulatedHost(Option<HostEngine>);

impl SimulatedHost {
    /// On the engine's clock.
    fn with<T: Send + 'static>(
        &self,
        call: impl FnOnce(&super::Fake) -> Result<T, EngineError>,
    ) -> HostResult<'_, T> {
        let shared = self.0.as_ref().map(|engine| &engine.shared).ok_or(EngineError::Disabled);
        Box::pin(std::future::ready(shared.and_then(|shared| shared.context.enter(|| call(&shared.fake)))))
    }
}

impl ProjectHost for SimulatedHost {
    fn ensure_network<'a>(&'a self, _: &'a str, network: &'a NetworkSpec) -> HostResult<'a, ()> {
        self.with(|fake| {
            fake.add_network(&network.name);
            Ok(())
        })
    }

    fn ensure_volume<'a>(&'a self, _: &'a VolumeSpec) -> HostResult<'a, ()> {
        self.with(|_| Ok(()))
    }

    fn connect<'a>(&'a self, container: &'a str, _: &'a Attachment) -> HostResult<'a, ()> {
        self.with(|fake| fake.details(container).map(drop))
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> HostResult<'a, ()> {
        self.with(|fake| fake.rename(container, name))
    }

    fn details<'a>(&'a self, container: &'a str) -> HostResult<'a, Option<ContainerDetails>> {
        self.with(|fake| fake.details(container))
    }

    fn find<'a>(&'a self, _: &'a Place) -> HostResult<'a, Option<String>> {
        self.with(|_| Ok(None))
    }

    fn create<'a>(&'a self, _: &'a Place, _: Option<BlobReader>) -> HostResult<'a, String> {
        self.with(|_| Ok("/files".to_owned()))
    }

    fn write_secret<'a>(&'a self, _: &'a Place, _: &'a SecretMount, _: &'a [u8]) -> HostResult<'a, String> {
        self.with(|_| Ok("/secret".to_owned()))
    }

    fn collect<'a>(&'a self, _: &'a BTreeMap<String, InUse>) -> HostResult<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn route<'a>(
        &'a self,
        _: &'a proxy::Setup,
        routes: &'a proxy::Routes,
    ) -> BoxFuture<'a, Result<proxy::Status, String>> {
        self.0.iter().for_each(|engine| *engine.shared.routes.lock() = Some(routes.clone()));
        Box::pin(std::future::ready(Ok(proxy::Status::default())))
    }

    fn end_proxy(&self) -> BoxFuture<'_, ()> {
        self.0.iter().for_each(|engine| *engine.shared.routes.lock() = None);
        Box::pin(std::future::ready(()))
    }
}
