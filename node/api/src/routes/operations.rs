//! Routes of operations: submission, listing, watching, cancellation and retry.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;

use super::*;

/// Lists operations, newest first.
#[utoipa::path(get, path = "/v1/operations", tag = "operations", params(
    ("limit" = Option<u32>, Query, description = "Maximum number of operations; default 100, at most 1000"),
    ("active" = Option<bool>, Query, description = "Only unfinished operations"),
    ("session" = Option<String>, Query, description = "Only operations of this session"),
    ("kind" = Option<String>, Query, description = "Only operations of this kind, such as pull"),
    ("state" = Option<OperationState>, Query, description = "Only operations in this state"),
    ("since_ms" = Option<u64>, Query, description = "Only operations submitted at or after this time, in ms since the Unix epoch")),
    responses(
    (status = 200, body = Vec<OperationView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_operations(
    api: FleetAccess,
    QueryString(query): QueryString<OperationQuery>,
) -> Result<Json<Vec<OperationView>>, ApiError> {
    api.service.list_operations(query).await.map(Json)
}

/// Submits an operation.
///
/// Replies when the operation is recorded, before its work is done.
#[utoipa::path(post, path = "/v1/operations", tag = "operations", request_body = OperationRequest, params(
    ("Idempotency-Key" = Option<String>, Header, description = "A repeated request with the same key, in the same session, returns the first operation, on every node")),
    responses((status = 202, body = OperationView), (status = "default", body = ApiError)))]
pub(crate) async fn submit_operation(
    api: FleetAccess,
    headers: HeaderMap,
    JsonBody(request): JsonBody<OperationRequest>,
) -> Result<(StatusCode, Json<OperationView>), Rejection> {
    let key = idempotency_key(&headers)?;
    let view = api.service.submit_operation(request, key).await?;
    Ok((StatusCode::ACCEPTED, Json(view)))
}

/// Returns an operation.
#[utoipa::path(get, path = "/v1/operations/{id}", tag = "operations", params(("id" = String, Path)), responses(
    (status = 200, body = OperationView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_operation(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<OperationView>, ApiError> {
    api.service.inspect_operation(id).await.map(Json)
}

/// Streams the operation, now and after every change until it ends, as one JSON value per line.
///
/// If the watch fails, the last line is `{"error": ...}`. If the stream ends without an error
/// before the operation does, the node is stopping: watch again.
#[utoipa::path(get, path = "/v1/operations/{id}/watch", tag = "operations", params(("id" = String, Path)), responses(
    (status = 200, body = OperationView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn watch_operation(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Response, ApiError> {
    let views = api.service.watch_operation(id).await?;
    Ok(watch_response(views, &api.shutdown))
}

/// Cancels all unfinished sub-operations.
///
/// Running ones stop within about a second; the results of finished ones remain. Cancelling again
/// changes nothing.
#[utoipa::path(post, path = "/v1/operations/{id}/cancel", tag = "operations", params(("id" = String, Path)), responses(
    (status = 200, body = OperationView), (status = "default", body = ApiError)))]
pub(crate) async fn cancel_operation(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<OperationView>, ApiError> {
    api.service.cancel_operation(id).await.map(Json)
}

/// Retries the failed and cancelled sub-operations of an operation that has ended: submits them as
/// a new operation, on the same nodes and in the same session.
#[utoipa::path(post, path = "/v1/operations/{id}/retry", tag = "operations", params(("id" = String, Path),
    ("Idempotency-Key" = Option<String>, Header, description = "A repeated request with the same key returns the first operation, on every node")),
    responses((status = 202, body = OperationView), (status = "default", body = ApiError)))]
pub(crate) async fn retry_operation(
    api: FleetAccess,
    headers: HeaderMap,
    PathSegment(id): PathSegment,
) -> Result<(StatusCode, Json<OperationView>), Rejection> {
    let key = idempotency_key(&headers)?;
    let view = api.service.retry_operation(id, key).await?;
    Ok((StatusCode::ACCEPTED, Json(view)))
}
