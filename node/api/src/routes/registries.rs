//! Routes of registry credentials.

use axum::Json;

use super::*;

/// Lists the registries for which the fleet has credentials, without the passwords.
#[utoipa::path(get, path = "/v1/registries", tag = "registries", responses(
    (status = 200, body = Vec<RegistryView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_registries(api: FleetAccess) -> Result<Json<Vec<RegistryView>>, ApiError> {
    api.service.list_registries().await.map(Json)
}

/// Sets or replaces the credentials of a registry.
///
/// The fleet stores them encrypted and passes them to engines with each pull and push. They are not
/// verified until then.
#[utoipa::path(put, path = "/v1/registries/{registry}", tag = "registries", params(("registry" = String, Path)),
    request_body = RegistryLogin, responses((status = 200, body = RegistryView), (status = "default", body = ApiError)))]
pub(crate) async fn log_in(
    api: FleetAccess,
    PathSegment(registry): PathSegment,
    JsonBody(login): JsonBody<RegistryLogin>,
) -> Result<Json<RegistryView>, ApiError> {
    api.service.log_in(registry, login).await.map(Json)
}

/// Deletes the credentials of a registry.
///
/// Running pulls and pushes keep using them.
#[utoipa::path(delete, path = "/v1/registries/{registry}", tag = "registries", params(("registry" = String, Path)), responses(
    (status = 200, body = RegistryView), (status = "default", body = ApiError)))]
pub(crate) async fn log_out(
    api: FleetAccess,
    PathSegment(registry): PathSegment,
) -> Result<Json<RegistryView>, ApiError> {
    api.service.log_out(registry).await.map(Json)
}
