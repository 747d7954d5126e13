//! Passes the requests of `doctor` and `validate` to the nodes that they concern, and answers them
//! for this node.

mod calls;
pub(super) mod checkup;
mod host_checks;
pub(super) mod loading;
mod vitals;

use std::sync::Arc;
use std::time::Duration;

use longshore_api::service::ValidationService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_macros::service;
use longshore_model::audit::{EventKind, Subject};
use longshore_model::control::ControlState;
use longshore_raft::transport::Lane;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::calls::{Call, Share};
use super::NodeApi;
use super::views::name_of;
use crate::wire::{self, Answer, Responder};

/// For a question that takes no work.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The reply must leave before the process ends.
const KILL_DELAY: Duration = Duration::from_millis(100);

#[service]
impl ValidationService for NodeApi {
    async fn checkup(&self) -> Result<Checkup, ApiError> {
        Ok(self.examine_fleet().await)
    }

    async fn try_mirrors(&self) -> Result<Checkup, ApiError> {
        match self.confirmed().await? {
            Some(confirmed) => confirmed.try_mirrors().await,
            None => self.try_mounts().await,
        }
    }

    async fn vitals(&self, nodes: Vec<String>) -> Result<Vitals, ApiError> {
        Ok(self.vitals_of(self.validated(&nodes)?).await)
    }

    async fn apply_load(&self, request: LoadRequest) -> Result<LoadResult, ApiError> {
        self.spread_load(request).await
    }

    async fn kill_node(&self, node: String) -> Result<NodeView, ApiError> {
        self.linearize().await?;
        let id = self.resolve(&node)?;
        let view = self.view_of(id)?;
        let refused =
            |why: &str| ApiError::new(ErrorCode::Conflict, format!("cannot kill {}: {why}", view.name));
        if id == self.core.me {
            return Err(refused("it answers this request").hint("connect to another node with --host"));
        }
        if !self.survives_without(id) {
            return Err(refused("a group would lose its quorum").hint("see `longshore group ls`"));
        }
        let subject = Subject::change(&format!("kill/{}", view.name));
        self.audit.report(self.event(EventKind::OperationValidated).about(subject)).await;
        self.ask::<()>(id, Call::Kill, CALL_TIMEOUT).await.map_err(|missing| refused(&missing.why))?;
        Ok(view)
    }
}

fn json(reply: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(reply).map_err(|error| error.to_string())
}

impl Responder for NodeApi {
    type Call = Call;
    const TASK: &'static str = "validation for another node";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move { Ok(self.respond(call).await?.into()) })
    }
}

impl NodeApi {
    async fn respond(&self, call: Call) -> Result<Vec<u8>, String> {
        match call {
            Call::Examine => json(&self.examine_here().await),
            Call::Vitals => json(&self.vitals_here().await),
            Call::Load(share) => json(&self.send_load(share).await?),
            Call::Kill => {
                tracing::warn!("an admin kills this node, to test failover");
                let host = Arc::clone(&self.work.host);
                Runtime::run_task("kill", async move {
                    Runtime::sleep(KILL_DELAY).await;
                    host.kill_process();
                });
                json(&())
            }
        }
    }

    pub(super) async fn examine_at(&self, node: NodeId) -> Result<Vec<Finding>, MissingNode> {
        self.ask(node, Call::Examine, CALL_TIMEOUT).await
    }

    pub(super) async fn vitals_at(&self, node: NodeId) -> Result<NodeVitals, MissingNode> {
        self.ask(node, Call::Vitals, CALL_TIMEOUT).await
    }

    /// `lasts`: how long the load may take.
    pub(super) async fn load_at(
        &self,
        node: NodeId,
        share: Share,
        lasts: Duration,
    ) -> Result<LoadResult, MissingNode> {
        self.ask(node, Call::Load(share), lasts).await
    }

    /// Asks any node, also this one.
    async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: Call,
        timeout: Duration,
    ) -> Result<T, MissingNode> {
        let older = |state: &ControlState| {
            let version = &state.membership.get(node)?.profile.version;
            (FormatLevel::known_by(version) < FormatLevel::V0_13).then(|| version.clone())
        };
        let reply = if node == self.core.me {
            let late = |_| Err(format!("no answer within {} s", timeout.as_secs()));
            Runtime::timeout(timeout, self.respond(call)).await.unwrap_or_else(late)
        } else if let Some(version) = self.core.group.with_state(older) {
            Err(format!("it runs longshore {version}, and this needs 0.13.0"))
        } else {
            let sent = self.work.transport.request(node, Lane::Control, wire::encode(&call), timeout);
            sent.await.map(Vec::from).map_err(|error| error.to_string())
        };
        let reply = reply.and_then(|reply| serde_json::from_slice(&reply).map_err(|error| error.to_string()));
        reply.map_err(|why| MissingNode { node: self.name(node), why })
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        self.core.group.with_state(|state| name_of(state, node))
    }

    /// The named nodes. Without names, this node and other living ones, as many as are allowed.
    pub(super) fn validated(&self, names: &[String]) -> Result<Vec<NodeId>, ApiError> {
        if names.len() > VALIDATED_NODES_MAX {
            let message =
                format!("the request names {} nodes; the limit is {VALIDATED_NODES_MAX}", names.len());
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        if !names.is_empty() {
            return names.iter().map(|name| self.resolve(name)).collect();
        }
        let others = self.alive_members().into_iter().filter(|node| *node != self.core.me);
        let mut nodes: Vec<NodeId> = others.take(VALIDATED_NODES_MAX - 1).chain([self.core.me]).collect();
        nodes.sort_unstable();
        Ok(nodes)
    }

    /// Whether every group has a living majority without this node.
    fn survives_without(&self, node: NodeId) -> bool {
        let has_majority = |members: Vec<NodeId>| {
            let left = members.iter().filter(|member| **member != node && self.core.is_alive(**member));
            left.count() > members.len() / 2
        };
        let voters = self.core.group.status().voters.iter().map(|voter| voter.node).collect();
        has_majority(voters)
            && self.core.group.with_state(|state| {
                let mut all = state.ring.iter().flat_map(|ring| ring.placements());
                all.all(|(_, placement)| {
                    has_majority(placement.members.values().copied().collect())
                        && has_majority(placement.members_after().into_values().collect())
                })
            })
    }
}
