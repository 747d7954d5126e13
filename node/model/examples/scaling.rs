//! Measures how long the rule takes for one round of a group: 1,024 runs, each with an hour of
//! samples. Run it with:
//!
//! `cargo run --release -p longshore-model --example scaling`
//!
//! Fails if the median is above 1 ms.
#![expect(clippy::disallowed_methods, reason = "it measures time")]

use std::hint::black_box;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use longshore_core::machine::LogTime;
use longshore_model::operations::KEPT_MAX;
use longshore_model::scaling::{
    ForecastMode, Goal, Reading, ScalePolicy, Scaling, Situation, Window, assess,
};

const ROUND_MS: u64 = 10_000;
/// The first half fills the windows.
const ROUNDS: u64 = 720;
const MEDIAN_MAX: Duration = Duration::from_millis(1);

fn round(windows: &mut [Window], policy: &ScalePolicy, scaling: &Scaling, now_ms: u64) {
    for (window, run) in windows.iter_mut().zip(0_u64..) {
        let load = 2.0 + ((now_ms + run).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 54) as f64 / 1e3;
        let assessment = black_box(assess(&Situation {
            policy,
            capacity: 1.0,
            scaling,
            now: LogTime(now_ms),
            copies: 8,
            reading: Reading { load, measured: 8, unknown: 0 },
            hindrance: None,
            outlook: None,
            reserve: 0.0,
            window,
            now_ms,
        }));
        window.add(now_ms, assessment.sample().expect("the load is known"), policy);
    }
}

fn main() -> ExitCode {
    let policy = ScalePolicy {
        min: 1,
        max: 16,
        goal: Goal::Cpu(700),
        warmup_ms: 60_000,
        up_after_ms: 60_000,
        down_after_ms: 900_000,
        forecast: ForecastMode::Off,
    };
    let scaling = Scaling { policy: Some(policy), ..Scaling::default() };
    let mut windows = vec![Window::new(3 * ROUND_MS); KEPT_MAX];
    let timed = |number: u64| {
        let begun = Instant::now();
        round(&mut windows, &policy, &scaling, number * ROUND_MS);
        begun.elapsed()
    };
    let mut times = (0..ROUNDS).map(timed).collect::<Vec<_>>().split_off(ROUNDS as usize / 2);
    times.sort_unstable();
    let median = times[times.len() / 2];
    println!("the rule for {KEPT_MAX} runs: median {median:.2?} a round");
    if median <= MEDIAN_MAX { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
