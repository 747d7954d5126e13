//! Tests that are also benchmarks.
//!
//! With `scripts/bench` they run alone on the machine and enforce the project's performance
//! targets. In a normal test run they take the same path and judge no time, because the machine
//! is busy.

use std::time::Duration;

use crate::machine::{self, Machine};

/// `scripts/bench` sets this variable to 1. With `shared`, other tests may run at the same time:
/// then only ratios and differences of interleaved measurements mean anything.
const VARIABLE: &str = "LONGSHORE_MEASURE";
/// Outside a benchmark, this only ends a wait that hangs.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether this is a benchmark run.
pub fn is_benchmark() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Locks the machine: exclusively in a benchmark run, otherwise shared with other tests.
pub fn lock_machine() -> Machine {
    match std::env::var_os(VARIABLE) {
        Some(value) if value != "shared" => machine::lock_exclusive(),
        _ => machine::lock_shared(),
    }
}

/// Fails a benchmark run if `took` is over the target.
#[track_caller]
pub fn assert_within(took: Duration, target: Duration) {
    assert!(!is_benchmark() || took <= target, "{took:?} is over the target of {target:?}");
}

/// The time limit of a wait that has a target.
pub fn limit(target: Duration) -> Duration {
    if is_benchmark() { target } else { HANG_TIMEOUT }
}

/// Reads a number that `scripts/bench` may set in the environment.
///
/// # Panics
/// If the variable does not hold a number.
pub fn number(variable: &str, default: u32) -> u32 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("the variable holds a number"))
}
