//! Route that saves a snapshot.

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};

use super::*;

/// Returns the state of the fleet as an unencrypted tar that contains its secret keys.
///
/// The tar is complete only if its last file is `digests.json`. The method is POST, because
/// read-only listeners must not serve it.
#[utoipa::path(post, path = "/v1/snapshot", tag = "fleet", params(
    ("stale" = Option<bool>, Query, description = "Read local copies, which may be outdated; for a fleet without a quorum"),
    ("without_keys" = Option<bool>, Query, description = "Omit secret keys and passwords; the snapshot cannot be restored")),
    responses(
    (status = 200, body = Vec<u8>, content_type = "application/x-tar"), (status = "default", body = ApiError)))]
pub(crate) async fn save_snapshot(
    api: FleetAccess,
    QueryString(query): QueryString<SnapshotQuery>,
) -> Result<Response, ApiError> {
    let pieces = api.service.save_snapshot(query).await?;
    Ok(([(header::CONTENT_TYPE, "application/x-tar")], Body::from_stream(pieces)).into_response())
}
