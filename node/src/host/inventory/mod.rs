//! A local copy of what this node's engine has: containers, images and volumes. It is kept in
//! tables and updated through the engine's events.
//!
//! It is level-triggered: an event only marks what to ask the engine about. The reply is compared
//! with the rows, and differences are written. When the event subscription starts or restarts, and
//! at intervals, everything is compared.
//!
//! This node's own calls mark what they change before they return, and a listing waits for marked
//! items. So a caller always sees its own changes. Each kind has one task that reads and writes, so
//! that an older reply never overwrites a newer one.
//!
//! Tables that are missing, damaged or of another format are rebuilt from the engine. If the engine
//! leaves a call unanswered, it is suspected to hang: until its next reply or event, the rows count
//! as its last known state.
//!
//! The same marks keep [`recent`] up to date, a listing for those who act on containers.
//!
//! Must never: take precedence over the engine (rows are for display and decide nothing), delay a
//! call to the engine, or keep its rows in memory.

mod dirty_keys;
mod engine;
mod engine_health;
mod inventory_table;
mod items;
mod recent;
#[cfg(test)]
mod recorded_tests;
mod rows;
mod shared_queries;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use tokio_util::sync::CancellationToken;

use engine::TrackedEngine;
use engine_health::EngineHealth;
use inventory_table::InventoryTable;
pub(crate) use items::Item;
use recent::RecentContainers;
pub(crate) use rows::Rows;
pub(crate) use shared_queries::EngineQueryError;
use store::Store;

use crate::docker::{BoxFuture, Changed, Container, ContainerEngine, EngineEvent, ListedImage, ListedVolume};
use crate::ports::OpenTables;
use crate::telemetry::counters::Counters;

/// How long a listing waits for marked items. After that, the engine is asked directly.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for listing images when only their names are needed.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause before failed tables are opened again.
const REOPEN_PAUSE: Duration = Duration::from_secs(60);

/// The last known state of the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StaleRows<T> {
    pub(crate) rows: Rows<T>,
    pub(crate) age_ms: u64,
}

/// This node's cached listing of its engine's containers, images and volumes. One per node with an
/// engine.
pub(crate) struct Inventory {
    engine: Arc<dyn ContainerEngine>,
    store: Arc<Store>,
    engine_health: Arc<EngineHealth>,
    containers: Arc<InventoryTable<Container>>,
    images: Arc<InventoryTable<ListedImage>>,
    volumes: Arc<InventoryTable<ListedVolume>>,
    recent: RecentContainers,
    counters: Arc<Counters>,
}

impl Inventory {
    pub(crate) fn new(
        engine: Arc<dyn ContainerEngine>,
        open: OpenTables,
        counters: Arc<Counters>,
    ) -> Arc<Self> {
        let (store, engine_health) = (Store::new(open), Arc::new(EngineHealth::default()));
        Arc::new(Self {
            containers: InventoryTable::new(
                Arc::clone(&engine),
                Arc::clone(&store),
                Arc::clone(&engine_health),
            ),
            images: InventoryTable::new(Arc::clone(&engine), Arc::clone(&store), Arc::clone(&engine_health)),
            volumes: InventoryTable::new(Arc::clone(&engine), Arc::clone(&store), Arc::clone(&engine_health)),
            engine,
            store,
            engine_health,
            recent: RecentContainers::default(),
            counters,
        })
    }

    /// Returns the engine for all calls of this node. It marks what they change.
    pub(crate) fn engine(self: &Arc<Self>) -> Arc<dyn ContainerEngine> {
        Arc::new(TrackedEngine::new(Arc::clone(&self.engine), Arc::clone(self)))
    }

    /// Keeps the tables current until stopped. Reopens and rebuilds them after a failure.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let updates = async {
            loop {
                if self.store.open().await {
                    self.containers.dirty_keys().reset();
                    self.images.dirty_keys().reset();
                    self.volumes.dirty_keys().reset();
                    self.update_while_open().await;
                }
                Runtime::sleep(REOPEN_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = updates => {}
        }
    }

    async fn update_while_open(self: &Arc<Self>) {
        let updates = async {
            tokio::join!(
                biased;
                Arc::clone(&self.containers).update(),
                Arc::clone(&self.images).update(),
                Arc::clone(&self.volumes).update(),
                self.store.save_periodically(),
            )
        };
        tokio::select! {
            biased;
            () = self.store.failed() => {}
            _ = updates => {}
        }
    }

    /// Saves the tables to disk.
    pub(crate) async fn close(&self) {
        self.hear(&EngineEvent::BrokeOff);
        self.containers.store_as_of().await;
        self.images.store_as_of().await;
        self.volumes.store_as_of().await;
        self.store.close().await;
    }

    /// Handles an event of the engine. Returns at once.
    pub(crate) fn hear(&self, event: &EngineEvent) {
        self.recent.hear(event);
        let now_ms = Runtime::unix_time_ms();
        match event {
            EngineEvent::Changed(changed) => {
                self.engine_health.record_reply(now_ms);
                match changed {
                    Changed::Everything => {
                        self.containers.dirty_keys().connected();
                        self.images.dirty_keys().connected();
                        self.volumes.dirty_keys().connected();
                    }
                    changed => self.mark_changed(changed.clone()),
                }
            }
            EngineEvent::BrokeOff => {
                let confirmed_ms = self.engine_health.confirmed_until(now_ms);
                self.containers.dirty_keys().disconnected(confirmed_ms);
                self.images.dirty_keys().disconnected(confirmed_ms);
                self.volumes.dirty_keys().disconnected(confirmed_ms);
            }
        }
    }

    /// Marks something as changed. Later listings wait until the engine has been asked about it.
    /// Returns at once.
    fn mark_changed(&self, changed: Changed) {
        self.recent.mark(&changed);
        match changed {
            Changed::Everything => {
                self.containers.dirty_keys().mark_all();
                self.images.dirty_keys().mark_all();
                self.volumes.dirty_keys().mark_all();
            }
            Changed::Container(key) => self.containers.dirty_keys().mark(key),
            Changed::Image(key) => self.images.dirty_keys().mark(key),
            Changed::Volume(key) => self.volumes.dirty_keys().mark(key),
        }
    }

    /// Records that the engine left a call unanswered. It may also have missed events, so
    /// everything is compared once it answers again.
    fn suspect(&self) {
        let now_ms = Runtime::unix_time_ms();
        self.containers.dirty_keys().mark_all_unless_recent(now_ms);
        self.images.dirty_keys().mark_all_unless_recent(now_ms);
        self.volumes.dirty_keys().mark_all_unless_recent(now_ms);
    }

    /// The current items of a kind, up to about `bytes_max` bytes. `None` if the engine must be
    /// asked directly.
    pub(crate) async fn current<T: Item>(&self, bytes_max: usize) -> Option<Rows<T>> {
        if self.is_current::<T>().await { self.rows(bytes_max).await } else { None }
    }

    async fn is_current<T: Item>(&self) -> bool {
        if !self.store.is_open() {
            return false;
        }
        let settled = Runtime::timeout(SETTLE_TIMEOUT, T::table_of(self).dirty_keys().current());
        tokio::select! {
            biased;
            () = self.engine_health.suspected() => false,
            is_current = settled => matches!(is_current, Ok(true)),
        }
    }

    /// Resolves when the engine is suspected to hang.
    pub(crate) async fn suspected(&self) {
        self.engine_health.suspected().await;
    }

    /// The last known items of a kind; `None` if there never were any.
    pub(crate) async fn last_seen<T: Item>(&self, bytes_max: usize) -> Option<StaleRows<T>> {
        let now_ms = Runtime::unix_time_ms();
        let as_of_ms =
            T::table_of(self).dirty_keys().as_of(now_ms)?.min(self.engine_health.confirmed_until(now_ms));
        let rows = self.rows(bytes_max).await?;
        Some(StaleRows { rows, age_ms: now_ms.saturating_sub(as_of_ms) })
    }

    /// Lists all items of a kind directly from the engine. Concurrent callers share one listing.
    pub(crate) async fn ask<T: Item>(
        self: &Arc<Self>,
        timeout: Duration,
    ) -> Result<Arc<Vec<T>>, EngineQueryError> {
        let timed_out = move |_| EngineQueryError::Late(timeout);
        let engine = self.engine();
        let query = || -> BoxFuture<'static, _> {
            Box::pin(
                async move { Ok(Runtime::timeout(timeout, T::list(&*engine)).await.map_err(timed_out)??) },
            )
        };
        let reply = T::table_of(self).shared_queries().join(query);
        Runtime::timeout(timeout, reply).await.map_err(timed_out)?
    }

    async fn rows<T: Item>(&self, bytes_max: usize) -> Option<Rows<T>> {
        // A disk that hangs must not delay a listing; the engine is asked instead.
        let read = self.store.read(move |tables| rows::list(tables, bytes_max));
        Runtime::timeout(SETTLE_TIMEOUT, read).await.ok()?.ok()
    }

    /// Names of the engine's images, at most `limit`. `None` if the engine does not answer.
    pub(crate) async fn image_names(self: &Arc<Self>, limit: usize) -> Option<BTreeSet<String>> {
        if self.is_current::<ListedImage>().await
            && let Ok(names) = self.store.read(move |tables| rows::names::<ListedImage>(tables, limit)).await
        {
            return Some(names);
        }
        let images = self.ask::<ListedImage>(IMAGES_TIMEOUT).await.ok()?;
        let names: BTreeSet<String> = images.iter().flat_map(Item::names).map(str::to_owned).collect();
        Some(names.into_iter().take(limit).collect())
    }
}
