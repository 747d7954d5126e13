//! How far a step, a copy or a drill is.

use longshore_core::Instant;
use longshore_model::sessions::JobProgress;
use parking_lot::Mutex;

/// With the time at which its present activity began.
pub(super) struct Progress(Mutex<(JobProgress, Instant)>);

impl Progress {
    pub(super) fn new() -> Self {
        Self(Mutex::new((JobProgress::default(), Instant::now())))
    }

    /// Begins an activity that goes through this many bytes.
    pub(super) fn begin(&self, doing: impl Into<String>, total_bytes: u64) {
        let progress = JobProgress { doing: doing.into(), total_bytes, ..JobProgress::default() };
        *self.0.lock() = (progress, Instant::now());
    }

    pub(super) fn advance(&self, change: impl FnOnce(&mut JobProgress)) {
        change(&mut self.0.lock().0);
    }

    pub(super) fn add(&self, bytes: impl Into<u64>) {
        self.advance(|progress| progress.done_bytes += bytes.into());
    }

    pub(super) fn report(&self) -> JobProgress {
        let (progress, since) = self.0.lock().clone();
        let bytes_per_s = (progress.done_bytes as f64 / since.elapsed().as_secs_f64().max(0.1)) as u64;
        JobProgress { bytes_per_s, ..progress }
    }
}
