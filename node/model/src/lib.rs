//! Pure domain model: image references, containers, operations, keys, and the replicated state
//! machines of the control group and of the groups that hold partitions.
//!
//! Must never: read a clock, draw random numbers, do I/O, or iterate a map in random order.
//! Replicas would diverge. Time comes in as an argument: log time.

pub mod access;
pub mod added;
pub mod audit;
pub mod authorization;
pub mod blocks;
pub mod build;
pub mod codec;
pub mod comeback;
pub mod container;
pub mod control;
pub mod copies;
pub mod elsewhere;
pub mod image;
pub mod ingress;
pub mod keys;
pub mod layers;
pub mod messages;
pub mod offsite;
pub mod operations;
pub mod partition;
pub mod policy;
pub mod projects;
pub mod rehearsal;
pub mod scaling;
pub mod sessions;
mod sizes;
pub mod whole;

#[cfg(test)]
#[path = "../../../tests/src/recorded.rs"]
mod recorded;
