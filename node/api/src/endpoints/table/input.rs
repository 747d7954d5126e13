//! The kinds of arguments of a declared endpoint: how the client writes each, how the server reads
//! it, and how the OpenAPI document describes it.

use std::collections::VecDeque;

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::{Method, Uri};
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::openapi::path::ParameterIn;
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::{Content, Required};
use utoipa::{IntoParams, ToSchema};

use super::extract;
use super::openapi::Description;
use super::output::JSON;
use crate::errors::Rejection;
use crate::http_client::body;
use crate::uri::encode;

/// A request that a client is about to send.
pub(crate) struct Outgoing {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: Option<Bytes>,
}

impl Outgoing {
    pub(crate) fn new(method: Method, path: &str) -> Self {
        Self { method, path: path.to_owned(), body: None }
    }
}

/// A request that the server has got.
pub(crate) struct Incoming {
    segments: VecDeque<String>,
    uri: Uri,
    /// An error counts only if the endpoint takes a body. That of a GET is not read.
    json: Option<Result<Bytes, Rejection>>,
}

impl<S: Send + Sync> FromRequest<S> for Incoming {
    type Rejection = Rejection;

    async fn from_request(request: Request, _: &S) -> Result<Self, Rejection> {
        let (mut parts, body) = request.into_parts();
        let (segments, uri) = (extract::path(&mut parts).await?, parts.uri.clone());
        let json = match parts.method.is_safe() {
            true => None,
            false => Some(extract::json_bytes(Request::from_parts(parts, body)).await),
        };
        Ok(Self { segments, uri, json })
    }
}

/// The next parameter of the path.
pub(crate) struct Path;

impl Path {
    pub(crate) fn write(call: Outgoing, value: &str) -> Outgoing {
        // Braces in earlier values are encoded.
        let around = call.path.split_once('{').zip(call.path.split_once('}'));
        let ((before, _), (_, after)) = around.expect("the declared path has this parameter");
        Outgoing { path: [before, &encode(value), after].concat(), ..call }
    }

    pub(crate) fn read(call: &mut Incoming) -> Result<String, Rejection> {
        call.segments.pop_front().ok_or_else(|| Rejection::invalid("the path lacks a parameter"))
    }
}

/// The query string: a parameter for each field of a struct.
pub(crate) struct Query;

impl Query {
    pub(crate) fn write(call: Outgoing, value: &impl Serialize) -> Outgoing {
        Outgoing { path: with_query(call.path, value), ..call }
    }

    pub(crate) fn read<T: DeserializeOwned>(call: &mut Incoming) -> Result<T, Rejection> {
        extract::query(&call.uri)
    }

    pub(crate) fn describe<T: IntoParams>(it: &mut Description) {
        it.operation.parameters = Some(T::into_params(|| Some(ParameterIn::Query)));
    }
}

pub(crate) fn with_query(path: String, query: &impl Serialize) -> String {
    let query = serde_urlencoded::to_string(query).expect("a query is a struct of strings and numbers");
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

/// The body.
pub(crate) struct Json;

impl Json {
    pub(crate) fn write(call: Outgoing, value: &impl Serialize) -> Outgoing {
        Outgoing { body: Some(body(value)), ..call }
    }

    pub(crate) fn read<T: DeserializeOwned>(call: &mut Incoming) -> Result<T, Rejection> {
        extract::json(&call.json.take().transpose()?.unwrap_or_default())
    }

    pub(crate) fn describe<T: ToSchema>(it: &mut Description) {
        let body = RequestBody::builder().content(JSON, Content::new(Some(it.named::<T>())));
        it.operation.request_body = Some(body.required(Some(Required::True)).build());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::AuditQuery;

    #[test]
    fn value_is_never_taken_for_the_next_parameter() {
        let call = Path::write(Outgoing::new(Method::PUT, "/users/{user}/roles/{role}"), "{role}/?");
        assert_eq!(Path::write(call, "..").path, "/users/%7Brole%7D%2F%3F/roles/%2E%2E");
    }

    proptest! {
        #[test]
        fn server_reads_the_query_that_the_client_wrote(user: Option<String>, since_ms: Option<u64>) {
            let query = AuditQuery { user, since_ms, ..AuditQuery::default() };
            let uri = with_query("/v1/audit".to_owned(), &query).parse().unwrap();
            prop_assert_eq!(extract::query::<AuditQuery>(&uri).unwrap(), query);
        }
    }
}
