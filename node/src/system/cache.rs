//! The port of the cache.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_api::listener::{BoxFuture, Listener, TcpApiListener};

use super::secure_api::TlsPort;
use crate::ports::{CachePort, SecureApi};

/// See the module's docs.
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
