//! Chooses the *home* of a project: the host of all its services that are not spread. Lets hosts
//! fetch images and files before a deploy changes any container.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::{HostState, Planner, Preparation};
use crate::operations::placement::lot;
use crate::projects::command::{Step, current_run, node_of_volumes};
use crate::projects::neighbours::Neighbour;
use crate::projects::record::Phase;
use crate::projects::service::Service;

impl<'a> Planner<'a> {
    /// Sets [`Planner::home`], and plans the move if that is a new host. The project's data decides
    /// first, then the projects on its networks, and then the load of the hosts.
    pub(super) fn choose_home(&mut self) {
        self.home = match self.host_of_data() {
            Some(node) => Ok(node),
            None => self.shared_home().unwrap_or_else(|| self.free_home()),
        };

        if let Ok(home) = self.home
            && self.project.home != Some(home)
        {
            self.plan.steps.push(Step::Move(home));
        }
    }

    /// The project's host after this plan, if it has one.
    pub(super) fn home_node(&self) -> Option<NodeId> {
        self.home.as_ref().ok().copied()
    }

    /// Whether the project has a host after this plan, and that is not `node`.
    pub(super) fn has_project_left(&self, node: NodeId) -> bool {
        self.home_node().is_some_and(|home| home != node)
    }

    /// The host that has the project's data. `None`: no data ties the project to a host.
    fn host_of_data(&self) -> Option<NodeId> {
        let project = self.project;
        // A pin is a volume or a folder that keeps the project on a host.
        let on_record = project.pins().into_values().next();
        // During a take-over, what Compose's containers have written is not on record yet.
        let of_compose = if project.phase == Phase::Deploying { project.stores.take_over } else { None };
        // The containers' own place comes first: a data job may have just moved their volumes.
        node_of_volumes(self.info.runs.iter()).or(on_record).or(of_compose)
    }

    /// The project that chooses the host for all projects on one network, unless this one does.
    pub(super) fn guide(&self) -> Option<&'a Neighbour> {
        let is_lost = |node| self.hosts.state(node) == HostState::Lost;
        self.project.neighbour()?.guide(&self.hosts.projects, is_lost)
    }

    /// Projects on one network run on one host, which one of them, the *guide*, chooses. Returns
    /// that host, or why this project waits for it. `None`: the project has no guide, or cannot
    /// follow it, and so chooses by itself.
    fn shared_home(&self) -> Option<Result<NodeId, String>> {
        let guide = self.guide()?;
        let guide_home = guide.home?;
        let present = self.project.home;
        let is_apart = present.is_some_and(|node| node != guide_home);

        // Release 0.14 did not keep such projects together, and an upgrade must move nothing.
        let may_stay = present.is_some_and(|node| !self.hosts.state(node).must_be_left());
        if is_apart && may_stay && self.project.is_of_0_14() {
            return None;
        }

        match self.hosts.state(guide_home) {
            HostState::Ready => {
                let can_run_there = self.possible_homes().is_ok_and(|able| able.contains(&guide_home));
                can_run_there.then_some(Ok(guide_home))
            }
            // A project only moves to a host that is ready.
            _ if is_apart => None,
            HostState::Lost => Some(Err(format!(
                "it stays with the project {} on {}, because of a shared network",
                guide.name,
                self.hosts.name(guide_home)
            ))),
            HostState::Closed | HostState::Leaving | HostState::Silent => Some(Ok(guide_home)),
        }
    }

    /// Chooses the host of a project that is tied neither to data nor to another project: the
    /// present one if it will do, then its standby host, and then the best of the others. `Err`:
    /// why there is none.
    fn free_home(&self) -> Result<NodeId, String> {
        let present = self.project.home;
        if let Some(home) = present
            && self.stays_without_checking_constraints(home)
        {
            return Ok(home);
        }

        let able = match (self.possible_homes(), present) {
            (Ok(able), _) => able,
            // It has nowhere to go, and a host that is being drained still works.
            (Err(_), Some(home)) if self.hosts.state(home) == HostState::Leaving => return Ok(home),
            (Err(why), _) => return Err(why),
        };
        if let Some(home) = present
            && able.contains(&home)
        {
            return Ok(home);
        }

        let roomy = self.with_memory(able);
        if let Some(standby) = self.project.standby
            && roomy.contains(&standby.node)
        {
            return Ok(standby.node);
        }
        // There are no containers to spread, so the load of the hosts decides.
        let containers_on = BTreeMap::new();
        self.best(&roomy, &containers_on).ok_or_else(|| "no host is ready".to_owned())
    }

    /// Whether the project stays on `home` without a look at the constraints of its services.
    fn stays_without_checking_constraints(&self, home: NodeId) -> bool {
        let state = self.hosts.state(home);
        let is_removed = self.project.phase == Phase::Removed;
        // A deploy may bring new constraints. Only a ready host can be checked against them.
        let needs_check = self.project.phase == Phase::Deploying && state == HostState::Ready;
        is_removed || (!state.must_be_left() && !needs_check)
    }

    fn services_at_home(&self) -> Vec<&'a Service> {
        let all = &self.project.services;
        all.iter().filter(|service| !service.is_spread(all)).collect()
    }

    /// The ready hosts that could run all services that are not spread, or why there is none.
    pub(super) fn possible_homes(&self) -> Result<Vec<NodeId>, String> {
        self.able(&self.services_at_home())
    }

    /// The ready hosts that meet the constraints of these services and have the absolute paths that
    /// they mount, or why there is none.
    pub(super) fn able(&self, services: &[&Service]) -> Result<Vec<NodeId>, String> {
        let survey = &self.project.survey;
        let missing_path = |node| services.iter().find_map(|service| survey.missing(service, node).next());

        let eligible = self.hosts.able(services.iter().map(|service| &service.places))?;
        let able = Vec::from_iter(eligible.iter().copied().filter(|node| missing_path(*node).is_none()));

        // If each host lacks a path, the first one serves as the example.
        if able.is_empty()
            && let Some(&node) = eligible.first()
            && let Some(path) = missing_path(node)
        {
            return Err(format!("{} lacks {path}", self.hosts.name(node)));
        }
        Ok(able)
    }

    /// Those of these hosts that have free memory for the services that are not spread. All of
    /// them, if none has.
    pub(super) fn with_memory(&self, among: Vec<NodeId>) -> Vec<NodeId> {
        let all = &self.project.services;
        let needs = self.services_at_home().into_iter().map(|service| service.memory_bytes(all));
        let bytes = needs.fold(0, u64::saturating_add);
        self.hosts.prefer(among, |host| host.has_memory(bytes))
    }

    /// Of these hosts, the one with the fewest containers in `containers_on`, and then the least
    /// load. The lot depends on the project's name, so each plan of a project draws the same.
    pub(super) fn best(&self, among: &[NodeId], containers_on: &BTreeMap<NodeId, u32>) -> Option<NodeId> {
        self.hosts.best(among, containers_on, lot(&[self.project.name.as_str().as_bytes()]))
    }

    /// How far a host is with the image and the files of a service. If it has not begun, the plan
    /// requests them.
    pub(super) fn preparation(&mut self, service: &Service, node: NodeId) -> Preparation {
        if let Some(seen) = self.seen_on(node) {
            if let Some(preparation) = seen.prepared.get(&service.version()) {
                return preparation.clone();
            }
            self.plan.prepare.entry(node).or_default().insert(service.name.clone());
        }
        Preparation::Working("is being prepared".to_owned())
    }

    /// Whether a host has the image and the files of a service. If it cannot get them, the deploy
    /// fails.
    pub(super) fn is_prepared(&mut self, service: &Service, node: NodeId) -> bool {
        match self.preparation(service, node) {
            Preparation::Ready => return true,
            Preparation::Working(what) => self.wait(service, format!("{what} on {}", self.hosts.name(node))),
            Preparation::Failed(why) => {
                self.fail_and_roll_back(service, format!("{}: {why}", self.hosts.name(node)));
            }
        }
        false
    }

    /// Lets one host fetch the image of each new version, and returns whether all are there. A
    /// deploy with a wrong image must fail before it has touched any container.
    pub(super) fn prepare_changes(&mut self) -> bool {
        let project = self.project;
        if project.phase != Phase::Deploying {
            return true;
        }

        // The loop does not stop at the first missing image, so that all are fetched at once.
        let mut are_prepared = true;
        for service in &project.services {
            // In a deploy, a service has a current run only if the wanted version has containers.
            let is_new = current_run(project, service, self.info.runs.iter()).is_none();
            let has_failed = project.unready.contains(&service.name);
            if !is_new || !service.needs_image() || has_failed {
                continue;
            }
            if let Some(node) = self.first_host_for(service)
                && self.hosts.state(node).can_start()
            {
                are_prepared &= self.is_prepared(service, node);
            }
        }
        are_prepared
    }

    /// The host that first gets the image of a service: the project's, if the service can run
    /// there.
    fn first_host_for(&self, service: &Service) -> Option<NodeId> {
        if !service.is_spread(&self.project.services) {
            return self.home_node();
        }
        self.home_or_first_of(&self.able(&[service]).ok()?)
    }

    /// The project's host if it is among `able`, or else the first of them.
    pub(super) fn home_or_first_of(&self, able: &[NodeId]) -> Option<NodeId> {
        self.home_node().filter(|home| able.contains(home)).or(able.first().copied())
    }
}
