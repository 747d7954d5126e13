//! The ports of the cache.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_api::listener::{BoxFuture, Listener, TcpApiListener, UnixApiListener};

use super::secure_api::TlsPort;
use crate::ports::{CachePort, OpenListener, SecureApi, proxy};

/// One TCP port for Redis clients.
pub(super) struct TcpCachePort {
    pub(super) address: SocketAddr,
    pub(super) is_cluster: bool,
}

impl CachePort for TcpCachePort {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    fn secure(&self) -> Option<Arc<dyn SecureApi>> {
        (!self.address.ip().is_loopback()).then(|| Arc::new(TlsPort(self.address)) as _)
    }

    fn open(&self) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async {
            let listener = TcpApiListener::bind(self.address).await.map_err(io::Error::other)?;
            Ok(Box::new(listener) as _)
        })
    }
}

pub(super) fn socket_for_proxy(data_dir: &std::path::Path) -> OpenListener {
    let path = data_dir.join(proxy::CACHE_SOCKET);
    Box::new(move || Ok(Box::new(UnixApiListener::bind(&path).map_err(io::Error::other)?)))
}
