//! Replaces containers that are down or on the wrong host, and decides where a container goes and
//! when it may start.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::{Health, HostState, Lineup, Placed, Planner};
use crate::messages::host_wait;
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::record::Phase;
use crate::projects::service::{Condition, Copies, Pin, Service};

impl<'a> Planner<'a> {
    pub(super) fn keep_up(&mut self, lineup: &mut Lineup<'a>) {
        let (service, copies) = (lineup.service, [&lineup.new[..], &lineup.old[..]].concat());
        longshore_core::mutant!("replace-completed-jobs" => {
            for placed in copies.iter().filter(|placed| placed.copy.state == CopyState::Completed) {
                let (service, node) = (service.name.clone(), placed.copy.node);
                let add = Step::Add { service, node, trial: None, why: String::new() };
                self.plan.steps.extend([Step::Release(placed.id), add]);
            }
        });
        // Only a deploy runs a job again.
        let is_failed_job =
            self.project.is_job(&service.name) && self.project.unready.contains(&service.name);
        for placed in copies.iter().filter(|placed| !placed.has_ended() && !is_failed_job) {
            let node = placed.copy.node;
            if self.project.is_exclusive() && self.hosts.away_ms.contains_key(&node) {
                let why = self.absence(node, self.pin_of(service).filter(|_| !lineup.is_spread));
                match placed.trial {
                    Some(_) => self.block(service, why),
                    None => self.wait(service, why),
                }
            }
            if self.is_running_job(service, placed) {
                continue;
            }
            // The gate of its successor depends on how it runs.
            if self.is_drained(placed) && self.plan.look.contains(&node) {
                continue;
            }
            // The pause before its next start ends without any change.
            self.plan.is_idle &= !matches!(placed.copy.state, CopyState::Down { .. });
            let is_held = self.info.is_held && !placed.run.volumes().is_empty();
            let Some(why) = self.reason_to_replace(lineup, placed).filter(|_| !is_held) else { continue };
            let node = match service.copies {
                Copies::Global
                    if placed.copy.is_placed() && self.hosts.state(placed.copy.node).can_start() =>
                {
                    Ok(placed.copy.node)
                }
                Copies::Global if placed.copy.is_placed() => continue,
                _ => self.node_for(lineup, Some(placed)),
            };
            match node {
                // It has nowhere to go, and still runs.
                Ok(node) if node == placed.copy.node && !self.is_broken(lineup, placed) => {}
                Err(_) if placed.is_up() && self.hosts.state(placed.copy.node).can_start() => {}
                // Its successor is added once its host has removed it.
                Ok(node) if self.must_vacate(placed, node) => self.plan.steps.push(Step::Release(placed.id)),
                Ok(node)
                    if lineup.is_spread && !placed.copy.was_started() || self.are_needs_running(service) =>
                {
                    self.plan.steps.push(self.replacement(lineup, placed, node, why));
                    lineup.added.push(node);
                }
                Ok(_) => {}
                Err(why) => self.block(service, why),
            }
        }
    }

    /// Whether a copy of a project that never runs twice would be replaced on another host.
    pub(super) fn must_vacate(&self, placed: &Placed<'_>, to: NodeId) -> bool {
        let from = placed.copy.node;
        self.project.is_exclusive() && from != to && self.hosts.states.contains_key(&from)
    }

    /// A host that is lost will not stop its container, so the operator must be told what to do.
    pub(super) fn wait_until_vacated(&mut self, service: &Service, host: NodeId) {
        match self.hosts.away_ms.contains_key(&host) {
            true => self.block(service, self.absence(host, None)),
            false => {
                self.wait(service, format!("waits until {} has stopped its container", self.hosts.name(host)))
            }
        }
    }

    /// Whether a copy of a job has begun its work, or may have.
    pub(super) fn is_running_job(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let may_run = matches!(placed.copy.state, CopyState::Starting | CopyState::Up { .. });
        may_run && !placed.run.stopped && self.project.is_job(&service.name)
    }

    /// Whether a new container on the same host would do better.
    fn is_broken(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        matches!(placed.copy.state, CopyState::Down { .. }) || self.replaced_owner(lineup, placed).is_some()
    }

    /// The service whose namespace a copy has joined, if that has had a new container since.
    fn replaced_owner(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> Option<&'a Service> {
        let since = |it: &Placed<'_>| match it.copy.state {
            CopyState::Up { since, .. } if it.is_up() => Some(since),
            _ => None,
        };
        let mut owners = lineup.service.shares.iter().filter_map(|name| self.project.service(name));
        owners.find(|owner| {
            let own = since(placed).filter(|_| lineup.new.iter().any(|new| new.id == placed.id));
            let is_later = |other: &Placed<'_>| own.is_some() && since(other) > own;
            lineup.service.joins(owner) && self.lineup(owner).new.iter().any(is_later)
        })
    }

    fn reason_to_replace(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> Option<String> {
        let (node, index) = (placed.copy.node, placed.id.copy as usize);
        // An old version stays where it is until its successor has passed.
        let is_astray = !lineup.is_spread
            && self.home.as_ref().is_ok_and(|home| *home != node)
            && lineup.new.iter().any(|new| new.id == placed.id);
        match (&placed.copy.state, self.hosts.state(node)) {
            (_, HostState::Lost) if placed.copy.is_placed() => {
                Some(format!("{} is unavailable", self.hosts.name(node)))
            }
            (CopyState::Down { why, .. }, _) => placed.run.is_due(index, self.info.now).then(|| why.clone()),
            (_, HostState::Leaving) => Some(format!("{} is being drained", self.hosts.name(node))),
            _ if is_astray => Some("its project has moved".to_owned()),
            _ if lineup.is_spread && placed.run.ails_again(index) => {
                Some("its health check failed again".to_owned())
            }
            _ => {
                self.replaced_owner(lineup, placed).map(|owner| format!("{} has a new container", owner.name))
            }
        }
    }

    /// The node for a container, or what its service waits for. `replaced`: the copy, if it exists.
    pub(super) fn node_for(
        &self,
        lineup: &Lineup<'_>,
        replaced: Option<&Placed<'_>>,
    ) -> Result<NodeId, String> {
        let service = lineup.service;
        if !lineup.is_spread {
            return self.home_for(service);
        }
        let others =
            lineup.new.iter().chain(&lineup.old).filter(|it| replaced.is_none_or(|own| own.id != it.id));
        let mut there: BTreeMap<NodeId, u32> = BTreeMap::new();
        for node in others.map(|other| other.copy.node).chain(lineup.added.iter().copied()) {
            *there.entry(node).or_default() += 1;
        }
        let mut able = self.able(&[service]).map_err(|why| format!("waits for a host: {why}"))?;
        able.retain(|node| !service.has_host_port() || !there.contains_key(node));
        // The same failure would happen there again.
        if let Some(failed) = replaced.filter(|_| able.len() > 1) {
            able.retain(|node| *node != failed.copy.node);
        }
        let bytes = service.memory_bytes(&self.project.services);
        let able = self.hosts.prefer(able, |it| it.has_memory(bytes));
        self.best(&able, &there)
            .ok_or_else(|| "waits for a host: all have a container with its port".to_owned())
    }

    fn home_for(&self, service: &Service) -> Result<NodeId, String> {
        let home = self.home.clone().map_err(|why| format!("waits for a host: {why}"))?;
        // The volumes of its runs are there, if the project has just followed them.
        let follows = self.project.home != Some(home) && !service.container.named_volumes().is_empty();
        let elsewhere = self.project.data_of(service).into_iter().find(|(_, node)| *node != home && !follows);
        let (pin, node) = match elsewhere {
            Some((pin, node)) => (Some(pin), node),
            None if self.hosts.state(home).can_start() => return Ok(home),
            None => (self.pin_of(service), home),
        };
        Err(self.absence(node, pin))
    }

    fn pin_of(&self, service: &Service) -> Option<Pin> {
        service.lasting_pins().into_iter().chain(self.project.pins().into_keys()).next()
    }

    /// What a service says that waits for a host.
    fn absence(&self, node: NodeId, pin: Option<Pin>) -> String {
        let name = self.hosts.name(node);
        match pin {
            Some(pin) => host_wait::for_data(&name, pin),
            None if self.project.is_exclusive() && self.hosts.lack_a_quorum => {
                host_wait::for_removal(&name, "see `longshore recover plan`")
            }
            None if self.project.is_exclusive() => {
                host_wait::for_removal(&name, &format!("run `longshore node rm {name}`"))
            }
            None => host_wait::plain(&name),
        }
    }

    /// Whether a deploy may add a container to a service. `replaces`: then the services that it
    /// needs must be done, so that a failure is not blamed on it.
    pub(super) fn are_needs_met(&mut self, service: &Service, replaces: bool) -> bool {
        let project = self.project;
        for (name, condition) in &service.needs {
            let Some(needed) = project.service(name) else { continue };
            let Some(condition) = self.awaited(service, name, *condition) else { continue };
            let is_changing = replaces && !self.settled.contains(name.as_str());
            if !is_changing && self.is_ready_for_dependants(needed, condition) {
                continue;
            }

            if project.has_given_up(name) {
                let why = format!("{} needs {name}, which is not ready", service.name);
                self.fail(service, why, project.phase == Phase::Deploying);
            } else {
                self.wait_for(service, name, condition);
            }
            return false;
        }
        true
    }

    /// What a service waits for in another one. `None`: that has failed, and is not required.
    fn awaited(&self, service: &Service, needed: &str, condition: Condition) -> Option<Condition> {
        match service.ties.optional.contains(needed) {
            false => Some(condition),
            true if self.project.unready.contains(needed) => None,
            // Only a deploy decides that a service has failed, so the wait would have no end.
            true if self.project.phase != Phase::Deploying => Some(Condition::Started),
            true => Some(condition),
        }
    }

    /// One replica of a server is enough, but all of a job must have completed.
    fn is_ready_for_dependants(&mut self, needed: &'a Service, condition: Condition) -> bool {
        let copies = self.lineup(needed).new;
        let is_at_work =
            |it: &Placed<'_>| !it.has_ended() && self.hosts.state(it.copy.node) != HostState::Lost;
        let was_stopped = |it: &Placed<'_>| {
            it.run.stopped && !self.project.is_completed(it.run, it.copy) && !it.copy.was_replaced()
        };
        let has_failed =
            |it: &Placed<'_>| matches!(it.copy.state, CopyState::Exited { .. }) || was_stopped(it);
        let is_unfinished =
            condition == Condition::Completed && copies.iter().any(|it| is_at_work(it) || has_failed(it));
        !is_unfinished && self.meets(&copies, needed, condition)
    }

    /// Whether the services that it needs run, in any version.
    pub(super) fn are_needs_running(&mut self, service: &Service) -> bool {
        service.needs.iter().all(|(name, condition)| {
            let Some(needed) = self.project.service(name) else { return true };
            let Some(condition) = self.awaited(service, name, *condition) else { return true };
            let Lineup { new, old, .. } = self.lineup(needed);
            let is_met = self.meets(&[new, old].concat(), needed, condition);
            if !is_met {
                self.wait_for(service, name, condition);
            }
            is_met
        })
    }

    fn wait_for(&mut self, service: &Service, needed: &str, condition: Condition) {
        let until = match condition {
            Condition::Started => "start",
            Condition::Healthy => "be healthy",
            Condition::Completed => "complete",
        };
        self.wait(service, format!("waits for {needed} to {until}"));
    }

    fn meets(&mut self, copies: &[Placed<'_>], service: &Service, condition: Condition) -> bool {
        let home = self.home.clone().ok().filter(|_| !service.is_spread(&self.project.services));
        let project = self.project;
        if service.copies == Copies::Replicas(0) || project.has_completed(service, self.info.runs.iter()) {
            return true;
        }
        let mut is_met = |placed: &Placed<'_>| {
            let is_in_place = home.is_none_or(|home| home == placed.copy.node)
                && self.hosts.state(placed.copy.node) != HostState::Lost;
            match condition {
                _ if project.is_completed(placed.run, placed.copy) => true,
                // A restore may bring back a job that the record has forgotten.
                Condition::Completed => {
                    placed.run.stopped
                        && placed.copy.was_replaced()
                        && !project.unready.contains(&service.name)
                }
                _ if placed.run.stopped => true,
                Condition::Started => placed.has_ended() || placed.is_up() && is_in_place,
                Condition::Healthy => {
                    let seen = (placed.is_up() && is_in_place).then(|| self.container_of(placed)).flatten();
                    // A new container without a check may be about to exit.
                    let is_proven = placed.trial.is_none_or(|trial| !trial.kind.is_new());
                    let health = seen.filter(|it| it.running_ms.is_some()).map(|it| it.health);
                    health == Some(Health::Healthy) || health == Some(Health::Unchecked) && is_proven
                }
            }
        };
        copies.iter().any(&mut is_met)
    }
}
