//! Tests of confinement: what common clients send passes, and nothing can mount a path of the host.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::body::BodyType;
use super::super::recorded::Recorded;
use super::super::routes::Payload;
use super::*;

/// The rule `/srv/shared/**:ro`.
fn shared(path: &str, read_only: bool) -> bool {
    read_only && (path == "/srv/shared" || path.starts_with("/srv/shared/"))
}

fn confined(kind: BodyType, body: &Value) -> Result<References, Refusal> {
    check(&Body::decode(kind, body.to_string().as_bytes())?, Some(&shared))
}

/// Checks a `create` with this `HostConfig`.
fn host(config: Value) -> Result<References, Refusal> {
    confined(BodyType::Container, &json!({ "Image": "web", "HostConfig": config }))
}

fn names(names: &BTreeSet<String>) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

#[test]
fn requests_of_real_clients_are_confined() {
    let mut containers = 0;
    for recorded in Recorded::all() {
        let (Some(body), Payload::Json(kind)) = (&recorded.body, recorded.request().route.payload) else {
            continue;
        };
        confined(kind, body).unwrap_or_else(|refusal| panic!("{}: {refusal}", recorded.name()));
        containers += usize::from(kind == BodyType::Container);
    }
    assert!(containers >= 9, "{containers}");
}

#[test]
fn harmless_options_are_free() {
    for config in [
        json!({ "Privileged": false, "Devices": [], "PidMode": "", "CapAdd": ["KILL", "cap_chown"] }),
        json!({ "NetworkMode": "none", "IpcMode": "shareable", "CgroupnsMode": "", "Runtime": "runc" }),
        json!({ "SecurityOpt": ["no-new-privileges:true", "seccomp=builtin"], "OomScoreAdj": 500 }),
        json!({ "Binds": ["/srv/shared/a:/a:ro", "data:/data:rw,z", "/a"], "StorageOpt": { "size": "1" } }),
        json!({ "Mounts": [{ "Type": "bind", "Source": "/srv/shared/", "Target": "/a", "ReadOnly": true }] }),
        json!({ "Mounts": [{ "Type": "tmpfs", "Target": "/a", "TmpfsOptions": { "Options": [["exec"]] } }] }),
        json!({ "Tmpfs": { "/run": "rw,size=64m,mode=1777" }, "Sysctls": { "net.core.somaxconn": "1" } }),
        json!({ "LogConfig": { "Type": "local", "Config": { "max-size": "1m" } }, "MemorySwap": -1 }),
    ] {
        host(config.clone()).unwrap_or_else(|refusal| panic!("{config}: {refusal}"));
    }
}

#[test]
fn options_that_reach_the_host_are_refused() {
    for (config, option) in [
        (json!({ "Privileged": true }), "--privileged"),
        (json!({ "Devices": [{ "PathOnHost": "/dev/sda" }] }), "devices"),
        (json!({ "DeviceCgroupRules": ["a *:* rwm"] }), "devices"),
        (json!({ "DeviceRequests": [{ "Count": -1 }] }), "devices"),
        (json!({ "CapAdd": ["CHOWN", "SYS_ADMIN"] }), "--cap-add \"SYS_ADMIN\""),
        (json!({ "CapAdd": ["all"] }), "--cap-add \"all\""),
        (json!({ "SecurityOpt": ["seccomp=unconfined"] }), "--security-opt"),
        (json!({ "SecurityOpt": ["label=disable"] }), "--security-opt"),
        (json!({ "MaskedPaths": [] }), "systempaths=unconfined"),
        (json!({ "ReadonlyPaths": ["/a"] }), "systempaths=unconfined"),
        (json!({ "NetworkMode": "host" }), "--network"),
        (json!({ "PidMode": "host" }), "--pid"),
        (json!({ "IpcMode": "host" }), "--ipc"),
        (json!({ "UTSMode": "host" }), "--uts"),
        (json!({ "UsernsMode": "host" }), "--userns"),
        (json!({ "CgroupnsMode": "host" }), "--cgroupns"),
        (json!({ "CgroupParent": "/" }), "--cgroup-parent"),
        (json!({ "Cgroup": "container:a" }), "Cgroup"),
        (json!({ "Runtime": "io.containerd.evil.v1" }), "--runtime"),
        (json!({ "Annotations": { "run.oci.a": "" } }), "--annotation"),
        (json!({ "Isolation": "process" }), "--isolation"),
        (json!({ "LogConfig": { "Type": "syslog" } }), "--log-driver"),
        (json!({ "LogConfig": { "Config": { "syslog-address": "unix:///a" } } }), "--log-opt"),
        (json!({ "StorageOpt": { "dm.basesize": "1" } }), "--storage-opt"),
        (json!({ "Sysctls": { "kernel.core_pattern": "|/a" } }), "--sysctl"),
        (json!({ "CpuRealtimeRuntime": 5 }), "real-time"),
        (json!({ "OomScoreAdj": -1 }), "--oom-score-adj"),
        (json!({ "OomKillDisable": true }), "--oom-kill-disable"),
    ] {
        let refusal = host(config.clone()).expect_err(&config.to_string());
        let text = String::from_utf8(refusal.to_json(None)).unwrap().replace("\\\"", "\"");
        assert!(refusal.status() == 403 && text.contains(option), "{config}: {text}");
        let body = json!({ "HostConfig": config }).to_string();
        let body = Body::decode(BodyType::Container, body.as_bytes()).unwrap();
        assert!(check(&body, None).is_ok(), "callers with the permission host may use {config}");
    }
    for (kind, body) in [
        (BodyType::Exec, json!({ "Cmd": ["a"], "Privileged": true })),
        (BodyType::Update, json!({ "Devices": [{ "PathOnHost": "/dev/sda" }] })),
        (BodyType::Update, json!({ "CgroupParent": "/" })),
        (BodyType::Container, json!({ "NetworkingConfig": { "EndpointsConfig": { "host": {} } } })),
    ] {
        assert_eq!(confined(kind, &body).expect_err(&body.to_string()).status(), 403);
    }
}

#[test]
fn references_are_found() {
    let found = host(json!({
        "Binds": ["data:/data", "/srv/shared/a:/a:ro"], "VolumesFrom": ["db:ro"], "PidMode": "container:web",
        "NetworkMode": "container:proxy", "Links": ["cache:c"],
        "Mounts": [
            { "Type": "volume", "Source": "logs", "Target": "/l" },
            { "Type": "image", "Source": "tools:1", "Target": "/t" },
            { "Type": "volume", "Target": "/a" },
        ],
    }))
    .unwrap();
    assert_eq!(names(&found.containers), ["cache", "db", "proxy", "web"]);
    assert_eq!(names(&found.volumes), ["data", "logs"]);
    assert_eq!((names(&found.images), names(&found.host_paths)), (vec!["tools:1"], vec!["/srv/shared/a"]));
    let connect = json!({ "Container": "web", "EndpointConfig": { "Links": ["db:x"] } });
    assert_eq!(names(&confined(BodyType::Connect, &connect).unwrap().containers), ["db", "web"]);
    for config in [
        json!({ "VolumesFrom": ["../db"] }),
        json!({ "PidMode": "container:" }),
        json!({ "Binds": ["../a:/a"] }),
    ] {
        assert_eq!(host(config).unwrap_err().status(), 400);
    }
}

#[test]
fn refused_mounts_tell_what_is_allowed() {
    let refusal = |bind: &str| host(json!({ "Binds": [bind] })).unwrap_err();
    assert_eq!(
        refusal("/etc:/etc:ro").to_string(),
        "the policy does not allow containers to mount \"/etc\"; this needs the permission host"
    );
    let writable = refusal("/srv/shared/a:/a");
    assert!(writable.to_string().contains("\"/srv/shared/a\" only for reading"), "{writable}");
    assert_eq!(writable.hint().unwrap(), "-v /srv/shared/a:TARGET:ro");
}

#[test]
fn op_run_passes_the_same_check() {
    let run = |option: &str, value: &str| {
        let mut spec = ContainerSpec::of("nginx".parse().unwrap());
        match option {
            "volume" => spec.mounts = vec![value.parse().unwrap()],
            "network" => spec.network = Some(value.to_owned()),
            _ => drop(spec.more.options.insert(option.to_owned(), vec![value.to_owned()])),
        }
        check_run(&spec, &shared)
    };
    for (option, value) in [
        ("privileged", "true"),
        ("device", "/dev/sda"),
        ("gpus", "all"),
        ("cap-add", "SYS_ADMIN"),
        ("security-opt", "systempaths=unconfined"),
        ("pid", "host"),
        ("pid", "container:db"),
        ("volumes-from", "db"),
        ("network", "host"),
        ("volume", "/:/host"),
        ("volume", "/srv/shared/a:/a"),
        ("mount", "type=bind,source=/,target=/host"),
        (
            "mount",
            "type=volume,source=a,target=/a,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/",
        ),
    ] {
        assert_eq!(run(option, value).expect_err(value).status(), 403, "--{option} {value}");
    }
    for (option, value) in [
        ("volume", "/srv/shared/a:/a:ro"),
        ("volume", "data:/data"),
        ("cpu-shares", "5"),
        ("hostname", "web"),
        ("read-only", "true"),
        ("cap-drop", "ALL"),
    ] {
        run(option, value).unwrap_or_else(|refusal| panic!("--{option} {value}: {refusal}"));
    }
}

/// A path outside `/srv/shared`, in some spelling.
fn host_path() -> impl Strategy<Value = String> {
    let known =
        ["/", "/etc", "/var/run/docker.sock", "/srv", "/srv/sharedevil", "/srv/shared/../..", "//", "/."];
    prop_oneof![
        prop::sample::select(known.map(str::to_owned).to_vec()),
        "/[a-r]{1,3}(/[a-z.]{1,3}){0,2}/?",
        "/srv/shared/(a/)?\\.\\./(\\.\\./)?[a-z]{0,3}",
        "/srv/shared(\\\\|//|/\\./)[a-z]{1,3}",
    ]
}

/// A `HostConfig` that mounts a path, in one of the ways that the API has.
fn mounting(path: &str, way: usize, read_only: bool) -> Value {
    let mode = if read_only { "ro" } else { "rw" };
    let options = json!({ "type": "none", "o": format!("bind,{mode}"), "device": path });
    let volume = |options: Value| {
        let driver = json!({ "Name": "local", "Options": options });
        let options = json!({ "DriverConfig": driver });
        json!({ "Mounts": [{ "Type": "volume", "Source": "v", "Target": "/m", "VolumeOptions": options }] })
    };
    match way {
        0 => json!({ "Binds": [format!("{path}:/m")] }),
        1 => json!({ "Binds": ["data:/data", format!("{path}:/m:{mode}")] }),
        2 => json!({ "Mounts": [{ "Type": "bind", "Source": path, "Target": "/m", "ReadOnly": read_only }] }),
        3 => volume(options),
        4 => volume(json!({ "type": "tmpfs", "o": "size=1m,bind", "device": path })),
        5 => volume(json!({ "type": "none", "o": "rbind", "device": path })),
        6 => volume(json!({ "type": "ext4", "device": path })),
        7 => json!({ "Tmpfs": { "/m": "bind" }, "Binds": [format!("{path}:/m:{mode}")] }),
        8 => json!({ "VolumeDriver": "local-persist", "Binds": ["v:/m"] }),
        _ => json!({ "Mounts": [{ "Type": "npipe", "Source": path, "Target": "/m" }] }),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_way_to_mount_the_host_passes(path in host_path(), way in 0..10_usize, read_only in any::<bool>()) {
        let config = mounting(&path, way, read_only);
        let result = host(config.clone());
        prop_assert!(matches!(result, Err(Refusal::Confined { .. })), "{config}: {result:?}");
        if way == 3 {
            let options = &config["Mounts"][0]["VolumeOptions"]["DriverConfig"]["Options"];
            let result = confined(BodyType::Volume, &json!({ "Name": "v", "DriverOpts": options }));
            prop_assert!(matches!(result, Err(Refusal::Confined { .. })), "{options}: {result:?}");
        }
    }

    /// Whatever the spelling, only paths that the policy allows are left.
    #[test]
    fn allowed_paths_are_reported(bind in "(/srv/shared|/etc|data|\\.\\.|/|a|:|ro|rw|z|,){1,8}") {
        if let Ok(found) = host(json!({ "Binds": [bind] })) {
            let climbs = |path: &str| path.split('/').any(|part| part == "..");
            prop_assert!(found.host_paths.iter().all(|path| shared(path, true) && !climbs(path)));
            let mounts_host = bind.starts_with('/') && bind.contains(':');
            prop_assert_eq!(found.host_paths.len(), usize::from(mounts_host), "{}", bind);
        }
    }
}
