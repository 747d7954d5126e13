//! The keeper's log. A journal that does not read must not stop the supervision.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

/// Lines that wait for the log. Further ones are dropped.
const LINES_MAX: usize = 64;
/// How long an ending keeper waits for its last lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// A line with its level.
#[derive(Debug)]
pub(crate) enum Entry {
    Info(String),
    Warning(String),
    Error(String),
}

/// Hands lines to a thread that may block.
#[derive(Debug)]
pub(crate) struct Log {
    lines: Option<SyncSender<Entry>>,
    /// Closes when the thread has written all lines.
    ended: Receiver<()>,
}

impl Log {
    pub(crate) fn start() -> Self {
        let (lines, waiting) = mpsc::sync_channel(LINES_MAX);
        let (running, ended) = mpsc::channel();
        std::thread::spawn(move || {
            for entry in waiting {
                match entry {
                    Entry::Info(text) => tracing::info!("{text}"),
                    Entry::Warning(text) => tracing::warn!("{text}"),
                    Entry::Error(text) => tracing::error!("{text}"),
                }
            }
            drop(running);
        });
        Self { lines: Some(lines), ended }
    }

    pub(crate) fn write(&self, entry: Entry) {
        if let Some(lines) = &self.lines {
            let _ = lines.try_send(entry);
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.lines = None;
        let _ = self.ended.recv_timeout(LAST_LINES_TIMEOUT);
    }
}
