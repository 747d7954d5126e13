//! Attaching to processes in containers.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{Method, header};
use serde::Serialize;

use super::{Client, ClientError, Watch, body};
use crate::timer::within;
use crate::types::*;
use crate::uri::encode;

fn line<T: Serialize>(value: &T) -> Result<Frame<Bytes>, Infallible> {
    Ok(Frame::data([&body(value)[..], b"\n"].concat().into()))
}

impl Client {
    /// Attaches to a process: sends it `input`, and returns its output and exit code. Input is sent
    /// until its stream ends or the watch is dropped.
    pub async fn attach(
        &self,
        container: &str,
        request: &AttachRequest,
        input: impl Stream<Item = InputView> + Send + 'static,
    ) -> Result<Watch<OutputView>, ClientError> {
        let mut sender = self.connect_for().await?;
        let lines = stream::iter([line(request)]).chain(input.map(|input| line(&input)));
        let path = format!("/v1/containers/{}/attach", encode(container));
        let request = self
            .request(Method::POST, &path)
            .header(header::CONTENT_TYPE, "application/x-ndjson")
            .body(StreamBody::new(Box::pin(lines)))
            .map_err(|error| self.unexpected_reply(error))?;
        let response = match within(self.reply_timeout, sender.send_request(request)).await {
            Some(reply) => reply.map_err(|error| self.no_reply(error))?,
            None => return Err(self.interrupted("the process did not start in time")),
        };
        self.read_watch(response).await
    }
}
