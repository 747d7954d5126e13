//! The command line, and the Rust client of the HTTP API.
//!
//! Does not depend on consensus, storage or Docker. The client is [`api::client::Client`];
//! `examples/greet.rs` shows how to use it.

pub mod cli;

pub use longshore_api::{config, overview, run_options, validation};

/// The HTTP API: its types, the service behind it, the server and the client.
pub mod api {
    pub use longshore_api::{
        client, errors, identity, limits, listener, openapi, server, service, snapshot, timer, types,
    };
}
