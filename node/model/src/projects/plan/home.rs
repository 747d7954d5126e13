//! Chooses the host of a project and its standby, and lets them fetch images and files.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::{HostState, Planner, Preparation};
use crate::operations::placement::lot;
use crate::projects::command::{Step, current_run, node_of_volumes};
use crate::projects::neighbours::Neighbour;
use crate::projects::record::{Phase, Standby};
use crate::projects::service::Service;

impl<'a> Planner<'a> {
    /// The ready hosts that could run all services that are not spread.
    fn possible_homes(&self) -> Result<Vec<NodeId>, String> {
        let all = &self.project.services;
        self.able(&Vec::from_iter(all.iter().filter(|service| !service.is_spread(all))))
    }

    /// The ready hosts that meet the constraints of these services and have their absolute paths,
    /// or why there is none.
    pub(super) fn able(&self, services: &[&Service]) -> Result<Vec<NodeId>, String> {
        let survey = &self.project.survey;
        let missing = |node| services.iter().find_map(|service| survey.missing(service, node).next());
        let mut able = self.hosts.able(services.iter().map(|service| &service.places))?;
        let first_lack = able.first().and_then(|node| Some((*node, missing(*node)?)));
        able.retain(|node| missing(*node).is_none());
        match first_lack {
            Some((node, path)) if able.is_empty() => Err(format!("{} lacks {path}", self.hosts.name(node))),
            _ => Ok(able),
        }
    }

    /// The best of these hosts for the services that are not spread: one that has their memory free.
    fn best_home(&self, among: Vec<NodeId>) -> Option<NodeId> {
        self.best(&self.with_memory(among), &BTreeMap::new())
    }

    /// The better of two that are drawn by lot. A standby adds no load, so the best of all would
    /// be the same for every project, and would get them all in a failover.
    fn new_standby(&self, among: Vec<NodeId>) -> Option<NodeId> {
        let mut drawn = self.with_memory(among);
        drawn.sort_by_cached_key(|node| lot(&[self.project.name.as_str().as_bytes(), &node.0.to_le_bytes()]));
        drawn.chunks(2).find_map(|pair| self.best(pair, &BTreeMap::new()))
    }

    fn with_memory(&self, among: Vec<NodeId>) -> Vec<NodeId> {
        let all = &self.project.services;
        let bytes = all
            .iter()
            .filter(|it| !it.is_spread(all))
            .fold(0, |sum, it| it.memory_bytes(all).saturating_add(sum));
        self.hosts.prefer(among, |it| it.has_memory(bytes))
    }

    /// The hosts that are equally good as the standby: holders of the project's newest point, and
    /// of those the ones in another zone.
    fn possible_standbys(&self, home: NodeId) -> Vec<NodeId> {
        let (mut able, zone) = (self.possible_homes().unwrap_or_default(), self.hosts.zone(home));
        able.retain(|node| *node != home);
        let able = self.hosts.prefer(able, |it| self.info.holders.contains(&it.node));
        self.hosts.prefer(able, |it| it.zone.as_deref() != zone)
    }

    pub(super) fn best(&self, among: &[NodeId], there: &BTreeMap<NodeId, u32>) -> Option<NodeId> {
        self.hosts.best(among, there, lot(&[self.project.name.as_str().as_bytes()]))
    }

    pub(super) fn choose_home(&mut self) {
        let project = self.project;
        let pinned = node_of_volumes(self.info.runs.iter()).or(project.pins().into_values().next());
        // What Compose's containers have written is not on record yet.
        let pinned = pinned.or(project.stores.take_over.filter(|_| project.phase == Phase::Deploying));
        self.home = pinned.map(Ok).or_else(|| self.shared_home()).unwrap_or_else(|| self.free_home());
        if let Ok(home) = self.home
            && project.home != Some(home)
        {
            self.plan.steps.push(Step::Move(home));
        }
    }

    /// The project that chooses the host for those on one network, unless this one does.
    fn guide(&self) -> Option<&'a Neighbour> {
        let is_lost = |node| self.hosts.state(node) == HostState::Lost;
        self.project.neighbour()?.guide(&self.hosts.projects, is_lost)
    }

    /// The host of the guide, as far as this project can go there.
    fn shared_home(&self) -> Option<Result<NodeId, String>> {
        let (guide, present) = (self.guide()?, self.project.home);
        let (home, is_apart) = (guide.home?, present.is_some() && present != guide.home);
        let may_stay = present.is_some_and(|node| !self.hosts.state(node).must_be_left());
        match self.hosts.state(home) {
            // An upgrade moves nothing.
            _ if is_apart && may_stay && self.project.is_of_0_14() => None,
            HostState::Ready => self.possible_homes().ok()?.contains(&home).then_some(Ok(home)),
            _ if is_apart => None,
            HostState::Lost => Some(Err(format!(
                "it stays with the project {} on {}, because of a shared network",
                guide.name,
                self.hosts.name(home)
            ))),
            _ => Some(Ok(home)),
        }
    }

    /// The host of a project that no data holds. It stays where it is if there is no better one.
    fn free_home(&self) -> Result<NodeId, String> {
        let (project, present) = (self.project, self.project.home);
        let state = present.map_or(HostState::Lost, |node| self.hosts.state(node));
        let is_checked = project.phase == Phase::Deploying && state == HostState::Ready;
        if let Some(home) =
            present.filter(|_| !state.must_be_left() && !is_checked || project.phase == Phase::Removed)
        {
            return Ok(home);
        }
        let able = match self.possible_homes() {
            Ok(able) => able,
            Err(why) => return present.filter(|_| state == HostState::Leaving).ok_or(why),
        };
        let standby =
            project.standby.map(|it| it.node).filter(|node| self.with_memory(able.clone()).contains(node));
        let best = present.filter(|node| able.contains(node)).or(standby).or_else(|| self.best_home(able));
        best.ok_or_else(|| "no host is ready".to_owned())
    }

    /// Whether a host has the image and the files of a service. If not, the plan requests them.
    pub(super) fn preparation(&mut self, service: &Service, node: NodeId) -> Preparation {
        let known = self.seen_on(node).map(|seen| seen.prepared.get(&service.version()));
        if known == Some(None) {
            self.plan.prepare.entry(node).or_default().insert(service.name.clone());
        }
        known.flatten().cloned().unwrap_or_else(|| Preparation::Working("is being prepared".to_owned()))
    }

    /// Like [`Self::preparation`]. A failure is that of the deploy.
    pub(super) fn is_prepared(&mut self, service: &Service, node: NodeId) -> bool {
        match self.preparation(service, node) {
            Preparation::Ready => return true,
            Preparation::Working(what) => self.wait(service, format!("{what} on {}", self.hosts.name(node))),
            Preparation::Failed(why) => self.fail(service, format!("{}: {why}", self.hosts.name(node)), true),
        }
        false
    }

    /// Whether containers may be changed. A deploy with a wrong image must fail before it has
    /// touched any.
    pub(super) fn prepare_changes(&mut self) -> bool {
        let (project, mut are_prepared) = (self.project, true);
        for service in project.services.iter().filter(|_| project.phase == Phase::Deploying) {
            let is_new = current_run(project, service, self.info.runs.iter()).is_none();
            if !is_new || !service.needs_image() || project.unready.contains(&service.name) {
                continue;
            }
            let able =
                service.is_spread(&project.services).then(|| self.able(&[service]).unwrap_or_default());
            let home =
                self.home.clone().ok().filter(|home| able.as_ref().is_none_or(|able| able.contains(home)));
            let node =
                home.or_else(|| able?.first().copied()).filter(|node| self.hosts.state(*node).can_start());
            are_prepared &= node.is_none_or(|node| self.is_prepared(service, node));
        }
        are_prepared
    }

    /// Whether a second host has the files, and the images that a failover would need.
    pub(super) fn prepare_standby(&mut self) -> bool {
        let (project, Ok(home)) = (self.project, self.home.clone()) else { return true };
        // With a recovery point, data can fail over too.
        let is_pinned =
            self.info.holders.is_empty() && project.services.iter().any(|it| !it.lasting_pins().is_empty());
        let is_needed = |service: &&Service| {
            service.needs_image() && (!is_pinned || service.setup().archives().next().is_some())
        };
        let needed: Vec<&Service> = project.services.iter().filter(is_needed).collect();
        let of_guide = self
            .guide()
            .and_then(|guide| guide.standby)
            .filter(|node| *node != home && self.possible_homes().is_ok_and(|able| able.contains(node)));
        let possible = self.possible_standbys(home);
        let is_fit = |standby: &Standby| match of_guide {
            Some(node) => standby.node == node,
            // A project's patience is for the hosts of its containers.
            None if self.hosts.away_ms.contains_key(&standby.node) => false,
            None => match self.hosts.state(standby.node) {
                HostState::Ready => possible.contains(&standby.node),
                state => standby.node != home && !state.must_be_left(),
            },
        };
        match project.standby.filter(is_fit) {
            _ if needed.is_empty() || project.is_test() => true,
            Some(Standby { is_ready: true, .. }) => true,
            Some(Standby { node, .. }) => {
                let mut is_ready = true;
                for service in needed {
                    if let Preparation::Working(what) = self.preparation(service, node) {
                        is_ready = false;
                        self.note_standby(service, &what, node);
                    }
                }
                self.plan.steps.extend(is_ready.then_some(Step::Standby(Standby { node, is_ready })));
                false
            }
            None => {
                let standby = of_guide
                    .or_else(|| self.new_standby(possible.clone()))
                    .map(|node| Standby { node, is_ready: false });
                self.plan.steps.extend(standby.map(Step::Standby));
                standby.is_none()
            }
        }
    }

    fn note_standby(&mut self, service: &Service, what: &str, node: NodeId) {
        if self.project.phase == Phase::Deploying {
            self.wait(service, format!("{what} on {}, the standby", self.hosts.name(node)));
        }
    }
}
