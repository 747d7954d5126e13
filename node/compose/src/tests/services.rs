//! What the keys of a service become.

use super::{Folder, map, web};
use crate::{Attachment, Condition, Content, Copies, Dockerfile, Grant, Networking, Restart, Share, Source};

/// Keys, and the options that they become.
const OPTIONS: &[(&str, &str)] = &[
    ("init: yes, tty: false, stdin_open: 'true', hostname: '${EMPTY}'", "init true|interactive true"),
    ("cap_add: [A, B, A], dns: 1.1.1.1, group_add: [44]", "cap-add A|cap-add B|dns 1.1.1.1|group-add 44"),
    (
        "shm_size: 1kb, memswap_limit: -1, cpu_rt_period: 2ms",
        "cpu-rt-period 2000|memory-swap -1|shm-size 1024",
    ),
    ("ulimits: {nproc: 5, nofile: {soft: 1, hard: -1}}", "ulimit nofile=1:-1|ulimit nproc=5:5"),
    (
        "sysctls: [net.a=1], logging: {driver: local, options: {a: 2}}",
        "log-driver local|log-opt a=2|sysctl net.a=1",
    ),
    (
        "extra_hosts: ['a=[::1]', 'b:host-gateway', 'c:::2']",
        "add-host a:::1|add-host b:host-gateway|add-host c:::2",
    ),
    ("extra_hosts: {a: [10.0.0.1, 10.0.0.2]}", "add-host a:10.0.0.1|add-host a:10.0.0.2"),
    ("healthcheck: {test: a || b, interval: 1m30s}", "health-cmd a || b|health-interval 90s"),
    ("healthcheck: {test: [CMD, a, a], timeout: .5s}", "health-exec a|health-exec a|health-timeout 500ms"),
    (
        "healthcheck: {test: [CMD-SHELL, a, b]}",
        "health-exec /bin/sh|health-exec -c|health-exec a|health-exec b",
    ),
    ("healthcheck: {test: [NONE], retries: 3}", "no-healthcheck true"),
    ("healthcheck: {test: a, disable: true}", "no-healthcheck true"),
    ("devices: [/dev/a:/dev/c, {source: /dev/b, target: /dev/c, permissions: r}]", "device /dev/b:/dev/c:r"),
    ("gpus: all", "gpus all"),
    ("gpus: [{driver: nvidia, device_ids: ['0', '1']}]", "gpus driver=nvidia,\"device=0,1\""),
    ("deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}", "gpus count=all"),
    (
        "deploy: {resources: {limits: {pids: 9}, reservations: {memory: 1k}}}",
        "memory-reservation 1024|pids-limit 9",
    ),
    ("blkio_config: {device_read_bps: [{path: /dev/a, rate: 1k}]}", "device-read-bps /dev/a:1024"),
    ("pull_policy: if_not_present, pid: host, external_links: ['a:b']", "link a:b|pid host|pull missing"),
    ("volumes_from: ['container:a:ro'], expose: [53/udp]", "expose 53/udp|volumes-from a:ro"),
    ("tmpfs: /a, volumes: [{type: tmpfs, target: /b, tmpfs: {mode: 01777}}]", "tmpfs /b:mode=1777|tmpfs /a"),
    ("volumes: [{type: image, source: a, target: /b}]", "mount type=image,source=a,target=/b"),
    (
        "security_opt: ['seccomp:p.json', 'label:disable']",
        "security-opt seccomp={}|security-opt label:disable",
    ),
];

#[test]
fn keys_become_options() {
    for (keys, expected) in OPTIONS {
        let folder = Folder::with_web(keys, "");
        folder.write("p.json", "{}\n");
        let options = folder.web().options;
        let typed = options
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| format!("{name} {value}")));
        assert_eq!(typed.collect::<Vec<_>>().join("|"), *expected);
    }
}

#[test]
fn scalars_keep_their_text() {
    let service =
        web("environment: {A: 1.10, B: yes, C: 022, D: 22:22, E: '', F: 'null', TOKEN: , UNSET: ~}");
    let expected = [("A", "1.10"), ("B", "yes"), ("C", "022"), ("D", "22:22"), ("E", ""), ("F", "null")];
    assert_eq!(service.environment, map(&[&expected[..], &[("TOKEN", "hunter2")]].concat()));
    assert_eq!(web("labels: ['a[0].b=c=d', e]").labels, map(&[("a[0].b", "c=d"), ("e", "")]));
}

#[test]
fn ports_have_a_short_and_a_long_form() {
    for (item, expected) in [
        ("80, '${EMPTY}:81', 22:22", "80 81 22>22"),
        ("'21100-21101:80-81/UDP'", "21100>80u 21101>81u"),
        ("'127.0.0.1::80', '[::1]:1:2', '::2:3:4'", "127.0.0.1@80 ::1@1>2 ::2@3>4"),
        ("'0.0.0.0:1:2', '[::]:1:2', '1:2/udp'", "1>2 1>2u"),
        ("'8000-8010:80'", "8000>80"),
        ("{target: 2, published: '1', mode: host, protocol: udp, host_ip: 10.0.0.1}", "10.0.0.1@1>2uh"),
        ("{target: 2, x-longshore: {proxy_protocol: v2}}", "2p"),
    ] {
        let ports = web(&format!("ports: [{item}]")).ports.into_iter().map(|port| {
            let ip = port.host_ip.map(|ip| format!("{ip}@")).unwrap_or_default();
            let published = port.published.map(|number| format!("{number}>")).unwrap_or_default();
            let flags = [(port.is_udp, 'u'), (port.is_host_mode, 'h'), (port.has_proxy_protocol, 'p')];
            let flags: String = flags.into_iter().filter_map(|(is_on, flag)| is_on.then_some(flag)).collect();
            format!("{ip}{published}{}{flags}", port.target)
        });
        assert_eq!(ports.collect::<Vec<_>>().join(" "), expected);
    }
    assert_eq!(web("expose: [81-82, 53/udp, 80/tcp]").exposed, [80, 81, 82]);
}

#[test]
fn mounts_have_a_short_and_a_long_form() {
    let folder = Folder::new(&[]);
    let local = |path: std::path::PathBuf, written: &str, is_data| Source::Local {
        path,
        written: written.into(),
        is_data,
    };
    let (shop, volume) = (&folder.input.folder, |subpath| Source::Volume { key: "v".into(), subpath });
    for (item, source, read_only, modes) in [
        ("/t/", Source::Anonymous, false, ""),
        ("'x:/t', 'v:/t:ro,nocopy'", volume(None), true, "nocopy"),
        ("'/a//b/:/t:z,rshared,cached'", Source::Host("/a/b".into()), false, "z,rshared"),
        ("'.:/t'", local(shop.clone(), ".", false), false, ""),
        ("'./a/../../b:/t'", local(shop.with_file_name("b"), "../b", false), false, ""),
        ("'~/.ssh:/t:ro'", local("/home/ann/.ssh".into(), "~/.ssh", false), true, ""),
        (
            "{type: bind, source: a, target: /t, x-longshore: {data: true}}",
            local(shop.join("a"), "a", true),
            false,
            "",
        ),
        ("{type: volume, source: v, target: /t, volume: {subpath: s}}", volume(Some("s".into())), false, ""),
    ] {
        folder.write(
            "compose.yaml",
            format!("services: {{web: {{image: a, volumes: [{item}]}}}}\nvolumes: {{v: }}"),
        );
        let [mount] = &folder.web().mounts[..] else { panic!("{item}") };
        assert_eq!((&mount.source, mount.read_only), (&source, read_only));
        assert_eq!((mount.target.as_str(), mount.modes.join(",").as_str()), ("/t", modes));
    }
}

#[test]
fn deploy_and_its_older_keys_are_read() {
    let service = web("restart: always, mem_limit: 1m, stop_grace_period: 1.5s, deploy: {replicas: 0, \
         resources: {limits: {cpus: '.25', memory: 1024k}}, restart_policy: {condition: on-failure}, \
         update_config: {order: stop-first, delay: 2s}, \
         placement: {constraints: ['node.hostname==a', 'node.labels.b.c == d']}}");
    assert_eq!((service.restart, service.copies), (Restart::OnFailure, Copies::Replicas(0)));
    assert_eq!((service.memory_bytes, service.cpu_millis), (Some(1 << 20), Some(250)));
    assert_eq!((service.stop_grace_s, service.update.delay_ms), (Some(2), Some(2_000)));
    assert_eq!(service.update.stops_first, Some(true));
    assert_eq!(
        (service.placement.node.as_deref(), service.placement.labels),
        (Some("a"), map(&[("b.c", "d")]))
    );
    assert_eq!(web("deploy: {mode: global}").copies, Copies::Global);
}

#[test]
fn links_and_shared_namespaces_are_dependencies() {
    let others = "  db: {image: a, networks: {x: , y: {priority: 1, aliases: [db, d]}}}\n  \
                  vpn: {image: a, container_name: tunnel}\n  \
                  app: {image: a, network_mode: 'container:tunnel', volumes_from: ['db:ro']}\n\
                  networks: {x: , y: {external: true}, unused: }";
    let keys = "networks: [x], links: ['db:sql'], pid: 'service:vpn', \
                depends_on: {db: {condition: service_healthy}}";
    let project = Folder::with_web(keys, others).load().unwrap();
    let expected = [("db".to_owned(), Condition::Healthy), ("vpn".to_owned(), Condition::Started)];
    assert_eq!(project.services["web"].depends_on, expected.into());
    assert_eq!(project.services["web"].options["link"], ["db:sql"]);
    let aliased = Attachment { aliases: vec!["d".into()], ..Attachment::default() };
    assert_eq!(
        project.services["db"].networking,
        Networking::Networks(vec![("y".into(), aliased), ("x".into(), Attachment::default())])
    );
    let app = &project.services["app"];
    assert_eq!((&app.networking, app.depends_on.len()), (&Networking::Service("vpn".into()), 2));
    assert_eq!(app.shares, [Share { option: "volumes-from", service: "db".into(), read_only: true }]);
    let names: Vec<_> = project.networks.values().map(|network| &network.name).collect();
    assert_eq!(names, ["shop_default", "shop_x", "y"]);
}

#[test]
fn builds_secrets_and_volumes_are_read() {
    let keys = "build: {context: app, dockerfile: ../D, args: [TOKEN, UNSET], \
                secrets: [{source: b, target: id}]}, \
                secrets: [{source: a, mode: 0440, uid: '7', x-longshore: {env: A}}], \
                configs: [c], volumes: ['v:/v']";
    let rest = "secrets: {a: {environment: TOKEN}, b: {external: true, name: n}, unused: }\n\
                configs: {c: {file: c.txt}}\nvolumes: {v: {driver_opts: {type: nfs}}}";
    let project = Folder::with_web(keys, rest).load().unwrap();
    let (service, folder) = (&project.services["web"], &project.folder);
    let build = service.build.as_ref().unwrap();
    assert_eq!(
        (&build.context, &build.dockerfile),
        (&folder.join("app"), &Dockerfile::Path(folder.join("D")))
    );
    assert_eq!((&build.args, &build.secrets), (&map(&[("TOKEN", "hunter2")]), &map(&[("id", "b")])));
    let (source, target, variable) = ("a".into(), "/run/secrets/a".into(), Some("A".into()));
    assert_eq!(
        service.secrets,
        [Grant { source, target, uid: Some(7), gid: None, mode: Some(0o440), variable }]
    );
    assert!(project.secrets.values().eq(&[Content::Value("hunter2".into()), Content::External("n".into())]));
    assert_eq!(
        (service.configs[0].target.as_str(), &project.configs["c"]),
        ("/c", &Content::File(folder.join("c.txt")))
    );
    assert_eq!((project.volumes["v"].name.as_str(), project.volumes["v"].is_shared), ("shop_v", true));
}

#[test]
fn restarts_after_failures_have_the_limit_of_the_file() {
    for (keys, limit) in [
        ("restart: 'on-failure:3'", Some(3)),
        ("restart: 'on-failure:0'", None),
        ("restart: on-failure", None),
        ("restart: always, deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}", Some(2)),
    ] {
        let web = Folder::with_web(keys, "").load().unwrap().services.remove("web").unwrap();
        assert_eq!((web.restart, web.restarts_max), (crate::Restart::OnFailure, limit), "{keys}");
    }
}

#[test]
fn what_could_mislead_gets_a_note() {
    for (keys, note) in [
        ("user: $UNSET$UNSET", "compose.yaml:2: the variable UNSET is not set"),
        ("command: a && b", "ends at `&`"),
        ("deploy: {restart_policy: {max_attempts: 3}}", "no effect without `condition: on-failure`"),
        ("deploy: {labels: [a=b]}", "deploy.labels: this has no effect"),
        ("volumes: ['/a:/a:r0']", "a mode that has no effect"),
        ("volumes: [{type: tmpfs, target: /a, tmpfs: {mode: 1777}}]", "means 03361"),
        ("env_file: bad.env", "bad.env:1: the value of A uses a variable that is not set"),
    ] {
        let folder = Folder::with_web(keys, "");
        folder.write("bad.env", "A=x$hunter2");
        let notes = folder.load().unwrap().notes;
        assert!(notes.len() == 1 && notes[0].contains(note) && !notes[0].contains("hunter2"), "{notes:?}");
    }
    let quiet =
        Folder::with_web("attach: false, develop: {watch: []}, use_api_socket: false", "version: '3'");
    assert_eq!(quiet.load().unwrap().notes, [""; 0]);
}

#[test]
fn hooks_have_a_command_and_its_settings() {
    let service =
        web("post_start: [{command: 'a \"b c\"', user: u, environment: [K=v], privileged: true}], \
                       pre_stop: [{command: [d], working_dir: /w}, {command: e}]");
    let (start, stop) = (&service.post_start[0], &service.pre_stop);
    assert_eq!((start.command.join("|"), &*start.environment["K"]), ("a|b c".to_owned(), "v"));
    assert_eq!((start.user.as_deref(), start.is_privileged, stop[0].is_privileged), (Some("u"), true, false));
    assert_eq!((stop[0].working_dir.as_deref(), &*stop[1].command[0]), (Some("/w"), "e"));
    Folder::with_web("pre_stop: [{command: []}]", "").fails_with("`command` is empty");
    Folder::with_web("pre_start: [{user: a}]", "").fails_with("`command` is empty");
}

#[test]
fn dependencies_can_be_optional_or_restart_their_dependants() {
    let keys = "depends_on: {a: {required: false}, b: {restart: true}}";
    let service = Folder::with_web(keys, "  a: {image: a}\n  b: {image: a}").web();
    assert_eq!([service.optional, service.restarts_with], ["a", "b"].map(|name| [name.to_owned()].into()));
}

#[test]
fn pre_deploy_of_uncloud_is_a_hook() {
    let hooks = |keys| web(keys).routine.pre_start;
    assert_eq!(hooks("x-pre_deploy: {command: [migrate]}"), hooks("pre_start: [{command: [migrate]}]"));
    assert_eq!(hooks("x-pre_deploy: {command: [migrate]}").len(), 1);
}
