//! The containers of projects as clients. The proxy has checked that each belongs to its project,
//! and names the service in a first line.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use longshore_api::listener::ByteStream;
use longshore_model::projects::{CacheRoute, cache_name};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use super::server::{CacheServer, Door};
use crate::core::credentials::open_project_secret;
use crate::ports::{OpenListener, proxy};

const GREETING_BYTES_MAX: usize = 1_024;
const DOOR: Door = Door {
    address: std::net::SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 6379),
    is_cluster: false,
    has_tls: false,
    is_of_proxy: true,
};

/// The service that a connection is for. It cannot select another namespace.
pub(super) type Tenant = proxy::CacheClient;

impl CacheServer {
    /// Listens from the first cache of a project on.
    pub(crate) async fn serve_projects(self: Arc<Self>, open: OpenListener, stop: CancellationToken) {
        let (control, mut seen) = (&self.runner().core.group, 0);
        while control.with_state(|state| state.wholes.values().all(|it| it.project.is_none())) {
            seen = control.changed(seen).await;
        }
        match open() {
            Ok(listener) => self.accept(listener, DOOR, stop).await,
            Err(error) => tracing::error!(%error, "containers must reach their caches through other hosts"),
        }
    }

    /// `None` lets the proxy try another node.
    pub(super) async fn greet(&self, stream: &mut dyn ByteStream) -> Option<Tenant> {
        let mut line = Vec::with_capacity(GREETING_BYTES_MAX);
        // The proxy sends nothing more until it has the answer.
        while !line.ends_with(b"\n") {
            stream
                .read_buf(&mut line)
                .await
                .ok()
                .filter(|read| *read > 0 && line.len() < GREETING_BYTES_MAX)?;
        }
        let tenant = serde_json::from_slice(&line).ok()?;
        self.route_of(&tenant)?;
        stream.write_all(b"+").await.ok().map(|()| tenant)
    }

    /// `None`: the service is no cache, or not any longer.
    pub(super) fn route_of(&self, Tenant { project, service, .. }: &Tenant) -> Option<CacheRoute> {
        let record = self.runner().wholes.record(&cache_name(project, service))?;
        self.hosting.caches_of(project).remove(service).filter(|_| record.project.as_ref() == Some(project))
    }

    /// Without `--requirepass`, any password will do, and so will none.
    pub(super) fn admits(&self, tenant: &Tenant, password: Option<&[u8]>) -> bool {
        let Some(route) = self.route_of(tenant) else { return false };
        route.password.is_none_or(|secret| {
            let own = self
                .runner()
                .core
                .group
                .with_state(|state| open_project_secret(state, &secret.name, &secret.sealed));
            // Hashes compare in constant time.
            own.zip(password).is_some_and(|(own, given)| blake3::hash(&own) == blake3::hash(given))
        })
    }
}
