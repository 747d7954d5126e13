//! The dashboard: its files, and the document that it draws.

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};

use super::PathSegment;
use crate::errors::Rejection;
use crate::fleet_access::FleetAccess;
use crate::types::*;

/// Name, type and contents of each file.
const FILES: [(&str, &str, &str); 4] = [
    ("index.html", "text/html; charset=utf-8", include_str!("../ui/index.html")),
    ("app.js", "text/javascript; charset=utf-8", include_str!("../ui/app.js")),
    ("style.css", "text/css; charset=utf-8", include_str!("../ui/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("../ui/icon.svg")),
];
/// Nothing from elsewhere, and no page around it.
const POLICY: &str = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

pub(crate) async fn ui_folder() -> Redirect {
    Redirect::permanent("/ui/")
}

pub(crate) async fn ui_page() -> Response {
    file(&FILES[0])
}

pub(crate) async fn ui_file(PathSegment(name): PathSegment) -> Result<Response, Rejection> {
    let found = FILES.iter().find(|(known, ..)| *known == name);
    found
        .map(file)
        .ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("there is no file {name:?}")).into())
}

fn file((_, kind, text): &(&str, &'static str, &'static str)) -> Response {
    let headers = [
        (header::CONTENT_TYPE, *kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        // After an upgrade, the page must fit the node.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, *text).into_response()
}

/// What the dashboard shows, for its page only: the fields can change with every release.
///
/// Status 304 if nothing has changed since the `ETag` in `If-None-Match`.
#[utoipa::path(get, path = "/v1/overview", tag = "fleet", responses(
    (status = 200, body = Object), (status = 304), (status = "default", body = ApiError)))]
pub(crate) async fn overview(api: FleetAccess, headers: HeaderMap) -> Result<Response, ApiError> {
    let OverviewDocument { tag, json } = api.service.overview().await?;
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response());
    }
    let headers = [(header::CONTENT_TYPE, "application/json".to_owned()), (header::ETAG, tag)];
    Ok((headers, json).into_response())
}
