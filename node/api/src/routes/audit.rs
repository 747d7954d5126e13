//! Routes of the audit log.

use std::convert::Infallible;

use axum::Json;
use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;

use super::{NDJSON, QueryString, watch_line, watch_response};
use crate::fleet_access::FleetAccess;
use crate::types::*;

/// Lists the events of the audit log, newest first.
///
/// Works without a quorum. The last events may then be missing.
#[utoipa::path(get, path = "/v1/audit", tag = "audit", params(
    ("limit" = Option<u32>, Query, description = "Maximum number of events; default 100, at most 1000"),
    ("severity" = Option<String>, Query, description = "info, warn or critical: this severity or a higher one"),
    ("kind" = Option<String>, Query, description = "Only events of this kind, such as BLOCKED_IMAGE"),
    ("user" = Option<String>, Query, description = "Only events of this user; also root and fleet"),
    ("session" = Option<String>, Query, description = "Only events of this session"),
    ("since_ms" = Option<u64>, Query, description = "Only events at or after this time, in ms since the Unix epoch"),
    ("after" = Option<String>, Query, description = "`next` of the previous page")),
    responses(
    (status = 200, body = AuditPage), (status = "default", body = ApiError)))]
pub(crate) async fn list_events(
    api: FleetAccess,
    QueryString(query): QueryString<AuditQuery>,
) -> Result<Json<AuditPage>, ApiError> {
    api.service.list_events(query).await.map(Json)
}

/// Streams events as they happen, as one JSON value per line. The stream has no end.
///
/// Errors are reported as in the watch of an operation.
#[utoipa::path(get, path = "/v1/audit/watch", tag = "audit", params(
    ("severity" = Option<String>, Query, description = "info, warn or critical: this severity or a higher one"),
    ("kind" = Option<String>, Query, description = "Only events of this kind, such as BLOCKED_IMAGE"),
    ("user" = Option<String>, Query, description = "Only events of this user; also root and fleet"),
    ("session" = Option<String>, Query, description = "Only events of this session"),
    ("since_ms" = Option<u64>, Query, description = "Begin with events at this time, in ms since the Unix epoch; default: now"),
    ("after" = Option<String>, Query, description = "`latest` of a list of events, or the last events that the client has")),
    responses(
    (status = 200, body = AuditEventView, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn watch_events(
    api: FleetAccess,
    QueryString(query): QueryString<AuditQuery>,
) -> Result<Response, ApiError> {
    let events = api.service.watch_events(query).await?;
    Ok(watch_response(events, &api.shutdown))
}

/// Compares the audit logs of all replicas, and recomputes all hashes on every node.
///
/// Takes about a second for each million events.
#[utoipa::path(get, path = "/v1/audit/verify", tag = "audit", responses(
    (status = 200, body = AuditVerification), (status = "default", body = ApiError)))]
pub(crate) async fn verify_events(api: FleetAccess) -> Result<Json<AuditVerification>, ApiError> {
    api.service.verify_events().await.map(Json)
}

/// Exports the audit log with its hashes, as one JSON value per line.
///
/// `longshore audit verify --file` checks the lines. Errors are reported as in the watch of an
/// operation.
#[utoipa::path(get, path = "/v1/audit/export", tag = "audit", params(
    ("since_ms" = Option<u64>, Query, description = "Begin with the events at this time, in ms since the Unix epoch"),
    ("after" = Option<String>, Query, description = "Continue after these events: `GROUP.NUMBER,...`"),
    ("follow" = Option<bool>, Query, description = "Continue with new events")),
    responses(
    (status = 200, body = Object, content_type = "application/x-ndjson"),
    (status = "default", body = ApiError)))]
pub(crate) async fn export_events(
    api: FleetAccess,
    QueryString(query): QueryString<AuditExportQuery>,
) -> Result<Response, ApiError> {
    let lines = api.service.export_events(query).await?;
    let shutdown = api.shutdown.as_ref().clone();
    let lines = lines.take_until(shutdown.cancelled_owned()).map(|lines| {
        Ok::<_, Infallible>(match lines {
            Ok(lines) => Bytes::from(lines),
            Err(error) => watch_line::<()>(Err(error)),
        })
    });
    Ok(([(header::CONTENT_TYPE, NDJSON)], Body::from_stream(lines)).into_response())
}
