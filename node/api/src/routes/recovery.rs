//! Routes of recovery after a majority of nodes is lost.

use axum::Json;

use super::*;

/// Lists past recoveries and the progress of a running one.
///
/// Works without a quorum.
#[utoipa::path(get, path = "/v1/recovery", tag = "recovery", responses(
    (status = 200, body = RecoveryView), (status = "default", body = ApiError)))]
pub(crate) async fn show_recovery(api: FleetAccess) -> Result<Json<RecoveryView>, ApiError> {
    api.service.recovery().await.map(Json)
}

/// Declares nodes lost for good.
///
/// Removes them, and restarts groups without a majority from their best remaining replica.
#[utoipa::path(post, path = "/v1/recovery", tag = "recovery", request_body = RecoverRequest, responses(
    (status = 200, body = RecoveryStartedView), (status = "default", body = ApiError)))]
pub(crate) async fn recover(
    api: FleetAccess,
    JsonBody(request): JsonBody<RecoverRequest>,
) -> Result<Json<RecoveryStartedView>, ApiError> {
    api.service.recover(request).await.map(Json)
}

/// Shows what a recovery would do now.
///
/// Changes nothing. Fails if every group has its majority.
#[utoipa::path(get, path = "/v1/recovery/plan", tag = "recovery", responses(
    (status = 200, body = RecoveryPlanView), (status = "default", body = ApiError)))]
pub(crate) async fn plan_recovery(api: FleetAccess) -> Result<Json<RecoveryPlanView>, ApiError> {
    api.service.plan_recovery().await.map(Json)
}
