//! What a project does with requests by host name: routes and canaries. Since release 0.19.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::record::{Phase, Project};
use super::routes::ServiceRoutes;
use super::service::Service;
use crate::added::Added;
use crate::ingress::Route;
use crate::operations::{CopyId, Kept, SubOperationId};

/// Most encoded bytes of a project's routes. One message carries those of a whole group.
pub const ROUTES_BYTES_MAX: usize = 48 << 10;

/// How a new version proves itself with real requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct CanaryRules {
    /// The percent of the clients in each step.
    pub steps: Vec<u8>,
    pub each_ms: u64,
    /// Thousandths of the requests by which its errors may exceed those of the old version.
    pub errors_max: u16,
}

/// The HTTP settings of a service. They do not count for its version, so a new host name restarts
/// nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Web {
    pub routes: Vec<Route>,
    pub canary: Option<CanaryRules>,
}

/// What the proxy of a container has counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Requests {
    pub total: u64,
    /// `answered` and `errors` count only the last minute.
    pub answered: u32,
    pub errors: u32,
}

/// How far the canary of a service is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Canary {
    pub copy: CopyId,
    /// The index in [`CanaryRules::steps`]. Beyond the last step, the canary has passed.
    pub step: u8,
    /// The beginning of the step, and [`Requests::total`] then.
    pub since: LogTime,
    pub total: u64,
    /// Steps that have passed without a request.
    pub idle_steps: u8,
}

/// The canaries of the last deploy, by service.
pub type Canaries = BTreeMap<String, Canary>;

/// What hosts must know of a service with routes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct WebRoutes {
    pub routes: Vec<Route>,
    /// The project's owner, for the access log. Since release 0.28.0.
    pub owner: Added<String, 2>,
    /// The canary's node, the sub-operation that has started it, and its percent of the clients.
    pub canary: Option<(NodeId, SubOperationId, u8)>,
    /// Nothing serves while an old container finishes its requests.
    pub stops_first: bool,
}

/// Whether two routes are for the same host name and path.
pub(super) fn is_same_place(a: &Route, b: &Route) -> bool {
    a.domain == b.domain && a.path == b.path
}

/// Whether `shorter` gets the requests for the path of `route` as long as that is missing.
fn is_above(shorter: &Route, route: &Route) -> bool {
    shorter.domain == route.domain && route.path.starts_with(&format!("{}/", shorter.path))
}

impl Project {
    /// Keeps a service that a deploy adds from taking requests away from an old service too early.
    /// Until one of its containers has passed the health gate, removes from `all` those of its
    /// routes that an old service still answers.
    pub(super) fn withhold_new_routes(&self, all: &mut [ServiceRoutes], runs: &[&Kept]) {
        let old_services = match (self.phase, &self.previous) {
            (Phase::Deploying, Some(previous)) => previous,
            // A rollback has made the old services the goal again.
            (Phase::RollingBack, _) => &self.services,
            _ => return,
        };
        let is_old = |name: &str| old_services.iter().any(|service| service.name == name);

        // `admitted` lists the containers that may get connections.
        let serving = all.iter().filter(|service| is_old(&service.name) && !service.admitted.is_empty());
        let served = Vec::from_iter(serving.flat_map(|service| service.web.routes.clone()));
        let is_served_meanwhile = |route: &Route| {
            // The route of `/app` also answers `/app/admin`: it is *above* that path. But a path
            // that had its own route must not fall to the one above, which may not require a login.
            let mut old_routes = old_services.iter().flat_map(|service| &service.web.routes);
            let had_own_route = old_routes.any(|old| is_same_place(old, route));
            served.iter().any(|old| is_same_place(old, route) || (is_above(old, route) && !had_own_route))
        };

        for service in all {
            if !is_old(&service.name) && !self.has_proven_container(&service.name, runs) {
                service.web.routes.retain(|route| !is_served_meanwhile(route));
            }
        }
    }

    fn has_proven_container(&self, service: &str, runs: &[&Kept]) -> bool {
        let is_proven = |copy: CopyId| !self.trials.contains_key(&copy);
        runs.iter().any(|run| run.is_of(service) && run.wanted_ids().any(is_proven))
    }

    /// What hosts must know to route HTTP requests to a service. `serving`: the version of the
    /// service whose routes apply.
    pub(super) fn web_routes(&self, serving: &Service, runs: &[&Kept]) -> WebRoutes {
        if serving.web.routes.is_empty() {
            return WebRoutes::default();
        }
        WebRoutes {
            routes: serving.web.routes.clone(),
            owner: self.owner.0.clone().into(),
            canary: self.canary_route(&serving.name, runs),
            // An exclusive project (`failover: manual`) never runs a service on two hosts at once.
            stops_first: serving.stops_first(&self.services) || self.is_exclusive(),
        }
    }

    /// The node of a service's canary, the sub-operation that has started it, and its percent of
    /// the clients. `None`: no canary of the service is being tested.
    fn canary_route(&self, service: &str, runs: &[&Kept]) -> Option<(NodeId, SubOperationId, u8)> {
        let canary = self.canaries.get(service)?;
        // `trials` has the containers that have yet to pass the health gate.
        if self.phase != Phase::Deploying || !self.trials.contains_key(&canary.copy) {
            return None;
        }

        let rules = self.service(service)?.web.canary.as_ref()?;
        let percent = *rules.steps.get(usize::from(canary.step))?;
        // `canary.copy` names a run, and an index among that run's copies.
        let run = runs.iter().find(|run| run.run == canary.copy.run)?;
        let copy = run.copies.get(canary.copy.copy as usize)?;
        Some((copy.node, copy.part, percent))
    }
}
