//! Converts the state for the API.

use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::machine::{GroupStatus, Role};
use longshore_core::membership::{Availability, EngineFacts, EngineReport, MemberStatus, NodeRecord};
use longshore_model::access::Actor;
use longshore_model::control::ControlState;
use longshore_model::operations as model;

use crate::core::Core;
use crate::host::load::ReportedLoad;
use longshore_api::types::*;

pub(super) fn role(status: &GroupStatus, node: &NodeRecord) -> NodeRole {
    let is = |m: &longshore_core::machine::Member| m.replica == node.replica;
    match status {
        _ if !node.standing.is_member() => NodeRole::None,
        s if s.leader.as_ref().is_some_and(is) => NodeRole::Leader,
        s if s.voters.iter().any(is) => NodeRole::Voter,
        s if s.learners.iter().any(is) => NodeRole::Learner,
        _ => NodeRole::None,
    }
}

/// Name of the leader's node.
pub(super) fn leader_name(state: &ControlState, status: &GroupStatus) -> Option<String> {
    let leader = status.leader?;
    Some(name_of(state, leader.node))
}

/// A node's name, or its id if the local state does not have it yet.
pub(super) fn name_of(state: &ControlState, node: NodeId) -> String {
    state.membership.get(node).map_or_else(|| node.to_string(), |n| n.profile.name.clone())
}

/// Such as `alice`, `root on birch`, or `the fleet`.
pub(super) fn actor_name(state: &ControlState, actor: &Actor) -> String {
    match actor {
        Actor::Root(node) => format!("root on {}", name_of(state, *node)),
        Actor::User { .. } | Actor::Fleet => actor.to_string(),
    }
}

/// Lists the first few names, and says how many more there are.
pub(super) fn list_names(names: &[&str]) -> String {
    const NAMES_MAX: usize = 4;
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

pub(super) fn engine_view(report: &EngineReport) -> EngineView {
    match report.clone() {
        EngineReport::Unknown => EngineView::Unknown,
        EngineReport::NotConfigured => EngineView::NotConfigured,
        EngineReport::Ready { version, api_version, facts } => {
            let EngineFacts { arch, cpus, memory_bytes, capabilities } = facts;
            let capabilities = capabilities.into_iter().collect();
            EngineView::Ready { version, api_version, arch, cpus, memory_bytes, capabilities }
        }
        EngineReport::Unavailable { reason } => EngineView::Unavailable { reason },
    }
}

fn load_view(seen: ReportedLoad) -> LoadView {
    let ReportedLoad { load, age, images } = seen;
    LoadView {
        cpu_busy_percent: (u32::from(load.cpu_busy) + 5) / 10,
        memory_bytes: load.memory_bytes,
        memory_free_bytes: load.memory_free_bytes,
        disk_bytes: load.disk_bytes,
        disk_free_bytes: load.disk_free_bytes,
        running: load.running,
        engine_ms: load.engine_ms,
        images: images.map(|images| images as u32),
        age_ms: age.as_millis() as u64,
    }
}

pub(super) fn node_state(core: &Core, node: &NodeRecord) -> NodeState {
    match (node.standing, core.peer_state(node.id)) {
        (MemberStatus::Left | MemberStatus::Removed, _) => NodeState::Left,
        (_, PeerState::Alive) => NodeState::Alive,
        (_, PeerState::Suspect) => NodeState::Suspect,
        (_, PeerState::Failed) => NodeState::Failed,
    }
}

fn availability_view(state: &ControlState, node: &NodeRecord) -> AvailabilityView {
    let note = node.availability_note.as_ref();
    AvailabilityView {
        state: match node.availability {
            Availability::Active => NodeAvailability::Active,
            Availability::Paused => NodeAvailability::Paused,
            Availability::Draining => NodeAvailability::Draining,
        },
        message: note.and_then(|note| note.message.clone()),
        by: note.map(|note| name_of(state, note.by)),
        at_ms: note.map(|note| note.unix_ms),
    }
}

pub(super) fn node_view(
    core: &Core,
    fleet: &ControlState,
    status: &GroupStatus,
    node: &NodeRecord,
) -> NodeView {
    let is_self = node.id == core.me;
    let state = node_state(core, node);
    let last_seen_ms = if is_self { Some(0) } else { core.monitor.last_heard_ms(node.id) };
    NodeView {
        id: node.id.to_string(),
        name: node.profile.name.clone(),
        is_self,
        role: role(status, node),
        state,
        address: node.profile.address.to_string(),
        zone: node.zone().map(str::to_owned),
        region: node.region().map(str::to_owned),
        weight: node.weight(),
        announced: AnnouncedView {
            zone: node.profile.zone.clone(),
            region: node.profile.region.clone(),
            weight: node.profile.weight,
        },
        availability: availability_view(fleet, node),
        labels: node.profile.labels.clone(),
        engine: engine_view(&node.engine),
        load: core.loads.of(node.id).map(load_view),
        version: node.profile.version.clone(),
        last_seen_ms,
        joined_at_ms: node.joined_unix_ms,
        clock_skew_ms: if is_self { None } else { core.clock_skew_ms(node.id) },
        replica: Some(node.replica.to_string()),
    }
}

pub(super) fn operation_view(state: &ControlState, operation: &model::Operation) -> OperationView {
    let sub = |(i, s): (usize, &model::SubOperation)| {
        let (sub_state, result, error) = match &s.state {
            model::SubState::Assigned { .. } => (SubOperationState::Assigned, None, s.last_error.clone()),
            model::SubState::Running(_) => (SubOperationState::Running, None, None),
            model::SubState::Succeeded { result } => {
                (SubOperationState::Succeeded, Some(result.clone()), None)
            }
            model::SubState::Failed { error } => (SubOperationState::Failed, None, Some(error.clone())),
            model::SubState::Cancelled => (SubOperationState::Cancelled, None, None),
        };
        SubOperationView {
            index: i as u32,
            node: name_of(state, s.node),
            subject: operation.kind.subject(operation.id, s.work),
            why: s.why.clone(),
            state: sub_state,
            attempts: s.attempts,
            layers_done: s.progress.layers_done,
            layers_total: s.progress.layers_total,
            current_bytes: s.progress.current_bytes,
            total_bytes: s.progress.total_bytes,
            result,
            error,
            started_at_ms: s.started_unix_ms,
            ended_at_ms: s.ended_unix_ms,
        }
    };
    let left_out = |left_out: &model::SkippedNode| MissingNode {
        node: name_of(state, left_out.node),
        why: left_out.why.clone(),
    };
    OperationView {
        id: operation.id.to_string(),
        session: operation.session.to_string(),
        kind: operation.kind.name().to_owned(),
        state: match operation.state() {
            model::OperationState::Planned => OperationState::Planned,
            model::OperationState::Running => OperationState::Running,
            model::OperationState::Succeeded => OperationState::Succeeded,
            model::OperationState::Partial => OperationState::Partial,
            model::OperationState::Failed => OperationState::Failed,
            model::OperationState::Cancelled => OperationState::Cancelled,
        },
        strategy: match operation.strategy {
            model::Strategy::Local => Strategy::Local,
            model::Strategy::Replicated => Strategy::Replicated,
            model::Strategy::Distributed => Strategy::Distributed,
        },
        images: operation.kind.images().into_iter().map(|i| i.familiar()).collect(),
        containers: operation.kind.containers(operation.id),
        build: build_view(state, &operation.kind),
        submitted_by: name_of(state, operation.submitted_by.node),
        client: operation.submitted_by.actor().map(|actor| actor_name(state, actor)),
        submitted_at_ms: operation.submitted_unix_ms,
        retry_of: operation.retry_of.map(|id| id.to_string()),
        cancelled_by: operation.cancelled_by.as_ref().map(|by| name_of(state, by.node)),
        cancelled_by_client: operation
            .cancelled_by
            .as_ref()
            .and_then(|by| by.actor())
            .map(|actor| actor_name(state, actor)),
        ended_at_ms: operation.ended_unix_ms,
        left_out: operation.left_out.iter().map(left_out).collect(),
        sub_operations: operation.subs.iter().enumerate().map(sub).collect(),
    }
}

fn build_view(state: &ControlState, kind: &model::OperationKind) -> Option<BuildView> {
    let model::OperationKind::Build(build) = kind else { return None };
    Some(BuildView {
        context: longshore_storage::BlobDigest(build.context.digest).to_string(),
        context_bytes: build.context.bytes,
        holder: name_of(state, build.context.holder),
        dockerfile: build.dockerfile.clone(),
        args: build.args.iter().map(|arg| arg.name.clone()).collect(),
        target: build.target.clone(),
    })
}

/// Whether this node leads, according to its own replica.
pub(super) fn leads(status: &GroupStatus) -> bool {
    status.role == Role::Leader
}
