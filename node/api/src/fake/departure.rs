//! Unfinished work, leaving and removal of the fake fleet's nodes.

use async_trait::async_trait;

use super::{FakeFleet, node};
use crate::service::DepartureService;
use crate::types::*;

/// The unfinished sub-operations of a node.
fn work(node: &NodeView, operations: &[OperationView]) -> NodeWorkView {
    let subs = operations.iter().flat_map(|o| o.sub_operations.iter().map(move |sub| (o, sub)));
    let is_open =
        |(o, sub): &(&OperationView, &SubOperationView)| !o.state.is_terminal() && sub.node == node.name;
    let part = |(o, sub): (&OperationView, &SubOperationView)| OpenPartView {
        operation: o.id.clone(),
        index: sub.index,
        kind: o.kind.clone(),
        subject: sub.subject.clone(),
        state: sub.state,
    };
    let parts: Vec<OpenPartView> = subs.filter(is_open).map(part).collect();
    NodeWorkView {
        node: node.name.clone(),
        state: node.state,
        availability: node.availability.state,
        open: parts.len() as u32,
        parts,
        staying: staying(&node.name),
    }
}

/// The node gamma has the volume of a run.
fn staying(node: &str) -> Vec<StayingCopyView> {
    let copy = StayingCopyView { container: "db".into(), volumes: vec!["data".into()] };
    if node == "gamma" { vec![copy] } else { Vec::new() }
}

/// The node beta has the only replicas of two groups.
fn loss(name: &str) -> LossView {
    if name != "beta" {
        return LossView { parts: Some(0), staying: staying(name), ..LossView::default() };
    }
    LossView {
        groups: vec!["g1".into(), "g5".into()],
        groups_waiting: vec!["g7".into()],
        parts: Some(2),
        staying: Vec::new(),
    }
}

#[async_trait]
impl DepartureService for FakeFleet {
    async fn node_work(&self, node: String) -> Result<NodeWorkView, ApiError> {
        self.enter("node_work", &node).await?;
        let mut state = self.state.lock();
        let view = Self::find(&mut state, &node)?.clone();
        Ok(work(&view, &state.operations))
    }

    async fn node_removal(&self, node: String) -> Result<RemovalView, ApiError> {
        self.enter("node_removal", &node).await?;
        let mut state = self.state.lock();
        let NodeView { id, name, state, .. } = Self::find(&mut state, &node)?.clone();
        Ok(RemovalView { loss: loss(&name), id, name, state })
    }

    async fn remove_node(&self, node: String, query: RemoveQuery) -> Result<RemovedView, ApiError> {
        let forced = if query.force { " by force" } else { "" };
        self.enter("remove_node", &format!("{node}{forced}")).await?;
        let mut state = self.state.lock();
        let view = Self::find(&mut state, &node)?.clone();
        state.nodes.remove(&view.name);
        let loss = if query.force { loss(&view.name) } else { loss("") };
        Ok(RemovedView { node: NodeView { state: NodeState::Left, ..view }, loss })
    }

    async fn leave(&self, query: LeaveQuery) -> Result<LeaveView, ApiError> {
        let forced = if query.force { " by force" } else { "" };
        let deadline = query.deadline_ms.map_or_else(String::new, |ms| ms.to_string());
        self.enter("leave", &format!("{deadline}{forced}")).await?;
        let parts = work(&node(1, "alpha"), &self.state.lock().operations).parts;
        Ok(LeaveView {
            node: "alpha".into(),
            new_leader: Some("beta".into()),
            unfinished: Some(parts.len() as u32),
            parts,
            staying: if query.force { staying("gamma") } else { Vec::new() },
        })
    }
}
