//! Chooses the standby of a project: the host that takes over if the project's host dies. It
//! fetches the images and files beforehand.

use std::collections::BTreeMap;

use longshore_core::NodeId;

use super::{HostState, Planner, Preparation};
use crate::operations::placement::lot;
use crate::projects::command::Step;
use crate::projects::record::{Phase, Standby};
use crate::projects::service::Service;

impl<'a> Planner<'a> {
    /// Chooses the standby (the host that takes over if the project's host dies), and lets it fetch
    /// images and files. Returns whether that is done, or the project needs or can have none.
    pub(super) fn prepare_standby(&mut self) -> bool {
        let Some(home) = self.home_node() else { return true };
        let services = self.services_for_standby();
        // A test project only exists to prove a recovery point.
        if services.is_empty() || self.project.is_test() {
            return true;
        }

        match self.project.standby.filter(|standby| self.can_stay_standby(standby.node, home)) {
            Some(standby) if standby.is_ready => true,
            Some(standby) => {
                self.let_standby_fetch(standby.node, &services);
                false
            }
            None => {
                let Some(node) = self.standby_of_guide(home).or_else(|| self.new_standby(home)) else {
                    return true;
                };
                self.plan.steps.push(Step::Standby(Standby { node, is_ready: false }));
                false
            }
        }
    }

    /// The services that a standby prepares. A project with data can only fail over from a recovery
    /// point. Until it has a point, the standby prepares only the services with archives (uploaded
    /// files and build contexts), so that these have a second copy.
    fn services_for_standby(&self) -> Vec<&'a Service> {
        let services = &self.project.services;
        // `holders` are the hosts with the newest point or the mirror. Lasting pins are data that a
        // failover needs.
        let has_recovery_point = !self.info.holders.is_empty();
        let can_fail_over =
            has_recovery_point || services.iter().all(|service| service.lasting_pins().is_empty());

        let has_archives = |service: &Service| service.setup().archives().next().is_some();
        let is_needed =
            |service: &&Service| service.needs_image() && (can_fail_over || has_archives(service));
        services.iter().filter(is_needed).collect()
    }

    /// Whether `node` may remain the standby of the project, whose own host is `home`.
    fn can_stay_standby(&self, node: NodeId, home: NodeId) -> bool {
        // Projects on one network share the standby of the project that leads them, their guide.
        if let Some(of_guide) = self.standby_of_guide(home) {
            return node == of_guide;
        }
        // A lost standby is replaced at once. `state` cannot tell: it reports a lost host as
        // `Silent` while the project waits for it, and that wait is meant for hosts of containers.
        if self.hosts.is_away(node) {
            return false;
        }
        match self.hosts.state(node) {
            HostState::Ready => self.possible_standbys(home).contains(&node),
            // Only a ready host can be checked against the constraints.
            state => node != home && !state.must_be_left(),
        }
    }

    /// Projects on one network fail over together, so each takes the mirror or else the standby of
    /// their guide, if it can run there.
    fn standby_of_guide(&self, home: NodeId) -> Option<NodeId> {
        let guide = self.guide()?;
        let node = guide.mirror.or(guide.standby)?;
        let is_possible = node != home && self.possible_homes().is_ok_and(|able| able.contains(&node));
        is_possible.then_some(node)
    }

    /// Chooses a standby: the better of two possible hosts that are drawn by lot. A standby adds no
    /// load, so the best of all would be the same for every project, and would get them all in a
    /// failover.
    fn new_standby(&self, home: NodeId) -> Option<NodeId> {
        let name = self.project.name.as_str();
        let mut drawn = self.with_memory(self.possible_standbys(home));
        drawn.sort_by_cached_key(|node| lot(&[name.as_bytes(), &node.0.to_le_bytes()]));
        drawn.chunks(2).find_map(|pair| self.best(pair, &BTreeMap::new()))
    }

    /// The hosts that are equally good as the standby. Of those that could run the project, it
    /// prefers the ones with its mirror or its newest point, and then the ones in another zone.
    fn possible_standbys(&self, home: NodeId) -> Vec<NodeId> {
        let mut able = self.possible_homes().unwrap_or_default();
        able.retain(|node| *node != home);

        let home_zone = self.hosts.zone(home);
        let holders = self.hosts.prefer(able, |host| self.info.holders.contains(&host.node));
        self.hosts.prefer(holders, |host| host.zone.as_deref() != home_zone)
    }

    /// Asks the standby for the images and files, and marks it as ready once it has tried all. What
    /// it cannot get does not fail the deploy.
    fn let_standby_fetch(&mut self, node: NodeId, services: &[&Service]) {
        let mut is_ready = true;
        for service in services {
            let Preparation::Working(what) = self.preparation(service, node) else { continue };
            is_ready = false;
            if self.project.phase == Phase::Deploying {
                self.wait(service, format!("{what} on {}, the standby", self.hosts.name(node)));
            }
        }

        if is_ready {
            self.plan.steps.push(Step::Standby(Standby { node, is_ready }));
        }
    }
}
