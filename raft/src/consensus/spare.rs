//! Lets the entries of a busy group gather for a follower that its commits do not need.
//!
//! A message and a sync cost about as much for one entry as for ten. A follower is spare if it
//! acknowledges an entry that the leader has already applied. It then gets nothing for a moment.
//!
//! Invariant: the followers that made the last commit do not pause, so a quorum gets the next entry
//! at once. If one of them stalls, that entry waits for the end of one pause.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use longshore_core::{Instant, Runtime};

use super::news::News;
use super::state::State;
use crate::transport::BoxFuture;

/// A group is busy if its entries were this close on average, in the last [`WINDOW`].
const BUSY_GAP: Duration = Duration::from_millis(5);
const WINDOW: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(10);

/// The pauses in which entries gather for one follower that commits do not need.
pub(super) struct SparePauses {
    state: State,
    news: Arc<News>,
    /// The last entry that the follower has acknowledged, and the last commit that was sent to it.
    acknowledged: u64,
    announced: u64,
    /// The start of the present window, and the entry that the leader had applied by then.
    window: Option<(Instant, u64)>,
    is_busy: bool,
    pause: Option<BoxFuture<()>>,
}

impl SparePauses {
    pub(super) fn new(state: State, news: Arc<News>) -> Self {
        Self { state, news, acknowledged: 0, announced: 0, window: None, is_busy: false, pause: None }
    }

    pub(super) fn on_announced(&mut self, commit: u64) {
        self.announced = commit;
    }

    pub(super) fn on_acknowledged(&mut self, index: u64) {
        if std::mem::replace(&mut self.acknowledged, index) == index {
            return;
        }
        let applied = self.state.applied.read().last.map_or(0, |last| last.index);
        self.measure(applied);
        let unknown_commit = self.announced + 1;
        let may_wait = self.is_busy && self.news.max_delay(unknown_commit).is_some();
        if applied < index {
            self.pause = None;
        } else if may_wait && self.pause.is_none() {
            let news = Arc::clone(&self.news);
            // A read at a follower ends it.
            self.pause = Some(Box::pin(async move {
                let _ = Runtime::timeout(PAUSE, news.until_requested(unknown_commit)).await;
            }));
        }
    }

    fn measure(&mut self, applied: u64) {
        let now = Instant::now();
        let (start, first) = *self.window.get_or_insert((now, applied));
        if now - start >= WINDOW {
            self.is_busy = BUSY_GAP.mul_f64(applied.saturating_sub(first) as f64) > now - start;
            self.window = Some((now, applied));
        }
    }

    /// Ready unless the follower pauses.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        Poll::Ready(())
    }
}
