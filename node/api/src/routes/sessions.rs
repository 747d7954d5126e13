//! Routes of sessions, their jobs, and recovery points.

use axum::Json;

use super::*;

/// Lists the sessions that have a record, or kept runs with named volumes.
#[utoipa::path(get, path = "/v1/sessions", tag = "points", responses(
    (status = 200, body = Vec<SessionView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_sessions(api: FleetAccess) -> Result<Json<Vec<SessionView>>, ApiError> {
    api.service.list_sessions().await.map(Json)
}

/// Returns a session, with its last jobs.
#[utoipa::path(get, path = "/v1/sessions/{session}", tag = "points", params(("session" = String, Path)),
    responses((status = 200, body = SessionView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_session(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<SessionView>, ApiError> {
    api.service.inspect_session(name).await.map(Json)
}

/// Creates or changes a session.
///
/// A schedule or quota that the session has is changed only with the permission `admin`.
#[utoipa::path(patch, path = "/v1/sessions/{session}", tag = "points", params(("session" = String, Path)),
    request_body = SessionEdit, responses(
    (status = 200, body = SessionView), (status = "default", body = ApiError)))]
pub(crate) async fn edit_session(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    JsonBody(edit): JsonBody<SessionEdit>,
) -> Result<Json<SessionView>, ApiError> {
    api.service.edit_session(name, edit).await.map(Json)
}

/// Removes the record of a session. Its runs and volumes stay.
#[utoipa::path(delete, path = "/v1/sessions/{session}", tag = "points",
    params(("session" = String, Path), SessionRemoval),
    responses((status = 200, body = SessionView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_session(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    QueryString(query): QueryString<SessionRemoval>,
) -> Result<Json<SessionView>, ApiError> {
    api.service.remove_session(name, query.force).await.map(Json)
}

/// Returns the state of a session.
#[utoipa::path(get, path = "/v1/sessions/{session}/state", tag = "points", params(("session" = String, Path)),
    responses((status = 200, body = SessionState), (status = "default", body = ApiError)))]
pub(crate) async fn session_state(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<SessionState>, ApiError> {
    api.service.session_state(name).await.map(Json)
}

/// Lists the recovery points of a session, oldest first.
#[utoipa::path(get, path = "/v1/sessions/{session}/points", tag = "points", params(("session" = String, Path)),
    responses((status = 200, body = Vec<PointView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_points(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<Vec<PointView>>, ApiError> {
    api.service.list_points(name).await.map(Json)
}

/// Begins a job: a point, a restore, a test, a move, a failover or an undo.
///
/// All but a point with a pause need the permission `admin`. The error is `busy` while the session
/// has another job. The session shows how the job goes on.
#[utoipa::path(post, path = "/v1/sessions/{session}/job", tag = "points", params(("session" = String, Path)),
    request_body = JobSubmission, responses(
    (status = 200, body = JobPlan), (status = "default", body = ApiError)))]
pub(crate) async fn begin_job(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    JsonBody(submission): JsonBody<JobSubmission>,
) -> Result<Json<JobPlan>, ApiError> {
    api.service.begin_job(name, submission).await.map(Json)
}

/// Ends the job of a session where it is.
#[utoipa::path(delete, path = "/v1/sessions/{session}/job", tag = "points", params(("session" = String, Path)),
    responses((status = 200, body = SessionView), (status = "default", body = ApiError)))]
pub(crate) async fn cancel_job(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<SessionView>, ApiError> {
    api.service.cancel_job(name).await.map(Json)
}

/// Returns a recovery point.
#[utoipa::path(get, path = "/v1/points/{id}", tag = "points", params(("id" = String, Path)),
    responses((status = 200, body = PointView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<PointView>, ApiError> {
    api.service.inspect_point(id).await.map(Json)
}

/// Pins or unpins a recovery point.
#[utoipa::path(patch, path = "/v1/points/{id}", tag = "points", params(("id" = String, Path)),
    request_body = PointEdit, responses(
    (status = 200, body = PointView), (status = "default", body = ApiError)))]
pub(crate) async fn edit_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    JsonBody(edit): JsonBody<PointEdit>,
) -> Result<Json<PointView>, ApiError> {
    api.service.pin_point(id, edit.pinned).await.map(Json)
}

/// Removes a recovery point. Its holders free the space an hour later.
#[utoipa::path(delete, path = "/v1/points/{id}", tag = "points", params(("id" = String, Path)),
    responses((status = 200, body = PointView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<PointView>, ApiError> {
    api.service.remove_point(id).await.map(Json)
}

/// Lets the holders of a point read all of it, and repair it. They are `verifying` meanwhile.
#[utoipa::path(post, path = "/v1/points/{id}/verify", tag = "points", params(("id" = String, Path)),
    responses((status = 200, body = PointView), (status = "default", body = ApiError)))]
pub(crate) async fn verify_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<PointView>, ApiError> {
    api.service.verify_point(id).await.map(Json)
}

/// Returns a point as a file. If it cannot be finished, the connection is broken off.
///
/// The method is POST, because read-only listeners must not serve it.
#[utoipa::path(post, path = "/v1/points/{id}/export", tag = "points", params(("id" = String, Path), PointExport),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"),
    (status = "default", body = ApiError)))]
pub(crate) async fn export_point(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    QueryString(query): QueryString<PointExport>,
) -> Result<Response, ApiError> {
    let pieces = api.service.export_point(id, query.tar).await?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], Body::from_stream(pieces)).into_response())
}

/// Takes an export of this fleet, and begins the job that lists it with its session, pinned.
#[utoipa::path(post, path = "/v1/points", tag = "points",
    request_body(content = Vec<u8>, content_type = "application/octet-stream"), responses(
    (status = 200, body = JobPlan), (status = "default", body = ApiError)))]
pub(crate) async fn import_point(api: FleetAccess, body: Body) -> Result<Json<JobPlan>, ApiError> {
    let incomplete = |error| ApiError::new(ErrorCode::Invalid, format!("the file is incomplete: {error}"));
    let pieces = body.into_data_stream().map(move |piece| piece.map_err(incomplete));
    api.service.import_point(Box::pin(pieces)).await.map(Json)
}
