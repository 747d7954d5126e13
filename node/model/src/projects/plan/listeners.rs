//! The second half of the health gate: a container must listen where clients were served before.
//!
//! A port on which nothing has listened is not required: many files publish ports that only some
//! settings open. Nothing is required on a host that cannot see listeners.

use super::gate::{Gate, PATIENCE_MS, slow_start_ms};
use super::{Health, Lineup, Placed, Planner, SeenContainer};
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::listening::{Listened, Ports};
use crate::projects::record::{EXPOSED_MAX, TrialKind};
use crate::projects::service::Service;

/// At most this many slow starts are allowed to a version that has listened before, or whose health
/// check asks for more time.
const SLOW_STARTS_MAX: u64 = 5;

impl SeenContainer {
    /// `None`: it does not run, or its host cannot tell.
    fn open_ports(&self) -> Option<Ports> {
        self.knows_listening.then(|| self.listening.iter().copied().collect())
    }

    /// A port to warn about: a routed one without a listener, or a published one if none has any.
    pub fn unserved_port(&self, service: &Service) -> Option<u16> {
        if self.health == Health::Starting {
            return None;
        }
        let open = self.open_ports()?;
        let routed = service.routed_ports(&self.exposed).difference(&open).next().copied();
        routed.or_else(|| first_if_all_closed(&service.client_ports(&self.exposed), &open))
    }
}

fn first_if_all_closed(wanted: &Ports, open: &Ports) -> Option<u16> {
    if wanted.is_disjoint(open) { wanted.first().copied() } else { None }
}

/// A short `monitor` asks for quick updates. It does not say that a server starts at once.
fn usual_start_ms(service: &Service) -> u64 {
    slow_start_ms(service).max(PATIENCE_MS)
}

impl<'a> Planner<'a> {
    /// Puts on record where a service listens, whenever its containers may be about to go.
    pub(super) fn note_listeners(&mut self, lineup: &Lineup<'a>) {
        let project = self.project;
        let service = lineup.service;
        let may_be_replaced = project.phase.is_rolling() || self.info.has_job;
        if !self.hosts.know_0_26 || !may_be_replaced || self.info.is_held || !service.has_ports() {
            return;
        }

        let is_proven = |it: &&Placed<'_>| it.is_up() && it.trial.is_none() && it.copy.previous.is_none();
        let Some(proven) = lineup.new.iter().chain(&lineup.old).find(is_proven) else { return };
        // One look is enough: a backup may take hours.
        let was_idle = self.plan.is_idle;
        let seen = self.container_of(proven);
        self.plan.is_idle = was_idle;
        let Some(seen) = seen else { return };
        let (Some(mut open), Some(setup)) = (seen.open_ports(), proven.run.service()) else { return };

        let known = project.listened.get(&service.name);
        if let Some(known) = known
            && known.version == setup.version
            && seen.running_ms < Some(usual_start_ms(service))
        {
            // It may not have opened all its ports again.
            open.extend(&known.ports);
        }
        let versions = project.all_services().filter(|it| it.name == service.name);
        let wanted: Ports = versions.flat_map(|it| it.client_ports(&seen.exposed)).collect();
        let ports = open.intersection(&wanted).copied().take(EXPOSED_MAX).collect();

        let listened = Listened { version: setup.version, ports };
        if known.map_or(!listened.ports.is_empty(), |known| *known != listened) {
            self.plan.steps.push(Step::Listened(service.name.clone(), listened));
        }
    }

    /// For a container that is healthy, or has run for long enough.
    pub(super) fn judge_listeners(
        &self,
        service: &Service,
        placed: &Placed<'_>,
        seen: Option<&SeenContainer>,
    ) -> Gate {
        longshore_core::mutant!("admit-without-a-listener" => return Gate::Passed);
        let Some(seen) = seen else { return Gate::Passed };
        let Some(port) = self.missing_port(service, placed, seen) else { return Gate::Passed };

        let limit_ms = self.time_to_listen_ms(service, placed, seen);
        let seconds = limit_ms.div_ceil(1_000);
        // The starts of a container that keeps exiting add up.
        let tried_ms = if seen.has_exited { self.tried_ms(placed, seen) } else { 0 };
        if seen.running_ms.unwrap_or_default().max(tried_ms) < limit_ms {
            return Gate::Pending(format!("has {seconds} s to listen on port {port}"));
        }
        Gate::Failed(format!(
            "does not listen on port {port} after {seconds} s; let it listen on 0.0.0.0, correct the port, \
             or raise `deploy.update_config.monitor` for a slower start"
        ))
    }

    fn tried_ms(&self, placed: &Placed<'_>, seen: &SeenContainer) -> u64 {
        let CopyState::Up { since, .. } = placed.copy.state else { return 0 };
        seen.watched_part_of(self.info.now.0.saturating_sub(since.max(self.project.began).0))
    }

    fn time_to_listen_ms(&self, service: &Service, placed: &Placed<'_>, seen: &SeenContainer) -> u64 {
        let usual_ms = usual_start_ms(service);
        let longest_ms = usual_ms.saturating_mul(SLOW_STARTS_MAX);
        let has_listened =
            self.project.listened.get(&service.name).is_some_and(|it| it.version == service.version());
        if has_listened && self.role_of(placed) == Some(TrialKind::Added) {
            longest_ms
        } else {
            seen.health_limit_ms.clamp(usual_ms, longest_ms)
        }
    }

    /// How a container stands to the one before it. `None`: it is not on trial.
    fn role_of(&self, placed: &Placed<'_>) -> Option<TrialKind> {
        if placed.copy.is_relocating() {
            return Some(TrialKind::Replacing);
        }
        match placed.trial?.kind {
            // A restore or a move has created it again.
            TrialKind::Unchanged if self.project.is_starting() => Some(TrialKind::Added),
            kind => Some(kind),
        }
    }

    /// A port on which the container must listen, and does not.
    fn missing_port(&self, service: &Service, placed: &Placed<'_>, seen: &SeenContainer) -> Option<u16> {
        let open = seen.open_ports()?;
        // The listener may be a container that joins its network, and starts only after this gate.
        if self.project.services.iter().any(|other| other.joins(service)) {
            return None;
        }
        let wanted = service.client_ports(&seen.exposed);
        let remembered = self.project.listened.get(&service.name).map(|it| it.ports.clone());
        let before = self
            .predecessor_of(placed)
            .and_then(SeenContainer::open_ports)
            .or(remembered)
            .unwrap_or_default();

        let required = match self.role_of(placed)? {
            TrialKind::Unchanged | TrialKind::Ended => self.changed_ports(service, seen, &(&before | &open)),
            // Restored data may open other ports than the newest data did, such as a setup page's.
            TrialKind::Added if !wanted.is_disjoint(&open) => Ports::new(),
            TrialKind::Added | TrialKind::Replacing => {
                &(&wanted & &before) | &self.changed_ports(service, seen, &before)
            }
        };
        required.difference(&open).next().copied()
    }

    /// The ports to which this deploy leads the clients that were served on one of `before`.
    fn changed_ports(&self, service: &Service, seen: &SeenContainer, before: &Ports) -> Ports {
        let Some(old) = self.project.replaced_service(&service.name) else { return Ports::new() };
        let mut changed = service.retargeted_ports(old, |port| before.contains(&port));

        let is_same_image = old.version() == service.version();
        // Another image may have exposed any port.
        let of_old_image = if is_same_image { seen.exposed.clone() } else { Vec::from_iter(before.clone()) };
        let old_routed = old.routed_ports(&of_old_image);
        if !old_routed.is_disjoint(before) {
            changed.extend(service.routed_ports(&seen.exposed).difference(&old_routed));
        }
        changed
    }
}
