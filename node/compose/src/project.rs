//! A project after interpolation and merging, with every short form expanded.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use crate::protection::{Failover, Protection};

/// The services of one or more compose files. Paths are absolute.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Project {
    /// Of `a-z 0-9 _ -`, beginning with a letter or digit.
    pub name: String,
    /// Relative paths begin here. Usually the folder of the first file.
    pub folder: PathBuf,
    /// The compose files, with `-` for standard input, and the files of variables that were named.
    pub files: Vec<PathBuf>,
    pub env_files: Vec<PathBuf>,
    /// The chosen ones of the active profiles. Their dependencies are in the files, and have no cycle.
    pub services: BTreeMap<String, Service>,
    /// The names of the other services in the files.
    pub others: BTreeSet<String>,
    /// Those of them that build an image which `services` may need.
    pub builders: BTreeMap<String, Service>,
    /// All profiles in the files, active or not.
    pub profiles: BTreeSet<String>,
    /// `COMPOSE_REMOVE_ORPHANS`.
    pub removes_orphans: bool,
    /// `COMPOSE_COMPATIBILITY`: `_` joins the parts of names, as in Compose 1.
    pub has_old_names: bool,
    /// `x-longshore: {failover: ...}` at the top level.
    pub failover: Failover,
    /// The rest of that `x-longshore`.
    pub protection: Protection,
    /// Those that a service uses, by their keys in the file. `default` is among them if it is used.
    pub networks: BTreeMap<String, Network>,
    /// Those that a service uses, by their keys in the file.
    pub volumes: BTreeMap<String, Volume>,
    /// Those that a service or a build uses, by their keys in the file.
    pub secrets: BTreeMap<String, Content>,
    /// Those that a service uses, by their keys in the file.
    pub configs: BTreeMap<String, Content>,
    /// What the user should know, such as a variable that is not set. One sentence each.
    pub notes: Vec<String>,
}

/// A service. It has an `image`, a `build`, or both.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Service {
    /// `FILE:LINE` of its definition, for messages.
    pub place: String,
    /// The same for each of its keys, and then for the items of that which name something.
    pub places: BTreeMap<String, (String, Vec<(String, String)>)>,
    /// The projects that may reach it without a shared network. `x-longshore: {allow: [...]}`.
    pub allow: Option<Vec<String>>,
    pub web: crate::web::Web,
    pub cache: Option<Cache>,
    pub image: Option<String>,
    pub build: Option<Build>,
    /// `pull_policy: build`. The other policies are the option `pull`.
    pub always_builds: bool,
    /// The period of a policy such as `daily`.
    pub pull_after_ms: Option<u64>,
    pub container_name: Option<String>,
    /// `None`: that of the image.
    pub command: Option<Vec<String>>,
    /// `None`: that of the image.
    pub entrypoint: Option<Vec<String>>,
    /// The targets of disposable anonymous volumes; `/` stands for all. `x-longshore: {scratch: ...}`.
    pub scratch: Vec<String>,
    /// Absolute paths with `x-longshore: {backup: false}`.
    pub unsaved: Vec<String>,
    /// The targets of the bind mounts with `create_host_path: false`.
    pub required_targets: Vec<String>,
    /// Those with `backup: true`.
    pub saved: Vec<String>,
    pub point: Option<PointHook>,
    /// With the variables of `env_file`.
    pub environment: BTreeMap<String, String>,
    /// Names in `environment` without a value. The container lacks them, even if its image has one.
    pub unset: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub stop_grace_s: Option<u32>,
    pub memory_bytes: Option<u64>,
    /// Thousandths of a processor.
    pub cpu_millis: Option<u32>,
    /// All other options of the engine, by their names in `docker run` without dashes, with the
    /// values that one would type there. A flag has the value `true`. `health-exec` has the words
    /// of a health check that runs without a shell.
    pub options: BTreeMap<String, Vec<String>>,
    /// Ranges are expanded.
    pub ports: Vec<Port>,
    /// The TCP ports of `expose`.
    pub exposed: Vec<u16>,
    /// Without those of type `tmpfs`, which are in `options`.
    pub mounts: Vec<Mount>,
    pub networking: Networking,
    /// Options whose value is the container of another service: `pid`, `ipc`, `volumes-from`.
    pub shares: Vec<Share>,
    /// Also the services that `links`, `networking` and `shares` name.
    pub depends_on: BTreeMap<String, Condition>,
    /// Those of them with `required: false`, and those with `restart: true`.
    pub optional: BTreeSet<String>,
    pub restarts_with: BTreeSet<String>,
    pub post_start: Vec<Hook>,
    pub pre_stop: Vec<Hook>,
    pub secrets: Vec<Grant>,
    pub configs: Vec<Grant>,
    pub restart: Restart,
    /// The limit of [`Restart::OnFailure`], if it has one.
    pub restarts_max: Option<u32>,
    pub copies: Copies,
    pub update: Update,
    pub placement: Placement,
    pub routine: Routine,
}

/// What a service does besides running.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Routine {
    /// It stands under `jobs`, and has no replicas.
    pub job: Option<Triggers>,
    /// Each with its own image, if it has one. Then its command may be empty.
    pub pre_start: Vec<(Option<String>, Hook)>,
    /// `x-longshore.timeout`.
    pub timeout_ms: Option<u64>,
    pub update: Option<ImageUpdates>,
}

/// When a job runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Triggers {
    pub schedules: Vec<Schedule>,
    pub refuses_manual: bool,
}

/// A cron expression and its time zone. Neither is checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Schedule {
    /// `FILE:LINE: KEY`, for messages.
    pub place: String,
    pub cron: String,
    pub timezone: String,
    pub queues: bool,
    pub skips_missed: bool,
}

/// `x-longshore.update`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageUpdates {
    pub schedule: Option<Schedule>,
    pub min_age_ms: u64,
    pub skips_point: bool,
}

/// How an image is built.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Build {
    /// With one, `context` and the path of `dockerfile` begin at its root, which is `/`.
    pub repository: Option<Repository>,
    pub context: PathBuf,
    pub dockerfile: Dockerfile,
    /// `additional_contexts`, by their names in the Dockerfile.
    pub contexts: BTreeMap<String, NamedContext>,
    pub args: BTreeMap<String, String>,
    pub target: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// Further names of the image.
    pub tags: Vec<String>,
    pub network: Option<String>,
    /// As `NAME:ADDRESS`.
    pub hosts: Vec<String>,
    pub platform: Option<String>,
    /// Keys of [`Project::secrets`], by their ids in the Dockerfile.
    pub secrets: BTreeMap<String, String>,
    pub no_cache: bool,
    pub pull: bool,
}

/// A Git repository as the context of a build. `Debug` does not show the URL, which may have a token.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Repository {
    pub url: String,
    /// A branch, a tag, a whole commit hash, or `HEAD`. It does not begin with `-`.
    pub reference: String,
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repository").field("reference", &self.reference).finish_non_exhaustive()
    }
}

/// What a name in `FROM` or `--from` stands for.
#[derive(Debug, Clone, PartialEq)]
pub enum NamedContext {
    Folder(PathBuf),
    Image(String),
    /// A key of [`Project::services`] or [`Project::builders`]. That service has a `build`.
    Service(String),
}

/// The Dockerfile of a build.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Dockerfile {
    /// `Dockerfile` in the context.
    #[default]
    Usual,
    Path(PathBuf),
    Inline(String),
}

/// A published port.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Port {
    /// `None`: all addresses of a host.
    pub host_ip: Option<IpAddr>,
    /// `None`: any free port.
    pub published: Option<u16>,
    pub target: u16,
    pub is_udp: bool,
    /// `mode: host`.
    pub is_host_mode: bool,
    /// `x-longshore: {proxy_protocol: v2}`.
    pub has_proxy_protocol: bool,
}

/// A volume, or a path of a host, in a container.
#[derive(Debug, Clone, PartialEq)]
pub struct Mount {
    pub source: Source,
    /// Absolute, and unique in its service.
    pub target: String,
    pub read_only: bool,
    /// Other modes of `docker run -v`, such as `z`, `nocopy` or `rshared`.
    pub modes: Vec<String>,
}

/// `x-longshore: {cache: ...}`, with the options of `redis-server` that the fleet follows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Cache {
    pub port: u16,
    pub password: Option<String>,
    pub max_bytes: Option<u64>,
    pub policy: Option<String>,
    pub starts_empty: bool,
    /// Where its Redis would keep data.
    pub mounts: Vec<Mount>,
}

/// What is mounted.
#[derive(Debug, Clone, PartialEq)]
pub enum Source {
    Anonymous,
    /// A key of [`Project::volumes`].
    Volume {
        key: String,
        subpath: Option<String>,
    },
    /// An absolute path of the host.
    Host(String),
    /// A path that was relative, or began with `~`. It need not exist.
    Local {
        path: PathBuf,
        /// Cleaned, such as `data/db`, `.`, `../shared` or `~/.ssh`.
        written: String,
        /// `x-longshore: {data: true}`.
        is_data: bool,
    },
}

/// The networks of a service's containers.
#[derive(Debug, Clone, PartialEq)]
pub enum Networking {
    /// Keys of [`Project::networks`], the highest priority first. At least one.
    Networks(Vec<(String, Attachment)>),
    /// `host`, `none`, `bridge`, `container:NAME` or the name of a network of the engine.
    Mode(String),
    /// `service:NAME`.
    Service(String),
}

impl Default for Networking {
    fn default() -> Self {
        Self::Networks(vec![("default".to_owned(), Attachment::default())])
    }
}

/// A service's settings in one network.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Attachment {
    /// Without the service's name.
    pub aliases: Vec<String>,
    pub ipv4: Option<IpAddr>,
    pub ipv6: Option<IpAddr>,
    pub mac: Option<String>,
    pub interface: Option<String>,
}

/// Something that a container shares with that of another service.
#[derive(Debug, Clone, PartialEq)]
pub struct Share {
    /// `pid`, `ipc` or `volumes-from`; or `link`, if the option `link` names the service.
    pub option: &'static str,
    pub service: String,
    pub read_only: bool,
}

/// A command that runs in a container after its start, or before its stop.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Hook {
    /// Not empty.
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub is_privileged: bool,
}

/// When a service that depends on another one may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Started,
    Healthy,
    Completed,
}

/// A secret or a config in a container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Grant {
    /// A key of [`Project::secrets`] or [`Project::configs`].
    pub source: String,
    /// Absolute.
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
    /// `x-longshore: {env: NAME}`, for secrets.
    pub variable: Option<String>,
}

/// Where the bytes of a secret or a config come from. `Debug` does not show a value.
#[derive(Clone, PartialEq)]
pub enum Content {
    /// It need not exist.
    File(PathBuf),
    /// From `environment` or `content`.
    Value(String),
    /// The name of one of the fleet's secrets.
    External(String),
}

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Value(_) => f.write_str("Value(..)"),
            Self::External(name) => f.debug_tuple("External").field(name).finish(),
        }
    }
}

/// From `restart`, or from `deploy.restart_policy.condition`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Restart {
    #[default]
    No,
    OnFailure,
    /// Also `unless-stopped` and `any`.
    Always,
}

/// How many containers a service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// From `deploy.replicas` or `scale`. May be 0.
    Replicas(u32),
    /// One on each host.
    Global,
}

impl Default for Copies {
    fn default() -> Self {
        Self::Replicas(1)
    }
}

/// `deploy.update_config`. `None`: not given.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Update {
    /// 0: all at once.
    pub parallelism: Option<u32>,
    pub delay_ms: Option<u64>,
    /// How long a container without a health check must run.
    pub monitor_ms: Option<u64>,
    pub stops_first: Option<bool>,
}

/// `deploy.placement.constraints` with `==`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Placement {
    /// `node.hostname`.
    pub node: Option<String>,
    /// `node.labels.KEY`.
    pub labels: BTreeMap<String, String>,
    /// `node.platform.arch`.
    pub arch: Option<String>,
}

/// A network of the project.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Network {
    /// On the engine: `name`, or the key if it is external, or `PROJECT_KEY`.
    pub name: String,
    pub is_external: bool,
    /// `None`: `bridge`. An `overlay` becomes that, with a note.
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub is_internal: bool,
    pub has_ipv6: bool,
    pub subnets: Vec<Subnet>,
}

/// An entry of `ipam.config`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Subnet {
    pub subnet: String,
    pub gateway: Option<String>,
    pub range: Option<String>,
}

/// A named volume of the project.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Volume {
    /// On the engine: `name`, or the key if it is external, or `PROJECT_KEY`.
    pub name: String,
    pub is_external: bool,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// All hosts see the same data: NFS or CIFS in `driver_opts`, or `x-longshore: {shared: true}`.
    pub is_shared: bool,
}

impl Project {
    /// Compose's name for the image of a service without `image`.
    pub fn usual_image(&self, service: &str) -> String {
        let separator = if self.has_old_names { '_' } else { '-' };
        format!("{}{separator}{}", self.name, service.to_lowercase())
    }
}

impl Service {
    /// `FILE:LINE` of a key, or of that item of it which a message names.
    pub fn place_of(&self, key: &str, message: &str) -> &str {
        let Some((place, items)) = self.places.get(key) else { return &self.place };
        let named = items.iter().filter(|(name, _)| message.contains(name));
        named.max_by_key(|(name, _)| name.len()).map_or(place, |(_, place)| place)
    }
}

/// `x-longshore: {point: ...}`: a command whose output, a tar, replaces a folder in recovery points.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PointHook {
    pub tar: Vec<String>,
    pub path: String,
    pub user: Option<String>,
}
