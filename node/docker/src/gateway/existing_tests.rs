//! Tests of containers and volumes that exist, as the engine shows them.

use serde_json::{Value, json};

use super::*;

fn shared(path: &str, read_only: bool) -> bool {
    read_only && path.starts_with("/srv/shared/")
}

/// `docker inspect` of a container without options, on a host with cgroup v1.
fn inspected(host_config: &Value, mounts: &Value) -> ContainerInspectResponse {
    let mut config = json!({
        "Binds": null, "LogConfig": { "Type": "syslog" }, "NetworkMode": "bridge", "Runtime": "nvidia",
        "RestartPolicy": { "Name": "no" }, "CgroupnsMode": "host", "IpcMode": "private",
        "Privileged": false, "SecurityOpt": null, "OomKillDisable": false, "ShmSize": 67_108_864,
        "MaskedPaths": ["/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/timer_list", "/sys/firmware"],
        "ReadonlyPaths": READ_ONLY,
    });
    config.as_object_mut().unwrap().extend(host_config.as_object().unwrap().clone());
    serde_json::from_value(json!({ "Name": "/web", "HostConfig": config, "Mounts": mounts })).unwrap()
}

#[test]
fn containers_that_reach_the_host_cannot_be_entered() {
    let mounts = json!([
        { "Type": "volume", "Name": "data", "Source": "/var/lib/docker/volumes/data/_data", "RW": true },
        { "Type": "bind", "Source": "/srv/shared/a", "RW": false },
    ]);
    let found = check_container(&inspected(&json!({ "PidMode": "container:db" }), &mounts), &shared).unwrap();
    assert!(found.volumes.contains("data") && found.containers.contains("db"));
    let socket = json!([{ "Type": "bind", "Source": "/var/run/docker.sock", "RW": true }]);
    for (config, mounts) in [
        (json!({}), &socket),
        (json!({ "Privileged": true }), &json!([])),
        (json!({ "NetworkMode": "host" }), &json!([])),
        (json!({ "CapAdd": ["SYS_ADMIN"] }), &json!([])),
        (json!({ "MaskedPaths": ["/proc/acpi"] }), &json!([])),
        (json!({ "ReadonlyPaths": [] }), &json!([])),
    ] {
        let refusal = check_container(&inspected(&config, mounts), &shared).expect_err(&config.to_string());
        assert!(refusal.to_string().starts_with("the container \"web\" can reach the host: "), "{refusal}");
    }
}

#[test]
fn volumes_that_show_the_host_cannot_be_mounted() {
    let check = |driver: &str, options: Value| {
        let volume = json!({
            "Name": "v", "Driver": driver, "Mountpoint": "", "Scope": "local", "Labels": {},
            "Options": options,
        });
        check_volume(&serde_json::from_value(volume).unwrap(), &shared)
    };
    assert_eq!(check("local", json!({})), Ok(None));
    assert_eq!(check("local", json!({ "type": "tmpfs", "device": "tmpfs", "o": "size=1m,uid=5" })), Ok(None));
    let bind = |path: &str, flags: &str| json!({ "type": "none", "device": path, "o": flags });
    assert_eq!(check("local", bind("/srv/shared/a", "bind,ro")), Ok(Some("/srv/shared/a".to_owned())));
    for (driver, options) in [
        ("local", bind("/", "bind")),
        ("local", bind("/srv/shared/a", "bind")),
        ("local", bind("/srv/shared/a", "bind,ro,remount")),
        ("local", json!({ "type": "nfs", "device": ":/a", "o": "addr=10.0.0.1" })),
        ("sshfs", json!({})),
    ] {
        assert_eq!(check(driver, options.clone()).expect_err(driver).status(), 403, "{options}");
    }
}
