//! The keys of the Compose specification, each with the form of its value.

use crate::extension;
use crate::shape::Shape::*;
use crate::shape::{COMMAND, Shape, Table};

const TEXTS: Shape = List(&Text);
const EXTERNAL: Shape = TextOr(&Keys(&[("name", Text)]));
const WINDOWS: &str = "it is for Windows containers only";
const HOOKS: Shape = List(&Keys(&[
    ("command", COMMAND),
    ("environment", Pairs),
    ("privileged", Text),
    ("user", Text),
    ("working_dir", Text),
]));
const PRE_START: Shape = List(&Keys(&[
    ("command", COMMAND),
    ("environment", Pairs),
    ("image", Text),
    (
        "per_replica",
        Refused(
            "a hook runs once for each version of a service; do the work of each container in its entrypoint",
        ),
    ),
    ("privileged", Text),
    ("user", Text),
    ("working_dir", Text),
]));
/// Uncloud's spelling of one such hook.
const PRE_DEPLOY: Table =
    &[("command", COMMAND), ("environment", Pairs), ("privileged", Text), ("timeout", Text), ("user", Text)];
const SCHEDULE: Table = &[("concurrency", Text), ("cron", Text), ("missed_fires", Text), ("timezone", Text)];
const MODELS: Shape = Refused("Longshore has no model runner; run the model as a service");
const SWARM_DRIVER: Shape = Refused("such drivers are plugins of Swarm");

pub(crate) const FILE: Shape = Keys(&[
    ("configs", Named(&Keys(CONFIG))),
    ("include", List(&Short("path", &Keys(INCLUDE)))),
    ("jobs", Named(&Keys(SERVICE))),
    // Only a service that uses a model is refused.
    ("models", Unused),
    ("name", Text),
    ("networks", Named(&Keys(NETWORK))),
    ("secrets", Named(&Keys(SECRET))),
    ("services", Named(&Keys(SERVICE))),
    ("version", Unused),
    ("volumes", Named(&Keys(VOLUME))),
    ("x-longshore", Keys(extension::PROJECT)),
]);

const INCLUDE: Table =
    &[("env_file", OneOrList(&Text)), ("path", OneOrList(&Text)), ("project_directory", Text)];

pub(crate) const SERVICE: Table = &[
    ("annotations", Pairs),
    ("attach", Unused),
    ("blkio_config", Keys(BLKIO)),
    ("build", Short("context", &Keys(BUILD))),
    ("cap_add", TEXTS),
    ("cap_drop", TEXTS),
    ("cgroup", Text),
    ("cgroup_parent", Text),
    ("command", COMMAND),
    ("configs", List(&Short("source", &Keys(GRANT)))),
    ("container_name", Text),
    ("cpu_count", NoEffect(WINDOWS)),
    ("cpu_percent", NoEffect(WINDOWS)),
    ("cpu_period", Text),
    ("cpu_quota", Text),
    ("cpu_rt_period", Text),
    ("cpu_rt_runtime", Text),
    ("cpu_shares", Text),
    ("cpus", Text),
    ("cpuset", Text),
    ("credential_spec", Refused(WINDOWS)),
    ("depends_on", NamedOrList(&Keys(&[("condition", Text), ("required", Text), ("restart", Text)]))),
    ("deploy", Keys(DEPLOY)),
    ("develop", Unused),
    ("device_cgroup_rules", TEXTS),
    ("devices", List(&TextOr(&Keys(&[("permissions", Text), ("source", Text), ("target", Text)])))),
    ("dns", OneOrList(&Text)),
    ("dns_opt", TEXTS),
    ("dns_search", OneOrList(&Text)),
    ("domainname", Text),
    ("entrypoint", COMMAND),
    ("env_file", OneOrList(&Short("path", &Keys(&[("format", Text), ("path", Text), ("required", Text)])))),
    ("environment", Pairs),
    ("expose", TEXTS),
    ("extends", Short("service", &Keys(&[("file", Text), ("service", Text)]))),
    ("external_links", TEXTS),
    ("extra_hosts", Hosts),
    ("gpus", TextOr(&List(&Keys(DEVICE_REQUEST)))),
    ("group_add", TEXTS),
    ("healthcheck", Keys(HEALTHCHECK)),
    ("hostname", Text),
    ("image", Text),
    ("init", Text),
    ("ipc", Text),
    ("isolation", Refused(WINDOWS)),
    ("label_file", OneOrList(&Text)),
    ("labels", Pairs),
    ("links", TEXTS),
    ("logging", Keys(&[("driver", Text), ("options", Pairs)])),
    ("mac_address", Text),
    ("mem_limit", Text),
    ("mem_reservation", Text),
    ("mem_swappiness", Text),
    ("memswap_limit", Text),
    ("models", MODELS),
    ("network_mode", Text),
    ("networks", NamedOrList(&Keys(ATTACHMENT))),
    ("oom_kill_disable", Text),
    ("oom_score_adj", Text),
    ("pid", Text),
    ("pids_limit", Text),
    ("platform", Text),
    ("ports", List(&TextOr(&Keys(PORT)))),
    ("post_start", HOOKS),
    ("pre_start", PRE_START),
    ("pre_stop", HOOKS),
    ("privileged", Text),
    ("profiles", TEXTS),
    ("provider", Refused("providers are plugins of Docker Compose; Longshore runs only containers")),
    ("pull_policy", Text),
    ("pull_refresh_after", Text),
    ("read_only", Text),
    ("restart", Text),
    ("runtime", Text),
    ("scale", Text),
    ("secrets", List(&Short("source", &Keys(SECRET_GRANT)))),
    ("security_opt", TEXTS),
    ("shm_size", Text),
    ("stdin_open", Text),
    ("stop_grace_period", Text),
    ("stop_signal", Text),
    ("storage_opt", Pairs),
    ("sysctls", Pairs),
    ("tmpfs", OneOrList(&Text)),
    ("triggers", Keys(&[("manual", Text), ("schedule", OneOrList(&Short("cron", &Keys(SCHEDULE))))])),
    ("tty", Text),
    ("ulimits", Named(&Whole(&TextOr(&Keys(&[("hard", Text), ("soft", Text)]))))),
    ("use_api_socket", Refused("your credentials stay on your machine; mount /var/run/docker.sock")),
    ("user", Text),
    ("userns_mode", Text),
    ("uts", Text),
    ("volumes", List(&TextOr(&Keys(MOUNT)))),
    ("volumes_from", TEXTS),
    ("working_dir", Text),
    ("x-longshore", Keys(extension::SERVICE)),
    ("x-pre_deploy", Keys(PRE_DEPLOY)),
];

const BUILD: Table = &[
    ("additional_contexts", Pairs),
    ("args", Pairs),
    ("cache_from", Unused),
    ("cache_to", Unused),
    ("context", Text),
    ("dockerfile", Text),
    ("dockerfile_inline", Text),
    ("entitlements", Refused("builds run without extra privileges")),
    ("extra_hosts", Hosts),
    ("isolation", Refused(WINDOWS)),
    ("labels", Pairs),
    ("network", Text),
    ("no_cache", Text),
    ("no_cache_filter", NoEffect("the cache is used for all stages, or with `no_cache` for none")),
    ("platforms", TEXTS),
    ("privileged", Refused("builds run without extra privileges")),
    ("provenance", NoEffect("builds make no attestations")),
    ("pull", Text),
    ("sbom", NoEffect("builds make no attestations")),
    ("secrets", List(&Short("source", &Keys(GRANT)))),
    ("shm_size", Refused("builds run with the engine's limits")),
    ("ssh", Refused("the build runs on a host that has no SSH agent of yours; use `build.secrets`")),
    ("tags", TEXTS),
    ("target", Text),
    ("ulimits", Refused("builds run with the engine's limits")),
];

const RATES: Shape = List(&Keys(&[("path", Text), ("rate", Text)]));
const BLKIO: Table = &[
    ("device_read_bps", RATES),
    ("device_read_iops", RATES),
    ("device_write_bps", RATES),
    ("device_write_iops", RATES),
    ("weight", Text),
    ("weight_device", List(&Keys(&[("path", Text), ("weight", Text)]))),
];

const HEALTHCHECK: Table = &[
    ("disable", Text),
    ("interval", Text),
    ("retries", Text),
    ("start_interval", Text),
    ("start_period", Text),
    ("test", COMMAND),
    ("timeout", Text),
];

const GRANT: Table = &[("gid", Text), ("mode", Text), ("source", Text), ("target", Text), ("uid", Text)];
const SECRET_GRANT: Table = &[
    ("gid", Text),
    ("mode", Text),
    ("source", Text),
    ("target", Text),
    ("uid", Text),
    ("x-longshore", Keys(extension::SECRET)),
];

const DEVICE_REQUEST: Table =
    &[("capabilities", TEXTS), ("count", Text), ("device_ids", TEXTS), ("driver", Text), ("options", Pairs)];

const PORT: Table = &[
    ("app_protocol", Unused),
    ("host_ip", Text),
    ("mode", Text),
    ("name", Unused),
    ("protocol", Text),
    ("published", Text),
    ("target", Text),
    ("x-longshore", Keys(extension::PORT)),
];

const MOUNT: Table = &[
    (
        "bind",
        Keys(&[("create_host_path", Text), ("propagation", Text), ("recursive", Text), ("selinux", Text)]),
    ),
    // For Docker Desktop on macOS.
    ("consistency", Unused),
    ("image", Keys(&[("subpath", Text)])),
    ("read_only", Text),
    ("source", Text),
    ("target", Text),
    ("tmpfs", Keys(&[("mode", Text), ("size", Text)])),
    ("type", Text),
    ("volume", Keys(MOUNTED_VOLUME)),
    ("x-longshore", Keys(extension::MOUNT)),
];
const MOUNTED_VOLUME: Table = &[
    ("labels", NoEffect("a volume gets the labels under the top-level `volumes`")),
    ("nocopy", Text),
    ("subpath", Text),
];

const ATTACHMENT: Table = &[
    ("aliases", TEXTS),
    ("driver_opts", Refused("options of the driver can be set only for a whole network")),
    ("gw_priority", Refused("the engine chooses the gateway")),
    ("interface_name", Text),
    ("ipv4_address", Text),
    ("ipv6_address", Text),
    ("link_local_ips", TEXTS),
    ("mac_address", Text),
    ("priority", Text),
];

const DEPLOY: Table = &[
    ("endpoint_mode", NoEffect("Longshore resolves the names of services in one way")),
    ("labels", NoEffect("these label a service of Swarm; containers get the service's `labels`")),
    ("mode", Text),
    ("placement", Keys(PLACEMENT)),
    ("replicas", Text),
    ("resources", Keys(&[("limits", Keys(LIMITS)), ("reservations", Keys(RESERVATIONS))])),
    ("restart_policy", Keys(RESTART_POLICY)),
    ("rollback_config", NoEffect("a failed update returns all replaced containers to their last version")),
    ("update_config", Keys(UPDATE)),
];
const PLACEMENT: Table = &[
    ("constraints", TEXTS),
    ("max_replicas_per_node", NoEffect("replicas are spread over the hosts, without a limit for each")),
    ("preferences", NoEffect("replicas are spread over the hosts, whatever their labels")),
];
const LIMITS: Table = &[("cpus", Text), ("memory", Text), ("pids", Text)];
const RESERVATIONS: Table = &[
    ("cpus", NoEffect("processors are not reserved")),
    ("devices", List(&Keys(DEVICE_REQUEST))),
    ("generic_resources", Refused("hosts announce no generic resources; use `devices`")),
    ("memory", Text),
];
const RESTART_PACE: Shape = NoEffect("the fleet restarts a container with growing pauses");
const RESTART_POLICY: Table =
    &[("condition", Text), ("delay", RESTART_PACE), ("max_attempts", Text), ("window", RESTART_PACE)];
const UPDATE: Table = &[
    ("delay", Text),
    ("failure_action", Text),
    ("max_failure_ratio", NoEffect("an update is rolled back at its first failure")),
    ("monitor", Text),
    ("order", Text),
    ("parallelism", Text),
];

const NETWORK: Table = &[
    // Any container can join a bridge.
    ("attachable", Unused),
    ("driver", Text),
    ("driver_opts", Pairs),
    ("enable_ipv4", Text),
    ("enable_ipv6", Text),
    ("external", EXTERNAL),
    ("internal", Text),
    ("ipam", Keys(&[("config", List(&Keys(SUBNET))), ("driver", Text), ("options", OWN_IPAM)])),
    ("labels", Pairs),
    ("name", Text),
];
const OWN_IPAM: Shape = Refused("this needs a network that you create on the hosts and mark `external`");
const SUBNET: Table = &[("aux_addresses", OWN_IPAM), ("gateway", Text), ("ip_range", Text), ("subnet", Text)];

const VOLUME: Table = &[
    ("driver", Text),
    ("driver_opts", Pairs),
    ("external", EXTERNAL),
    ("labels", Pairs),
    ("name", Text),
    ("x-longshore", Keys(extension::VOLUME)),
];

const SECRET: Table = &[
    ("driver", SWARM_DRIVER),
    ("driver_opts", SWARM_DRIVER),
    ("environment", Text),
    ("external", EXTERNAL),
    ("file", Text),
    ("labels", Unused),
    ("name", Text),
    ("template_driver", SWARM_DRIVER),
];

const CONFIG: Table = &[
    ("content", Text),
    ("environment", Text),
    ("external", EXTERNAL),
    ("file", Text),
    ("labels", Unused),
    ("name", Text),
    ("template_driver", SWARM_DRIVER),
];
