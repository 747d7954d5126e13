//! Sends requests, and keeps their connections for a moment.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::connector::Connector;
use crate::error::Error;
use crate::trust::Trust;

/// AWS closes a connection that is idle for 20 s.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 8;
const USER_AGENT: &str = concat!("longshore/", env!("CARGO_PKG_VERSION"));

/// A client of HTTP/1.1. It has no time limits: the caller drops the future.
#[derive(Debug)]
pub struct Client<B> {
    pool: legacy::Client<HttpsConnector<Connector>, B>,
    connector: Connector,
}

impl<B> Client<B>
where
    B: Body + Send + Unpin + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// # Errors
    /// If it should trust the authorities of a host that has none.
    pub async fn new(trust: Trust) -> Result<Self, Error> {
        Self::with_proxies(trust, Matcher::from_env()).await
    }

    pub(crate) async fn with_proxies(trust: Trust, proxies: Matcher) -> Result<Self, Error> {
        let connector = Connector::new(proxies);
        let tls = HttpsConnectorBuilder::new().with_tls_config(trust.into_config().await?);
        let pool = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(tls.https_or_http().enable_http1().wrap_connector(connector.clone()));
        Ok(Self { pool, connector })
    }

    /// Resolves with the head of the reply, whatever its status.
    pub fn send(&self, mut request: Request<B>) -> BoxFuture<'static, Result<Response<Incoming>, Error>> {
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        // With HTTPS, the server would get it.
        if request.uri().scheme_str() == Some("http")
            && let Some(proxy) = self.connector.proxy_for(request.uri())
            && let Some(login) = proxy.basic_auth()
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login.clone());
        }
        let sent = self.pool.request(request);
        Box::pin(async move { sent.await.map_err(|error| Error::of(&error)) })
    }
}

/// The first `bytes_max` bytes of a body.
///
/// # Errors
/// If the body breaks off before that.
pub async fn read_start(mut body: Incoming, bytes_max: usize) -> Result<Bytes, Error> {
    let mut start = BytesMut::new();
    while start.len() < bytes_max
        && let Some(frame) = body.frame().await
    {
        let data = frame.map_err(|error| Error::of(&error))?.into_data().unwrap_or_default();
        start.extend_from_slice(&data[..data.len().min(bytes_max - start.len())]);
    }
    Ok(start.freeze())
}
