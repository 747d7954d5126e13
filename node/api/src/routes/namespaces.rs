//! Routes of the settings of namespaces.

use axum::Json;

use super::*;

/// Lists the namespaces that have settings.
#[utoipa::path(get, path = "/v1/namespaces", tag = "keys", responses(
    (status = 200, body = Vec<NamespaceView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_namespaces(api: FleetAccess) -> Result<Json<Vec<NamespaceView>>, ApiError> {
    api.service.list_namespaces().await.map(Json)
}

/// Returns the settings of a namespace.
#[utoipa::path(get, path = "/v1/namespaces/{namespace}", tag = "keys", params(("namespace" = String, Path)),
    responses((status = 200, body = NamespaceView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_namespace(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<NamespaceView>, ApiError> {
    api.service.inspect_namespace(name).await.map(Json)
}

/// Gives a namespace settings. Keys that it has already stay.
#[utoipa::path(put, path = "/v1/namespaces/{namespace}", tag = "keys", params(("namespace" = String, Path)),
    request_body = NamespaceCreate, responses(
    (status = 200, body = NamespaceView), (status = "default", body = ApiError)))]
pub(crate) async fn create_namespace(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    JsonBody(request): JsonBody<NamespaceCreate>,
) -> Result<Json<NamespaceView>, ApiError> {
    api.service.create_namespace(name, request).await.map(Json)
}

/// Changes the settings of a namespace.
#[utoipa::path(patch, path = "/v1/namespaces/{namespace}", tag = "keys", params(("namespace" = String, Path)),
    request_body = NamespaceUpdate, responses(
    (status = 200, body = NamespaceView), (status = "default", body = ApiError)))]
pub(crate) async fn update_namespace(
    api: FleetAccess,
    PathSegment(name): PathSegment,
    JsonBody(update): JsonBody<NamespaceUpdate>,
) -> Result<Json<NamespaceView>, ApiError> {
    api.service.update_namespace(name, update).await.map(Json)
}

/// Removes the settings of a namespace. Its keys stay.
#[utoipa::path(delete, path = "/v1/namespaces/{namespace}", tag = "keys", params(("namespace" = String, Path)),
    responses((status = 200, body = NamespaceView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_namespace(
    api: FleetAccess,
    PathSegment(name): PathSegment,
) -> Result<Json<NamespaceView>, ApiError> {
    api.service.remove_namespace(name).await.map(Json)
}

/// Returns what the clients of Redis do on all nodes: rates, sizes and hot keys of each namespace.
#[utoipa::path(get, path = "/v1/cache/activity", tag = "keys", responses(
    (status = 200, body = CacheActivity), (status = "default", body = ApiError)))]
pub(crate) async fn cache_activity(api: FleetAccess) -> Result<Json<CacheActivity>, ApiError> {
    api.service.cache_activity().await.map(Json)
}
