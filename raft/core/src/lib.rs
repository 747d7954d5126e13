//! Code shared by nodes and clients: ids, the pure rules of a fleet, and the runtime.
//!
//! The rules (members, voters, the ring, the failure detector, tokens) use no clock, no
//! randomness and no I/O; only [`runtime`] provides these. [`machine`] defines what a Raft group
//! can replicate. Consensus is in `longshore-raft`, so that clients depend on neither consensus
//! nor a transport.

pub mod access_token;
pub mod backoff;
pub mod blob;
pub mod cow_box;
pub mod decoding;
pub mod detector;
pub mod format;
pub mod ids;
pub mod lineage;
pub mod machine;
pub mod measure;
pub mod membership;
pub mod neighbours;
mod overload;
pub mod ring;
pub mod rumours;
pub mod runtime;
pub mod token;
pub mod voters;

pub use blob::Blob;
pub use cow_box::CowBox;
pub use format::FormatLevel;
pub use ids::{ClientId, FleetId, GroupId, NodeId, ReplicaId};
pub use lineage::DataVersion;
pub use longshore_mutant::mutant;
pub use runtime::{Instant, Runtime};

#[cfg(test)]
#[path = "../../../tests/src/recorded.rs"]
mod recorded;
