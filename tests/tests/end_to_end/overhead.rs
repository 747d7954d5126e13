//! Measures how much time an operation needs beyond the unavoidable. Unavoidable are three entries
//! in a group's log (submitted, claimed, ended) and the time that the engine takes to answer (API
//! version, the work, the result). The test subtracts both from each operation: the engine's time
//! as a proxy in front of it measured it, and the time of three entries written right after the
//! operation, because the speed of a machine varies.

use std::time::Duration;

use longshore_client::api::types::{Action, OperationRequest, OperationState, Strategy};
use longshore_tests::counting_proxy::LoggedRequest;
use longshore_tests::registry::UNLIMITED;
use longshore_tests::testbed::Testbed;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{Stopwatch, measuring};

/// Number of log entries of an operation with one sub-operation.
const ENTRIES: usize = 3;
/// The limit of `scripts/bench operations`: the 95th percentile of operations minus the 95th
/// percentile of the unavoidable time.
const OVERHEAD_MAX_MS: f64 = 1.0;

/// The percentile of a sorted list, by the nearest-rank method.
fn percentile(times: &[f64], percent: usize) -> f64 {
    times[(times.len() * percent).div_ceil(100) - 1]
}

fn timed<T>(work: impl FnOnce() -> T) -> Duration {
    let watch = Stopwatch::start();
    work();
    watch.elapsed()
}

#[test]
fn an_operation_takes_little_more_than_three_log_entries_and_its_engine() {
    if !have(Tool::Docker) {
        return;
    }
    let _machine = measuring::lock_machine();
    let rounds = measuring::number("LONGSHORE_OVERHEAD_ROUNDS", 10);
    let testbed = Testbed::of(3, "overhead", UNLIMITED);
    let image = testbed.registry.image(testbed.hosts.small_image()).clone();
    testbed.cli_pull(0, &[], &[&image]).ok();
    let (http, proxy) = (testbed.fleet.peers[0].http(), &testbed.proxies[0]);
    let operate = || {
        // Always the same tag, so that the engine and the inventory have the same amount of work
        // each time.
        let targets = vec![format!("{}:op-0", image.name())];
        let tag = Action::Tag { source: image.to_string(), targets };
        let id = http.submit(&OperationRequest::new(tag, Strategy::Local), None).expect("submitted").id;
        // Waits with a watch, as `longshore op` does.
        let state = http
            .watch_operation(&id)
            .expect("watched")
            .last()
            .expect("the watch returns the operation")
            .state;
        assert_eq!(state, OperationState::Succeeded, "{id}");
    };
    // The inventory sends the same requests, so only the fastest of each kind is counted for the
    // operation.
    let engine_time = |requests: &[LoggedRequest]| {
        let fastest = |matches: fn(&str) -> bool| {
            let times = requests
                .iter()
                .filter(|request| matches(&request.target))
                .filter_map(|request| request.response_time);
            times.min().unwrap_or_else(|| panic!("a request is missing: {requests:?}"))
        };
        let calls: [fn(&str) -> bool; 3] = [
            |call| call.ends_with("/_ping"),
            |call| call.contains("/tag?"),
            |call| call.ends_with(":op-0/json"),
        ];
        calls.map(fastest).iter().sum::<Duration>()
    };
    let write_entries = |number: u32| {
        for entry in 0..ENTRIES {
            http.set_key("overhead", &format!("k{number}-{entry}"), vec![0; 256], None).expect("written");
        }
    };
    // Warm-up: wakes quiescent groups, opens connections, and fills caches.
    (0..10).for_each(|number| {
        operate();
        write_entries(number);
    });
    let mut times: [Vec<f64>; 3] = Default::default();
    for number in 0..rounds {
        let logged_before = proxy.log().len();
        let whole = timed(operate);
        let engine = engine_time(&proxy.log()[logged_before..]);
        let floor = engine + timed(|| write_entries(number));
        let [whole, floor] = [whole, floor].map(|time| time.as_secs_f64() * 1e3);
        for (times, time) in times.iter_mut().zip([whole, floor, whole - floor]) {
            times.push(time);
        }
    }
    times.iter_mut().for_each(|times| times.sort_unstable_by(f64::total_cmp));
    let [p50, p95] = [50, 95].map(|percent| times.each_ref().map(|times| percentile(times, percent)));
    for (name, [whole, floor, single]) in [("p50", p50), ("p95", p95)] {
        println!(
            "{rounds} sequential operations, {name}: {whole:.2} ms; engine and three log entries: {floor:.2} ms; difference {:.2} ms \
             ({name} of the differences of single operations: {single:.2} ms)",
            whole - floor
        );
    }
    let [whole, floor, _] = p95;
    assert!(!measuring::is_benchmark() || whole - floor <= OVERHEAD_MAX_MS, "{p95:?}");
}
