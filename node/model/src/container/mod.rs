//! Container specifications: the options of a container, and their spelling on the command line.
//!
//! Must never: call an engine, or interpret an option differently from `docker run`.

mod compose;
mod data;
mod encoding;
mod host_paths;
mod limits;
mod owners;
mod parse;
#[cfg(test)]
mod recorded_tests;
mod service;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use bincode::{Decode, Encode};
use longshore_core::FormatLevel;

pub use self::compose::*;
pub use self::data::*;
pub use self::host_paths::{HostPath, REQUIRED_PATHS_LABEL};
use self::limits::OLD_ITEMS_MAX;
pub use self::limits::{PORTS_MAX, TEXT_BYTES_MAX};
pub use self::owners::*;
pub use self::service::*;
use crate::image::ImageReference;

/// Prefix of the labels that the fleet itself sets.
pub const LABEL_PREFIX: &str = "dev.longshore.";
/// Label with the user who created the container, as `AccessControl::owner_label` writes it. The
/// node that receives the request sets it, and [`ContainerSpec::check_request`] refuses it from
/// clients.
pub const ACTOR_LABEL: &str = "dev.longshore.actor";
/// Label with the session in which the container was created. Set like [`ACTOR_LABEL`].
pub const SESSION_LABEL: &str = "dev.longshore.session";
/// Label of a volume that is a folder in a mirrored image, with the id of the image's copy.
pub const MIRROR_LABEL: &str = "dev.longshore.mirror";
/// Label of the containers and networks of a project. Their host sets it.
pub const PROJECT_LABEL: &str = "dev.longshore.project";
/// See [`ContainerSpec::confine`]. Containers do not get this label.
const CONFINED_LABEL: &str = "dev.longshore.confined";
/// See [`ContainerSpec::pin`]. Containers do not get this label.
const PINNED_LABEL: &str = "dev.longshore.pinned";
const OWN_LABELS: [&str; 4] = [ACTOR_LABEL, SESSION_LABEL, CONFINED_LABEL, PINNED_LABEL];
/// Longest container name that a user may choose. The fleet adds a suffix, and the result must fit
/// into a DNS label.
pub const NAME_BYTES_MAX: usize = 48;
/// Smallest memory limit of a container. Source: Docker's own limit.
pub const MEMORY_MIN: u64 = 6 * 1024 * 1024;

/// The options of `docker run` that any host of the fleet can apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerSpec {
    pub image: ImageReference,
    /// Empty: the image's default.
    pub command: Vec<String>,
    /// `None`: the image's default.
    pub entrypoint: Option<Vec<String>>,
    pub env: Vec<EnvVar>,
    pub ports: Vec<PortMapping>,
    pub mounts: Vec<Mount>,
    pub restart: RestartPolicy,
    pub memory_bytes: Option<u64>,
    /// Thousandths of a processor.
    pub cpu_millis: Option<u32>,
    pub labels: BTreeMap<String, String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub network: Option<String>,
    /// Time between the stop signal and SIGKILL. `None`: the engine's default.
    pub stop_grace_s: Option<u32>,
    pub more: ExtraRunOptions,
    /// `None`: it belongs to no project.
    pub service: Option<Box<ServiceSetup>>,
}

/// Options that were added after release 0.2.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ExtraRunOptions {
    /// Further options of `docker run`, by name without dashes, with their values as typed. The
    /// host that creates the container parses them.
    pub options: BTreeMap<String, Vec<String>>,
    /// Named volumes that these options mount.
    pub volumes: Vec<String>,
}

impl ExtraRunOptions {
    pub fn is_empty(&self) -> bool {
        self.options.is_empty() && self.volumes.is_empty()
    }

    /// The last value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name)?.last().map(String::as_str)
    }
}

/// `NAME=VALUE`. The name is not empty and has no `=` and no NUL.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EnvVar {
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Protocol {
    Tcp,
    Udp,
}

/// `[IP:][HOST_PORT:]PORT[/udp]`: a container port that is published on the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct PortMapping {
    /// Address of the host. `None`: all addresses.
    pub ip: Option<IpAddr>,
    /// Port of the host. `None`: any free port.
    pub host_port: Option<u16>,
    pub port: u16,
    pub protocol: Protocol,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum MountSource {
    /// A folder or file of the host, as an absolute path.
    Host(String),
    /// A named volume. The engine creates it if it does not exist.
    Volume(String),
    /// An anonymous volume of this container.
    Anonymous,
}

/// `[SOURCE:]TARGET[:ro]`
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Mount {
    pub source: MountSource,
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
}

/// What the engine does when the container exits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum RestartPolicy {
    #[default]
    No,
    /// 0: no limit.
    OnFailure {
        retries_max: u32,
    },
    Always,
    UnlessStopped,
}

/// Why a container specification is invalid. Users see the text. [`ContainerSpec::check`] also runs
/// in state machines, which store its errors as text: those texts must never change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("{0:?} is not a port such as 8080:80, 127.0.0.1:53:53/udp, 8000-8010:8000-8010 or 80")]
    Port(String),
    #[error(
        "{0:?} is not a volume such as data:/var/lib/data, /etc/app:/etc/app:ro or /cache; paths are absolute, and names have two characters at least"
    )]
    Mount(String),
    #[error("{0:?} is not a restart policy: no, on-failure, on-failure:N, always or unless-stopped")]
    Restart(String),
    #[error("{0:?} is not a variable such as LEVEL=debug")]
    Env(String),
    #[error(
        "{0:?} is not a container's name: 2 to {NAME_BYTES_MAX} of A-Z a-z 0-9 . _ - beginning with a letter or digit"
    )]
    Name(String),
    #[error("labels that begin with {LABEL_PREFIX} are the fleet's own")]
    Label,
    #[error("two of the container's {0} are the same: {1}")]
    Twice(&'static str, String),
    #[error("a container can have {OLD_ITEMS_MAX} {0} at most")]
    TooMany(&'static str),
    #[error("the texts of a container (command, variables, labels, options) can have {0} bytes at most")]
    TooLong(usize),
    #[error("a container can publish {PORTS_MAX} ports at most; for more, use the host's network")]
    TooManyPorts,
    #[error("a container needs 6 MiB of memory at least")]
    Memory,
    #[error("a container needs some processor time")]
    Cpus,
    #[error("a path in a project's folder cannot be empty, absolute, or contain . or ..")]
    Path,
}

/// Checks a container name chosen by a user against the rule of [`SpecError::Name`].
pub fn check_name(name: &str) -> Result<(), SpecError> {
    let first = name.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric());
    let fine = name.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b));
    match first && fine && (2..=NAME_BYTES_MAX).contains(&name.len()) {
        true => Ok(()),
        false => Err(SpecError::Name(name.to_owned())),
    }
}

impl ContainerSpec {
    /// Its reservation of memory, or else its limit. 0: it has neither.
    pub fn needed_memory_bytes(&self) -> u64 {
        let reserved = self.more.option("memory-reservation").and_then(|bytes| bytes.parse().ok());
        reserved.or(self.memory_bytes).unwrap_or(0)
    }

    /// A container of this image with default options.
    pub fn of(image: ImageReference) -> Self {
        Self {
            image,
            command: Vec::new(),
            entrypoint: None,
            env: Vec::new(),
            ports: Vec::new(),
            mounts: Vec::new(),
            restart: RestartPolicy::No,
            memory_bytes: None,
            cpu_millis: None,
            labels: BTreeMap::new(),
            user: None,
            working_dir: None,
            network: None,
            stop_grace_s: None,
            more: ExtraRunOptions::default(),
            service: None,
        }
    }

    /// Checks the specification in a client's request.
    pub fn check_request(&self) -> Result<(), SpecError> {
        if self.labels.keys().any(|key| key.starts_with(LABEL_PREFIX)) {
            return Err(SpecError::Label);
        }
        if self.text_bytes() > TEXT_BYTES_MAX {
            return Err(SpecError::TooLong(TEXT_BYTES_MAX));
        }
        self.check()
    }

    /// Marks the container of a client without the permission `host`: the node that creates it must
    /// check what it could reach there.
    pub fn confine(&mut self, limits: OwnerLimits) {
        self.labels.insert(CONFINED_LABEL.to_owned(), limits.to_mark());
    }

    /// `None`: it may use every volume and network.
    pub fn owner_limits(&self) -> Option<OwnerLimits> {
        OwnerLimits::of_mark(self.labels.get(CONFINED_LABEL)?)
    }

    /// Confines it as `other` is, or not at all.
    pub(crate) fn confine_like(&mut self, other: &Self) {
        self.labels.remove(CONFINED_LABEL);
        self.labels
            .extend(other.labels.get(CONFINED_LABEL).map(|mark| (CONFINED_LABEL.to_owned(), mark.clone())));
    }

    /// Without what depends on the user who has asked for it.
    pub(crate) fn anonymous(mut self) -> Self {
        self.labels.retain(|name, _| name != CONFINED_LABEL && name != ACTOR_LABEL);
        self
    }

    pub fn is_confined(&self) -> bool {
        self.labels.contains_key(CONFINED_LABEL)
    }

    /// Gives the image the digest that its tag has, and marks that the fleet has done so.
    pub fn pin(&mut self, image: ImageReference) {
        self.image = image;
        self.labels.insert(PINNED_LABEL.to_owned(), String::new());
    }

    /// Drops all that belongs to its present image.
    pub(crate) fn use_other_image(&mut self, image: ImageReference) {
        (self.image, self.command, self.entrypoint, self.user) = (image, Vec::new(), None, None);
        self.labels.remove(PINNED_LABEL);
        self.more.options.remove("pull");
        self.service.iter_mut().for_each(|setup| (setup.build, setup.image_id) = (None, None));
    }

    /// See [`ServiceSetup::is_one_off`].
    pub fn is_one_off(&self) -> bool {
        self.service.as_ref().is_some_and(|setup| *setup.is_one_off)
    }

    pub fn is_pinned(&self) -> bool {
        self.labels.contains_key(PINNED_LABEL)
    }

    /// As the client has requested it: without a digest that the fleet has added.
    pub fn unpinned(&self) -> Self {
        let tag = self.image.without_digest().filter(|_| self.is_pinned());
        Self { image: tag.unwrap_or_else(|| self.image.clone()), ..self.clone() }
    }

    /// Removes the marks of [`Self::confine`] and [`Self::pin`].
    pub fn without_marks(mut self) -> Self {
        self.labels.remove(CONFINED_LABEL);
        self.labels.remove(PINNED_LABEL);
        self
    }

    /// The user who created the container, if it was a user.
    pub fn owner(&self) -> Option<&str> {
        self.labels.get(ACTOR_LABEL).map(String::as_str)
    }

    /// Checks the limits, and what every engine would refuse.
    pub fn check(&self) -> Result<(), SpecError> {
        self.check_size(FormatLevel::LATEST)?;
        let is_foreign = |key: &String| key.starts_with(LABEL_PREFIX) && !OWN_LABELS.contains(&&**key);
        if self.labels.keys().any(is_foreign) {
            return Err(SpecError::Label);
        }
        if self.memory_bytes.is_some_and(|bytes| bytes < MEMORY_MIN) {
            return Err(SpecError::Memory);
        }
        if self.cpu_millis == Some(0) {
            return Err(SpecError::Cpus);
        }
        if self.service.as_ref().is_some_and(|setup| !setup.has_safe_paths()) {
            return Err(SpecError::Path);
        }
        let host_ports = self.ports.iter().filter(|port| port.host_port.is_some());
        if let Some(port) = first_duplicate(host_ports.map(|p| (p.ip, p.host_port, p.protocol)).collect()) {
            return Err(SpecError::Twice("ports of the host", port.1.unwrap_or(0).to_string()));
        }
        match first_duplicate(self.mounts.iter().map(|mount| mount.target.as_str()).collect()) {
            Some(target) => Err(SpecError::Twice("volumes", target.to_owned())),
            None => Ok(()),
        }
    }

    /// Names of the volumes that outlive the container, without duplicates. Anonymous volumes and
    /// folders only count as a [`Store`]. Volumes that a project shares between hosts do not.
    pub fn named_volumes(&self) -> Vec<&str> {
        let names = self.mounts.iter().filter_map(|mount| match &mount.source {
            MountSource::Volume(name) => Some(name.as_str()),
            MountSource::Host(_) | MountSource::Anonymous => None,
        });
        let stores = self.service.iter().flat_map(|it| &it.data.stores).map(|store| &store.volume);
        let more = self.more.volumes.iter().chain(stores).map(String::as_str);
        let is_loose = |name: &str| self.service.iter().flat_map(|it| &it.loose_volumes).any(|it| it == name);
        names.chain(more).filter(|name| !is_loose(name)).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Encoded bytes of [`Self::service`]. They do not count for [`TEXT_BYTES_MAX`].
    pub fn setup_bytes(&self) -> usize {
        self.service
            .as_ref()
            .and_then(|setup| crate::codec::encode(setup).ok())
            .map_or(0, |bytes| bytes.len())
    }
}

fn first_duplicate<T: Ord + Copy>(mut items: Vec<T>) -> Option<T> {
    items.sort_unstable();
    items.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
}
