//! Converts audit events for replies.

use longshore_api::types::*;
use longshore_core::GroupId;
use longshore_model::audit::{Event, EventId};
use longshore_model::control::ControlState;

use crate::fleet::audit::AuditFault;
use crate::service::views::{actor_name, name_of};

pub(in crate::service) fn event_view(state: &ControlState, group: GroupId, event: &Event) -> AuditEventView {
    let details = &event.details;
    AuditEventView {
        id: EventId { group, seq: event.seq }.to_string(),
        at_ms: event.unix_ms,
        severity: details.severity.to_string(),
        kind: details.kind.to_string(),
        actor: actor_name(state, &details.actor),
        text: event.to_string(),
        refused: details.refused,
        count: event.count,
        session: details.session.as_ref().map(ToString::to_string),
        operation: details.operation.map(|operation| operation.to_string()),
        policy_revision: details.policy_revision,
        rule: details.rule.as_ref().map(ToString::to_string),
        ip: details.ip.map(|ip| ip.to_string()),
        user_agent: details.user_agent.as_ref().map(ToString::to_string),
    }
}

pub(super) fn fault_view(state: &ControlState, fault: AuditFault) -> AuditFaultView {
    let AuditFault { group, node, what } = fault;
    AuditFaultView { group: group_name(group), node: node.map(|node| name_of(state, node)), what }
}

pub(super) fn group_name(group: GroupId) -> String {
    match group {
        GroupId::CONTROL => "control".to_owned(),
        _ => group.to_string(),
    }
}
