//! Statistics that assume no distribution: latencies and memory are far from normal. Pure.

/// The normal quantile of a two-sided interval with 95 % confidence.
const Z: f64 = 1.96;
/// With this factor, the median absolute deviation estimates a standard deviation.
const MAD_SCALE: f64 = 1.4826;
/// Fewest values that can show a trend: the last two thirds need three parts of two.
const TREND_VALUES_MIN: usize = 9;

/// A value with its 95 % confidence interval.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Estimate {
    pub(super) value: f64,
    pub(super) low: f64,
    pub(super) high: f64,
}

fn sorted(values: impl IntoIterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values
}

/// The value at a rank that counts from 0, and those `spread` ranks below and above it.
fn around(sorted: &[f64], rank: f64, spread: f64) -> Estimate {
    let at =
        |rank: f64| sorted.get((rank as usize).min(sorted.len().saturating_sub(1))).copied().unwrap_or(0.0);
    let value = at(rank.floor()) + rank.fract() * (at(rank.ceil()) - at(rank.floor()));
    Estimate { value, low: at((rank - spread).floor()), high: at((rank + spread).ceil()) }
}

/// The interval is that of order statistics. All 0 without values.
pub(super) fn quantile(values: impl IntoIterator<Item = f64>, share: f64) -> Estimate {
    let values = sorted(values);
    let count = values.len() as f64;
    around(&values, (count - 1.0).max(0.0) * share, Z * (count * share * (1.0 - share)).sqrt())
}

pub(super) fn median(values: &[f64]) -> Estimate {
    quantile(values.iter().copied(), 0.5)
}

/// The scaled median absolute deviation.
pub(super) fn deviation(values: &[f64]) -> f64 {
    let middle = median(values).value;
    MAD_SCALE * quantile(values.iter().map(|value| (value - middle).abs()), 0.5).value
}

/// A share with Wilson's interval, which also holds near 0.
pub(super) fn share(some: u32, all: u32) -> Estimate {
    let (count, value) = (f64::from(all.max(1)), f64::from(some) / f64::from(all.max(1)));
    let (middle, scale) = (value + Z * Z / (2.0 * count), 1.0 + Z * Z / count);
    let half = Z * (value * (1.0 - value) / count + Z * Z / (4.0 * count * count)).sqrt();
    Estimate {
        value,
        low: ((middle - half) / scale).clamp(0.0, value),
        high: ((middle + half) / scale).clamp(value, 1.0),
    }
}

/// The Theil-Sen slope for each step, with the interval of Sen (JASA 63, 1968). O(n²).
pub(super) fn slope(values: &[f64]) -> Estimate {
    let to = |later: usize| (0..later).map(move |at| (values[later] - values[at]) / (later - at) as f64);
    let (slopes, count) = (sorted((0..values.len()).flat_map(to)), values.len() as f64);
    let spread = Z * (count * (count - 1.0) * (2.0 * count + 5.0) / 18.0).sqrt() / 2.0;
    around(&slopes, (slopes.len() as f64 - 1.0).max(0.0) / 2.0, spread)
}

/// The slope after the first third, which is warm-up, and whether it lasts: it is above 0 with
/// confidence, and above `least` in each of three parts. A single step fails the second condition.
pub(super) fn trend(values: &[f64], least: f64) -> (Estimate, bool) {
    let rest = &values[values.len() / 3..];
    let (whole, part) = (slope(rest), |at: usize| &rest[at * rest.len() / 3..(at + 1) * rest.len() / 3]);
    let lasts = values.len() >= TREND_VALUES_MIN && (0..3).all(|at| slope(part(at)).value > least);
    (whole, whole.low > 0.0 && lasts)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// In how many of 1,000 runs 48 cycles of this memory, with noise of 0.3 MiB, count as a leak.
    fn alarms(memory: impl Fn(f64, f64) -> f64) -> usize {
        let random = &mut SmallRng::seed_from_u64(24);
        let mut run = || {
            let step_at = random.random_range(0.0..48.0);
            let mut noise = || (0..12).map(|_| random.random::<f64>() - 0.5).sum::<f64>() * 0.3;
            trend(&(0..48).map(|cycle| memory(cycle.into(), step_at) + noise()).collect::<Vec<_>>(), 0.1).1
        };
        (0..1_000).filter(|_| run()).count()
    }

    #[test]
    fn leaks_are_found_and_warm_ups_and_steps_are_not() {
        assert_eq!(alarms(|_, _| 50.0), 0);
        assert_eq!(alarms(|cycle, _| 50.0 - 20.0 * (-cycle / 8.0).exp()), 0);
        assert_eq!(alarms(|cycle, step_at| if cycle < step_at { 50.0 } else { 52.0 }), 0);
        assert!(alarms(|cycle, _| 50.0 + 0.25 * cycle) > 970);
    }

    #[test]
    fn estimates_agree_with_tables() {
        let of_100 = quantile((1..=100).map(f64::from), 0.5);
        assert_eq!(of_100, Estimate { value: 50.5, low: 40.0, high: 61.0 });
        assert_eq!(deviation(&[1.0, 1.0, 2.0, 2.0, 4.0, 6.0, 9.0]), MAD_SCALE);
        let none_of_100 = share(0, 100);
        assert!(none_of_100.low == 0.0 && (none_of_100.high - 0.037).abs() < 0.001, "{none_of_100:?}");
    }

    proptest! {
        #[test]
        fn values_are_within_their_intervals(values in prop::collection::vec(-1e9..1e9_f64, 0..50), part in 0.0..=1.0_f64, some in 0..50_u32) {
            for it in [quantile(values.iter().copied(), part), slope(&values), share(some, some + values.len() as u32)] {
                prop_assert!(it.low <= it.value && it.value <= it.high, "{it:?}");
            }
            trend(&values, 0.0);
        }

        #[test]
        fn one_outlier_does_not_change_a_slope(rise in -50..50_i32, at in 0..20_usize, outlier in -1e6..1e6_f64) {
            let mut values: Vec<f64> = (0..20).map(|step| f64::from(step * rise)).collect();
            values[at] = outlier;
            prop_assert_eq!(slope(&values).value, f64::from(rise));
        }
    }
}
