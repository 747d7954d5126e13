//! Runs the connections of a test's proxy, and cuts them on request.

use std::task::{Context, Poll};

use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Dropping it closes the listener and all connections.
#[derive(Debug)]
pub(crate) struct Acceptor {
    cut: mpsc::Sender<()>,
    _accepting: JoinSet<()>,
}

impl Acceptor {
    /// `accept` polls a listener, and returns the task for a new connection.
    pub(crate) fn start<F: Future<Output = ()> + Send + 'static>(
        mut accept: impl FnMut(&mut Context<'_>) -> Poll<std::io::Result<F>> + Send + 'static,
    ) -> Self {
        let (cut, mut cuts) = mpsc::channel(1);
        let (mut accepting, mut connections) = (JoinSet::new(), JoinSet::new());
        accepting.spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    Some(()) = cuts.recv() => connections.shutdown().await,
                    Some(_) = connections.join_next() => {}
                    accepted = std::future::poll_fn(&mut accept) => drop(accepted.map(|task| connections.spawn(task))),
                }
            }
        });
        Self { cut, _accepting: accepting }
    }

    /// Closes all open connections.
    pub(crate) async fn cut(&self) {
        self.cut.send(()).await.expect("its task lives as long as the acceptor");
    }
}
