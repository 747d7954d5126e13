//! The replicas that get no more requests, until those that began before have ended.
//!
//! A request may wait for entries that a removed replica never gets. So nothing but the same
//! group's next replica waits for one of these.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{GroupId, Instant, Runtime};
use parking_lot::Mutex;

/// Interval of the checks whether a replica is still in use. An `Arc` announces no drop.
const POLL: Duration = Duration::from_millis(20);

/// At most one replica of each group.
pub(super) struct Closing<R>(Mutex<BTreeMap<GroupId, Draining<R>>>);

struct Draining<R> {
    replica: Arc<R>,
    /// From then on it is shut down even if a request uses it.
    deadline: Instant,
}

impl<R> Draining<R> {
    fn is_drained(&self) -> bool {
        Arc::strong_count(&self.replica) == 1 || Instant::now() >= self.deadline
    }
}

impl<R> Closing<R> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// `patience`: how long running requests may take.
    pub(super) fn add(&self, group: GroupId, replica: Arc<R>, patience: Duration) {
        self.0.lock().insert(group, Draining { replica, deadline: Instant::now() + patience });
    }

    pub(super) fn contains(&self, group: GroupId) -> bool {
        self.0.lock().contains_key(&group)
    }

    /// Removes a replica that may be shut down now.
    pub(super) fn take_drained(&self) -> Option<Arc<R>> {
        let mut all = self.0.lock();
        let (&group, _) = all.iter().find(|(_, draining)| draining.is_drained())?;
        all.remove(&group).map(|draining| draining.replica)
    }

    pub(super) fn take_all(&self) -> Vec<Arc<R>> {
        std::mem::take(&mut *self.0.lock()).into_values().map(|draining| draining.replica).collect()
    }

    /// Resolves when one of the present replicas may be shut down. Never, if there is none.
    pub(super) async fn until_one_is_drained(&self) {
        if self.0.lock().is_empty() {
            return std::future::pending().await;
        }
        while !self.0.lock().values().any(Draining::is_drained) {
            Runtime::sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn replica_in_use_holds_up_no_other() {
        let closing = Closing::new();
        let stuck = Arc::new("stuck");
        let busy = Arc::new("busy");
        let began = Instant::now();
        closing.add(GroupId(1), Arc::clone(&stuck), Duration::from_secs(10));
        closing.add(GroupId(2), Arc::clone(&busy), Duration::from_secs(10));
        assert_eq!(closing.take_drained(), None);

        drop(busy);
        closing.until_one_is_drained().await;
        assert_eq!(closing.take_drained().as_deref(), Some(&"busy"));
        assert_eq!(began.elapsed().as_secs(), 0);
        assert!(closing.contains(GroupId(1)) && !closing.contains(GroupId(2)));

        closing.until_one_is_drained().await;
        assert_eq!(closing.take_drained(), Some(stuck));
        assert_eq!(began.elapsed().as_secs(), 10);
    }
}
