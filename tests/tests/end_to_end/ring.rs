//! The ring over the life of a fleet: it spreads over three nodes, a fourth and a fifth join under
//! load, and one leaves.
//!
//! Each key has one writer that uses compare-and-set, so the test notices every lost write (see
//! `keys`).

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use longshore_client::api::types::RingView;
use longshore_tests::keys::{self, KeyRecord, Writers};
use longshore_tests::wait::Stopwatch;
use longshore_tests::{Fleet, eventually_value, machine, measuring};
use rustix::process::Signal;

const GROUPS: u32 = 32;
const REPLICATION: u32 = 3;
/// Interval between two writes of a key.
const PACE: Duration = Duration::from_millis(50);
/// Maximum number of replicas copied, as a multiple of the number in the plan.
const MOVES_OVER_PLAN_MAX: f64 = 1.05;
/// Maximum time between two acknowledged writes of a key.
const GAP_MAX: Duration = Duration::from_secs(10);
/// Time limit until busy groups are led by different nodes. Load is measured over 5 s, and leaders
/// move only when the ring has been stable for a while.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a first write of every key.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn the_ring_adapts_to_joining_and_leaving_nodes_under_load() {
    let _machine = measuring::lock_machine();
    let mut fleet = Fleet::with_ring(3, "ring", GROUPS, REPLICATION);
    let ring = fleet.wait_leaders_balanced();
    assert_eq!((ring.group_count, ring.replicas, ring.replication), (GROUPS, REPLICATION, REPLICATION));
    assert_eq!(ring.groups.len(), GROUPS as usize);
    println!("three nodes: {}", balance(&ring));

    let keys = keys::key_of_each_group(GROUPS);
    writes_are_read_at_every_node(&fleet, &keys);

    let mut records = vec![KeyRecord::default(); keys.len()];
    // Clients use the nodes that stay. p1, which founded the fleet and probably leads its control
    // group, leaves later.
    let clients: Vec<_> = fleet.clients().into_iter().skip(1).collect();

    for number in [4, 5] {
        let name = format!("p{number}");
        records = under_load(&mut fleet, &keys, records, &clients, &format!("{name} joins"), |fleet| {
            let plan = fleet.peers[0].http().ring_plan(&format!("add={name}")).expect("a plan");
            assert_eq!(plan.copies_anyway, 0, "a settled ring has no other replicas to move");
            fleet.join_number(number, &[]);
            plan.copies
        });
    }
    records = under_load(&mut fleet, &keys, records, &clients, "p1 leaves", |fleet| {
        let plan = fleet.peers[1].http().ring_plan("remove=p1").expect("a plan");
        assert_eq!(plan.copies_anyway, 0, "a settled ring has no other replicas to move");
        fleet.peers[0].cli(["leave", "--yes"]).timeout(Duration::from_secs(150)).run().ok();
        // `leave` waits until no group needs the node. The others have every replica by then, and
        // the process exits at once.
        let ring = fleet.peers[1].http().ring().expect("a ring");
        assert!(ring.groups.iter().all(|group| !group.members.contains(&"p1".to_owned())), "{ring:?}");
        assert!(ring.nodes.iter().all(|node| node.name != "p1" || node.replicas == 0), "{ring:?}");
        assert_eq!(fleet.peers[0].wait_exit(Duration::from_secs(10)), 0, "{}", fleet.peers[0].stderr());
        plan.copies
    });

    fleet.wait_settled();
    println!("four nodes: {}", balance(&fleet.wait_leaders_balanced()));
    let violations = keys::find_violations(&keys, &mut records, &fleet.clients());
    assert!(violations.is_empty(), "{violations:#?}");
    // Restarts all nodes to check that no write was in memory only.
    for peer in fleet.peers.iter().filter(|peer| peer.is_running()) {
        peer.signal(Signal::TERM);
    }
    for peer in fleet.peers.iter_mut().filter(|peer| peer.is_running()) {
        assert_eq!(peer.wait_exit(Duration::from_secs(15)), 0, "{}", peer.stderr());
        peer.respawn(&longshore_tests::peer::Start::Run);
    }
    fleet.running().for_each(longshore_tests::Peer::wait_ready);
    fleet.wait_settled();
    let violations = keys::find_violations(&keys, &mut records, &fleet.clients());
    assert!(violations.is_empty(), "after a restart of all nodes: {violations:#?}");
}

/// One node leads three busy groups, while 32 groups are spread evenly. Two of the busy groups must
/// move to the other nodes, in exchange for idle ones.
#[test]
fn busy_groups_are_not_all_led_by_one_node() {
    // A group is busy only from a certain rate of commands.
    let _machine = machine::lock_exclusive();
    let fleet = Fleet::with_ring(3, "busy", GROUPS, REPLICATION);
    let ring = fleet.wait_leaders_balanced();
    let leaders = |ring: &RingView| -> Vec<Option<String>> {
        ring.groups.iter().map(|group| group.leader.clone()).collect()
    };
    let first = leaders(&ring)[0].clone();
    let busy: Vec<usize> = (0..ring.groups.len()).filter(|i| leaders(&ring)[*i] == first).take(3).collect();
    let all = keys::key_of_each_group(GROUPS);
    let keys: Vec<String> = busy.iter().map(|i| all[*i].clone()).collect();
    let records = vec![KeyRecord::default(); keys.len()];
    let writers = Writers::resume(&keys, records, &fleet.clients(), Duration::from_millis(1));
    let loads = eventually_value("each busy group to be led by another node", SPREAD_TIMEOUT, || {
        let ring = fleet.peers[0].http().ring().map_err(|error| error.to_string())?;
        let led: Vec<_> = busy.iter().map(|i| leaders(&ring)[*i].clone()).collect();
        let loads: Vec<u64> = busy.iter().map(|i| ring.groups[*i].load).collect();
        let nodes: BTreeSet<_> = led.iter().flatten().collect();
        if nodes.len() == busy.len() { Ok(loads) } else { Err(format!("led by {led:?}, loads {loads:?}")) }
    });
    println!("groups with {loads:?} commands a second are led by three nodes");
    assert!(loads.iter().all(|load| *load >= 50), "{loads:?}");
    fleet.wait_leaders_balanced();
    for (record, key) in writers.finish().iter().zip(&keys) {
        assert!(record.violations.is_empty(), "{key}: {:#?}", record.violations);
    }
}

fn writes_are_read_at_every_node(fleet: &Fleet, keys: &[String]) {
    let clients = fleet.clients();
    for (index, key) in keys.iter().enumerate() {
        let writer = &clients[index % clients.len()];
        let value = format!("written to {key} at node {}", index % clients.len());
        let set = writer.set_key("life", key, value.clone(), None).expect("a settled ring takes writes");
        for reader in &clients {
            let found = reader.get_key("life", key).expect("a settled ring reads");
            assert_eq!(found, Some((value.clone().into(), set.version)), "{key}");
        }
    }
}

/// Changes the fleet while every key is being written, waits until the ring has settled, and checks
/// the result.
fn under_load(
    fleet: &mut Fleet,
    keys: &[String],
    records: Vec<KeyRecord>,
    clients: &[longshore_tests::http::Http],
    what: &str,
    change: impl FnOnce(&mut Fleet) -> u32,
) -> Vec<KeyRecord> {
    // Forgets earlier acknowledgements, so that only gaps during this change count.
    let records = records.into_iter().map(KeyRecord::without_history).collect();
    let writers = Writers::resume(keys, records, clients, PACE);
    writers.wait_acknowledged_since(0, WRITE_TIMEOUT);
    let before = fleet.peers[1].http().ring().expect("a ring");
    let watch = Stopwatch::start();

    let planned = change(fleet);
    let ring = fleet.wait_ring_settled();
    let took = watch.elapsed();
    // Writes must continue on the new replicas.
    writers.wait_acknowledged_since(longshore_tests::probe::now_us(), WRITE_TIMEOUT);
    let records = writers.finish();

    // Each move of one replica increases the ring's epoch by one.
    let moves = ring.epoch - before.epoch;
    let mut gaps: Vec<_> =
        records.iter().zip(keys).map(|(record, key)| (record.largest_gap(), key)).collect();
    gaps.sort();
    let (worst, key) = *gaps.last().expect("there are keys");
    let worst = worst.expect("each key was written before and after");
    let mut report = format!("{what}: {moves} moves, {planned} planned, in {:.1} s; ", took.as_secs_f64());
    let _ = write!(
        report,
        "longest gap of a key {:.3} s ({key}), median {:.3} s; {}; {}",
        worst.as_secs_f64(),
        gaps[gaps.len() / 2].0.unwrap_or_default().as_secs_f64(),
        keys::summary(&records),
        balance(&ring)
    );
    println!("{report}");
    for (record, key) in records.iter().zip(keys) {
        assert!(record.violations.is_empty(), "{key}: {:#?}\n{report}", record.violations);
    }
    assert!(planned > 0 && f64::from(planned) * MOVES_OVER_PLAN_MAX >= moves as f64, "{report}");
    measuring::assert_within(worst, GAP_MAX);
    records
}

fn balance(ring: &RingView) -> String {
    let (replicas, leaders) = (ring.balance.replicas, ring.balance.leaders);
    format!(
        "replicas {} to {} per node (max/mean {:.2}), leaders {} to {} (max/mean {:.2})",
        replicas.min, replicas.max, replicas.max_over_mean, leaders.min, leaders.max, leaders.max_over_mean
    )
}
