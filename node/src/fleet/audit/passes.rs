//! Lets a reader wait until the saver has looked for copies that this node lacks.

use std::time::Duration;

use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

/// Time limit for a pass. A reader then has to do without the missing copies.
const PASS_TIMEOUT: Duration = Duration::from_secs(20);

/// Requests for passes of the saver. One per node.
#[derive(Debug, Default)]
pub(super) struct PassRequests {
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    added: Notify,
}

/// A running pass. Once it is dropped, those who had asked for it go on.
pub(super) struct Pass {
    _waiting: Vec<oneshot::Sender<()>>,
}

impl PassRequests {
    /// Requests a pass, and waits until it has ended.
    pub(super) async fn request(&self) {
        let (sender, ended) = oneshot::channel();
        self.waiting.lock().push(sender);
        self.added.notify_one();
        let _ = Runtime::timeout(PASS_TIMEOUT, ended).await;
    }

    /// Waits until somebody requests a pass.
    pub(super) async fn requested(&self) {
        self.added.notified().await;
    }

    /// Call this when a pass begins: it ends the wait of all who have asked before.
    pub(super) fn begin(&self) -> Pass {
        Pass { _waiting: std::mem::take(&mut *self.waiting.lock()) }
    }
}
