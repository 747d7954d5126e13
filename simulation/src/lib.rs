//! Deterministic simulation of a whole fleet. It runs production code from `Node::run` down, in one
//! thread and in virtual time.
//!
//! ```text
//! seed, profile -> plan (fault schedule) -> simulate: hosts run `Node::run` on simulated ports
//!                                             |-> trace (hashed: same seed, same hash)
//!                                             |-> observations -> checkers -> verdict
//! ```
//!
//! No other crate depends on this one.
//! Must never: use the machine's clock, randomness or sockets within a run.

pub mod batch;
pub mod capsule;
pub mod checkers;
pub mod cli;
pub mod disk;
pub mod engine;
pub mod mirror;
pub mod mutants;
pub mod network;
pub mod observation;
pub mod plan;
pub mod random;
pub mod recorder;
pub mod request;
pub mod result;
pub mod runtime;
pub mod simulate;
pub mod story;
pub mod trace;
pub mod users;
pub mod workload;
pub mod world;
