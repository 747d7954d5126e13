//! Finds the containers that do not listen on the port of their route.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::Instant;

use crate::routes::{Caveat, PortCaveat};
use crate::table::{Table, Target};

/// A restart takes less, and one request that waits for a container takes longer.
const REPORTED_AFTER: Duration = Duration::from_secs(5);
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);

/// By container and target: the port, and the first and the last of its failures in a row.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<(String, Target), (u16, Instant, Instant)>);

impl Refusals {
    pub(crate) fn note(&mut self, container: &str, target: &Target, port: u16, has_failed: bool) {
        let (key, now) = ((container.to_owned(), target.clone()), Instant::now());
        match has_failed {
            true => self.0.entry(key).or_insert((port, now, now)).2 = now,
            false => drop(self.0.remove(&key)),
        }
    }

    pub(crate) fn caveats(&mut self, table: &Table) -> Vec<PortCaveat> {
        self.0.retain(|(container, target), (.., last)| {
            let mut routed = table.sites.all().map(|it| (&it.project, &it.service, it.route.port));
            let is_routed = routed.any(|it| it == (&target.project, &target.service, target.port));
            is_routed && table.containers.contains(container) && last.elapsed() < FORGOTTEN_AFTER
        });
        let lasting = self.0.iter().filter(|(_, (_, first, last))| *last - *first >= REPORTED_AFTER);
        lasting
            .map(|((_, target), (port, ..))| target.caveat(*port, Caveat::Refused(target.service.clone())))
            .collect()
    }
}
