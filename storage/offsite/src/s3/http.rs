//! One HTTP exchange, with limits on its size and on its time without progress.

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::{BodyExt, Either, Empty, StreamBody};
use hyper::body::{Body as _, Frame};
use hyper::http::request::Builder;
use hyper::{Response, header};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use longshore_core::Runtime;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::OnceCell;

use crate::error::{ErrorKind, Result, TargetError, clipped, interrupted};
use crate::objects::{OBJECT_BYTES_MAX, too_large};
use crate::pace::{PIECE_BYTES, Pace, Progress};

/// AWS closes a connection that is idle for 20 s.
const IDLE: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 8;
/// Bytes of an error's body after which the rest is ignored.
const ERROR_BYTES_MAX: usize = 64 << 10;

type Body = Either<Empty<Bytes>, StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;
type Pool = Client<HttpsConnector<HttpConnector>, Body>;

/// It follows no redirects, and uses no proxy.
pub(super) struct Http {
    authorities: RootCertStore,
    is_encrypted: bool,
    stall: Duration,
    /// Made at the first request, since reading the host's authorities blocks.
    pool: OnceCell<Pool>,
}

impl Http {
    pub(super) fn new(ca_pem: Option<&str>, is_encrypted: bool, stall: Duration) -> Result<Self> {
        let mut authorities = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(ca_pem.unwrap_or("").as_bytes()) {
            let added = certificate.ok().and_then(|it| authorities.add(it).ok());
            added.ok_or_else(|| ErrorKind::Invalid.because("the file of --ca has a damaged certificate"))?;
        }
        Ok(Self { authorities, is_encrypted, stall, pool: OnceCell::new() })
    }

    async fn new_pool(&self) -> Result<Pool> {
        let mut roots = self.authorities.clone();
        if self.is_encrypted {
            let native =
                Runtime::blocking(rustls_native_certs::load_native_certs).await.map_err(interrupted)?;
            roots.add_parsable_certificates(native.certs);
            if roots.is_empty() {
                return Err(ErrorKind::Refused
                    .because("this host trusts no authority; install the package ca-certificates"));
            }
        }
        let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().map_err(|error| failed(&error))?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // Frees the connection of an abandoned upload, whose last bytes cannot be flushed.
        tcp.set_tcp_user_timeout(Some(2 * self.stall));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls.with_root_certificates(roots).with_no_client_auth());
        Ok(Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(connector.https_or_http().enable_http1().wrap_connector(tcp)))
    }

    pub(super) async fn exchange(
        &self,
        request: Builder,
        body: Option<Bytes>,
        pace: Option<&Pace>,
    ) -> Result<Response<Bytes>> {
        let (pool, progress) = (self.pool.get_or_try_init(|| self.new_pool()).await?, Progress::default());
        let request = match body {
            None => request.body(Either::Left(Empty::new())),
            // Without a length the body is chunked, and some servers store the framing as data.
            Some(bytes) => request.header(header::CONTENT_LENGTH, bytes.len()).body(in_pieces(
                bytes,
                pace.cloned(),
                progress.clone(),
            )),
        };
        let request = request.map_err(|error| ErrorKind::Invalid.because(error.to_string()))?;
        let exchange = async {
            let (head, mut body) = pool.request(request).await.map_err(|error| failed(&error))?.into_parts();
            let limit = if head.status.is_success() { OBJECT_BYTES_MAX } else { ERROR_BYTES_MAX };
            let mut bytes = BytesMut::with_capacity(body.size_hint().lower().min(limit as u64) as usize);
            progress.note();
            while let Some(frame) = body.frame().await {
                let Ok(data) = frame.map_err(|error| failed(&error))?.into_data() else { continue };
                if bytes.len() + data.len() <= limit {
                    bytes.extend_from_slice(&data);
                    progress.note();
                } else if head.status.is_success() {
                    return Err(too_large());
                } else {
                    break;
                }
            }
            Ok(Response::from_parts(head, bytes.freeze()))
        };
        progress.watch(self.stall, exchange).await
    }
}

/// hyper asks for a piece when it has room for one, which shows that the upload moves.
fn in_pieces(bytes: Bytes, pace: Option<Pace>, progress: Progress) -> Body {
    let size = pace.as_ref().map_or(PIECE_BYTES, Pace::piece_bytes);
    let pieces = stream::iter((0..bytes.len()).step_by(size)).then(move |start| {
        let (piece, pace, progress) =
            (bytes.slice(start..bytes.len().min(start + size)), pace.clone(), progress.clone());
        async move {
            if let Some(pace) = pace {
                pace.admit(piece.len()).await;
            }
            progress.note();
            Ok(Frame::data(piece))
        }
    });
    Either::Right(StreamBody::new(pieces.boxed()))
}

/// The innermost cause says most. None of them has the URL.
fn failed(error: &(dyn Error + 'static)) -> TargetError {
    let cause = std::iter::successors(Some(error), |it| (*it).source()).last().unwrap_or(error);
    let text = clipped(&cause.to_string());
    if text.contains("UnknownIssuer") {
        ErrorKind::Refused
            .because("this host does not trust the server's certificate; give its authority with --ca")
    } else if text.contains("invalid peer certificate") {
        ErrorKind::Refused.because(text)
    } else if text.contains("InvalidContentType") {
        ErrorKind::Refused.because("the server does not speak TLS; check the endpoint's scheme and port")
    } else {
        ErrorKind::Unavailable.because(text)
    }
}
