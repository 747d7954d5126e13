//! The HTTP API with its server and client, and what else nodes and the command line share: the
//! configuration, the options of containers, the dashboard and the validation.
//!
//! The server owns everything between a byte stream and a call of [`service::FleetService`]. It
//! identifies the client, asks the [`service::Gate`], checks the form of the request, and encodes
//! the result. Must never: decide anything about the fleet.

pub mod client;
pub mod command;
pub mod config;
mod connector;
pub mod dashboard_pass;
mod endpoints;
pub mod errors;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod http_client;
pub mod identity;
pub mod limits;
pub mod listener;
mod middleware;
pub mod mirror_words;
pub mod overview;
pub mod run_options;
pub mod schedule;
pub mod server;
#[cfg(test)]
mod server_tests;
pub mod service;
pub mod snapshot;
pub mod timer;
mod tls;
pub mod uri;
pub mod validation;
pub mod what_if;

pub use endpoints::table::openapi;
pub use endpoints::types;
