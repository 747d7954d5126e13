//! `depends_on`: whether the services that a service needs are ready for it to start.

use longshore_core::NodeId;

use super::{Health, Placed, Planner};
use crate::projects::record::Phase;
use crate::projects::service::{Condition, Copies, Service};

/// A service that another one waits for.
#[derive(Clone, Copy)]
struct Need<'a> {
    service: &'a Service,
    condition: Condition,
}

impl<'a> Planner<'a> {
    /// Whether the wanted versions of the needed services are ready, so that a container may be
    /// added to `service`.
    pub(super) fn are_needs_met(&mut self, service: &Service) -> bool {
        self.check_needs(service, Self::is_ready_for_dependants)
    }

    /// Like [`Self::are_needs_met`], before a running container is replaced or a hook runs. The
    /// needed services must also have ended their rollout, so that their failure is not blamed on
    /// `service`.
    pub(super) fn are_needs_met_and_settled(&mut self, service: &Service) -> bool {
        self.check_needs(service, |planner, need| {
            planner.settled.contains(need.service.name.as_str()) && planner.is_ready_for_dependants(need)
        })
    }

    /// Returns whether all `depends_on` entries of a service pass `is_met`. At the first that does
    /// not, notes the wait, or fails `service` if the needed service has failed.
    fn check_needs(&mut self, service: &Service, is_met: impl Fn(&mut Self, Need<'a>) -> bool) -> bool {
        for need in self.needs_of(service) {
            if is_met(self, need) {
                continue;
            }

            let needed = &need.service.name;
            if self.project.has_given_up(needed) {
                let rolls_back = self.project.phase == Phase::Deploying;
                self.fail(
                    service,
                    format!("{} needs {needed}, which is not ready", service.name),
                    rolls_back,
                );
            } else {
                self.wait_for(service, need);
            }
            return false;
        }
        true
    }

    /// Whether each service that `service` depends on meets its condition, in any version. If not,
    /// notes the wait.
    pub(super) fn are_needs_running(&mut self, service: &Service) -> bool {
        for need in self.needs_of(service) {
            let copies = Vec::from_iter(self.lineup(need.service).all().copied());
            if !self.is_met_by_any(need, &copies) {
                self.wait_for(service, need);
                return false;
            }
        }
        true
    }

    /// The `depends_on` entries that a service waits for at present. It does not wait for an
    /// optional service that has failed.
    fn needs_of(&self, service: &Service) -> Vec<Need<'a>> {
        let project = self.project;
        let mut needs = Vec::new();
        for (name, condition) in &service.needs {
            let Some(needed) = project.service(name) else { continue };
            let is_optional = service.ties.optional.contains(name);
            let has_failed = project.unready.contains(name);
            if is_optional && has_failed {
                continue;
            }

            // Only a deploy decides that a service has failed, so otherwise the wait for an
            // optional one could have no end.
            let only_has_to_start = is_optional && project.phase != Phase::Deploying;
            let condition = if only_has_to_start { Condition::Started } else { *condition };
            needs.push(Need { service: needed, condition });
        }
        needs
    }

    fn wait_for(&mut self, service: &Service, need: Need<'_>) {
        let until = match need.condition {
            Condition::Started => "start",
            Condition::Healthy => "be healthy",
            Condition::Completed => "complete",
        };
        self.wait(service, format!("waits for {} to {until}", need.service.name));
    }

    /// Whether the wanted version of a needed service meets the condition. One replica is enough,
    /// except that all must have finished if the condition is completion.
    fn is_ready_for_dependants(&mut self, need: Need<'a>) -> bool {
        let copies = self.lineup(need.service).new;
        if need.condition == Condition::Completed && copies.iter().any(|placed| self.is_unfinished(placed)) {
            return false;
        }
        self.is_met_by_any(need, &copies)
    }

    /// Whether a copy of a job is still at work, has crashed, or was stopped before its end.
    fn is_unfinished(&self, placed: &Placed<'_>) -> bool {
        let is_at_work = !placed.has_ended() && !self.is_on_lost_host(placed);
        // A restore or a move also leaves a finished job stopped, with its volumes replaced.
        let was_stopped = placed.run.stopped
            && !self.project.is_completed(placed.run, placed.copy)
            && !placed.copy.was_replaced();
        is_at_work || placed.has_crashed() || was_stopped
    }

    /// Whether one of these copies of the needed service meets the condition. Also true if that
    /// service should have no container: it has 0 replicas, or has done its work.
    fn is_met_by_any(&mut self, need: Need<'_>, copies: &[Placed<'_>]) -> bool {
        let project = self.project;
        let has_no_replicas = need.service.copies == Copies::Replicas(0);
        if has_no_replicas || project.has_completed(need.service, self.info.runs.iter()) {
            return true;
        }

        // After a move, a container on the former host does not count.
        let is_spread = need.service.is_spread(&project.services);
        let required_node = if is_spread { None } else { self.home_node() };
        copies.iter().any(|placed| self.is_met_by(need, placed, required_node))
    }

    /// Whether one copy of the needed service meets the condition. `required_node`: the host on
    /// which it must be to count as running; `None`: any.
    fn is_met_by(&mut self, need: Need<'_>, placed: &Placed<'_>, required_node: Option<NodeId>) -> bool {
        let project = self.project;
        // Exit code 0 meets every condition.
        if project.is_completed(placed.run, placed.copy) {
            return true;
        }

        let is_in_place = required_node.is_none_or(|node| node == placed.copy.node);
        let is_running = placed.is_up() && is_in_place && !self.is_on_lost_host(placed);
        match need.condition {
            // A restore may bring back a completed job that the record has forgotten. It counts as
            // completed unless it is among the services that have failed (`unready`).
            Condition::Completed => {
                // A restore or a move leaves the run of a job stopped, and its copy without a
                // container.
                let is_restored = placed.run.stopped && placed.copy.was_replaced();
                is_restored && !project.unready.contains(&need.service.name)
            }
            // The fleet will not start a stopped service, so it holds up no other one.
            _ if placed.run.stopped => true,
            Condition::Started => is_running || placed.has_ended(),
            Condition::Healthy => is_running && self.is_healthy(placed),
        }
    }

    fn is_healthy(&mut self, placed: &Placed<'_>) -> bool {
        let Some(seen) = self.container_of(placed) else { return false };
        match seen.health {
            _ if seen.running_ms.is_none() => false,
            Health::Healthy => true,
            // A new container without a health check may be about to exit.
            Health::Unchecked => !placed.is_unproven(),
            Health::Starting | Health::Unhealthy => false,
        }
    }
}
