//! Signals as futures.

use std::pin::Pin;

pub use longshore_api::command::signals::stop_requested;
use longshore_api::command::signals::wait;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Resolves at Ctrl-C. Never resolves if the signal cannot be watched.
pub(super) type Interrupt = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Resolves at Ctrl-C instead of letting it end the process. The signal is watched from the first
/// poll on: Ctrl-C ends a command that never polls this.
pub(super) fn interrupt() -> Interrupt {
    Box::pin(async {
        match signal(SignalKind::interrupt()) {
            Ok(mut signal) => wait(&mut signal).await,
            Err(error) => {
                // Ctrl-C keeps its default action then.
                tracing::warn!(%error, "cannot watch for Ctrl-C");
                std::future::pending().await
            }
        }
    })
}

/// Watches for changes of the terminal's size.
pub(super) struct ResizeSignal(Option<Signal>);

/// Starts to watch for changes of the terminal's size.
pub(super) fn resized() -> ResizeSignal {
    ResizeSignal(signal(SignalKind::window_change()).ok())
}

impl ResizeSignal {
    /// Waits for the next change. Returns `false` if the signal cannot be watched.
    pub(super) async fn next(&mut self) -> bool {
        match &mut self.0 {
            Some(signal) => signal.recv().await.is_some(),
            None => false,
        }
    }
}
