//! Brings a service to the wanted number of containers of the wanted version.

use std::collections::BTreeSet;

use longshore_core::NodeId;

use super::gate::{Entrant, Gate};
use super::{HostState, Lineup, Placed, Planner};
use crate::operations::CopyState;
use crate::projects::command::{STEPS_MAX, Step};
use crate::projects::record::{EXPOSED_MAX, Phase, Trial, TrialKind};
use crate::projects::service::Copies;

/// The place of a further container, and the old one that it replaces.
type Vacancy<'a> = (NodeId, Option<Placed<'a>>);

impl<'a> Planner<'a> {
    /// `may_change`: containers may be added.
    pub(super) fn roll(&mut self, lineup: &mut Lineup<'a>, may_change: bool) {
        let (service, phase) = (lineup.service, self.project.phase);
        if phase.is_rolling() && self.project.unready.contains(&service.name) {
            self.settled.insert(&service.name);
            return;
        }
        let has_volumes = lineup.old.iter().any(|old| !old.run.volumes().is_empty());
        if self.info.has_job && (has_volumes || !service.container.named_volumes().is_empty()) {
            return self.wait(service, "waits for a job of its session".to_owned());
        }
        let is_unproven =
            |old: &mut Placed<'_>| old.trial.is_some_and(|trial| trial.kind != TrialKind::Unchanged);
        let must_restart = |new: &mut Placed<'_>| {
            let has_ended = new.run.stopped || matches!(new.copy.state, CopyState::Exited { .. });
            phase == Phase::Deploying
                && new.trial.is_none()
                && has_ended
                && !service.setup().compose.is_left_alone
        };
        let ended: Vec<Placed<'_>> = lineup.new.extract_if(.., must_restart).collect();
        let dropped: Vec<Placed<'_>> = lineup.old.extract_if(.., is_unproven).collect();
        self.plan.steps.extend(ended.iter().chain(&dropped).map(|placed| Step::Release(placed.id)));
        self.judge_trials(lineup);
        if self.has_failed() {
            return;
        }
        let able = if lineup.is_spread { self.hosts.able([&service.places]) } else { Ok(Vec::new()) };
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

    fn judge_trials(&mut self, lineup: &mut Lineup<'a>) {
        let (service, project) = (lineup.service, self.project);
        for placed in &mut lineup.new {
            let Some(trial) = placed.trial else { continue };
            let (copy, seen) = (placed.copy, self.container_of(placed));
            let entrant = Entrant { service, is_spread: lineup.is_spread, kind: trial.kind, copy, seen };
            let is_away = service.copies == Copies::Global && self.hosts.state(copy.node) == HostState::Lost;
            let known = project.exposed.get(&service.name).map_or(&[][..], Vec::as_slice);
            if let Some(ports) =
                seen.map(|it| &it.exposed[..it.exposed.len().min(EXPOSED_MAX)]).filter(|it| *it != known)
            {
                self.plan.steps.push(Step::Expose { service: service.name.clone(), ports: ports.to_vec() });
            }
            let on = self.hosts.name(copy.node);
            match if is_away { Gate::Passed } else { entrant.judge(project.began, self.info.now) } {
                Gate::Passed => {
                    self.plan.steps.push(Step::Admit(placed.id));
                    placed.trial = None;
                }
                Gate::Pending(why) => self.wait(service, format!("{why} on {on}")),
                // Its host has the output, which tells why.
                Gate::Failed(_) if self.plan.look.contains(&copy.node) => {}
                Gate::Failed(why) => {
                    let name = placed.run.spec.container_name(placed.run.run, placed.id.copy);
                    self.plan.failed = seen.map(|seen| (copy.node, seen.id.clone()));
                    return self.fail(
                        service,
                        format!("{name} on {on} {why}"),
                        trial.kind != TrialKind::Unchanged,
                    );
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
            let is_running = old.is_some_and(|old| old.is_up());
            let is_busy = is_pausing
                || service.update.parallelism > 0 && replacing >= service.update.parallelism as usize;
            let stopped = old.filter(|old| !old.is_up() || service.stops_first(&project.services));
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
            Phase::Deploying => format!("deploy {} of {}", project.revision, project.name),
            Phase::RollingBack => format!("deploy {} of {} is rolled back", project.revision, project.name),
            _ => format!("{service} of {} lacks a container", project.name),
        };
        let trial = project.phase.is_rolling().then_some(Trial { kind, is_hidden });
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
