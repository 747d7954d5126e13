//! Routes of containers, images and volumes on all engines, of container output, and of runs.

use axum::Json;
use axum::response::Response;

use super::*;

/// Lists the containers on all engines, whether Longshore created them or not.
#[utoipa::path(get, path = "/v1/containers", tag = "engines", params(
    ("on" = Option<String>, Query, description = "Only this node, by name, id, or self")), responses(
    (status = 200, body = ContainerList), (status = "default", body = ApiError)))]
pub(crate) async fn list_containers(
    api: FleetAccess,
    QueryString(query): QueryString<EngineQuery>,
) -> Result<Json<ContainerList>, ApiError> {
    api.service.list_containers(query).await.map(Json)
}

/// Lists the images on all engines.
#[utoipa::path(get, path = "/v1/images", tag = "engines", params(
    ("on" = Option<String>, Query, description = "Only this node, by name, id, or self")), responses(
    (status = 200, body = ImageList), (status = "default", body = ApiError)))]
pub(crate) async fn list_images(
    api: FleetAccess,
    QueryString(query): QueryString<EngineQuery>,
) -> Result<Json<ImageList>, ApiError> {
    api.service.list_images(query).await.map(Json)
}

/// Lists the volumes on all engines.
#[utoipa::path(get, path = "/v1/volumes", tag = "engines", params(
    ("on" = Option<String>, Query, description = "Only this node, by name, id, or self")), responses(
    (status = 200, body = VolumeList), (status = "default", body = ApiError)))]
pub(crate) async fn list_volumes(
    api: FleetAccess,
    QueryString(query): QueryString<EngineQuery>,
) -> Result<Json<VolumeList>, ApiError> {
    api.service.list_volumes(query).await.map(Json)
}

/// Returns the resource usage of running containers on all engines.
#[utoipa::path(get, path = "/v1/usage", tag = "engines", params(
    ("on" = Option<String>, Query, description = "Only this node, by name, id, or self")), responses(
    (status = 200, body = UsageList), (status = "default", body = ApiError)))]
pub(crate) async fn list_usage(
    api: FleetAccess,
    QueryString(query): QueryString<EngineQuery>,
) -> Result<Json<UsageList>, ApiError> {
    api.service.list_usage(query).await.map(Json)
}

/// Streams the logs of a container by name or id, or of all copies of a run, as one JSON value per
/// line.
///
/// If the stream fails, the last line is `{"error": ...}`.
#[utoipa::path(get, path = "/v1/containers/{container}/logs", tag = "engines", params(("container" = String, Path),
    ("follow" = Option<bool>, Query, description = "Continue with new output"),
    ("tail" = Option<u32>, Query, description = "Only the last N lines of each container"),
    ("since_ms" = Option<u64>, Query, description = "Only output written at or after this time, in ms since the Unix epoch"),
    ("timestamps" = Option<bool>, Query, description = "Begin each line with the time at which it was written"),
    ("on" = Option<String>, Query, description = "Only containers on this node")), responses(
    (status = 200, body = OutputView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn container_logs(
    api: FleetAccess,
    PathSegment(container): PathSegment,
    QueryString(query): QueryString<LogsQuery>,
) -> Result<Response, ApiError> {
    let output = api.service.logs(container, query).await?;
    Ok(watch_response(output, &api.shutdown))
}

/// Runs a command in a running container.
///
/// Streams its output and finally its exit code, as one JSON value per line. If the client
/// disconnects, the command keeps running, because Docker cannot stop it.
#[utoipa::path(post, path = "/v1/containers/{container}/exec", tag = "engines", params(("container" = String, Path)),
    request_body = ExecRequest, responses(
    (status = 200, body = OutputView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn exec_in_container(
    api: FleetAccess,
    PathSegment(container): PathSegment,
    JsonBody(request): JsonBody<ExecRequest>,
) -> Result<Response, ApiError> {
    let output = api.service.exec(container, request).await?;
    Ok(watch_response(output, &api.shutdown))
}

/// Lists the runs, oldest first.
///
/// A run is one or more equal containers that the fleet keeps running.
#[utoipa::path(get, path = "/v1/runs", tag = "engines", responses(
    (status = 200, body = Vec<RunView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_runs(api: FleetAccess) -> Result<Json<Vec<RunView>>, ApiError> {
    api.service.list_runs().await.map(Json)
}

/// Returns a run by name or id.
#[utoipa::path(get, path = "/v1/runs/{run}", tag = "engines", params(("run" = String, Path)), responses(
    (status = 200, body = RunView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_run(
    api: FleetAccess,
    PathSegment(run): PathSegment,
) -> Result<Json<RunView>, ApiError> {
    api.service.inspect_run(run).await.map(Json)
}

/// Stops, starts or removes a run.
///
/// Replies when the change is recorded. The containers follow soon after; those on unreachable
/// hosts follow when the hosts return.
#[utoipa::path(post, path = "/v1/runs/{run}", tag = "engines", params(("run" = String, Path)),
    request_body = RunChangeRequest, responses((status = 200, body = RunView), (status = "default", body = ApiError)))]
pub(crate) async fn change_run(
    api: FleetAccess,
    PathSegment(run): PathSegment,
    JsonBody(request): JsonBody<RunChangeRequest>,
) -> Result<Json<RunView>, ApiError> {
    api.service.change_run(run, request.change).await.map(Json)
}
