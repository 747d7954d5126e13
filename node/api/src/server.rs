//! Serves the API on a listener: accepts and limits connections, and closes them at shutdown.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use longshore_core::Runtime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::config::ApiLimits;
use crate::endpoints::table::fleet_access::{ApiState, HealthCheck};
use crate::endpoints::table::router::routes;
use crate::identity::Peer;
use crate::limits::{HEAD_MAX_BYTES, HEADERS_MAX, SHUTDOWN_GRACE};
use crate::listener::{Accepted, ByteStream, Listener};
use crate::middleware;
pub use crate::middleware::Access;
use crate::service::{Gate, StatusService};
use crate::timer::{RuntimeTimer, within};
use crate::types::{ApiError, ErrorCode};

/// Pause after a failed accept. The usual cause is a lack of file descriptors, which is temporary.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of connections above the limit that get a `busy` reply at once. Further ones are
/// closed without a reply.
const REFUSALS_MAX: usize = 32;

/// Time limit for a connection above the limit to send its request and get the `busy` reply.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the API on `listener`, to clients that `gate` lets in. All clients may ask for the health
/// of `node`. When `shutdown` is cancelled, it accepts no more connections, gives running requests
/// [`SHUTDOWN_GRACE`] to finish, and closes the remaining connections.
pub async fn serve(
    mut listener: Box<dyn Listener>,
    gate: Arc<dyn Gate>,
    node: Arc<dyn StatusService>,
    access: Access,
    limits: ApiLimits,
    shutdown: CancellationToken,
) {
    let (connections_max, header_timeout) = (limits.connections_max, limits.header_timeout);
    let state = ApiState { health: HealthCheck::new(node), shutdown: Arc::new(shutdown.clone()) };
    let routes = middleware::wrap(routes(state), gate, access, limits);
    let connection = Connection::new(routes, header_timeout, &shutdown);
    let refusal = connection.refusing(connections_max);
    let slots = Arc::new(Semaphore::new(connections_max));
    let refusal_slots = Arc::new(Semaphore::new(REFUSALS_MAX));
    // Nothing is sent. The channel closes when the last connection drops its sender.
    let (open, mut all_closed) = mpsc::channel::<()>(1);
    tracing::info!(address = listener.describe(), "the API is listening");
    loop {
        let accepted = tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let accepted = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(address = listener.describe(), %error, "cannot accept a connection");
                Runtime::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // These tasks are detached. `all_closed` waits for their end.
        if let Ok(slot) = slots.clone().try_acquire_owned() {
            Runtime::run_task("API connection", connection.clone().serve(accepted, slot, open.clone()));
        } else if let Ok(slot) = refusal_slots.clone().try_acquire_owned() {
            Runtime::run_task("refused API connection", refusal.clone().serve(accepted, slot, open.clone()));
        } else {
            tracing::warn!(limit = connections_max, "closed an API connection above the limit");
        }
    }
    drop(listener);
    drop(open);
    if within::<_>(SHUTDOWN_GRACE, all_closed.recv()).await.is_none() {
        tracing::warn!("closing API connections that did not finish in time");
        connection.cut.cancel();
        all_closed.recv().await;
    }
}

/// The state that all connections of a listener share.
#[derive(Clone)]
struct Connection {
    http: http1::Builder,
    router: Router,
    shutdown: CancellationToken,
    /// Closes connections without waiting for their requests.
    cut: CancellationToken,
}

impl Connection {
    fn new(router: Router, header_timeout: Duration, shutdown: &CancellationToken) -> Self {
        let mut http = http1::Builder::new();
        http.timer(RuntimeTimer::new())
            .header_read_timeout(header_timeout)
            .max_headers(HEADERS_MAX)
            .max_header_size(HEAD_MAX_BYTES)
            .max_buf_size(HEAD_MAX_BYTES)
            // hyper would read the wall clock for the date. Only `Runtime` may do that.
            .auto_date_header(false);
        let cut = CancellationToken::new();
        Self { http, router, shutdown: shutdown.clone(), cut }
    }

    /// A connection that answers a single request with `busy`, whatever it asks for.
    fn refusing(&self, connections_max: usize) -> Self {
        let message = format!("{connections_max} connections are open, which is the limit");
        let error = ApiError::new(ErrorCode::Busy, message).hint("try again in a moment");
        let mut refusal = self.clone();
        refusal.router = middleware::observed(Router::new().fallback(move || async { error }));
        refusal.http.header_read_timeout(REFUSAL_TIMEOUT).keep_alive(false);
        refusal
    }

    async fn serve(self, accepted: Accepted, slot: OwnedSemaphorePermit, open: mpsc::Sender<()>) {
        let established = tokio::select! {
            biased;
            established = accepted => established,
            () = self.shutdown.cancelled() => return,
        };
        match established {
            Ok((stream, peer)) => self.talk(stream, peer).await,
            Err(error) => tracing::debug!(%error, "an API connection was not established"),
        }
        drop(slot);
        drop(open);
    }

    async fn talk(self, stream: Box<dyn ByteStream>, peer: Peer) {
        let routes = TowerToHyperService::new(self.router);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer.clone());
            routes.call(request)
        });
        let mut connection = pin!(self.http.serve_connection(TokioIo::new(stream), service));
        let mut stopping = false;
        let result = loop {
            tokio::select! {
                biased;
                () = self.cut.cancelled() => break Ok(()),
                () = self.shutdown.cancelled(), if !stopping => {
                    stopping = true;
                    connection.as_mut().graceful_shutdown();
                }
                result = connection.as_mut() => break result,
            }
        };
        if let Err(error) = result {
            // Invalid data, oversized headers, or a client that disconnected: not the node's fault.
            tracing::debug!(%error, "an API connection ended");
        }
    }
}
