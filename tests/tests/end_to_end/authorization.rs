//! What it costs an operation that its client is a user whose role, policy and limits are checked:
//! the same operations by a user and by root, in turn.
//!
//! `scripts/bench operations` submits many more and enforces the targets.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use longshore_client::api::types::{OperationRequest, OperationView};
use longshore_tests::connection::Connection;
use longshore_tests::{Fleet, eventually_value, measuring};

use super::access::{ALICE, fleet_with_users, pull};

/// The limit for the 95th percentile: how much longer an operation of the user may take.
const COST_MAX_MS: f64 = 0.2;
/// Most operations of each, to find the number of log entries that one needs.
const ROUNDS_MAX: usize = 200;
const END_TIMEOUT: Duration = Duration::from_secs(30);

const POLICY: &str = r#"
format = 1
limits = { operations = "1000/s" }
[images]
default = "deny"
[[images.rule]]
name = "base"
match = ["docker.io/library/**"]
"#;

/// Entries in the logs of all groups. A replica may lag, so the longest log of each group counts.
fn entries(fleet: &Fleet) -> u64 {
    let mut longest = BTreeMap::new();
    for peer in &fleet.peers {
        for group in peer.http().groups().expect("a running node lists its groups").groups {
            let last = group.replica.as_ref().and_then(|replica| replica.last_index).unwrap_or(0);
            let known: &mut u64 = longest.entry(group.placement.group).or_default();
            *known = last.max(*known);
        }
    }
    longest.into_values().sum()
}

/// The fewest entries of an operation. The fleet's own work can only add some.
fn fewest(added: &[Vec<u64>; 2]) -> [u64; 2] {
    [0, 1].map(|who| added[who].iter().copied().min().expect("there were operations"))
}

/// Submits an operation and waits until it has ended. Returns how long the submission took.
fn operate(fleet: &Fleet, client: &mut Connection, request: &str) -> f64 {
    let (reply, took) = client.send(Method::POST, "/v1/operations", request);
    let id = reply.parse::<OperationView>().expect("accepted").id;
    eventually_value("the operation to end", END_TIMEOUT, || {
        let view = fleet.peers[0].http().operation(&id).map_err(|error| error.to_string())?;
        if view.state.is_terminal() { Ok(()) } else { Err(format!("{:?}", view.state)) }
    });
    took.as_secs_f64() * 1e3
}

/// The percentile of a list, by the nearest-rank method.
fn percentile<T: Copy + PartialOrd>(values: &[T], percent: usize) -> T {
    let mut values = values.to_vec();
    values.sort_unstable_by(|one, other| one.partial_cmp(other).expect("no value is NaN"));
    values[(values.len() * percent).div_ceil(100) - 1]
}

#[test]
fn checks_of_an_operation_cost_no_log_entry_and_little_time() {
    let _machine = measuring::lock_machine();
    let Some(fleet) = fleet_with_users("authorized") else { return };
    let rounds = measuring::number("LONGSHORE_AUTHORIZATION_ROUNDS", 10);
    let policy = fleet.sandbox.path("policy.toml");
    std::fs::write(&policy, POLICY).unwrap();
    fleet.admin(&["policy", "set", policy.to_str().unwrap()]);
    let socket = fleet.peers[0].spec.data_dir.join("run/api.sock");
    let mut clients = [0, ALICE].map(|uid| Connection::open_as(&socket, uid));
    let request = OperationRequest { session: Some("authorized".into()), ..pull() };
    let request = serde_json::to_string(&request).unwrap();
    // The first operation of a user registers the session.
    for number in 0..20 {
        operate(&fleet, &mut clients[number % 2], &request);
    }

    let mut times: [Vec<f64>; 2] = Default::default();
    let mut added: [Vec<u64>; 2] = Default::default();
    for round in 0.. {
        // On a busy machine, work of the fleet may fall into each of the first operations.
        let is_enough = round >= rounds as usize;
        if is_enough && (round >= ROUNDS_MAX || fewest(&added)[0] == fewest(&added)[1]) {
            break;
        }
        for turn in [round, round + 1] {
            let before = entries(&fleet);
            times[turn % 2].push(operate(&fleet, &mut clients[turn % 2], &request));
            added[turn % 2].push(entries(&fleet) - before);
        }
    }
    let [by_root, by_user] = [0, 1].map(|who| [5, 50, 95].map(|percent| percentile(&times[who], percent)));
    let [entries_of_root, entries_of_user] = fewest(&added);
    let cost = [0, 1, 2].map(|at| by_user[at] - by_root[at]);
    println!(
        "{} operations each, p5, p50 and p95 until accepted in ms: of root {by_root:.2?}, of a \
         user {by_user:.2?}; {cost:.2?} more; \
         log entries {entries_of_root} and {entries_of_user}",
        times[0].len()
    );
    assert_eq!(entries_of_user, entries_of_root);
    assert!(!measuring::is_benchmark() || cost[2] <= COST_MAX_MS, "{cost:?}");
}
