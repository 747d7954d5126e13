//! Routes of projects and secrets.

use axum::Json;

use super::*;

/// Lists the projects.
#[utoipa::path(get, path = "/v1/projects", tag = "projects", responses(
    (status = 200, body = Vec<ProjectView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_projects(api: FleetAccess) -> Result<Json<Vec<ProjectView>>, ApiError> {
    api.service.list_projects().await.map(Json)
}

/// Returns a project with its containers, and what they wait for.
#[utoipa::path(get, path = "/v1/projects/{project}", tag = "projects", params(("project" = String, Path)),
    responses((status = 200, body = ProjectView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_project(
    api: FleetAccess,
    PathSegment(project): PathSegment,
) -> Result<Json<ProjectView>, ApiError> {
    api.service.inspect_project(project).await.map(Json)
}

/// Begins a deploy, which replaces any that is under way.
///
/// The reply comes when the deploy is on record. It goes on without the client.
#[utoipa::path(put, path = "/v1/projects/{project}", tag = "projects", params(("project" = String, Path)),
    request_body = DeployRequest, responses((status = 200, body = DeployView), (status = "default", body = ApiError)))]
pub(crate) async fn deploy(
    api: FleetAccess,
    PathSegment(project): PathSegment,
    JsonBody(request): JsonBody<DeployRequest>,
) -> Result<Json<DeployView>, ApiError> {
    api.service.deploy(project, request).await.map(Json)
}

/// Begins to remove the containers of a project, and returns it as it was. Its data stays.
#[utoipa::path(delete, path = "/v1/projects/{project}", tag = "projects", params(("project" = String, Path), ProjectRemoval),
    responses((status = 200, body = ProjectView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_project(
    api: FleetAccess,
    PathSegment(project): PathSegment,
    QueryString(removal): QueryString<ProjectRemoval>,
) -> Result<Json<ProjectView>, ApiError> {
    api.service.remove_project(project, removal).await.map(Json)
}

/// Lists the secrets, without their values.
#[utoipa::path(get, path = "/v1/secrets", tag = "projects", responses(
    (status = 200, body = Vec<SecretView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_secrets(api: FleetAccess) -> Result<Json<Vec<SecretView>>, ApiError> {
    api.service.list_secrets().await.map(Json)
}

/// Sets a secret. A new value begins a rolling update of the services that follow it.
#[utoipa::path(put, path = "/v1/secrets/{secret}", tag = "projects", params(("secret" = String, Path)),
    request_body = NewSecret, responses((status = 200, body = SecretView), (status = "default", body = ApiError)))]
pub(crate) async fn set_secret(
    api: FleetAccess,
    PathSegment(secret): PathSegment,
    JsonBody(new): JsonBody<NewSecret>,
) -> Result<Json<SecretView>, ApiError> {
    api.service.set_secret(secret, new).await.map(Json)
}

/// Removes a secret that no service uses.
#[utoipa::path(delete, path = "/v1/secrets/{secret}", tag = "projects", params(("secret" = String, Path)),
    responses((status = 200, body = SecretView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_secret(
    api: FleetAccess,
    PathSegment(secret): PathSegment,
) -> Result<Json<SecretView>, ApiError> {
    api.service.remove_secret(secret).await.map(Json)
}
