//! Opens the inventory's tables, and runs their blocking calls outside the async runtime.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_storage::tables::{Opened, Tables, TablesError, TablesResult};
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::rows;
use crate::ports::OpenTables;

/// Interval between saves to disk. Losing the latest changes is harmless, since the engine has
/// them.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// Time limit for the final save when the node stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The tables of an inventory. A failure closes them until they are reopened.
pub(super) struct Store {
    open: OpenTables,
    /// `None` before the first opening and after a failure.
    tables: RwLock<Option<Arc<dyn Tables>>>,
    written: Notify,
    failed: Notify,
}

impl Store {
    pub(super) fn new(open: OpenTables) -> Arc<Self> {
        Arc::new(Self { open, tables: RwLock::new(None), written: Notify::new(), failed: Notify::new() })
    }

    pub(super) fn is_open(&self) -> bool {
        self.tables.read().is_some()
    }

    /// Opens the tables. Returns whether that succeeded.
    pub(super) async fn open(&self) -> bool {
        let open = Arc::clone(&self.open);
        let opened = Runtime::blocking(move || {
            let (tables, opened) = open()?;
            let is_known = rows::prepare(&*tables)?;
            Ok::<_, TablesError>((tables, opened, is_known))
        });
        match opened.await.map_err(|error| error.to_string()).and_then(|o| o.map_err(|e| e.to_string())) {
            Ok((tables, opened, is_known)) => {
                match opened {
                    Opened::Kept if is_known => tracing::info!("the inventory is open"),
                    Opened::Kept => {
                        tracing::info!(
                            "the inventory has the format of another release; rebuilding it from the engine"
                        )
                    }
                    Opened::Fresh => {
                        tracing::info!("there is no inventory yet; building it from the engine")
                    }
                    Opened::SetAside { to, why } => tracing::warn!(
                        to = %to.display(),
                        %why,
                        "the inventory was damaged and moved aside; rebuilding it from the engine"
                    ),
                }
                *self.tables.write() = Some(tables);
                true
            }
            Err(error) => {
                tracing::error!(%error, "cannot open the inventory; retrying in a minute, and listing directly from the engine until then");
                false
            }
        }
    }

    /// Runs `work` on the tables. An error closes them until they are reopened.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Tables) -> TablesResult<T> + Send + 'static,
    ) -> Result<T, String> {
        let Some(tables) = self.tables.read().clone() else {
            return Err("the inventory is not open".to_owned());
        };
        let done = match Runtime::blocking(move || work(&*tables)).await {
            Ok(done) => done.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        done.inspect_err(|error| {
            if self.tables.write().take().is_some() {
                tracing::error!(%error, "the inventory failed; rebuilding it in a minute, and listing directly from the engine until then");
                self.failed.notify_one();
            }
        })
    }

    /// Like [`Self::read`], for work that writes.
    pub(super) async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Tables) -> TablesResult<T> + Send + 'static,
    ) -> Result<T, String> {
        let done = self.read(work).await;
        self.written.notify_one();
        done
    }

    /// Resolves when the open tables fail.
    pub(super) async fn failed(&self) {
        self.failed.notified().await;
    }

    /// Saves written changes to disk at intervals, until the tables fail.
    pub(super) async fn save_periodically(&self) {
        loop {
            self.written.notified().await;
            if self.read(|tables| tables.checkpoint()).await.is_err() {
                return;
            }
            Runtime::sleep(SAVE_INTERVAL).await;
        }
    }

    pub(super) async fn close(&self) {
        let tables = self.tables.write().take();
        if let Some(tables) = tables {
            let saved = Runtime::timeout(CLOSE_TIMEOUT, Runtime::blocking(move || tables.checkpoint())).await;
            if !matches!(saved, Ok(Ok(Ok(())))) {
                tracing::debug!(?saved, "cannot save the inventory; it will be updated from the engine");
            }
        }
    }
}
