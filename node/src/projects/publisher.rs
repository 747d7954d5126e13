//! Sends every node the routes of a group's projects, until it has confirmed them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, GroupId, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::partition::{PartitionState, WorkVersion};
use longshore_model::projects::{Project, ProjectRoutes};
use parking_lot::Mutex;

use super::Projects;
use crate::containers::projects::GroupRoutes;
use crate::fleet::ring::PartitionReplica;

/// Pause after a node has not confirmed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What one node has of the routes.
#[derive(Default)]
struct Delivery {
    confirmed: Option<Confirmation>,
    is_sending: bool,
}

/// The routes that a node has stored.
struct Confirmation {
    /// The node has all that it needs of this [`Publisher::generation`].
    generation: u64,
    /// Of the node's own part of the routes, which need not change with each generation.
    hash: blake3::Hash,
}

/// What a group's routes depend on.
#[derive(Clone, Copy, PartialEq)]
struct Source {
    work: WorkVersion,
    /// The formats that all nodes know.
    level: FormatLevel,
}

/// Delivers the routes of one group to all nodes. It exists for as long as this node leads the
/// group.
#[derive(Default)]
pub(super) struct Publisher {
    /// What `routes` were last read from.
    source: Option<Source>,
    routes: Vec<ProjectRoutes>,
    /// Rises with each change of the routes.
    generation: u64,
    deliveries: Arc<Mutex<BTreeMap<NodeId, Delivery>>>,
}

/// Projects on one network learn of each other's mirrors from their routes. No session has a mirror
/// before all nodes can decode that field.
fn routes_with_mirror(state: &PartitionState, project: &Project) -> ProjectRoutes {
    let mut routes = project.routes(state.operations());
    let session = state.sessions().get(&project.name).filter(|session| session.mirror_setting().is_some());
    let mirror = session
        .and_then(|session| session.mirror_host(&Vec::from_iter(state.operations().stateful(&project.name))));
    for site in routes.services.iter_mut().filter_map(|service| service.site.0.as_mut()) {
        *site.mirror = mirror;
    }
    routes
}

/// The routes of all projects of a group, without the fields that some node cannot decode at
/// `level`.
fn routes_of(state: &PartitionState, level: FormatLevel) -> Vec<ProjectRoutes> {
    let mut all = Vec::from_iter(state.projects().all().map(|project| routes_with_mirror(state, project)));
    for service in all.iter_mut().flat_map(|project| &mut project.services) {
        if level < FormatLevel::V0_15 {
            *service.site = None;
        }
        if level < FormatLevel::V0_28 {
            service.web.owner.clear();
        }
    }
    all
}

impl Publisher {
    /// Begins to send the present routes to the nodes that lack them, and returns at once.
    ///
    /// `alive` has the members that may answer, sorted. The others get all routes again when they
    /// return.
    pub(super) fn publish(
        &mut self,
        projects: &Arc<Projects>,
        group: GroupId,
        replica: &PartitionReplica,
        alive: &[NodeId],
    ) {
        // Computing the routes again is only needed if something that they depend on has changed:
        // the group's projects, runs and sessions (its *work*), or the agreed format level.
        let level = projects.parts.core.formats.agreed();
        let source = Source { work: replica.with_state(PartitionState::work_version), level };
        let is_stale = self.source.replace(source) != Some(source);
        // The age orders the states of the group, and receivers refuse older routes by it. So it
        // must be read together with the routes.
        let (age, fresh_routes) =
            replica.with_state(|state| (state.age(), is_stale.then(|| routes_of(state, level))));
        if let Some(routes) = fresh_routes
            && routes != self.routes
        {
            self.routes = routes;
            self.generation += 1;
        }

        let mut deliveries = self.deliveries.lock();
        deliveries.retain(|node, delivery| delivery.is_sending || alive.binary_search(node).is_ok());
        for node in alive.iter().copied() {
            let delivery = deliveries.entry(node).or_default();
            // The generation counts the changes of the routes.
            let is_up_to_date =
                delivery.confirmed.as_ref().is_some_and(|has| has.generation == self.generation);
            if delivery.is_sending || is_up_to_date {
                continue;
            }

            let own_routes: Vec<_> = self.routes.iter().map(|routes| routes.for_node(node).into()).collect();
            let hash = blake3::hash(&codec::encode(&own_routes).unwrap_or_default());
            if let Some(confirmed) = &mut delivery.confirmed
                && confirmed.hash == hash
            {
                // The change does not concern this node.
                confirmed.generation = self.generation;
                continue;
            }

            delivery.is_sending = true;
            let routes = GroupRoutes { group, age, projects: own_routes };
            self.start_sending(projects, node, routes, hash);
        }
    }

    /// Sends routes to a node in a task of its own, which then updates the node's [`Delivery`].
    fn start_sending(&self, projects: &Arc<Projects>, node: NodeId, routes: GroupRoutes, hash: blake3::Hash) {
        let projects = Arc::clone(projects);
        let deliveries = Arc::clone(&self.deliveries);
        let confirmation = Confirmation { generation: self.generation, hash };
        Runtime::run_task("send routes", async move {
            let is_stored = projects.send_routes(node, routes).await;
            if !is_stored {
                // The next pass would send them again at once.
                Runtime::sleep(RETRY_PAUSE).await;
            }
            let confirmed = is_stored.then_some(confirmation);
            deliveries.lock().insert(node, Delivery { confirmed, is_sending: false });
        });
    }
}
