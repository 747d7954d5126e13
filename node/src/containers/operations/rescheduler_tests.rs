//! Which copies are replaced, depending on the state of their node.

use longshore_model::operations::{ClaimReply, CopyNews, OperationId, SessionId};

use longshore_model::operations::SubOperationId;

use super::*;

const NODE: NodeId = NodeId(1);
/// Log time at which a copy that went down at 1 ms is due.
const DUE: LogTime = LogTime(60_000);

fn id() -> OperationId {
    let session: SessionId = "shop".parse().unwrap();
    OperationId { index: 1, position: 0, partition: session.partition() }
}

/// A run of one copy with this mount. The copy is up on the node, or its container is gone.
fn run(mount: &str, is_up: bool) -> Operations {
    let mut container = longshore_model::container::ContainerSpec::of("db:1".parse().unwrap());
    container.mounts = vec![mount.parse().unwrap()];
    let spec = RunSpec { container, name: None, copies: 1, upkeep: Upkeep::Keep };
    let submission = Submission {
        session: "shop".parse().unwrap(),
        kind: OperationKind::Run(Box::new(spec)),
        strategy: Strategy::Distributed,
        places: PlacementConstraints::default(),
        parts: vec![Part { node: NODE, work: 0, why: Some("it is idle".into()) }],
        left_out: Vec::new(),
        timeout_ms: 600_000,
        submitted_by: NODE.into(),
        unix_ms: 0,
        retry_of: None,
        asked: [7; 32],
        key: None,
    };
    let (mut operations, sub) = (Operations::default(), SubOperationId { operation: id(), index: 0 });
    operations.submit(id(), LogTime(0), submission).unwrap();
    let ClaimReply::Granted { token, .. } = operations.claim(sub, NODE, 1, LogTime(0), 0) else {
        panic!("the claim is granted")
    };
    operations.finish(sub, token, Ok("a container".into()), LogTime(0), 0);
    if !is_up {
        let origin = Origin { sub, token, kept: Some(CopyId { run: id(), copy: 0 }) };
        assert!(operations.copy_news(&origin, NODE, CopyNews::Lost { why: "gone".into() }, LogTime(1)));
    }
    operations
}

fn is_replaced(operations: &Operations, outage: Option<NodeOutage>) -> bool {
    let outages: BTreeMap<NodeId, NodeOutage> = outage.into_iter().map(|outage| (NODE, outage)).collect();
    needs_replacement(operations, operations.kept_run(id()).unwrap(), 0, &outages, DUE)
}

#[test]
fn a_copy_with_a_volume_waits_for_its_node() {
    use NodeOutage::{EngineLost, Engineless, Gone, Leaves, Silent};
    // The node's state, and whether a copy that is up and one that is down are replaced: first
    // without a volume, then with one.
    let cases = [
        (None, [false, true], [false, true]),
        (Some(Engineless), [false, true], [false, false]),
        (Some(Leaves), [true, true], [false, true]),
        (Some(EngineLost), [true, true], [false, false]),
        (Some(Silent), [false, true], [false, false]),
        (Some(Gone), [true, true], [false, false]),
    ];
    for (outage, free, tied) in cases {
        for (mount, expected) in [("/data", free), ("data:/data", tied)] {
            let seen = [true, false].map(|is_up| is_replaced(&run(mount, is_up), outage));
            assert_eq!(seen, expected, "{mount} on a node that is {outage:?}");
        }
    }
}
