//! Keeps the rows of one kind in line with the engine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::dirty_keys::{DirtyKeys, PendingRefresh};
use super::engine_health::{EngineHealth, FIND_SUSPECT_AFTER, LIST_SUSPECT_AFTER};
use super::shared_queries::SharedQueries;
use super::store::Store;
use super::{Item, rows};
use crate::docker::{ContainerEngine, EngineError};

/// Delay before queries, since events come in bursts.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// After each query, the pause is as long as the reply took, up to this. That limits the load on a
/// slow engine.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Interval of full listings. They find what a lost event missed.
const LIST_INTERVAL: Duration = Duration::from_secs(600);
/// Pause after a query that the engine did not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Time limits for a lookup and for a full listing.
const FIND_TIMEOUT: Duration = Duration::from_secs(5);
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// The rows of one kind. Only its own task writes them, one reply after the other.
pub(crate) struct InventoryTable<T> {
    engine: Arc<dyn ContainerEngine>,
    store: Arc<Store>,
    engine_health: Arc<EngineHealth>,
    dirty_keys: DirtyKeys,
    shared_queries: SharedQueries<T>,
}

/// Why a refresh failed.
enum RefreshError {
    Engine(String),
    /// The tables failed.
    Tables,
}

impl From<EngineError> for RefreshError {
    fn from(error: EngineError) -> Self {
        Self::Engine(error.to_string())
    }
}

impl<T: Item> InventoryTable<T> {
    pub(super) fn new(
        engine: Arc<dyn ContainerEngine>,
        store: Arc<Store>,
        engine_health: Arc<EngineHealth>,
    ) -> Arc<Self> {
        let (dirty_keys, shared_queries) = (DirtyKeys::default(), SharedQueries::default());
        Arc::new(Self { engine, store, engine_health, dirty_keys, shared_queries })
    }

    pub(super) fn dirty_keys(&self) -> &DirtyKeys {
        &self.dirty_keys
    }

    /// Queries that go directly to the engine.
    pub(super) fn shared_queries(&self) -> &SharedQueries<T> {
        &self.shared_queries
    }

    /// Refreshes marked items from the engine until the tables fail.
    pub(super) async fn update(self: Arc<Self>) {
        let Ok(as_of) = self.store.read(|tables| rows::as_of::<T>(tables)).await else { return };
        self.dirty_keys.restore_as_of(as_of);
        let mut stored = as_of;
        let (mut due, mut pause) = (Instant::now() + LIST_INTERVAL, BATCH_DELAY);
        loop {
            if self.dirty_keys.last_as_of() != stored {
                stored = self.store_as_of().await;
            }
            if !self.store.is_open() {
                return;
            }
            // List everything at intervals even if events never pause: only that finds lost events.
            if Instant::now() >= due {
                due = Instant::now() + LIST_INTERVAL;
                self.dirty_keys.mark_all();
            }
            if !self.dirty_keys.has_work() {
                tokio::select! {
                    biased;
                    () = self.dirty_keys.work_changed() => {}
                    () = Runtime::sleep_until(due) => {}
                }
                continue;
            }
            tokio::select! {
                biased;
                () = self.dirty_keys.reader_waits() => {}
                () = Runtime::sleep(pause) => {}
            }
            let Some(work) = self.dirty_keys.take() else { continue };
            let began = Instant::now();
            match self.refresh(&work).await {
                Ok(listed) => {
                    self.dirty_keys.finish(&work, listed, Runtime::unix_time_ms());
                    let now = Instant::now();
                    due = if listed.is_some() { now + LIST_INTERVAL } else { due };
                    pause = (now - began).clamp(BATCH_DELAY, PAUSE_MAX);
                }
                Err(RefreshError::Tables) => return,
                Err(RefreshError::Engine(why)) => {
                    tracing::debug!(%why, "cannot read the {} of the engine; retrying", T::WHAT);
                    self.dirty_keys.fail(self.engine_health.confirmed_until(Runtime::unix_time_ms()));
                    Runtime::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Stores the time at which the rows were last known to be current.
    pub(super) async fn store_as_of(&self) -> Option<u64> {
        let as_of = self.dirty_keys.last_as_of()?;
        // If the tables fail, they are rebuilt and the time is useless.
        let _ = self.store.write(move |tables| rows::set_as_of::<T>(tables, as_of)).await;
        Some(as_of)
    }

    /// Queries the engine for the marked items. Returns the number of items after a full listing.
    async fn refresh(&self, work: &PendingRefresh) -> Result<Option<usize>, RefreshError> {
        match work.all || !self.find_each(work.keys.clone()).await? {
            true => self.list_all().await.map(Some),
            false => Ok(None),
        }
    }

    /// Looks up items one by one. Returns `false` if a full listing is needed instead.
    async fn find_each(&self, mut keys: BTreeSet<String>) -> Result<bool, RefreshError> {
        let (mut done, limit) = (BTreeSet::new(), 2 * self.dirty_keys.keys_max());
        while let Some(key) = keys.pop_first() {
            if done.len() >= limit {
                return Ok(false);
            }
            let found = self.query(FIND_SUSPECT_AFTER, FIND_TIMEOUT, T::find(&*self.engine, &key)).await?;
            if found.as_ref().is_some_and(|item| !item.is_listed()) {
                return Ok(false);
            }
            done.insert(key.clone());
            let update = move |tables: &dyn longshore_storage::tables::Tables| {
                rows::update::<T>(tables, &key, found.as_ref())
            };
            let others = self.store.write(update).await.map_err(|_| RefreshError::Tables)?;
            keys.extend(others.into_iter().filter(|id| !done.contains(id)));
        }
        Ok(true)
    }

    async fn list_all(&self) -> Result<usize, RefreshError> {
        let items = self.query(LIST_SUSPECT_AFTER, LIST_TIMEOUT, T::list(&*self.engine)).await?;
        let count = items.len();
        let changed = self.store.write(move |tables| rows::replace(tables, items)).await;
        let changed = changed.map_err(|_| RefreshError::Tables)?;
        tracing::debug!(changed, "compared the engine's {} with the inventory", T::WHAT);
        Ok(count)
    }

    /// Awaits a query. The engine is suspected to hang after `within`; the query fails after
    /// `timeout`.
    async fn query<A: Send>(
        &self,
        within: Duration,
        timeout: Duration,
        query: impl Future<Output = Result<A, EngineError>> + Send,
    ) -> Result<A, RefreshError> {
        let query = self.engine_health.observe(Some(within), || {}, query);
        match Runtime::timeout(timeout, query).await {
            Ok(reply) => Ok(reply?),
            Err(_) => Err(RefreshError::Engine(format!("no reply within {} s", timeout.as_secs()))),
        }
    }
}
