//! Checks requests of Docker's own clients, so that `docker` and `docker compose` need the same
//! permissions as `longshore op`.
//!
//! ```text
//! method and URI -> Request::parse -> Request: permission, object, rebuilt URI
//! body           -> Body::decode   -> Body -> confine::check -> References -> Body::encode
//! ```
//!
//! These checks are pure. `EngineLink` then asks the engine about the [`References`], because they
//! depend on its state, and forwards the request. The module `gateway` of this crate serves the
//! sockets and knows the users.
//!
//! Must never: pass on bytes that the client sent, except streams.

mod archive;
mod body;
mod confine;
mod error;
mod existing;
mod forward;
mod hidden;
mod images;
mod json;
mod link;
mod lookup;
mod mounts;
mod networks;
mod piped;
mod query;
#[cfg(test)]
mod recorded;
mod redact;
mod request;
mod routes;
mod services;

pub use body::{BODY_BYTES_MAX, Body, BodyType};
pub use confine::{HostPaths, References, check, check_run};
pub use error::Refusal;
pub use existing::{check_container, check_volume};
pub use forward::{Outgoing, client_reply, engine_request, raw_reply};
pub use hidden::hide_label;
pub use images::{ImageUse, check_new_tags};
pub use link::{EngineLink, Pieces, RawLink};
pub use lookup::{FoundContainer, OWNER_LABEL};
pub use redact::Redactor;
pub use request::{ApiVersion, Request};
pub use routes::{ObjectKind, Payload, ROUTES, Reply, Route};
pub use services::{KeyRefusal, check_service};
