//! The dashboard: its files, and the document that it draws.

use axum::response::Redirect;

use crate::endpoints::prelude::*;

macro_rules! embedded {
    ($kind:expr, $name:literal) => {
        ($name, $kind, include_str!(concat!("../../ui/", $name)))
    };
}

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Name, type and contents of each file.
const FILES: &[(&str, &str, &str)] = &[
    embedded!("text/html; charset=utf-8", "index.html"),
    embedded!("text/css; charset=utf-8", "style.css"),
    embedded!("image/svg+xml", "icon.svg"),
    embedded!(SCRIPT, "actions.js"),
    embedded!(SCRIPT, "api.js"),
    embedded!(SCRIPT, "app.js"),
    embedded!(SCRIPT, "backups.js"),
    embedded!(SCRIPT, "charts.js"),
    embedded!(SCRIPT, "dom.js"),
    embedded!(SCRIPT, "fleet.js"),
    embedded!(SCRIPT, "home.js"),
    embedded!(SCRIPT, "hosts.js"),
    embedded!(SCRIPT, "incident.js"),
    embedded!(SCRIPT, "login.js"),
    embedded!(SCRIPT, "logs.js"),
    embedded!(SCRIPT, "mirror.js"),
    embedded!(SCRIPT, "names.js"),
    embedded!(SCRIPT, "parts.js"),
    embedded!(SCRIPT, "project.js"),
    embedded!(SCRIPT, "state.js"),
    embedded!(SCRIPT, "words.js"),
];
/// Nothing from elsewhere, and no page around it.
const POLICY: &str = "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

pub(super) async fn ui_folder() -> Redirect {
    Redirect::permanent("/ui/")
}

pub(super) async fn ui_page() -> Response {
    file(&FILES[0])
}

pub(super) async fn ui_file(PathSegment(name): PathSegment) -> Result<Response, Rejection> {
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

pub(super) async fn download(api: FleetAccess) -> Result<Response, ApiError> {
    let (name, pieces) = api.service.dashboard_download().await?;
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c), "_");
    let headers = [
        (header::CONTENT_TYPE, "application/x-tar".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

pub(super) async fn overview(api: FleetAccess, headers: HeaderMap) -> Result<Response, ApiError> {
    let OverviewDocument { tag, json } = api.service.overview().await?;
    let is_known = headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    if is_known {
        return Ok((StatusCode::NOT_MODIFIED, [(header::ETAG, tag)]).into_response());
    }
    let headers = [(header::CONTENT_TYPE, "application/json".to_owned()), (header::ETAG, tag)];
    Ok((headers, json).into_response())
}
