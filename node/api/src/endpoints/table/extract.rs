//! Reads the parts of a request, with errors in the API's form.

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri, header};
use serde::de::DeserializeOwned;

use super::output::JSON;
use crate::errors::{ApiError, ErrorCode, Rejection};
use crate::uri;

pub(super) async fn path<T: DeserializeOwned + Send>(parts: &mut Parts) -> Result<T, Rejection> {
    match Path::from_request_parts(parts, &()).await {
        Ok(Path(value)) => Ok(value),
        Err(error) => Err(Rejection::invalid(format!("the path is invalid: {}", error.body_text()))),
    }
}

pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Rejection> {
    match Query::try_from_uri(uri) {
        Ok(Query(value)) => Ok(value),
        Err(error) => Err(Rejection::invalid(format!("the query is invalid: {}", error.body_text()))),
    }
}

/// A body that is said to be JSON. `middleware` has limited its size already.
pub(super) async fn json_bytes(request: Request) -> Result<Bytes, Rejection> {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|value| value.split(';').next()).unwrap_or_default();
    if !media_type.trim().eq_ignore_ascii_case(JSON) {
        let error = ApiError::new(ErrorCode::Invalid, "the body must be JSON")
            .hint("add the header content-type: application/json; without any fields, send {}");
        return Err(Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error));
    }
    let read = Bytes::from_request(request, &()).await;
    read.map_err(|error| Rejection::invalid(format!("the body could not be read: {error}")))
}

pub(super) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Rejection> {
    serde_json::from_slice(body).map_err(|error| {
        Rejection::invalid(match error.classify() {
            serde_json::error::Category::Data => format!("the body is invalid: {error}"),
            _ => format!("the body is not valid JSON: {error}"),
        })
    })
}

/// A JSON request body.
pub(crate) struct JsonBody<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = Rejection;

    async fn from_request(request: Request, _: &S) -> Result<Self, Rejection> {
        json(&json_bytes(request).await?).map(Self)
    }
}

/// The parameter of a path that has only one.
pub(crate) struct PathSegment(pub(crate) String);

impl<S: Send + Sync> FromRequestParts<S> for PathSegment {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
        path(parts).await.map(Self)
    }
}

/// The parsed query string.
pub(crate) struct QueryString<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryString<T> {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Rejection> {
        query(&parts.uri).map(Self)
    }
}

/// The query string as pairs, for routes where names can be repeated or values need not be UTF-8.
pub(crate) struct QueryPairs(pub(crate) Vec<(String, Vec<u8>)>);

impl QueryPairs {
    /// The pairs with their values as text.
    pub(crate) fn texts(self) -> Result<Vec<(String, String)>, Rejection> {
        let text = |(name, value): (String, Vec<u8>)| match String::from_utf8(value) {
            Ok(value) => Ok((name, value)),
            Err(_) => Err(Rejection::invalid(format!("the query is invalid: {name} is not UTF-8"))),
        };
        self.0.into_iter().map(text).collect()
    }

    /// Parses a boolean parameter. Its name alone means `true`.
    pub(crate) fn flag(name: &str, value: &str) -> Result<bool, Rejection> {
        match value {
            "" | "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(Rejection::invalid(format!("{name} must be true or false, not {value:?}"))),
        }
    }

    pub(crate) fn unknown(name: &str, known: &str) -> Rejection {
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
