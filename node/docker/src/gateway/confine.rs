//! Checks that a request cannot reach the host, for callers without the permission `host`.
//!
//! Whoever reaches the host is root on it: through a mount of `/`, a device, or a namespace of the
//! host. Options that only limit a container are free. All others must have a harmless value.
//!
//! Must never: ignore a field that a new release of bollard adds. So the code names every field.

use std::collections::BTreeSet;

use bollard::models::{
    ContainerCreateBody, EndpointSettings, ExecConfig, HostConfig, HostConfigCgroupnsModeEnum as CgroupMode,
    HostConfigIsolationEnum as Isolation, HostConfigLogConfig, NetworkConnectRequest,
};
use longshore_model::container::{ContainerSpec, Resource};

use super::body::{Body, Content};
use super::error::{Refusal, quoted};
use super::request::is_name;
use super::{mounts, networks};

/// Whether containers may mount a path of the host; the second argument says whether only for
/// reading. The policy answers: see `MountRule::allows`.
pub type HostPaths<'a> = &'a dyn Fn(&str, bool) -> bool;

/// What a request refers to. Whether the caller may use it depends on the engine's state, so check
/// it just before the request is forwarded.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct References {
    /// Names or ids of containers. The caller must be allowed to use them, and a caller without the
    /// permission `host` only if [`check_container`](super::check_container) accepts them.
    pub containers: BTreeSet<String>,
    /// Volumes. If one exists, [`check_volume`](super::check_volume) must accept it.
    pub volumes: BTreeSet<String>,
    /// Names or ids of networks, as the client has sent them. Not those that every engine has.
    pub networks: BTreeSet<String>,
    /// Images that are mounted, not run.
    pub images: BTreeSet<String>,
    /// Paths of the host that must not contain links. Empty for callers with the permission `host`.
    pub host_paths: BTreeSet<String>,
    /// Subnets of a new network, which must not contain addresses that the host itself reaches.
    /// Empty for callers with the permission `host`.
    pub subnets: BTreeSet<String>,
}

impl References {
    pub fn add_network(&mut self, name: &str) {
        let is_mode =
            ["", "bridge", "default", "host", "none"].contains(&name) || name.starts_with("container:");
        self.networks.extend((!is_mode).then(|| name.to_owned()));
    }

    /// What can have an owner.
    pub fn resources(&self) -> impl Iterator<Item = (Resource, &String)> {
        let volumes = self.volumes.iter().map(|name| (Resource::Volume, name));
        volumes.chain(self.networks.iter().map(|name| (Resource::Network, name)))
    }

    /// Adds others.
    pub fn extend(&mut self, more: Self) {
        let Self { containers, volumes, networks, images, host_paths, subnets } = more;
        self.networks.extend(networks);
        self.containers.extend(containers);
        self.volumes.extend(volumes);
        self.images.extend(images);
        self.host_paths.extend(host_paths);
        self.subnets.extend(subnets);
    }
}

/// Capabilities that every container has by default. Source: `oci/caps/defaults.go` of moby.
const CAPABILITIES: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Security options that add restrictions, or repeat the default.
const SECURITY_OPTIONS: [&str; 7] = [
    "apparmor=docker-default",
    "no-new-privileges",
    "no-new-privileges:false",
    "no-new-privileges:true",
    "no-new-privileges=false",
    "no-new-privileges=true",
    "seccomp=builtin",
];
/// Logging drivers that neither connect to other hosts nor read files of this one.
const LOG_DRIVERS: [&str; 5] = ["", "journald", "json-file", "local", "none"];
const LOG_OPTIONS: [&str; 10] = [
    "compress",
    "env",
    "env-regex",
    "labels",
    "labels-regex",
    "max-buffer-size",
    "max-file",
    "max-size",
    "mode",
    "tag",
];
/// Prefixes of kernel parameters that each container has for itself.
const SYSCTLS: [&str; 5] = ["fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm", "net."];
/// Runtimes that every engine has.
const RUNTIMES: [&str; 3] = ["", "io.containerd.runc.v2", "runc"];

/// Checks a decoded body. `host_paths`: `None` for callers with the permission `host`.
///
/// # Errors
/// [`Refusal::Confined`] names the first option through which the request could reach the host.
pub fn check(body: &Body, host_paths: Option<HostPaths<'_>>) -> Result<References, Refusal> {
    let mut checker = Checker { host_paths, found: References::default() };
    match &body.content {
        Content::Connect(body) => {
            let NetworkConnectRequest { container, endpoint_config } = &**body;
            checker.container(container)?;
            endpoint_config.iter().try_for_each(|endpoint| checker.endpoint(endpoint))?;
        }
        Content::Container(body) => checker.create(body)?,
        Content::Disconnect(body) => checker.container(&body.container)?,
        Content::Exec(ExecConfig { privileged, .. }) => checker.refuse_if(
            *privileged == Some(true),
            "--privileged gives the command full control of the host",
            "omit --privileged",
        )?,
        Content::Network(body) => networks::check(&mut checker, body)?,
        Content::Update(body) => {
            let resources = serde_json::to_value(body).and_then(serde_json::from_value::<HostConfig>);
            // Does not fail: all keys of an update are also keys of `HostConfig`.
            let resources = resources.map_err(|_| Refusal::Json("it is not an update".to_owned()))?;
            checker.host_config(&resources)?;
        }
        Content::Volume(body) => {
            let options = body.driver_opts.iter().flatten();
            mounts::check_driver(&mut checker, body.driver.as_deref(), options)?;
            let is_cluster = body.cluster_volume_spec.is_some();
            checker.refuse_if(is_cluster, "cluster volumes use drivers of the host", "omit the option")?;
        }
        Content::Commit(_) | Content::ExecStart(_) | Content::Login(_) => {}
    }
    Ok(checker.found)
}

/// Checks the options of `longshore run` for a client without the permission `host`, as
/// [`check`] does for `docker run`. The result names no containers.
///
/// # Errors
/// As [`check`]. Also if the container would share something with another one, which may have
/// folders or the network of its host.
pub fn check_run(spec: &ContainerSpec, host_paths: HostPaths<'_>) -> Result<References, Refusal> {
    let found = check_options(spec, host_paths)?;
    match found.containers.first() {
        None => Ok(found),
        Some(container) => Err(Refusal::confined(
            format!("the container would share resources of the container {container}"),
            "omit --volumes-from, --link, and modes such as container:NAME",
        )),
    }
}

/// As [`check_run`], but the caller must check the containers in the result.
pub(crate) fn check_options(spec: &ContainerSpec, host_paths: HostPaths<'_>) -> Result<References, Refusal> {
    check(&Body::of_run(spec)?, Some(host_paths))
}

pub(super) struct Checker<'a> {
    pub(super) host_paths: Option<HostPaths<'a>>,
    pub(super) found: References,
}

impl Checker<'_> {
    /// Refuses an option that reaches the host, unless the caller has the permission `host`.
    pub(super) fn refuse_if(&self, reaches: bool, reason: &str, hint: &str) -> Result<(), Refusal> {
        match reaches && self.host_paths.is_some() {
            true => Err(Refusal::confined(reason, hint)),
            false => Ok(()),
        }
    }

    /// Refuses the first text that is not harmless.
    fn only<T: AsRef<str>>(
        &self,
        option: &str,
        texts: impl IntoIterator<Item = T>,
        is_harmless: impl Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        let mut texts = texts.into_iter();
        let Some(text) = texts.find(|text| !is_harmless(text.as_ref())) else { return Ok(()) };
        let reason = format!("{option} {} can reach the host", quoted(text.as_ref()));
        self.refuse_if(true, &reason, &format!("omit {option}"))
    }

    pub(super) fn container(&mut self, name: &str) -> Result<(), Refusal> {
        if !is_name(name) {
            return Err(Refusal::Value {
                key: "a container".to_owned(),
                reason: format!("{} is not a name or an id", quoted(name)),
            });
        }
        self.found.containers.insert(name.to_owned());
        Ok(())
    }

    /// Checks a mode such as `private`, `host` or `container:web`.
    fn namespace(
        &mut self,
        option: &str,
        mode: Option<&str>,
        is_harmless: impl Fn(&str) -> bool,
    ) -> Result<(), Refusal> {
        match mode.and_then(|mode| mode.strip_prefix("container:")) {
            Some(container) => self.container(container),
            None => self.only(option, mode, |mode| mode.is_empty() || mode != "host" && is_harmless(mode)),
        }
    }

    fn endpoint(&mut self, endpoint: &EndpointSettings) -> Result<(), Refusal> {
        self.links(endpoint.links.as_deref())?;
        // The engine prefers it to the name.
        self.found.add_network(endpoint.network_id.as_deref().unwrap_or_default());
        let names = endpoint.driver_opts.iter().flatten().map(|(name, _)| name);
        self.only("--network with driver-opt", names, |name| name.starts_with("com.docker.network.endpoint."))
    }

    /// Links are `CONTAINER[:ALIAS]`. They show the container's variables.
    fn links(&mut self, links: Option<&[String]>) -> Result<(), Refusal> {
        let containers = links.into_iter().flatten().filter_map(|link| link.split(':').next());
        containers.into_iter().try_for_each(|container| self.container(container))
    }

    fn create(&mut self, body: &ContainerCreateBody) -> Result<(), Refusal> {
        // The other fields describe the process in the container. `volumes` are anonymous.
        let ContainerCreateBody { host_config, networking_config, .. } = body;
        host_config.iter().try_for_each(|host| self.host_config(host))?;
        let endpoints = networking_config.iter().filter_map(|config| config.endpoints_config.as_ref());
        for (network, endpoint) in endpoints.flatten() {
            self.only("--network", [network], |network| network != "host")?;
            self.found.add_network(network);
            self.endpoint(endpoint)?;
        }
        Ok(())
    }

    pub(super) fn host_config(&mut self, config: &HostConfig) -> Result<(), Refusal> {
        // Fields with `_` are free. Without `..`, a new field of bollard does not compile.
        let HostConfig {
            annotations,
            auto_remove: _,
            binds,
            blkio_device_read_bps: _,
            blkio_device_read_iops: _,
            blkio_device_write_bps: _,
            blkio_device_write_iops: _,
            blkio_weight: _,
            blkio_weight_device: _,
            cap_add,
            cap_drop: _,
            cgroup,
            cgroup_parent,
            cgroupns_mode,
            console_size: _,
            // `docker` writes this file; the engine only stores its name.
            container_id_file: _,
            cpu_count: _,
            cpu_percent: _,
            cpu_period: _,
            cpu_quota: _,
            cpu_realtime_period,
            cpu_realtime_runtime,
            cpu_shares: _,
            cpuset_cpus: _,
            cpuset_mems: _,
            device_cgroup_rules,
            device_requests,
            devices,
            dns: _,
            dns_options: _,
            dns_search: _,
            extra_hosts: _,
            group_add: _,
            init: _,
            io_maximum_bandwidth: _,
            io_maximum_iops: _,
            ipc_mode,
            isolation,
            links,
            log_config,
            masked_paths,
            memory: _,
            memory_reservation: _,
            memory_swap: _,
            memory_swappiness: _,
            mounts,
            nano_cpus: _,
            network_mode,
            oom_kill_disable,
            oom_score_adj,
            pid_mode,
            pids_limit: _,
            port_bindings: _,
            privileged,
            publish_all_ports: _,
            readonly_paths,
            readonly_rootfs: _,
            restart_policy: _,
            runtime,
            security_opt,
            shm_size: _,
            storage_opt,
            sysctls,
            tmpfs,
            ulimits: _,
            userns_mode,
            uts_mode,
            volume_driver,
            volumes_from,
        } = config;

        let full = "--privileged gives the container full control of the host";
        self.refuse_if(*privileged == Some(true), full, "omit --privileged")?;
        mounts::check_binds(self, binds.as_deref().unwrap_or_default())?;
        mounts::check_mounts(self, mounts.as_deref().unwrap_or_default())?;
        mounts::check_driver(self, volume_driver.as_deref(), [])?;
        for (_, options) in tmpfs.iter().flatten() {
            mounts::check_tmpfs(self, options)?;
        }
        for source in volumes_from.iter().flatten() {
            self.container(source.split(':').next().unwrap_or_default())?;
        }
        self.links(links.as_deref())?;

        // Any other text is the name of a network.
        self.namespace("--network", network_mode.as_deref(), |_| true)?;
        self.found.add_network(network_mode.as_deref().unwrap_or_default());
        self.namespace("--pid", pid_mode.as_deref(), |_| false)?;
        let is_own = |mode: &str| ["none", "private", "shareable"].contains(&mode);
        self.namespace("--ipc", ipc_mode.as_deref(), is_own)?;
        self.only("--uts", uts_mode, str::is_empty)?;
        self.only("--userns", userns_mode, str::is_empty)?;
        self.only("--cgroup-parent", cgroup_parent, str::is_empty)?;
        self.only("the option Cgroup", cgroup, str::is_empty)?;
        let is_host = *cgroupns_mode == Some(CgroupMode::HOST);
        self.refuse_if(is_host, "--cgroupns host shows the cgroups of the host", "omit --cgroupns")?;

        let has_devices = is_filled(devices) || is_filled(device_cgroup_rules) || is_filled(device_requests);
        self.refuse_if(
            has_devices,
            "the container would use devices of the host",
            "omit --device and --gpus",
        )?;
        self.only("--cap-add", cap_add.iter().flatten(), |capability| {
            let capability = capability.to_ascii_uppercase();
            CAPABILITIES.contains(&capability.strip_prefix("CAP_").unwrap_or(&capability))
        })?;
        self.only("--security-opt", security_opt.iter().flatten(), |option| {
            SECURITY_OPTIONS.contains(&option)
        })?;
        // An empty list is not the default: it shows all of /proc and /sys.
        let shows_paths = masked_paths.is_some() || readonly_paths.is_some();
        let reason = "systempaths=unconfined lets the container change the kernel of the host";
        self.refuse_if(shows_paths, reason, "omit --security-opt systempaths=unconfined")?;
        self.only("--runtime", runtime, |runtime| RUNTIMES.contains(&runtime))?;
        self.only("--annotation", annotations.iter().flatten().map(|(name, _)| name), |_| false)?;
        let is_isolation_default = matches!(isolation, None | Some(Isolation::EMPTY | Isolation::DEFAULT));
        self.refuse_if(!is_isolation_default, "--isolation is not supported", "omit --isolation")?;

        if let Some(HostConfigLogConfig { typ, config }) = log_config {
            self.only("--log-driver", typ, |driver| LOG_DRIVERS.contains(&driver))?;
            let names = config.iter().flatten().map(|(name, _)| name);
            self.only("--log-opt", names, |name| LOG_OPTIONS.contains(&name))?;
        }
        self.only("--storage-opt", storage_opt.iter().flatten().map(|(name, _)| name), |name| {
            name == "size"
        })?;
        self.only("--sysctl", sysctls.iter().flatten().map(|(name, _)| name), |name| {
            SYSCTLS.iter().any(|own| name.starts_with(own))
        })?;

        // A container without limits of this kind can stop all others, and the node.
        let is_realtime =
            [cpu_realtime_period, cpu_realtime_runtime].iter().any(|time| time.unwrap_or(0) != 0);
        let reason = "real-time processes can stop those of the host";
        self.refuse_if(is_realtime, reason, "omit --cpu-rt-period and --cpu-rt-runtime")?;
        let is_spared = *oom_kill_disable == Some(true) || oom_score_adj.unwrap_or(0) < 0;
        let reason = "the host would end its own processes before those of the container";
        self.refuse_if(is_spared, reason, "omit --oom-kill-disable and --oom-score-adj")
    }
}

fn is_filled<T>(list: &Option<Vec<T>>) -> bool {
    list.as_ref().is_some_and(|list| !list.is_empty())
}

#[cfg(test)]
#[path = "confine_tests.rs"]
mod tests;
