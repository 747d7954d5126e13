//! Brings a service to the wanted number of containers of the wanted version.

use std::collections::BTreeSet;

use longshore_core::NodeId;

use super::gate::{Entrant, Gate, can_serve};
use super::{HostState, Lineup, Placed, Planner, SeenContainer};
use crate::messages::{deploy_failure, part_reason};
use crate::operations::CopyState;
use crate::projects::command::{STEPS_MAX, Step};
use crate::projects::record::{EXPOSED_MAX, Phase, Trial, TrialKind};
use crate::projects::service::{Copies, Service};

/// The place of a further container, and the old one that it replaces.
type Vacancy<'a> = (NodeId, Option<Placed<'a>>);

impl<'a> Planner<'a> {
    /// `may_change`: containers may be added.
    pub(super) fn roll(&mut self, lineup: &mut Lineup<'a>, may_change: bool) {
        let service = lineup.service;
        if self.project.has_given_up(&service.name) {
            self.settled.insert(&service.name);
            return;
        }
        let has_volumes = lineup.old.iter().any(|old| !old.run.volumes().is_empty());
        if self.info.has_job && (has_volumes || !service.container.named_volumes().is_empty()) {
            return self
                .wait(service, "waits for the backup, restore, move or failover in progress".to_owned());
        }
        if self.project.has_completed(service, self.info.runs.iter()) {
            self.settled.extend(lineup.old.is_empty().then_some(service.name.as_str()));
            let old = lineup.old.extract_if(.., |_| may_change);
            return self.plan.steps.extend(old.map(|placed| Step::Release(placed.id)));
        }
        let is_unproven = |old: &mut Placed<'_>| old.trial.is_some_and(|trial| trial.kind.is_new());
        let ended: Vec<Placed<'_>> =
            lineup.new.iter().filter(|new| self.must_restart(lineup, new)).copied().collect();
        lineup.new.retain(|new| ended.iter().all(|other| other.id != new.id));
        let mut dropped: Vec<Placed<'_>> = lineup.old.extract_if(.., is_unproven).collect();
        dropped.extend(lineup.old.extract_if(.., |old| may_change && self.is_on_an_outdated_network(old)));
        self.plan.steps.extend(ended.iter().chain(&dropped).map(|placed| Step::Release(placed.id)));
        self.judge_trials(lineup);
        if self.has_failed() || self.awaits_hook(lineup, may_change) {
            return;
        }
        let able = if lineup.is_spread { self.able(&[service]) } else { Ok(Vec::new()) };
        self.release_surplus(lineup, able.as_deref().unwrap_or_default());
        let is_full = may_change && self.fill(lineup, &able);
        if is_full
            && lineup.added.is_empty()
            && lineup.old.is_empty()
            && lineup.new.iter().all(|it| it.trial.is_none())
        {
            self.settled.insert(&service.name);
        }
    }

    /// A host can create a network with other settings only when no container is on it.
    fn is_on_an_outdated_network(&self, old: &Placed<'_>) -> bool {
        let wanted = || self.project.services.iter().flat_map(|it| &it.setup().networks);
        let mut used = old.run.service().into_iter().flat_map(|setup| &setup.networks);
        used.any(|used| wanted().any(|it| it.network.replaces(&used.network)))
    }

    /// Whether the deploy starts a copy anew that had ended, or was lost, before it.
    fn must_restart(&self, lineup: &Lineup<'_>, new: &Placed<'_>) -> bool {
        let has_failed = new.run.stopped || matches!(new.copy.state, CopyState::Exited { .. });
        let is_due = match new.trial.map(|trial| trial.kind) {
            Some(TrialKind::Ended) => new.has_ended(),
            Some(TrialKind::Unchanged) => self.is_lost_job(lineup, new),
            // Release 0.14 does not mark them.
            None => has_failed && !self.hosts.know_0_15,
            Some(_) => false,
        };
        is_due && self.project.phase == Phase::Deploying && !lineup.service.setup().compose.is_left_alone
    }

    /// Whether a running job's host is lost, and the project can continue on another one.
    fn is_lost_job(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        self.is_running_job(lineup.service, placed)
            && self.hosts.state(placed.copy.node) == HostState::Lost
            && self.node_for(lineup, Some(placed)).is_ok()
    }

    /// `None`: the deploy has no interest in the copy.
    fn judge(
        &self,
        lineup: &Lineup<'a>,
        placed: &Placed<'a>,
        seen: Option<&'a SeenContainer>,
    ) -> Option<Gate> {
        let (service, project, copy) = (lineup.service, self.project, placed.copy);
        let Some(Trial { kind, .. }) = placed.trial else {
            let CopyState::Exited { code } = copy.state else { return None };
            return (project.phase == Phase::Deploying && !service.setup().compose.is_left_alone)
                .then(|| Gate::Failed(deploy_failure::exited_with(code)));
        };
        let is_away = service.copies == Copies::Global && self.hosts.state(copy.node) == HostState::Lost;
        Some(match kind {
            // A rollback leaves it as it was.
            TrialKind::Ended if placed.has_ended() => Gate::Passed,
            _ if is_away || placed.run.stopped && project.is_completed(placed.run, copy) => Gate::Passed,
            _ if placed.run.stopped => Gate::Failed("was stopped".to_owned()),
            _ if self.is_lost_job(lineup, placed) => Gate::Failed("was lost with its host".to_owned()),
            _ => {
                let (is_spread, may_restart) = (lineup.is_spread, self.may_renew(service, placed));
                Entrant { project, service, is_spread, may_restart, kind, copy, seen }.judge(self.info.now)
            }
        })
    }

    /// Whether a return to the last good deploy can undo the failure of a copy.
    fn rolls_back(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let mut previous = self.project.previous.iter().flatten();
        match placed.trial.map(|trial| trial.kind) {
            Some(TrialKind::Replacing) => true,
            _ if self.project.is_optional(&service.name) => false,
            Some(kind) if kind.is_new() => true,
            Some(_) => {
                self.project.replaced_service(&service.name).is_some_and(|old| service.changes_ports_of(old))
            }
            None => previous.all(|old| old.version() != service.version()),
        }
    }

    fn judge_trials(&mut self, lineup: &mut Lineup<'a>) {
        let (service, project) = (lineup.service, self.project);
        for at in 0..lineup.new.len() {
            let (placed, copy) = (lineup.new[at], lineup.new[at].copy);
            let has_failed =
                matches!(copy.state, CopyState::Exited { .. }) && project.phase == Phase::Deploying;
            let seen = (placed.trial.is_some() || has_failed).then(|| self.container_of(&placed)).flatten();
            let held = self.renew(lineup, at, seen).map(Gate::Pending);
            let Some(gate) = held.or_else(|| self.judge(lineup, &placed, seen)) else { continue };
            let gate = gate
                .and_then(|| self.judge_listeners(service, &placed))
                .and_then(|| self.judge_canary(lineup, &placed, seen));
            let known = project.exposed.get(&service.name).map_or(&[][..], Vec::as_slice);
            if let Some(ports) =
                seen.map(|it| &it.exposed[..it.exposed.len().min(EXPOSED_MAX)]).filter(|it| *it != known)
            {
                self.plan.steps.push(Step::Expose { service: service.name.clone(), ports: ports.to_vec() });
            }
            let on = self.hosts.name(copy.node);
            match gate {
                Gate::Passed => {
                    self.plan.steps.push(Step::Admit(placed.id));
                    lineup.new[at].trial = None;
                }
                Gate::Pending(why) => {
                    let is_hidden =
                        placed.trial == Some(Trial { kind: TrialKind::Replacing, is_hidden: true });
                    let opens = is_hidden && seen.is_some_and(|it| can_serve(service, it));
                    self.plan.steps.extend(opens.then_some(Step::Open(placed.id)));
                    self.wait(service, format!("{why} on {on}"));
                }
                // Its host has the output, which tells why. Until then it must not count as proven.
                Gate::Failed(_) if self.plan.look.contains(&copy.node) => {
                    lineup.new[at].trial.get_or_insert(Trial { kind: TrialKind::Added, is_hidden: true });
                }
                Gate::Failed(why) => {
                    self.plan.failed = seen.map(|seen| (copy.node, seen.id.clone()));
                    let rolls_back = self.rolls_back(service, &placed);
                    let why = deploy_failure::of_container(&placed.name(), &on, &why);
                    return self.fail(service, why, rolls_back);
                }
            }
        }
    }

    /// Releases the old containers for which new ones have passed, and those that are too many.
    fn release_surplus(&mut self, lineup: &mut Lineup<'a>, able: &[NodeId]) {
        let proven = || lineup.new.iter().filter(|placed| placed.trial.is_none());
        let (served, count): (BTreeSet<NodeId>, _) =
            (proven().map(|it| it.copy.node).collect(), proven().count());
        let is_lost = |placed: &Placed<'_>| self.hosts.state(placed.copy.node) == HostState::Lost;
        let mut released: Vec<Placed<'_>> = Vec::new();
        match lineup.service.copies {
            Copies::Global => {
                let is_unfit = |placed: &Placed<'_>| match self.hosts.states.get(&placed.copy.node) {
                    None | Some(HostState::Leaving) => true,
                    Some(state) => {
                        *state == HostState::Ready && !able.is_empty() && !able.contains(&placed.copy.node)
                    }
                };
                released.extend(lineup.new.extract_if(.., |new| is_unfit(new)));
                released.extend(
                    lineup.old.extract_if(.., |old| {
                        is_unfit(old) || is_lost(old) || served.contains(&old.copy.node)
                    }),
                );
            }
            Copies::Replicas(wanted) => {
                let wanted = wanted as usize;
                // The last ones go first.
                lineup.old.sort_by_key(|old| (!old.is_up() || is_lost(old), served.contains(&old.copy.node)));
                lineup.new.sort_by_key(|new| (!new.is_up() || is_lost(new), new.id));
                let old_wanted =
                    if count == 0 && wanted > 0 { usize::MAX } else { wanted.saturating_sub(count) };
                released.extend(lineup.old.drain(old_wanted.min(lineup.old.len())..));
                released.extend(lineup.new.drain(wanted.min(lineup.new.len())..));
            }
        }
        self.plan.steps.extend(released.iter().map(|placed| Step::Release(placed.id)));
    }

    /// Adds containers. Returns whether the service has all of them.
    fn fill(&mut self, lineup: &mut Lineup<'a>, able: &Result<Vec<NodeId>, String>) -> bool {
        let (service, project) = (lineup.service, self.project);
        let is_replacing =
            |placed: &&Placed<'_>| placed.trial.is_some_and(|it| it.kind == TrialKind::Replacing);
        let mut replacing = lineup.new.iter().filter(is_replacing).count();
        let is_pausing =
            !lineup.new.is_empty() && self.info.now.0 < project.changed.0 + service.update.delay_ms;
        let mut claimed = Vec::new();
        while self.plan.steps.len() + 2 <= STEPS_MAX {
            let (node, old) = match self.next_vacancy(lineup, able, &claimed) {
                Ok(Some(vacancy)) => vacancy,
                Ok(None) => return true,
                Err(why) => {
                    self.block(service, why);
                    return false;
                }
            };
            if let Some(host) = self.unvacated(Some(node)) {
                self.wait_until_vacated(service, host);
                return false;
            }
            if let Some(old) = old.filter(|old| self.must_vacate(old, node)) {
                self.plan.steps.push(Step::Release(old.id));
                return false;
            }
            let is_running = old.is_some_and(|old| old.is_up());
            let is_busy = is_pausing
                || service.update.parallelism > 0 && replacing >= service.update.parallelism as usize;
            let is_alone = project.is_job(&service.name) || project.is_exclusive();
            let stops_first = service.stops_first(&project.services) || is_alone;
            let stopped = old.filter(|old| !old.is_up() || stops_first);
            if is_running && is_busy
                || !self.are_needs_met(service, is_running)
                || is_running && project.phase == Phase::Deploying && !self.is_prepared(service, node)
            {
                return false;
            }
            replacing += usize::from(is_running);
            claimed.extend(old.map(|old| old.id));
            lineup.old.retain(|other| stopped.is_none_or(|old| old.id != other.id));
            self.plan.steps.extend(stopped.map(|old| Step::Release(old.id)));
            self.add(lineup, node, is_running);
        }
        false
    }

    fn add(&mut self, lineup: &mut Lineup<'a>, node: NodeId, replaces: bool) {
        let (project, service) = (self.project, lineup.service.name.clone());
        let serves = |it: &Placed<'_>| {
            it.is_up()
                && it.trial.is_none_or(|trial| !trial.is_hidden)
                && self.hosts.state(it.copy.node) != HostState::Lost
        };
        let is_hidden = lineup.new.iter().chain(&lineup.old).any(serves);
        let kind = if replaces { TrialKind::Replacing } else { TrialKind::Added };
        let why = match project.phase {
            Phase::Deploying => part_reason::deploy(project.revision, &project.name),
            Phase::RollingBack => part_reason::rollback(project.revision, &project.name),
            _ => part_reason::missing_container(&service, &project.name),
        };
        let trial = project.is_rolling_out().then_some(Trial { kind, is_hidden });
        self.plan.steps.push(Step::Add { service, node, trial, why });
        lineup.added.push(node);
    }

    /// `claimed`: the old copies that this plan replaces already.
    fn next_vacancy(
        &self,
        lineup: &Lineup<'a>,
        able: &Result<Vec<NodeId>, String>,
        claimed: &[crate::operations::CopyId],
    ) -> Result<Option<Vacancy<'a>>, String> {
        let Copies::Replicas(wanted) = lineup.service.copies else { return self.next_global(lineup, able) };
        if lineup.new.len() + lineup.added.len() >= wanted as usize {
            return Ok(None);
        }
        let mut free: Vec<Placed<'a>> =
            lineup.old.iter().filter(|old| !claimed.contains(&old.id)).copied().collect();
        // A container on trial beside an old one stands for that.
        for new in lineup
            .new
            .iter()
            .filter(|it| it.trial.is_some() && !lineup.service.stops_first(&self.project.services))
        {
            if let Some(same) = free.iter().position(|old| old.copy.node == new.copy.node) {
                free.remove(same);
            }
        }
        let old = free.first().copied();
        let stays = |node: &NodeId| {
            self.hosts.state(*node) == HostState::Closed
                || able.as_ref().is_ok_and(|able| able.contains(node))
        };
        let node = match old.map(|old| old.copy.node).filter(|node| lineup.is_spread && stays(node)) {
            Some(node) => node,
            None => self.node_for(lineup, None)?,
        };
        Ok(Some((node, old)))
    }

    fn next_global(
        &self,
        lineup: &Lineup<'a>,
        able: &Result<Vec<NodeId>, String>,
    ) -> Result<Option<Vacancy<'a>>, String> {
        let served: BTreeSet<NodeId> =
            lineup.new.iter().map(|new| new.copy.node).chain(lineup.added.clone()).collect();
        let old_on = |node: NodeId| lineup.old.iter().find(|old| old.copy.node == node).copied();
        let closed = lineup
            .old
            .iter()
            .map(|old| old.copy.node)
            .filter(|it| self.hosts.state(*it) == HostState::Closed);
        match (able.iter().flatten().copied().chain(closed).find(|node| !served.contains(node)), able) {
            (Some(node), _) => Ok(Some((node, old_on(node)))),
            (None, Err(why)) if served.is_empty() => Err(format!("waits for a host: {why}")),
            (None, _) => Ok(None),
        }
    }
}
