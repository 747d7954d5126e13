//! Tests of the requests that options result in.

use serde_json::{Value, json};

use super::*;

/// Options with their values.
type Typed<'a> = &'a [(&'a str, &'a [&'a str])];

fn options(typed: Typed<'_>) -> RunOptions {
    typed
        .iter()
        .map(|(name, values)| ((*name).to_owned(), values.iter().map(ToString::to_string).collect()))
        .collect()
}

fn request(typed: Typed<'_>) -> Result<Value, String> {
    let mut request = json!({ "HostConfig": { "NetworkMode": "inner" } });
    add_to(&mut request, &options(typed)).map_err(|error| error.to_string())?;
    request["HostConfig"].as_object_mut().unwrap().remove("NetworkMode");
    if request["HostConfig"] == json!({}) {
        request.as_object_mut().unwrap().remove("HostConfig");
    }
    Ok(request)
}

#[test]
fn requests_are_those_of_docker_run() {
    let cases: [(&str, &[&str], Value); 40] = [
        (
            "add-host",
            &["db:10.0.0.1", "x=host-gateway", "y:[::1]"],
            json!({ "HostConfig": { "ExtraHosts": ["db:10.0.0.1", "x:host-gateway", "y:::1"] } }),
        ),
        (
            "cap-add",
            &["NET_ADMIN", "SYS_PTRACE"],
            json!({ "HostConfig": { "CapAdd": ["NET_ADMIN", "SYS_PTRACE"] } }),
        ),
        ("cpu-shares", &["512"], json!({ "HostConfig": { "CpuShares": 512 } })),
        (
            "device",
            &["/dev/fuse"],
            json!({ "HostConfig": { "Devices": [{ "PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm" }] } }),
        ),
        (
            "device",
            &["/dev/a:/dev/b:r"],
            json!({ "HostConfig": { "Devices": [{ "PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "r" }] } }),
        ),
        (
            "device",
            &["nvidia.com/gpu=all"],
            json!({ "HostConfig": { "DeviceRequests": [{ "Driver": "cdi", "DeviceIDs": ["nvidia.com/gpu=all"] }] } }),
        ),
        (
            "device-read-bps",
            &["/dev/sda:1mb"],
            json!({ "HostConfig": { "BlkioDeviceReadBps": [{ "Path": "/dev/sda", "Rate": 1 << 20 }] } }),
        ),
        (
            "device-write-iops",
            &["/dev/sda:100"],
            json!({ "HostConfig": { "BlkioDeviceWriteIOps": [{ "Path": "/dev/sda", "Rate": 100 }] } }),
        ),
        ("dns", &["1.1.1.1"], json!({ "HostConfig": { "Dns": ["1.1.1.1"] } })),
        (
            "expose",
            &["80-81", "53/UDP"],
            json!({ "ExposedPorts": { "80/tcp": {}, "81/tcp": {}, "53/udp": {} } }),
        ),
        (
            "gpus",
            &["all"],
            json!({ "HostConfig": { "DeviceRequests": [{ "Count": -1, "Capabilities": [["gpu"]] }] } }),
        ),
        (
            "gpus",
            &["\"device=0,1\",capabilities=utility"],
            json!({ "HostConfig": { "DeviceRequests": [{ "DeviceIDs": ["0", "1"], "Capabilities": [["utility", "gpu"]] }] } }),
        ),
        (
            "health-cmd",
            &["curl -f localhost"],
            json!({ "Healthcheck": { "Test": ["CMD-SHELL", "curl -f localhost"] } }),
        ),
        ("health-interval", &["1m30s"], json!({ "Healthcheck": { "Interval": 90_000_000_000_i64 } })),
        ("hostname", &["web"], json!({ "Hostname": "web" })),
        ("init", &["true"], json!({ "HostConfig": { "Init": true } })),
        (
            "ip",
            &["10.0.0.9"],
            json!({ "NetworkingConfig": { "EndpointsConfig": { "inner": { "IPAMConfig": { "IPv4Address": "10.0.0.9" } } } } }),
        ),
        (
            "log-opt",
            &["max-size=10m", "max-file=3"],
            json!({ "HostConfig": { "LogConfig": { "Config": { "max-size": "10m", "max-file": "3" } } } }),
        ),
        ("memory-swap", &["-1"], json!({ "HostConfig": { "MemorySwap": -1 } })),
        (
            "mount",
            &["type=bind,src=/a,dst=/b,readonly"],
            json!({ "HostConfig": { "Mounts": [{ "Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true }] } }),
        ),
        (
            "mount",
            &["type=tmpfs,target=/t,tmpfs-size=1m,tmpfs-mode=1777"],
            json!({ "HostConfig": { "Mounts": [{ "Type": "tmpfs", "Target": "/t", "TmpfsOptions": { "SizeBytes": 1 << 20, "Mode": 0o1777 } }] } }),
        ),
        (
            "mount",
            &["source=data,target=/d,volume-opt=type=nfs,volume-opt=device=:/x"],
            json!({ "HostConfig": { "Mounts": [{ "Type": "volume", "Source": "data", "Target": "/d", "VolumeOptions": { "DriverConfig": { "Options": { "type": "nfs", "device": ":/x" } } } }] } }),
        ),
        (
            "network-alias",
            &["db"],
            json!({ "NetworkingConfig": { "EndpointsConfig": { "inner": { "Aliases": ["db"] } } } }),
        ),
        ("no-healthcheck", &["true"], json!({ "Healthcheck": { "Test": ["NONE"] } })),
        ("pids-limit", &["-1"], json!({ "HostConfig": { "PidsLimit": -1 } })),
        ("privileged", &["1"], json!({ "HostConfig": { "Privileged": true } })),
        ("publish-all", &["true"], json!({ "HostConfig": { "PublishAllPorts": true } })),
        ("read-only", &["true"], json!({ "HostConfig": { "ReadonlyRootfs": true } })),
        (
            "security-opt",
            &["no-new-privileges", "systempaths=unconfined"],
            json!({ "HostConfig": { "SecurityOpt": ["no-new-privileges"], "MaskedPaths": [], "ReadonlyPaths": [] } }),
        ),
        (
            "security-opt",
            &["seccomp={ \"a\": 1 }"],
            json!({ "HostConfig": { "SecurityOpt": ["seccomp={\"a\":1}"] } }),
        ),
        ("shm-size", &["1g"], json!({ "HostConfig": { "ShmSize": 1 << 30 } })),
        ("stop-signal", &["SIGQUIT"], json!({ "StopSignal": "SIGQUIT" })),
        (
            "sysctl",
            &["net.core.somaxconn=1024"],
            json!({ "HostConfig": { "Sysctls": { "net.core.somaxconn": "1024" } } }),
        ),
        (
            "tmpfs",
            &["/run:size=64m", "/tmp"],
            json!({ "HostConfig": { "Tmpfs": { "/run": "size=64m", "/tmp": "" } } }),
        ),
        ("tty", &["true"], json!({ "Tty": true })),
        (
            "ulimit",
            &["nofile=1024:2048", "core=-1"],
            json!({ "HostConfig": { "Ulimits": [{ "Name": "nofile", "Soft": 1024, "Hard": 2048 }, { "Name": "core", "Soft": -1, "Hard": -1 }] } }),
        ),
        ("uts", &["host"], json!({ "HostConfig": { "UTSMode": "host" } })),
        ("volume", &["/srv/a:/a:ro,Z"], json!({ "HostConfig": { "Binds": ["/srv/a:/a:ro,Z"] } })),
        ("env", &["DEBUG"], json!({ "Env": ["DEBUG"] })),
        (
            "publish",
            &["5353:53/sctp", "127.0.0.1:8000-8010:80/UDP"],
            json!({ "ExposedPorts": { "53/sctp": {}, "80/udp": {} }, "HostConfig": { "PortBindings": {
                "53/sctp": [{ "HostIp": "", "HostPort": "5353" }],
                "80/udp": [{ "HostIp": "127.0.0.1", "HostPort": "8000-8010" }] } } }),
        ),
    ];
    for (name, values, expected) in cases {
        assert_eq!(request(&[(name, values)]), Ok(expected), "--{name} {values:?}");
    }
}

#[test]
fn invalid_options_are_refused_with_a_reason() {
    let cases: [(Typed<'_>, &str); 30] = [
        (&[("add-host", &["db"])], "HOST:IP"),
        (&[("add-host", &["db:x"])], "neither an IP address"),
        (&[("blkio-weight", &["5"])], "between 10 and 1000"),
        (&[("cgroupns", &["mine"])], "`host` or `private`"),
        (&[("device", &["fuse"])], "absolute"),
        (&[("device", &["/dev/a:/dev/b:x"])], "rwm"),
        (&[("device-cgroup-rule", &["c 1 r"])], "c 42"),
        (&[("device-read-bps", &["sda:1m"])], "/dev/sda"),
        (&[("dns", &["one"])], "IP address"),
        (&[("expose", &["0"])], "port"),
        (&[("gpus", &["some"])], "`all`"),
        (&[("health-interval", &["10us"])], "1ms"),
        (&[("health-cmd", &["true"]), ("no-healthcheck", &["true"])], "contradict"),
        (&[("hostname", &["a", "b"])], "2 times"),
        (&[("log-driver", &["none"]), ("log-opt", &["a=b"])], "--log-opt cannot be used"),
        (&[("memory-swappiness", &["101"])], "between -1 and 100"),
        (&[("mount", &["type=bind,source=a,target=/b"])], "absolute path of the host"),
        (&[("mount", &["source=/a,target=/b"])], "type=bind"),
        (&[("mount", &["colour=red,target=/b"])], "colour"),
        (&[("mount", &["source=data"])], "no target"),
        (&[("oom-score-adj", &["5000"])], "between"),
        (&[("platform", &["linux//"])], "OS/ARCH"),
        (&[("pull", &["sometimes"])], "`always`"),
        (&[("security-opt", &["seccomp=/no/such.json"])], "seccomp profile in JSON"),
        (&[("sysctl", &["vm.swappiness=1"])], "not namespaced"),
        (&[("ulimit", &["nofile=2:1"])], "above"),
        (&[("ulimit", &["files=2"])], "nofile"),
        (&[("volume", &["/a:/b:ro,rw"])], "contradicts"),
        (&[("isolation", &["process"])], "Windows"),
        (&[("colour", &["red"])], "no option --colour"),
    ];
    for (options, why) in cases {
        let refused = request(options).unwrap_err();
        assert!(refused.contains(why), "{options:?}: {refused}");
    }
    for network in [None, Some("host"), Some("container:db")] {
        let refused = check(&options(&[("network-alias", &["db"])]), network).unwrap_err();
        assert!(refused.to_string().contains("add --network"), "{network:?}: {refused}");
    }
}

#[test]
fn named_volumes_are_found_in_mounts_and_volumes() {
    let asked = options(&[
        ("mount", &["source=data,target=/d", "type=bind,source=/a,target=/b", "target=/anonymous"]),
        ("volume", &["logs:/l:nocopy", "/srv/a:/a:z"]),
    ]);
    assert_eq!(volumes(&asked).into_iter().collect::<Vec<_>>(), ["data", "logs"]);
}

#[test]
fn option_names_are_sorted_and_unique() {
    let names: Vec<&str> = OPTIONS.iter().map(|option| option.name).collect();
    assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
    assert!(REFUSED.iter().all(|(name, _)| !names.contains(name)));
}
