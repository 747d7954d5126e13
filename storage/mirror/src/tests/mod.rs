//! Tests of the protocol with up to three replicas. Each runs the same steps every time.

mod catch_up;
mod clean_marks;
mod crashes;
mod failover;
mod fleet;
mod flushes;
mod formatting;
mod frames;
mod growth;
mod headers;
mod host;
mod peer;
mod recorded_tests;
mod senseless;
mod tampering;

use proptest::test_runner::{Config, RngSeed};

/// The same cases in each run, unless `PROPTEST_RNG_SEED` asks for others.
fn cases(cases: u32) -> Config {
    let mut config = Config { cases, failure_persistence: None, ..Config::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(1);
    }
    config
}
