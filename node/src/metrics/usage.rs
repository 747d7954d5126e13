//! Metrics of what containers on this node use.

use longshore_api::config::ContainerMetrics;

use super::encode::{Series, Value};
use super::families::{self as f, Family};
use super::runs::OTHER;
use crate::host::usage::{Tally, Used};

type Named<'a> = Vec<(&'a str, Used)>;

fn series(
    family: &'static Family,
    label: &'static str,
    named: &Named<'_>,
    value: fn(&Used) -> f64,
) -> Series {
    let one = |(name, used): &(&str, Used)| (vec![(label, (*name).to_owned())], Value::Number(value(used)));
    Series { family, values: named.iter().map(one).collect() }
}

fn cpu_s(used: &Used) -> f64 {
    used.cpu_ns as f64 / 1e9
}

fn memory_bytes(used: &Used) -> f64 {
    used.memory_bytes as f64
}

/// The series that this setting asks for. Without runs or containers, they have no values.
pub(super) fn gather(tally: &Tally, what: ContainerMetrics) -> Vec<Series> {
    let mut all = Vec::new();
    if what != ContainerMetrics::None {
        let runs = tally.runs().chain(tally.other_runs().map(|used| (OTHER, used))).collect();
        all.push(series(&f::RUN_CPU, "run", &runs, cpu_s));
        all.push(series(&f::RUN_MEMORY, "run", &runs, memory_bytes));
    }
    if what == ContainerMetrics::All {
        let containers = tally.containers().collect();
        all.push(series(&f::CONTAINER_CPU, "name", &containers, cpu_s));
        all.push(series(&f::CONTAINER_MEMORY, "name", &containers, memory_bytes));
    }
    let families = [&f::CONTAINER_CPU, &f::CONTAINER_MEMORY];
    let dropped =
        |family: &Family| (vec![("family", family.name.to_owned())], Value::Number(tally.dropped() as f64));
    all.push(Series { family: &f::DROPPED_SERIES, values: families.map(dropped).into() });
    all
}
