//! Tests of groups with several replicas, which run in one process over the in-memory transport.
//! Most tests use virtual time.

mod common;
mod compaction;
mod exactly_once;
mod failover;
mod gossip;
mod members;
mod power;
mod quiescence;
mod quiescence_faults;
mod quiescence_random;
mod reads;
mod remote;
mod restart;
mod snapshots;
mod spare;
mod storm;
mod traffic;
mod transfer;
mod watching;
