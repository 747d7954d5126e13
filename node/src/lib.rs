//! One Longshore node: what it does with its engine and with other nodes, and its side of the API.
//!
//! Imports: storage <- raft <- model <- node. Code reaches the outside world only through
//! [`ports`].

pub mod docker;
pub mod logging;
pub mod node;
pub mod ports;
mod stored;
pub mod system;
mod traces;
mod usage;
mod wire;

mod audit;
mod builds;
mod cache;
mod confinement;
mod core;
mod counters;
mod credentials;
mod engines;
mod gateway;
mod history;
mod hosting;
mod images;
mod inventory;
mod leases;
mod lineage;
mod load;
mod membership;
mod metrics;
mod node_store;
mod observed_replica;
mod operations;
mod packing;
mod points;
mod policy;
mod projects;
mod recovery;
mod ring;
mod scaling;
mod service;
mod validation;

#[cfg(test)]
#[path = "../../tests/src/recorded.rs"]
mod recorded;

pub use node_store::{NodeStoreError, Owner, owner_of};
