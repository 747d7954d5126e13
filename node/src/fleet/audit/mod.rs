//! The audit log on this node.
//!
//! Each group has a chain of events in its replicated state; see [`longshore_model::audit`].
//!
//! - [`reporter`] records events that no other command contains.
//! - [`saver`] saves closed segments, so that they can leave the states.
//! - [`server`] and [`client`] read logs and segments on any node.
//! - [`listing`], [`following`] and [`verification`] read the logs of all groups.
//!
//! Must never: let a failure to record a refusal turn into a permission.

mod calls;
mod client;
mod filter;
mod following;
mod groups;
mod listing;
mod passes;
#[cfg(test)]
mod recorded_tests;
mod reporter;
mod saver;
mod segments;
mod server;
#[cfg(test)]
mod tests;
mod verification;

pub(crate) use client::AuditClient;
pub(crate) use filter::EventFilter;
pub(crate) use following::{Batch, Follower, Start};
pub(crate) use groups::FleetGroups;
pub(crate) use listing::EventPage;
pub(crate) use reporter::AuditReporter;
pub(crate) use saver::Saver;
pub(crate) use server::AuditServer;
pub(crate) use verification::{AuditFault, Verification};
