//! Routes of nodes: listing, settings, unfinished work, leaving and removal.

use axum::Json;

use super::*;

/// Lists all nodes.
///
/// Without a quorum, returns the local copy with `stale` set.
#[utoipa::path(get, path = "/v1/nodes", tag = "nodes", responses(
    (status = 200, body = NodeList), (status = "default", body = ApiError)))]
pub(crate) async fn list_nodes(api: FleetAccess) -> Result<Json<NodeList>, ApiError> {
    api.service.list_nodes().await.map(Json)
}

/// Returns a node by name, id (`n3` or `3`) or `self`.
#[utoipa::path(get, path = "/v1/nodes/{node}", tag = "nodes", params(("node" = String, Path)), responses(
    (status = 200, body = NodeView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_node(
    api: FleetAccess,
    PathSegment(node): PathSegment,
) -> Result<Json<NodeView>, ApiError> {
    api.service.inspect_node(node).await.map(Json)
}

/// Changes a node's labels, availability, weight, zone or region.
///
/// The last node that takes new work cannot be paused or drained.
#[utoipa::path(patch, path = "/v1/nodes/{node}", tag = "nodes", params(("node" = String, Path)),
    request_body = NodeUpdate, responses(
    (status = 200, body = NodeView), (status = "default", body = ApiError)))]
pub(crate) async fn update_node(
    api: FleetAccess,
    PathSegment(node): PathSegment,
    JsonBody(update): JsonBody<NodeUpdate>,
) -> Result<Json<NodeView>, ApiError> {
    check_update(&update).map_err(|message| ApiError::new(ErrorCode::Invalid, message))?;
    api.service.update_node(node, update).await.map(Json)
}

fn check_update(update: &NodeUpdate) -> Result<(), String> {
    for (key, value) in &update.label_add {
        names::check_label_key(key).and_then(|()| names::check_label_value(value))?;
    }
    update.zone.as_deref().map_or(Ok(()), names::check_zone)?;
    update.region.as_deref().map_or(Ok(()), names::check_region)?;
    let given = [
        (NodeSetting::Weight, update.weight.is_some(), "weight"),
        (NodeSetting::Zone, update.zone.is_some(), "zone"),
        (NodeSetting::Region, update.region.is_some(), "region"),
    ];
    if let Some((.., both)) = given.iter().find(|(setting, set, _)| *set && update.reset.contains(setting)) {
        return Err(format!("the {both} cannot be both set and reset"));
    }
    if update.message.is_some() && update.availability.is_none() {
        return Err("a message requires an availability".to_owned());
    }
    Ok(())
}

/// Returns a node's unfinished sub-operations.
#[utoipa::path(get, path = "/v1/nodes/{node}/work", tag = "nodes", params(("node" = String, Path)), responses(
    (status = 200, body = NodeWorkView), (status = "default", body = ApiError)))]
pub(crate) async fn node_work(
    api: FleetAccess,
    PathSegment(node): PathSegment,
) -> Result<Json<NodeWorkView>, ApiError> {
    api.service.node_work(node).await.map(Json)
}

/// Shows what the fleet would lose if the node were removed now.
///
/// Changes nothing.
#[utoipa::path(get, path = "/v1/nodes/{node}/removal", tag = "nodes", params(("node" = String, Path)), responses(
    (status = 200, body = RemovalView), (status = "default", body = ApiError)))]
pub(crate) async fn node_removal(
    api: FleetAccess,
    PathSegment(node): PathSegment,
) -> Result<Json<RemovalView>, ApiError> {
    api.service.node_removal(node).await.map(Json)
}

/// Removes a dead node for good.
///
/// With `force`, also removes a node that is alive, has the only copy of some data, or has volumes
/// of runs. Always refused if the fleet would lose its quorum.
#[utoipa::path(delete, path = "/v1/nodes/{node}", tag = "nodes", params(("node" = String, Path),
    ("force" = Option<bool>, Query, description = "Remove the node even if it is alive, has the only copy of some data, or has \
        volumes of runs")), responses(
    (status = 200, body = RemovedView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_node(
    api: FleetAccess,
    PathSegment(node): PathSegment,
    QueryString(query): QueryString<RemoveQuery>,
) -> Result<Json<RemovedView>, ApiError> {
    api.service.remove_node(node, query).await.map(Json)
}

/// Makes the answering node leave the fleet: it is drained, transfers its leadership, and its
/// process ends soon after the reply.
#[utoipa::path(post, path = "/v1/leave", tag = "fleet", params(
    ("deadline_ms" = Option<u64>, Query, description = "How long to wait for its unfinished work, in ms; default 60000")), responses(
    (status = 200, body = LeaveView), (status = "default", body = ApiError)))]
pub(crate) async fn leave(
    api: FleetAccess,
    QueryString(query): QueryString<LeaveQuery>,
) -> Result<Json<LeaveView>, ApiError> {
    api.service.leave(query).await.map(Json)
}
