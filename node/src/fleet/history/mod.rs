//! The history of operations. It keeps the results of operations longer than their Raft groups do.
//! Each node also keeps the events that it noted, for a day; nothing else has these.
//!
//! Every node records ended operations of the groups of which it has a replica, in its own tables.
//! Any node can query them for operations that the groups have dropped. Recording is
//! level-triggered: it compares the replicas with the records. So a lost table is rebuilt as far as
//! the replicas still have the operations.
//!
//! Must never: be queried for what a group still has, or delay a group.

mod calls;
mod client;
mod events;
#[cfg(test)]
mod recorded_tests;
mod recorder;
mod records;
#[cfg(test)]
mod tests;

pub(crate) use client::{HistoryClient, merged, reaches_beyond};
pub(crate) use events::{Event, REPLY_MAX as EVENTS_REPLY_MAX};
pub(crate) use recorder::History;
