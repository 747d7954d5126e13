//! The services of which this host should have a working container, and has none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use longshore_core::Instant;
use longshore_model::operations::SubOperationId;
use longshore_model::projects::{Health, ServiceRoutes};

use super::Hosting;
use super::containers::Hosted;
use crate::docker::{ContainerState, EngineError};

/// A container that is back within this time has only restarted.
const DOWN_MAX: Duration = Duration::from_secs(3);
/// One that fails again within this time has not recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Each with the name of its project first.
pub(crate) type ServiceNames = BTreeSet<(String, String)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Works,
    Failed,
    /// It has not started yet, or somebody has removed it.
    Absent,
}

impl Condition {
    fn of(hosted: &Hosted, service: &ServiceRoutes) -> Self {
        let has_ports = !service.published.is_empty() || !service.exposed.is_empty();
        match hosted.container.state {
            ContainerState::Created => Self::Absent,
            // A loop between two of its runs.
            ContainerState::Exited { code: 0 } if !has_ports => Self::Works,
            ContainerState::Exited { .. } | ContainerState::Dead => Self::Failed,
            _ if hosted.details.health == Health::Unhealthy => Self::Failed,
            _ => Self::Works,
        }
    }
}

/// A container that the routes expect on this host.
struct Expected {
    part: SubOperationId,
    names: (String, String),
    condition: Condition,
}

/// What earlier looks have found.
#[derive(Default)]
pub(super) struct Failures {
    /// The expected containers that have started.
    started: BTreeSet<SubOperationId>,
    /// From when each failed one counts, and when it was last seen so.
    failed: BTreeMap<SubOperationId, (Instant, Instant)>,
    /// The last result, and when the routes last had a container of each.
    named: BTreeMap<(String, String), Instant>,
}

impl Failures {
    /// `unrouted`: services without a container on any host, as before a failed one is replaced.
    fn lasting(
        &mut self,
        mut expected: Vec<Expected>,
        unrouted: &ServiceNames,
        now: Instant,
    ) -> ServiceNames {
        // What is down at the first look may have been so for long, as after a boot.
        let due = if self.started.is_empty() { now } else { now + DOWN_MAX };
        // A service stays down until the successor of its failed container has started.
        let absent = expected.iter().filter(|it| it.condition == Condition::Absent);
        let mut names: ServiceNames =
            absent.filter_map(|it| Some(self.named.remove_entry(&it.names)?.0)).collect();
        expected.retain(|it| it.condition != Condition::Absent || self.started.contains(&it.part));
        self.started = expected.iter().map(|it| it.part).collect();
        self.failed.retain(|_, (_, last)| now - *last < RECOVERED_AFTER);

        for failed in expected.into_iter().filter(|it| it.condition != Condition::Works) {
            let (due, last) = self.failed.entry(failed.part).or_insert((due, now));
            *last = now;
            names.extend((now >= *due).then_some(failed.names));
        }
        self.named.retain(|names, last| unrouted.contains(names) && now - *last < RECOVERED_AFTER);
        self.named.extend(names.into_iter().map(|names| (names, now)));
        self.named.keys().cloned().collect()
    }
}

impl Hosting {
    /// Those whose container has not merely restarted. Call it every few seconds.
    pub(crate) fn failed_services(&self) -> ServiceNames {
        let expected = self.expected(&self.last_hosted());
        let (groups, mut unrouted) = (self.table.groups(), ServiceNames::new());
        let has_named = !self.failures.lock().named.is_empty();
        for project in groups.iter().filter(|_| has_named).flat_map(|group| &group.projects) {
            let empty = project.services.iter().filter(|it| it.admitted.is_empty());
            unrouted.extend(empty.map(|it| (project.name.clone(), it.name.clone())));
        }
        self.failures.lock().lasting(expected, &unrouted, Instant::now())
    }

    /// Those with a container that does not work at this moment.
    pub(crate) async fn services_down(&self) -> Result<ServiceNames, EngineError> {
        let expected = self.expected(&self.hosted().await?).into_iter();
        Ok(expected.filter(|it| it.condition != Condition::Works).map(|it| it.names).collect())
    }

    fn expected(&self, hosted: &[Hosted]) -> Vec<Expected> {
        // The list has the newest first, and an older one of the same part is about to go.
        let by_part: BTreeMap<_, _> = hosted.iter().rev().map(|it| (it.origin.sub, it)).collect();
        let (groups, mut all) = (self.table.groups(), Vec::new());
        for project in groups.iter().flat_map(|group| &group.projects) {
            for service in &project.services {
                let own = service.admitted.iter().filter(|(node, _)| *node == self.parts.core.me);
                all.extend(own.map(|(_, part)| Expected {
                    part: *part,
                    names: (project.name.clone(), service.name.clone()),
                    condition: by_part.get(part).map_or(Condition::Absent, |it| Condition::of(it, service)),
                }));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::*;
    use super::*;

    /// Whether a container is named at each of these looks, which are 2 s apart.
    fn named<const N: usize>(looks: [Condition; N]) -> [bool; N] {
        let part = SubOperationId { operation: "op-5-1-0".parse().unwrap(), index: 0 };
        let (mut failures, mut now) = (Failures::default(), Instant::now());
        looks.map(|condition| {
            now += Duration::from_secs(2);
            !failures
                .lasting(vec![Expected { part, names: Default::default(), condition }], &[].into(), now)
                .is_empty()
        })
    }

    #[test]
    fn removed_container_is_named_but_none_that_is_still_to_start() {
        assert_eq!(named([Works, Absent, Absent, Absent]), [false, false, false, true]);
        assert_eq!(named([Absent; 4]), [false; 4]);
    }

    #[test]
    fn one_restart_is_not_named_but_a_crash_loop_and_a_failure_after_a_boot() {
        assert_eq!(named([Works, Failed, Works, Failed]), [false, false, false, true]);
        assert_eq!(named([Failed, Works]), [true, false]);
    }

    #[test]
    fn service_is_named_until_the_successor_of_its_container_has_started() {
        let mut failures = Failures::default();
        let named = [(0, Failed), (1, Absent), (1, Absent), (1, Works)].map(|(index, condition)| {
            let part = SubOperationId { operation: "op-5-1-0".parse().unwrap(), index };
            !failures
                .lasting(
                    vec![Expected { part, names: Default::default(), condition }],
                    &[].into(),
                    Instant::now(),
                )
                .is_empty()
        });
        assert_eq!(named, [true, true, true, false]);
    }

    #[test]
    fn failed_service_that_leaves_the_routes_is_named_for_some_more_seconds() {
        let (mut failures, now, all) = (Failures::default(), Instant::now(), [Default::default()].into());
        let part = SubOperationId { operation: "op-5-1-0".parse().unwrap(), index: 0 };
        failures.lasting(
            vec![Expected { part, names: Default::default(), condition: Failed }],
            &[].into(),
            now,
        );
        assert_eq!(failures.lasting(Vec::new(), &all, now + DOWN_MAX), all);
        assert!(failures.lasting(Vec::new(), &all, now + RECOVERED_AFTER).is_empty());
    }
}
