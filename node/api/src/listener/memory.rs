//! A listener without sockets, for tests and simulation.

use std::io;

use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::{Accepted, BoxFuture, Listener, accepted};
use crate::identity::Peer;

/// Buffer size of a connection. Small, so that tests exercise back-pressure.
const PIPE_BYTES: usize = 16 << 10;

/// Maximum number of connections that wait to be accepted.
const BACKLOG: usize = 128;

/// A listener and the handle that connects to it, as the owner of the node.
pub fn memory_listener() -> (MemoryListener, MemoryDialer) {
    let (sender, receiver) = mpsc::channel(BACKLOG);
    (MemoryListener { incoming: receiver }, MemoryDialer { outgoing: sender, peer: Peer::Owner })
}

#[derive(Debug)]
pub struct MemoryListener {
    incoming: mpsc::Receiver<(DuplexStream, Peer)>,
}

#[derive(Debug, Clone)]
pub struct MemoryDialer {
    outgoing: mpsc::Sender<(DuplexStream, Peer)>,
    peer: Peer,
}

impl MemoryListener {
    /// Passes each connection on to the listener of the moment, as a socket's path does. Returns when
    /// all dialers of this one are dropped.
    pub async fn forward(mut self, to: impl Fn() -> Option<MemoryDialer>) {
        while let Some(connection) = self.incoming.recv().await {
            // Without a listener, the connection is closed.
            let _ = to().map(|dialer| dialer.outgoing.try_send(connection).is_ok());
        }
    }
}

impl MemoryDialer {
    /// A handle whose connections come from `peer`.
    pub fn with_peer(&self, peer: Peer) -> Self {
        Self { outgoing: self.outgoing.clone(), peer }
    }

    /// Opens a connection. Refused if the listener is closed or its backlog is full.
    pub fn dial(&self) -> io::Result<DuplexStream> {
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        let sent = self.outgoing.try_send((theirs, self.peer.clone()));
        sent.map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        Ok(ours)
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        Box::pin(async {
            match self.incoming.recv().await {
                Some((stream, peer)) => Ok(accepted(stream, peer)),
                // No dialer is left, but only its shutdown may end the server.
                None => std::future::pending().await,
            }
        })
    }

    fn describe(&self) -> String {
        "memory".to_owned()
    }
}
