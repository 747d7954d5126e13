//! The second half of the health gate: a container must listen where clients were served before.
//!
//! The ports belong to the *owner* of a network, and the program that listens may be in a *joiner*
//! of it. Most containers are their own owner, and have no joiners.
//!
//! A port on which nothing has listened is not required: many files publish ports that only some
//! settings open. Nothing is required on a host that cannot see listeners.

use super::gate::{Gate, PATIENCE_MS, slow_start_ms};
use super::namespaces::Member;
use super::{Health, Lineup, Placed, Planner, SeenContainer};
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::listening::{Listened, Ports};
use crate::projects::record::{EXPOSED_MAX, TrialKind};
use crate::projects::service::Service;

/// At most this many slow starts are allowed to a version that has listened before, or whose health
/// check asks for more time.
pub(super) const SLOW_STARTS_MAX: u64 = 5;

impl SeenContainer {
    /// The ports on which it listens. `None`: it does not run, or its host cannot tell.
    pub(super) fn open_ports(&self) -> Option<Ports> {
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

/// How long a container may take to listen. A short `monitor` only asks for quick updates, and does
/// not say that a server starts at once, so there is a minimum.
pub(super) fn usual_start_ms(service: &Service) -> u64 {
    slow_start_ms(service).max(PATIENCE_MS)
}

impl<'a> Planner<'a> {
    /// Records the ports on which a service listens while a deploy, a data job or a drain may
    /// replace its containers. The health gate requires those ports of their successors.
    pub(super) fn note_listeners(&mut self, lineup: &Lineup<'a>) {
        let project = self.project;
        let service = lineup.service;
        // Older releases lack the step, and held containers are stopped for a backup, restore or
        // move.
        if !self.hosts.know_0_26 || self.info.is_held || !service.has_ports() {
            return;
        }

        // One container that has passed the health gate stands for all, preferably one on a host
        // that is being drained.
        let proven = lineup.all().filter(|placed| placed.is_up() && self.is_proven(service, placed));
        let Some(sample) = proven.min_by_key(|placed| !self.runs_on_draining_host(placed)) else { return };
        let may_be_replaced =
            project.phase.is_rolling() || self.has_data_job() || self.runs_on_draining_host(sample);
        if !may_be_replaced {
            return;
        }

        // Asks the sample's host if it has not answered yet, but lets the plan stay idle.
        let Some(seen) = self.glance_at(sample) else { return };
        let Some(listened) = self.present_listeners(Member { service, placed: *sample, seen }) else {
            return;
        };
        let is_news = match project.listened.get(&service.name) {
            Some(known) => *known != listened,
            None => !listened.ports.is_empty(),
        };
        if is_news {
            self.plan.steps.push(Step::Listened(service.name.clone(), listened));
        }
    }

    /// The routed and published ports that have a listener in the network of `owner`. `None`: that
    /// cannot be told now, as while a joiner (a container that shares this network) is being
    /// replaced.
    fn present_listeners(&self, owner: Member<'a>) -> Option<Listened> {
        let name = &owner.service.name;
        let mut open = owner.seen.open_ports()?;
        let version = owner.placed.run.service_version()?;
        if !self.are_joiners_steady(owner) {
            return None;
        }

        // A container that has just restarted may not have opened all its ports again.
        let is_young = |member: &Member<'_>| member.seen.running_ms < Some(usual_start_ms(member.service));
        if let Some(known) = self.project.listened.get(name)
            && known.version == version
            && self.members(owner).iter().any(is_young)
        {
            open.extend(&known.ports);
        }

        // The ports of the last good deploy count too, since a rollback returns to them.
        let versions = self.project.all_services().filter(|service| service.name == *name);
        let wanted: Ports = versions.flat_map(|service| service.client_ports(&owner.seen.exposed)).collect();
        Some(Listened { version, ports: open.intersection(&wanted).copied().take(EXPOSED_MAX).collect() })
    }

    /// Whether a container has passed the gate, and no other one is about to take its place.
    pub(super) fn is_proven(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let has_passed = matches!(self.role_of(placed), None | Some(TrialKind::Unchanged));
        has_passed
            && placed.copy.previous.is_none()
            && !self.project.is_awaited_by_a_drain(service, placed.copy)
    }

    /// Whether a container on trial listens where it must. Call it once the container is healthy,
    /// or has run for long enough. It passes if it is not on trial, or its host has not shown the
    /// owner of its network: the container that has the ports, usually itself.
    pub(super) fn judge_listeners(&self, service: &'a Service, placed: &Placed<'a>) -> Gate {
        let (Some(role), Some(owner)) = (self.role_of(placed), self.owner_of(service, placed)) else {
            return Gate::Passed;
        };
        // A joiner (a service that shares the owner's network) may be the one that listens, and may
        // start only after this gate. So the ports are checked when the last one has started.
        if self.awaits_joiner(owner) {
            return Gate::Passed;
        }
        self.judge_ports(service, placed, owner, role)
    }

    /// Like [`Self::judge_listeners`] in a drain, where no joiner waits for another container's
    /// gate.
    pub(super) fn judge_successor_listeners(&self, service: &'a Service, placed: &Placed<'a>) -> Gate {
        let Some(owner) = self.owner_of(service, placed) else { return Gate::Passed };
        self.judge_ports(service, placed, owner, TrialKind::Replacing)
    }

    /// Judges `placed` by the ports that have listeners in its network. `owner` has that network:
    /// it is `placed` itself, or the container that `placed` has joined. `role`: whether `placed`
    /// is added, replaces a container, or is from before the deploy.
    fn judge_ports(
        &self,
        service: &Service,
        placed: &Placed<'_>,
        owner: Member<'a>,
        role: TrialKind,
    ) -> Gate {
        // Planted bug: a container passes although nothing listens on its ports.
        longshore_core::mutant!("admit-without-a-listener" => return Gate::Passed);
        let is_joiner = service.name != owner.service.name;
        // A joiner from before the deploy is not blamed: only the owner's failure rolls back a
        // change of the owner's ports.
        if is_joiner && !role.is_new() {
            return Gate::Passed;
        }
        let Some(port) = self.missing_port(placed, owner, role) else { return Gate::Passed };

        // Any container in the network may be the one that listens, so each gets the longest limit.
        let members = self.members(owner);
        let limits = members.iter().map(|member| self.time_to_listen_ms(member, owner.service, role));
        let limit_ms = limits.max().unwrap_or_default();
        let seconds = limit_ms.div_ceil(1_000);
        if members.iter().any(|member| self.tried_ms(member) < limit_ms) {
            return Gate::Pending(format!("has {seconds} s to listen on port {port}"));
        }

        let fault = if is_joiner {
            let owner = &owner.service.name;
            format!("shares the network of {owner}, where nothing listens on port {port} after {seconds} s")
        } else {
            format!("does not listen on port {port} after {seconds} s")
        };
        Gate::Failed(format!(
            "{fault}; let it listen on 0.0.0.0, correct the port, or raise `deploy.update_config.monitor` \
             for a slower start"
        ))
    }

    /// How long a container has had to begin listening: the time since its last start. If it has
    /// exited before, all its starts since the last deploy began count together.
    fn tried_ms(&self, Member { placed, seen, .. }: &Member<'_>) -> u64 {
        let running_ms = seen.running_ms.unwrap_or_default();
        match placed.copy.state {
            CopyState::Up { since, .. } if seen.has_exited => {
                let up_ms = self.info.now.0.saturating_sub(since.max(self.project.began).0);
                running_ms.max(seen.watched_part_of(up_ms))
            }
            _ => running_ms,
        }
    }

    /// How long a container in the network of `owner` may take until the ports of `owner` must have
    /// listeners.
    fn time_to_listen_ms(&self, member: &Member<'_>, owner: &Service, role: TrialKind) -> u64 {
        let usual_ms = usual_start_ms(member.service);
        let longest_ms = usual_ms.saturating_mul(SLOW_STARTS_MAX);

        // An added container gets the longest time if the owner's version has listened before. In
        // all other cases, the member gets the time that its health check may take, within limits.
        let listened = self.project.listened.get(&owner.name);
        let has_version_listened = listened.is_some_and(|listened| listened.version == owner.version());
        if has_version_listened && role == TrialKind::Added {
            longest_ms
        } else {
            member.seen.health_limit_ms.clamp(usual_ms, longest_ms)
        }
    }

    /// The kind of trial by which a container's ports are judged: whether it is added, replaces a
    /// container, or is from before the deploy. `None`: it is not on trial.
    fn role_of(&self, placed: &Placed<'_>) -> Option<TrialKind> {
        // Its old container on another host still serves, as in a drain.
        if placed.copy.is_relocating() {
            return Some(TrialKind::Replacing);
        }
        match placed.trial?.kind {
            // A restore or a move has created it again.
            TrialKind::Unchanged if self.project.is_starting() => Some(TrialKind::Added),
            kind => Some(kind),
        }
    }

    /// A port that must have a listener before `placed` passes the health gate, and has none.
    /// `owner`: the container whose network `placed` uses, usually itself. `None`: no port is
    /// missing, or the host cannot tell.
    fn missing_port(&self, placed: &Placed<'_>, owner: Member<'a>, role: TrialKind) -> Option<u16> {
        let Member { service, seen, .. } = owner;
        let open = seen.open_ports()?;
        let wanted = service.client_ports(&seen.exposed);
        let before = self.ports_open_before(placed, owner);

        let required: Ports = match role {
            // The container is from before the deploy, whether it still ran or had ended. So only a
            // changed port can fail it.
            TrialKind::Unchanged | TrialKind::Ended => {
                let ever_open: Ports = before.union(&open).copied().collect();
                self.changed_ports(service, seen, &ever_open)
            }
            // Restored data may open other ports than the newest data did, such as a setup page's.
            TrialKind::Added if !wanted.is_disjoint(&open) => Ports::new(),
            // What had a listener before must have one again, and so must a port that takes its
            // place.
            TrialKind::Added | TrialKind::Replacing => {
                let still_wanted = wanted.intersection(&before).copied();
                still_wanted.chain(self.changed_ports(service, seen, &before)).collect()
            }
        };
        required.difference(&open).next().copied()
    }

    /// The ports on which the service of `owner` has listened before `placed` started. In a drain
    /// its old container still shows them; otherwise the record tells.
    fn ports_open_before(&self, placed: &Placed<'_>, owner: Member<'a>) -> Ports {
        if placed.copy.is_relocating()
            && let Some(ports) = self.predecessor_of(&owner.placed).and_then(SeenContainer::open_ports)
        {
            return ports;
        }
        let listened = self.project.listened.get(&owner.service.name);
        listened.map(|listened| listened.ports.clone()).unwrap_or_default()
    }

    /// The container ports that this deploy routes or publishes in place of a port in `before`,
    /// which has had a listener. For `80:3000` that becomes `80:8080`, it is 8080. Empty outside a
    /// deploy, and for a new service.
    fn changed_ports(&self, service: &Service, seen: &SeenContainer, before: &Ports) -> Ports {
        let Some(old) = self.project.replaced_service(&service.name) else { return Ports::new() };
        let mut changed = service.retargeted_ports(old, |port| before.contains(&port));

        // A route without a port leads to the port that the image exposes. The old image's ports
        // are unknown if the version has changed, so any port that had a listener may be meant.
        let is_same_image = old.version() == service.version();
        let of_old_image = if is_same_image { seen.exposed.clone() } else { Vec::from_iter(before.clone()) };
        let old_routed = old.routed_ports(&of_old_image);
        // The new targets of routes count only if an old route led to a listener.
        if !old_routed.is_disjoint(before) {
            changed.extend(service.routed_ports(&seen.exposed).difference(&old_routed));
        }
        changed
    }
}
