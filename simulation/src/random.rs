//! Independent random streams derived from one seed. Drawing more values from one stream does not
//! change another.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

/// A generator for the stream `name` of `seed`. Distinct names give independent streams.
pub fn stream(seed: u64, name: &str) -> SmallRng {
    let mut hasher = blake3::Hasher::new_derive_key("longshore 2026-11 simulation random stream");
    hasher.update(&seed.to_le_bytes());
    hasher.update(name.as_bytes());
    SmallRng::from_seed(*hasher.finalize().as_bytes())
}

/// Duration of a call in microseconds: uniform between `min_us` and `max_us`, with rare outliers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Latency {
    pub min_us: u64,
    pub max_us: u64,
    /// How many of a million draws return `tail_us` instead.
    #[serde(default)]
    pub tail_ppm: u32,
    #[serde(default)]
    pub tail_us: u64,
}

impl Latency {
    pub const fn even(min_us: u64, max_us: u64) -> Self {
        Self { min_us, max_us, tail_ppm: 0, tail_us: 0 }
    }
}

/// Draws a duration from this distribution.
pub fn draw(random: &mut SmallRng, latency: &Latency) -> Duration {
    let Latency { min_us, max_us, tail_ppm, tail_us } = *latency;
    let is_in_tail = tail_ppm > 0 && random.random_range(0..1_000_000) < tail_ppm;
    Duration::from_micros(if is_in_tail { tail_us } else { random.random_range(min_us..=max_us.max(min_us)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_in_the_range_or_outliers() {
        let mut random = stream(1, "latency");
        let latency = Latency { tail_ppm: 100_000, tail_us: 9_000, ..Latency::even(10, 20) };
        let drawn: Vec<u64> = (0..1000).map(|_| draw(&mut random, &latency).as_micros() as u64).collect();
        assert!(drawn.iter().all(|us| (10..=20).contains(us) || *us == 9_000));
        let tail = drawn.iter().filter(|us| **us == 9_000).count();
        assert!((50..200).contains(&tail), "{tail}");
        assert_eq!(draw(&mut random, &Latency::even(5, 5)).as_micros(), 5);
    }

    #[test]
    fn streams_are_independent() {
        let draw = |seed, name| stream(seed, name).random::<u64>();
        assert_eq!(draw(1, "network"), draw(1, "network"));
        assert_ne!(draw(1, "network"), draw(1, "disk"));
        assert_ne!(draw(1, "network"), draw(2, "network"));
    }
}
