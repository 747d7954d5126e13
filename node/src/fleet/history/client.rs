//! Queries the histories of nodes, including this one, and merges the results with those of the
//! groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::table::{ENDED_KEPT_MS, ENDED_MAX, ENDED_SUBS_MAX, SUBS_MAX};
use longshore_model::operations::{Operation, OperationFilter, OperationId};
use longshore_raft::transport::{Lane, TransportRef};

use super::calls::{HistoryCall, HistoryReply};
use super::events::Event;
use super::recorder::History;
use super::records::HistoryKey;
use crate::fleet::ring::CLOCKS_DIFFER_MS;
use crate::wire;

/// Nodes queried at a time.
const CONCURRENT_REQUESTS: usize = 16;
/// Time limits for one reply of a node, and for all its pages of a listing.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const LISTING_TIMEOUT: Duration = Duration::from_secs(10);
/// Clocks that differ by less count as equal. A reply may take as long.
const CLOCKS_EQUAL_MS: u64 = 500;

/// Asks nodes for their ended operations and events, and merges the answers. A handle: cheap to
/// clone.
pub(crate) struct HistoryClient {
    me: NodeId,
    history: Arc<History>,
    transport: TransportRef,
}

impl HistoryClient {
    pub(crate) fn new(me: NodeId, history: Arc<History>, transport: TransportRef) -> Self {
        Self { me, history, transport }
    }

    /// Notes that something happened.
    pub(crate) fn note(&self, event: Event) {
        self.history.note(event);
    }

    /// Calls `add` with the events that each node noted within the last `age_ms`, at most `limit`
    /// of each. All times are by the clock of this node. Returns the nodes that did not answer.
    pub(crate) async fn events(
        &self,
        nodes: Vec<NodeId>,
        age_ms: u64,
        limit: u32,
        mut add: impl FnMut(NodeId, Vec<Event>) + Send,
    ) -> Vec<NodeId> {
        let each = nodes.into_iter().map(|node| async move {
            let reply = self.ask(node, HistoryCall::Events { age_ms, limit }).await;
            (node, reply, Runtime::unix_time_ms())
        });
        let mut each = futures_util::stream::iter(each).buffer_unordered(CONCURRENT_REQUESTS);
        let mut silent = Vec::new();
        while let Some((node, reply, here_unix_ms)) = each.next().await {
            let Some(HistoryReply::Events { now_unix_ms, events }) = reply else {
                silent.push(node);
                continue;
            };
            let is_equal = here_unix_ms.abs_diff(now_unix_ms) < CLOCKS_EQUAL_MS;
            let here = |unix_ms: u64| match is_equal {
                true => unix_ms,
                false => unix_ms.saturating_add(here_unix_ms).saturating_sub(now_unix_ms),
            };
            let event = |event: Event| Event { unix_ms: here(event.unix_ms), ..event };
            add(node, events.into_iter().map(event).collect());
        }
        silent
    }

    /// Returns `None` if the node does not answer. That is no error, since other nodes have the
    /// same records.
    async fn ask(&self, node: NodeId, call: HistoryCall) -> Option<HistoryReply> {
        let reply = if node == self.me {
            Ok(self.history.answer(call).await)
        } else {
            let sent = wire::send_until_answered(
                &self.transport,
                node,
                Lane::Control,
                wire::encode(&call),
                REPLY_TIMEOUT,
            )
            .await;
            sent.map_err(|error| error.to_string()).and_then(|body| wire::decode_reply(&body))
        };
        match reply {
            Ok(HistoryReply::Unavailable(why)) | Err(why) => {
                tracing::debug!(%node, %why, "cannot query the history of a node");
                None
            }
            Ok(reply) => Some(reply),
        }
    }

    /// The operations that match a listing from the histories of these nodes, newest first.
    pub(crate) async fn list(&self, nodes: Vec<NodeId>, listing: &OperationFilter) -> Vec<Operation> {
        let each = nodes.into_iter().map(|node| self.list_node(node, listing));
        let mut each = futures_util::stream::iter(each).buffered(CONCURRENT_REQUESTS);
        let mut newest: BTreeMap<HistoryKey, Operation> = BTreeMap::new();
        while let Some(operations) = each.next().await {
            newest.extend(operations.into_iter().map(|operation| (HistoryKey::of(&operation), operation)));
            while newest.len() > listing.limit as usize {
                newest.pop_first();
            }
        }
        newest.into_values().rev().collect()
    }

    async fn list_node(&self, node: NodeId, listing: &OperationFilter) -> Vec<Operation> {
        let mut all: Vec<Operation> = Vec::new();
        let reading = async {
            let (mut before, limit) = (None, listing.limit as usize);
            while all.len() < limit {
                let listing = OperationFilter { limit: (limit - all.len()) as u32, ..listing.clone() };
                let Some(HistoryReply::Page(page)) =
                    self.ask(node, HistoryCall::Page { listing, before }).await
                else {
                    return;
                };
                all.extend(page.operations);
                // Each page must be older than the last one. Otherwise this loop might never end.
                match page.next {
                    Some(next) if before.is_none_or(|before| next < before) => before = Some(next),
                    _ => return,
                }
            }
        };
        if Runtime::timeout(LISTING_TIMEOUT, reading).await.is_err() {
            tracing::debug!(%node, "the history of a node takes too long; using its pages so far");
        }
        all
    }

    /// Finds an operation that its group has dropped, in the history of any of these nodes.
    pub(crate) async fn find(&self, nodes: Vec<NodeId>, id: OperationId) -> Option<Operation> {
        if let Some(HistoryReply::Found(Some(found))) = self.ask(self.me, HistoryCall::Find(id)).await {
            return Some(*found);
        }
        let others = nodes.into_iter().filter(|node| *node != self.me);
        let each = others.map(|node| self.ask(node, HistoryCall::Find(id)));
        let mut each = futures_util::stream::iter(each).buffer_unordered(CONCURRENT_REQUESTS);
        while let Some(reply) = each.next().await {
            if let Some(HistoryReply::Found(Some(found))) = reply {
                return (found.id == id).then_some(*found);
            }
        }
        None
    }
}

/// Whether a listing may include operations that the groups no longer have. `listed` is what they
/// returned. Groups drop operations a day after their end, and earlier if there are too many.
pub(crate) fn reaches_beyond(listing: &OperationFilter, listed: &[Operation], now_unix_ms: u64) -> bool {
    if listing.active || listed.len() >= listing.limit as usize {
        return false;
    }
    let kept_since_ms = now_unix_ms.saturating_sub(ENDED_KEPT_MS) + CLOCKS_DIFFER_MS;
    let is_filtered = listing.session.is_some() || listing.kind.is_some() || listing.state.is_some();
    // A group that dropped operations still holds about this many. With a filter, that cannot be
    // seen.
    let sizes: usize = listed.iter().map(Operation::size).sum();
    let many = listed.len() >= ENDED_MAX || sizes >= ENDED_SUBS_MAX - 2 * SUBS_MAX;
    listing.since_unix_ms < kept_since_ms || is_filtered || many
}

/// Merges the operations of groups and histories, newest first. If both have an operation, the
/// group's version is used.
pub(crate) fn merged(groups: Vec<Operation>, histories: Vec<Operation>, limit: u32) -> Vec<Operation> {
    let by_key = |operation: Operation| (HistoryKey::of(&operation), operation);
    let mut all: BTreeMap<HistoryKey, Operation> = histories.into_iter().map(by_key).collect();
    all.extend(groups.into_iter().map(by_key));
    all.into_values().rev().take(limit as usize).collect()
}
