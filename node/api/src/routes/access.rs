//! Routes of users, roles, access tokens and certificates.

use axum::Json;

use super::*;

/// Lists the users.
#[utoipa::path(get, path = "/v1/access/users", tag = "access", responses(
    (status = 200, body = Vec<UserView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_users(api: FleetAccess) -> Result<Json<Vec<UserView>>, ApiError> {
    api.service.list_users().await.map(Json)
}

/// Returns a user.
#[utoipa::path(get, path = "/v1/access/users/{user}", tag = "access", params(("user" = String, Path)),
    responses((status = 200, body = UserView), (status = "default", body = ApiError)))]
pub(crate) async fn inspect_user(
    api: FleetAccess,
    PathSegment(user): PathSegment,
) -> Result<Json<UserView>, ApiError> {
    api.service.inspect_user(user).await.map(Json)
}

/// Adds a user.
#[utoipa::path(post, path = "/v1/access/users", tag = "access", request_body = UserCreate, responses(
    (status = 201, body = UserView), (status = "default", body = ApiError)))]
pub(crate) async fn add_user(
    api: FleetAccess,
    JsonBody(request): JsonBody<UserCreate>,
) -> Result<(StatusCode, Json<UserView>), ApiError> {
    api.service.add_user(request).await.map(|user| (StatusCode::CREATED, Json(user)))
}

/// Removes a user, and revokes its tokens and certificates.
#[utoipa::path(delete, path = "/v1/access/users/{user}", tag = "access", params(("user" = String, Path)),
    responses((status = 200, body = UserView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_user(
    api: FleetAccess,
    PathSegment(user): PathSegment,
) -> Result<Json<UserView>, ApiError> {
    api.service.remove_user(user).await.map(Json)
}

/// Grants a role to a user, within limits.
///
/// Replaces the limits if the user has the role already.
#[utoipa::path(put, path = "/v1/access/users/{user}/roles/{role}", tag = "access",
    params(("user" = String, Path), ("role" = String, Path)), request_body = GrantLimits, responses(
    (status = 200, body = UserView), (status = "default", body = ApiError)))]
pub(crate) async fn grant_role(
    api: FleetAccess,
    UserAndRole { user, role }: UserAndRole,
    JsonBody(limits): JsonBody<GrantLimits>,
) -> Result<Json<UserView>, ApiError> {
    api.service.grant_role(user, role, limits).await.map(Json)
}

/// Takes a role away from a user.
#[utoipa::path(delete, path = "/v1/access/users/{user}/roles/{role}", tag = "access",
    params(("user" = String, Path), ("role" = String, Path)), responses(
    (status = 200, body = UserView), (status = "default", body = ApiError)))]
pub(crate) async fn revoke_role(
    api: FleetAccess,
    UserAndRole { user, role }: UserAndRole,
) -> Result<Json<UserView>, ApiError> {
    api.service.revoke_role(user, role).await.map(Json)
}

/// Lists the roles.
#[utoipa::path(get, path = "/v1/access/roles", tag = "access", responses(
    (status = 200, body = Vec<RoleView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_roles(api: FleetAccess) -> Result<Json<Vec<RoleView>>, ApiError> {
    api.service.list_roles().await.map(Json)
}

/// Defines a role, or changes its permissions.
///
/// Built-in roles cannot be changed.
#[utoipa::path(put, path = "/v1/access/roles/{role}", tag = "access", params(("role" = String, Path)),
    request_body = RoleUpdate, responses(
    (status = 200, body = RoleView), (status = "default", body = ApiError)))]
pub(crate) async fn set_role(
    api: FleetAccess,
    PathSegment(role): PathSegment,
    JsonBody(update): JsonBody<RoleUpdate>,
) -> Result<Json<RoleView>, ApiError> {
    api.service.set_role(role, update).await.map(Json)
}

/// Removes a role that nobody has.
#[utoipa::path(delete, path = "/v1/access/roles/{role}", tag = "access", params(("role" = String, Path)),
    responses((status = 200, body = RoleView), (status = "default", body = ApiError)))]
pub(crate) async fn remove_role(
    api: FleetAccess,
    PathSegment(role): PathSegment,
) -> Result<Json<RoleView>, ApiError> {
    api.service.remove_role(role).await.map(Json)
}

/// Lists access tokens, without their secrets.
#[utoipa::path(get, path = "/v1/access/tokens", tag = "access", responses(
    (status = 200, body = Vec<AccessTokenView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_access_tokens(api: FleetAccess) -> Result<Json<Vec<AccessTokenView>>, ApiError> {
    api.service.list_access_tokens().await.map(Json)
}

/// Creates an access token for a user.
///
/// Only this reply contains its secret.
#[utoipa::path(post, path = "/v1/access/tokens", tag = "access", request_body = AccessTokenCreate, responses(
    (status = 201, body = AccessTokenCreated), (status = "default", body = ApiError)))]
pub(crate) async fn create_access_token(
    api: FleetAccess,
    JsonBody(request): JsonBody<AccessTokenCreate>,
) -> Result<(StatusCode, Json<AccessTokenCreated>), ApiError> {
    api.service.create_access_token(request).await.map(|created| (StatusCode::CREATED, Json(created)))
}

/// Revokes an access token.
#[utoipa::path(delete, path = "/v1/access/tokens/{id}", tag = "access", params(("id" = String, Path)),
    responses((status = 200, body = AccessTokenView), (status = "default", body = ApiError)))]
pub(crate) async fn revoke_access_token(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<AccessTokenView>, ApiError> {
    api.service.revoke_access_token(id).await.map(Json)
}

/// Signs a certificate for a user.
///
/// The client keeps the private key, and sends only a signing request.
#[utoipa::path(post, path = "/v1/access/certificates", tag = "access", request_body = CertificateCreate,
    responses((status = 201, body = CertificateView), (status = "default", body = ApiError)))]
pub(crate) async fn create_certificate(
    api: FleetAccess,
    JsonBody(request): JsonBody<CertificateCreate>,
) -> Result<(StatusCode, Json<CertificateView>), ApiError> {
    api.service.create_certificate(request).await.map(|created| (StatusCode::CREATED, Json(created)))
}

/// Revokes a certificate by its serial number.
#[utoipa::path(delete, path = "/v1/access/certificates/{serial}", tag = "access",
    params(("serial" = String, Path)), responses(
    (status = 200, body = CertificateRevoked), (status = "default", body = ApiError)))]
pub(crate) async fn revoke_certificate(
    api: FleetAccess,
    PathSegment(serial): PathSegment,
) -> Result<Json<CertificateRevoked>, ApiError> {
    api.service.revoke_certificate(serial).await.map(Json)
}

/// Answers whether a user may do something, and if not, why.
///
/// Without a session, node or owner, limits of that kind do not matter.
#[utoipa::path(get, path = "/v1/access/can", tag = "access", params(
    ("user" = String, Query, description = "Name of the user"),
    ("action" = String, Query, description = "A permission, such as exec"),
    ("session" = Option<String>, Query, description = "Session of the operation"),
    ("node" = Option<String>, Query, description = "Node that would do the work"),
    ("owner" = Option<String>, Query, description = "Creator of the container; empty if unknown")),
    responses((status = 200, body = AccessDecision), (status = "default", body = ApiError)))]
pub(crate) async fn check_access(
    api: FleetAccess,
    QueryString(query): QueryString<AccessQuery>,
) -> Result<Json<AccessDecision>, ApiError> {
    api.service.check_access(query).await.map(Json)
}

/// Returns who made this request, and what it may do.
#[utoipa::path(get, path = "/v1/access/me", tag = "access", responses(
    (status = 200, body = CallerView), (status = "default", body = ApiError)))]
pub(crate) async fn show_caller(api: FleetAccess) -> Result<Json<CallerView>, ApiError> {
    api.service.show_caller().await.map(Json)
}

/// The parameters of `/v1/access/users/{user}/roles/{role}`.
pub(crate) struct UserAndRole {
    user: String,
    role: String,
}

impl<S: Send + Sync> FromRequestParts<S> for UserAndRole {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Rejection> {
        match Path::<(String, String)>::from_request_parts(parts, state).await {
            Ok(Path((user, role))) => Ok(Self { user, role }),
            Err(error) => Err(Rejection::invalid(format!("the path is invalid: {}", error.body_text()))),
        }
    }
}
