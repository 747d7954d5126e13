//! Replaces containers that are down or on the wrong host, and decides where a container goes.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::{HostState, Lineup, Placed, Planner};
use crate::messages::host_wait;
use crate::operations::CopyState;
use crate::projects::service::{Copies, Pin, Service};

impl<'a> Planner<'a> {
    /// Keeps the containers of a service running, in whatever version they have.
    pub(super) fn keep_up(&mut self, lineup: &mut Lineup<'a>) {
        let service = lineup.service;
        let copies = Vec::from_iter(lineup.all().copied());
        // Planted bug: a job that has completed runs again.
        longshore_core::mutant!("replace-completed-jobs" => {
            use crate::projects::command::Step;
            for placed in copies.iter().filter(|placed| placed.copy.state == CopyState::Completed) {
                let (service, node) = (service.name.clone(), placed.copy.node);
                let add = Step::Add { service, node, trial: None, why: String::new() };
                self.plan.steps.extend([Step::Release(placed.id), add]);
            }
        });

        // Only a deploy runs a failed job again.
        let is_failed_job =
            self.project.is_job(&service.name) && self.project.unready.contains(&service.name);
        if is_failed_job {
            return;
        }
        for placed in copies.iter().filter(|placed| !placed.has_ended()) {
            self.explain_manual_failover(lineup, placed);
            self.keep_up_copy(lineup, placed);
        }
    }

    /// With `failover: manual` (the project is *exclusive*), a container stays on a lost host.
    /// Tells the user what its service waits for.
    fn explain_manual_failover(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>) {
        let service = lineup.service;
        if !self.project.is_exclusive() || !self.hosts.is_away(placed.copy.node) {
            return;
        }

        // The message names the data on that host, if there is any. A spread service has none.
        let pin = if lineup.is_spread { None } else { self.pin_of(service) };
        let why = self.absence(placed.copy.node, pin);
        // A container on trial has yet to pass the health gate, and its deploy cannot end without
        // it. `block` shows the reason as `wait` does, and also marks the plan as blocked.
        if placed.trial.is_some() {
            self.block(service, why);
        } else {
            self.wait(service, why);
        }
    }

    /// Gives one copy a new container if it needs one and may get one now.
    fn keep_up_copy(&mut self, lineup: &mut Lineup<'a>, placed: &Placed<'a>) {
        // A second container could do the job's work twice.
        if self.is_running_job(lineup.service, placed) {
            return;
        }
        // In a drain, the successor is judged by what this container does, such as the ports on
        // which it listens. So the plan waits until the host has reported on its containers.
        if self.runs_on_draining_host(placed) && self.awaits_answer(placed.copy.node) {
            return;
        }
        // Its restart back-off ends without any change in the log, so the leader must plan again.
        if placed.is_down() {
            self.plan.is_idle = false;
        }
        // A backup, restore or move keeps it stopped.
        if self.info.is_held && placed.run.uses_volumes() {
            return;
        }

        if let Some(why) = self.reason_to_replace(lineup, placed)
            && let Some(node) = self.node_for_replacement(lineup, placed)
        {
            self.replace(lineup, placed, node, why);
        }
    }

    /// The host for a copy's next container. `None`: there is none at present. If the copy does not
    /// run meanwhile, a service with replicas is marked as blocked.
    fn node_for_replacement(&mut self, lineup: &Lineup<'a>, placed: &Placed<'a>) -> Option<NodeId> {
        let does_host_work = self.hosts.state(placed.copy.node).can_start();
        // A container of a global service never changes its host.
        if lineup.service.copies == Copies::Global && placed.copy.is_placed() {
            return does_host_work.then_some(placed.copy.node);
        }

        match self.node_for(lineup, Some(placed)) {
            Ok(node) => Some(node),
            // It has nowhere to go, but still runs.
            Err(_) if placed.is_up() && does_host_work => None,
            Err(why) => {
                // Shows users the reason, and notes that no deploy can end without a host.
                self.block(lineup.service, why);
                None
            }
        }
    }

    /// Gives a copy a new container on `node`, once the services that it needs run.
    fn replace(&mut self, lineup: &mut Lineup<'a>, placed: &Placed<'a>, node: NodeId, why: String) {
        // The best host is the copy's present one. There, only a broken container is worth
        // replacing.
        if node == placed.copy.node && !self.is_broken(lineup, placed) {
            return;
        }
        // With `failover: manual` the old container goes first. The rollout adds the successor once
        // the old host has removed it.
        if self.must_vacate(placed, node) {
            self.release(placed);
            return;
        }

        // A spread replica is replaced without waiting for the services that it needs. After a
        // user's `start` it does wait for them, so that the services start in order.
        let ignores_needs = lineup.is_spread && !placed.copy.was_started();
        if ignores_needs || self.are_needs_running(lineup.service) {
            let step = self.replacement(lineup, placed, node, why);
            self.plan.steps.push(step);
            lineup.added.push(node);
        }
    }

    /// Whether a container must be gone before its successor starts on the host `to`, because its
    /// project must never run twice. A host that has left the fleet is not waited for.
    pub(super) fn must_vacate(&self, placed: &Placed<'_>, to: NodeId) -> bool {
        let from = placed.copy.node;
        self.project.is_exclusive() && from != to && self.hosts.is_member(from)
    }

    /// Notes that a service waits for `host` to stop a container.
    pub(super) fn wait_until_vacated(&mut self, service: &Service, host: NodeId) {
        if self.hosts.is_away(host) {
            // A lost host will not stop its container, so the operator must be told what to do.
            self.block(service, self.absence(host, None));
        } else {
            self.wait(service, format!("waits until {} has stopped its container", self.hosts.name(host)));
        }
    }

    /// Whether a copy of a job has begun its work, or may have.
    pub(super) fn is_running_job(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let may_run = matches!(placed.copy.state, CopyState::Starting | CopyState::Up { .. });
        may_run && !placed.run.stopped && self.project.is_job(&service.name)
    }

    /// Whether a new container on the same host would do better.
    fn is_broken(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> bool {
        placed.is_down() || self.replaced_owner(lineup, placed).is_some()
    }

    /// The service whose namespace a copy has joined (as with `network_mode: service:...`), if that
    /// service has a newer container. The copy is then left in the namespace of a container that is
    /// gone.
    fn replaced_owner(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> Option<&'a Service> {
        let own_start = placed.up_since()?;
        if lineup.service.shares.is_empty() || !lineup.is_current(placed) {
            return None;
        }

        let is_newer = |other: &Placed<'_>| other.up_since().is_some_and(|start| start > own_start);
        let mut shared = lineup.service.shares.iter().filter_map(|name| self.project.service(name));
        shared.find(|owner| lineup.service.joins(owner) && self.lineup(owner).new.iter().any(is_newer))
    }

    /// Why a copy needs a new container now, for people. `None`: it needs none.
    fn reason_to_replace(&self, lineup: &Lineup<'_>, placed: &Placed<'_>) -> Option<String> {
        let node = placed.copy.node;
        let index = placed.id.copy as usize;
        let host_state = self.hosts.state(node);

        if host_state == HostState::Lost && placed.copy.is_placed() {
            return Some(format!("{} is unavailable", self.hosts.name(node)));
        }
        if let CopyState::Down { why, .. } = &placed.copy.state {
            // A container that is down waits for the end of its back-off.
            return placed.run.is_due(index, self.info.now).then(|| why.clone());
        }
        if host_state == HostState::Leaving {
            return Some(format!("{} is being drained", self.hosts.name(node)));
        }
        // Only the current version follows a project that has moved. An old version stays where it
        // is until its successor has passed the health gate.
        if !lineup.is_spread && self.has_project_left(node) && lineup.is_current(placed) {
            return Some("its project has moved".to_owned());
        }
        if lineup.is_spread && placed.run.ails_again(index) {
            return Some("its health check failed again".to_owned());
        }
        // A copy that has joined another service's namespace, as with `network_mode: service:...`,
        // needs a new container whenever that service, the owner, has got one.
        let owner = self.replaced_owner(lineup, placed)?;
        Some(format!("{} has a new container", owner.name))
    }

    /// The host for a new container of a service, or what the service waits for. `replaced`: the
    /// copy that gets this container; `None` for a further copy.
    pub(super) fn node_for(
        &self,
        lineup: &Lineup<'_>,
        replaced: Option<&Placed<'_>>,
    ) -> Result<NodeId, String> {
        let service = lineup.service;
        // Only a spread service chooses among hosts. All others run on the project's host.
        if !lineup.is_spread {
            return self.home_for(service);
        }

        let others = lineup.all().filter(|other| replaced.is_none_or(|replaced| replaced.id != other.id));
        let mut containers_on: BTreeMap<NodeId, u32> = BTreeMap::new();
        for node in others.map(|other| other.copy.node).chain(lineup.added.iter().copied()) {
            *containers_on.entry(node).or_default() += 1;
        }

        let mut able = self.able(&[service]).map_err(|why| format!("waits for a host: {why}"))?;
        if service.has_host_port() {
            able.retain(|node| !containers_on.contains_key(node));
        }
        // The copy leaves its host if it can, since the same failure could happen there again.
        if let Some(failed) = replaced
            && able.len() > 1
        {
            able.retain(|node| *node != failed.copy.node);
        }

        let bytes = service.memory_bytes(&self.project.services);
        let able = self.hosts.prefer(able, |host| host.has_memory(bytes));
        self.best(&able, &containers_on)
            .ok_or_else(|| "waits for a host: all have a container with its port".to_owned())
    }

    /// The project's host, if it works and has the data of this service. Otherwise what the service
    /// waits for.
    fn home_for(&self, service: &Service) -> Result<NodeId, String> {
        let home = self.home.clone().map_err(|why| format!("waits for a host: {why}"))?;

        // If this plan lets the project follow its volumes, the record still names their old host.
        let follows_volumes = self.project.home != Some(home) && service.uses_volumes();
        let data_elsewhere = self.project.data_of(service).into_iter().find(|(_, node)| *node != home);
        if let Some((pin, node)) = data_elsewhere
            && !follows_volumes
        {
            return Err(self.absence(node, Some(pin)));
        }

        if !self.hosts.state(home).can_start() {
            return Err(self.absence(home, self.pin_of(service)));
        }
        Ok(home)
    }

    /// The data to name as the reason why a service waits: its own, or else its project's.
    fn pin_of(&self, service: &Service) -> Option<Pin> {
        service.lasting_pins().into_iter().chain(self.project.pins().into_keys()).next()
    }

    /// The status text of a service that waits for `node`. `pin`: the data that is there.
    fn absence(&self, node: NodeId, pin: Option<Pin>) -> String {
        let name = self.hosts.name(node);
        match pin {
            Some(pin) => host_wait::for_data(&name, pin),
            // With `failover: manual` nothing moves until the operator removes the host. Without a
            // quorum, only a recovery can do that.
            None if self.project.is_exclusive() && self.hosts.lack_a_quorum => {
                host_wait::for_removal(&name, "see `longshore recover plan`")
            }
            None if self.project.is_exclusive() => {
                host_wait::for_removal(&name, &format!("run `longshore node rm {name}`"))
            }
            None => host_wait::plain(&name),
        }
    }
}
