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

/// The HTTP API under its path in release 0.1.0. New programs use `longshore_client::api`.
pub mod api {
    pub use longshore_api::{client, errors, listener, openapi, server, types};

    /// The fixed and the configurable limits of the server.
    pub mod limits {
        pub use longshore_api::config::ApiLimits;
        pub use longshore_api::limits::*;
    }

    /// The traits through which the server calls a node.
    pub mod service {
        use longshore_api::errors::ApiError;
        use longshore_api::listener::BoxFuture;
        pub use longshore_api::service::*;

        /// What their methods return.
        pub type ApiFuture<'a, T> = BoxFuture<'a, Result<T, ApiError>>;
    }
}
