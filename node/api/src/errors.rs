//! The errors of the API, and their HTTP statuses.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Kind of an error, with its HTTP status and the exit code of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// The request is invalid; do not retry it unchanged. HTTP 400, exit 2.
    Invalid,
    /// The named object does not exist. HTTP 404, exit 1.
    NotFound,
    /// The request conflicts with the current state, for example because a name is taken or the
    /// quorum would be lost. HTTP 409, exit 1.
    Conflict,
    /// The caller may not do this. HTTP 403, exit 3.
    Denied,
    /// The fleet has no quorum. Nothing was changed; retry later. HTTP 503, exit 4.
    NoQuorum,
    /// The change may or may not be applied, but at most once. Check the state before you retry, or
    /// retry with the same idempotency key. HTTP 504, exit 1.
    OutcomeUnknown,
    /// A limit was reached. Nothing was changed; retry later. HTTP 429, exit 1.
    Busy,
    /// The request's body exceeds a limit. HTTP 413, exit 2.
    TooLarge,
    /// An unexpected error in the node. HTTP 500, exit 1.
    Internal,
    /// The token or certificate is not valid, or the request needs one. HTTP 401, exit 3.
    Unauthenticated,
}

/// The body of every error reply.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub code: ErrorCode,
    /// What failed and why, in one sentence.
    pub message: String,
    /// What to do about it, if known.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub hint: Option<String>,
    /// If the condition of a write failed: the key's current version. Absent if the key does not
    /// exist.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub current_version: Option<u64>,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None, current_version: None }
    }
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

/// The last line of a watch that ended with an error.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct WatchEnd {
    pub error: ApiError,
}

/// The HTTP status of an error code.
pub fn http_status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::Invalid => StatusCode::BAD_REQUEST,
        ErrorCode::NotFound => StatusCode::NOT_FOUND,
        ErrorCode::Conflict => StatusCode::CONFLICT,
        ErrorCode::Denied => StatusCode::FORBIDDEN,
        ErrorCode::NoQuorum => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        ErrorCode::Busy => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        Rejection::from(self).into_response()
    }
}

/// The refusal of a request before it reaches the service. It can have a more exact status than its
/// error code (405, 415).
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) status: StatusCode,
    pub(crate) error: ApiError,
}

impl Rejection {
    pub(crate) fn new(status: StatusCode, error: ApiError) -> Self {
        Self { status, error }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        ApiError::new(ErrorCode::Invalid, message).into()
    }
}

impl From<ApiError> for Rejection {
    fn from(error: ApiError) -> Self {
        Self { status: http_status(error.code), error }
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let mut response = (self.status, Json(self.error)).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
