//! Brings a service to the wanted number of containers of the wanted version.

use std::collections::BTreeSet;

use longshore_core::NodeId;

use super::{HostState, Lineup, Placed, Planner};
use crate::messages::part_reason;
use crate::operations::CopyId;
use crate::projects::command::{STEPS_MAX, Step};
use crate::projects::record::{Phase, Trial, TrialKind};
use crate::projects::service::{Copies, Service};

/// One replacement takes up to two steps: it releases the old container, and adds the new one.
const STEPS_PER_VACANCY: usize = 2;

/// The hosts that could run a spread service, or why there is none. Empty for other services.
type AbleHosts = Result<Vec<NodeId>, String>;

/// A container that a service lacks.
#[derive(Clone, Copy)]
struct Vacancy<'a> {
    /// Where it should run.
    node: NodeId,
    /// The container of an old version that it replaces.
    old: Option<Placed<'a>>,
}

impl Vacancy<'_> {
    /// How the new container is tried.
    fn trial_kind(&self) -> TrialKind {
        if self.old.is_some_and(|old| old.is_up()) { TrialKind::Replacing } else { TrialKind::Added }
    }
}

impl<'a> Planner<'a> {
    /// Plans the next steps of a service's rollout, and marks it as settled if none is left.
    /// `may_change`: the images are there, so containers may be added and replaced.
    pub(super) fn roll(&mut self, lineup: &mut Lineup<'a>, may_change: bool) {
        let service = lineup.service;
        // The service has failed, and the deploy or startup goes on without it.
        if self.project.has_given_up(&service.name) {
            self.settled.insert(&service.name);
            return;
        }
        let touches_volumes = service.uses_volumes() || lineup.old.iter().any(|old| old.run.uses_volumes());
        if self.has_data_job() && touches_volumes {
            // A routine backup holds up nothing that simply runs on.
            let is_running = !lineup.new.is_empty() && lineup.new.iter().all(Placed::is_up);
            if !is_running || self.info.is_held || self.project.is_rolling_out() {
                self.wait(service, "waits for the backup, restore, move or failover in progress".to_owned());
            }
            return;
        }
        if self.project.has_completed(service, self.info.runs.iter()) {
            // The wanted version has done its work, so only old containers are left to remove.
            if lineup.old.is_empty() {
                self.settled.insert(&service.name);
            } else if may_change {
                self.release_all(std::mem::take(&mut lineup.old));
            }
            return;
        }

        self.release_obsolete(lineup, may_change);
        // The health gate may fail the deploy here. A `pre_start` hook holds up the other steps.
        self.judge_trials(lineup);
        if self.has_failed() || self.awaits_hook(lineup, may_change) {
            return;
        }

        // Only a spread service chooses among hosts. All others run on the project's host.
        let able = if lineup.is_spread { self.able(&[service]) } else { Ok(Vec::new()) };
        self.release_surplus(lineup, able.as_deref().unwrap_or_default());
        let has_all_containers = may_change && self.fill(lineup, &able);

        let have_all_passed = lineup.added.is_empty() && lineup.new.iter().all(|new| new.trial.is_none());
        if has_all_containers && have_all_passed && lineup.old.is_empty() {
            self.settled.insert(&service.name);
        }
    }

    fn release_all(&mut self, copies: Vec<Placed<'_>>) {
        for placed in &copies {
            self.release(placed);
        }
    }

    /// Releases the containers that go at once, without waiting for a successor.
    fn release_obsolete(&mut self, lineup: &mut Lineup<'a>, may_change: bool) {
        // The rollout then finds these containers missing, and adds fresh ones.
        let ended = Vec::from_iter(lineup.new.iter().filter(|new| self.must_restart(lineup, new)).copied());
        lineup.new.retain(|new| ended.iter().all(|other| other.id != new.id));
        self.release_all(ended);

        // These are left from a deploy that was rolled back or overtaken before they passed the
        // health gate.
        self.release_all(lineup.old.extract_if(.., |old| old.is_unproven()).collect());

        if may_change {
            let in_the_way = lineup.old.extract_if(.., |old| self.is_on_an_outdated_network(old)).collect();
            self.release_all(in_the_way);
        }
    }

    /// Whether the deploy changes the settings of a network that an old container is on. A host can
    /// create that network again only when no container is on it.
    fn is_on_an_outdated_network(&self, old: &Placed<'_>) -> bool {
        let Some(setup) = old.run.service() else { return false };
        let mut wanted = self.project.services.iter().flat_map(|service| &service.setup().networks);
        wanted.any(|wanted| setup.networks.iter().any(|used| wanted.network.replaces(&used.network)))
    }

    /// Whether the deploy replaces a container although its version is the wanted one, because it
    /// had ended before the deploy, or was lost with its host.
    fn must_restart(&self, lineup: &Lineup<'_>, new: &Placed<'_>) -> bool {
        // A deploy of only some services leaves the others alone.
        let is_in_deploy = self.project.phase == Phase::Deploying && !lineup.service.is_left_alone();
        if !is_in_deploy {
            return false;
        }

        // The kind of its trial tells what the container was when the deploy began.
        match new.trial_kind() {
            Some(TrialKind::Ended) => new.has_ended(),
            // Others wait for this service to complete, which it cannot do on a lost host.
            Some(TrialKind::Unchanged) => self.is_lost_job(lineup, new),
            Some(TrialKind::Added | TrialKind::Replacing) => false,
            // Release 0.14 puts no ended container on trial, so while a node runs that
            // release, the container's state must tell.
            None => !self.hosts.know_0_15 && (new.run.stopped || new.has_crashed()),
        }
    }

    /// Whether this is a running job (a service whose completion others wait for) whose host is
    /// lost, and another host could run it.
    pub(super) fn is_lost_job(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        self.is_running_job(lineup.service, placed)
            && self.is_on_lost_host(placed)
            && self.node_for(lineup, Some(placed)).is_ok()
    }

    /// Releases the old containers for which new ones have passed, and those that are too many.
    fn release_surplus(&mut self, lineup: &mut Lineup<'a>, able: &[NodeId]) {
        let surplus = match lineup.service.copies {
            Copies::Global => self.take_global_surplus(lineup, able),
            Copies::Replicas(wanted) => self.take_replica_surplus(lineup, wanted as usize),
        };
        self.release_all(surplus);
    }

    /// For a service with one container on each host: takes the copies that should go out of the
    /// lineup, and returns them. `able`: the ready hosts that meet its constraints.
    fn take_global_surplus(&self, lineup: &mut Lineup<'a>, able: &[NodeId]) -> Vec<Placed<'a>> {
        let updated_hosts = lineup.updated_hosts();
        let is_on_unfit_host = |placed: &Placed<'_>| match self.hosts.states.get(&placed.copy.node) {
            // The host has left the fleet, or is being drained.
            None | Some(HostState::Leaving) => true,
            // The host no longer meets the constraints. If none does, the containers stay.
            Some(HostState::Ready) => !able.is_empty() && !able.contains(&placed.copy.node),
            Some(_) => false,
        };

        let mut surplus = Vec::from_iter(lineup.new.extract_if(.., |new| is_on_unfit_host(new)));
        surplus.extend(lineup.old.extract_if(.., |old| {
            is_on_unfit_host(old) || self.is_on_lost_host(old) || updated_hosts.contains(&old.copy.node)
        }));
        surplus
    }

    /// Takes the copies that a service with `wanted` replicas no longer needs out of the lineup,
    /// and returns them. A new copy is *proven* once it has passed the health gate.
    fn take_replica_surplus(&self, lineup: &mut Lineup<'a>, wanted: usize) -> Vec<Placed<'a>> {
        let proven = lineup.proven().count();
        let hosts_with_proven = lineup.updated_hosts();

        // The copies that are needed least sort last: those that do not serve, and then old ones
        // beside a proven new one.
        let is_useless = |placed: &Placed<'_>| !placed.is_up() || self.is_on_lost_host(placed);
        lineup.old.sort_by_key(|old| (is_useless(old), hosts_with_proven.contains(&old.copy.node)));
        lineup.new.sort_by_key(|new| (is_useless(new), new.id));

        // Each proven container frees an old one. Until the first has passed, all old ones stay,
        // even if the deploy lowers the number of replicas.
        let mut surplus = Vec::new();
        if proven > 0 || wanted == 0 {
            let old_wanted = wanted.saturating_sub(proven);
            surplus.extend(lineup.old.drain(old_wanted.min(lineup.old.len())..));
        }
        surplus.extend(lineup.new.drain(wanted.min(lineup.new.len())..));
        surplus
    }

    /// Adds as many containers as may start now. Returns whether the service then has all of them.
    fn fill(&mut self, lineup: &mut Lineup<'a>, able: &AbleHosts) -> bool {
        let service = lineup.service;
        let mut replacing =
            lineup.new.iter().filter(|new| new.trial_kind() == Some(TrialKind::Replacing)).count();
        // The old copies for which this plan has added a successor.
        let mut claimed: Vec<CopyId> = Vec::new();

        while self.plan.steps.len() + STEPS_PER_VACANCY <= STEPS_MAX {
            let vacancy = match self.next_vacancy(lineup, able, &claimed) {
                Ok(Some(vacancy)) => vacancy,
                Ok(None) => return true,
                Err(why) => {
                    self.block(service, why);
                    return false;
                }
            };
            if !self.vacate_other_hosts(service, vacancy) || !self.may_add(lineup, vacancy, replacing) {
                return false;
            }

            if let Some(old) = vacancy.old {
                claimed.push(old.id);
                replacing += usize::from(old.is_up());
                // Otherwise the old container serves until its successor has passed the health
                // gate.
                if !old.is_up() || self.must_stop_first(service) {
                    lineup.old.retain(|other| other.id != old.id);
                    self.release(&old);
                }
            }
            self.add(lineup, vacancy);
        }
        false
    }

    /// Returns whether the vacancy's host may get a container. With `failover: manual`, the
    /// containers that the project gives up on other hosts must be gone first, so this plans their
    /// removal and waits for it.
    fn vacate_other_hosts(&mut self, service: &Service, vacancy: Vacancy<'_>) -> bool {
        // Another host may still have a container that an earlier plan has released.
        let except_on = Some(vacancy.node);
        if let Some(host) = self.unvacated(except_on) {
            self.wait_until_vacated(service, host);
            return false;
        }
        // The container to be replaced is on another host, and must go before its successor starts.
        if let Some(old) = vacancy.old
            && self.must_vacate(&old, vacancy.node)
        {
            self.release(&old);
            return false;
        }
        true
    }

    /// Whether the container for a vacancy may be added now. `replacing`: how many running
    /// containers of the service are being replaced already.
    fn may_add(&mut self, lineup: &Lineup<'a>, vacancy: Vacancy<'a>, replacing: usize) -> bool {
        let service = lineup.service;
        // It replaces no running container, so only `depends_on` can hold it up.
        if vacancy.trial_kind() == TrialKind::Added {
            return self.are_needs_met(service);
        }

        // A running container is at stake, so `delay` and `parallelism` of `update_config` apply.
        let update = service.update;
        // The delay counts from the project's last step, and does not apply to the first container.
        let is_pausing = !lineup.new.is_empty() && self.info.now.0 < self.project.changed.0 + update.delay_ms;
        // A parallelism of 0 means no limit.
        let is_at_limit = update.parallelism > 0 && replacing >= update.parallelism as usize;
        if is_pausing || is_at_limit || !self.are_needs_met_and_settled(service) {
            return false;
        }
        // In a deploy the host gets the image first, so that a failed pull costs no container.
        self.project.phase != Phase::Deploying || self.is_prepared(service, vacancy.node)
    }

    /// Whether an old container must have ended before its replacement starts.
    fn must_stop_first(&self, service: &Service) -> bool {
        let project = self.project;
        service.stops_first(&project.services) || project.is_job(&service.name) || project.is_exclusive()
    }

    /// Plans a new container for a vacancy. During a deploy or a startup it is put on trial, which
    /// means that it must pass the health gate.
    fn add(&mut self, lineup: &mut Lineup<'a>, vacancy: Vacancy<'a>) {
        let project = self.project;
        let service = lineup.service.name.clone();
        let why = match project.phase {
            Phase::Deploying => part_reason::deploy(project.revision, &project.name),
            Phase::RollingBack => part_reason::rollback(project.revision, &project.name),
            _ => part_reason::missing_container(&service, &project.name),
        };

        // While another container serves, the new one gets no connections before it is proven.
        let serves =
            |placed: &Placed<'_>| placed.is_up() && !placed.is_hidden() && !self.is_on_lost_host(placed);
        let is_hidden = lineup.all().any(serves);
        let trial = project.is_rolling_out().then_some(Trial { kind: vacancy.trial_kind(), is_hidden });

        self.plan.steps.push(Step::Add { service, node: vacancy.node, trial, why });
        lineup.added.push(vacancy.node);
    }

    /// The next container that a service lacks. `Ok(None)`: it lacks none. `Err`: why no host can
    /// take it. `claimed`: the old copies that this plan replaces already.
    fn next_vacancy(
        &self,
        lineup: &Lineup<'a>,
        able: &AbleHosts,
        claimed: &[CopyId],
    ) -> Result<Option<Vacancy<'a>>, String> {
        let Copies::Replicas(wanted) = lineup.service.copies else {
            return self.next_global_vacancy(lineup, able);
        };
        if lineup.new.len() + lineup.added.len() >= wanted as usize {
            return Ok(None);
        }

        // A container of a spread service is replaced on its own host, as long as that host may
        // keep it. A closed host takes nothing new, but updates what it has.
        let may_keep = |node: NodeId| {
            self.hosts.state(node) == HostState::Closed
                || able.as_ref().is_ok_and(|able| able.contains(&node))
        };
        let old = self.next_to_replace(lineup, claimed);
        let node = match old {
            Some(old) if lineup.is_spread && may_keep(old.copy.node) => old.copy.node,
            // `None`: the choice counts all present copies as staying, including `old`.
            _ => self.node_for(lineup, None)?,
        };
        Ok(Some(Vacancy { node, old }))
    }

    /// The first old copy that has no successor yet. `claimed`: the old copies for which this plan
    /// has added one.
    fn next_to_replace(&self, lineup: &Lineup<'a>, claimed: &[CopyId]) -> Option<Placed<'a>> {
        let mut unclaimed = Vec::from_iter(lineup.old.iter().filter(|old| !claimed.contains(&old.id)));

        // The record does not say which old container a new one replaces. So each new one that has
        // yet to pass the health gate counts as the successor of one on the same host. If the
        // service stops first, the real predecessor has left the list already.
        for new in lineup.new.iter().filter(|new| new.trial.is_some()) {
            if let Some(index) = unclaimed.iter().position(|old| old.copy.node == new.copy.node)
                && !lineup.service.stops_first(&self.project.services)
            {
                unclaimed.remove(index);
            }
        }
        unclaimed.first().map(|old| **old)
    }

    /// The next host that lacks the wanted version of a global service. `Ok(None)`: there is none.
    /// `Err`: what the service waits for.
    fn next_global_vacancy(
        &self,
        lineup: &Lineup<'a>,
        able: &AbleHosts,
    ) -> Result<Option<Vacancy<'a>>, String> {
        let mut served: BTreeSet<NodeId> = lineup.new.iter().map(|new| new.copy.node).collect();
        served.extend(lineup.added.iter().copied());

        // A closed host takes no new service, but it updates those that it has.
        let old_hosts = lineup.old.iter().map(|old| old.copy.node);
        let closed = old_hosts.filter(|node| self.hosts.state(*node) == HostState::Closed);
        // `able` is a `Result`. Its error, why no host is able, is handled below.
        let mut wanted_hosts = able.iter().flatten().copied().chain(closed);
        if let Some(node) = wanted_hosts.find(|node| !served.contains(node)) {
            let old = lineup.old.iter().find(|old| old.copy.node == node).copied();
            return Ok(Some(Vacancy { node, old }));
        }

        // That no host is able only matters while no host has the wanted version.
        match able {
            Err(why) if served.is_empty() => Err(format!("waits for a host: {why}")),
            _ => Ok(None),
        }
    }
}
