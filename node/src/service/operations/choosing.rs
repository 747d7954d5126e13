//! Chooses the nodes for a submission. Waits for nodes that have not reported yet, and counts what
//! this node has placed a moment ago.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_api::types::*;
use longshore_core::{NodeId, Runtime};
use longshore_model::container::PortMapping;
use longshore_model::operations::placement::lot;

use super::placing::{PlacementInputs, PlacementPlan, PlacementRequest};
use super::requested_work::{RequestedWork, each_at};
use crate::containers::operations::{PendingPlacement, images_of, open_parts};
use crate::service::NodeApi;

/// How long a submission waits until nodes have reported what it requires.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);

/// How long engines may take to list their taken ports. Without an answer, a node counts as free.
const PORTS_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeApi {
    /// Chooses the nodes, and counts all that this node has placed a moment ago. `salt`: what
    /// distinguishes this request from others.
    pub(super) fn place(
        &self,
        wanted: &PlacementRequest,
        requested: &RequestedWork,
        taken: &BTreeMap<NodeId, String>,
        salt: &[&[u8]],
    ) -> (Result<PlacementPlan, ApiError>, Option<PendingPlacement>) {
        let reported_ago = |node| self.core.loads.of(node).map(|seen| seen.age);
        let deciding =
            self.recent_placements.decide(|operation| self.router.is_known_here(operation), reported_ago);
        // Includes the operations that `decide` has just found in a log.
        let open = open_parts(&self.core, &self.replicas);
        let images = images_of(&requested.kind());
        let number = [self.core.me.0.to_le_bytes(), deciding.number().to_le_bytes()].concat();
        let lot = lot(&[salt, &[&number[..]]].concat());
        let known = PlacementInputs { open: &open, placed: &deciding.placed(), taken, images: &images, lot };
        let placed = self.core.group.with_state(|state| match requested {
            RequestedWork::Images(kind) => wanted.parts(&self.core, state, &known, kind.works() as u32),
            RequestedWork::Run(run) => wanted.copies(&self.core, state, &known, run.copies),
            RequestedWork::Containers(_, nodes) => {
                Ok(PlacementPlan { parts: each_at(nodes), left_out: Vec::new() })
            }
        });
        let ticket = placed.as_ref().ok().map(|placed| deciding.note(&placed.parts));
        (placed, ticket)
    }

    /// Nodes on which a port is taken that the containers need on their host, as far as engines
    /// know. A node that the request names gets the containers anyway, and reports the conflict.
    pub(super) async fn taken_ports(
        &self,
        request: &OperationRequest,
        requested: &RequestedWork,
    ) -> BTreeMap<NodeId, String> {
        let RequestedWork::Run(run) = requested else { return BTreeMap::new() };
        let wanted: Vec<&PortMapping> =
            run.container.ports.iter().filter(|port| port.host_port.is_some()).collect();
        if wanted.is_empty() || !request.on.is_empty() {
            return BTreeMap::new();
        }
        let Some(Ok(listed)) = Runtime::timeout(PORTS_TIMEOUT, self.all_containers(None)).await.ok() else {
            return BTreeMap::new();
        };
        let mut taken = BTreeMap::new();
        for (node, container) in listed.items.iter().filter(|(_, container)| container.state.is_up()) {
            if let Some(port) =
                wanted.iter().find(|port| container.ports.iter().any(|on| port.is_taken_by(on)))
            {
                let port = port.host_port.unwrap_or_default();
                taken.insert(*node, format!("has port {port} taken by {}", container.name));
            }
        }
        taken
    }

    /// Waits until nodes have reported what the request requires, if that could change the choice.
    /// This concerns nodes that have just started, and all nodes after this one has started.
    pub(super) async fn until_reported(&self, wanted: &PlacementRequest) {
        let reported = async {
            let mut seen = 0;
            loop {
                let mut heard = std::pin::pin!(self.core.loads.heard());
                heard.as_mut().enable();
                if !self.core.group.with_state(|state| wanted.is_untold(&self.core, state)) {
                    return;
                }
                tokio::select! {
                    biased;
                    () = heard.as_mut() => {}
                    version = self.core.group.changed(seen) => seen = version,
                }
            }
        };
        // After a timeout, the error names the nodes that have not reported.
        let _ = Runtime::timeout(REPORT_TIMEOUT, reported).await;
    }
}
