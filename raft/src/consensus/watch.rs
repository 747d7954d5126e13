//! The watch channel that openraft uses between its tasks.
//!
//! tokio's watch channel wakes its receivers in a random order, so a seed would not repeat a
//! simulated run. This one wakes them in the order in which they began to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

pub(crate) struct OrderedWatch;

struct Shared<T> {
    latest: RwLock<Latest<T>>,
    /// Notified after each new value, and when the last sender is gone.
    changes: Notify,
    senders: AtomicUsize,
    receivers: AtomicUsize,
}

struct Latest<T> {
    value: T,
    version: u64,
}

impl<T> Shared<T> {
    fn value(&self) -> MappedRwLockReadGuard<'_, T> {
        RwLockReadGuard::map(self.latest.read(), |latest| &latest.value)
    }

    fn version(&self) -> u64 {
        self.latest.read().version
    }
}

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen_version: u64,
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = MappedRwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(value: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender(Arc::new(Shared {
            latest: RwLock::new(Latest { value, version: 0 }),
            changes: Notify::new(),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
        }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }

        // The old value is dropped outside the lock, since its destructor may use this channel.
        let mut exchanged = value;
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut exchanged);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut latest = self.0.latest.write();
        if !modify(&mut latest.value) {
            return false;
        }
        latest.version += 1;
        drop(latest);

        self.0.changes.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> MappedRwLockReadGuard<'_, T> {
        self.0.value()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let was_last = self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1;
        if was_last {
            self.0.changes.notify_waiters();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen_version: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::AcqRel);
        Self { shared: Arc::clone(shared), seen_version }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Created before the checks, so that it gets every later notification.
            let notified = self.shared.changes.notified();

            // Read before the version, so that a value sent just before the close is not missed.
            let is_closed = self.shared.senders.load(Ordering::Acquire) == 0;
            let version = self.shared.version();
            if version != self.seen_version {
                self.seen_version = version;
                return Ok(());
            }
            if is_closed {
                return Err(RecvError(()));
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> MappedRwLockReadGuard<'_, T> {
        self.shared.value()
    }

    fn borrow_and_update(&mut self) -> MappedRwLockReadGuard<'_, T> {
        let latest = self.shared.latest.read();
        self.seen_version = latest.version;
        RwLockReadGuard::map(latest, |latest| &latest.value)
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen_version)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

/// openraft's own suite, in `openraft_runtime.rs`, tests the rest of the contract.
#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use futures_util::stream::FuturesUnordered;

    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_the_order_in_which_they_began_to_wait() {
        let (sender, receiver) = OrderedWatch::channel(());
        let wait = |number: u32| {
            let mut receiver = receiver.clone();
            async move { receiver.changed().await.map(|()| number).unwrap() }
        };
        let mut waiting: FuturesUnordered<_> = (0..20).map(wait).collect();
        assert!(futures_util::poll!(waiting.next()).is_pending());

        sender.send(()).unwrap();
        assert_eq!(waiting.collect::<Vec<_>>().await, Vec::from_iter(0..20));
    }
}
