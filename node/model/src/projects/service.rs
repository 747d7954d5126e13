//! A service of a project, as a deploy describes it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::daily::Routine;
use crate::added::Added;
use crate::codec;
use crate::container::{ContainerSpec, MountSource, REQUIRED_PATHS_LABEL, ServiceSetup, Spot, volume_folder};
use crate::control::WholeSettings;
use crate::operations::placement::PlacementConstraints;

/// Paths that hold no data of an application, although people mount them writable.
const NO_DATA: [&str; 5] = ["/etc/localtime", "/etc/timezone", "/dev", "/proc", "/sys"];

/// One service. Its container has a [`ServiceSetup`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Service {
    pub name: String,
    pub container: ContainerSpec,
    /// With several containers, `.1`, `.2` and so on are appended.
    pub container_name: String,
    /// Its networks keep all its containers on the project's host. `None`: a release before 0.15.0
    /// has deployed it. As [`Added`] needs it, the first byte of `copies` is 0 or 1.
    pub stays_home: Added<Option<bool>, 5>,
    /// Since release 0.15.0. The first byte of `copies` is 0 or 1.
    pub ties: Added<Ties, 4>,
    /// Since release 0.17.0.
    pub walls: Added<Walls, 6>,
    /// Since release 0.18.0.
    pub routine: Added<Routine, 7>,
    /// Since release 0.19.0.
    pub web: Added<super::Web, 8>,
    pub elasticity: Added<super::Elasticity, 9>,
    /// Since release 0.21.0.
    pub tar_hook: Added<Option<TarHook>, 10>,
    /// A whole namespace answers in its place. It has no replicas, and its only secret is the
    /// password. Since release 0.22.0.
    pub cache: Added<Option<WholeSettings>, 11>,
    pub copies: Copies,
    pub places: PlacementConstraints,
    /// Services that come earlier in the project.
    pub needs: Vec<(String, Condition)>,
    /// Those of them whose namespaces or volumes its containers use.
    pub shares: Vec<String>,
    pub update: Update,
    pub published: Vec<Published>,
    /// TCP ports that other services reach by its name, besides those of its image.
    pub exposed: Vec<u16>,
}

/// A command in a service's container whose output, a tar, replaces a folder in recovery points.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TarHook {
    pub command: Vec<String>,
    pub user: Option<String>,
    /// In the container.
    pub path: String,
}

/// What `depends_on` says besides the conditions. Both name services of [`Service::needs`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ties {
    /// It also starts if these fail.
    pub optional: BTreeSet<String>,
    /// An update of these restarts its containers.
    pub restarts_with: BTreeSet<String>,
}

/// Who reaches a service through the proxy, besides the containers on its networks.
///
/// Before release 0.17.0 all projects did. The default keeps that among the projects of that time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Walls {
    /// Patterns for the names of projects.
    pub allow: Vec<String>,
    /// Otherwise it is open to all older projects.
    pub is_closed: bool,
    /// Its project is none of those.
    pub is_of_new_project: bool,
}

impl Walls {
    /// `is_new`: see [`Self::is_of_new_project`].
    pub fn admit(&self, project: &str, is_new: bool) -> bool {
        crate::access::matches_any(&self.allow, project) || !self.is_closed && !is_new
    }
}

/// How many containers a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Copies {
    Replicas(u32),
    /// One on each host.
    Global,
}

/// What a service waits for in another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// How the containers of a service are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Update {
    /// Containers at a time; 0: all.
    pub parallelism: u32,
    pub delay_ms: u64,
    /// How long a container without a health check must run.
    pub monitor_ms: u64,
    /// `None`: only if two containers cannot run side by side.
    pub stops_first: Option<bool>,
}

impl Default for Update {
    fn default() -> Self {
        Self { parallelism: 1, delay_ms: 0, monitor_ms: 10_000, stops_first: None }
    }
}

/// A TCP port that the proxies of all hosts serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Published {
    /// `None`: all addresses of a host.
    pub ip: Option<IpAddr>,
    pub port: u16,
    pub target: u16,
    pub proxy_protocol: bool,
}

/// Data that exists on one host only.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Pin {
    Volume(String),
    /// An absolute path of the host, or a relative one in the project's folder there.
    Folder(String),
}

impl Pin {
    /// For one of [`ContainerSpec::named_volumes`].
    pub fn of_volume(name: &str) -> Self {
        volume_folder(name)
            .map_or_else(|| Self::Volume(name.to_owned()), |(_, path)| Self::Folder(path.into()))
    }
}

impl std::fmt::Display for Pin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume(name) => write!(f, "volume {name}"),
            Self::Folder(path) if path.starts_with('/') => write!(f, "folder {path}"),
            Self::Folder(path) => write!(f, "folder ./{path}"),
        }
    }
}

impl Published {
    /// Whether one host cannot listen on both.
    pub fn collides_with(&self, other: &Self) -> bool {
        self.port == other.port && (self.ip.is_none() || other.ip.is_none() || self.ip == other.ip)
    }
}

/// The namespace of a service with a [`Service::cache`].
pub fn cache_name(project: &str, service: &str) -> String {
    format!("{project}.{service}").to_lowercase()
}

/// Whether an application can keep data at this path of a host.
pub fn can_have_data(path: &str) -> bool {
    !path.ends_with(".sock") && !NO_DATA.iter().any(|it| std::path::Path::new(path).starts_with(it))
}

impl Service {
    /// # Panics
    /// If the service has not passed the checks of a deploy.
    pub fn setup(&self) -> &ServiceSetup {
        self.container.service.as_deref().expect("the container of a service has a setup")
    }

    /// See [`ServiceSetup::version`].
    pub fn version(&self) -> u64 {
        self.setup().version
    }

    /// Those of its containers, and the logins of its routes.
    pub fn secrets(&self) -> impl Iterator<Item = &crate::container::SecretMount> {
        self.setup().secrets.iter().chain(self.web.routes.iter().filter_map(|it| it.logins.as_ref()))
    }

    pub fn has_replicas(&self) -> bool {
        self.copies != Copies::Replicas(0)
    }

    /// Whether it runs, or may at any time.
    pub fn needs_image(&self) -> bool {
        self.has_replicas() || self.is_on_demand()
    }

    /// The data that ties it to one host. Each container of a global service has data of its own.
    pub fn pins(&self) -> Vec<Pin> {
        longshore_core::mutant!("move-a-project-without-its-data" => return Vec::new());
        if self.copies == Copies::Global {
            return Vec::new();
        }
        let setup = self.setup();
        let is_plain = |folder: &&crate::container::FolderMount| {
            let is_stored = |spot: &Spot| matches!(spot, Spot::Folder(path) if folder.is_within(path));
            setup.data.source_of(folder).is_none() && !setup.data.stores.iter().any(|it| is_stored(&it.spot))
        };
        let own = setup.folders.iter().filter(is_plain).map(|folder| folder.path.as_str());
        let folders = self.data_paths().chain(own).map(|path| Pin::Folder(path.to_owned()));
        self.container.named_volumes().into_iter().map(Pin::of_volume).chain(folders).collect()
    }

    /// The absolute paths of the host at which it can keep data.
    pub fn data_paths(&self) -> impl Iterator<Item = &str> {
        let writable = self.container.host_paths().filter(|mount| mount.is_writable);
        writable.map(|mount| mount.path).filter(|path| can_have_data(path))
    }

    /// Whether it has data, or a folder that all containers must see if one writes to it.
    fn may_have_data(&self) -> bool {
        !self.pins().is_empty() || self.setup().data.sources.iter().any(|source| !source.is_file)
    }

    pub(super) fn is_shared_by(&self, all: &[Self]) -> bool {
        all.iter().any(|other| other.shares.contains(&self.name))
    }

    /// Whether its containers are placed on their own, and not on the project's host.
    pub fn is_spread(&self, all: &[Self]) -> bool {
        let is_free = || !self.may_have_data() && self.shares.is_empty() && !self.is_shared_by(all);
        match self.declared_copies() {
            Copies::Global => true,
            Copies::Replicas(_) if *self.stays_home == Some(true) => false,
            Copies::Replicas(count) => {
                (count > 1 || self.places != PlacementConstraints::default()) && is_free()
            }
        }
    }

    /// The memory that its containers need on one host: their reservation, or else their limit.
    pub fn memory_bytes(&self, all: &[Self]) -> u64 {
        let count = match self.copies {
            Copies::Replicas(count) if !self.is_spread(all) => count,
            Copies::Replicas(count) => count.min(1),
            Copies::Global => 1,
        };
        self.container.needed_memory_bytes().saturating_mul(count.into())
    }

    /// Whether it waits for the service with this name.
    pub fn depends_on(&self, name: &str) -> bool {
        self.needs.iter().any(|(needed, _)| needed == name)
    }

    /// Whether it is in a namespace of the container of `owner`: network, processes or IPC.
    pub fn joins(&self, owner: &Self) -> bool {
        let ContainerSpec { network, more, .. } = &self.container;
        let mut modes = [network.as_deref(), more.option("pid"), more.option("ipc")].into_iter().flatten();
        modes.any(|mode| mode.strip_prefix("container:") == Some(&owner.container_name))
    }

    /// Whether the proxies lead clients to it.
    pub fn is_served(&self) -> bool {
        !self.published.is_empty() || self.web.routes.iter().any(|it| it.redirect.is_none())
    }

    /// Whether the proxies or the engine publish a port of it.
    pub fn has_ports(&self) -> bool {
        self.is_served() || !self.container.ports.is_empty()
    }

    /// Whether a host can run only one of its containers.
    pub fn has_host_port(&self) -> bool {
        self.container.ports.iter().any(|port| port.host_port.is_some())
    }

    /// Whether an old container must have ended before its replacement starts.
    pub fn stops_first(&self, all: &[Self]) -> bool {
        longshore_core::mutant!("start-beside-the-old-writer" => return false);
        let (container, setup) = (&self.container, self.setup());
        let has_address = setup.networks.iter().any(|it| it.ipv4.or(it.ipv6).is_some() || it.mac.is_some());
        let on_host =
            container.network.as_deref().is_some_and(|it| it == "host" || it.starts_with("container:"));
        let is_forced = self.has_host_port() || has_address || on_host || self.is_shared_by(all);
        let is_alone = matches!(self.declared_copies(), Copies::Global | Copies::Replicas(1));
        let reads_only = |name: &&str| {
            let mut mounts =
                container.mounts.iter().filter(|it| it.source == MountSource::Volume((*name).into()));
            mounts.next().is_some_and(|first| first.read_only && mounts.all(|it| it.read_only))
        };
        let (stores, exclusive) = (&setup.data.stores, &setup.data.exclusive);
        let mut volumes = container.named_volumes();
        volumes.retain(|name| stores.iter().all(|store| store.volume != *name));
        volumes.extend(setup.loose_volumes.iter().map(String::as_str));
        let is_plain = |pin: &Pin| stores.iter().all(|store| Pin::of_volume(&store.volume) != *pin);
        let has_folder = self.pins().iter().any(|pin| matches!(pin, Pin::Folder(_)) && is_plain(pin));
        let mut spots = stores.iter().map(|store| &store.spot).chain(exclusive);
        let writes = !volumes.iter().all(reads_only) || has_folder || spots.any(|spot| setup.writes_to(spot));
        // A replica's successor can only get its anonymous volumes when they are free.
        let hands_over = self.copies != Copies::Replicas(1)
            && exclusive.iter().any(|spot| matches!(spot, Spot::Volume(_)));
        is_forced || hands_over || self.update.stops_first.unwrap_or(is_alone && writes)
    }
}

/// Gives each service the version that follows from its content. A service that shares something
/// with another one changes with that. Those without a setup are left alone.
pub fn set_versions(services: &mut [Service]) {
    for at in 0..services.len() {
        let (earlier, rest) = services.split_at_mut(at);
        let (service, mut bytes) = (&mut rest[0], Vec::new());
        let mut plain = service.container.clone().anonymous();
        // It only decides where a container may be created.
        plain.labels.remove(REQUIRED_PATHS_LABEL);
        let Some(setup) = plain.service.as_deref_mut() else { continue };
        (setup.version, *setup.data) = (0, setup.data.for_version());
        setup.folders.iter_mut().for_each(|folder| folder.seed = None);
        setup.files.iter_mut().for_each(|file| (file.archive.holder, file.archive.bytes) = (NodeId(0), 0));
        // The tag of the image stands for the build.
        setup.build = None;
        setup.compose = setup.compose.for_version().into();
        let shared = earlier.iter().filter(|other| service.shares.contains(&other.name));
        let shared: Vec<_> = shared.filter_map(|it| Some(it.container.service.as_ref()?.version)).collect();
        codec::encode_into(&(plain, &service.container_name, shared), &mut bytes);
        service.routine.pre_start.iter().for_each(|hook| codec::encode_into(hook, &mut bytes));
        let version = blake3::hash(&bytes).as_bytes().first_chunk().map_or(0, |it| u64::from_le_bytes(*it));
        service.container.service.iter_mut().for_each(|setup| setup.version = version);
    }
}
