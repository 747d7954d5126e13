//! How the client connects, sends a request and reads the reply. Its methods for the endpoints come
//! from their declarations.

mod raw;
mod reply_first;
mod transfers;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, header};
use hyper_util::rt::TokioIo;
use longshore_core::Runtime;
use longshore_core::access_token::AccessToken;
use longshore_model::operations::TraceParent;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use self::reply_first::ReplyFirst;
use crate::connector::{Target, TargetError};
use crate::errors::{ApiError, ErrorCode, WatchEnd};
use crate::identity::TRACE_PARENT;
use crate::limits::REPLY_MAX_BYTES;
use crate::listener::ByteStream;
use crate::timer::within;
use crate::tls::TlsError;
pub use raw::RawReply;
pub use transfers::Download;

/// Time limit for connecting. The node is usually on the same host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for a reply. Nodes limit their own work to much less, so it only expires if the
/// node's process is stopped or swapped out.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Tells this client from those up to 0.25.0, which get older values in some replies.
const CLIENT_VERSION: &str = "x-longshore-client";

/// Why a call did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node replied with an error.
    #[error("{error}")]
    Api { error: ApiError, request_id: Option<String> },
    /// No process listens there. Nothing was sent.
    #[error("no longshore is running at {target}")]
    NotRunning { target: String },
    /// The user may not open the socket. Nothing was sent.
    #[error("no permission to use {target}")]
    NoPermission { target: String },
    /// The connection failed for another reason. Nothing was sent.
    #[error("cannot connect to {target}: {detail}")]
    Unreachable { target: String, detail: String },
    /// The server does not speak TLS, or one side does not accept the other's certificate. The
    /// request was not handled.
    #[error("no secure connection to {target}: {error}")]
    Tls { target: String, error: TlsError },
    /// The request was sent, but the connection broke or the reply took too long. The outcome is
    /// unknown.
    #[error("no complete reply from {target}: {detail}")]
    Interrupted { target: String, detail: String },
    /// The reply is not that of a longshore node of this version.
    #[error("unexpected reply from {target}: {detail}")]
    NotUnderstood { target: String, detail: String },
}

impl ClientError {
    /// Whether a retry with the same idempotency key is likely to succeed soon.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Api { error, .. } => {
                matches!(error.code, ErrorCode::NoQuorum | ErrorCode::OutcomeUnknown | ErrorCode::Busy)
            }
            Self::NotRunning { .. } | Self::Unreachable { .. } | Self::Interrupted { .. } => true,
            Self::NoPermission { .. } | Self::Tls { .. } | Self::NotUnderstood { .. } => false,
        }
    }
}

pub(crate) type Sender = http1::SendRequest<Full<Bytes>>;

/// Chooses the node for each connection of a client. No request is ever sent twice.
pub trait Route: std::fmt::Debug + std::fmt::Display + Send + Sync {
    /// A node that has answered since the last doubt.
    fn target(&self) -> BoxFuture<'_, Result<Target, ClientError>>;

    /// A connection to that node has failed.
    fn doubt(&self);
}

/// A client of one node.
#[derive(Debug, Clone)]
pub struct Client {
    target: Target,
    pub(crate) reply_timeout: Duration,
    /// The header `Authorization` of every request.
    authorization: Option<HeaderValue>,
    /// The trace that every request belongs to.
    trace: Option<TraceParent>,
    /// It replaces `target`.
    route: Option<Arc<dyn Route>>,
}

impl Client {
    pub fn new(target: Target) -> Self {
        Self { target, reply_timeout: REPLY_TIMEOUT, authorization: None, trace: None, route: None }
    }

    /// Identifies the client with an access token.
    ///
    /// # Errors
    /// The address is that of plain http, where others could read the token.
    pub fn with_token(mut self, token: &AccessToken) -> Result<Self, TargetError> {
        if let Target::Tcp(_) = self.target {
            return Err(TargetError::TokenOverHttp(self.target.to_string()));
        }
        let header = Zeroizing::new(["Bearer ", token.reveal().as_str()].concat());
        let mut header = HeaderValue::from_str(&header).expect("a token is plain ASCII");
        // Hides it in `Debug` output.
        header.set_sensitive(true);
        self.authorization = Some(header);
        Ok(self)
    }

    /// The access token that identifies this client.
    pub fn token(&self) -> Option<&[u8]> {
        self.authorization.as_ref()?.as_bytes().strip_prefix(b"Bearer ")
    }

    /// Makes the operations of this client a part of a trace.
    pub fn with_trace(self, trace: Option<TraceParent>) -> Self {
        Self { trace, ..self }
    }

    /// The same client for another node. Plain http never gets its token.
    pub fn with_target(self, target: Target) -> Self {
        let authorization = self.authorization.filter(|_| !matches!(target, Target::Tcp(_)));
        Self { target, authorization, route: None, ..self }
    }

    /// Lets a route choose the node.
    pub fn with_route(self, route: Arc<dyn Route>) -> Self {
        Self { route: Some(route), ..self }
    }

    /// The node, for messages.
    pub fn place(&self) -> String {
        self.route.as_ref().map_or_else(|| self.target.to_string(), ToString::to_string)
    }

    async fn open(&self, target: &Target) -> Result<Box<dyn ByteStream>, ClientError> {
        match within(CONNECT_TIMEOUT, target.connect()).await {
            Some(connected) => connected.map_err(|error| self.connect_error(&error)),
            None => Err(self.unreachable(format!("no connection within {CONNECT_TIMEOUT:?}"))),
        }
    }

    async fn open_by(&self, route: &dyn Route) -> Result<Box<dyn ByteStream>, ClientError> {
        if let Ok(stream) = self.open(&route.target().await?).await {
            return Ok(stream);
        }
        route.doubt();
        self.open(&route.target().await?).await
    }

    /// Sets the time limit for replies.
    pub fn with_reply_timeout(mut self, reply_timeout: Duration) -> Self {
        self.reply_timeout = reply_timeout;
        self
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The body of the reply to `GET path`, as the node sends it.
    pub async fn document(&self, path: &str) -> Result<Bytes, ClientError> {
        self.reply(Method::GET, path, None, None).await
    }

    pub(crate) async fn read_watch<T: DeserializeOwned>(
        &self,
        response: Response<Incoming>,
    ) -> Result<Watch<T>, ClientError> {
        if !response.status().is_success() {
            let (parts, bytes) = self.read_whole(response).await?;
            return Err(self.error_of(&parts, &bytes));
        }
        let target = self.place();
        let body = response.into_body();
        Ok(Watch { body, buffer: Vec::new(), scanned: 0, target, items: PhantomData })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.call(Method::GET, path, None, None).await
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        let reply = self.reply(method, path, body, key).await?;
        serde_json::from_slice(&reply).map_err(|error| self.unexpected_reply(error))
    }

    /// The body of the reply, unless the reply is an error.
    async fn reply(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        key: Option<&str>,
    ) -> Result<Bytes, ClientError> {
        let response = self.send(method, path, body, key).await?;
        let (parts, bytes) = self.read_whole(response).await?;
        if !parts.status.is_success() {
            return Err(self.error_of(&parts, &bytes));
        }
        Ok(bytes)
    }

    /// Connects, sends the request, and waits for the headers of the reply. `body` must be JSON.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        key: Option<&str>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut sender = self.connect().await?;
        let mut request = self.request(method, path);
        if body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        self.exchange(&mut sender, request, body.unwrap_or_default()).await
    }

    pub(crate) async fn connect(&self) -> Result<Sender, ClientError> {
        self.connect_for().await
    }

    /// Connects for requests whose body has the type `B`.
    pub(crate) async fn connect_for<B>(&self) -> Result<http1::SendRequest<B>, ClientError>
    where
        B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let stream = match &self.route {
            Some(route) => Box::pin(self.open_by(&**route)).await?,
            None => self.open(&self.target).await?,
        };
        let (sender, connection) = http1::handshake(TokioIo::new(ReplyFirst::new(stream)))
            .await
            .map_err(|error| self.unreachable(error))?;
        // The task ends when the reply is read or dropped. The caller gets its errors from the
        // reply.
        drop(Runtime::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a connection to the API ended");
            }
        }));
        Ok(sender)
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> hyper::http::request::Builder {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.target.host())
            .header(CLIENT_VERSION, env!("CARGO_PKG_VERSION"));
        let request = match &self.trace {
            Some(trace) => request.header(TRACE_PARENT, trace.to_string()),
            None => request,
        };
        match &self.authorization {
            Some(token) => request.header(header::AUTHORIZATION, token),
            None => request,
        }
    }

    pub(crate) async fn exchange(
        &self,
        sender: &mut Sender,
        request: hyper::http::request::Builder,
        body: Bytes,
    ) -> Result<Response<Incoming>, ClientError> {
        let request = request.body(Full::new(body)).map_err(|error| {
            let error = ApiError::new(ErrorCode::Invalid, format!("the request cannot be sent: {error}"));
            ClientError::Api { error, request_id: None }
        })?;
        match within(self.reply_timeout, sender.send_request(request)).await {
            Some(reply) => reply.map_err(|error| self.no_reply(error)),
            None => Err(self.interrupted(format!("no reply within {} s", self.reply_timeout.as_secs_f64()))),
        }
    }

    pub(crate) async fn read_whole(
        &self,
        response: Response<Incoming>,
    ) -> Result<(hyper::http::response::Parts, Bytes), ClientError> {
        let (parts, body) = response.into_parts();
        match within(self.reply_timeout, Limited::new(body, REPLY_MAX_BYTES).collect()).await {
            Some(Ok(collected)) => Ok((parts, collected.to_bytes())),
            Some(Err(error)) if error.is::<LengthLimitError>() => Err(self.unexpected_reply(error)),
            Some(Err(error)) => Err(self.interrupted(error)),
            None => Err(self.interrupted("the reply is incomplete")),
        }
    }

    /// The error in a reply.
    pub(crate) fn error_of(&self, parts: &hyper::http::response::Parts, bytes: &[u8]) -> ClientError {
        let request_id = parts.headers.get("x-request-id").and_then(|id| id.to_str().ok()).map(str::to_owned);
        match serde_json::from_slice(bytes) {
            Ok(error) => ClientError::Api { error, request_id },
            Err(_) => self.unexpected_reply(format!("HTTP status {}", parts.status)),
        }
    }

    fn connect_error(&self, error: &std::io::Error) -> ClientError {
        let target = self.place();
        if let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) {
            return ClientError::Tls { target, error: error.clone() };
        }
        match error.kind() {
            std::io::ErrorKind::NotFound | std::io::ErrorKind::ConnectionRefused => {
                ClientError::NotRunning { target }
            }
            std::io::ErrorKind::PermissionDenied => ClientError::NoPermission { target },
            _ => ClientError::Unreachable { target, detail: error.to_string() },
        }
    }

    pub(crate) fn unreachable(&self, detail: impl ToString) -> ClientError {
        ClientError::Unreachable { target: self.place(), detail: detail.to_string() }
    }

    /// The error of a request that was sent and got no reply.
    pub(crate) fn no_reply(&self, error: hyper::Error) -> ClientError {
        match self.target.refusal(&error) {
            Some(error) => ClientError::Tls { target: self.place(), error },
            None => self.interrupted(error),
        }
    }

    pub(crate) fn interrupted(&self, detail: impl ToString) -> ClientError {
        self.route.iter().for_each(|route| route.doubt());
        ClientError::Interrupted { target: self.place(), detail: detail.to_string() }
    }

    pub(crate) fn unexpected_reply(&self, detail: impl ToString) -> ClientError {
        ClientError::NotUnderstood { target: self.place(), detail: detail.to_string() }
    }
}

/// A stream of views, with one JSON value per line.
#[derive(Debug)]
pub struct Watch<T> {
    body: Incoming,
    buffer: Vec<u8>,
    /// Number of bytes of `buffer` that contain no line end.
    scanned: usize,
    target: String,
    items: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Watch<T> {
    /// The next view; `None` at the end of the stream. A stream also ends when the node stops: the
    /// state in the last view shows whether the watch was complete. Dropping the future loses no
    /// data.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if let Some(end) = self.buffer[self.scanned..].iter().position(|byte| *byte == b'\n') {
                let rest = self.buffer.split_off(self.scanned + end + 1);
                let line = std::mem::replace(&mut self.buffer, rest);
                self.scanned = 0;
                return self.decode(&line).map(Some);
            }
            self.scanned = self.buffer.len();
            if self.buffer.len() > REPLY_MAX_BYTES {
                let detail = format!("a line of more than {REPLY_MAX_BYTES} bytes");
                return Err(ClientError::NotUnderstood { target: self.target.clone(), detail });
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    self.buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data))
                }
                Some(Err(error)) => {
                    let detail = error.to_string();
                    return Err(ClientError::Interrupted { target: self.target.clone(), detail });
                }
                None => return Ok(None),
            }
        }
    }

    fn decode(&self, line: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice::<T>(line).map_err(|view_error| {
            match serde_json::from_slice::<WatchEnd>(line) {
                Ok(WatchEnd { error }) => ClientError::Api { error, request_id: None },
                Err(_) => {
                    ClientError::NotUnderstood { target: self.target.clone(), detail: view_error.to_string() }
                }
            }
        })
    }
}

pub(crate) fn body<T: Serialize>(value: &T) -> Bytes {
    Bytes::from(serde_json::to_vec(value).expect("plain structs of strings and numbers encode as JSON"))
}
