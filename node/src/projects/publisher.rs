//! Sends every node the routes of a group's projects, until it has confirmed them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, GroupId, NodeId, Runtime};
use longshore_model::codec;
use longshore_model::partition::{PartitionState, WorkVersion};
use longshore_model::projects::ProjectRoutes;
use parking_lot::Mutex;

use super::Projects;
use crate::containers::projects::GroupRoutes;
use crate::fleet::ring::PartitionReplica;

/// Pause after a node has not confirmed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// What one node has of the routes.
#[derive(Default)]
struct Delivery {
    /// The generation for which the node has what it needs, and the hash of that.
    confirmed: Option<(u64, blake3::Hash)>,
    is_sending: bool,
}

/// One for each group that this node leads, for as long as it does.
#[derive(Default)]
pub(super) struct Publisher {
    /// The version of the replica's state that the routes were last read at, and the formats that
    /// all nodes knew then.
    read_at: Option<(WorkVersion, FormatLevel)>,
    routes: Vec<ProjectRoutes>,
    /// Rises with each change of the routes.
    generation: u64,
    deliveries: Arc<Mutex<BTreeMap<NodeId, Delivery>>>,
}

impl Publisher {
    /// Returns at once. `alive`: the members that may answer. The others get all again when they
    /// return.
    pub(super) fn publish(
        &mut self,
        projects: &Arc<Projects>,
        group: GroupId,
        replica: &PartitionReplica,
        alive: &[NodeId],
    ) {
        let level = projects.parts.core.formats.agreed();
        let version = Some((replica.with_state(PartitionState::work_version), level));
        let is_stale = std::mem::replace(&mut self.read_at, version) != version;
        let (age, routes) = replica.with_state(|state| {
            let read = || {
                let mut all: Vec<_> =
                    state.projects().all().map(|it| it.routes(state.operations())).collect();
                for service in all.iter_mut().flat_map(|project| &mut project.services) {
                    service.site.take_if(|_| level < FormatLevel::V0_15);
                    if level < FormatLevel::V0_28 {
                        service.web.owner.clear();
                    }
                }
                all
            };
            (state.age(), is_stale.then(read))
        });
        if let Some(routes) = routes.filter(|routes| *routes != self.routes) {
            (self.routes, self.generation) = (routes, self.generation + 1);
        }
        let mut deliveries = self.deliveries.lock();
        deliveries.retain(|node, delivery| delivery.is_sending || alive.binary_search(node).is_ok());
        for node in alive.iter().copied() {
            let (delivery, generation) = (deliveries.entry(node).or_default(), self.generation);
            if delivery.is_sending || delivery.confirmed.is_some_and(|(of, _)| of == generation) {
                continue;
            }
            let own: Vec<_> = self.routes.iter().map(|routes| routes.for_node(node).into()).collect();
            let hash = blake3::hash(&codec::encode(&own).unwrap_or_default());
            if let Some((of, _)) = delivery.confirmed.as_mut().filter(|(_, known)| *known == hash) {
                *of = generation;
                continue;
            }
            delivery.is_sending = true;
            let (projects, deliveries) = (Arc::clone(projects), Arc::clone(&self.deliveries));
            Runtime::run_task("send routes", async move {
                let is_stored = projects.send_routes(node, GroupRoutes { group, age, projects: own }).await;
                if !is_stored {
                    Runtime::sleep(RETRY_PAUSE).await;
                }
                let confirmed = is_stored.then_some((generation, hash));
                deliveries.lock().insert(node, Delivery { confirmed, is_sending: false });
            });
        }
    }
}
