//! Accepts connections of one socket, limits them, and ends them when the node stops.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use longshore_api::config::ApiLimits;
use longshore_api::limits::{HEAD_MAX_BYTES, HEADERS_MAX};
use longshore_api::timer::RuntimeTimer;
use longshore_core::Runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::proxy::{Connection, Proxy};
use super::takeover::Takeover;
use crate::docker::gateway::Pieces;
use crate::ports::{GatewayClient, GatewayListener};

/// How long requests may continue after the node began to stop, or the socket was removed. Streams
/// have no end of their own, so all of them take as long.
const STOP_GRACE: Duration = Duration::from_millis(500);
/// Pause after a failed accept. The usual cause is a lack of file descriptors, which is temporary.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Most connections above the limit that get an error at once. Further ones are closed.
const REFUSALS_MAX: usize = 32;
/// Time limit for such a connection to send its request.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

type Reply = Pin<Box<dyn Future<Output = Result<Response<Pieces>, Infallible>> + Send>>;

/// Serves all sockets of a node. Cheap to clone.
#[derive(Clone)]
pub(super) struct Server {
    proxy: Arc<Proxy>,
    limits: ApiLimits,
}

impl Server {
    pub(super) fn new(proxy: Proxy, limits: ApiLimits) -> Self {
        Self { proxy: Arc::new(proxy), limits }
    }

    /// Serves a socket until `stop` is cancelled. `user`: whoever connects acts as this user.
    pub(super) async fn serve(
        self,
        mut listener: Box<dyn GatewayListener>,
        user: Option<String>,
        stop: CancellationToken,
    ) {
        let slots = Arc::new(Semaphore::new(self.limits.connections_max));
        let refusal_slots = Arc::new(Semaphore::new(REFUSALS_MAX));
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let client = match accepted {
                Ok(client) => client,
                Err(error) => {
                    tracing::warn!(%error, "the gateway cannot accept a connection");
                    Runtime::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let (slot, is_busy) = match slots.clone().try_acquire_owned() {
                Ok(slot) => (Some(slot), false),
                Err(_) => (refusal_slots.clone().try_acquire_owned().ok(), true),
            };
            let Some(slot) = slot else {
                tracing::warn!(
                    limit = self.limits.connections_max,
                    "closed a gateway connection above the limit"
                );
                continue;
            };
            let serving = self.clone().serve_client(client, user.clone(), is_busy, stop.clone(), slot);
            Runtime::run_task("gateway connection", serving);
        }
    }

    async fn serve_client(
        self,
        client: GatewayClient,
        user: Option<String>,
        is_busy: bool,
        stop: CancellationToken,
        slot: OwnedSemaphorePermit,
    ) {
        let served = async {
            let GatewayClient { stream, peer, is_gone } = client;
            let (taken, mut takeovers) = mpsc::channel::<Takeover>(1);
            let busy = is_busy.then_some(self.limits.connections_max);
            let connection = Arc::new(Connection::new(peer, user, busy, taken));
            let (proxy, client) = (Arc::clone(&self.proxy), Arc::clone(&connection));
            let service = service_fn(move |request: Request<Incoming>| -> Reply {
                let (proxy, connection) = (Arc::clone(&proxy), Arc::clone(&connection));
                Box::pin(async move { Ok(proxy.answer(&connection, request).await) })
            });
            let mut http = self.http(is_busy).serve_connection(TokioIo::new(stream), service);
            let takeover = tokio::select! {
                biased;
                Some(takeover) = takeovers.recv() => takeover,
                result = poll_fn(|context| http.poll_without_shutdown(context)) => {
                    if let Err(error) = result {
                        // Invalid data, or a client that went away: not the node's fault.
                        tracing::debug!(%error, "a gateway connection ended");
                    }
                    return;
                }
            };
            let parts = http.into_parts();
            tokio::select! {
                biased;
                ended = takeover.run(parts.io.into_inner(), parts.read_buf, &*is_gone) => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a raw stream of the gateway ended");
                    }
                }
                () = self.proxy.until_denied(&client) => {
                    tracing::info!("ended a raw stream of the gateway: its client may no longer use it");
                }
            }
        };
        tokio::select! {
            biased;
            () = async { stop.cancelled().await; Runtime::sleep(STOP_GRACE).await } => {}
            () = served => {}
        }
        drop(slot);
    }

    fn http(&self, is_busy: bool) -> http1::Builder {
        let mut http = http1::Builder::new();
        http.timer(RuntimeTimer::new())
            .header_read_timeout(if is_busy { REFUSAL_TIMEOUT } else { self.limits.header_timeout })
            .keep_alive(!is_busy)
            .max_headers(HEADERS_MAX)
            .max_header_size(HEAD_MAX_BYTES)
            .max_buf_size(HEAD_MAX_BYTES)
            // hyper would read the wall clock for the date. Only `Runtime` may do that.
            .auto_date_header(false);
        http
    }
}
