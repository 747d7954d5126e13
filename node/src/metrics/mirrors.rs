//! Metrics of mirrored projects. Users choose their names, so the number of series is limited.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::GroupId;

use super::encode::{Series, Value};
use super::families::{self as f, Family};
use super::runs::OTHER;
use crate::host::usage::RUNS_MAX;
use crate::points::{LocalCopy, Points, Readiness};

/// A series for each project. `join` makes one value of those of a project, and of those of all
/// projects beyond the limit.
fn by_project<'a>(
    family: &'static Family,
    values: impl Iterator<Item = (&'a str, f64)>,
    join: fn(f64, f64) -> f64,
) -> Series {
    let mut joined: BTreeMap<&str, f64> = BTreeMap::new();
    for (project, value) in values {
        let has_room = joined.len() < RUNS_MAX || joined.contains_key(project);
        let label = if has_room { project } else { OTHER };
        joined.entry(label).and_modify(|known| *known = join(*known, value)).or_insert(value);
    }
    let series = |(label, value): (&str, f64)| (vec![("project", label.to_owned())], Value::Number(value));
    Series { family, values: joined.into_iter().map(series).collect() }
}

fn sum(one: f64, other: f64) -> f64 {
    one + other
}

fn of_projects(all: &[Readiness]) -> [Series; 4] {
    let count = |family, is_so: fn(&Readiness) -> bool| {
        by_project(family, all.iter().map(|it| (it.session.as_str(), f64::from(is_so(it)))), sum)
    };
    [
        count(&f::MIRROR_WANTED, |_| true),
        count(&f::MIRROR_IN_SYNC, |it| it.is_mirrored),
        count(&f::MIRROR_FAILOVER_WANTED, |it| it.should_fail_over),
        count(&f::MIRROR_FAILOVER_READY, |it| it.would_fail_over),
    ]
}

fn of_copies(all: &[LocalCopy]) -> [Series; 3] {
    let shares = all.iter().filter_map(|it| Some((it.session.as_str(), f64::from(it.percent?) / 100.0)));
    let sizes = all.iter().map(|it| (it.session.as_str(), it.size_bytes as f64));
    let stuck = all.iter().map(|it| (it.session.as_str(), f64::from(it.cannot_grow)));
    [
        by_project(&f::MIRROR_CATCH_UP, shares, f64::min),
        by_project(&f::MIRROR_IMAGES, sizes, sum),
        by_project(&f::MIRROR_CANNOT_GROW, stuck, f64::max),
    ]
}

/// The projects of the groups that this node leads, and the copies on this host.
pub(super) async fn gather(points: &Arc<Points>, led: &[GroupId]) -> Vec<Series> {
    let mut all = Vec::from(of_projects(&points.readiness_of(led)));
    all.extend(of_copies(&points.look_at_local_copies().await));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmirrored_project_beyond_the_limit_still_shows() {
        let project = |number: usize| Readiness {
            session: format!("shop-{number:05}").parse().unwrap(),
            is_mirrored: number != 999,
            should_fail_over: false,
            would_fail_over: false,
        };
        let [wanted, in_sync, ..] = of_projects(&Vec::from_iter((0..1_000).map(project)));
        let others = |count: usize| (vec![("project", OTHER.to_owned())], Value::Number(count as f64));
        assert_eq!((wanted.values.len(), in_sync.values.len()), (RUNS_MAX + 1, RUNS_MAX + 1));
        assert!(wanted.values.contains(&others(1_000 - RUNS_MAX)));
        assert!(in_sync.values.contains(&others(999 - RUNS_MAX)));
    }
}
