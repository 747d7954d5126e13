//! The trace of a run: every event with its virtual time and context, combined into one hash.
//!
//! Two runs are identical if and only if their hashes are. A trace can also be written to a file,
//! one event per line, to find the first event in which two runs differ.
//!
//! The trace belongs to the thread of the run. Must never: contain values that differ between
//! processes, such as memory addresses or the machine's time.

use std::cell::RefCell;
use std::fmt;
use std::io::{BufWriter, Write};

use crate::runtime;

thread_local! {
    static TRACE: RefCell<Trace> = RefCell::new(Trace::default());
}

/// Lines are hashed in pieces of this size. BLAKE3 hashes up to 16 chunks of 1 KiB in parallel, one
/// per SIMD lane.
const HASHED_BYTES: usize = 16 << 10;

#[derive(Default)]
struct Trace {
    hasher: blake3::Hasher,
    events: u64,
    /// Lines that are not hashed yet. Fewer than [`HASHED_BYTES`] between two events.
    lines: String,
    file: Option<BufWriter<std::fs::File>>,
}

impl Trace {
    fn add(&mut self, at_ns: u64, context: &str, event: fmt::Arguments<'_>) {
        use fmt::Write as _;
        let start = self.lines.len();
        writeln!(self.lines, "{at_ns} {context} {event}").expect("writing to a string does not fail");
        self.events += 1;
        if let Some(file) = &mut self.file {
            // Ignored here: `end` reports errors of the file when it flushes.
            let _ = file.write_all(&self.lines.as_bytes()[start..]);
        }
        if self.lines.len() >= HASHED_BYTES {
            self.hash_lines();
        }
    }

    fn hash_lines(&mut self) {
        self.hasher.update(self.lines.as_bytes());
        self.lines.clear();
    }
}

/// Hash and length of a finished trace.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TraceSummary {
    /// 32 hexadecimal digits.
    pub hash: String,
    pub events: u64,
}

/// Begins a new trace on this thread. With `file`, its lines are written there too.
pub fn begin(file: Option<std::fs::File>) {
    TRACE.with_borrow_mut(|trace| *trace = Trace { file: file.map(BufWriter::new), ..Trace::default() });
}

/// Ends the trace of this thread.
pub fn end() -> std::io::Result<TraceSummary> {
    TRACE.with_borrow_mut(|trace| {
        if let Some(mut file) = trace.file.take() {
            file.flush()?;
        }
        trace.hash_lines();
        let hash = trace.hasher.finalize().to_hex()[..32].to_owned();
        Ok(TraceSummary { hash, events: trace.events })
    })
}

/// Records an event in the current context at the current time. Use [`crate::event!`] instead.
pub fn record(event: fmt::Arguments<'_>) {
    let at_ns = runtime::global_ns();
    runtime::with_current(|context| {
        TRACE.with_borrow_mut(|trace| trace.add(at_ns, context.name(), event));
    });
}

/// Records an event in the trace: `event!("net drop {from}->{to} {digest}")`.
#[macro_export]
macro_rules! event {
    ($($arg:tt)*) => { $crate::trace::record(format_args!($($arg)*)) };
}

/// Stands for a packet or a write in events, so that a changed byte changes the trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Checksum(u32);

impl Checksum {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(crc32c::crc32c(bytes))
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::LowerHex::fmt(&self.0, f)
    }
}

/// A short hash of bytes.
pub fn digest(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..12].to_owned()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::random;
    use crate::runtime::{Context, HostClock};

    #[test]
    fn hash_matches_the_written_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("trace");
        let world = Context::new("world", Arc::new(HostClock::new(0, 0, 0)), random::stream(7, "world"));
        runtime::run(&world, async {
            begin(Some(std::fs::File::create(&path).unwrap()));
            // Enough lines for two and a half pieces.
            let count = HASHED_BYTES / 40 * 5 / 2;
            (0..count).for_each(|at| event!("event {at:020}"));
            let summary = end().unwrap();
            let lines = std::fs::read(&path).unwrap();
            assert!(lines.len() > 2 * HASHED_BYTES && lines.starts_with(b"0 world event 0"));
            assert_eq!(summary.events, count as u64);
            assert_eq!(summary.hash, blake3::hash(&lines).to_hex()[..32]);
        });
    }
}
