//! The interfaces of a node: the HTTP API with its types and Rust client, the command line, and the
//! configuration.
//!
//! Does not depend on consensus, storage or Docker. The Rust client is [`api::client::Client`];
//! `examples/greet.rs` shows how to use it.

pub mod api;
pub mod cli;
pub mod config;
pub mod overview;
pub mod run_options;
pub mod validation;
