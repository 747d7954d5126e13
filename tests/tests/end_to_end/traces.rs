//! Traces of operations, as an OpenTelemetry collector receives them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hyper::Method;
use longshore_client::api::types::{Action, OperationRequest, PlacementView, RingView, Strategy};
use longshore_tests::collector::{Collector, ReceivedSpan, text};
use longshore_tests::peer::{Peer, PeerSpec};
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Fleet, Stopwatch, eventually_value, machine, measuring};

const TIMEOUT: Duration = Duration::from_secs(60);

fn traced(spec: PeerSpec, collector: &Collector, sample: &str) -> PeerSpec {
    let mut spec = spec;
    spec.env.push(("LONGSHORE_TRACES_ENDPOINT".to_owned(), collector.endpoint().into()));
    spec.env.push(("LONGSHORE_TRACES_SAMPLE".to_owned(), sample.into()));
    spec
}

/// The spans of an operation by id, once its trace is complete: each has its parent.
fn whole_trace(collector: &Collector, operation: &str, parts: usize) -> BTreeMap<Vec<u8>, ReceivedSpan> {
    eventually_value("the whole trace", TIMEOUT, || {
        let all = collector.spans();
        let root = all.iter().find(|one| text(&one.span.attributes, "longshore.operation") == operation);
        let Some(root) = root else { return Err(format!("{} spans without the root", all.len())) };
        let of_trace = all.iter().filter(|one| one.span.trace_id == root.span.trace_id);
        let spans: BTreeMap<Vec<u8>, ReceivedSpan> =
            of_trace.map(|one| (one.span.span_id.clone(), one.clone())).collect();
        let orphans = spans.values().filter(|one| {
            one.span.span_id != root.span.span_id && !spans.contains_key(&one.span.parent_span_id)
        });
        let attempts = spans.values().filter(|one| one.span.name == "attempt").count();
        match (orphans.count(), attempts >= parts, spans.values().any(|one| one.span.name == "commit")) {
            (0, true, true) => Ok(spans),
            state => Err(format!("{state:?}: {:?}", names(&spans))),
        }
    })
}

fn names(spans: &BTreeMap<Vec<u8>, ReceivedSpan>) -> Vec<&str> {
    let mut names: Vec<&str> = spans.values().map(|one| one.span.name.as_str()).collect();
    names.sort_unstable();
    names
}

#[test]
fn operation_on_three_hosts_is_one_trace() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = machine::lock_shared();
    let collector = Collector::start();
    let testbed = Testbed::with(3, "traces", UNLIMITED, |spec| traced(spec, &collector, "100%"));
    let image = testbed.registry.image(testbed.hosts.small_image());
    let pull = testbed.pull(0, &[&image], Strategy::Replicated);
    testbed.wait_ended(0, &pull.id);
    let spans = whole_trace(&collector, &pull.id, 3);
    for (name, count) in
        [("op pull", 1), ("place", 1), ("commit", 1), ("part", 3), ("attempt", 3), ("report", 3)]
    {
        assert_eq!(
            names(&spans).iter().filter(|found| **found == name).count(),
            count,
            "{name}: {:?}",
            names(&spans)
        );
    }
    let pulls = spans.values().filter(|one| one.span.name == "engine images/create");
    assert_eq!(pulls.count(), 1, "one host pulls for all");
    let attempts = spans.values().filter(|one| one.span.name == "attempt");
    let nodes: BTreeSet<&str> = attempts.map(|one| one.node.as_str()).collect();
    assert_eq!(nodes, BTreeSet::from(["p1", "p2", "p3"]), "each host reports its own work");
    for one in spans.values() {
        let (start, end) = (one.span.start_time_unix_nano, one.span.end_time_unix_nano);
        assert!(start > 0 && start <= end && end - start < 60_000_000_000, "{one:?}");
        assert!(one.span.status.is_none(), "nothing has failed: {one:?}");
    }

    // A client that has begun a trace gets its operation into it.
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let tag = testbed.fleet.peers[1].cli(["op", "pull", &image.to_string()]).env("TRACEPARENT", parent);
    tag.start().wait(TIMEOUT).ok();
    let root = eventually_value("a span below that of the client", TIMEOUT, || {
        let all = collector.spans();
        let of_client = all
            .into_iter()
            .find(|one| one.span.parent_span_id == [0xb7, 0xad, 0x6b, 0x71, 0x69, 0x20, 0x33, 0x31]);
        of_client.ok_or_else(|| "there is none".to_owned())
    });
    assert_eq!(root.span.name, "op pull");
    assert_eq!(root.span.trace_id[..4], [0x0a, 0xf7, 0x65, 0x19]);
}

#[test]
fn first_operation_of_a_new_fleet_is_traced() {
    let _machine = machine::lock_shared();
    let collector = Collector::start();
    let fleet = Fleet::with(1, "first", |spec| traced(spec, &collector, "100%"));
    whole_trace(&collector, &pull(&fleet.peers[0], "first"), 1);
}

#[test]
fn failed_operation_is_traced_even_if_its_leader_is_killed() {
    let _machine = machine::lock_shared();
    let collector = Collector::start();
    let mut fleet = Fleet::with(3, "failures", |spec| traced(spec, &collector, "0%"));
    fleet.wait_leaders_balanced();
    let id = pull(&fleet.peers[0], "first");
    let spans = whole_trace(&collector, &id, 1);
    assert!(spans.values().any(|one| text(&one.span.attributes, "error.type") == "engine_away"), "{spans:?}");
    assert!(
        !format!("{spans:?}").contains("--docker none"),
        "errors may contain arguments, so they stay here"
    );

    // The session decides which group has the record. Its leader must not be the node that works.
    let (id, leader) = (0..100)
        .find_map(|number| {
            let id = pull(&fleet.peers[0], &format!("session-{number}"));
            let leader = leader_of(&fleet, &id);
            (leader != 0).then_some((id, leader))
        })
        .expect("another node leads some group");
    // It collects spans for a second before it sends them, so these are most likely lost.
    fleet.peers[leader].kill9();
    whole_trace(&collector, &id, 1);
}

/// Submits a pull that fails, because the peer has no engine. Returns its id.
fn pull(peer: &Peer, session: &str) -> String {
    let images = vec!["registry.example.com/gone:1".to_owned()];
    let request = OperationRequest {
        session: Some(session.to_owned()),
        ..OperationRequest::new(Action::Pull { images }, Strategy::Local)
    };
    peer.http().submit(&request, None).expect("the operation is accepted").id
}

/// The peer that leads the group with the record of an operation.
fn leader_of(fleet: &Fleet, operation: &str) -> usize {
    let partition = operation.split('-').nth(1).and_then(|text| text.parse().ok()).expect("a partition");
    let reply = fleet.peers[1].http().send(Method::GET, "/v1/ring", &[], None).expect("an answer");
    let ring: RingView = reply.parse().expect("the ring");
    let holds =
        |group: &&PlacementView| (group.partitions.first..=group.partitions.last).contains(&partition);
    let leader = ring.groups.iter().find(holds).and_then(|group| group.leader.clone()).expect("a leader");
    fleet.peers.iter().position(|peer| peer.name() == leader).expect("a peer")
}

#[test]
fn collector_that_hangs_delays_neither_operations_nor_the_end_of_a_node() {
    let _machine = machine::lock_shared();
    let collector = Collector::that_hangs();
    let mut fleet = Fleet::with(1, "hanging", |spec| traced(spec, &collector, "100%"));
    fleet.wait_ring_settled();
    let timed = |session| {
        let watch = Stopwatch::start();
        let id = pull(&fleet.peers[0], session);
        eventually_value("the operation to end", TIMEOUT, || {
            let view = fleet.peers[0].http().operation(&id).map_err(|error| error.to_string())?;
            if view.state.is_terminal() { Ok(()) } else { Err(format!("{view:?}")) }
        });
        watch.elapsed()
    };
    let first = timed("first");
    eventually_value("the collector to be asked", TIMEOUT, || match collector.requests() {
        0 => Err("it was not".to_owned()),
        requests => Ok(requests),
    });
    let second = timed("second");
    measuring::assert_within(second, first + Duration::from_secs(2));
    let watch = Stopwatch::start();
    assert_eq!(fleet.peers[0].terminate(TIMEOUT), 0);
    measuring::assert_within(watch.elapsed(), Duration::from_secs(5));
}
