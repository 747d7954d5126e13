//! Opens the sockets that the operator wants, and closes the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::config::{ApiLimits, GATEWAY_SOCKETS_MAX, GatewaySocket};
use longshore_core::Runtime;
use tokio_util::sync::CancellationToken;

use super::caller::Guard;
use super::proxy::Proxy;
use super::server::Server;
use crate::ports::GatewayHost;
use crate::telemetry::faults::{FaultKind, Faults};

/// How often to look for changes. `longshore gateway install` waits for the socket.
const INTERVAL: Duration = Duration::from_secs(1);
/// The subject of its fault.
const NAME: &str = "the gateway to Docker's API";

/// Keeps the gateway's sockets as the operator has configured them.
pub(crate) struct Gateway {
    host: Arc<dyn GatewayHost>,
    server: Server,
    open: BTreeMap<GatewaySocket, CancellationToken>,
    faults: Arc<Faults>,
}

impl Gateway {
    pub(crate) fn new(
        host: Arc<dyn GatewayHost>,
        guard: Arc<dyn Guard>,
        limits: ApiLimits,
        faults: Arc<Faults>,
    ) -> Self {
        let proxy = Proxy { guard, host: Arc::clone(&host), body_timeout: limits.body_timeout };
        Self { host, server: Server::new(proxy, limits), open: BTreeMap::new(), faults }
    }

    /// Runs until `stop` is cancelled, which also ends all connections.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            match self.update(&stop).await {
                Ok(()) => self.faults.clear(FaultKind::Listener, NAME),
                Err(error) => {
                    let what = format!("{NAME}: {error}");
                    let is_news = self.faults.report(FaultKind::Listener, NAME, &what, "");
                    if is_news {
                        tracing::warn!("{what}");
                    }
                }
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(INTERVAL) => {}
            }
        }
    }

    /// Returns the first error. It does not keep other sockets from being opened.
    async fn update(&mut self, stop: &CancellationToken) -> Result<(), String> {
        let host = Arc::clone(&self.host);
        let wanted = Runtime::blocking(move || host.wanted()).await.and_then(|wanted| wanted);
        let mut wanted = wanted.map_err(|error| format!("cannot read which sockets to open: {error}"))?;
        let has_too_many = wanted.len() > GATEWAY_SOCKETS_MAX;
        wanted.truncate(GATEWAY_SOCKETS_MAX);
        self.open.retain(|socket, open| {
            let stays = wanted.contains(socket);
            if !stays {
                open.cancel();
            }
            stays
        });
        let mut failed = None;
        for socket in wanted {
            if self.open.contains_key(&socket) {
                continue;
            }
            match self.host.open(&socket) {
                Ok(listener) => {
                    let (user, open) = (socket.user().map(str::to_owned), stop.child_token());
                    let serving = self.server.clone().serve(listener, user, open.clone());
                    Runtime::run_worker("gateway socket", serving);
                    self.open.insert(socket, open);
                }
                Err(error) => failed = failed.or(Some(error.to_string())),
            }
        }
        match failed {
            None if has_too_many => Err(format!("only the first {GATEWAY_SOCKETS_MAX} sockets are open")),
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}
