//! Shares one listing of the engine between concurrent callers.
//!
//! Callers that arrive before the query starts share its reply. Callers that arrive during the
//! query share the next one, since this one may miss their own latest changes. So at most one query
//! runs and one waits, however many callers there are. Replies are not cached.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Shared, WeakShared};
use parking_lot::Mutex;

use crate::docker::{BoxFuture, EngineError};

/// Why a query to the engine failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum EngineQueryError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the Docker engine did not answer within {} s", .0.as_secs())]
    Late(Duration),
}

/// The shared reply of the engine.
pub(super) type Answer<T> = Shared<BoxFuture<'static, Result<Arc<Vec<T>>, EngineQueryError>>>;

#[derive(Debug)]
struct SharedQuery<T> {
    /// The query has started, and may be complete.
    has_started: Arc<AtomicBool>,
    answer: WeakShared<BoxFuture<'static, Result<Arc<Vec<T>>, EngineQueryError>>>,
}

/// Lets concurrent callers share one listing of the engine. One per kind.
#[derive(Debug)]
pub(super) struct SharedQueries<T> {
    last: Mutex<Option<SharedQuery<T>>>,
}

impl<T> Default for SharedQueries<T> {
    fn default() -> Self {
        Self { last: Mutex::new(None) }
    }
}

impl<T: Send + Sync + 'static> SharedQueries<T> {
    /// Returns a reply from a query that starts after this call. `question` queries the engine; it
    /// must terminate.
    pub(super) fn join(
        &self,
        question: impl FnOnce() -> BoxFuture<'static, Result<Vec<T>, EngineQueryError>>,
    ) -> Answer<T> {
        let mut last = self.last.lock();
        let previous = last.as_ref().and_then(|query| query.answer.upgrade());
        if let (Some(query), Some(answer)) = (&*last, &previous)
            && !query.has_started.load(Ordering::Acquire)
        {
            return answer.clone();
        }
        let has_started = Arc::new(AtomicBool::new(false));
        let (starts, question) = (Arc::clone(&has_started), question());
        let query: BoxFuture<'static, _> = Box::pin(async move {
            if let Some(previous) = previous {
                drop(previous.await);
            }
            starts.store(true, Ordering::Release);
            question.await.map(Arc::new)
        });
        let answer = query.shared();
        *last = answer.downgrade().map(|answer| SharedQuery { has_started, answer });
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use tokio::sync::Notify;

    use super::*;

    /// An engine that replies on demand with the number of the query.
    #[derive(Default)]
    struct Slow {
        asked: AtomicU32,
        answers: Notify,
    }

    fn question(slow: &Arc<Slow>) -> BoxFuture<'static, Result<Vec<u32>, EngineQueryError>> {
        let slow = Arc::clone(slow);
        Box::pin(async move {
            let number = slow.asked.fetch_add(1, Ordering::Relaxed) + 1;
            slow.answers.notified().await;
            Ok(vec![number])
        })
    }

    fn poll(answer: &mut Answer<u32>) -> Option<u32> {
        answer.now_or_never().map(|answered| answered.unwrap()[0])
    }

    #[test]
    fn late_callers_share_the_next_query() {
        let (shared_queries, slow) = (SharedQueries::default(), Arc::new(Slow::default()));
        let join = || shared_queries.join(|| question(&slow));
        let (mut first, mut with_first) = (join(), join());
        assert_eq!((poll(&mut first), slow.asked.load(Ordering::Relaxed)), (None, 1));
        let mut late: Vec<Answer<u32>> = (0..100).map(|_| join()).collect();
        assert!(late.iter_mut().all(|answer| poll(answer).is_none()));
        assert_eq!(slow.asked.load(Ordering::Relaxed), 1, "only one query runs at a time");
        slow.answers.notify_one();
        assert_eq!((poll(&mut first), poll(&mut with_first)), (Some(1), Some(1)));
        assert!(late.iter_mut().all(|answer| poll(answer).is_none()));
        slow.answers.notify_one();
        assert!(late.iter_mut().all(|answer| poll(answer) == Some(2)));
        assert_eq!(slow.asked.load(Ordering::Relaxed), 2);
        let mut again = join();
        assert_eq!(poll(&mut again), None, "replies are not cached");
        assert_eq!(slow.asked.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn query_without_callers_is_cancelled() {
        let (shared_queries, slow) = (SharedQueries::default(), Arc::new(Slow::default()));
        let join = || shared_queries.join(|| question(&slow));
        let mut first = join();
        assert_eq!(poll(&mut first), None);
        drop(first);
        let mut second = join();
        assert_eq!(
            (poll(&mut second), slow.asked.load(Ordering::Relaxed)),
            (None, 2),
            "the second query does not wait for the cancelled one"
        );
    }
}
