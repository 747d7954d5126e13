//! The port of a simulated host for Redis clients.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_api::listener::{BoxFuture, Listener, MemoryListener};
use longshore_node::ports::{CachePort, SecureApi};
use parking_lot::Mutex;
use tokio::io::DuplexStream;

use super::World;
use crate::plan::HostId;
use crate::runtime;

/// It can be opened once.
pub(super) struct MemoryCachePort(pub(super) Mutex<Option<MemoryListener>>);

impl CachePort for MemoryCachePort {
    fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], 7401).into()
    }

    fn is_cluster(&self) -> bool {
        false
    }

    fn secure(&self) -> Option<Arc<dyn SecureApi>> {
        None
    }

    fn open(&self) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let listener = self.0.lock().take().ok_or(io::ErrorKind::AddrInUse);
        Box::pin(async { Ok(Box::new(listener?) as _) })
    }
}

impl World {
    /// Connects to the cache of a host. `None`: its node does not run.
    pub(crate) fn dial_cache(&self, id: HostId) -> Option<DuplexStream> {
        self.hosts.lock().get(&id)?.process.as_ref()?.cache_dialer.dial().ok()
    }

    /// The wall clock of a host.
    pub(crate) fn unix_ms_at(&self, id: HostId) -> u64 {
        self.hosts.lock()[&id].clock.unix_ms(runtime::global_ns())
    }
}
