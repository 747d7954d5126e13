//! One Longshore node: what it does with its engine and with other nodes, and its side of the API.
//!
//! Code reaches the outside world only through [`ports`]. `docs/design/overview.md` has the order
//! in which the modules may import each other.

pub mod logging;
pub mod node;
pub mod ports;
pub mod system;

mod cache;
mod containers;
mod core;
mod fleet;
mod gateway;
mod host;
mod metrics;
mod offsite;
mod points;
mod projects;
mod scaling;
mod service;
mod telemetry;
mod wire;

#[cfg(test)]
#[path = "../../tests/src/recorded.rs"]
mod recorded;

pub use longshore_docker as docker;

pub use self::core::node_store::{NodeStoreError, Owner, owner_of};
