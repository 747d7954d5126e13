//! The last lines of a container's output, with their times.

use std::collections::VecDeque;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

use crate::docker::{Output, Stream};

/// The rest of a longer line is dropped.
const LINE_BYTES_MAX: usize = 32 << 10;
/// What a line takes besides its text.
const LINE_OVERHEAD: usize = 12;
/// The line that marks missing output. As a line it is saved, copied and filtered like the others,
/// and older releases print it.
const GAP_TEXT: &[u8] = b"longshore: the Docker engine did not deliver all output of this container";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Line {
    /// On the clock of its host.
    pub(crate) unix_ns: u64,
    pub(crate) is_stderr: bool,
    /// Without its end.
    pub(crate) text: Vec<u8>,
}

/// Since release 0.18.0.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ContainerLog {
    pub(crate) project: String,
    pub(crate) service: String,
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    /// The label of its user.
    pub(crate) owner: String,
    /// Oldest first.
    pub(crate) lines: Vec<Line>,
}

/// Which lines a client wants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct LogFilter {
    pub(crate) project: String,
    pub(crate) service: Option<String>,
    /// Of each container.
    pub(crate) tail: Option<u32>,
    pub(crate) after_unix_ns: u64,
}

impl Line {
    fn bytes(&self) -> usize {
        self.text.len() + LINE_OVERHEAD
    }
}

impl ContainerLog {
    /// Notes that output from before this time is missing.
    pub(super) fn mark_gap(&mut self, unix_ms: u64) {
        let unix_ns = unix_ms.saturating_mul(1_000_000);
        self.merge(vec![Line { unix_ns, is_stderr: true, text: GAP_TEXT.to_vec() }]);
    }

    /// Whether some of the container's output could not be read.
    pub(crate) fn has_gap(&self) -> bool {
        self.lines.iter().any(|line| line.is_stderr && line.text == GAP_TEXT)
    }

    /// Adds lines that it may have already.
    pub(crate) fn merge(&mut self, lines: Vec<Line>) {
        let lines = Vec::from_iter(lines.into_iter().filter(|new| {
            let from = self.lines.partition_point(|own| own.unix_ns < new.unix_ns);
            !self.lines[from..].iter().take_while(|own| own.unix_ns == new.unix_ns).any(|own| own == new)
        }));
        self.lines.extend(lines);
        self.lines.sort_by_key(|line| line.unix_ns);
    }

    pub(crate) fn narrow(&mut self, filter: &LogFilter) {
        self.lines.retain(|line| line.unix_ns > filter.after_unix_ns);
        self.lines.drain(..filter.tail.map_or(0, |tail| self.lines.len().saturating_sub(tail as usize)));
    }
}

/// Shortens the longest logs to their newest lines, until all fit.
pub(crate) fn newest_within(logs: &mut [ContainerLog], mut bytes_max: usize) {
    logs.sort_by_cached_key(|log| log.lines.iter().map(Line::bytes).sum::<usize>());
    for (left, log) in (1..=logs.len()).rev().zip(logs) {
        let (share, mut bytes) = (bytes_max / left, 0);
        let fits = |line: &&Line| (bytes + line.bytes() <= share).then(|| bytes += line.bytes()).is_some();
        let kept = log.lines.iter().rev().take_while(fits).count();
        log.lines.drain(..log.lines.len() - kept);
        bytes_max -= bytes;
    }
}

/// Collects the end of an engine's output, whose lines begin with their times.
#[derive(Default)]
pub(super) struct Tail {
    lines: VecDeque<Line>,
    bytes: usize,
    bytes_max: usize,
    /// Of standard output, and of standard error.
    unfinished: [Vec<u8>; 2],
}

impl Tail {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn take(&mut self, Output { stream, bytes }: Output) {
        let is_stderr = stream == Stream::Stderr;
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, line) = (piece.strip_suffix(b"\n"), &mut self.unfinished[usize::from(is_stderr)]);
            line.extend(text.unwrap_or(piece).iter().take(LINE_BYTES_MAX - line.len()));
            if text.is_some() {
                self.end_line(is_stderr);
            }
        }
    }

    fn end_line(&mut self, is_stderr: bool) {
        let mut text = std::mem::take(&mut self.unfinished[usize::from(is_stderr)]);
        let stamp = text.split(|byte| *byte == b' ').next().unwrap_or_default();
        let time = std::str::from_utf8(stamp).ok().and_then(|it| humantime::parse_rfc3339(it).ok());
        let unix_ns = match time.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok()) {
            Some(time) => {
                text.drain(..text.len().min(stamp.len() + 1));
                time.as_nanos() as u64
            }
            None if text.is_empty() => return,
            None => self.lines.back().map_or(1, |last| last.unix_ns),
        };
        let line = Line { unix_ns, is_stderr, text };
        self.bytes += line.bytes();
        self.lines.push_back(line);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.bytes();
        }
    }

    pub(super) fn finish(mut self) -> Vec<Line> {
        [false, true].into_iter().for_each(|is_stderr| self.end_line(is_stderr));
        self.lines.make_contiguous().sort_by_key(|line| line.unix_ns);
        self.lines.into()
    }
}
