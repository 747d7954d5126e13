//! Keeps a port with TLS open while the fleet has users: that of the API, or one of the cache.
//!
//! Must never: stop the node, whose port may be taken by another program.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::config::ApiLimits;
use longshore_api::server::{Access, serve};
use longshore_core::Runtime;
use longshore_raft::transport::api_tls::ApiAcceptor;
use longshore_raft::transport::user_pki::SERVER_VALIDITY;
use tokio_util::sync::CancellationToken;

use crate::cache::{CacheServer, Door};
use crate::core::Core;
use crate::ports::SecureApi;
use crate::service::{NodeApi, NodeGate};
use crate::telemetry::faults::FaultKind;

/// Pause before the port is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Age at which the certificate is replaced. Clients may have clocks that are ahead.
const CERTIFICATE_AGE_MAX: Duration = SERVER_VALIDITY.checked_div(2).expect("2 is not 0");

/// What the clients of a port get.
pub(super) enum Served {
    Api(ApiLimits),
    Cache(Arc<CacheServer>, Door),
}

impl Served {
    /// For messages: its name, and the option with its address.
    fn names(&self) -> (&'static str, &'static str) {
        match self {
            Self::Api(_) => ("the API over TLS", "--api-tls"),
            Self::Cache(_, door) if door.is_cluster => ("the port for Redis Cluster", "--cache-cluster"),
            Self::Cache(..) => ("the port for Redis", "--cache"),
        }
    }

    fn fault_kind(&self) -> FaultKind {
        match self {
            Self::Api(_) => FaultKind::ApiPort,
            Self::Cache(..) => FaultKind::Listener,
        }
    }
}

/// The loop that opens one TLS port while the fleet has users.
pub(super) struct SecureApiServer {
    pub(super) core: Arc<Core>,
    pub(super) service: Arc<NodeApi>,
    pub(super) gate: Arc<NodeGate>,
    pub(super) port: Arc<dyn SecureApi>,
    pub(super) served: Served,
    /// Cancelled when the API stops.
    pub(super) stop: CancellationToken,
}

/// What the certificate names: the node, the address that it advertises, and the authority.
type Names = (String, IpAddr, Option<Vec<u8>>);

impl SecureApiServer {
    pub(super) async fn run(self) {
        if let Served::Cache(_, door) = &self.served {
            tracing::info!(address = %door.address, "Redis clients need TLS and an access token here, so the port is open while the fleet has users");
        }
        let (name, _) = self.served.names();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = self.until_users(true) => {}
            }
            let Err(problem) = self.serve_while_in_use().await else { continue };
            let is_news = self.core.faults.report(self.served.fault_kind(), name, &problem, "");
            if is_news {
                tracing::warn!("{problem}");
            }
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = Runtime::sleep(RETRY_PAUSE) => {}
            }
        }
    }

    /// Returns when the last user was removed, or the API stops.
    async fn serve_while_in_use(&self) -> Result<(), String> {
        let (what, option) = self.served.names();
        let closed = |why: String| format!("{what} is closed: {why}");
        let names = self.names();
        let issued = self.service.issue_certificate(&names.0, names.1).await;
        let (authority, certificate) = issued.map_err(closed)?;
        let acceptor =
            ApiAcceptor::new(&authority, &certificate).map_err(|error| closed(error.to_string()))?;
        let acceptor =
            Arc::new(if matches!(self.served, Served::Cache(..)) { acceptor.for_redis() } else { acceptor });
        let gate = Arc::clone(&self.gate);
        let on_refused = Arc::new(move |ip| gate.count_refused(ip));
        let listener = self.port.open(Arc::clone(&acceptor), on_refused).await.map_err(|error| {
            closed(format!(
                "cannot listen on {}: {error}; choose another address with {option} IP:PORT, or use \
                 {option} none",
                self.port.address()
            ))
        })?;
        self.core.faults.clear(self.served.fault_kind(), what);
        let closing = self.stop.child_token();
        let (gate, node) = (Arc::clone(&self.gate), Arc::clone(&self.service));
        let mut serving = pin!(async {
            match &self.served {
                Served::Api(limits) => {
                    serve(listener, gate, node, Access::Full, limits.clone(), closing.clone()).await;
                }
                Served::Cache(cache, door) => {
                    Arc::clone(cache).accept(listener, *door, closing.clone()).await
                }
            }
        });
        tokio::select! {
            biased;
            () = serving.as_mut() => return Ok(()),
            () = self.until_users(false) => {}
            () = self.keep_certificate(&acceptor, names) => {}
        }
        closing.cancel();
        serving.await;
        Ok(())
    }

    async fn until_users(&self, wanted: bool) {
        let mut seen = 0;
        while self.core.group.with_state(|state| state.access.is_in_use()) != wanted {
            seen = self.core.group.changed(seen).await;
        }
    }

    fn names(&self) -> Names {
        self.core.group.with_state(|state| {
            let me = state.membership.get(self.core.me);
            let address = me.map_or(self.port.address().ip(), |me| me.profile.address.ip());
            (
                me.map(|me| me.profile.name.clone()).unwrap_or_default(),
                address,
                state.access.authority().map(|it| it.certificate_pem.clone()),
            )
        })
    }

    /// Replaces the certificate before it expires, and when one of its names has changed. Never
    /// returns.
    async fn keep_certificate(&self, acceptor: &ApiAcceptor, mut names: Names) {
        loop {
            tokio::select! {
                biased;
                () = self.until_renamed(&names) => names = self.names(),
                () = Runtime::sleep(CERTIFICATE_AGE_MAX) => {}
            }
            let issued = self.service.issue_certificate(&names.0, names.1).await;
            let replaced = issued
                .and_then(|(authority, new)| acceptor.replace(&authority, &new).map_err(|e| e.to_string()));
            if let Err(error) = replaced {
                tracing::error!(%error, "cannot renew the certificate of {}", self.served.names().0);
            }
        }
    }

    async fn until_renamed(&self, names: &Names) {
        let mut seen = 0;
        while self.names() == *names {
            seen = self.core.group.changed(seen).await;
        }
    }
}
