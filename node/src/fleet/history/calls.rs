//! Messages to query the history of another node.

use bincode::{Decode, Encode};
use longshore_model::operations::{Operation, OperationFilter, OperationId};

use super::events::Event;
use super::records::{HistoryKey, Page};
use crate::wire::{Kind, Message};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum HistoryCall {
    /// Reads a page of the operations that match `listing`, older than `before`. The filter's own
    /// `before` is ignored.
    Page {
        listing: OperationFilter,
        before: Option<HistoryKey>,
    },
    Find(OperationId),
    /// Reads the newest events that are not older than this. Nodes of 0.5.0 refuse it.
    Events {
        age_ms: u64,
        limit: u32,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum HistoryReply {
    Page(Page),
    Found(Option<Box<Operation>>),
    /// Why the node cannot answer. The text is for logs.
    Unavailable(String),
    /// Oldest first.
    Events {
        /// The time of the replying node.
        now_unix_ms: u64,
        events: Vec<Event>,
    },
}

impl Message for HistoryCall {
    const KIND: Kind = Kind::History;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn calls_and_replies_round_trip() {
        let id: OperationId = "op-1-2-3".parse().unwrap();
        let listing = OperationFilter { kind: Some("pull".into()), limit: 5, ..OperationFilter::default() };
        for call in [
            HistoryCall::Page { listing, before: Some(HistoryKey { unix_ms: 7, id }) },
            HistoryCall::Find(id),
            HistoryCall::Events { age_ms: 7, limit: 8 },
        ] {
            wire::tests::survives(&call);
        }
        for reply in [
            HistoryReply::Page(Page::default()),
            HistoryReply::Unavailable("why".into()),
            HistoryReply::Events { now_unix_ms: 7, events: vec![Event::new(8, "what")] },
        ] {
            wire::tests::reply_survives(&reply);
        }
    }
}
