//! The calls to the engine that a task makes, for its trace.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Instant;
use parking_lot::Mutex;

use super::EngineCall;

/// Most calls in a log. Later ones are left out.
const CALLS_MAX: usize = 64;

tokio::task_local! {
    /// That of the present task, if it has one.
    static LOG: CallLog;
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LoggedCall {
    pub(crate) call: EngineCall,
    pub(crate) begun: Instant,
    pub(crate) took: Duration,
    pub(crate) has_failed: bool,
}

/// The list of one task's calls to the engine.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallLog(Arc<Mutex<Vec<LoggedCall>>>);

impl CallLog {
    /// Does the work, and logs its calls.
    pub(crate) async fn follow<T>(&self, work: impl Future<Output = T>) -> T {
        LOG.scope(self.clone(), work).await
    }

    pub(crate) fn take(&self) -> Vec<LoggedCall> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Logs a call if the present task has a log.
pub(super) fn log(call: LoggedCall) {
    let _ = LOG.try_with(|CallLog(calls)| {
        let mut calls = calls.lock();
        if calls.len() < CALLS_MAX {
            calls.push(call);
        }
    });
}
