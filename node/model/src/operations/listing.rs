//! Listings of operations, in pages.

use bincode::{Decode, Encode};

use super::id::{OperationId, SessionId};
use super::record::{Operation, OperationState};
use super::table::Operations;

/// Most images and parts in a page of a listing. The first operation of a page may exceed it.
pub const PAGE_PARTS_MAX: usize = 1_024;

/// Selects operations for a listing, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OperationFilter {
    /// Only operations of this session.
    pub session: Option<SessionId>,
    /// Only unfinished operations.
    pub active: bool,
    /// Only operations of this kind; see [`OperationKind::name`]. `None`: all but probes.
    pub kind: Option<String>,
    /// Only operations in this state.
    pub state: Option<OperationState>,
    /// Only operations submitted since then, by the wall clock of the node that received each.
    pub since_unix_ms: u64,
    pub limit: u32,
    /// Only operations before this one: the last of the previous page.
    pub before: Option<OperationId>,
}

impl OperationFilter {
    /// Whether an operation matches. Ignores the page limits `limit` and `before`.
    pub fn wants(&self, operation: &Operation) -> bool {
        let Self { session, active, kind, state, since_unix_ms, limit: _, before: _ } = self;
        session.as_ref().is_none_or(|session| operation.session == *session)
            && (!active || operation.ended.is_none())
            && operation.submitted_unix_ms >= *since_unix_ms
            && kind.as_ref().map_or(!operation.is_probe(), |kind| operation.kind.name() == kind)
            && state.is_none_or(|state| operation.state() == state)
    }
}

/// A page of operations, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OperationPage {
    pub operations: Vec<Operation>,
    /// More matching operations follow.
    pub more: bool,
    /// The latest operation at the time of the read, matching or not. Operations after it in the
    /// log were submitted later.
    pub last: Option<OperationId>,
}

impl Operations {
    /// A page of at most `limit` operations and [`PAGE_PARTS_MAX`] images and parts. The first
    /// operation may exceed the latter.
    pub fn list(&self, filter: &OperationFilter) -> OperationPage {
        let is_older = |id| filter.before.is_none_or(|before| id < before);
        let wanted = self.records.values().rev().filter(|o| is_older(o.id) && filter.wants(o));
        let last = self.records.last_key_value().map(|(id, _)| *id);
        let (mut operations, mut parts) = (Vec::new(), 0);
        for operation in wanted.take(filter.limit as usize) {
            parts += operation.kind.images().len() + operation.size();
            if parts > PAGE_PARTS_MAX && !operations.is_empty() {
                return OperationPage { operations, more: true, last };
            }
            operations.push(operation.clone());
        }
        OperationPage { operations, more: false, last }
    }
}
