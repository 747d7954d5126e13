//! The table of routes, and their handlers. A handler decodes the request, calls the service, and
//! encodes the reply.

mod access;
mod attach;
mod audit;
mod containers;
mod contexts;
mod events;
mod health;
mod keys;
mod metrics;
mod namespaces;
mod nodes;
mod operations;
mod permissions;
mod policy;
mod projects;
mod recovery;
mod registries;
mod ring;
mod scaling;
mod sessions;
mod snapshot;
mod ui;
mod validation;

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, post, put};
use axum::{Json, Router};
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::errors::Rejection;
use crate::fleet_access::{ApiState, FleetAccess};
use crate::limits::IDEMPOTENCY_KEY_MAX_CHARS;
use crate::service::ApiStream;
use crate::{openapi, uri};
pub(crate) use access::*;
pub(crate) use attach::*;
pub(crate) use audit::*;
pub(crate) use containers::*;
pub(crate) use contexts::*;
pub(crate) use events::*;
pub(crate) use health::*;
pub(crate) use keys::*;
pub(crate) use metrics::*;
pub(crate) use namespaces::*;
pub(crate) use nodes::*;
pub(crate) use operations::*;
pub(crate) use permissions::{Need, need};
pub(crate) use policy::*;
pub(crate) use projects::*;
pub(crate) use recovery::*;
pub(crate) use registries::*;
pub(crate) use ring::*;
pub(crate) use scaling::*;
pub(crate) use sessions::*;
pub(crate) use snapshot::*;
pub(crate) use ui::*;
pub(crate) use validation::*;

use crate::config::names;
use crate::types::*;

type Handlers = fn() -> MethodRouter<ApiState>;

/// Every route, with its path as in OpenAPI. The router is built from this table, and a test
/// compares the OpenAPI document with it. `permissions.rs` says what clients need for each.
pub(crate) const ROUTES: &[(&str, &[&str], Handlers)] = &[
    ("/v1/status", &["get"], || get(status)),
    ("/v1/health", &["get"], || get(fleet_health)),
    ("/v1/health/mutes", &["post"], || post(mute_problem)),
    ("/v1/health/mutes/{code}", &["delete"], || delete(unmute_problem)),
    ("/v1/doctor", &["get"], || get(checkup)),
    ("/v1/validation/vitals", &["get"], || get(vitals)),
    ("/v1/validation/load", &["post"], || post(apply_load)),
    ("/v1/nodes/{node}/kill", &["post"], || post(kill_node)),
    ("/v1/events", &["get"], || get(fleet_events)),
    ("/v1/nodes", &["get"], || get(list_nodes)),
    ("/v1/nodes/{node}", &["get", "patch", "delete"], || {
        get(inspect_node).patch(update_node).delete(remove_node)
    }),
    ("/v1/nodes/{node}/work", &["get"], || get(node_work)),
    ("/v1/nodes/{node}/removal", &["get"], || get(node_removal)),
    ("/v1/leave", &["post"], || post(leave)),
    ("/v1/tokens", &["get", "post"], || get(list_tokens).post(create_token)),
    ("/v1/tokens/{id}", &["delete"], || delete(revoke_token)),
    ("/v1/operations", &["get", "post"], || get(list_operations).post(submit_operation)),
    ("/v1/operations/{id}", &["get"], || get(inspect_operation)),
    ("/v1/operations/{id}/watch", &["get"], || get(watch_operation)),
    ("/v1/operations/{id}/cancel", &["post"], || post(cancel_operation)),
    ("/v1/operations/{id}/retry", &["post"], || post(retry_operation)),
    (CONTEXTS_PATH, &["get", "post"], || get(list_contexts).post(take_context)),
    ("/v1/contexts/{digest}", &["get"], || get(find_context)),
    ("/v1/containers", &["get"], || get(list_containers)),
    ("/v1/containers/{container}/logs", &["get"], || get(container_logs)),
    ("/v1/containers/{container}/exec", &["post"], || post(exec_in_container)),
    ("/v1/containers/{container}/attach", &["post"], || post(attach_to_container)),
    ("/v1/images", &["get"], || get(list_images)),
    ("/v1/volumes", &["get"], || get(list_volumes)),
    ("/v1/usage", &["get"], || get(list_usage)),
    ("/v1/runs", &["get"], || get(list_runs)),
    ("/v1/runs/{run}", &["get", "post"], || get(inspect_run).post(change_run)),
    ("/v1/runs/{run}/copies", &["put"], || put(resize_run)),
    ("/v1/runs/{run}/load", &["put"], || put(report_load)),
    ("/v1/runs/{run}/scaling", &["get", "patch", "delete"], || {
        get(inspect_scaling).patch(edit_scaling).delete(remove_scaling)
    }),
    ("/v1/scaling", &["get"], || get(list_scaling)),
    ("/v1/projects", &["get"], || get(list_projects)),
    ("/v1/projects/{project}", &["get", "put", "delete"], || {
        get(inspect_project).put(deploy).delete(remove_project)
    }),
    ("/v1/secrets", &["get"], || get(list_secrets)),
    ("/v1/secrets/{secret}", &["put", "delete"], || put(set_secret).delete(remove_secret)),
    ("/v1/registries", &["get"], || get(list_registries)),
    ("/v1/registries/{registry}", &["put", "delete"], || put(log_in).delete(log_out)),
    ("/v1/access/users", &["get", "post"], || get(list_users).post(add_user)),
    ("/v1/access/users/{user}", &["get", "delete"], || get(inspect_user).delete(remove_user)),
    ("/v1/access/users/{user}/roles/{role}", &["put", "delete"], || put(grant_role).delete(revoke_role)),
    ("/v1/access/roles", &["get"], || get(list_roles)),
    ("/v1/access/roles/{role}", &["put", "delete"], || put(set_role).delete(remove_role)),
    ("/v1/access/tokens", &["get", "post"], || get(list_access_tokens).post(create_access_token)),
    ("/v1/access/tokens/{id}", &["delete"], || delete(revoke_access_token)),
    ("/v1/access/certificates", &["post"], || post(create_certificate)),
    ("/v1/access/certificates/{serial}", &["delete"], || delete(revoke_certificate)),
    ("/v1/access/can", &["get"], || get(check_access)),
    ("/v1/access/me", &["get"], || get(show_caller)),
    ("/v1/policy", &["get", "put"], || get(show_policy).put(set_policy)),
    ("/v1/policy/revisions", &["get"], || get(list_policy_revisions)),
    ("/v1/policy/revisions/{revision}", &["get"], || get(show_policy_revision)),
    ("/v1/policy/rollback", &["post"], || post(roll_policy_back)),
    ("/v1/policy/test", &["get"], || get(test_policy)),
    ("/v1/policy/replay", &["post"], || post(replay_policy)),
    ("/v1/policy/suggestion", &["get"], || get(suggest_policy)),
    ("/v1/recovery", &["get", "post"], || get(show_recovery).post(recover)),
    ("/v1/recovery/plan", &["get"], || get(plan_recovery)),
    ("/v1/ring", &["get"], || get(show_ring)),
    ("/v1/ring/plan", &["get"], || get(plan_ring)),
    ("/v1/ring/pause", &["post"], || post(pause_ring)),
    ("/v1/ring/resume", &["post"], || post(resume_ring)),
    ("/v1/ring/rebalance", &["post"], || post(rebalance_ring)),
    ("/v1/ring/watch", &["get"], || get(watch_ring)),
    ("/v1/groups", &["get"], || get(list_groups)),
    ("/v1/groups/{id}", &["get"], || get(inspect_group)),
    ("/v1/groups/{id}/transfer", &["post"], || post(transfer_group)),
    ("/v1/keys/{namespace}", &["get"], || get(scan_keys)),
    ("/v1/keys/{namespace}/{key}", &["get", "put", "delete"], || {
        get(get_key).put(set_key).delete(delete_key)
    }),
    ("/v1/cache/activity", &["get"], || get(cache_activity)),
    ("/v1/namespaces", &["get"], || get(list_namespaces)),
    ("/v1/namespaces/{namespace}", &["get", "put", "patch", "delete"], || {
        get(inspect_namespace).put(create_namespace).patch(update_namespace).delete(remove_namespace)
    }),
    ("/v1/sessions", &["get"], || get(list_sessions)),
    ("/v1/sessions/{session}", &["get", "patch", "delete"], || {
        get(inspect_session).patch(edit_session).delete(remove_session)
    }),
    ("/v1/sessions/{session}/state", &["get"], || get(session_state)),
    ("/v1/sessions/{session}/points", &["get"], || get(list_points)),
    ("/v1/sessions/{session}/job", &["post", "delete"], || post(begin_job).delete(cancel_job)),
    (POINTS_PATH, &["post"], || post(import_point)),
    ("/v1/points/{id}", &["get", "patch", "delete"], || {
        get(inspect_point).patch(edit_point).delete(remove_point)
    }),
    ("/v1/points/{id}/verify", &["post"], || post(verify_point)),
    ("/v1/points/{id}/export", &["post"], || post(export_point)),
    ("/v1/snapshot", &["post"], || post(save_snapshot)),
    ("/v1/audit", &["get"], || get(list_events)),
    ("/v1/audit/watch", &["get"], || get(watch_events)),
    ("/v1/audit/verify", &["get"], || get(verify_events)),
    ("/v1/audit/export", &["get"], || get(export_events)),
    ("/v1/nodes/{node}/metrics", &["get"], || get(node_metrics)),
    ("/v1/targets", &["get"], || get(scrape_targets)),
    ("/metrics", &["get"], || get(own_metrics)),
    ("/v1/overview", &["get"], || get(overview)),
    ("/ui", &["get"], || get(ui_folder)),
    ("/ui/", &["get"], || get(ui_page)),
    ("/ui/{file}", &["get"], || get(ui_file)),
    ("/v1/openapi.json", &["get"], || get(openapi_document)),
    ("/livez", &["get"], || get(livez)),
    ("/readyz", &["get"], || get(readyz)),
];

const CONTEXTS_PATH: &str = "/v1/contexts";
const POINTS_PATH: &str = "/v1/points";

/// How the body of a request is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyKind {
    /// Completely, before the handler runs.
    Whole,
    /// By the handler, as a stream. Fails if no data arrives for `limits.api_body_timeout`.
    Stream,
    /// By the handler, as a stream without a time limit, because a person may be typing it.
    Conversation,
}

pub(crate) fn body_kind(path: &str) -> BodyKind {
    match path {
        CONTEXTS_PATH | POINTS_PATH => BodyKind::Stream,
        _ if path.starts_with("/v1/containers/") && path.ends_with("/attach") => BodyKind::Conversation,
        _ => BodyKind::Whole,
    }
}

/// Media type of a watch: one JSON value per line.
const NDJSON: &str = "application/x-ndjson";

pub(crate) fn routes(state: ApiState) -> Router {
    let table =
        ROUTES.iter().fold(Router::new(), |router, (path, _, handlers)| router.route(path, handlers()));
    table.fallback(no_such_path).method_not_allowed_fallback(no_such_method).with_state(state)
}

/// State of the answering node and its view of the fleet.
///
/// Works without a quorum.
#[utoipa::path(get, path = "/v1/status", tag = "fleet", responses(
    (status = 200, body = StatusView), (status = "default", body = ApiError)))]
pub(crate) async fn status(api: FleetAccess) -> Result<Json<StatusView>, ApiError> {
    api.service.status().await.map(Json)
}

/// Lists join tokens, without their secrets.
#[utoipa::path(get, path = "/v1/tokens", tag = "tokens", responses(
    (status = 200, body = Vec<TokenView>), (status = "default", body = ApiError)))]
pub(crate) async fn list_tokens(api: FleetAccess) -> Result<Json<Vec<TokenView>>, ApiError> {
    api.service.list_tokens().await.map(Json)
}

/// Creates a join token.
///
/// Only this reply contains its secret.
#[utoipa::path(post, path = "/v1/tokens", tag = "tokens", request_body = TokenCreate, responses(
    (status = 201, body = TokenCreated), (status = "default", body = ApiError)))]
pub(crate) async fn create_token(
    api: FleetAccess,
    JsonBody(request): JsonBody<TokenCreate>,
) -> Result<(StatusCode, Json<TokenCreated>), ApiError> {
    api.service.create_token(request).await.map(|created| (StatusCode::CREATED, Json(created)))
}

/// Revokes a join token.
///
/// Nodes that have joined with it stay in the fleet.
#[utoipa::path(delete, path = "/v1/tokens/{id}", tag = "tokens", params(("id" = String, Path)), responses(
    (status = 200, body = TokenView), (status = "default", body = ApiError)))]
pub(crate) async fn revoke_token(
    api: FleetAccess,
    PathSegment(id): PathSegment,
) -> Result<Json<TokenView>, ApiError> {
    api.service.revoke_token(id).await.map(Json)
}

/// A reply that streams a watch: one JSON value per line. If the watch fails, the last line is the
/// error.
fn watch_response<T: Serialize + Send + 'static>(
    views: ApiStream<T>,
    shutdown: &CancellationToken,
) -> Response {
    let mut failed = false;
    let lines = views
        .take_until(shutdown.clone().cancelled_owned())
        .take_while(move |item| {
            // The error is the last line, so the stream ends after it.
            let continues = !failed;
            failed |= item.is_err();
            std::future::ready(continues)
        })
        .map(|item| Ok::<_, Infallible>(watch_line(item)));
    ([(header::CONTENT_TYPE, NDJSON)], Body::from_stream(lines)).into_response()
}

fn watch_line<T: Serialize>(item: Result<T, ApiError>) -> Bytes {
    let encoded = match &item {
        Ok(view) => serde_json::to_vec(view),
        Err(error) => serde_json::to_vec(&WatchEnd { error: error.clone() }),
    };
    let mut line = encoded.expect("plain structs of strings and numbers encode as JSON");
    line.push(b'\n');
    Bytes::from(line)
}

/// The OpenAPI document of this API.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "health", responses((status = 200, body = Object)))]
pub(crate) async fn openapi_document() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], openapi::json()).into_response()
}

/// Liveness: status 200 while the process works, else 503.
#[utoipa::path(get, path = "/livez", tag = "health", responses(
    (status = 200, body = HealthView), (status = 503, body = HealthView), (status = "default", body = ApiError)))]
pub(crate) async fn livez(State(api): State<ApiState>) -> Result<(StatusCode, Json<HealthView>), ApiError> {
    let health = api.health.health().await?;
    Ok((health_status(health.live), Json(health)))
}

/// Readiness: status 200 if the node can do its work, else 503 with the reasons.
///
/// A node is ready if it knows a leader, has applied all committed entries, and its engine answers.
#[utoipa::path(get, path = "/readyz", tag = "health", responses(
    (status = 200, body = HealthView), (status = 503, body = HealthView), (status = "default", body = ApiError)))]
pub(crate) async fn readyz(State(api): State<ApiState>) -> Result<(StatusCode, Json<HealthView>), ApiError> {
    let health = api.health.health().await?;
    Ok((health_status(health.ready), Json(health)))
}

fn health_status(is_healthy: bool) -> StatusCode {
    if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

async fn no_such_path(request: Request) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no {}", request.uri().path()))
        .hint("GET /v1/openapi.json lists all paths and methods")
}

async fn no_such_method(request: Request) -> Rejection {
    let message = format!("{} is not allowed on {}", request.method(), request.uri().path());
    let error =
        ApiError::new(ErrorCode::Invalid, message).hint("GET /v1/openapi.json lists all paths and methods");
    Rejection::new(StatusCode::METHOD_NOT_ALLOWED, error)
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Rejection> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok(key) if (1..=IDEMPOTENCY_KEY_MAX_CHARS).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => Err(Rejection::invalid(format!(
            "Idempotency-Key must be 1 to {IDEMPOTENCY_KEY_MAX_CHARS} printable ASCII characters"
        ))),
    }
}

/// A JSON request body. `middleware` has limited its size already.
pub(crate) struct JsonBody<T>(T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Rejection;

    async fn from_request(request: Request, state: &S) -> Result<Self, Rejection> {
        if !is_json(request.headers()) {
            let error = ApiError::new(ErrorCode::Invalid, "the body must be JSON")
                .hint("add the header content-type: application/json; without any fields, send {}");
            return Err(Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error));
        }
        let bytes = Bytes::from_request(request, state)
            .await
            .map_err(|error| Rejection::invalid(format!("the body could not be read: {error}")))?;
        serde_json::from_slice(&bytes).map(JsonBody).map_err(|error| {
            Rejection::invalid(match error.classify() {
                serde_json::error::Category::Data => format!("the body is invalid: {error}"),
                _ => format!("the body is not valid JSON: {error}"),
            })
        })
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or("");
    let media_type = value.split(';').next().unwrap_or("").trim();
    media_type.eq_ignore_ascii_case("application/json")
}

/// The parameter of a path that has only one.
pub(crate) struct PathSegment(String);

impl<S: Send + Sync> FromRequestParts<S> for PathSegment {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Rejection> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(value)) => Ok(Self(value)),
            Err(error) => Err(Rejection::invalid(format!("the path is invalid: {}", error.body_text()))),
        }
    }
}

/// The parsed query string.
pub(crate) struct QueryString<T>(T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryString<T> {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Rejection> {
        match Query::<T>::from_request_parts(parts, state).await {
            Ok(Query(value)) => Ok(Self(value)),
            Err(error) => Err(Rejection::invalid(format!("the query is invalid: {}", error.body_text()))),
        }
    }
}

/// The query string as pairs, for routes where names can be repeated or values need not be UTF-8.
pub(crate) struct QueryPairs(Vec<(String, Vec<u8>)>);

impl QueryPairs {
    /// The pairs with their values as text.
    fn texts(self) -> Result<Vec<(String, String)>, Rejection> {
        let text = |(name, value): (String, Vec<u8>)| match String::from_utf8(value) {
            Ok(value) => Ok((name, value)),
            Err(_) => Err(Rejection::invalid(format!("the query is invalid: {name} is not UTF-8"))),
        };
        self.0.into_iter().map(text).collect()
    }

    /// Parses a boolean parameter. Its name alone means `true`.
    fn flag(name: &str, value: &str) -> Result<bool, Rejection> {
        match value {
            "" | "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(Rejection::invalid(format!("{name} must be true or false, not {value:?}"))),
        }
    }

    fn unknown(name: &str, known: &str) -> Rejection {
        Rejection::invalid(format!("the query is invalid: unknown field {name:?}; known fields: {known}"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for QueryPairs {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Rejection> {
        let pairs = uri::query_pairs(parts.uri.query().unwrap_or(""));
        pairs.map(Self).ok_or_else(|| Rejection::invalid("the query has an invalid percent-encoding"))
    }
}
