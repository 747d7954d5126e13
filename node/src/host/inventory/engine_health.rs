//! Tracks whether the engine answers.
//!
//! An engine that hangs sends no events, so its last known state would look current forever.
//! Therefore a call without a reply in time marks the engine as suspected, and its next reply or
//! event clears that. This module knows no rows and sends no calls by itself.

use std::time::Duration;

use longshore_core::Runtime;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::docker::EngineError;

/// How long a call may take before the engine is suspected: a lookup or a question about the
/// engine, a full listing, and a change.
pub(super) const FIND_SUSPECT_AFTER: Duration = Duration::from_millis(2_500);
pub(super) const LIST_SUSPECT_AFTER: Duration = Duration::from_secs(10);
pub(super) const CHANGE_SUSPECT_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
struct State {
    is_suspected: bool,
    heard_unix_ms: Option<u64>,
}

/// Whether the engine answers at present. One per inventory.
#[derive(Debug, Default)]
pub(super) struct EngineHealth {
    state: Mutex<State>,
    suspicion: Notify,
}

/// What the outcome of a call tells about the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    Answers,
    Silent,
    /// The engine was not involved.
    Nothing,
}

fn sign<T>(outcome: &Result<T, EngineError>) -> Sign {
    match outcome {
        Err(EngineError::Unavailable { .. } | EngineError::Interrupted { .. }) => Sign::Silent,
        Err(
            EngineError::Forbidden { .. }
            | EngineError::Disabled
            | EngineError::Blocked { .. }
            | EngineError::Confined { .. }
            | EngineError::Host { .. }
            | EngineError::Undecided { .. }
            | EngineError::ContextGone
            | EngineError::ContextUnavailable { .. },
        ) => Sign::Nothing,
        Ok(_) | Err(_) => Sign::Answers,
    }
}

impl EngineHealth {
    /// Records a reply or event of the engine, which clears a suspicion.
    pub(super) fn record_reply(&self, now_unix_ms: u64) {
        *self.state.lock() = State { is_suspected: false, heard_unix_ms: Some(now_unix_ms) };
    }

    /// Records that the engine left a call unanswered.
    pub(super) fn suspect(&self) {
        self.state.lock().is_suspected = true;
        self.suspicion.notify_waiters();
    }

    pub(super) fn is_suspected(&self) -> bool {
        self.state.lock().is_suspected
    }

    /// Until when the known state of the engine was current, in milliseconds since 1970: now, or at
    /// the last reply of a suspected engine.
    pub(super) fn confirmed_until(&self, now_unix_ms: u64) -> u64 {
        let state = self.state.lock();
        match state.heard_unix_ms {
            Some(last_reply) if state.is_suspected => last_reply.min(now_unix_ms),
            _ => now_unix_ms,
        }
    }

    /// Resolves when the engine is suspected.
    pub(super) async fn suspected(&self) {
        loop {
            let mut suspicion = std::pin::pin!(self.suspicion.notified());
            suspicion.as_mut().enable();
            if self.is_suspected() {
                return;
            }
            suspicion.await;
        }
    }

    /// Awaits a call and records what its outcome tells about the engine. After `within` the engine
    /// is suspected, but the call continues.
    pub(super) async fn observe<T: Send>(
        &self,
        within: Option<Duration>,
        on_suspect: impl Fn() + Send,
        call: impl Future<Output = Result<T, EngineError>> + Send,
    ) -> Result<T, EngineError> {
        let mut call = std::pin::pin!(call);
        let outcome = match within {
            None => call.await,
            Some(within) => match Runtime::timeout(within, call.as_mut()).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    self.suspect();
                    on_suspect();
                    call.await
                }
            },
        };
        match sign(&outcome) {
            Sign::Answers => self.record_reply(Runtime::unix_time_ms()),
            Sign::Silent => {
                self.suspect();
                on_suspect();
            }
            Sign::Nothing => {}
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use tokio::time::advance;

    use super::*;

    fn refused() -> EngineError {
        EngineError::Refused { detail: "no".to_owned() }
    }

    fn unavailable() -> EngineError {
        EngineError::Unavailable { endpoint: "fake".to_owned(), detail: "nothing listens".to_owned() }
    }

    #[test]
    fn suspicion_lasts_until_the_next_reply() {
        let engine_health = EngineHealth::default();
        assert_eq!((engine_health.is_suspected(), engine_health.confirmed_until(7)), (false, 7));
        engine_health.record_reply(10);
        assert_eq!(engine_health.confirmed_until(20), 20);
        let mut suspected = std::pin::pin!(engine_health.suspected());
        assert_eq!(suspected.as_mut().now_or_never(), None);
        engine_health.suspect();
        assert_eq!(suspected.now_or_never(), Some(()));
        assert_eq!(
            (
                engine_health.is_suspected(),
                engine_health.confirmed_until(20),
                engine_health.confirmed_until(5)
            ),
            (true, 10, 5)
        );
        engine_health.record_reply(30);
        assert_eq!((engine_health.is_suspected(), engine_health.confirmed_until(40)), (false, 40));
    }

    #[tokio::test(start_paused = true)]
    async fn outcome_of_calls_sets_and_clears_suspicion() {
        let engine_health = EngineHealth::default();
        let observe = |outcome: Result<(), EngineError>| {
            engine_health.observe(None, || {}, async { outcome }).now_or_never().unwrap().err()
        };
        for (outcome, is_suspected) in [
            (Err(unavailable()), true),
            (Err(EngineError::Disabled), true),
            (Err(refused()), false),
            (Err(EngineError::Disabled), false),
            (Err(unavailable()), true),
            (Ok(()), false),
        ] {
            observe(outcome);
            assert_eq!(engine_health.is_suspected(), is_suspected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_call_raises_suspicion_and_continues() {
        let engine_health = EngineHealth::default();
        let (answer, answered) = tokio::sync::oneshot::channel::<u32>();
        let call = async { Ok(answered.await.expect("the reply is sent")) };
        let mut call = std::pin::pin!(engine_health.observe(Some(Duration::from_secs(2)), || {}, call));
        assert!(call.as_mut().now_or_never().is_none());
        advance(Duration::from_millis(1_999)).await;
        assert!(call.as_mut().now_or_never().is_none() && !engine_health.is_suspected());
        advance(Duration::from_millis(2)).await;
        assert!(call.as_mut().now_or_never().is_none() && engine_health.is_suspected());
        answer.send(7).unwrap();
        assert_eq!(call.now_or_never().unwrap().unwrap(), 7);
        assert!(!engine_health.is_suspected());
    }
}
