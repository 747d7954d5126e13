//! Routes of `doctor` and `validate`.

use axum::Json;

use super::*;

/// Asks every node for problems of health, configuration and security.
///
/// Takes at most 8 s, and works without a quorum.
#[utoipa::path(get, path = "/v1/doctor", tag = "validation", responses(
    (status = 200, body = Checkup), (status = "default", body = ApiError)))]
pub(crate) async fn checkup(api: FleetAccess) -> Result<Json<Checkup>, ApiError> {
    api.service.checkup().await.map(Json)
}

/// Returns the memory, counts and times of some nodes.
#[utoipa::path(get, path = "/v1/validation/vitals", tag = "validation", params(VitalsQuery), responses(
    (status = 200, body = Vitals), (status = "default", body = ApiError)))]
pub(crate) async fn vitals(
    api: FleetAccess,
    QueryString(query): QueryString<VitalsQuery>,
) -> Result<Json<Vitals>, ApiError> {
    let nodes = query.nodes.iter().flat_map(|list| list.split(',')).filter(|name| !name.is_empty());
    api.service.vitals(nodes.map(str::to_owned).collect()).await.map(Json)
}

/// Lets nodes send probes or requests for keys, and returns their latencies.
#[utoipa::path(post, path = "/v1/validation/load", tag = "validation", request_body = LoadRequest, responses(
    (status = 200, body = LoadResult), (status = "default", body = ApiError)))]
pub(crate) async fn apply_load(
    api: FleetAccess,
    JsonBody(request): JsonBody<LoadRequest>,
) -> Result<Json<LoadResult>, ApiError> {
    api.service.apply_load(request).await.map(Json)
}

/// Ends the process of another node with SIGKILL, to test failover.
///
/// Only its service manager starts it again. Refused if a group would lose its quorum.
#[utoipa::path(post, path = "/v1/nodes/{node}/kill", tag = "validation", params(("node" = String, Path)),
    responses((status = 200, body = NodeView), (status = "default", body = ApiError)))]
pub(crate) async fn kill_node(
    api: FleetAccess,
    PathSegment(node): PathSegment,
) -> Result<Json<NodeView>, ApiError> {
    api.service.kill_node(node).await.map(Json)
}
