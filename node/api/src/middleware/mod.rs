//! Steps that each request passes before its handler. From the outermost: observation (request id,
//! span, latency), guards (access, number of requests), admission by the gate, and the body (limits
//! of size and time, and completion without the client).

mod admission;
mod body;
mod failures;
mod guards;
mod observe;
mod passes;

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tokio::sync::Semaphore;

use admission::Admission;
use observe::{RequestIds, observe};

use crate::config::ApiLimits;
use crate::service::Gate;

/// What a listener serves, which depends on who can reach it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Everything that the gate allows.
    Full,
    /// Only reads and what a login of the dashboard allows, and only if the `Host` header names
    /// this host. Otherwise a web page could reach the API through its own domain name that
    /// resolves to this host (DNS rebinding). `bound` is the address of the listener.
    ReadOnly { bound: IpAddr },
}

/// State of the middleware of one listener.
struct MiddlewareState {
    access: Access,
    limits: ApiLimits,
    requests: Semaphore,
    admission: Admission,
    ids: RequestIds,
}

/// All steps share one layer, since each layer copies those below it for every request.
pub(crate) fn wrap(routes: Router, gate: Arc<dyn Gate>, access: Access, limits: ApiLimits) -> Router {
    let (requests, admission) = (Semaphore::new(limits.requests_max), Admission::new(gate));
    let state = MiddlewareState { access, limits, requests, admission, ids: RequestIds::new() };
    routes.layer(from_fn_with_state(Arc::new(state), serve))
}

async fn serve(State(state): State<Arc<MiddlewareState>>, request: Request, next: Next) -> Response {
    observe(&state.ids, request, |request| guarded(&state, request, next)).await
}

async fn guarded(state: &MiddlewareState, request: Request, next: Next) -> Response {
    let allowed = guards::check_access(state.access, &request);
    match allowed.and_then(|()| guards::take_permit(state, &request)) {
        Ok(_permit) => {
            admission::admit(&state.admission, request, |it| body::read_whole_body(state, it, next)).await
        }
        Err(error) => error.into_response(),
    }
}

/// Adds request ids, spans and log lines, but no guards.
pub(crate) fn observed(routes: Router) -> Router {
    let ids = Arc::new(RequestIds::new());
    routes.layer(from_fn(move |request: Request, next: Next| {
        let ids = Arc::clone(&ids);
        async move { observe(&ids, request, |it| next.run(it)).await }
    }))
}
