//! Containers that share a network, as with `network_mode: service:vpn`. The *owner* has the ports,
//! and its host reports their listeners. The program that listens may be in a *joiner*.

use longshore_core::NodeId;

use super::{Lineup, Placed, Planner, SeenContainer};
use crate::operations::CopyState;
use crate::projects::service::Service;

/// A container in a shared network, with what its host has shown of it.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) service: &'a Service,
    pub(super) placed: Placed<'a>,
    pub(super) seen: &'a SeenContainer,
}

impl Member<'_> {
    /// Whether a joiner's container is in the network of this one, and not of its predecessor.
    fn is_joined_by(&self, joiner: &Placed<'_>) -> bool {
        match (&self.placed.copy.state, &joiner.copy.state) {
            (CopyState::Up { since: own, .. }, CopyState::Up { since, .. }) => since >= own,
            _ => false,
        }
    }
}

impl<'a> Planner<'a> {
    /// The container whose network `placed` uses. Most use their own. `None`: the other service has
    /// no container up on that host, or the host has not shown the container.
    pub(super) fn owner_of(&self, service: &'a Service, placed: &Placed<'a>) -> Option<Member<'a>> {
        let owner = service.network_owner(&self.project.services);
        let placed = if owner.name == service.name {
            *placed
        } else {
            self.copies_on(owner, placed.copy.node).into_iter().find(Placed::is_up)?
        };
        Some(Member { service: owner, placed, seen: self.shown(&placed)? })
    }

    /// All containers in the network of `owner`: itself, and those that have joined it (with
    /// `network_mode: service:...`) and run or keep exiting.
    pub(super) fn members(&self, owner: Member<'a>) -> Vec<Member<'a>> {
        let mut members = vec![owner];
        for service in self.joiners(owner.service) {
            for placed in self.copies_on(service, owner.placed.copy.node) {
                // Skips a container that its host has not reported.
                let Some(seen) = self.shown(&placed) else { continue };
                let has_started = seen.running_ms.is_some() || seen.has_exited;
                if has_started && owner.is_joined_by(&placed) {
                    members.push(Member { service, placed, seen });
                }
            }
        }
        members
    }

    /// Whether the wanted version of a joiner has yet to start in the owner's network.
    pub(super) fn awaits_joiner(&self, owner: Member<'a>) -> bool {
        let has_arrived = |placed: &Placed<'_>| {
            let has_started = owner.is_joined_by(placed) || placed.copy.state.has_exited();
            has_started && placed.copy.node == owner.placed.copy.node
        };
        self.joiners(owner.service).into_iter().any(|joiner| !self.lineup(joiner).new.iter().any(has_arrived))
    }

    /// Whether no joiner (a service that shares the network of `owner`) is being replaced or
    /// restarted. A joiner may be the one that listens, so only then a closed port means anything.
    pub(super) fn are_joiners_steady(&self, owner: Member<'a>) -> bool {
        let project = self.project;
        self.joiners(owner.service).into_iter().all(|joiner| {
            let copies = self.copies_on(joiner, owner.placed.copy.node);
            if copies.is_empty() {
                // A missing joiner is harmless only if this deploy adds it: then it cannot have
                // listened in the owner's old network.
                let existed_before = |name: &str| project.replaced_service(name).is_some();
                return existed_before(&owner.service.name) && !existed_before(&joiner.name);
            }
            copies.iter().all(|placed| {
                let is_running = self.shown(placed).is_some_and(|seen| seen.running_ms.is_some());
                let is_at_rest = (is_running && owner.is_joined_by(placed)) || placed.copy.state.has_exited();
                // Proven: it has passed the health gate, and is not about to be replaced.
                is_at_rest && self.is_proven(joiner, placed)
            })
        })
    }

    /// The services that should keep running in the network of `owner`.
    fn joiners(&self, owner: &Service) -> Vec<&'a Service> {
        let project = self.project;
        let joins = |service: &&Service| {
            service.name != owner.name && service.network_owner(&project.services).name == owner.name
        };
        let should_run = |service: &&Service| {
            let is_task = service.is_on_demand() || project.is_job(&service.name);
            let has_ended = project.is_stopped(service, &self.info.runs)
                || project.has_completed(service, self.info.runs.iter())
                || project.has_given_up(&service.name);
            service.has_replicas() && !is_task && !has_ended
        };
        project.services.iter().filter(joins).filter(should_run).collect()
    }

    /// The copies of a service on `node`, those of the wanted version first.
    fn copies_on(&self, service: &'a Service, node: NodeId) -> Vec<Placed<'a>> {
        let Lineup { new, old, .. } = self.lineup(service);
        new.into_iter().chain(old).filter(|placed| placed.copy.node == node).collect()
    }
}
