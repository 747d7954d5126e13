//! Metrics of requests by host name. Users choose the names of services, so the number of series is
//! limited.

use std::collections::BTreeMap;

use longshore_core::Runtime;
use longshore_core::measure::Distribution;
use longshore_model::ingress::Tls;

use super::encode::{Series, Value};
use super::families as f;
use super::runs::OTHER;
use crate::containers::projects::Hosting;
use crate::core::Core;
use crate::host::usage::RUNS_MAX;
use crate::ports::proxy::{DURATIONS_MS, Traffic};

fn by_service(all: &[Traffic]) -> BTreeMap<String, Traffic> {
    let mut sums: BTreeMap<String, Traffic> = BTreeMap::new();
    for it in all {
        let name = Some(format!("{}/{}", it.project, it.service))
            .filter(|name| sums.len() < RUNS_MAX || sums.contains_key(name));
        let sum = sums.entry(name.unwrap_or_else(|| OTHER.to_owned())).or_default();
        sum.classes
            .iter_mut()
            .zip(it.classes)
            .chain(sum.durations.iter_mut().zip(it.durations))
            .for_each(|(sum, count)| *sum += count);
        (sum.micros, sum.in_flight) = (sum.micros + it.micros, sum.in_flight + it.in_flight);
    }
    sums
}

fn durations(it: &Traffic) -> Value {
    let longer = it.classes.iter().sum::<u64>().saturating_sub(it.durations.iter().sum());
    let buckets = DURATIONS_MS
        .map(|ms| ms as f64 / 1e3)
        .into_iter()
        .zip(it.durations)
        .chain([(f64::INFINITY, longer)])
        .collect();
    Value::Distribution(Distribution { buckets, sum_s: it.micros as f64 / 1e6 })
}

pub(super) fn gather(core: &Core, hosting: &Hosting) -> Vec<Series> {
    let (services, dropped) = hosting.with_front(|it| (by_service(&it.traffic), it.dropped_lines));
    let each = |value: fn(&Traffic) -> Value| {
        services.iter().map(|(name, it)| (vec![("service", name.clone())], value(it))).collect()
    };
    let classes = services.iter().flat_map(|(name, it)| {
        (1..).zip(it.classes).map(|(class, count): (u8, u64)| {
            (vec![("service", name.clone()), ("class", format!("{class}xx"))], Value::Number(count as f64))
        })
    });
    let names = if core.is_leader() { hosting.routed_names() } else { Default::default() };
    let expiries = names.iter().filter(|(_, it)| it.tls != Tls::Off).map(|(name, _)| {
        let ms = core.group.with_state(|state| {
            state.ingress.certificate_for(name, Runtime::unix_time_ms()).map_or(0, |it| it.not_after_ms)
        });
        (vec![("name", name.clone())], Value::Number(ms as f64 / 1e3))
    });
    vec![
        Series { family: &f::HTTP_REQUESTS, values: classes.collect() },
        Series { family: &f::HTTP_DURATION, values: each(durations) },
        Series { family: &f::HTTP_IN_FLIGHT, values: each(|it| Value::Number(it.in_flight.into())) },
        Series { family: &f::HTTP_LOG_DROPPED, values: vec![(Vec::new(), Value::Number(dropped as f64))] },
        Series { family: &f::CERTIFICATE_EXPIRY, values: expiries.collect() },
    ]
}
