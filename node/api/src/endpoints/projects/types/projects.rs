//! Projects: what a deploy asks for, and what runs. Also the fleet's secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{GitCheckout, ServiceRoutine};
use crate::types::{BuildRequest, Checkout, DeployFolder, FolderPlan, RunRequest, StoreView};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What a project should become.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeployRequest {
    /// Where the request comes from, such as `HOST:FOLDER`. A project from another origin is only
    /// replaced with `take_over`; so are the containers with which Compose runs it.
    pub origin: String,
    pub take_over: bool,
    /// 1 to 100, in any order.
    pub services: Vec<ServiceRequest>,
    /// Removes the project's other services. Otherwise they stay.
    pub prune: bool,
    /// Other services that stay despite `prune`, such as those of other profiles.
    #[serde(skip_serializing_if = "is_default")]
    pub keep: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub compose: ComposeProject,
    /// Only tells the changes. The node need not have the archives.
    pub dry_run: bool,
    /// The node for the project.
    pub on: Option<String>,
    /// Starts the project with empty volumes and folders, if the node with its data is away.
    pub move_without_data: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub failover: ProjectFailover,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub folders: Vec<DeployFolder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Checkout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub git: Option<GitCheckout>,
}

/// When the containers without data leave a host that does not respond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProjectFailover {
    /// Within seconds.
    #[default]
    Auto,
    /// After this many ms.
    AfterMs(u64),
    /// Once the host is removed from the fleet. No service then ever runs twice.
    Manual,
}

/// What Docker Compose writes into its labels and names. A change replaces no container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComposeProject {
    /// Paths on the client's machine.
    pub folder: String,
    pub files: Vec<String>,
    pub env_files: Vec<String>,
    /// The keys in the file of the networks and volumes that are not external, by their names.
    pub network_keys: BTreeMap<String, String>,
    pub volume_keys: BTreeMap<String, String>,
    /// `_` joins the parts of a container's name, as in Compose 1.
    pub old_names: bool,
}

/// One service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceRequest {
    pub name: String,
    /// Its container, without `restart` and `keep`. The engine publishes its `ports`, on the host
    /// of the container only. With `build`, its image only counts for `pull_first`.
    pub container: RunRequest,
    pub build: Option<ServiceBuild>,
    /// The builds of the images that its own build or its mounts need, in their order.
    #[serde(skip_serializing_if = "is_default")]
    pub earlier_builds: Vec<ServiceBuild>,
    /// The images that the container mounts. A new one replaces it.
    #[serde(skip_serializing_if = "is_default")]
    pub mounted_images: Vec<String>,
    /// With the option `pull` set to `always`: the least time between two looks at the registry.
    #[serde(skip_serializing_if = "is_default")]
    pub pull_after_ms: Option<u64>,
    /// Its containers are replaced even if nothing has changed.
    #[serde(skip_serializing_if = "is_default")]
    pub recreate: bool,
    pub restart: ServiceRestart,
    /// With `on-failure`: how often a container is started again. Default: without limit.
    #[serde(skip_serializing_if = "is_default")]
    pub restarts_max: Option<u32>,
    /// Default: 1.
    pub replicas: Option<u32>,
    /// One container on each host.
    pub global: bool,
    pub depends_on: BTreeMap<String, ServiceCondition>,
    /// Services of `depends_on`: it also starts if these fail.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub optional: Vec<String>,
    /// Services of `depends_on`: an update of these restarts its containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restarts_with: Vec<String>,
    /// Commands that run in a container after each start. If one fails, so does the start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<ServiceHook>,
    /// Commands that run in a container before the fleet stops it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<ServiceHook>,
    /// Options of the container whose value is the container of another service.
    pub shares: Vec<ServiceShare>,
    /// The first one is the container's main network.
    pub networks: Vec<ServiceNetwork>,
    /// Named volumes that need more than a name.
    pub volumes: Vec<ServiceVolume>,
    pub files: Vec<ServiceFile>,
    pub folders: Vec<ServiceFolder>,
    /// The targets of anonymous volumes that go with their container; `/` stands for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    /// Writable absolute paths that need no recovery point.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unsaved: Vec<String>,
    /// A command that prints a folder for recovery points.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<ServicePoint>,
    pub secrets: Vec<ServiceSecret>,
    /// TCP ports that every host serves.
    pub published: Vec<ServicePort>,
    /// TCP ports that other services use, besides those of the image.
    pub exposed: Vec<u16>,
    /// Names or patterns of the projects that may reach it without a shared network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache: Option<ServiceCache>,
    pub update: ServiceUpdate,
    /// Its containers only run on this node; on nodes with these labels; on this architecture.
    pub node: Option<String>,
    pub node_labels: BTreeMap<String, String>,
    pub arch: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub routine: ServiceRoutine,
    #[serde(skip_serializing_if = "is_default")]
    pub web: super::ServiceWeb,
}

/// How hosts build the image of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceBuild {
    /// It needs no tag.
    pub build: BuildRequest,
    /// Stands for the content of the context. While it and the options stay, nothing is built.
    pub content: String,
    /// A further name of the image, which does not count as a change.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The images from outside the project that it uses. It runs again when the host has another
    /// one. A text that is no image's name stands for an input that cannot be watched.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bases: Vec<String>,
    /// It also runs again if a registry has a newer base, or if its result cannot be foreseen.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force: bool,
    /// The container's image is pulled instead, if the host has built none and a registry has it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pull_first: bool,
}

/// A command that runs in the container of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceHook {
    pub command: Vec<String>,
    /// As `NAME=VALUE`.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub privileged: bool,
}

/// Which exits of a container the fleet answers with a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceRestart {
    #[default]
    No,
    OnFailure,
    Always,
}

/// What a service waits for in another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceCondition {
    Started,
    Healthy,
    Completed,
}

/// Something that a container shares with that of another service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceShare {
    /// `network`, `pid`, `ipc` or `volumes-from`; or `link`, if the container's option `link` names
    /// the service.
    pub option: String,
    pub service: String,
    pub read_only: bool,
}

/// A Docker network, and a container's settings in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceNetwork {
    pub name: String,
    /// It must exist on the host. Otherwise it is created there.
    pub external: bool,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub internal: bool,
    pub has_ipv6: bool,
    pub subnets: Vec<NetworkRange>,
    /// Besides the name of the service.
    pub aliases: Vec<String>,
    #[schema(value_type = Option<String>)]
    pub ipv4: Option<IpAddr>,
    #[schema(value_type = Option<String>)]
    pub ipv6: Option<IpAddr>,
    pub mac: Option<String>,
    /// Its name in the container. Engines before 28 ignore it.
    #[serde(skip_serializing_if = "is_default")]
    pub interface: Option<String>,
}

/// Addresses of a network, in CIDR notation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkRange {
    pub subnet: String,
    pub gateway: Option<String>,
    pub range: Option<String>,
}

/// A named volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceVolume {
    pub name: String,
    /// It must exist on the host. Otherwise it is created there.
    pub external: bool,
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// All hosts see the same data, so it does not tie the project to one.
    pub shared: bool,
}

/// A file or folder that is mounted read-only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceFile {
    /// Digest of a tar that was sent like a build context. It has one entry at its top.
    pub archive: String,
    pub target: String,
}

/// A folder that the project's host keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceFolder {
    /// Relative, without `.` and `..`.
    pub path: String,
    pub target: String,
    pub read_only: bool,
    /// Its first content, like the archive of a file, unless one of the deploy's `folders` has it.
    pub archive: Option<String>,
}

/// A secret in a container.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceSecret {
    pub name: String,
    /// In base64; at most 64 KiB. Without it, the service follows the fleet's secret of this name.
    pub value: Option<String>,
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
    /// A variable that gets the value too.
    pub variable: Option<String>,
    /// It is copied into the container, which can change it. Otherwise it is mounted from memory.
    #[serde(skip_serializing_if = "is_default")]
    pub copied: bool,
}

impl fmt::Debug for ServiceSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceSecret").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The fleet answers in place of a service's Redis, on its `exposed` ports. The service must have 0
/// replicas. Its first secret is the password.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ServiceCache {
    /// By default 128 MiB.
    pub max_bytes: Option<u64>,
    /// Redis's `maxmemory-policy`.
    pub policy: Option<String>,
    /// The volumes that its Redis would mount, and those of its folders that have files.
    pub volumes: Vec<String>,
    pub folders: Vec<String>,
    /// It may begin without their data.
    pub start_empty: bool,
}

/// A TCP port that every host serves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServicePort {
    /// Default: all addresses of a host.
    #[schema(value_type = Option<String>)]
    pub ip: Option<IpAddr>,
    pub port: u16,
    /// The port of the container.
    pub target: u16,
    /// The container gets a PROXY header, version 2.
    pub proxy_protocol: bool,
}

/// How containers are replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceUpdate {
    /// Containers at a time; 0: all. Default: 1.
    pub parallelism: Option<u32>,
    pub delay_ms: Option<u64>,
    /// How long a container without a health check must run. Default: 10 s.
    pub monitor_ms: Option<u64>,
    /// Default: only if two containers cannot run side by side.
    pub stops_first: Option<bool>,
}

/// What a deploy changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeployView {
    pub project: String,
    /// Of this deploy. After a dry run: of the last one, or 0.
    pub revision: u64,
    pub changes: Vec<ServiceChangeView>,
    /// What the user should know.
    pub notes: Vec<String>,
    #[serde(default)]
    pub folders: Vec<FolderPlan>,
}

/// What a deploy does to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceChangeView {
    pub service: String,
    pub change: ServiceChange,
    /// What differs, such as `image` or `replicas 1 -> 3`. Never a value of a variable.
    pub details: Vec<String>,
}

/// The kind of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceChange {
    Added,
    /// Its containers are replaced.
    Updated,
    /// Its containers stay; they restart, or their number or published ports change.
    Adjusted,
    Unchanged,
    Removed,
    /// The request lacks it, and does not remove it.
    Kept,
}

/// What the last deploy of a project is doing, or has ended with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProjectState {
    Deploying,
    RollingBack,
    Deployed,
    RolledBack,
    /// Some services did not become ready, and there was nothing to return to.
    Incomplete,
    Removing,
    /// The record only tells where the data is.
    Removed,
}

/// A project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectView {
    pub name: String,
    pub state: ProjectState,
    /// Counts its deploys.
    pub revision: u64,
    pub origin: String,
    /// Time of the last deploy, since 1970.
    pub deployed_at_ms: u64,
    pub host: Option<String>,
    /// The node that has its files and images, for a failover.
    pub standby: Option<String>,
    /// Its volumes and folders, each with its node.
    pub data: BTreeMap<String, String>,
    /// Its relative folders, and the anonymous volumes and relative files that have data.
    #[serde(default)]
    pub stores: Vec<StoreView>,
    pub services: Vec<ServiceView>,
    /// Why the last deploy has failed.
    pub failure: Option<DeployFailure>,
    /// A service waits for a host.
    pub blocked: bool,
    /// Ports that are in use on a host, and proxies that do not work. Empty during a deploy.
    pub problems: Vec<String>,
    /// Published ports that no host serves.
    pub unserved_ports: Vec<u16>,
    /// Its group has no quorum, so this is what the node last knew. Without `services`, that is only
    /// its name.
    #[serde(default)]
    pub stale: bool,
    /// Its jobs, without containers.
    #[serde(default)]
    pub jobs: Vec<ServiceView>,
    /// See `GitCheckout`.
    #[serde(default)]
    pub repository: Option<String>,
}

/// The first failure of a deploy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeployFailure {
    pub service: String,
    pub why: String,
    /// The container's last output. Empty for clients without the permission `logs`.
    pub output: String,
}

/// A service of a project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceView {
    pub name: String,
    pub image: String,
    /// Containers that it should have, and those that are `running`, `healthy` or `completed`.
    pub wanted: u32,
    pub ready: u32,
    /// As `[IP:]PORT->TARGET`.
    pub ports: Vec<String>,
    pub containers: Vec<ServiceContainerView>,
    /// What it waits for, as the rest of a sentence that begins with its name.
    pub waiting: Option<String>,
    /// A user has stopped it.
    #[serde(default)]
    pub stopped: bool,
    /// Those of its routes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    /// The namespace that answers in its place. It has no containers then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<String>,
}

/// A container of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceContainerView {
    pub name: String,
    pub node: String,
    /// `starting`, `running`, `healthy`, `unhealthy`, `restarting`, `completed`, `exited (CODE)`,
    /// `stopping`, `stopped`, `down: WHY`, or `unknown` if its host does not answer.
    pub state: String,
    /// It has the version that the service should have.
    pub current: bool,
    /// Since 1970. Unknown, like the next two, while its host does not answer.
    #[serde(default)]
    pub created_at_ms: Option<u64>,
    #[serde(default)]
    pub restarts: Option<u32>,
    /// Of its last exit.
    #[serde(default)]
    pub exit_code: Option<i64>,
}

/// A secret of the fleet, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    pub name: String,
    pub bytes: u64,
    /// Since 1970.
    pub set_at_ms: u64,
    /// The services that follow it, as `PROJECT/SERVICE`.
    pub used_by: Vec<String>,
    /// See `SecretSharing`.
    #[serde(default)]
    pub projects: Vec<String>,
}

/// The projects that may use a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretSharing {
    /// Names, or patterns such as `ci-*`. Empty: projects deployed with the permission `host`.
    pub projects: Vec<String>,
}

/// The new value of a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// In base64; at most 64 KiB.
    pub value: String,
}

impl fmt::Debug for NewSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NewSecret(..)")
    }
}

/// Options for the removal of a project.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ProjectRemoval {
    /// Also forgets on which node its data is. The data stays.
    pub forget_data: bool,
}

/// A command in a service's container whose output, a tar, replaces a folder in recovery points.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ServicePoint {
    pub tar: Vec<String>,
    /// In the container.
    pub path: String,
    /// Default: that of the container.
    pub user: Option<String>,
}
