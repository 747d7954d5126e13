//! Reads audit logs and segments wherever they are: on this node, or on another one.
//!
//! Reads come from any replica, without a quorum. Must never: return a segment whose digest is
//! wrong.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{Blob, GroupId, NodeId, Runtime};
use longshore_model::audit::{ChainPart, SegmentId};
use longshore_raft::transport::{Lane, TransportRef};
use parking_lot::Mutex;

use super::calls::{AuditCall, AuditCallReply, Position};
use super::groups::AuditGroups;
use super::server::AuditServer;
use crate::wire;

/// Time limit for a reply that needs at most one segment.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the verification of a part of a log. The replica may have to catch up first.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// If a replica has not told its position after this long, the next one is asked too. A replica
/// that cannot catch up answers only after `CATCH_UP_TIMEOUT`, so two others can overtake it.
const ASK_NEXT_AFTER: Duration = Duration::from_millis(500);

/// Reads the audit logs of all groups, from whichever node has them. One per node.
pub(crate) struct AuditClient {
    pub(super) groups: Arc<dyn AuditGroups>,
    pub(super) server: Arc<AuditServer>,
    transport: TransportRef,
    /// For each group, the node that told the last position, and so has all events up to it.
    position_sources: Mutex<BTreeMap<GroupId, NodeId>>,
}

/// The result of a search for a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SegmentCopy {
    Found(Vec<u8>),
    /// All nodes of the fleet have answered, and none has a copy.
    Gone,
    /// A node that did not answer may have a copy.
    Unreachable,
}

/// The next events of a log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextEvents {
    /// A segment that contains them. It may begin with earlier ones.
    Segment(Blob),
    /// There is no copy of the events up to this one, or none can be reached.
    Missing { until: u64 },
    /// There are none.
    End,
}

impl AuditClient {
    pub(crate) fn new(
        groups: Arc<dyn AuditGroups>,
        server: Arc<AuditServer>,
        transport: TransportRef,
    ) -> Arc<Self> {
        Arc::new(Self { groups, server, transport, position_sources: Mutex::default() })
    }

    /// Asks a node, which may be this one. The error says why there is no answer.
    pub(super) async fn ask(&self, node: NodeId, call: AuditCall) -> Result<AuditCallReply, String> {
        if node == self.groups.me() {
            return Ok(self.server.answer(call).await);
        }
        if !self.groups.is_alive(node) {
            return Err("it cannot be reached".to_owned());
        }
        let timeout = if matches!(call, AuditCall::Check { .. }) { CHECK_TIMEOUT } else { REPLY_TIMEOUT };
        let sent =
            wire::send_until_answered(&self.transport, node, Lane::Bulk, wire::encode(&call), timeout).await;
        sent.map_err(|error| error.to_string()).and_then(|body| wire::decode_reply(&body))
    }

    /// Finds an undamaged copy of a segment. Asks the nodes with replicas of its group first.
    pub(super) async fn segment(&self, group: GroupId, id: SegmentId) -> SegmentCopy {
        let mut nodes = self.groups.holders(group);
        let mut others = self.groups.members();
        others.retain(|node| !nodes.contains(node));
        nodes.extend(others);
        let mut is_certain = true;
        for node in nodes {
            match self.ask(node, AuditCall::Segment(id)).await {
                Ok(AuditCallReply::Segment(bytes)) if *blake3::hash(&bytes).as_bytes() == id.0 => {
                    return SegmentCopy::Found(bytes);
                }
                Ok(AuditCallReply::Missing) => {}
                Ok(_) | Err(_) => is_certain = false,
            }
        }
        if is_certain { SegmentCopy::Gone } else { SegmentCopy::Unreachable }
    }

    /// The events after number `seq`, and the number of the event before that part of the log.
    pub(super) async fn after(&self, group: GroupId, seq: u64) -> Result<(u64, NextEvents), String> {
        let reply = self.ask_holders(group, AuditCall::After { group, seq }).await?;
        let AuditCallReply::After { start, part } = reply else { return Err(unexpected(group)) };
        let next = match part {
            ChainPart::Held(bytes) => NextEvents::Segment(bytes),
            ChainPart::Expired(head) => NextEvents::Missing { until: head.seq },
            ChainPart::End => NextEvents::End,
            ChainPart::Saved(segment) if segment.is_lost() => NextEvents::Missing { until: segment.end.seq },
            ChainPart::Saved(segment) => match self.segment(group, segment.id).await {
                SegmentCopy::Found(bytes) => NextEvents::Segment(bytes.into()),
                SegmentCopy::Gone => NextEvents::Missing { until: segment.end.seq },
                SegmentCopy::Unreachable => {
                    return Err(format!("no reachable node has the events up to {}", segment.end.seq));
                }
            },
        };
        Ok((start, next))
    }

    /// Where a group's log stands, according to the replica that answers first.
    ///
    /// A replica can be stuck although its node is alive, such as on a full disk. Its answer would
    /// hide all later events.
    pub(super) async fn position(&self, group: GroupId) -> Result<Position, String> {
        let ask = async |node| (node, self.ask(node, AuditCall::Position(group)).await);
        let mut unasked = self.groups.holders(group).into_iter();
        let mut pending = FuturesUnordered::new();
        let mut why = NO_REPLICA.to_owned();

        loop {
            pending.extend(unasked.next().map(&ask));
            let Ok(answered) = Runtime::timeout(ASK_NEXT_AFTER, pending.next()).await else { continue };
            let Some((node, reply)) = answered else { return Err(why) };
            match usable(node, reply) {
                Ok(AuditCallReply::Position(position)) => {
                    self.position_sources.lock().insert(group, node);
                    return Ok(position);
                }
                Ok(_) => return Err(unexpected(group)),
                Err(error) => why = error,
            }
        }
    }

    /// The answer of the first node with a replica that has one.
    async fn ask_holders(&self, group: GroupId, call: AuditCall) -> Result<AuditCallReply, String> {
        let position_source = self.position_sources.lock().get(&group).copied();
        let mut holders = self.groups.holders(group);
        holders.sort_by_key(|node| Some(*node) != position_source);

        let mut why = NO_REPLICA.to_owned();
        for node in holders {
            match usable(node, self.ask(node, call).await) {
                Ok(reply) => return Ok(reply),
                Err(error) => why = error,
            }
        }
        Err(why)
    }
}

const NO_REPLICA: &str = "no node has a replica of it";

/// Turns a node's reply into an error if another node should be asked.
fn usable(node: NodeId, reply: Result<AuditCallReply, String>) -> Result<AuditCallReply, String> {
    match reply {
        Ok(AuditCallReply::Missing) => Err(format!("the replica on {node} is not open")),
        Ok(AuditCallReply::Failed(error)) | Err(error) => Err(format!("{node}: {error}")),
        Ok(reply) => Ok(reply),
    }
}

fn unexpected(group: GroupId) -> String {
    format!("unexpected reply about group {group}: version mismatch or a bug")
}
