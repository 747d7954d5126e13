//! Tracks which items of a kind must be refreshed from the engine, and whether the rows are
//! current.
//!
//! Marks are numbered. A refresh takes all marks made so far and completes them together. So a
//! caller that waits for the current marks is not delayed by later ones. This module knows neither
//! the engine nor the tables.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Lower limit for the number of single lookups. With more marks than the limit, a full listing
/// replaces them.
pub(super) const KEYS_MAX_LOWEST: usize = 32;
/// A full listing costs the engine about as much as looking up every 16th item. So the limit grows
/// with the number of rows, up to `KEYS_MAX_HIGHEST`.
const ROWS_PER_KEY: usize = 16;
const KEYS_MAX_HIGHEST: usize = 1_024;
/// No further full listing within this time after one, even if calls go unanswered: more work does
/// not help a busy engine.
const RECENT_LISTING_MS: u64 = 60_000;

/// The state of the event subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum EventStreamState {
    #[default]
    Deaf,
    Hears,
    /// Events arrive, but the last query was not answered.
    Unanswered,
}

#[derive(Debug, Default)]
struct State {
    keys: BTreeSet<String>,
    all: bool,
    /// Number of rows in the last full listing.
    rows: usize,
    /// Number of the last mark, and of the last completed one.
    marked: u64,
    refreshed: u64,
    event_stream: EventStreamState,
    /// Number of the current event subscription.
    session: u64,
    /// A full listing has succeeded since the subscription began.
    complete: bool,
    /// When the rows were last known to be current: at the last full listing, or at the end of the
    /// subscription.
    as_of_unix_ms: Option<u64>,
    waiting_readers: usize,
}

impl State {
    fn keys_max(&self) -> usize {
        (self.rows / ROWS_PER_KEY).clamp(KEYS_MAX_LOWEST, KEYS_MAX_HIGHEST)
    }

    /// Marks everything as changed.
    fn mark_all(&mut self) {
        self.all = true;
        self.keys.clear();
        self.marked += 1;
    }
}

/// The items that must be read from the engine again. One per kind.
#[derive(Debug, Default)]
pub(super) struct DirtyKeys {
    state: Mutex<State>,
    /// Wakes the task that refreshes: there may be work, or a new `as_of` to store.
    work_changed: Notify,
    /// Wakes callers of `current`: marks were completed, or will not be.
    settled: Notify,
    /// Wakes the task that refreshes: a caller waits for it.
    reader_waits: Notify,
}

/// The items to refresh from the engine.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PendingRefresh {
    /// Ids or names; empty for a full listing.
    pub(super) keys: BTreeSet<String>,
    pub(super) all: bool,
    marked: u64,
    session: u64,
}

impl DirtyKeys {
    /// Marks the item with this id or name as changed.
    pub(super) fn mark(&self, key: String) {
        let mut state = self.state.lock();
        if !state.all {
            state.keys.insert(key);
            if state.keys.len() > state.keys_max() {
                state.all = true;
                state.keys.clear();
            }
        }
        state.marked += 1;
        drop(state);
        self.work_changed.notify_one();
    }

    /// Marks everything as changed.
    pub(super) fn mark_all(&self) {
        self.state.lock().mark_all();
        self.work_changed.notify_one();
    }

    /// Requests a full listing after an unanswered call, since a hanging engine sends no events.
    /// Does nothing if there was a full listing recently.
    pub(super) fn mark_all_unless_recent(&self, now_unix_ms: u64) {
        let listed_ms = self.state.lock().as_of_unix_ms;
        if listed_ms.is_none_or(|at| now_unix_ms.abs_diff(at) >= RECENT_LISTING_MS) {
            self.mark_all();
        }
    }

    /// The event subscription is active.
    pub(super) fn connected(&self) {
        let mut state = self.state.lock();
        if state.event_stream == EventStreamState::Deaf {
            state.event_stream = EventStreamState::Hears;
            state.session += 1;
        }
        // Under the same lock, since the rows are not current before the next full listing.
        state.mark_all();
        drop(state);
        self.work_changed.notify_one();
    }

    /// The tables were replaced, so no earlier refresh counts.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        state.complete = false;
        state.as_of_unix_ms = None;
        state.mark_all();
        drop(state);
        self.work_changed.notify_one();
    }

    /// The event subscription broke.
    pub(super) fn disconnected(&self, now_unix_ms: u64) {
        let mut state = self.state.lock();
        if state.event_stream == EventStreamState::Hears && state.complete {
            state.as_of_unix_ms = Some(now_unix_ms);
        }
        state.event_stream = EventStreamState::Deaf;
        state.complete = false;
        drop(state);
        self.settled.notify_waiters();
        self.work_changed.notify_one();
    }

    /// The current limit for the number of single lookups.
    pub(super) fn keys_max(&self) -> usize {
        self.state.lock().keys_max()
    }

    pub(super) fn has_work(&self) -> bool {
        let state = self.state.lock();
        state.event_stream != EventStreamState::Deaf && (state.all || !state.keys.is_empty())
    }

    /// Takes all marked items. `None` if there are none or the engine is not connected.
    pub(super) fn take(&self) -> Option<PendingRefresh> {
        let mut state = self.state.lock();
        if state.event_stream == EventStreamState::Deaf || (!state.all && state.keys.is_empty()) {
            return None;
        }
        Some(PendingRefresh {
            keys: std::mem::take(&mut state.keys),
            all: std::mem::take(&mut state.all),
            marked: state.marked,
            session: state.session,
        })
    }

    /// Completes a refresh after the rows were written. `listed` is the number of items of a full
    /// listing.
    pub(super) fn finish(&self, work: &PendingRefresh, listed: Option<usize>, now_unix_ms: u64) {
        let mut state = self.state.lock();
        if state.session == work.session && state.event_stream != EventStreamState::Deaf {
            state.refreshed = work.marked;
            state.event_stream = EventStreamState::Hears;
            state.complete |= listed.is_some();
            if let Some(rows) = listed {
                state.rows = rows;
                state.as_of_unix_ms = Some(now_unix_ms);
            }
        }
        drop(state);
        self.settled.notify_waiters();
    }

    /// The engine did not answer a refresh. Requests a full listing, since a single item may be
    /// stuck in the engine, which a listing does not wait for.
    pub(super) fn fail(&self, now_unix_ms: u64) {
        let mut state = self.state.lock();
        state.all = true;
        state.keys.clear();
        if state.event_stream == EventStreamState::Hears {
            if state.complete {
                state.as_of_unix_ms = Some(now_unix_ms);
            }
            state.event_stream = EventStreamState::Unanswered;
        }
        drop(state);
        self.settled.notify_waiters();
    }

    /// Waits until all current marks are completed. Returns whether the rows are current then.
    pub(super) async fn current(&self) -> bool {
        let _guard = WaitingReader::begin(self);
        let marked = self.state.lock().marked;
        self.reader_waits.notify_one();
        loop {
            let mut settled = std::pin::pin!(self.settled.notified());
            settled.as_mut().enable();
            {
                let state = self.state.lock();
                if state.event_stream != EventStreamState::Hears {
                    return false;
                }
                if state.refreshed >= marked {
                    return true;
                }
            }
            settled.await;
        }
    }

    /// When the rows were last current, in milliseconds since 1970.
    pub(super) fn as_of(&self, now_unix_ms: u64) -> Option<u64> {
        let state = self.state.lock();
        match state.event_stream == EventStreamState::Hears
            && state.complete
            && state.refreshed >= state.marked
        {
            true => Some(now_unix_ms),
            false => state.as_of_unix_ms,
        }
    }

    /// The time to store for [`Self::as_of`].
    pub(super) fn last_as_of(&self) -> Option<u64> {
        self.state.lock().as_of_unix_ms
    }

    /// Restores the stored time.
    pub(super) fn restore_as_of(&self, unix_ms: Option<u64>) {
        let mut state = self.state.lock();
        state.as_of_unix_ms = state.as_of_unix_ms.or(unix_ms);
    }

    pub(super) async fn work_changed(&self) {
        self.work_changed.notified().await;
    }

    /// Resolves when a caller waits in [`Self::current`].
    pub(super) async fn reader_waits(&self) {
        while self.state.lock().waiting_readers == 0 {
            self.reader_waits.notified().await;
        }
    }
}

/// Counts a waiting caller until dropped.
struct WaitingReader<'a>(&'a DirtyKeys);

impl<'a> WaitingReader<'a> {
    fn begin(dirty_keys: &'a DirtyKeys) -> Self {
        dirty_keys.state.lock().waiting_readers += 1;
        Self(dirty_keys)
    }
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiting_readers -= 1;
    }
}

#[cfg(test)]
#[path = "dirty_keys_tests.rs"]
mod tests;
