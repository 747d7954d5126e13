//! Container specifications and the fleet's labels, as release 0.1.0 wrote them, and what later
//! releases added.

use longshore_core::NodeId;
use longshore_core::ring::PartitionId;

use super::*;
use crate::operations::{CopyId, OperationId, Origin, SubOperationId};
use crate::recorded::{Records, each};

fn spec() -> ContainerSpec {
    let port = PortMapping {
        ip: Some([127, 0, 0, 1].into()),
        host_port: Some(301),
        port: 302,
        protocol: Protocol::Udp,
    };
    let mount = Mount { source: MountSource::Volume("data".into()), target: "/data".into(), read_only: true };
    ContainerSpec {
        image: "registry.example/app:3".parse().expect("valid image reference"),
        command: vec!["a".into()],
        entrypoint: Some(vec!["b".into()]),
        env: vec![EnvVar { name: "c".into(), value: "d".into() }],
        ports: vec![port],
        mounts: vec![mount],
        restart: RestartPolicy::OnFailure { retries_max: 303 },
        memory_bytes: Some(304),
        cpu_millis: Some(305),
        labels: BTreeMap::from([("e".into(), "f".into())]),
        user: Some("g".into()),
        working_dir: Some("h".into()),
        network: Some("i".into()),
        stop_grace_s: Some(306),
        more: ExtraRunOptions::default(),
        service: None,
    }
}

fn origin() -> Origin {
    let id = |index| OperationId { index, position: 307, partition: PartitionId(8) };
    let kept = Some(CopyId { run: id(309), copy: 310 });
    Origin { sub: SubOperationId { operation: id(311), index: 312 }, token: 313, kept }
}

#[test]
fn container_formats_match_the_records() {
    let mut records = Records::beside(file!());
    let more = ExtraRunOptions {
        options: BTreeMap::from([("init".into(), vec!["true".into()])]),
        volumes: vec!["data".into()],
    };
    records.check_stored(vec![("spec", spec()), ("spec.more", ContainerSpec { more, ..spec() })]);
    records.check_stored(each![
        ("restart.no", RestartPolicy::No),
        ("restart.on-failure", RestartPolicy::OnFailure { retries_max: 314 }),
        ("restart.always", RestartPolicy::Always),
        ("restart.unless-stopped", RestartPolicy::UnlessStopped),
    ]);
    records.check_stored(each![
        ("mount.host", MountSource::Host("/srv".into())),
        ("mount.volume", MountSource::Volume("data".into())),
        ("mount.anonymous", MountSource::Anonymous),
    ]);
    records.check_stored(each![("protocol.tcp", Protocol::Tcp), ("protocol.udp", Protocol::Udp)]);
    records.check_stored(vec![("origin", origin())]);

    // Containers outlive the release that created them, so later releases must read these labels.
    let encode = |origin: &Origin| {
        let labels = origin.labels("fleet", NodeId(315), "web");
        labels.iter().map(|(key, value)| format!("{key}={value}\n")).collect::<String>().into_bytes()
    };
    let decode = |bytes: &[u8]| {
        let text = std::str::from_utf8(bytes).expect("labels are UTF-8");
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        assert_eq!(Origin::made_by(&labels), Some(NodeId(315)));
        Origin::of(&labels, "web", "fleet").ok_or("the labels are not the fleet's")
    };
    records.check(vec![("labels", origin())], encode, decode);
    records.finish();
}
