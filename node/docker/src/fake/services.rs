//! What hosts of projects need of the fake: renaming, and details of containers.

use longshore_core::Runtime;
use longshore_model::container::MountSource;
use longshore_model::projects::Health;

use super::super::{ContainerDetails, EngineError, MountUser, Mounted, NewContainer};
use super::FakeEngine;

impl FakeEngine {
    /// Like `docker rename`.
    ///
    /// # Errors
    /// If the engine is down, the container is missing, or the name is taken.
    pub fn rename(&self, container: &str, name: &str) -> Result<(), EngineError> {
        drop(self.up()?);
        self.change(|state, _| state.containers.rename(container, name))
    }

    /// `None`: there is no such container. All containers have the same address.
    ///
    /// # Errors
    /// If the engine is down.
    pub fn details(&self, container: &str) -> Result<Option<ContainerDetails>, EngineError> {
        let state = self.up()?;
        let Ok(found) = state.containers.get(container) else { return Ok(None) };
        let is_up = found.state.is_up();
        Ok(Some(ContainerDetails {
            state: found.state,
            pid: None,
            log_file: None,
            endpoints: Default::default(),
            address: is_up.then(|| [172, 17, 0, 2].into()),
            way_back: is_up.then(Default::default),
            default_ip: None,
            bridges: Vec::new(),
            running_ms: is_up.then(|| Runtime::unix_time_ms().saturating_sub(found.started_unix_ms)),
            started_unix_ms: is_up.then_some(found.started_unix_ms),
            last_start_unix_ms: (found.run > 0).then_some(found.started_unix_ms),
            joined: found.network_owner().into_iter().map(str::to_owned).collect(),
            health_check: None,
            has_exited: found.run > u64::from(is_up),
            health: match found.health.as_deref() {
                Some("healthy") => Health::Healthy,
                Some(_) => Health::Unhealthy,
                None => Health::Unchecked,
            },
            health_limit_ms: 0,
            health_output: String::new(),
            unhealthy_ms: (is_up && found.health.as_deref() == Some("unhealthy"))
                .then(|| Runtime::unix_time_ms().saturating_sub(found.health_unix_ms)),
            exposed: Vec::new(),
            loopback_ports: Default::default(),
            udp_ports: Vec::new(),
            name_servers: Vec::new(),
        }))
    }

    /// # Errors
    /// If the engine is down.
    pub fn mount_users(&self) -> Result<Vec<MountUser>, EngineError> {
        let user = |it: &super::container::FakeContainer| {
            let NewContainer { name, spec, labels } = &it.request;
            let mut anonymous = it.anonymous.iter();
            let mounts = spec.mounts.iter().filter_map(|mount| {
                let source = match &mount.source {
                    MountSource::Host(source) | MountSource::Volume(source) => source,
                    MountSource::Anonymous => anonymous.next()?,
                };
                Some(Mounted {
                    source: source.clone(),
                    target: mount.target.clone(),
                    is_writable: !mount.read_only,
                })
            });
            MountUser {
                id: it.id.clone(),
                name: name.clone(),
                image_id: it.image.id.clone(),
                labels: spec.labels.clone().into_iter().chain(labels.clone()).collect(),
                is_up: it.state.is_up(),
                mounts: mounts.collect(),
                networks: spec.network.iter().cloned().collect(),
            }
        };
        Ok(self.up()?.containers.all().map(user).collect())
    }

    /// Like `docker system prune --volumes`, also while the engine is down.
    pub fn prune(&self) {
        self.change(|state, _| state.containers.prune());
    }

    /// Like `docker volume rm` of a named volume that no container has.
    pub fn remove_volume(&self, volume: &str) {
        self.change(|state, _| state.containers.remove_volume(volume));
    }

    /// The labels of a container, also while the engine is down. Empty: there is no such container.
    pub fn labels_of(&self, container: &str) -> std::collections::BTreeMap<String, String> {
        self.state.lock().containers.get(container).map(|it| it.labels()).unwrap_or_default()
    }

    /// When the engine last started.
    ///
    /// # Errors
    /// If the engine is down.
    pub fn started_unix_ms(&self) -> Result<u64, EngineError> {
        Ok(self.up()?.containers.started_unix_ms)
    }

    /// The containers that run, also while the engine is down: id, request, and ms since the start.
    pub fn running_requests(
        &self,
        is_meant: impl Fn(&NewContainer) -> bool,
    ) -> Vec<(String, NewContainer, u64)> {
        let (state, now_ms) = (self.state.lock(), Runtime::unix_time_ms());
        let running = state.containers.all().filter(|it| it.state.is_up() && is_meant(&it.request));
        running
            .map(|it| (it.id.clone(), it.request.clone(), now_ms.saturating_sub(it.started_unix_ms)))
            .collect()
    }
}
