//! Raft groups, built on openraft. No other module names openraft.
//!
//! A [`group::Group`] is one replica of a typed
//! [`StateMachine`](longshore_core::machine::StateMachine). It keeps its log in a `LogStore` and
//! its snapshot in [`snapshots::Snapshots`], and reaches its peers through the transport. Each node
//! has one [`router::Router`], which delivers incoming messages to the replicas, and one
//! [`monitor::Monitor`], which detects failed peers.
//!
//! The functions behind the typed handles return boxed futures. Rust compiles a future where it is
//! awaited, so unboxed ones would compile consensus again in every crate that uses it.

pub(crate) mod codec;
pub mod compaction;
pub mod config;
mod estimate;
pub mod formats;
mod gossip;
pub mod group;
pub mod inspect_log;
pub mod inspect_wire;
pub mod measures;
pub mod monitor;
pub mod remote;
pub mod restart;
pub mod router;
pub mod snapshots;

mod acknowledged;
mod ballots;
mod changes;
mod client;
mod clients;
mod confirm;
mod core;
mod election;
mod inbox;
mod introductions;
mod laggards;
mod link;
mod log;
mod membership;
mod network;
mod news;
mod openraft_runtime;
mod pipeline;
mod promises;
mod proposer;
mod queue;
mod quiesce;
mod quiesce_leader;
mod reads;
mod route;
mod session;
mod snapshot_transfer;
mod spare;
mod state;
#[cfg(test)]
mod storage_tests;
mod succession;
mod transfer;
mod types;
mod wake;
mod watch;
mod wire;
