//! Serves the rows of the table.

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::routing::{MethodFilter, on};
use longshore_model::messages;

use super::Handler;
use super::fleet_access::ApiState;
use crate::errors::{ApiError, ErrorCode, Rejection};

const HINT: &str = "GET /v1/openapi.json lists all paths and methods";

pub(crate) fn routes(state: ApiState) -> Router {
    let table = crate::endpoints::all().fold(Router::new(), |router, endpoint| {
        let method = MethodFilter::try_from(endpoint.method.clone()).expect("axum knows the usual methods");
        let handler = match endpoint.handler {
            Handler::Generated(serve) => on(method, serve),
            Handler::Own(handler) => handler(method),
        };
        router.route(endpoint.path, handler)
    });
    table.fallback(no_such_path).method_not_allowed_fallback(no_such_method).with_state(state)
}

async fn no_such_path(request: Request) -> ApiError {
    ApiError::new(ErrorCode::NotFound, messages::api::no_such_path(request.uri().path())).hint(HINT)
}

async fn no_such_method(request: Request) -> Rejection {
    let message = format!("{} is not allowed on {}", request.method(), request.uri().path());
    Rejection::new(StatusCode::METHOD_NOT_ALLOWED, ApiError::new(ErrorCode::Invalid, message).hint(HINT))
}
