//! A service of a project, as a deploy describes it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use super::daily::Routine;
use crate::added::Added;
use crate::codec;
use crate::container::{
    ContainerSpec, FolderMount, MountSource, REQUIRED_PATHS_LABEL, SecretMount, ServiceSetup, Spot,
    volume_folder,
};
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
    /// The options of its `depends_on`. Since release 0.15.0.
    pub ties: Added<Ties, 4>,
    /// Which other projects may reach it. Since release 0.17.0.
    pub walls: Added<Walls, 6>,
    /// Its schedules, `pre_start` hooks and automatic updates. Since release 0.18.0.
    pub routine: Added<Routine, 7>,
    /// Its HTTP routes and canary. Since release 0.19.0, like its scaling policy in `elasticity`.
    pub web: Added<super::Web, 8>,
    pub elasticity: Added<super::Elasticity, 9>,
    /// Since release 0.21.0.
    pub tar_hook: Added<Option<TarHook>, 10>,
    /// A namespace of the fleet's cache answers in place of this service. The service then has no
    /// replicas, and its only secret is the password. Since release 0.22.0.
    pub cache: Added<Option<WholeSettings>, 11>,
    pub copies: Copies,
    pub places: PlacementConstraints,
    /// Its `depends_on`: the names of services that come earlier in the project, with conditions.
    pub needs: Vec<(String, Condition)>,
    /// The needed services whose namespaces or volumes its containers use.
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
    /// The folder's path in the container.
    pub path: String,
}

/// What `depends_on` says besides the conditions. Both name services of [`Service::needs`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Ties {
    /// The service also starts if these fail.
    pub optional: BTreeSet<String>,
    /// An update of these restarts its containers.
    pub restarts_with: BTreeSet<String>,
}

/// Who reaches a service through the proxy, besides the containers on its networks.
///
/// Before release 0.17.0 all projects did. The default keeps that among the projects of that time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Walls {
    /// Patterns for the names of the projects that may connect.
    pub allow: Vec<String>,
    /// Only the projects in `allow` may connect. Otherwise all projects from before 0.17.0 may too.
    pub is_closed: bool,
    /// The service's own project does not count as one from before 0.17.0.
    pub is_of_new_project: bool,
}

impl Walls {
    /// Whether `project` may connect. `is_new`: its services have [`Self::is_of_new_project`].
    pub fn admit(&self, project: &str, is_new: bool) -> bool {
        let is_open_as_before = !self.is_closed && !is_new;
        crate::access::matches_any(&self.allow, project) || is_open_as_before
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
    /// Whether the old container ends before the new one starts. `None`: only if the two cannot run
    /// side by side.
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
    /// The pin for one of [`ContainerSpec::named_volumes`], which include the folders with data.
    pub fn of_volume(name: &str) -> Self {
        match volume_folder(name) {
            Some((_, path)) => Self::Folder(path.into()),
            None => Self::Volume(name.to_owned()),
        }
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
    !path.ends_with(".sock") && !NO_DATA.iter().any(|system| std::path::Path::new(path).starts_with(system))
}

impl Service {
    /// # Panics
    /// If the service has not passed the checks of a deploy.
    pub fn setup(&self) -> &ServiceSetup {
        self.container.service.as_deref().expect("the container of a service has a setup")
    }

    /// A hash of everything that makes its container.
    pub fn version(&self) -> u64 {
        self.setup().version
    }

    /// The secrets of its containers, and the logins of its routes.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretMount> {
        let logins = self.web.routes.iter().filter_map(|route| route.logins.as_ref());
        self.setup().secrets.iter().chain(logins)
    }

    /// Whether the last deploy did not include it, and so neither checks nor starts its containers.
    pub(super) fn is_left_alone(&self) -> bool {
        self.setup().compose.is_left_alone
    }

    /// Whether it has data that backups, restores and moves work on.
    pub(super) fn uses_volumes(&self) -> bool {
        !self.container.named_volumes().is_empty()
    }

    pub fn has_replicas(&self) -> bool {
        self.copies != Copies::Replicas(0)
    }

    /// Whether it runs, or may at any time.
    pub fn needs_image(&self) -> bool {
        self.has_replicas() || self.is_on_demand()
    }

    /// The volumes and folders that tie the service to one host. A global service has none, since
    /// each of its containers has data of its own.
    pub fn pins(&self) -> Vec<Pin> {
        // Planted bug: the service seems to have no data, so it can move without it.
        longshore_core::mutant!("move-a-project-without-its-data" => return Vec::new());
        if self.copies == Copies::Global {
            return Vec::new();
        }

        let volumes = self.container.named_volumes().into_iter().map(Pin::of_volume);
        // No host reports writes to an untracked relative folder, so it counts as data at once.
        let untracked = self.setup().folders.iter().filter(|folder| self.is_untracked(folder));
        let writable_host_paths = self.data_paths();
        let paths = writable_host_paths.chain(untracked.map(|folder| folder.path.as_str()));
        volumes.chain(paths.map(|path| Pin::Folder(path.to_owned()))).collect()
    }

    /// Whether no host reports writes to this relative folder, so that it ties the service to a
    /// host from the start. A folder with a source (files from the deploy) only does so once a
    /// write has made it a store, and then counts among the named volumes.
    fn is_untracked(&self, folder: &FolderMount) -> bool {
        let data = &self.setup().data;
        let contains_folder = |spot: &Spot| matches!(spot, Spot::Folder(path) if folder.is_within(path));
        data.source_of(folder).is_none() && !data.stores.iter().any(|store| contains_folder(&store.spot))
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

    /// Whether another service uses its namespaces or volumes.
    pub(super) fn is_shared_by(&self, all: &[Self]) -> bool {
        all.iter().any(|other| other.shares.contains(&self.name))
    }

    /// Whether its containers are placed on their own, and not on the project's host. `all`: the
    /// services of its project.
    pub fn is_spread(&self, all: &[Self]) -> bool {
        // A global service is always spread.
        let Copies::Replicas(count) = self.declared_copies() else { return true };
        let has_reason_to_spread = count > 1 || self.places != PlacementConstraints::default();
        if !has_reason_to_spread || *self.stays_home == Some(true) {
            return false;
        }
        !self.may_have_data() && self.shares.is_empty() && !self.is_shared_by(all)
    }

    /// The memory that its containers need on one host: their reservation, or else their limit.
    pub fn memory_bytes(&self, all: &[Self]) -> u64 {
        let count = match self.copies {
            Copies::Replicas(count) if !self.is_spread(all) => count,
            // Spread replicas can each go to another host.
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
        !self.published.is_empty() || self.web.routes.iter().any(|route| route.redirect.is_none())
    }

    /// Whether the proxies or the engine publish a port of it.
    pub fn has_ports(&self) -> bool {
        self.is_served() || !self.container.ports.is_empty()
    }

    /// Whether a host can run only one of its containers.
    pub fn has_host_port(&self) -> bool {
        self.container.ports.iter().any(|port| port.host_port.is_some())
    }

    /// Whether its container has a fixed IP or MAC address on a network.
    pub(super) fn has_fixed_address(&self) -> bool {
        let mut networks = self.setup().networks.iter();
        networks.any(|network| network.ipv4.is_some() || network.ipv6.is_some() || network.mac.is_some())
    }

    /// Whether an old container must have ended before its replacement starts.
    pub fn stops_first(&self, all: &[Self]) -> bool {
        // Planted bug: the old and the new container write to the same data at once.
        longshore_core::mutant!("start-beside-the-old-writer" => return false);
        // The new container needs what the old one holds: a port, an address, a namespace, or its
        // anonymous volumes.
        if self.cannot_run_twice(all) || self.hands_over_volumes() {
            return true;
        }

        // Unless the file says otherwise, a single container keeps its data to itself.
        let is_single = matches!(self.declared_copies(), Copies::Global | Copies::Replicas(1));
        self.update.stops_first.unwrap_or_else(|| is_single && self.writes_data())
    }

    /// Whether a second container on the same host would compete for a port, an address or a
    /// namespace.
    fn cannot_run_twice(&self, all: &[Self]) -> bool {
        let network = self.container.network.as_deref();
        let borrows_network = network.is_some_and(|mode| mode == "host" || mode.starts_with("container:"));
        self.has_host_port() || self.has_fixed_address() || borrows_network || self.is_shared_by(all)
    }

    /// Whether each replica leaves its anonymous volumes to its successor, which can only get them
    /// when they are free.
    fn hands_over_volumes(&self) -> bool {
        let mut spots = self.setup().data.exclusive.iter();
        self.copies != Copies::Replicas(1) && spots.any(|spot| matches!(spot, Spot::Volume(_)))
    }

    /// Whether the service can write to a named volume, a folder of the host, or a spot with data.
    /// A spot is an anonymous volume or a relative folder; once written to, it becomes a store.
    fn writes_data(&self) -> bool {
        let setup = self.setup();
        let stores = &setup.data.stores;

        // `named_volumes` and `pins` include the stores, even those that the service only reads. So
        // both checks skip the stores, and the last check asks for each spot instead.
        let mut volumes = self.container.named_volumes();
        volumes.retain(|name| stores.iter().all(|store| store.volume != *name));
        // Loose volumes tie the service to no host, but it can write to them all the same.
        volumes.extend(setup.loose_volumes.iter().map(String::as_str));
        let writes_volume = volumes.iter().any(|name| !self.only_reads(name));

        let is_store = |pin: &Pin| stores.iter().any(|store| Pin::of_volume(&store.volume) == *pin);
        let writes_folder = self.pins().iter().any(|pin| matches!(pin, Pin::Folder(_)) && !is_store(pin));

        let mut spots = stores.iter().map(|store| &store.spot).chain(&setup.data.exclusive);
        writes_volume || writes_folder || spots.any(|spot| setup.writes_to(spot))
    }

    /// Whether it mounts this volume, and only read-only.
    fn only_reads(&self, volume: &str) -> bool {
        let source = MountSource::Volume(volume.into());
        let mut mounts = self.container.mounts.iter().filter(|mount| mount.source == source).peekable();
        mounts.peek().is_some() && mounts.all(|mount| mount.read_only)
    }
}

/// Gives each service its version, a hash of all that makes its container. Skips a service whose
/// container has no [`ServiceSetup`].
pub fn set_versions(services: &mut [Service]) {
    for index in 0..services.len() {
        let version = version_of(&services[index], &services[..index]);
        if let (Some(version), Some(setup)) = (version, &mut services[index].container.service) {
            setup.version = version;
        }
    }
}

/// Hashes all that makes the container of a service. `earlier`: the services before it, which have
/// their versions. `None`: the container has no [`ServiceSetup`]. If the hashed bytes change, the
/// next deploy replaces every container.
fn version_of(service: &Service, earlier: &[Service]) -> Option<u64> {
    let container = versioned_part(&service.container)?;

    // A container that uses the namespaces or volumes of another one is replaced with it.
    let shared = earlier.iter().filter(|other| service.shares.contains(&other.name));
    let shared_setups = shared.filter_map(|other| other.container.service.as_ref());
    let shared_versions: Vec<u64> = shared_setups.map(|setup| setup.version).collect();

    let mut bytes = Vec::new();
    codec::encode_into(&(container, &service.container_name, shared_versions), &mut bytes);
    for hook in &service.routine.pre_start {
        codec::encode_into(hook, &mut bytes);
    }
    Some(short_hash(&bytes))
}

/// The part of a container's settings that counts for its version: all that can change without a
/// new container is cleared. `None`: the container has no [`ServiceSetup`].
fn versioned_part(container: &ContainerSpec) -> Option<ContainerSpec> {
    // `anonymous` drops the labels that depend on the user who deploys.
    let mut container = container.clone().anonymous();
    // This label only decides where a container may be created.
    container.labels.remove(REQUIRED_PATHS_LABEL);

    let setup = container.service.as_deref_mut()?;
    setup.version = 0;
    *setup.data = setup.data.for_version();
    setup.compose = setup.compose.for_version().into();
    // The tag of the image stands for the build.
    setup.build = None;
    // A seed is only the first content of a folder.
    for folder in &mut setup.folders {
        folder.seed = None;
    }
    // The digest of an archive stands for its content.
    for file in &mut setup.files {
        file.archive.holder = NodeId(0);
        file.archive.bytes = 0;
    }
    Some(container)
}

/// The first eight bytes of the BLAKE3 hash.
pub(super) fn short_hash(bytes: &[u8]) -> u64 {
    blake3::hash(bytes).as_bytes().first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}
