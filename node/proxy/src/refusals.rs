//! Finds the containers that do not listen on the port of their route.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::Instant;

use crate::routes::{Caveat, PortCaveat};
use crate::table::{Table, Target};

/// A restart takes less, and one request that waits for a container takes longer.
const REPORTED_AFTER: Duration = Duration::from_secs(5);
const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);

/// One container, as the target of a route.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Backend {
    container: String,
    target: Target,
}

/// The connections to one backend that have failed in a row.
#[derive(Debug)]
struct Streak {
    port: u16,
    first_failure: Instant,
    last_failure: Instant,
}

/// The backends whose last connection has failed.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<Backend, Streak>);

impl Backend {
    fn is_in(&self, table: &Table) -> bool {
        let target = &self.target;
        let is_routed = table.sites.all().any(|site| {
            site.project == target.project && site.service == target.service && site.route.port == target.port
        });
        is_routed && table.containers.contains(&self.container)
    }
}

impl Refusals {
    /// Notes the result of one connection. A success ends the streak.
    pub(crate) fn note(&mut self, container: &str, target: &Target, port: u16, has_failed: bool) {
        let backend = Backend { container: container.to_owned(), target: target.clone() };
        if !has_failed {
            self.0.remove(&backend);
            return;
        }
        let now = Instant::now();
        let streak = self.0.entry(backend).or_insert(Streak { port, first_failure: now, last_failure: now });
        streak.last_failure = now;
    }

    /// One caveat for each streak that has lasted. Forgets the streaks that no longer matter.
    pub(crate) fn caveats(&mut self, table: &Table) -> Vec<PortCaveat> {
        self.0.retain(|backend, streak| {
            backend.is_in(table) && streak.last_failure.elapsed() < FORGOTTEN_AFTER
        });

        let mut caveats = Vec::new();
        for (Backend { target, .. }, streak) in &self.0 {
            if streak.last_failure - streak.first_failure >= REPORTED_AFTER {
                caveats.push(target.caveat(streak.port, Caveat::Refused(target.service.clone())));
            }
        }
        caveats
    }
}
