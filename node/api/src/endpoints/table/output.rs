//! The kinds of replies of a declared endpoint: how the server sends each, how the client receives
//! it, and how the OpenAPI document describes it.

use std::convert::Infallible;
use std::pin::Pin;

use axum::body::{Body, Bytes};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;
use utoipa::openapi::Array;

use super::fleet_access::FleetAccess;
use super::input::Outgoing;
use super::openapi::Description;
use crate::errors::{ApiError, WatchEnd};
use crate::http_client::{self, Client, ClientError};

pub(super) const JSON: &str = "application/json";
/// One JSON value per line.
pub(crate) const NDJSON: &str = "application/x-ndjson";

/// A reply or a request body that arrives in pieces.
pub type ApiStream<T> = Pin<Box<dyn Stream<Item = Result<T, ApiError>> + Send>>;

pub(crate) type Json = Whole<200, false>;
pub(crate) type Vec = Whole<200, true>;
pub(crate) type Created = Whole<201, false>;

/// One JSON value.
pub(crate) struct Whole<const STATUS: u16, const IS_LIST: bool>;

impl<const STATUS: u16, const IS_LIST: bool> Whole<STATUS, IS_LIST> {
    pub(crate) fn send(mut value: impl Serialize + 'static, api: &FleetAccess) -> Response {
        api.known_values.adapt(&mut value);
        let status = StatusCode::from_u16(STATUS).expect("the statuses above are valid");
        (status, axum::Json(value).into_response()).into_response()
    }

    pub(crate) async fn receive<T: DeserializeOwned>(
        client: &Client,
        call: Outgoing,
    ) -> Result<T, ClientError> {
        client.call(call.method, &call.path, call.body, None).await
    }

    pub(crate) fn describe<T: ToSchema>(it: &mut Description) {
        let item = it.named::<T>();
        it.reply(&STATUS.to_string(), "", JSON, if IS_LIST { Array::new(item).into() } else { item });
    }
}

/// One JSON value per line. If the watch fails, the last line is the error.
pub(crate) struct Watch;

impl Watch {
    pub(crate) fn send<T: Serialize + Send + 'static>(views: ApiStream<T>, api: &FleetAccess) -> Response {
        let mut failed = false;
        let lines = views
            .take_until(api.shutdown.as_ref().clone().cancelled_owned())
            .take_while(move |item| {
                // The error is the last line, so the stream ends after it.
                let continues = !failed;
                failed |= item.is_err();
                std::future::ready(continues)
            })
            .map(|item| Ok::<_, Infallible>(Self::line(item)));
        ([(header::CONTENT_TYPE, NDJSON)], Body::from_stream(lines)).into_response()
    }

    pub(crate) fn line<T: Serialize>(item: Result<T, ApiError>) -> Bytes {
        let encoded = match item {
            Ok(view) => serde_json::to_vec(&view),
            Err(error) => serde_json::to_vec(&WatchEnd { error }),
        };
        let mut line = encoded.expect("plain structs of strings and numbers encode as JSON");
        line.push(b'\n');
        Bytes::from(line)
    }

    pub(crate) async fn receive<T: DeserializeOwned>(
        client: &Client,
        call: Outgoing,
    ) -> Result<http_client::Watch<T>, ClientError> {
        let response = client.send(call.method, &call.path, call.body, None).await?;
        client.read_watch(response).await
    }

    pub(crate) fn describe<T: ToSchema>(it: &mut Description) {
        let line = it.named::<T>();
        it.named::<WatchEnd>();
        it.reply("200", "", NDJSON, line);
    }
}
