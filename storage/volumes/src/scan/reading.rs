//! Reads the files of a round: large ones in ranges that other threads may take, and the rest in
//! steps.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;

use super::{OpenFile, Round, Scanner};
use crate::cutter::FormerContent;
use crate::files::{Details, Kind};
use crate::pack::{CHUNK_MIN, Known};
use crate::range::{Cursor, FileIndex, RangeJob, RangeResult, Source};
use crate::{PointError, shown};

/// Work of one step, in bytes. A file counts as [`CHUNK_MIN`] at least.
const STEP_BYTES: u64 = 8 << 20;

impl OpenFile {
    /// Takes the next bytes, up to `end`.
    fn cursor(&mut self, file: FileIndex, end: u64) -> Cursor {
        self.under_way += 1;
        let range = mem::replace(&mut self.rest.start, end)..end;
        Cursor::new(file, Arc::clone(&self.source), range, self.data.clone())
    }

    /// Where the next range ends. A hole at its start does not count, and it splits no former chunk.
    fn range_end(&mut self, range_bytes: u64) -> u64 {
        if self.rest.start >= self.data.end {
            // The job meets the same error, and reports it.
            let Ok(Some(data)) = self.source.reader.data_from(self.rest.start) else { return self.rest.end };
            self.data = data;
        }
        match self.rest.start.max(self.data.start).saturating_add(range_bytes) {
            end if end < self.rest.end => self.source.former.border(end),
            _ => self.rest.end,
        }
    }
}

impl Scanner {
    /// The next range of a large file, to be run on any thread. `None`: all are handed out. The round
    /// is complete once all results are [absorbed](Self::absorb) and [`Self::step`] has read the rest.
    ///
    /// # Errors
    /// As [`Self::step`].
    pub fn take_range(&mut self) -> Result<Option<RangeJob>, PointError> {
        loop {
            if let Some((file, open)) = self.open.iter_mut().find(|(_, open)| !open.rest.is_empty()) {
                let end = open.range_end(self.limits.range_bytes);
                return Ok(Some(RangeJob {
                    cursor: open.cursor(*file, end),
                    sealer: self.packer.sealer.fork(),
                }));
            }
            let Some(file) = self.large.pop_front() else { return Ok(None) };
            self.open_file(file)?;
        }
    }

    /// Takes the result of one of this round's jobs, in any order.
    ///
    /// # Errors
    /// As [`Self::step`].
    pub fn absorb(&mut self, mut result: RangeResult) -> Result<(), PointError> {
        let open = self.open.get_mut(&result.cursor.file).expect("the job is of this round");
        result.pack(&mut self.packer, &mut open.added);
        self.read_bytes += result.cursor.offset - result.cursor.range.start;
        self.data_bytes += result.cursor.data_bytes;
        self.end_range(result.cursor, result.outcome)
    }

    /// Reads some megabytes. Returns false once all is read that no job has taken.
    ///
    /// # Errors
    /// If a file cannot be read, or has changed in a round [at rest](Round::AtRest).
    pub fn step(&mut self) -> Result<bool, PointError> {
        let mut work = 0;
        while work < STEP_BYTES {
            let before = self.data_bytes;
            if let Some(cursor) = self.cursor.take() {
                self.read_window(cursor)?;
            } else if let Some((file, open)) = self.open.iter_mut().find(|(_, open)| !open.rest.is_empty()) {
                self.cursor = Some(open.cursor(*file, open.rest.end));
                continue;
            } else if let Some(file) = self.small.pop_front().or_else(|| self.large.pop_front()) {
                self.open_file(file)?;
            } else {
                return Ok(false);
            }
            work += (self.data_bytes - before).max(CHUNK_MIN as u64);
        }
        Ok(true)
    }

    /// `NotFound` means that the file has changed, which only a round with running containers allows.
    pub(super) fn check(&self, file: FileIndex, outcome: io::Result<()>) -> Result<(), PointError> {
        let path = &self.entry(file).path;
        match outcome {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(PointError::io("read", path)(error)),
            Err(_) if self.round != Round::Running => Err(PointError::Changed { path: shown(path) }),
            _ => Ok(()),
        }
    }

    fn open_file(&mut self, file: FileIndex) -> Result<(), PointError> {
        let opened = self.try_open(file);
        self.check(file, opened)?;
        self.close_if_read(file)
    }

    fn try_open(&mut self, file: FileIndex) -> io::Result<()> {
        let (volume, clone) = (&mut self.volumes[file.volume], self.clones.remove(&file));
        let (entry, is_clone) = (&mut volume.tree.entries[file.entry], clone.is_some());
        let former = mem::take(&mut entry.extents);
        entry.is_settled = false;
        if !is_clone {
            entry.details = Details::default();
            entry.details = volume.files.details(&entry.path, entry.stat.kind)?;
        }
        if entry.stat.kind != Kind::File {
            entry.is_settled = entry.stat.ctime_ns < volume.settled_before;
            return Ok(());
        }
        let reader = clone.map_or_else(|| volume.files.read(&entry.path, false), Ok)?;
        let open = OpenFile {
            source: Arc::new(Source { reader, former: FormerContent::new(former, &self.sparse_packs) }),
            is_clone,
            rest: 0..entry.stat.size,
            data: 0..0,
            under_way: 0,
            done: BTreeMap::new(),
            added: Known::new(),
            has_changed: false,
        };
        self.open.insert(file, open);
        Ok(())
    }

    fn read_window(&mut self, mut cursor: Cursor) -> Result<(), PointError> {
        let open = self.open.get_mut(&cursor.file).expect("a file is open until its ranges are read");
        let (offset, data_bytes) = (cursor.offset, cursor.data_bytes);
        let outcome = cursor.advance(&mut self.window, &mut (&mut self.packer, &mut open.added));
        self.read_bytes += cursor.offset - offset;
        self.data_bytes += cursor.data_bytes - data_bytes;
        if matches!(outcome, Ok(true)) {
            self.cursor = Some(cursor);
            return Ok(());
        }
        self.end_range(cursor, outcome.map(drop))
    }

    fn end_range(&mut self, cursor: Cursor, outcome: io::Result<()>) -> Result<(), PointError> {
        let open = self.open.get_mut(&cursor.file).expect("a file is open until its ranges are read");
        open.under_way -= 1;
        open.has_changed |= outcome.is_err();
        open.done.insert(cursor.range.start, cursor.extents);
        self.check(cursor.file, outcome)?;
        self.close_if_read(cursor.file)
    }

    /// A file that has changed keeps what was read, so that the next round need not store it again.
    fn close_if_read(&mut self, file: FileIndex) -> Result<(), PointError> {
        if !self.open.get(&file).is_some_and(|open| open.rest.is_empty() && open.under_way == 0) {
            return Ok(());
        }
        let (open, stat) = (self.open.remove(&file).expect("it was just found"), self.entry(file).stat);
        // The original of a clone was compared when it was cloned.
        let outcome = if open.is_clone { Ok(()) } else { open.source.reader.check_unchanged(&stat) };
        let is_old = stat.ctime_ns < self.volumes[file.volume].settled_before;
        let is_settled = is_old && outcome.is_ok() && !open.has_changed && !self.rereads().is_mapped(&stat);
        let entry = self.entry_mut(file);
        entry.is_settled = is_settled;
        entry.extents.reserve_exact(open.done.values().map(Vec::len).sum());
        entry.extents.extend(open.done.into_values().flatten());
        self.check(file, outcome)
    }
}
