//! The services of which this host should have a working container, and has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use longshore_core::Instant;
use longshore_model::operations::SubOperationId;
use longshore_model::projects::{Health, ServiceRoutes};

use super::Hosting;
use super::containers::Hosted;
use crate::docker::ContainerState;

/// A container that is back within this time has only restarted.
const DOWN_MAX: Duration = Duration::from_secs(3);
/// One that fails again within this time has not recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// From when each failed container counts, and when it was last seen so. `None`: this process has
/// not looked yet.
pub(super) type Failures = Option<BTreeMap<SubOperationId, (Instant, Instant)>>;

fn has_failed(hosted: &Hosted, service: &ServiceRoutes) -> bool {
    match hosted.container.state {
        // A loop between two of its runs.
        ContainerState::Exited { code: 0 } => !service.published.is_empty() || !service.exposed.is_empty(),
        ContainerState::Exited { .. } | ContainerState::Dead => true,
        _ => hosted.details.health == Health::Unhealthy,
    }
}

impl Hosting {
    /// The names of their projects, and their own. Call it every few seconds.
    pub(crate) fn failed_services(&self) -> BTreeSet<(String, String)> {
        let (groups, hosted, now) = (self.table.groups(), self.last_hosted(), Instant::now());
        let (mut known, mut names) = (self.failures.lock(), BTreeSet::new());
        if hosted.is_empty() {
            return names;
        }
        // What is down at the first look may have been so for long, as after a boot.
        let due = if known.is_some() { now + DOWN_MAX } else { now };
        let failures = known.get_or_insert_default();
        failures.retain(|_, (_, last)| last.elapsed() < RECOVERED_AFTER);
        // The list has the newest first, and an older one of the same part is about to go.
        let by_part: BTreeMap<_, _> = hosted.iter().rev().map(|it| (it.origin.sub, it)).collect();
        for project in groups.iter().flat_map(|group| &group.projects) {
            for service in &project.services {
                let own = service.admitted.iter().filter_map(|(_, part)| by_part.get(part));
                for failed in own.filter(|it| has_failed(it, service)) {
                    let (due, last) = failures.entry(failed.origin.sub).or_insert((due, now));
                    *last = now;
                    names.extend((now >= *due).then(|| (project.name.clone(), service.name.clone())));
                }
            }
        }
        names
    }
}
