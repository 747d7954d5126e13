//! A lock for each key, which exists only while somebody holds or awaits it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// Lets the tasks for one key run one after another.
#[derive(Debug, Default)]
pub(crate) struct Turns(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl Turns {
    /// Waits until nobody else has this key.
    pub(crate) async fn take(&self, key: String) -> OwnedMutexGuard<()> {
        let lock = {
            let mut all = self.0.lock();
            all.retain(|_, lock| lock.strong_count() > 0);
            let lock = all.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(key, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_the_same_key_waits() {
        let turns = Turns::default();
        let take = |key: &str| turns.take(key.to_owned()).now_or_never();
        let held = take("web").unwrap();
        assert!(take("web").is_none() && take("db").is_some());
        drop(held);
        assert!(take("web").is_some());
    }
}
