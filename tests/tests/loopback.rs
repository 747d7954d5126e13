//! A real fleet of three processes on loopback. It needs neither root nor any tool, so every run of
//! `scripts/test` has it.

use std::time::Duration;

use longshore_client::api::types::NodeState;
use longshore_tests::{Fleet, eventually_value};

/// Long enough for an unoptimised binary on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const NAMESPACE: &str = "harbour";

#[test]
fn fleet_keeps_its_data_when_the_leader_is_killed_and_a_node_leaves() {
    let mut fleet = Fleet::of(3, "loopback");
    fleet.wait_ring_settled();
    write(&fleet, "joined");

    let killed = fleet.leader();
    fleet.peers[killed].kill9();
    fleet.wait_node_state(fleet.leader(), fleet.peers[killed].name(), NodeState::Failed, TIMEOUT);
    write(&fleet, "killed");
    assert_all_read(&fleet, &["joined", "killed"]);

    fleet.peers[killed].restart();
    fleet.wait_settled();
    fleet.wait_ring_settled();

    // The node that was killed stays, so the fleet depends on its replicas.
    let leaver = &mut fleet.peers[(killed + 1) % 3];
    leaver.cli(["leave", "--yes"]).timeout(TIMEOUT).run().ok();
    assert_eq!(leaver.wait_exit(TIMEOUT), 0);
    fleet.wait_settled();
    write(&fleet, "left");
    assert_all_read(&fleet, &["joined", "killed", "left"]);
}

/// Writes a key with its name as the value, as soon as its group has a leader.
#[track_caller]
fn write(fleet: &Fleet, key: &'static str) {
    let client = &fleet.clients()[0];
    eventually_value("a write to be acknowledged", TIMEOUT, || {
        client.set_key(NAMESPACE, key, key, None).map_err(|error| error.to_string())
    });
}

/// The first answer of each node must have the value.
#[track_caller]
fn assert_all_read(fleet: &Fleet, keys: &[&'static str]) {
    for peer in fleet.running() {
        for &key in keys {
            let found = eventually_value("a read to be answered", TIMEOUT, || {
                peer.http().get_key(NAMESPACE, key).map_err(|error| error.to_string())
            });
            assert_eq!(found.map(|(value, _)| value), Some(key.into()), "at {}", peer.name());
        }
    }
}
