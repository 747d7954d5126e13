//! Container options: parsing, printing and limits.

use super::*;

fn spec() -> ContainerSpec {
    ContainerSpec::of("nginx".parse().unwrap())
}

#[test]
fn ports_are_parsed_like_docker_run() {
    let loopback = Some(IpAddr::from([127, 0, 0, 1]));
    let port = |ip, host_port, port, protocol| PortMapping { ip, host_port, port, protocol };
    let cases = [
        ("80", port(None, None, 80, Protocol::Tcp)),
        ("8080:80", port(None, Some(8080), 80, Protocol::Tcp)),
        ("127.0.0.1:8080:80", port(loopback, Some(8080), 80, Protocol::Tcp)),
        ("127.0.0.1::80", port(loopback, None, 80, Protocol::Tcp)),
        ("53:53/udp", port(None, Some(53), 53, Protocol::Udp)),
        ("[::1]:53:53/udp", port(Some("::1".parse().unwrap()), Some(53), 53, Protocol::Udp)),
    ];
    for (text, expected) in cases {
        assert_eq!(text.parse::<PortMapping>(), Ok(expected), "{text}");
        assert_eq!(expected.to_string(), text);
    }
    for (text, same) in [("80/tcp", "80"), (":80", "80"), ("0:80", "80"), ("53:53/UDP", "53:53/udp")] {
        assert_eq!(text.parse::<PortMapping>(), same.parse(), "{text}");
    }
    for bad in ["", ":", "0", "65536", "80:", "a:80", "1:2:3", "80/sctp", "80-90:80", "-1", " 80", "80-90"] {
        assert_eq!(bad.parse::<PortMapping>(), Err(SpecError::Port(bad.to_owned())));
    }
}

#[test]
fn port_range_gives_one_mapping_per_port() {
    let shown =
        |text: &str| PortMapping::all_of(text).map(|all| all.iter().map(ToString::to_string).collect());
    let of = |texts: &[&str]| Ok(texts.iter().map(ToString::to_string).collect::<Vec<_>>());
    assert_eq!(shown("8000-8002:80-82/udp"), of(&["8000:80/udp", "8001:81/udp", "8002:82/udp"]));
    assert_eq!(shown("80-81"), of(&["80", "81"]));
    assert_eq!(shown("127.0.0.1::80-81"), of(&["127.0.0.1::80", "127.0.0.1::81"]));
    assert_eq!(shown("65534-65535:1-2"), of(&["65534:1", "65535:2"]));
    assert_eq!(PortMapping::all_of("1-65535:1-65535"), Err(SpecError::TooManyPorts));
    for bad in ["81-80", "80-", "-80", "80-82:80-81", "0-1:0-1", "1-2-3"] {
        assert_eq!(PortMapping::all_of(bad), Err(SpecError::Port(bad.to_owned())), "{bad}");
    }
}

#[test]
fn volumes_are_parsed_like_docker_run() {
    let mount = |source, target: &str, read_only| Mount { source, target: target.to_owned(), read_only };
    let cases = [
        ("/cache", mount(MountSource::Anonymous, "/cache", false)),
        ("data:/var", mount(MountSource::Volume("data".into()), "/var", false)),
        ("/etc/app:/etc/app:ro", mount(MountSource::Host("/etc/app".into()), "/etc/app", true)),
    ];
    for (text, expected) in cases {
        assert_eq!(text.parse::<Mount>(), Ok(expected.clone()), "{text}");
        assert_eq!(expected.to_string(), text);
    }
    assert_eq!("data:/var:rw".parse::<Mount>(), "data:/var".parse());
    for bad in [
        "", "data", "data:", ":/var", "./a:/var", "a/b:/var", "data:var", "data:/", "/a:/b:/c", "-a:/b",
        "d:/var",
    ] {
        assert_eq!(bad.parse::<Mount>(), Err(SpecError::Mount(bad.to_owned())));
    }
}

#[test]
fn restart_policies_and_variables_round_trip() {
    for text in ["no", "on-failure", "on-failure:3", "always", "unless-stopped"] {
        assert_eq!(text.parse::<RestartPolicy>().unwrap().to_string(), text);
    }
    for bad in ["", "never", "on-failure:", "on-failure:-1", "On-Failure"] {
        assert!(bad.parse::<RestartPolicy>().is_err(), "{bad}");
    }
    let var = |name: &str, value: &str| EnvVar { name: name.to_owned(), value: value.to_owned() };
    assert_eq!("A=b=c".parse(), Ok(var("A", "b=c")));
    assert_eq!("A=".parse(), Ok(var("A", "")));
    for bad in ["", "A", "=b", "A=\0"] {
        assert!(bad.parse::<EnvVar>().is_err(), "{bad:?}");
    }
}

#[test]
fn invalid_specifications_are_refused() {
    assert_eq!(spec().check(), Ok(()));
    let env = |count: usize, bytes: usize| {
        (0..count).map(|i| EnvVar { name: format!("V{i}"), value: "x".repeat(bytes) }).collect()
    };
    let port = |text: &str| text.parse::<PortMapping>().unwrap();
    let mount = |text: &str| text.parse::<Mount>().unwrap();
    let own = BTreeMap::from([(format!("{LABEL_PREFIX}token"), "1".to_owned())]);
    let cases = [
        (ContainerSpec { env: env(20_000, 0), ..spec() }, "262144 bytes"),
        (ContainerSpec { env: env(2, TEXT_BYTES_MAX / 2), ..spec() }, "262144 bytes"),
        (ContainerSpec { labels: own, ..spec() }, "the fleet's own"),
        (ContainerSpec { memory_bytes: Some(MEMORY_MIN - 1), ..spec() }, "6 MiB"),
        (ContainerSpec { cpu_millis: Some(0), ..spec() }, "processor"),
        (ContainerSpec { ports: vec![port("80:80"), port("80:81")], ..spec() }, "the same: 80"),
        (ContainerSpec { mounts: vec![mount("data:/x"), mount("b1:/x")], ..spec() }, "the same: /x"),
    ];
    for (spec, why) in cases {
        assert!(spec.check_request().unwrap_err().to_string().contains(why), "{why}");
    }
    let udp =
        ContainerSpec { ports: vec![port("53:53"), port("53:53/udp"), port("80"), port("80")], ..spec() };
    assert_eq!(udp.check(), Ok(()));
    for bad in ["", "a", "-a", "a b", "\u{e4}", &"a".repeat(NAME_BYTES_MAX + 1)] {
        assert!(check_name(bad).is_err(), "{bad}");
    }
    assert_eq!(check_name("web_1.a-B"), Ok(()));
}

#[test]
fn port_conflicts_on_the_same_address_and_protocol_only() {
    let port = |text: &str| text.parse::<PortMapping>().unwrap();
    for (wanted, published, is_taken) in [
        ("8080:80", "0.0.0.0:8080->81/tcp", true),
        ("8080:80", "[::]:8080->81/tcp", true),
        ("127.0.0.1:8080:80", "0.0.0.0:8080->80/tcp", true),
        ("127.0.0.1:8080:80", "127.0.0.1:8080->80/tcp", true),
        ("127.0.0.1:8080:80", "127.0.0.2:8080->80/tcp", false),
        ("8080:80/udp", "0.0.0.0:8080->80/tcp", false),
        ("8081:80", "0.0.0.0:8080->80/tcp", false),
        ("80", "0.0.0.0:80->80/tcp", false),
        ("80:80", "80/tcp", false),
    ] {
        assert_eq!(port(wanted).is_taken_by(published), is_taken, "{wanted} and {published}");
    }
}

#[test]
fn only_bytes_are_limited_once_all_nodes_agree() {
    let variable = |number| EnvVar { name: format!("V{number}"), value: "x".repeat(200) };
    let labels = (0..300).map(|number| (format!("l{number}"), String::new())).collect();
    let ports = PortMapping::all_of("49152-49500:49152-49500/udp").unwrap();
    for (large, old_limit) in [
        (ContainerSpec { env: (0..548).map(variable).collect(), ..spec() }, "256 variables"),
        (ContainerSpec { labels, ..spec() }, "256 labels"),
        (ContainerSpec { ports, ..spec() }, "256 ports"),
        (ContainerSpec { command: vec!["x".repeat(100_000)], ..spec() }, "65536 bytes"),
    ] {
        assert_eq!(large.check_request(), Ok(()));
        assert!(large.check_size(FormatLevel::V0_23).unwrap_err().to_string().contains(old_limit));
    }
    assert_eq!(PortMapping::all_of_each(&vec!["1-9000".to_owned(); 2]), Err(SpecError::TooManyPorts));
}
