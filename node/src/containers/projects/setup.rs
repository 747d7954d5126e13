//! Sets up what a new container of a project needs, and turns that into options of the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};
use longshore_model::container::{
    Attachment, ContainerSpec, EnvVar, NetworkSpec, PortMapping, Protocol, SecretMount, ServiceSetup,
};
use longshore_model::operations::{BuildContext, NEXT_SUFFIX, Verdict};
use longshore_storage::BlobReader;

use super::containers::Hosted;
use super::options::{add, bind};
use super::{Hosting, LOOPBACK_LABEL, PROJECT_LABEL, RESTART_LABEL, RESTARTS, SERVICE_LABEL, VERSION_LABEL};
use crate::containers::builds::Contexts;
use crate::core::credentials::open_project_secret;
use crate::docker::Container;
use crate::docker::EngineError;
use crate::ports::{Place, proxy};

/// How often a new container looks whether its predecessor is gone.
const PREDECESSOR_POLL: Duration = Duration::from_millis(50);

fn refused(reason: String) -> EngineError {
    EngineError::Host { reason }
}

impl Hosting {
    /// The labels of a service's container.
    pub(crate) fn labels(setup: &ServiceSetup) -> BTreeMap<String, String> {
        let restart =
            RESTARTS.iter().find(|(restart, _)| *restart == setup.restart).map_or("", |(_, word)| word);
        let version = format!("{:016x}", setup.version);
        let labels = [
            (PROJECT_LABEL, &*setup.project),
            (SERVICE_LABEL, &setup.service),
            (VERSION_LABEL, &version),
            (RESTART_LABEL, restart),
            (super::ONE_OFF_LABEL, if *setup.is_one_off { "yes" } else { "" }),
        ];
        labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    pub(crate) fn contexts(&self) -> &Arc<Contexts> {
        &self.parts.builds.contexts
    }

    pub(crate) async fn archive(&self, archive: &BuildContext) -> Result<BlobReader, EngineError> {
        let found = self.parts.builds.context(archive, &(Arc::new(|_| {}) as _)).await?;
        found.ok_or_else(|| {
            refused("no node has the files of the service any more; deploy it again".to_owned())
        })
    }

    /// Creates networks, volumes, folders and secrets, and adds them to `spec`. Afterwards it
    /// contains values of secrets, and must only go to the engine.
    pub(crate) async fn set_up(
        &self,
        spec: &mut ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        let (host, _in_use) = (&self.parts.host, self.changing.read().await);
        let (project, version) = (&setup.project, setup.version);
        self.refuse_second_writer(setup).await?;
        self.check_required_paths(spec).await?;
        self.mount_folders(spec, setup).await?;
        for (number, file) in setup.files.iter().enumerate() {
            let place = Place::Files { project: project.clone(), version, number };
            bind(spec, &self.place(&place, Some(&file.archive)).await?, &file.target, true);
        }
        for (number, secret) in setup.secrets.iter().enumerate() {
            self.mount_secret(spec, &Place::Files { project: project.clone(), version, number }, secret)
                .await?;
        }
        let mounted = spec.named_volumes().into_iter().chain(setup.loose_volumes.iter().map(String::as_str));
        let mounted: Vec<String> = mounted.map(str::to_owned).collect();
        // A restore gives volumes other names, and creates them itself.
        for volume in setup.volumes.iter().filter(|volume| mounted.contains(&volume.name)) {
            host.ensure_volume(volume).await?;
        }
        for attachment in &setup.networks {
            self.ensure_network(project, &attachment.network).await?;
        }
        setup.networks.first().into_iter().for_each(|first| attach(spec, first));
        let has_network = !setup.networks.is_empty() || spec.network.as_deref() == Some("bridge");
        if has_network && host.is_rootless().await? {
            if setup.uses_names && self.services_of(&setup.project).await?.iter().any(|it| it.cache.is_some())
            {
                return Err(refused(
                    "containers of rootless Docker cannot reach the project's cache".to_owned(),
                ));
            }
            self.publish_on_loopback(spec, setup).await?;
        } else if setup.uses_names {
            add(spec, "dns", proxy::DNS_ADDRESS);
        }
        self.add_stable_names(spec, setup).await?;
        self.add_far_links(spec, setup).await?;
        self.note_use(setup);
        Ok(())
    }

    /// Replaces a network with other settings once the project's old containers have left it.
    pub(super) async fn ensure_network(
        &self,
        project: &str,
        network: &NetworkSpec,
    ) -> Result<(), EngineError> {
        let lost =
            self.parts.core.group.with_state(|state| state.targets.networks.get(&network.name).cloned());
        if let Some(lost) = lost.filter(|_| network.is_external)
            && let Err(EngineError::Host { .. }) = self.parts.host.ensure_network(project, network).await
        {
            // It belongs to no project, so none replaces it.
            return self.parts.host.ensure_network("", &NetworkSpec { is_external: false, ..lost }).await;
        }
        let mut may_be_left = !network.is_external;
        loop {
            match self.parts.host.ensure_network(project, network).await {
                Err(EngineError::Host { .. }) if may_be_left => {}
                result => return result,
            }
            let hosted = self.hosted().await?;
            let own: Vec<&Hosted> = hosted.iter().filter(|it| it.label(PROJECT_LABEL) == project).collect();
            may_be_left = self.has_released(&own).await?;
            Runtime::sleep(PREDECESSOR_POLL).await;
        }
    }

    /// False if this host has no engine that answers.
    pub(crate) async fn is_rootless(&self) -> bool {
        self.parts.host.is_rootless().await.unwrap_or(false)
    }

    /// Gives the proxy a way to the container of a rootless engine. Such a container cannot reach
    /// the proxy's DNS server either.
    async fn publish_on_loopback(
        &self,
        spec: &mut ContainerSpec,
        setup: &ServiceSetup,
    ) -> Result<(), EngineError> {
        let undecided = |error: &dyn std::fmt::Display| EngineError::Undecided {
            detail: format!("about the ports of the service: {error}"),
        };
        let name = setup.project.parse().map_err(|error| undecided(&error))?;
        let info = self.parts.router.project(&name).await.map_err(|error| undecided(&error))?;
        let services =
            info.iter().flat_map(|it| it.project.all_services()).filter(|it| it.name == setup.service);
        let ports = services.flat_map(|it| it.published.iter().map(|port| &port.target).chain(&it.exposed));
        for &port in ports.collect::<BTreeSet<_>>() {
            let ip = Some(Ipv4Addr::LOCALHOST.into());
            spec.ports.push(PortMapping { ip, host_port: None, port, protocol: Protocol::Tcp });
        }
        spec.labels.insert(LOOPBACK_LABEL.to_owned(), "yes".to_owned());
        Ok(())
    }

    /// Replaces what the engine says about a port in use by the name of the process, if it can.
    pub(crate) async fn explain_taken_port(&self, spec: &ContainerSpec, detail: String) -> String {
        let is_meant = |port: &u16| detail.split([':', ' ', '/']).any(|word| word.parse() == Ok(*port));
        let Some(port) = spec.ports.iter().filter_map(|it| it.host_port).find(is_meant) else {
            return detail;
        };
        self.parts.host.port_user(port).await.map_or(detail, |user| format!("{user} has port {port}"))
    }

    /// Keeps what a container needs from being removed before it exists.
    fn note_use(&self, setup: &ServiceSetup) {
        let mut all = self.recently_used.lock();
        let (at, in_use) =
            all.entry(setup.project.clone()).or_insert_with(|| (Instant::now(), Default::default()));
        *at = Instant::now();
        in_use.versions.insert(setup.version);
        in_use.networks.extend(setup.networks.iter().map(|it| it.network.name.clone()));
    }

    pub(super) async fn place(
        &self,
        place: &Place,
        archive: Option<&BuildContext>,
    ) -> Result<String, EngineError> {
        match (self.parts.host.find(place).await?, archive) {
            (Some(path), _) => Ok(path),
            (None, Some(archive)) => self.parts.host.create(place, Some(self.archive(archive).await?)).await,
            (None, None) => self.parts.host.create(place, None).await,
        }
    }

    fn open_secret(
        &self,
        secret: &SecretMount,
    ) -> Result<impl std::ops::Deref<Target = Vec<u8>>, EngineError> {
        let value = self
            .parts
            .core
            .group
            .with_state(|state| open_project_secret(state, &secret.name, &secret.sealed));
        value.ok_or_else(|| refused(format!("another fleet has encrypted the secret {}", secret.name)))
    }

    /// Writes the secrets of an existing container again, which a reboot has removed.
    pub(crate) async fn renew_secrets(
        &self,
        container: &Container,
        secrets: &[SecretMount],
    ) -> Result<(), EngineError> {
        let label = |name| container.labels.get(name).cloned().unwrap_or_default();
        let version = u64::from_str_radix(&label(VERSION_LABEL), 16).unwrap_or_default();
        for (number, secret) in secrets.iter().enumerate() {
            let place = Place::Files { project: label(PROJECT_LABEL), version, number };
            self.parts.host.renew_secret(&container.id, &place, secret, &self.open_secret(secret)?).await?;
        }
        Ok(())
    }

    async fn mount_secret(
        &self,
        spec: &mut ContainerSpec,
        place: &Place,
        secret: &SecretMount,
    ) -> Result<(), EngineError> {
        let value = self.open_secret(secret)?;
        let on_host = self.parts.host.confinement().await?.secret_on_host(secret, spec.more.option("userns"));
        bind(spec, &self.parts.host.write_secret(place, &on_host, &value).await?, &secret.target, true);
        if let Some(name) = secret.variable.clone() {
            let text = std::str::from_utf8(&value).ok().filter(|text| !text.contains('\0'));
            let text = text.ok_or_else(|| {
                refused(format!("the secret {} is no text, so it cannot be the variable {name}", secret.name))
            })?;
            // Files end with a line break, and passwords do not.
            spec.env.retain(|variable| variable.name != name);
            spec.env.push(EnvVar { name, value: text.trim_end_matches(['\r', '\n']).to_owned() });
        }
        Ok(())
    }

    /// Connects a created container to its other networks. Its first one is connected again for the
    /// name of the interface, which no option of a run can set.
    pub(crate) async fn connect(&self, container: &str, setup: &ServiceSetup) -> Result<(), EngineError> {
        let is_complete = setup.networks.first().is_some_and(|first| first.interface.is_none());
        for attachment in setup.networks.iter().skip(is_complete.into()) {
            self.parts.host.connect(container, attachment).await?;
        }
        Ok(())
    }

    /// Waits until the service's released containers on this host are gone: they may have its
    /// volumes, ports and name. Returns the name under which the new container can start.
    pub(crate) async fn wait_for_predecessors(
        &self,
        setup: &ServiceSetup,
        name: &str,
    ) -> Result<String, EngineError> {
        let next = format!("{name}{NEXT_SUFFIX}");
        loop {
            let hosted = self.hosted().await?;
            let is_in_the_way = |it: &&Hosted| {
                it.label(PROJECT_LABEL) == setup.project
                    && (it.label(SERVICE_LABEL) == setup.service
                        || [name, &next].contains(&&*it.container.name))
            };
            let others: Vec<&Hosted> = hosted.iter().filter(is_in_the_way).collect();
            if !self.has_released(&others).await? {
                let is_taken = others.iter().any(|other| other.container.name == name);
                return Ok(if is_taken { next } else { name.to_owned() });
            }
            Runtime::sleep(PREDECESSOR_POLL).await;
        }
    }

    async fn has_released(&self, containers: &[&Hosted]) -> Result<bool, EngineError> {
        let Some(first) = containers.first() else { return Ok(false) };
        if containers.iter().any(|it| self.withdrawn.lock().contains(&it.container.id)) {
            return Ok(true);
        }
        let origins = containers.iter().map(|it| it.origin).collect();
        let verdicts = self
            .parts
            .router
            .verdicts(first.origin.sub.operation.partition, self.parts.core.me, origins)
            .await;
        let undecided = |error| EngineError::Undecided {
            detail: format!("whether older containers may still run: {error}"),
        };
        let has_released = verdicts.map_err(undecided)?.contains(&Verdict::Remove);
        if has_released {
            (self.parts.reconcile)();
        }
        Ok(has_released)
    }
}

fn attach(spec: &mut ContainerSpec, attachment: &Attachment) {
    attachment.aliases.iter().for_each(|alias| add(spec, "network-alias", alias));
    attachment.ipv4.into_iter().for_each(|ip| add(spec, "ip", ip));
    attachment.ipv6.into_iter().for_each(|ip| add(spec, "ip6", ip));
    attachment.mac.iter().for_each(|mac| add(spec, "mac-address", mac));
}
