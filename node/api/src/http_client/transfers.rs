//! Requests and replies that are streamed, because they can be larger than memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{Method, header};
use serde::de::DeserializeOwned;

use super::{Client, ClientError};
use crate::timer::within;

/// A file that a node sends, in pieces.
#[derive(Debug)]
pub struct Download {
    client: Client,
    body: Incoming,
    what: &'static str,
}

impl Download {
    /// The next piece; `None` at the end. The time limit applies to each piece.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        match within(self.client.reply_timeout, self.body.frame()).await {
            Some(Some(Ok(frame))) => Ok(Some(frame.into_data().unwrap_or_default())),
            Some(Some(Err(error))) => Err(self.client.interrupted(error)),
            Some(None) => Ok(None),
            None => Err(self.client.interrupted(format!("{} is incomplete", self.what))),
        }
    }
}

impl Client {
    /// `what`: the file's name in errors.
    pub(crate) async fn download(&self, path: &str, what: &'static str) -> Result<Download, ClientError> {
        let response = self.send(Method::POST, path, None, None).await?;
        if !response.status().is_success() {
            let (parts, bytes) = self.read_whole(response).await?;
            return Err(self.error_of(&parts, &bytes));
        }
        Ok(Download { client: self.clone(), body: response.into_body(), what })
    }

    /// The time limit for the reply starts again whenever the node accepts a piece.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        path: &str,
        content_type: &str,
        bytes: Option<u64>,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Result<T, ClientError> {
        let mut sender = self.connect_for().await?;
        let accepted = Arc::new(AtomicU64::new(0));
        let counted = {
            let accepted = Arc::clone(&accepted);
            pieces.map(move |piece| {
                accepted.fetch_add(1, Ordering::Relaxed);
                piece.map(Frame::data)
            })
        };
        let request = self.request(Method::POST, path).header(header::CONTENT_TYPE, content_type);
        let request = bytes
            .into_iter()
            .fold(request, |request, bytes| request.header(header::CONTENT_LENGTH, bytes))
            .body(StreamBody::new(Box::pin(counted)))
            .map_err(|error| self.unexpected_reply(error))?;
        let mut reply = Box::pin(sender.send_request(request));
        let response = loop {
            let before = accepted.load(Ordering::Relaxed);
            match within(self.reply_timeout, &mut reply).await {
                Some(reply) => break reply.map_err(|error| self.no_reply(error))?,
                None if accepted.load(Ordering::Relaxed) > before => {}
                None => {
                    let seconds = self.reply_timeout.as_secs_f64();
                    return Err(self.interrupted(format!("it accepted no data for {seconds} s")));
                }
            }
        };
        let (parts, body) = self.read_whole(response).await?;
        if !parts.status.is_success() {
            return Err(self.error_of(&parts, &body));
        }
        serde_json::from_slice(&body).map_err(|error| self.unexpected_reply(error))
    }
}
