//! Compares the operations of the fleet with its audit log, and reads the whole log.

use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::client::ClientError;
use longshore_api::types::{AuditExportQuery, AuditQuery, OperationQuery};
use longshore_core::ring::GroupCount;
use longshore_model::audit::ExportChecker;
use longshore_model::operations::OperationId;
use serde::Deserialize;

use super::calls::{Answer, LISTED_MAX, Node, failed, position};
use crate::observation::{EventLog, LogPosition, LoggedEvent, Outcome};
use crate::runtime;

/// The audit log is read without a quorum, so a replica may still have to catch up.
const ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_secs(2);
/// Enough for all attempts. With the usual time limit of clients, nobody would learn that an event
/// is missing.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// Lists the operations that clients have submitted, and then those that have an event.
pub(super) async fn audit_operations(node: Node, groups: GroupCount) -> Answer {
    let query = OperationQuery { limit: Some(LISTED_MAX), ..OperationQuery::default() };
    let views = match node.list_operations(&query).await {
        Ok(views) => views,
        Err(error) => return failed(error),
    };
    // While a node is older than release 0.5.0, operations have no client and no event.
    let known = views.iter().filter(|view| view.client.is_some());
    let operations = match known.map(|view| position(groups, view)).collect::<Result<BTreeSet<_>, _>>() {
        Ok(operations) => operations,
        Err(error) => return Outcome::Unknown(error),
    };
    let mut attempt = 1;
    loop {
        match recorded(&node, groups).await {
            Ok(Some((recorded, has_gap))) if attempt == ATTEMPTS || operations.is_subset(&recorded) => {
                return Outcome::Audited { operations, recorded, has_gap };
            }
            Ok(None) if attempt == ATTEMPTS => {
                return Outcome::Refused("the log of a group is unread".into());
            }
            Err(error) if attempt == ATTEMPTS => return failed(error),
            _ => runtime::sleep_global(PAUSE).await,
        }
        attempt += 1;
    }
}

/// The operations that have an event, and whether the log has a gap. `None`: some group did not
/// answer.
async fn recorded(
    node: &Node,
    groups: GroupCount,
) -> Result<Option<(BTreeSet<LogPosition>, bool)>, ClientError> {
    let (mut recorded, mut has_gap) = (BTreeSet::new(), false);
    let mut query = AuditQuery { limit: Some(LISTED_MAX), ..AuditQuery::default() };
    loop {
        let page = node.list_events(&query).await?;
        if !page.unread.is_empty() {
            return Ok(None);
        }
        has_gap |= page.events.iter().any(|event| event.kind == "GAP");
        // The event of its end says nothing about that of its beginning.
        let accepted = page.events.iter().filter(|event| event.kind == "OPERATION_VALIDATED");
        let ids = accepted.filter_map(|event| event.operation.as_ref()?.parse().ok());
        recorded.extend(ids.map(|OperationId { partition, index, position }| LogPosition {
            group: groups.group_of(partition).0,
            index,
            position,
        }));
        if page.next.is_none() {
            return Ok(Some((recorded, has_gap)));
        }
        query.after = page.next;
    }
}

/// The fields of an exported event that checkers need. Lines with a hash lack most of them.
#[derive(Deserialize)]
struct EventLine {
    group: u32,
    seq: u64,
    log_time_ms: u64,
    kind: String,
    refused: bool,
    count: u32,
    user: Option<String>,
    session: Option<String>,
    policy_revision: u64,
}

/// Reads the whole audit log and checks its hashes.
pub(super) async fn export_events(node: Node) -> Answer {
    for _ in 1..ATTEMPTS {
        match read_export(&node).await {
            Ok(log) => return Outcome::Events(log),
            Err(_) => runtime::sleep_global(PAUSE).await,
        }
    }
    read_export(&node).await.map_or_else(failed, Outcome::Events)
}

async fn read_export(node: &Node) -> Result<EventLog, ClientError> {
    let (mut log, mut checker) = (EventLog::default(), ExportChecker::default());
    let mut export = node.export_events(&AuditExportQuery::default()).await?;
    while let Some(line) = export.next().await? {
        if let Err(fault) = checker.line(&line) {
            log.fault.get_or_insert(fault.to_string());
        }
        let Ok(event) = serde_json::from_str::<EventLine>(&line) else { continue };
        let EventLine { group, seq, log_time_ms, kind, refused, count, user, session, policy_revision } =
            event;
        let event = LoggedEvent { log_ms: log_time_ms, kind, user, session, policy_revision, refused, count };
        log.events.insert((group, seq), event);
    }
    if let Err(fault) = checker.finish() {
        log.fault.get_or_insert(fault.to_string());
    }
    Ok(log)
}
