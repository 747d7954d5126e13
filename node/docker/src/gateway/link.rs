//! A connection from the gateway to the engine.
//!
//! Each connection of a client has one of its own. Dropping it closes the socket, and the engine
//! then ends the request: a pull stops when its client goes away. It also means that the API
//! version always belongs to the engine that answers.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use longshore_api::listener::ByteStream;
use longshore_api::timer::within;
use longshore_core::Runtime;
use serde::de::DeserializeOwned;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::Refusal;
use super::request::ApiVersion;

/// How long the engine may take to say its version. A starting one accepts connections long before
/// it answers.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the engine may take to describe a container. It gives such a reply from memory.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest description of a container or image.
const LOOKUP_BYTES_MAX: usize = 8 << 20;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// A body that is passed on piece by piece.
pub type Pieces = UnsyncBoxBody<Bytes, BoxError>;

/// One connection over which the gateway forwards requests to the engine.
pub struct EngineLink {
    sender: http1::SendRequest<Pieces>,
    announced: ApiVersion,
    /// Ends the task that moves bytes over the socket, and so closes it.
    _open: DropGuard,
}

/// The engine's connection as a stream of bytes in both directions, after an upgrade.
pub struct RawLink {
    pub stream: TokioIo<Upgraded>,
    _link: EngineLink,
}

pub(super) fn nothing() -> Pieces {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

fn request(method: Method, path: &str, body: Pieces) -> Result<Request<Pieces>, Refusal> {
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = path.parse().map_err(unavailable)?;
    Ok(request)
}

fn unavailable(why: impl std::fmt::Display) -> Refusal {
    Refusal::Unavailable {
        message: format!("this host's Docker Engine does not answer: {why}"),
        hint: Some("longshore node inspect self".to_owned()),
    }
}

impl EngineLink {
    /// Asks the engine behind `stream` for its API version.
    ///
    /// # Errors
    /// If it does not answer as an engine of a supported version does.
    pub async fn open(stream: io::Result<Box<dyn ByteStream>>) -> Result<Self, Refusal> {
        let stream = TokioIo::new(stream.map_err(unavailable)?);
        let (sender, connection) = http1::handshake(stream).await.map_err(unavailable)?;
        let closed = CancellationToken::new();
        let stop = closed.clone();
        Runtime::run_task("gateway's connection to the engine", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                // Requests that wait for a reply fail with the same error.
                _ = connection.with_upgrades() => {}
            }
        });
        let mut link = Self { sender, announced: ApiVersion::OLDEST, _open: closed.drop_guard() };
        let pinged = within(PING_TIMEOUT, link.get("/_ping")).await;
        let pinged =
            pinged.ok_or_else(|| unavailable(format!("no reply in {} s", PING_TIMEOUT.as_secs())))??;
        let version = pinged.headers().get("api-version").and_then(|version| version.to_str().ok());
        let version =
            version.and_then(ApiVersion::parse).ok_or_else(|| unavailable("it sent no API version"))?;
        if version < ApiVersion::OLDEST {
            return Err(unavailable(format!("it is too old, with API version {version}")));
        }
        // Otherwise the connection could not be used again.
        Limited::new(pinged.into_body(), LOOKUP_BYTES_MAX).collect().await.map_err(unavailable)?;
        link.announced = ApiVersion::announced(version);
        Ok(link)
    }

    /// The newest API version for clients.
    pub fn announced(&self) -> ApiVersion {
        self.announced
    }

    /// Waits until the previous reply has been read. Returns false if the connection is closed.
    pub async fn is_ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends a request, and returns the head of the reply.
    pub async fn send(&mut self, mut request: Request<Pieces>) -> Result<Response<Incoming>, Refusal> {
        request.headers_mut().insert(HOST, HeaderValue::from_static("docker"));
        self.sender.ready().await.map_err(unavailable)?;
        self.sender.send_request(request).await.map_err(|error| {
            // The check of a streamed body can fail while it is sent.
            let refusal = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<Refusal>());
            refusal.cloned().unwrap_or_else(|| unavailable(&error))
        })
    }

    async fn get(&mut self, path: &str) -> Result<Response<Incoming>, Refusal> {
        self.send(request(Method::GET, path, nothing())?).await
    }

    /// Gets a description from the engine. `None`: the status is 404.
    pub(super) async fn look_up<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>, Refusal> {
        match self.describe(path).await {
            Err(Refusal::Engine { status: 404, .. }) => Ok(None),
            described => described.map(Some),
        }
    }

    /// As [`look_up`](Self::look_up), but with the engine's own error if the status is 404.
    pub(super) async fn describe<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, Refusal> {
        let path = format!("/v{}{path}", self.announced);
        self.ask(request(Method::GET, &path, nothing())?, &path).await
    }

    /// Creates something, and returns the engine's reply.
    pub(super) async fn create<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: String,
    ) -> Result<T, Refusal> {
        let path = format!("/v{}{path}", self.announced);
        let body = Full::from(body).map_err(|never| match never {}).boxed_unsync();
        let mut request = request(Method::POST, &path, body)?;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self.ask(request, &path).await
    }

    async fn ask<T: DeserializeOwned>(&mut self, request: Request<Pieces>, path: &str) -> Result<T, Refusal> {
        let asked = async {
            let reply = self.send(request).await?;
            let status = reply.status();
            let body = Limited::new(reply.into_body(), LOOKUP_BYTES_MAX).collect().await;
            Ok::<_, Refusal>((status, body.map_err(unavailable)?.to_bytes()))
        };
        let answered = within(LOOKUP_TIMEOUT, asked).await;
        let (status, body) = answered.ok_or_else(|| unavailable(format!("no reply to {path}")))??;
        match status {
            StatusCode::OK | StatusCode::CREATED => serde_json::from_slice(&body)
                .map_err(|error| unavailable(format!("unexpected reply to {path}: {error}"))),
            _ => Err(Refusal::engine(status.as_u16(), &body)),
        }
    }

    /// The raw connection after the engine has accepted an upgrade.
    pub async fn into_raw(self, reply: Response<Incoming>) -> Result<RawLink, Refusal> {
        let upgraded = hyper::upgrade::on(reply).await.map_err(unavailable)?;
        Ok(RawLink { stream: TokioIo::new(upgraded), _link: self })
    }
}

/// Asks for an upgrade to this protocol. Docker has `tcp` for raw streams.
pub(super) fn ask_for_upgrade(headers: &mut HeaderMap, protocol: HeaderValue) {
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
}
