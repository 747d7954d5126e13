//! Nodes: the list, and changes by an operator.

mod departure;
mod recovery;
mod snapshot;
mod tokens;

use longshore_api::service::NodeService;
use longshore_api::types::*;
use longshore_core::membership::{
    Availability, AvailabilityNote, AvailabilityOrder, NodeChange, NodeRecord, Override,
};
use longshore_core::{NodeId, Runtime};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::EventKind;
use longshore_model::control::Command;

use super::NodeApi;
use super::views::{list_names, name_of, node_view};

pub(super) fn no_such_node(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::NotFound, error.to_string()).hint("`longshore node ls` lists the nodes")
}

#[service]
impl NodeService for NodeApi {
    async fn list_nodes(&self) -> Result<NodeList, ApiError> {
        let stale = !self.linearize_briefly().await;
        let status = self.core.group.status();
        let nodes = self.core.group.with_state(|state| {
            state.membership.all().map(|n| node_view(&self.core, state, &status, n)).collect()
        });
        Ok(NodeList { nodes, stale })
    }

    async fn inspect_node(&self, node: String) -> Result<NodeView, ApiError> {
        self.linearize_briefly().await;
        self.view_of(self.resolve(&node)?)
    }

    async fn update_node(&self, node: String, update: NodeUpdate) -> Result<NodeView, ApiError> {
        self.linearize().await?;
        let id = self.resolve(&node)?;
        self.permit_nodes(Permission::Nodes, None, [id]).await?;
        self.permit_labels(&update).await?;
        let change = self.change_of(update)?;
        if change.availability.as_ref().is_some_and(|order| order.availability != Availability::Active) {
            self.check_others_reachable(id)?;
        }
        self.propose(Command::UpdateNode { node: id, change: Box::new(change) }).await?;
        self.until_shown().await?;
        self.view_of(id)
    }
}

impl NodeApi {
    pub(super) fn resolve(&self, node: &str) -> Result<NodeId, ApiError> {
        if node == "self" {
            return Ok(self.core.me);
        }
        self.core.group.with_state(|s| s.membership.resolve(node).map(|n| n.id).map_err(no_such_node))
    }

    pub(super) fn view_of(&self, id: NodeId) -> Result<NodeView, ApiError> {
        let status = self.core.group.status();
        self.core.group.with_state(|state| {
            let node =
                state.membership.get(id).ok_or_else(|| no_such_node(format!("there is no node {id}")))?;
            Ok(node_view(&self.core, state, &status, node))
        })
    }

    fn change_of(&self, update: NodeUpdate) -> Result<NodeChange, ApiError> {
        let NodeUpdate { label_add, label_rm, availability, message, weight, zone, region, reset } = update;
        if let Some(both) = label_rm.iter().find(|key| label_add.contains_key(*key)) {
            return Err(ApiError::new(
                ErrorCode::Invalid,
                format!("label {both:?} is both added and removed"),
            ));
        }
        let back = |setting| reset.contains(&setting);
        let change = NodeChange {
            label_add,
            label_rm,
            weight: wanted(weight, back(NodeSetting::Weight)),
            zone: wanted(zone, back(NodeSetting::Zone)),
            region: wanted(region, back(NodeSetting::Region)),
            availability: availability.map(|wanted| self.order(availability_of(wanted), message)),
        };
        if change == NodeChange::default() {
            let hint =
                "give --availability, --label-add KEY=VALUE, --label-rm KEY, --weight, --zone or --region";
            return Err(ApiError::new(ErrorCode::Invalid, "there is nothing to update").hint(hint));
        }
        Ok(change)
    }

    /// An order of this node, with the present time.
    pub(super) fn order(&self, availability: Availability, message: Option<String>) -> AvailabilityOrder {
        let message = message.filter(|message| !message.is_empty());
        let note = AvailabilityNote { message, by: self.core.me, unix_ms: Runtime::unix_time_ms() };
        AvailabilityOrder { availability, note }
    }

    /// Fails if all other nodes that take new work are unreachable. Whether there are any, the log
    /// checks.
    pub(super) fn check_others_reachable(&self, id: NodeId) -> Result<(), ApiError> {
        self.core.group.with_state(|state| {
            let is_available = state.membership.get(id).is_some_and(NodeRecord::is_available);
            let others = state.membership.members().filter(|other| other.id != id && other.is_available());
            let (dead, alive): (Vec<&NodeRecord>, Vec<&NodeRecord>) =
                others.partition(|other| !self.core.is_alive(other.id));
            if !is_available || !alive.is_empty() || dead.is_empty() {
                return Ok(());
            }
            let dead: Vec<&str> = dead.iter().map(|node| node.profile.name.as_str()).collect();
            let (name, dead) = (name_of(state, id), list_names(&dead));
            let message =
                format!("{name} is the last reachable node that takes work: {dead} cannot be reached");
            Err(ApiError::new(ErrorCode::Conflict, message).hint(format!(
                "bring {dead} back first, or remove nodes that will not return with `longshore node rm`"
            )))
        })
    }
}

/// `set` and `back` never come together: the client refuses that.
fn wanted<T>(set: Option<T>, back: bool) -> Option<Override<T>> {
    set.map(Override::Set).or(back.then_some(Override::Announced))
}

fn availability_of(wanted: NodeAvailability) -> Availability {
    match wanted {
        NodeAvailability::Active => Availability::Active,
        NodeAvailability::Paused => Availability::Paused,
        NodeAvailability::Draining => Availability::Draining,
    }
}

impl NodeApi {
    /// Labels that limit roles decide where other users may work.
    async fn permit_labels(&self, update: &NodeUpdate) -> Result<(), ApiError> {
        let limits_roles = |label: &&String| {
            self.core.group.with_state(|state| {
                let of_tokens = state.access.tokens().flat_map(|(_, token)| token.grants.iter().flatten());
                state
                    .access
                    .users()
                    .flat_map(|(_, user)| &user.grants)
                    .chain(of_tokens)
                    .any(|it| it.nodes.contains_key(*label))
            })
        };
        if self.caller.rights.has_without_limits(Permission::Nodes) {
            return Ok(());
        }
        let Some(label) = update.label_add.keys().chain(&update.label_rm).find(limits_roles) else {
            return Ok(());
        };
        let why = format!(
            "the label {label} limits the roles of users, so only a role without limits may change it"
        );
        Err(self.refuse(why, self.event(EventKind::PermissionDenied)).await)
    }
}
