//! The table of all options.

use serde_json::Value;

use super::RunOption;
use super::mounts::{mount, tmpfs, volume_with_modes};
use super::values::*;

type Parse = fn(&str) -> Result<Value, String>;

const fn row(
    name: &'static str,
    value: Option<&'static str>,
    path: &'static str,
    parse: Parse,
    help: &'static str,
) -> RunOption {
    RunOption { name, short: None, aliases: &[], value, many: false, help, path, parse }
}

/// A boolean option.
const fn flag(name: &'static str, path: &'static str, help: &'static str) -> RunOption {
    row(name, None, path, boolean, help)
}

/// An option with one value.
const fn one(
    name: &'static str,
    value: &'static str,
    path: &'static str,
    parse: Parse,
    help: &'static str,
) -> RunOption {
    row(name, Some(value), path, parse, help)
}

/// An option that may be repeated.
const fn many(
    name: &'static str,
    value: &'static str,
    path: &'static str,
    parse: Parse,
    help: &'static str,
) -> RunOption {
    RunOption { many: true, ..row(name, Some(value), path, parse, help) }
}

impl RunOption {
    const fn short(self, short: char) -> Self {
        Self { short: Some(short), ..self }
    }

    const fn parsed_by(self, parse: Parse) -> Self {
        Self { parse, ..self }
    }

    const fn or(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }
}

/// Options of `docker run` that have no field in a run request, sorted by name.
pub static OPTIONS: &[RunOption] = &[
    many("add-host", "HOST:IP", "HostConfig.ExtraHosts", host, "Add a host-to-IP mapping to /etc/hosts"),
    many(
        "annotation",
        "KEY=VALUE",
        "HostConfig.Annotations",
        key_value,
        "Add an annotation for the OCI runtime",
    ),
    one(
        "blkio-weight",
        "NUMBER",
        "HostConfig.BlkioWeight",
        weight,
        "Relative weight of block I/O, 10 to 1000; 0: no weight",
    ),
    many(
        "blkio-weight-device",
        "DEVICE:NUMBER",
        "HostConfig.BlkioWeightDevice",
        device_weight,
        "Relative weight of block I/O on one device",
    ),
    many("cap-add", "CAPABILITY", "HostConfig.CapAdd", item, "Add a Linux capability"),
    many("cap-drop", "CAPABILITY", "HostConfig.CapDrop", item, "Drop a Linux capability"),
    one(
        "cgroup-parent",
        "CGROUP",
        "HostConfig.CgroupParent",
        text,
        "Parent cgroup of the container's cgroup",
    ),
    one("cgroupns", "host|private", "HostConfig.CgroupnsMode", host_or_private, "Cgroup namespace to use"),
    one("cpu-period", "MICROSECONDS", "HostConfig.CpuPeriod", number, "Period of the CPU quota (CFS)"),
    one("cpu-quota", "MICROSECONDS", "HostConfig.CpuQuota", number, "CPU time allowed in each period (CFS)"),
    one(
        "cpu-rt-period",
        "MICROSECONDS",
        "HostConfig.CpuRealtimePeriod",
        number,
        "Period of the real-time CPU limit",
    ),
    one(
        "cpu-rt-runtime",
        "MICROSECONDS",
        "HostConfig.CpuRealtimeRuntime",
        number,
        "Real-time CPU time allowed in each period",
    ),
    one(
        "cpu-shares",
        "NUMBER",
        "HostConfig.CpuShares",
        number,
        "Relative weight of CPU time; the usual weight is 1024",
    )
    .short('c'),
    one(
        "cpuset-cpus",
        "LIST",
        "HostConfig.CpusetCpus",
        text,
        "CPUs that the container may use, such as 0-3 or 0,2",
    ),
    one(
        "cpuset-mems",
        "LIST",
        "HostConfig.CpusetMems",
        text,
        "NUMA memory nodes that the container may use, such as 0,1",
    ),
    many("device", "HOST[:CONTAINER][:rwm]", "HostConfig", device, "Add a device of the host"),
    many(
        "device-cgroup-rule",
        "RULE",
        "HostConfig.DeviceCgroupRules",
        cgroup_rule,
        "Add a rule to the list of allowed devices, such as 'c 42:* rwm'",
    ),
    many(
        "device-read-bps",
        "DEVICE:SIZE",
        "HostConfig.BlkioDeviceReadBps",
        device_bytes,
        "Limit reads from a device, in bytes per second",
    ),
    many(
        "device-read-iops",
        "DEVICE:NUMBER",
        "HostConfig.BlkioDeviceReadIOps",
        device_count,
        "Limit reads from a device, in operations per second",
    ),
    many(
        "device-write-bps",
        "DEVICE:SIZE",
        "HostConfig.BlkioDeviceWriteBps",
        device_bytes,
        "Limit writes to a device, in bytes per second",
    ),
    many(
        "device-write-iops",
        "DEVICE:NUMBER",
        "HostConfig.BlkioDeviceWriteIOps",
        device_count,
        "Limit writes to a device, in operations per second",
    ),
    many("dns", "IP", "HostConfig.Dns", ip_item, "Use this DNS server"),
    many("dns-option", "OPTION", "HostConfig.DnsOptions", item, "Set a DNS resolver option").or(&["dns-opt"]),
    many("dns-search", "DOMAIN", "HostConfig.DnsSearch", item, "Add a DNS search domain"),
    one("domainname", "NAME", "Domainname", text, "NIS domain name of the container"),
    many(
        "expose",
        "PORT[/udp]",
        "ExposedPorts",
        exposed_ports,
        "Expose a port or a range of ports, without publishing it",
    ),
    many("gpus", "all|NUMBER|device=ID", "HostConfig.DeviceRequests", gpus, "Add GPUs of the host"),
    many("group-add", "GROUP", "HostConfig.GroupAdd", item, "Add a group to the container's user"),
    one(
        "health-cmd",
        "COMMAND",
        "Healthcheck.Test",
        health_command,
        "Command that checks the container's health",
    ),
    one("health-interval", "DURATION", "Healthcheck.Interval", nanoseconds, "Time between health checks"),
    one(
        "health-retries",
        "NUMBER",
        "Healthcheck.Retries",
        count,
        "Consecutive failed checks that make the container unhealthy",
    ),
    one(
        "health-start-interval",
        "DURATION",
        "Healthcheck.StartInterval",
        nanoseconds,
        "Time between health checks during the start period",
    ),
    one(
        "health-start-period",
        "DURATION",
        "Healthcheck.StartPeriod",
        nanoseconds,
        "Time after the start during which failed checks do not count",
    ),
    one("health-timeout", "DURATION", "Healthcheck.Timeout", nanoseconds, "Time limit of one health check"),
    one("hostname", "NAME", "Hostname", text, "Host name of the container (-h shows the help)"),
    flag("init", "HostConfig.Init", "Run an init process that forwards signals and reaps processes"),
    flag("interactive", "OpenStdin", "Keep standard input open").short('i'),
    one("ip", "IP", "@.IPAMConfig.IPv4Address", ip, "IPv4 address in the network of --network"),
    one("ip6", "IP", "@.IPAMConfig.IPv6Address", ip, "IPv6 address in the network of --network"),
    one(
        "ipc",
        "MODE",
        "HostConfig.IpcMode",
        text,
        "IPC namespace to use: none, private, shareable, host or container:NAME",
    ),
    many("link", "CONTAINER[:ALIAS]", "HostConfig.Links", item, "Add a link to another container"),
    many("link-local-ip", "IP", "@.IPAMConfig.LinkLocalIPs", ip_item, "Add a link-local address"),
    one("log-driver", "DRIVER", "HostConfig.LogConfig.Type", text, "Logging driver"),
    many(
        "log-opt",
        "KEY=VALUE",
        "HostConfig.LogConfig.Config",
        key_value,
        "Set an option of the logging driver",
    ),
    one(
        "mac-address",
        "MAC",
        "@.MacAddress",
        mac,
        "MAC address in the network of --network (Engine 25 or later)",
    ),
    one("memory-reservation", "SIZE", "HostConfig.MemoryReservation", size, "Soft limit of memory"),
    one(
        "memory-swap",
        "SIZE",
        "HostConfig.MemorySwap",
        size_or_unlimited,
        "Limit of memory and swap together; -1: unlimited swap",
    ),
    one(
        "memory-swappiness",
        "NUMBER",
        "HostConfig.MemorySwappiness",
        swappiness,
        "Tendency to swap memory out, 0 to 100",
    ),
    many("mount", "SPEC", "HostConfig.Mounts", mount, "Add a mount, such as type=bind,source=/a,target=/b"),
    many("network-alias", "NAME", "@.Aliases", item, "Add an alias in the network of --network")
        .or(&["net-alias"]),
    flag("no-healthcheck", "Healthcheck.Test", "Disable the health check of the image")
        .parsed_by(no_health_check),
    flag("oom-kill-disable", "HostConfig.OomKillDisable", "Exempt the container from the OOM killer"),
    one(
        "oom-score-adj",
        "NUMBER",
        "HostConfig.OomScoreAdj",
        oom_score,
        "Preference of the OOM killer, -1000 (last) to 1000 (first)",
    ),
    one("pid", "host|container:NAME", "HostConfig.PidMode", text, "PID namespace to use"),
    one("pids-limit", "NUMBER", "HostConfig.PidsLimit", number, "Maximum number of processes; -1: no limit"),
    one("platform", "OS/ARCH", "", platform, "Platform of the image, such as linux/arm64"),
    flag("privileged", "HostConfig.Privileged", "Give the container all privileges of the host's root"),
    flag("publish-all", "HostConfig.PublishAllPorts", "Publish all exposed ports to free ports of the host")
        .short('P'),
    one("pull", "always|missing|never", "", pull, "When to pull the image before running"),
    flag("read-only", "HostConfig.ReadonlyRootfs", "Mount the container's root file system read-only"),
    flag("rm", "HostConfig.AutoRemove", "Remove the container when it exits"),
    one("runtime", "RUNTIME", "HostConfig.Runtime", text, "OCI runtime to use"),
    many(
        "security-opt",
        "OPTION",
        "HostConfig",
        security,
        "Set a security option, such as no-new-privileges or seccomp=FILE",
    ),
    one("shm-size", "SIZE", "HostConfig.ShmSize", size, "Size of /dev/shm, such as 1g"),
    one("stop-signal", "SIGNAL", "StopSignal", text, "Signal that stops the container, such as SIGQUIT"),
    many(
        "storage-opt",
        "KEY=VALUE",
        "HostConfig.StorageOpt",
        key_value,
        "Set an option of the storage driver",
    ),
    many(
        "sysctl",
        "KEY=VALUE",
        "HostConfig.Sysctls",
        sysctl,
        "Set a kernel parameter of the container, such as net.core.somaxconn=1024",
    ),
    many("tmpfs", "PATH[:OPTIONS]", "HostConfig.Tmpfs", tmpfs, "Mount a tmpfs"),
    flag("tty", "Tty", "Allocate a pseudo-terminal").short('t'),
    many(
        "ulimit",
        "NAME=SOFT[:HARD]",
        "HostConfig.Ulimits",
        ulimit,
        "Set a resource limit, such as nofile=1024",
    ),
    one("userns", "host", "HostConfig.UsernsMode", host_only, "User namespace to use"),
    one("uts", "host", "HostConfig.UTSMode", host_only, "UTS namespace (host name) to use"),
    one("volume-driver", "DRIVER", "HostConfig.VolumeDriver", text, "Driver for the container's new volumes"),
    many(
        "volumes-from",
        "CONTAINER[:ro]",
        "HostConfig.VolumesFrom",
        item,
        "Mount the volumes of another container",
    ),
];

/// Options that have a field in a run request, for values that the field cannot hold.
pub(super) static RARE_VALUES: &[RunOption] = &[
    one("attach", "true", "", attach, "Create the container for an attached client, which starts it"),
    many("env", "NAME", "Env", item, "Remove a variable of the image"),
    many("health-exec", "WORD", "", health_word, "A word of a health check that runs without a shell"),
    many("publish", "PORT/sctp", "", rare_port, "Publish an SCTP port, or use any free port of a range"),
    many(
        "volume",
        "SOURCE:TARGET:MODES",
        "HostConfig.Binds",
        volume_with_modes,
        "Mount a volume with modes other than `ro`",
    ),
];

/// Options of `docker run` that are not supported, and why.
pub static REFUSED: &[(&str, &str)] = &[
    ("cidfile", "a run can have several containers; `--format json` prints their ids"),
    ("cpu-count", "it is for Windows only; use --cpus"),
    ("cpu-percent", "it is for Windows only; use --cpus"),
    ("detach-keys", "the keys are fixed; detach with Ctrl-P Ctrl-Q"),
    ("disable-content-trust", "Docker no longer has content trust; omit the option"),
    ("io-maxbandwidth", "it is for Windows only; use --device-read-bps"),
    ("io-maxiops", "it is for Windows only; use --device-read-iops"),
    ("isolation", "it is for Windows only"),
    ("kernel-memory", "the kernel no longer has this limit; omit the option"),
    ("sig-proxy", "signals are not forwarded: without a terminal, Ctrl-C leaves the container running"),
    ("use-api-socket", "mount the engine's socket instead: -v /var/run/docker.sock:/var/run/docker.sock"),
];
