//! Health of the fleet.

use axum::Json;

use super::*;

/// Rates the fleet and its nodes, and lists what an operator must know or do.
///
/// Works without a quorum: it shows what the answering node knows. Probes use `/livez` and
/// `/readyz`, which are about the answering node alone.
#[utoipa::path(get, path = "/v1/health", tag = "health", responses(
    (status = 200, body = FleetHealth), (status = "default", body = ApiError)))]
pub(crate) async fn fleet_health(api: FleetAccess) -> Result<Json<FleetHealth>, ApiError> {
    api.service.fleet_health().await.map(Json)
}

/// Mutes a problem: until the time is over, it costs no points.
///
/// If another node gets the problem too, that one counts.
#[utoipa::path(post, path = "/v1/health/mutes", tag = "health", request_body = MuteRequest, responses(
    (status = 200, body = FleetHealth), (status = "default", body = ApiError)))]
pub(crate) async fn mute_problem(
    api: FleetAccess,
    JsonBody(request): JsonBody<MuteRequest>,
) -> Result<Json<FleetHealth>, ApiError> {
    api.service.mute_problem(request).await.map(Json)
}

/// Ends the mutes of a problem.
#[utoipa::path(delete, path = "/v1/health/mutes/{code}", tag = "health",
    params(("code" = String, Path), UnmuteQuery), responses(
    (status = 200, body = FleetHealth), (status = "default", body = ApiError)))]
pub(crate) async fn unmute_problem(
    api: FleetAccess,
    PathSegment(code): PathSegment,
    QueryString(query): QueryString<UnmuteQuery>,
) -> Result<Json<FleetHealth>, ApiError> {
    let nodes = query.nodes.unwrap_or_default();
    let nodes = nodes.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
    api.service.unmute_problem(code, nodes.collect()).await.map(Json)
}
