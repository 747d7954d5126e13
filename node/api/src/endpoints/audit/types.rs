//! JSON types of the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Selects events. All fields are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct AuditQuery {
    /// Maximum number of events; default 100, at most 1000. A watch ignores it.
    pub limit: Option<u32>,
    /// `info`, `warn` or `critical`: this severity or a higher one.
    pub severity: Option<String>,
    /// Such as `BLOCKED_IMAGE`.
    pub kind: Option<String>,
    /// Name of the user who acted, `root`, or `fleet`.
    pub user: Option<String>,
    /// Only events of this session.
    pub session: Option<String>,
    /// Only events at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Of a listing: `next` of the previous page. Of a watch: `latest` of a listing, or the last
    /// events that the client has. Format: `GROUP.NUMBER,...`.
    pub after: Option<String>,
}

/// Where an export begins, and whether it ends.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, utoipa::IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct AuditExportQuery {
    /// Begin with the events at this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// Continue an export after these events: `GROUP.NUMBER,...`. `since_ms` is for other groups.
    pub after: Option<String>,
    /// Continue with new events.
    pub follow: bool,
}

/// An event of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEventView {
    /// Such as `e-17-8812`: the group whose log has it, and its number there.
    pub id: String,
    /// When it happened, by the clock of the node that reported it.
    pub at_ms: u64,
    pub severity: String,
    pub kind: String,
    /// Who acted, such as `alice`, `root on n1`, or `the fleet`.
    pub actor: String,
    /// What happened, as a sentence.
    pub text: String,
    /// The request had no effect.
    pub refused: bool,
    /// How often it happened.
    pub count: u32,
    pub session: Option<String>,
    pub operation: Option<String>,
    /// Revision of the policy that decided; 0: none was set.
    pub policy_revision: u64,
    /// The policy rule that decided.
    pub rule: Option<String>,
    /// Address of the client, unless it used a unix socket.
    pub ip: Option<String>,
    pub user_agent: Option<String>,
}

/// A page of events, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditPage {
    /// Can be empty although `next` is set.
    pub events: Vec<AuditEventView>,
    /// Pass it as `after` to get older events. Absent on the last page.
    pub next: Option<String>,
    /// Pass it as `after` to a watch, to get the events after those of the first page.
    pub latest: String,
    /// Groups whose events are missing, and why; one sentence each.
    pub unread: Vec<String>,
}

/// Something that is wrong with the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditFaultView {
    /// The group whose log it is: `control`, or such as `g17`.
    pub group: String,
    /// The node with the wrong data. Absent if it is not known which node is wrong.
    pub node: Option<String>,
    /// What is wrong, such as `changed: event 812`.
    pub what: String,
}

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditVerification {
    pub groups: u32,
    /// Number of events whose hashes are right.
    pub events: u64,
    /// Empty if the log is complete and unchanged.
    pub faults: Vec<AuditFaultView>,
    /// Nodes that could not be checked, and why; one sentence each.
    pub unchecked: Vec<String>,
    /// Number of groups of which no majority of the replicas could be checked.
    #[serde(default)]
    pub unconfirmed: u32,
}
