//! A fleet that grows: how long joins take, when the ring has settled, and what an idle node costs
//! beside one of a fleet of three. `scripts/bench large` starts 60 nodes.

use std::time::Duration;

use longshore_tests::ring::MOVE_TIMEOUT;
use longshore_tests::wait::Stopwatch;
use longshore_tests::{Fleet, eventually, measuring};

use crate::idle::use_of_nodes;

/// Sets the number of nodes.
const NODES_VARIABLE: &str = "LONGSHORE_FLEET_NODES";
/// The default. More than 8, so that nodes do not watch all others.
const NODES: u32 = 10;
/// Limits for the median join, and for the ring after the last one.
const JOIN_MAX: Duration = Duration::from_secs(1);
const SETTLED_MAX: Duration = Duration::from_secs(30);
/// The most that an idle node may cost, beside one of three.
const IDLE_RATIO_MAX: f64 = 1.3;
const WINDOW: Duration = Duration::from_secs(10);
/// Windows of each fleet, in turns.
const WINDOWS: usize = 5;

/// The median of the nodes' shares of a core.
fn idle_share(fleet: &Fleet, window: Duration) -> f64 {
    let mut shares: Vec<f64> = use_of_nodes(fleet, window).into_iter().map(|(share, _)| share).collect();
    shares.sort_unstable_by(f64::total_cmp);
    shares[shares.len() / 2]
}

#[test]
fn nodes_join_one_after_the_other_and_cost_little_at_rest() {
    let _machine = measuring::lock_machine();
    let nodes = u8::try_from(measuring::number(NODES_VARIABLE, NODES)).expect("a fleet on one subnet");
    let mut fleet = Fleet::of(1, "large");
    let mut joins: Vec<Duration> = (2..=nodes)
        .map(|number| {
            let watch = Stopwatch::start();
            fleet.join_number(number, &[]);
            watch.elapsed()
        })
        .collect();
    let watch = Stopwatch::start();
    fleet.wait_settled();
    // Most nodes have no replica: eight groups have 24.
    eventually("the ring to settle", MOVE_TIMEOUT, || fleet.ring().is_ok_and(|ring| ring.settled));
    let settled = watch.elapsed();
    joins.sort_unstable();
    let (median, worst) = (joins[joins.len() / 2], joins[joins.len() - 1]);
    println!(
        "{nodes} nodes join one after the other: {:.2} s each (worst {:.2} s), the ring has settled {:.1} s after \
         the last",
        median.as_secs_f64(),
        worst.as_secs_f64(),
        settled.as_secs_f64()
    );
    let small = Fleet::of(3, "small");
    fleet.wait_groups_quiescent();
    small.wait_groups_quiescent();
    let (windows, window) = if measuring::is_benchmark() { (WINDOWS, WINDOW) } else { (1, WINDOW / 5) };
    let mut ratios: Vec<(f64, f64, f64)> = (0..windows)
        .map(|_| {
            let (large, small) = (idle_share(&fleet, window), idle_share(&small, window));
            (large / small.max(f64::MIN_POSITIVE), large, small)
        })
        .collect();
    ratios.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let (ratio, large, small) = ratios[ratios.len() / 2];
    println!(
        "an idle node of {nodes}: {:.2} % of a core, of 3: {:.2} %, {ratio:.2} x (median of {windows})",
        large * 100.0,
        small * 100.0
    );
    measuring::assert_within(median, JOIN_MAX);
    measuring::assert_within(settled, SETTLED_MAX);
    assert!(!measuring::is_benchmark() || ratio <= IDLE_RATIO_MAX, "{ratios:?}");
}
