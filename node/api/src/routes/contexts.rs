//! Routes of build contexts: folders that clients send to this node as tars, for later builds.

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use futures_util::StreamExt;

use super::*;

/// Lists the build contexts on this node, and its limits.
#[utoipa::path(get, path = "/v1/contexts", tag = "operations", responses(
    (status = 200, body = ContextList), (status = "default", body = ApiError)))]
pub(crate) async fn list_contexts(api: FleetAccess) -> Result<Json<ContextList>, ApiError> {
    api.service.list_contexts().await.map(Json)
}

/// Returns a build context by digest, if this node has it.
///
/// The request counts as a use: the node keeps the context for another hour, and as long as an
/// unfinished build needs it.
#[utoipa::path(get, path = "/v1/contexts/{digest}", tag = "operations", params(("digest" = String, Path)), responses(
    (status = 200, body = ContextView), (status = "default", body = ApiError)))]
pub(crate) async fn find_context(
    api: FleetAccess,
    PathSegment(digest): PathSegment,
) -> Result<Json<ContextView>, ApiError> {
    api.service.find_context(digest).await.map(Json)
}

/// Sends a build context to this node, as a tar, for builds that are submitted to the same node.
///
/// The maximum size is `limits.build_context`. There is no time limit as long as data arrives. The
/// node keeps the context for an hour after its last use, and as long as an unfinished build needs
/// it. The error is `busy` if there is no space.
#[utoipa::path(post, path = "/v1/contexts", tag = "operations",
    request_body(content = Vec<u8>, content_type = "application/x-tar"), responses(
    (status = 201, body = ContextView), (status = "default", body = ApiError)))]
pub(crate) async fn take_context(
    api: FleetAccess,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<ContextView>), ApiError> {
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let incomplete = |error: axum::Error| {
        let message = format!("the build context is incomplete: {error}");
        ApiError::new(ErrorCode::Invalid, message).hint("nothing was stored; send it again")
    };
    let pieces = body.into_data_stream().map(move |piece| piece.map_err(incomplete));
    let view = api.service.take_context(announced, Box::pin(pieces)).await?;
    Ok((StatusCode::CREATED, Json(view)))
}
