//! Layers that each request passes before its handler. From the outermost: observation (request id,
//! span, latency), guards (access, number of requests), admission by the gate, and the body (limits
//! of size and time, and completion without the client).

mod admission;
mod body;
mod failures;
mod guards;
mod observe;

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn_with_state;
use tokio::sync::Semaphore;

use admission::Admission;

use crate::config::ApiLimits;
use crate::service::Gate;

/// What a listener serves, which depends on who can reach it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Everything that the gate allows.
    Full,
    /// Only reads, and only if the `Host` header names this host. Otherwise a web page could reach
    /// the API through its own domain name that resolves to this host (DNS rebinding). `bound` is
    /// the address of the listener.
    ReadOnly { bound: IpAddr },
}

/// State of the middleware of one listener.
#[derive(Debug)]
struct MiddlewareState {
    access: Access,
    limits: ApiLimits,
    requests: Arc<Semaphore>,
}

pub(crate) fn wrap(routes: Router, gate: Arc<dyn Gate>, access: Access, limits: ApiLimits) -> Router {
    let requests = Arc::new(Semaphore::new(limits.requests_max));
    let state = Arc::new(MiddlewareState { access, limits, requests });
    let guarded = routes
        .layer(from_fn_with_state(state.clone(), body::read_whole_body))
        .layer(from_fn_with_state(Arc::new(Admission::new(gate)), admission::admit))
        .layer(from_fn_with_state(state.clone(), guards::limit_requests))
        .layer(from_fn_with_state(state, guards::check_access));
    observed(guarded)
}

/// Adds request ids, spans and log lines, but no guards.
pub(crate) fn observed(routes: Router) -> Router {
    routes.layer(from_fn_with_state(observe::RequestIds::new(), observe::observe))
}
