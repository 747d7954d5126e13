//! Lets a container run beside its original, without touching what that uses.

use std::collections::BTreeSet;

use super::Copier;
use super::host_access::{has_socket, withhold_the_host};
use crate::container::{Attachment, ContainerSpec, MountSource, NetworkSpec, SESSION_LABEL, ServiceSetup};
use crate::operations::RunPlan;
use crate::operations::placement::lot;
use crate::sessions::rename_volume;

/// Options of `docker run` that a copy must not share with its original.
const ADDRESS_OPTIONS: [&str; 4] = ["ip", "ip6", "mac-address", "network-alias"];
/// Options that need a network.
const NETWORK_OPTIONS: [&str; 4] = ["link", "link-local-ip", "publish-all", "expose"];
/// Reverse proxies that watch the engine send clients to containers with such labels.
const ROUTING_LABELS: [&str; 2] = ["traefik.", "caddy"];

impl Copier<'_> {
    /// Whether the copy of a container must not start, because it could act on the original.
    /// A test starts it without its sockets.
    pub fn leaves_out(&self, container: &ContainerSpec) -> bool {
        !self.is_test && has_socket(container)
    }

    /// For a run that no project will look after. Its volumes keep their given names.
    /// `siblings`: the names of all containers in its point.
    pub fn plain_run(&self, plan: &mut RunPlan, siblings: &BTreeSet<String>) {
        plan.spec.name = Some(self.container_name(plan.name()));
        let container = &mut plan.spec.container;
        self.isolate(container);
        container.more.options.remove("volumes-from");
        self.refer_to_copies(container, siblings);

        match &mut container.service {
            // In the project's networks, it would answer to the name of its original.
            Some(setup) => {
                setup.project = self.container_name(&setup.project);
                if !setup.networks.is_empty() {
                    container.network = None;
                }
                setup.networks.clear();
                setup.uses_names = false;
            }
            None => plan.stopped = false,
        }
        plan.stopped |= self.leaves_out(container);

        // On a network that it shares with the originals, their names must lead to the copies.
        let has_names = |network: &str| {
            !["bridge", "host", "none", "default"].contains(&network) && !network.contains(':')
        };
        if container.network.as_deref().is_some_and(has_names) && siblings.len() > 1 {
            let links = siblings.iter().map(|name| format!("{}:{name}", self.container_name(name)));
            container.more.options.entry("link".to_owned()).or_default().extend(links);
        }
        if self.is_test {
            container.more.options.retain(|name, _| !NETWORK_OPTIONS.contains(&name.as_str()));
            container.network = Some("none".to_owned());
        }
    }

    /// For a container of a project. `siblings`: the names of all its containers.
    pub(super) fn service_container(&self, container: &mut ContainerSpec, siblings: &BTreeSet<String>) {
        for volume in Vec::from_iter(container.named_volumes().into_iter().map(str::to_owned)) {
            rename_volume(container, &volume, &self.resource_name(&volume));
        }
        self.isolate(container);
        self.refer_to_copies(container, siblings);
        container.labels.insert("com.docker.compose.project".to_owned(), self.copy.to_string());

        let Some(setup) = container.service.as_deref_mut() else { return };
        setup.project = self.copy.to_string();
        setup.uses_names &= !self.is_test;
        for keys in [&mut setup.compose.0.network_keys, &mut setup.compose.0.volume_keys] {
            *keys = keys.iter().map(|(name, key)| (self.resource_name(name), key.clone())).collect();
        }

        let mode = container.network.as_deref().unwrap_or_default();
        if mode != "none" && !mode.starts_with("container:") {
            self.use_own_networks(setup);
            container.network = setup.networks.first().map(|first| first.network.name.clone());
        }
    }

    fn isolate(&self, container: &mut ContainerSpec) {
        container.labels.entry(SESSION_LABEL.to_owned()).and_modify(|name| *name = self.copy.to_string());
        container.labels.retain(|name, _| !ROUTING_LABELS.iter().any(|prefix| name.starts_with(prefix)));
        container.more.options.retain(|name, _| !ADDRESS_OPTIONS.contains(&name.as_str()));
        container.ports.retain(|_| !self.is_test);
        container.ports.iter_mut().for_each(|port| port.host_port = None);

        if self.is_test {
            withhold_the_host(container);
        }
        self.replace_shared_volumes(container);
        self.replace_disposable_paths(container);
        make_paths_read_only(container);
        for source in container.service.iter_mut().flat_map(|setup| &mut setup.data.sources) {
            source.in_place = None;
        }
    }

    /// No point has a shared volume, such as one on NFS. A container that could write to it gets an
    /// empty local one.
    fn replace_shared_volumes(&self, container: &mut ContainerSpec) {
        let Some(mut setup) = container.service.take() else { return };
        for volume in &mut setup.loose_volumes {
            let source = MountSource::Volume(volume.clone());
            let is_writable = container.mounts.iter().any(|mount| mount.source == source && !mount.read_only);
            if is_writable || container.more.volumes.contains(volume) {
                let own = self.resource_name(volume);
                rename_volume(container, volume, &own);
                *volume = own;
            }
        }
        // The driver's options of any other volume would lead to the original's data.
        setup.volumes.retain(|volume| setup.loose_volumes.contains(&volume.name));
        container.service = Some(setup);
    }

    /// A writable path with `backup: false` begins empty, as it does on another host.
    fn replace_disposable_paths(&self, container: &mut ContainerSpec) {
        let Some(setup) = container.service.as_deref_mut() else { return };
        for path in &setup.data.0.unsaved {
            let volume = self.resource_name(&format!("path-{:016x}", lot(&[path.as_bytes()])));
            let source = MountSource::Host(path.clone());

            for mount in container.mounts.iter_mut().filter(|it| it.source == source && !it.read_only) {
                mount.source = MountSource::Volume(volume.clone());
                setup.loose_volumes.push(volume.clone());
            }
            for text in container.more.options.get_mut("volume").into_iter().flatten() {
                let Some((target, modes)) =
                    text.strip_prefix(&format!("{path}:")).and_then(|it| it.rsplit_once(':'))
                else {
                    continue;
                };
                if modes.split(',').all(|mode| mode != "ro") {
                    *text = format!("{volume}:{target}:rw");
                    setup.loose_volumes.push(volume.clone());
                }
            }
        }
    }

    /// Namespaces, volumes and links of other containers: those of a sibling become its copy's, and
    /// all others go.
    fn refer_to_copies(&self, container: &mut ContainerSpec, siblings: &BTreeSet<String>) {
        let copy_of = |reference: &str| {
            let (name, rest) = reference.split_at(reference.find(':').unwrap_or(reference.len()));
            siblings.contains(name).then(|| self.container_name(name) + rest)
        };
        let link_of = |link: &String| {
            let with_alias = if link.contains(':') { link.clone() } else { format!("{link}:{link}") };
            copy_of(&with_alias).unwrap_or(with_alias)
        };
        let mode_of = |mode: &str| match mode.strip_prefix("container:") {
            Some(owner) => copy_of(owner).map(|copy| format!("container:{copy}")),
            None => Some(mode.to_owned()),
        };

        container.network = container.network.as_deref().and_then(mode_of);
        container.more.options.retain(|option, values| {
            *values = match option.as_str() {
                "pid" | "ipc" => values.iter().filter_map(|mode| mode_of(mode)).collect(),
                "volumes-from" => values.iter().filter_map(|it| copy_of(it)).collect(),
                // A link can also name a service, which the copy's own network resolves.
                "link" => values.iter().map(link_of).collect(),
                _ => return true,
            };
            !values.is_empty()
        });
    }

    /// Also in place of the host's network and of external ones, where production answers. Fixed
    /// addresses go, since the subnets of one engine cannot overlap.
    fn use_own_networks(&self, setup: &mut ServiceSetup) {
        if setup.networks.is_empty() {
            let network = NetworkSpec { name: "host".to_owned(), ..NetworkSpec::default() };
            setup.networks.push(Attachment { network, ..Attachment::default() });
        }
        for attachment in &mut setup.networks {
            let network = NetworkSpec {
                name: self.resource_name(&attachment.network.name),
                is_internal: attachment.network.is_internal || self.is_test,
                ..NetworkSpec::default()
            };
            *attachment = Attachment { network, ipv4: None, ipv6: None, mac: None, ..attachment.clone() };
        }
    }
}

fn make_paths_read_only(container: &mut ContainerSpec) {
    for mount in container.mounts.iter_mut().filter(|mount| matches!(mount.source, MountSource::Host(_))) {
        mount.read_only = true;
    }

    let options = &mut container.more.options;
    for text in options.get_mut("volume").into_iter().flatten().filter(|text| text.starts_with('/')) {
        if let Some((paths, modes)) = text.rsplit_once(':') {
            let others = modes.split(',').filter(|mode| !["ro", "rw"].contains(mode));
            *text = format!("{paths}:{}", Vec::from_iter(others.chain(["ro"])).join(","));
        }
    }
    for text in options.get_mut("mount").into_iter().flatten() {
        // The options of a driver can name any path or server.
        let lower = text.to_ascii_lowercase();
        if lower.contains("type=bind") || lower.contains("volume-opt") {
            text.push_str(",readonly=true");
        }
    }
}
