//! The port that accepts clients of the cache.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_api::listener::{BoxFuture, Listener};

use super::SecureApi;

/// Opens the TCP port of the cache.
pub trait CachePort: Send + Sync {
    /// The configured address.
    fn address(&self) -> SocketAddr;
    /// Whether its clients see a cluster.
    fn is_cluster(&self) -> bool;
    /// If other hosts can reach the address: the port with TLS, to use instead of [`Self::open`].
    fn secure(&self) -> Option<Arc<dyn SecureApi>>;
    /// # Errors
    /// If the address cannot be bound, such as because the port is taken.
    fn open(&self) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;
}

/// Opens the socket through which the proxy brings the containers of projects.
pub type OpenListener = Box<dyn FnOnce() -> io::Result<Box<dyn Listener>> + Send>;

/// Makes what runs the scripts of one namespace.
pub type NewInterpreter = fn() -> Box<dyn longshore_redis::lua::Interpreter>;
