//! Sends traces to a collector over HTTP.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, Method};
use longshore_api::client::{Client, ClientError, Target};
use longshore_api::config::TraceEndpoint;
use longshore_raft::transport::BoxFuture;

use crate::ports::{CollectorReply, TraceCollector};

/// More of a reply is ignored.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// See the module's docs.
#[derive(Debug)]
pub(super) struct HttpCollector {
    client: Client,
    path: String,
}

impl HttpCollector {
    pub(super) fn new(endpoint: TraceEndpoint) -> Self {
        let TraceEndpoint { authority, path } = endpoint;
        Self { client: Client::new(Target::Tcp(authority)), path }
    }
}

async fn post(client: &Client, path: &str, request: Bytes) -> Result<CollectorReply, ClientError> {
    let protobuf = HeaderValue::from_static("application/x-protobuf");
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, protobuf)]);
    let mut reply = client.raw(Method::POST, path, headers, request).await?;
    let mut body = BytesMut::new();
    while let Some(chunk) = reply.chunk().await? {
        if body.len() + chunk.len() > REPLY_BYTES_MAX {
            break;
        }
        body.extend_from_slice(&chunk);
    }
    let seconds = |value: &HeaderValue| value.to_str().ok()?.trim().parse().ok();
    Ok(CollectorReply {
        status: reply.status.as_u16(),
        retry_after: reply.headers.get(RETRY_AFTER).and_then(seconds).map(Duration::from_secs),
        body: body.freeze(),
    })
}

impl TraceCollector for HttpCollector {
    fn export(&self, request: Bytes) -> BoxFuture<Result<CollectorReply, String>> {
        let (client, path) = (self.client.clone(), self.path.clone());
        Box::pin(async move { post(&client, &path, request).await.map_err(|error| error.to_string()) })
    }
}
