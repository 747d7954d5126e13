//! Routes of the ring and its groups.

use axum::Json;
use axum::response::Response;

use super::{FleetAccess, JsonBody, PathSegment, QueryPairs, QueryString, watch_response};
use crate::errors::Rejection;
use crate::types::*;

/// Returns the ring with its balance, its nodes, and the placement of every group.
///
/// Without a quorum, returns the local copy with `stale` set.
#[utoipa::path(get, path = "/v1/ring", tag = "ring", responses(
    (status = 200, body = RingView), (status = "default", body = ApiError)))]
pub(crate) async fn show_ring(api: FleetAccess) -> Result<Json<RingView>, ApiError> {
    api.service.ring().await.map(Json)
}

/// Shows what would move if nodes were added or removed.
///
/// Changes nothing.
#[utoipa::path(get, path = "/v1/ring/plan", tag = "ring", params(
    ("add" = Option<Vec<String>>, Query, description = "NAME[:WEIGHT[:ZONE]] of a node to add; can be repeated. The default \
        weight is the mean of the ring's nodes"),
    ("remove" = Option<Vec<String>>, Query, description = "Name or id of a node to remove; can be repeated")), responses(
    (status = 200, body = RingPlanView), (status = "default", body = ApiError)))]
pub(crate) async fn plan_ring(api: FleetAccess, pairs: QueryPairs) -> Result<Json<RingPlanView>, Rejection> {
    let mut query = RingPlanQuery::default();
    for (name, value) in pairs.texts()? {
        match name.as_str() {
            "add" => query.add.push(PlanNode::parse(&value)?),
            "remove" => query.remove.push(value),
            _ => return Err(QueryPairs::unknown(&name, "add, remove")),
        }
    }
    Ok(Json(api.service.plan_ring(query).await?))
}

/// Pauses changes of the ring.
///
/// No new ones begin, but running ones continue.
#[utoipa::path(post, path = "/v1/ring/pause", tag = "ring", responses(
    (status = 200, body = RingPauseView), (status = "default", body = ApiError)))]
pub(crate) async fn pause_ring(api: FleetAccess) -> Result<Json<RingPauseView>, ApiError> {
    api.service.pause_ring(true).await.map(Json)
}

/// Resumes changes of the ring.
#[utoipa::path(post, path = "/v1/ring/resume", tag = "ring", responses(
    (status = 200, body = RingPauseView), (status = "default", body = ApiError)))]
pub(crate) async fn resume_ring(api: FleetAccess) -> Result<Json<RingPauseView>, ApiError> {
    api.service.pause_ring(false).await.map(Json)
}

/// Makes a new plan for the current nodes at once.
///
/// It often changes nothing, because the fleet makes a new plan whenever its nodes change.
#[utoipa::path(post, path = "/v1/ring/rebalance", tag = "ring", responses(
    (status = 200, body = RebalanceView), (status = "default", body = ApiError)))]
pub(crate) async fn rebalance_ring(api: FleetAccess) -> Result<Json<RebalanceView>, ApiError> {
    api.service.rebalance_ring().await.map(Json)
}

/// Streams the running changes and their progress until the ring has settled, as one JSON value per
/// line.
///
/// Errors are reported as in the watch of an operation.
#[utoipa::path(get, path = "/v1/ring/watch", tag = "ring", params(
    ("forever" = Option<bool>, Query, description = "Continue after the ring has settled")), responses(
    (status = 200, body = RingProgressView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn watch_ring(
    api: FleetAccess,
    QueryString(query): QueryString<RingWatchQuery>,
) -> Result<Response, ApiError> {
    let views = api.service.watch_ring(query).await?;
    Ok(watch_response(views, &api.shutdown))
}

/// Lists all groups, with the answering node's replicas.
///
/// Without a quorum, returns the local copy with `stale` set.
#[utoipa::path(get, path = "/v1/groups", tag = "groups", params(
    ("keys" = Option<bool>, Query, description = "Also ask every group for its number of keys and bytes; this wakes idle groups")),
    responses((status = 200, body = GroupList), (status = "default", body = ApiError)))]
pub(crate) async fn list_groups(
    api: FleetAccess,
    QueryString(query): QueryString<GroupQuery>,
) -> Result<Json<GroupList>, ApiError> {
    api.service.list_groups(query).await.map(Json)
}

/// Returns a group by id (`g7` or `7`), with its number of keys and bytes if the group has a
/// quorum.
#[utoipa::path(get, path = "/v1/groups/{id}", tag = "groups", params(("id" = String, Path)), responses(
    (status = 200, body = GroupView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_group(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<GroupView>, ApiError> {
    api.service.inspect_group(id).await.map(Json)
}

/// Transfers the leadership of a group to another member.
///
/// The fleet may move it again, because it balances leadership over the nodes.
#[utoipa::path(post, path = "/v1/groups/{id}/transfer", tag = "groups", params(("id" = String, Path)),
    request_body = TransferRequest, responses(
    (status = 200, body = TransferView), (status = "default", body = ApiError)))]
pub(crate) async fn transfer_group(
    api: FleetAccess,
    PathSegment(id): PathSegment,
    JsonBody(request): JsonBody<TransferRequest>,
) -> Result<Json<TransferView>, ApiError> {
    api.service.transfer_group(id, request).await.map(Json)
}
