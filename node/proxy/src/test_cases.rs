//! Settings and inputs that the property tests share.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

pub(crate) fn seeded() -> ProptestConfig {
    ProptestConfig {
        cases: 256,
        rng_seed: RngSeed::Fixed(25),
        failure_persistence: None,
        ..Default::default()
    }
}

/// `valid` with a few bytes replaced, and sometimes cut short.
pub(crate) fn damaged(valid: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    (prop::collection::vec(any::<(Index, u8)>(), 0..4), any::<Option<Index>>()).prop_map(
        move |(changes, end)| {
            let mut bytes = valid.clone();
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            bytes.truncate(end.map_or(usize::MAX, |end| end.index(valid.len())));
            bytes
        },
    )
}
