//! The health gate in a drain, for containers that end before their successors have passed it:
//! those with `stop-first`, with `failover: manual`, or in a project with data.
//!
//! A successor that fails holds up the drain until it recovers, a deploy replaces it, or a user
//! stops its service or ends the drain.

use longshore_core::NodeId;

use super::gate::Gate;
use super::{HostState, Lineup, Placed, Planner, SeenContainer};
use crate::operations::KeptCopy;
use crate::projects::command::{ProjectInfo, Step};
use crate::projects::record::Departure;
use crate::projects::service::{Copies, Service};

impl ProjectInfo {
    /// Whether the departing service has no running container left on the host that is being
    /// drained. The old container of a relocated copy counts too.
    fn has_left(&self, departure: &Departure) -> bool {
        let stays = |copy: &KeptCopy| {
            let previous_node = copy.previous.map(|previous| previous.node);
            let is_there = copy.node == departure.from || previous_node == Some(departure.from);
            is_there && !copy.state.has_exited()
        };
        let runs = self.runs_of(&departure.service).filter(|run| !run.stopped);
        !runs.flat_map(|run| run.wanted()).any(|(_, copy)| stays(copy))
    }

    /// The services that have left `node`, and have not passed the health gate elsewhere.
    pub fn unproven_departures(&self, node: NodeId) -> impl Iterator<Item = &Departure> {
        let all = self.project.departures.iter();
        all.filter(move |departure| departure.from == node && self.has_left(departure))
    }
}

impl<'a> Planner<'a> {
    /// Records a *departure* for each working container that a drain will end before its successor
    /// has passed the health gate. The drain then waits for that successor. Call it before any step
    /// that removes a container.
    pub(super) fn note_departures(&mut self, lineup: &Lineup<'a>) {
        let project = self.project;
        let service = lineup.service;
        let fleet_knows_departures = self.hosts.know_0_26;
        // A global service gets no successor on another host, and a job is not meant to keep
        // running.
        if !fleet_knows_departures || service.copies == Copies::Global || project.is_job(&service.name) {
            return;
        }

        for placed in lineup.all() {
            let from = placed.copy.node;
            // An unproven container comes from a deploy, and has not passed the health gate itself.
            if !self.runs_on_draining_host(placed)
                || placed.is_unproven()
                || project.has_departure(&service.name, from)
            {
                continue;
            }
            // A container that can serve until its successor has passed is relocated instead. An
            // exclusive project (`failover: manual`) never allows the two to run at the same time.
            if self.can_serve_meanwhile(lineup, placed) && !project.is_exclusive() {
                continue;
            }

            // If the container does not work now, the drain has not broken it.
            if self.glance_at(placed).is_some_and(SeenContainer::works) {
                let part = placed.copy.part;
                self.plan.steps.push(Step::Depart { service: service.name.clone(), from, part });
            }
        }
    }

    /// Whether it runs on a host that is being drained.
    pub(super) fn runs_on_draining_host(&self, placed: &Placed<'_>) -> bool {
        placed.is_up() && self.hosts.state(placed.copy.node) == HostState::Leaving
    }

    /// Ends the departures that are over. Call it after all services are planned, so that their own
    /// reasons to wait come first.
    pub(super) fn advance_departures(&mut self) {
        let project = self.project;
        for departure in project.departures.iter() {
            if self.is_departure_over(departure) {
                let service = departure.service.clone();
                self.plan.steps.push(Step::EndDeparture { service, from: departure.from });
            }
        }
    }

    /// Whether a drain no longer has to wait for a service that leaves the drained host: the drain
    /// has ended, the service should not run, or its new containers have passed the health gate.
    fn is_departure_over(&mut self, departure: &Departure) -> bool {
        let project = self.project;
        let Some(service) = project.service(&departure.service) else { return true };

        // A silent host may still be in its drain.
        let may_be_drained =
            matches!(self.hosts.state(departure.from), HostState::Leaving | HostState::Silent);
        let should_run = service.has_replicas() && !project.is_stopped(service, &self.info.runs);
        if !may_be_drained || !should_run {
            return true;
        }
        self.info.has_left(departure) && self.have_successors_passed(service, departure)
    }

    /// Whether the containers that replace a service's container on a drained host have passed the
    /// health gate. If one has not, notes what the service waits for.
    fn have_successors_passed(&mut self, service: &'a Service, departure: &Departure) -> bool {
        let lineup = self.lineup(service);
        let is_successor =
            |placed: &&Placed<'_>| !placed.run.stopped && departure.is_succeeded_by(placed.copy);
        let successors = Vec::from_iter(lineup.all().filter(is_successor));
        if successors.is_empty() {
            // With `failover: manual`, a successor is added only when the old container is gone. So
            // one is still to come if the service lacks replicas, unless it has done its work.
            let is_short =
                matches!(service.copies, Copies::Replicas(wanted) if lineup.all().count() < wanted as usize);
            return !is_short || self.project.has_completed(service, self.info.runs.iter());
        }

        for placed in successors {
            let new_host = self.hosts.name(placed.copy.node);
            let why = match self.gate_of_successor(&lineup, placed) {
                Gate::Passed => continue,
                Gate::Pending(why) => format!("{why} on {new_host}"),
                Gate::Failed(why) => {
                    let old_host = self.hosts.name(departure.from);
                    format!("has left {old_host}, but its new container on {new_host} {why}")
                }
            };
            self.wait(service, why);
            return false;
        }
        true
    }
}
