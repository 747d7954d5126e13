//! Routes of the number of copies of runs.

use axum::Json;

use super::*;

/// Lists the runs that have a policy for their number of copies.
#[utoipa::path(get, path = "/v1/scaling", tag = "scaling", responses(
    (status = 200, body = Vec<ScaleView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_scaling(api: FleetAccess) -> Result<Json<Vec<ScaleView>>, ApiError> {
    api.service.list_scaling().await.map(Json)
}

/// Returns the number of a run's copies, and the reasons for it.
#[utoipa::path(get, path = "/v1/runs/{run}/scaling", tag = "scaling", params(("run" = String, Path), ScaleQuery),
    responses((status = 200, body = ScaleView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_scaling(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    QueryString(query): QueryString<ScaleQuery>,
) -> Result<Json<ScaleView>, ApiError> {
    api.service.inspect_scaling(run, query).await.map(Json)
}

/// Creates, changes, pauses or resumes the policy of a run.
///
/// It also needs the permission `stop`.
#[utoipa::path(patch, path = "/v1/runs/{run}/scaling", tag = "scaling", params(("run" = String, Path)),
    request_body = ScaleEdit, responses((status = 200, body = ScaleView), (status = "default", body = ApiError)))]
pub(crate) async fn edit_scaling(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(edit): JsonBody<ScaleEdit>,
) -> Result<Json<ScaleView>, ApiError> {
    api.service.edit_scaling(run, edit).await.map(Json)
}

/// Removes the policy of a run. Its copies stay.
///
/// It also needs the permission `stop`.
#[utoipa::path(delete, path = "/v1/runs/{run}/scaling", tag = "scaling", params(("run" = String, Path)),
    responses((status = 200, body = ScaleView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_scaling(
    api: FleetAccess,
    PathSegment(run): PathSegment,
) -> Result<Json<ScaleView>, ApiError> {
    api.service.remove_scaling(run).await.map(Json)
}

/// Sets the number of a run's copies. Returns before they have started or stopped.
///
/// More copies need the permission `run`, fewer `stop`. A run with an active policy refuses.
#[utoipa::path(put, path = "/v1/runs/{run}/copies", tag = "scaling", params(("run" = String, Path)),
    request_body = CopyCount, responses((status = 200, body = RunView), (status = "default", body = ApiError)))]
pub(crate) async fn resize_run(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(count): JsonBody<CopyCount>,
) -> Result<Json<RunView>, ApiError> {
    api.service.resize_run(run, count.copies).await.map(Json)
}

/// Reports the load of a run whose goal is `load`. It enters no log.
#[utoipa::path(put, path = "/v1/runs/{run}/load", tag = "scaling", params(("run" = String, Path)),
    request_body = LoadReport, responses((status = 200, body = LoadReport), (status = "default", body = ApiError)))]
pub(crate) async fn report_load(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(report): JsonBody<LoadReport>,
) -> Result<Json<LoadReport>, ApiError> {
    api.service.report_load(run, report.load).await.map(|()| Json(report))
}
