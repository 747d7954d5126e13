//! Lets a container that leaves a working host, as in a drain, serve until its successor has passed
//! the health gate. There is nothing to roll back to, so a successor that fails only holds up the
//! drain. The container on a lost host stays as long, since that host may only have paused.

use longshore_core::NodeId;

use super::gate::{Entrant, Gate};
use super::listeners::usual_start_ms;
use super::{HostState, Lineup, Placed, Planner, SeenContainer};
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::record::TrialKind;
use crate::projects::service::Service;

/// Both containers serve for this long, in which the proxies of all hosts learn of the new one.
const OVERLAP_MS: u64 = 500;

impl<'a> Planner<'a> {
    /// The step that gives a copy a new container on `node`. It is a relocation, which keeps the
    /// old container until the new one has passed the health gate, if the old one may serve
    /// meanwhile.
    pub(super) fn replacement(
        &self,
        lineup: &Lineup<'_>,
        placed: &Placed<'_>,
        node: NodeId,
        why: String,
    ) -> Step {
        let copy = placed.id;
        let part = placed.copy.part;
        // The old container may serve now, or, if its host is lost, once that host returns.
        let may_serve = self.can_serve_meanwhile(lineup, placed) || self.may_serve_again(lineup, placed);
        // `Step::Relocate` needs release 0.26.0 or later on all members.
        if self.hosts.know_0_26 && node != placed.copy.node && may_serve {
            Step::Relocate { copy, part, node, why }
        } else {
            Step::Replace { copy, part, node, why }
        }
    }

    /// Whether a container can keep serving until its successor on another host has passed.
    pub(super) fn can_serve_meanwhile(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        // Planted bug: a drain ends a container before its successor has passed the health gate.
        longshore_core::mutant!("drain-without-a-gate" => return false);
        self.hosts.state(placed.copy.node).can_start() && self.can_overlap(lineup, placed)
    }

    /// Whether a container on a lost host is worth keeping, since the host may return and it could
    /// serve clients again. A worker without ports is not: it must not run twice for longer than
    /// necessary.
    fn may_serve_again(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        // Planted bug: a server on a host that has only paused is given up at once.
        longshore_core::mutant!("drop-the-container-of-a-paused-host" => return false);
        let service = lineup.service;
        let is_exposed = self.project.exposed.get(&service.name).is_some_and(|ports| !ports.is_empty());
        let is_server = is_exposed || !service.published.is_empty() || !service.web.routes.is_empty();
        is_server && self.hosts.is_away(placed.copy.node) && self.can_overlap(lineup, placed)
    }

    /// Whether a container is worth keeping, and allowed to run, beside its successor.
    fn can_overlap(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        // If it follows its project's data, the databases have left its host already.
        let follows_data = !lineup.is_spread && !self.project.pins().is_empty();
        let must_stop_first = lineup.service.update.stops_first == Some(true);
        placed.is_up() && !placed.is_unproven() && !follows_data && !must_stop_first
    }

    /// The container that a copy is leaving behind, if its host has shown it.
    pub(super) fn predecessor_of(&self, placed: &Placed<'_>) -> Option<&'a SeenContainer> {
        let previous = placed.copy.previous?;
        self.seen.get(&previous.node)?.containers.iter().find(|seen| seen.origin.sub == previous.part)
    }

    /// Advances the copies that have both an old and a new container, as in a drain: hands the
    /// connections to the new one when it has passed the health gate, and then ends the old one.
    pub(super) fn advance_relocations(&mut self, lineup: &Lineup<'a>) {
        for placed in lineup.all().filter(|placed| !placed.run.stopped) {
            let Some(previous) = placed.copy.previous else { continue };
            // The old container still has all connections.
            if previous.serves_alone {
                self.judge_successor(lineup, placed, previous.node);
            } else if placed.has_container() {
                self.retire_predecessor(lineup, placed, previous.node);
            }
        }
    }

    /// Ends the old container that a copy has left on `from`, once both containers have served for
    /// a moment, and nothing needs the old one.
    fn retire_predecessor(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>, from: NodeId) {
        // The overlap ends without any change in the log.
        self.plan.is_idle = false;
        // `changed` is no earlier than the `Step::Open` that gave the new container connections.
        let has_overlapped = self.info.now.0 >= self.project.changed.0 + OVERLAP_MS;

        let is_needed =
            self.is_needed_on(lineup.service, from) || self.awaits_successor(lineup, placed, from);
        if has_overlapped && !is_needed {
            self.plan.steps.push(Step::Retire(placed.id));
        }
    }

    /// Whether a copy's old container on `from` should stay: it works, or may work again, and the
    /// new container has not proved itself yet.
    fn awaits_successor(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>, from: NodeId) -> bool {
        let is_predecessor_gone = !self.hosts.is_member(from) || self.has_failed_predecessor(placed, from);

        // The health gate requires the ports on which the old container listened, but a lost host
        // cannot name those. So also wait for a young successor that does not listen yet.
        let service = lineup.service;
        let is_starting = |seen: &SeenContainer| {
            seen.running_ms.is_some_and(|ms| ms < usual_start_ms(service))
                && seen.unserved_port(service).is_some()
        };
        // Before the early return, because `container_of` also has the planner ask that host.
        let may_listen_later = self.container_of(placed).is_some_and(is_starting);

        if is_predecessor_gone {
            return false;
        }
        may_listen_later || matches!(self.gate_of_successor(lineup, placed), Gate::Pending(_))
    }

    /// Whether the host `from` has answered, and the copy's old container there does not work.
    fn has_failed_predecessor(&mut self, placed: &Placed<'a>, from: NodeId) -> bool {
        self.seen_on(from).is_some() && !self.predecessor_of(placed).is_some_and(SeenContainer::works)
    }

    /// Gives a copy's new container connections when it has passed the gate, or when its old one on
    /// `from` cannot serve anyway.
    fn judge_successor(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>, from: NodeId) {
        // Both hosts are asked before the return, so that they answer at the same time.
        let has_predecessor_failed = self.has_failed_predecessor(placed, from);
        let gate = self.gate_of_successor(lineup, placed);
        if self.awaits_answer(from) {
            return;
        }

        // A predecessor on a lost host serves nobody, so the successor gets connections without the
        // gate. But not while the successor is starting: when a start succeeds, the log drops a
        // predecessor that no longer has all connections, and the lost host may still return.
        let is_alone = self.hosts.state(from) == HostState::Lost && placed.copy.state != CopyState::Starting;
        if has_predecessor_failed || is_alone {
            return self.plan.steps.push(Step::Open(placed.id));
        }

        let service = lineup.service;
        let new_host = self.hosts.name(placed.copy.node);
        match gate {
            Gate::Passed => self.plan.steps.push(Step::Open(placed.id)),
            Gate::Pending(why) => self.wait(service, format!("{why} on {new_host}")),
            Gate::Failed(why) => {
                let old_host = self.hosts.name(from);
                self.wait(
                    service,
                    format!("stays on {old_host}, since its new container on {new_host} {why}"),
                );
            }
        }
    }

    /// The health gate for a container that replaces one on another host, outside a deploy.
    pub(super) fn gate_of_successor(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>) -> Gate {
        let entrant = Entrant {
            project: self.project,
            service: lineup.service,
            is_spread: lineup.is_spread,
            // No deploy will stop this container and start it again.
            may_restart: false,
            // An `Added` container may exit until the services that it uses are ready. Those may be
            // changing hosts too.
            kind: TrialKind::Added,
            copy: placed.copy,
            seen: self.container_of(placed),
        };
        entrant.judge(self.info.now).and_then(|| self.judge_successor_listeners(lineup.service, placed))
    }

    /// Whether a container that depends on `service` still serves on `node`, and is about to leave.
    fn is_needed_on(&self, service: &Service, node: NodeId) -> bool {
        let mut dependants = self.project.services.iter().filter(|other| other.depends_on(&service.name));
        dependants.any(|dependant| self.is_about_to_leave(dependant, node))
    }

    /// Whether a service has a container on `node` that is being relocated, or that has yet to
    /// follow its project to another host.
    fn is_about_to_leave(&self, service: &'a Service, node: NodeId) -> bool {
        let lineup = self.lineup(service);
        let must_follow_project = !lineup.is_spread && self.has_project_left(node);
        lineup.new.iter().filter(|placed| !placed.run.stopped).any(|placed| match placed.copy.previous {
            // Its relocation has begun.
            Some(previous) => previous.node == node,
            None => must_follow_project && placed.is_up() && placed.copy.node == node,
        })
    }
}
