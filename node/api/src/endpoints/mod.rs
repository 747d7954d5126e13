//! The endpoints of the API, in a folder for each subject: its types, its declarations, and the few
//! handlers and client methods that are written by hand.
//!
//! To add an endpoint, declare it in its subject's [`endpoints!`](table::endpoints). Use one of its
//! traits: a new trait would break all implementations of `FleetService`. Clippy then asks for the
//! method in the node.

mod ingress;
mod notifications;
mod offsite;
pub(crate) mod table;

// Outside the macro, where rustfmt finds them.
mod access;
mod audit;
mod containers;
mod health;
mod images;
mod keys;
mod nodes;
mod operations;
mod points;
mod policy;
mod projects;
mod ring;
mod rotation;
mod scaling;
mod validation;
mod what_if;

pub use audit::AuditExport;
pub use keys::KeyConnection;

macro_rules! subjects {
    ($($subject:ident),*) => {
        pub(crate) fn all() -> impl Iterator<Item = &'static table::Endpoint> {
            [$($subject::ENDPOINTS),*].into_iter().flatten()
        }

        /// JSON types of the HTTP API, version 1. Fields that end with `at_ms` are milliseconds
        /// since the Unix epoch, by the clock of the node that answers.
        pub mod types {
            pub use crate::errors::{ApiError, ErrorCode, WatchEnd};
            $(pub use super::$subject::types::*;)*
        }

        pub(crate) mod services {
            $(pub use super::$subject::services::*;)*

            /// A node as its clients see it. Reads are linearizable unless the doc says otherwise.
            pub trait FleetService: $(super::$subject::AllServices +)* {}

            impl<T: $(super::$subject::AllServices +)*> FleetService for T {}
        }
    };
}

subjects! {
    access, audit, containers, health, images, ingress, keys, nodes, notifications, offsite, operations, points, policy,
    projects, ring, rotation, scaling, validation, what_if
}

/// What declarations, handlers and client methods need.
mod prelude {
    pub(super) use std::time::Duration;

    pub(super) use axum::Json;
    pub(super) use axum::body::{Body, Bytes};
    pub(super) use axum::http::{HeaderMap, Method, StatusCode, header};
    pub(super) use axum::response::{IntoResponse, Response};

    pub(super) use super::table::extract::{JsonBody, PathSegment, QueryPairs, QueryString};
    pub(super) use super::table::fleet_access::FleetAccess;
    pub(super) use super::table::needs::*;
    pub(super) use super::table::output::ApiStream;
    pub(super) use super::table::{self, BodyKind, Endpoint, endpoints, input, output};
    pub(super) use super::types::*;
    pub(super) use crate::errors::Rejection;
    pub(super) use crate::http_client::{Client, ClientError, Download, Watch, body};
    pub(super) use crate::uri::encode;
}
