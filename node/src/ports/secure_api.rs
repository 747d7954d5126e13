//! The port that accepts clients of the API over TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use longshore_api::listener::{BoxFuture, Listener};
use longshore_raft::transport::api_tls::ApiAcceptor;

/// Called with the address of a client whose certificate is not valid.
pub type OnRefused = Arc<dyn Fn(IpAddr) + Send + Sync>;

/// Opens the TCP port of the API over TLS. Can do so again after the listener was dropped.
pub trait SecureApi: Send + Sync {
    /// The configured address.
    fn address(&self) -> SocketAddr;
    /// Clients get the certificate of `acceptor`.
    ///
    /// # Errors
    /// If the address cannot be bound, such as because the port is taken.
    fn open(
        &self,
        acceptor: Arc<ApiAcceptor>,
        on_refused: OnRefused,
    ) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;
}
