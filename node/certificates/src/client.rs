//! HTTPS to an authority. The errors of instant-acme lack `Retry-After`, so this keeps it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, StatusCode, header};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use longshore_core::Runtime;
use rustls::{ClientConfig, RootCertStore};

use crate::files;
use crate::port::AcmeError;

const REPLY_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
struct RateLimit(String, Duration);

impl std::fmt::Display for RateLimit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RateLimit {}

pub(crate) struct Https(Client<HttpsConnector<HttpConnector>, BodyWrapper<Bytes>>);

impl Https {
    /// Blocks. Without `roots`, it trusts the host's authorities.
    pub(crate) fn new(roots: &str) -> Result<Self, String> {
        let roots = if roots.is_empty() {
            rustls_native_certs::load_native_certs().certs
        } else {
            files::certificates(roots)?
        };
        let mut store = RootCertStore::empty();
        if store.add_parsable_certificates(roots).0 == 0 {
            return Err("this host trusts no authority; install the package ca-certificates".to_owned());
        }
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(config.with_root_certificates(store).with_no_client_auth());
        Ok(Self(Client::builder(TokioExecutor::new()).build(connector.https_only().enable_http1().build())))
    }
}

/// Seconds, or a date.
fn pause_of(retry_after: &str) -> Option<Duration> {
    let now = UNIX_EPOCH + Duration::from_millis(Runtime::unix_time_ms());
    retry_after
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(|| httpdate::parse_http_date(retry_after).ok()?.duration_since(now).ok())
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let sent = self.0.request(request);
        Box::pin(async move {
            let (parts, body) = sent.await.map_err(|error| Error::Other(error.into()))?.into_parts();
            let body = Limited::new(body, REPLY_BYTES_MAX).collect().await.map_err(Error::Other)?.to_bytes();
            if ![StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&parts.status) {
                return Ok(BytesResponse { parts, body: Box::new(body) });
            }
            let pause = parts.headers.get(header::RETRY_AFTER).and_then(|it| pause_of(it.to_str().ok()?));
            let detail = serde_json::from_slice::<Problem>(&body).ok().and_then(|it| it.detail);
            Err(Error::Other(Box::new(RateLimit(
                detail.unwrap_or_else(|| parts.status.to_string()),
                pause.unwrap_or_default(),
            ))))
        })
    }
}

pub(crate) fn sentence(problem: &Problem) -> String {
    format!(
        "the authority says: {}",
        problem.detail.as_ref().or(problem.r#type.as_ref()).map_or("no", String::as_str)
    )
}

impl From<Error> for AcmeError {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => match problem.r#type.as_deref().and_then(|it| it.rsplit(':').next()) {
                Some("accountDoesNotExist") => Self::UnknownAccount,
                Some("badNonce" | "orderNotReady" | "serverInternal") => Self::Passing(sentence(&problem)),
                _ => Self::Refused(sentence(&problem)),
            },
            Error::Other(error) => match error.downcast::<RateLimit>() {
                Ok(limit) => Self::Limited(format!("the authority asks to wait: {limit}"), limit.1),
                Err(error) => {
                    let causes =
                        std::iter::successors(Some(&*error as &dyn std::error::Error), |it| (*it).source());
                    Self::Passing(format!("cannot reach the authority: {}", causes.last().unwrap_or(&*error)))
                }
            },
            other => Self::Passing(format!("the authority's reply is not ACME: {other}")),
        }
    }
}
