//! Access to the engines of all nodes, and the reconciliation of the containers that the fleet
//! created.
//!
//! [`EngineRpcServer`] serves calls to this node's engine, [`Engines`] sends calls to any node's,
//! and [`ContainerReconciler`] makes the containers of this engine match the replicated state.
//!
//! Must never: create a container (only an operation does, under its lease), or touch a container
//! that the fleet did not create, unless a person named it.

mod calls;
mod container_reconciler;
mod conversations;
mod expected_containers;
mod fleet;
mod forwarding;
mod lifecycle;
#[cfg(test)]
mod recorded_tests;
mod restarts;
mod rpc_server;
mod streams;

pub(crate) use calls::{
    CallError, CallErrorKind, ContainerUsage, EngineCall, EngineReply, Listing, OutputPiece, Staleness,
    StreamEnd,
};
pub(crate) use container_reconciler::{ContainerReconciler, VERDICT_TIMEOUT};
pub(crate) use expected_containers::{EXPECTED_INTERVAL, ExpectedContainers, Reserved};
pub(crate) use fleet::{EngineStream, Engines, StreamInput};
pub(crate) use lifecycle::{Lifecycle, hooks_label};
pub(crate) use rpc_server::EngineRpcServer;
