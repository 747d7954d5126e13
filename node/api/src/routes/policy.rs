//! Routes of the policy.

use axum::Json;

use super::*;

/// Returns the current policy.
#[utoipa::path(get, path = "/v1/policy", tag = "policy", responses(
    (status = 200, body = PolicyView), (status = "default", body = ApiError)))]
pub(crate) async fn show_policy(api: FleetAccess) -> Result<Json<PolicyView>, ApiError> {
    api.service.policy(None).await.map(Json)
}

/// Sets the policy.
///
/// The new policy counts for every operation that is submitted after the reply.
#[utoipa::path(put, path = "/v1/policy", tag = "policy", request_body = PolicyUpdate, responses(
    (status = 200, body = PolicyView), (status = "default", body = ApiError)))]
pub(crate) async fn set_policy(
    api: FleetAccess,
    JsonBody(update): JsonBody<PolicyUpdate>,
) -> Result<Json<PolicyView>, ApiError> {
    api.service.set_policy(update).await.map(Json)
}

/// Lists the last revisions of the policy, newest first.
#[utoipa::path(get, path = "/v1/policy/revisions", tag = "policy", responses(
    (status = 200, body = Vec<PolicyRevisionView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_policy_revisions(
    api: FleetAccess,
) -> Result<Json<Vec<PolicyRevisionView>>, ApiError> {
    api.service.list_policy_revisions().await.map(Json)
}

/// Returns a revision of the policy.
#[utoipa::path(get, path = "/v1/policy/revisions/{revision}", tag = "policy",
    params(("revision" = u64, Path)), responses(
    (status = 200, body = PolicyView), (status = "default", body = ApiError)))]
pub(crate) async fn show_policy_revision(
    api: FleetAccess,
    PathSegment(revision): PathSegment,
) -> Result<Json<PolicyView>, ApiError> {
    let revision: u64 = revision.parse().map_err(|_| {
        ApiError::new(ErrorCode::Invalid, format!("{revision:?} is not the number of a revision"))
    })?;
    api.service.policy(Some(revision)).await.map(Json)
}

/// Sets an earlier revision of the policy again, as a new revision.
#[utoipa::path(post, path = "/v1/policy/rollback", tag = "policy", request_body = PolicyRollback, responses(
    (status = 200, body = PolicyView), (status = "default", body = ApiError)))]
pub(crate) async fn roll_policy_back(
    api: FleetAccess,
    JsonBody(rollback): JsonBody<PolicyRollback>,
) -> Result<Json<PolicyView>, ApiError> {
    api.service.roll_policy_back(rollback).await.map(Json)
}

/// Says whether the policy allows an image.
#[utoipa::path(get, path = "/v1/policy/test", tag = "policy", params(PolicyQuery), responses(
    (status = 200, body = PolicyDecisionView), (status = "default", body = ApiError)))]
pub(crate) async fn test_policy(
    api: FleetAccess,
    QueryString(query): QueryString<PolicyQuery>,
) -> Result<Json<PolicyDecisionView>, ApiError> {
    api.service.test_policy(query).await.map(Json)
}

/// Says which past operations a policy would have refused.
#[utoipa::path(post, path = "/v1/policy/replay", tag = "policy", request_body = PolicyReplay, responses(
    (status = 200, body = PolicyReplayView), (status = "default", body = ApiError)))]
pub(crate) async fn replay_policy(
    api: FleetAccess,
    JsonBody(replay): JsonBody<PolicyReplay>,
) -> Result<Json<PolicyReplayView>, ApiError> {
    api.service.replay_policy(replay).await.map(Json)
}

/// Suggests a policy that allows the images that the fleet runs.
#[utoipa::path(get, path = "/v1/policy/suggestion", tag = "policy", responses(
    (status = 200, body = PolicySuggestion), (status = "default", body = ApiError)))]
pub(crate) async fn suggest_policy(api: FleetAccess) -> Result<Json<PolicySuggestion>, ApiError> {
    api.service.suggest_policy().await.map(Json)
}
