//! How far a step, a copy or a drill is.

use longshore_core::Instant;
use longshore_model::sessions::JobProgress;
use parking_lot::Mutex;

/// The present activity of some work. The work updates it, and another future reports it.
pub(super) struct Progress(Mutex<Activity>);

#[derive(Clone)]
struct Activity {
    progress: JobProgress,
    began: Instant,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Activity { progress: JobProgress::default(), began: Instant::now() }))
    }

    /// Begins an activity that goes through this many bytes. 0: it does not count bytes.
    pub(super) fn begin(&self, doing: impl Into<String>, total_bytes: u64) {
        let progress = JobProgress { doing: doing.into(), total_bytes, ..JobProgress::default() };
        *self.0.lock() = Activity { progress, began: Instant::now() };
    }

    pub(super) fn advance(&self, change: impl FnOnce(&mut JobProgress)) {
        change(&mut self.0.lock().progress);
    }

    /// Counts bytes as done.
    pub(super) fn add(&self, bytes: impl Into<u64>) {
        self.advance(|progress| progress.done_bytes += bytes.into());
    }

    pub(super) fn report(&self) -> JobProgress {
        let Activity { progress, began } = self.0.lock().clone();
        // The lower limit avoids an absurd rate at the very beginning.
        let seconds = began.elapsed().as_secs_f64().max(0.1);
        JobProgress { bytes_per_s: (progress.done_bytes as f64 / seconds) as u64, ..progress }
    }
}
