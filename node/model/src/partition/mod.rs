//! The state machine of a group that holds partitions: keys, and the operations of sessions.
//!
//! Invariants: deterministic; a bad command returns an error and never panics; a command with an
//! outdated epoch, or for a partition that the group does not hold, changes nothing. Must never:
//! know where its replicas are.

pub mod audited;
mod catalog;
mod command;
mod events;
mod images;
mod keys;
mod limits;
pub mod machine;
pub mod projects;
mod query;
mod rehearsed;
mod split;
mod switches;

#[cfg(test)]
mod events_tests;
#[cfg(test)]
mod machine_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod recorded_tests;

pub use self::catalog::CatalogEntry;
pub use command::{Command, EngineRequest, Envelope, KeyBatch, PartitionCommand, Reply, SessionOpening};
pub use limits::{SESSION_OPEN_MS, SESSION_RENEWED_MS};
pub use longshore_core::ring::{PartitionId, PartitionRange, partition_of};
pub use machine::{PartitionState, PartitionStatus, WorkVersion};
pub use query::{Answer, KEPT_PAGE_BYTES, Query, Read, VERDICTS_MAX};
