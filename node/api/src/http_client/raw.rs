//! Arbitrary requests and unparsed replies, for `longshore api`.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, StatusCode, Version};

use super::{Client, ClientError};

/// A reply with any status. Its body has not been read yet.
#[derive(Debug)]
pub struct RawReply {
    pub version: Version,
    pub status: StatusCode,
    pub headers: HeaderMap,
    body: Incoming,
    target: String,
}

impl Client {
    /// Sends a request to `path`, which can include a query, and waits for the headers of the
    /// reply. No status counts as an error. `headers` replace those that the client sets.
    pub async fn raw(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<RawReply, ClientError> {
        let mut sender = self.connect().await?;
        let mut request = self.request(method, path);
        if let Some(own) = request.headers_mut() {
            own.extend(headers);
        }
        let (parts, body) = self.exchange(&mut sender, request, body).await?.into_parts();
        let target = self.target.to_string();
        Ok(RawReply { version: parts.version, status: parts.status, headers: parts.headers, body, target })
    }
}

impl RawReply {
    /// The next bytes of the body; `None` at its end. There is no time limit, because a watch can
    /// be silent for long.
    ///
    /// # Errors
    /// [`ClientError::Interrupted`], if the connection breaks.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            match self.body.frame().await {
                // Trailers are ignored.
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => return Ok(Some(data)),
                    Err(_) => continue,
                },
                Some(Err(error)) => {
                    let detail = error.to_string();
                    return Err(ClientError::Interrupted { target: self.target.clone(), detail });
                }
                None => return Ok(None),
            }
        }
    }
}
