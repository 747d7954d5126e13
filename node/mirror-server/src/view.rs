//! A frozen view of the image, from which a backup reads while the application goes on writing.
//!
//! Before a write changes a chunk for the first time, the server saves that chunk in a sparse file,
//! at the same offset. The view is those chunks and the rest of the image. Its own writes, which
//! replay ext4's journal, go only to that file.
//!
//! Must never: fail or change a write of the application. Any trouble ends the view instead.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use longshore_mirror::{AlignedBuffer, IMAGE_BYTES_MAX, Replica, WRITE_BYTES_MAX};
use rustix::fs::OFlags;

use crate::control::{VIEW_KEPT_FOR, ViewState};
use crate::files::HOST_FREE_BYTES_MIN;
use crate::folder::saved_chunks_file;

const CHUNK_BYTES: u64 = 64 << 10;
/// Chunks that one call of the disk saves, at most.
const RUN_CHUNKS_MAX: u64 = WRITE_BYTES_MAX as u64 / CHUNK_BYTES;
const WORD_BITS: u64 = u64::BITS as u64;

// The indexes of the words in the shared memory.
/// 0: there is no view.
const ID: usize = 0;
const SIZE: usize = 1;
const IS_MOUNTED: usize = 2;
/// A bit for each chunk that is saved.
const SAVED: usize = 3;
pub(crate) const MEMORY_WORDS: usize = SAVED + (IMAGE_BYTES_MAX / CHUNK_BYTES / WORD_BITS) as usize;

/// What only this process has of a view.
#[derive(Debug)]
struct Open {
    file: File,
    buffer: AlignedBuffer,
    kept_until: Instant,
}

/// The view of one copy, if it has one. It outlives a server in the shared memory.
#[derive(Debug)]
pub(crate) struct View {
    folder: PathBuf,
    words: &'static [AtomicU64],
    open: Option<Open>,
}

fn chunks_of(offset: u64, length: usize) -> Range<u64> {
    offset / CHUNK_BYTES..offset.saturating_add(length as u64).div_ceil(CHUNK_BYTES)
}

fn has_ended() -> io::Error {
    io::Error::other("the view has ended")
}

impl View {
    /// Goes on with the view that an earlier server has left.
    pub(crate) fn resume(folder: &Path, words: &'static [AtomicU64]) -> Self {
        let mut view = Self { folder: folder.to_owned(), words, open: None };
        let id = words[ID].load(SeqCst);
        if id != 0 && view.open_file(id, false).is_err() {
            view.end();
        }
        view
    }

    fn open_file(&mut self, id: u64, is_new: bool) -> io::Result<&File> {
        let mut options = File::options();
        options.read(true).write(true).create_new(is_new).mode(0o600);
        options.custom_flags(OFlags::DIRECT.bits().cast_signed());
        let file = options.open(self.folder.join(saved_chunks_file(id)))?;

        let buffer = AlignedBuffer::new(WRITE_BYTES_MAX);
        Ok(&self.open.insert(Open { file, buffer, kept_until: Instant::now() + VIEW_KEPT_FOR }).file)
    }

    pub(crate) fn state(&self) -> Option<ViewState> {
        let id = self.words[ID].load(SeqCst);
        (id != 0).then(|| ViewState { id, is_mounted: self.words[IS_MOUNTED].load(SeqCst) == 1 })
    }

    fn is(&self, id: u64) -> bool {
        id != 0 && self.words[ID].load(SeqCst) == id
    }

    /// Freezes an image of this size as it is now. That ends an earlier view.
    pub(crate) fn take(&mut self, id: u64, size: u64) -> io::Result<()> {
        if self.is(id) {
            return Ok(());
        }
        self.end();
        self.open_file(id, true)?.set_len(size).inspect_err(|_| self.open = None)?;

        let bitmap_words = size.div_ceil(CHUNK_BYTES * WORD_BITS) as usize;
        self.words[SAVED..][..bitmap_words].iter().for_each(|word| word.store(0, SeqCst));
        self.words[SIZE].store(size, SeqCst);
        self.words[IS_MOUNTED].store(0, SeqCst);
        // This comes last: the process may end at any moment.
        self.words[ID].store(id, SeqCst);
        Ok(())
    }

    pub(crate) fn keep(&mut self, id: u64) -> io::Result<()> {
        if !self.is(id) {
            return Err(has_ended());
        }
        let open = self.open.as_mut().ok_or_else(has_ended)?;
        open.kept_until = Instant::now() + VIEW_KEPT_FOR;
        Ok(())
    }

    pub(crate) fn note_mounted(&mut self, id: u64) {
        if self.is(id) {
            self.words[IS_MOUNTED].store(1, SeqCst);
        }
    }

    pub(crate) fn end_if_it_is(&mut self, id: u64) {
        if self.is(id) {
            self.end();
        }
    }

    /// The mounter deletes the file, which can take long.
    fn end(&mut self) {
        self.words[ID].store(0, SeqCst);
        self.open = None;
    }

    /// Ends the view if its time has run out, or if the host's disk is nearly full.
    pub(crate) fn tick(&mut self) {
        let Some(open) = &self.open else { return };
        let free_bytes = rustix::fs::fstatvfs(&open.file).map_or(0, |disk| disk.f_bavail * disk.f_frsize);
        if Instant::now() > open.kept_until || free_bytes < HOST_FREE_BYTES_MIN {
            self.end();
        }
    }

    /// A later growth of the image does not belong to the view, so its chunks need no saving.
    fn is_unsaved(&self, chunk: u64) -> bool {
        let is_in_the_view = chunk < self.words[SIZE].load(SeqCst) / CHUNK_BYTES;
        is_in_the_view && self.word_of(chunk).load(SeqCst) & 1 << (chunk % WORD_BITS) == 0
    }

    fn word_of(&self, chunk: u64) -> &AtomicU64 {
        &self.words[SAVED + (chunk / WORD_BITS) as usize]
    }

    /// The end of the chunks at the start of `chunks` that are all saved, or all unsaved.
    fn end_of_run(&self, chunks: Range<u64>) -> u64 {
        let Range { start, end } = chunks;
        let end = end.min(start + RUN_CHUNKS_MAX);
        (start..end).find(|chunk| self.is_unsaved(*chunk) != self.is_unsaved(start)).unwrap_or(end)
    }

    fn save(&mut self, replica: &mut Replica, mut chunks: Range<u64>) -> io::Result<()> {
        while !chunks.is_empty() {
            let run = chunks.start..self.end_of_run(chunks.clone());
            chunks.start = run.end;
            if !self.is_unsaved(run.start) {
                continue;
            }

            let Open { file, buffer, .. } = self.open.as_mut().ok_or_else(has_ended)?;
            let bytes = &mut buffer[..((run.end - run.start) * CHUNK_BYTES) as usize];
            replica.read(run.start * CHUNK_BYTES, bytes).map_err(io::Error::other)?;
            // The file's holes have the zeros already.
            if bytes.iter().any(|byte| *byte != 0) {
                file.write_all_at(bytes, run.start * CHUNK_BYTES)?;
            }
            for chunk in run {
                self.word_of(chunk).fetch_or(1 << (chunk % WORD_BITS), SeqCst);
            }
        }
        Ok(())
    }

    /// Call it before each write to the image.
    pub(crate) fn prepare_for_a_write(&mut self, replica: &mut Replica, offset: u64, length: usize) {
        if self.open.is_some() && self.save(replica, chunks_of(offset, length)).is_err() {
            self.end();
        }
    }

    /// A failure ends the view, so that no reader can take what it has missed for absent.
    pub(crate) fn read(
        &mut self,
        id: u64,
        replica: &mut Replica,
        offset: u64,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        self.try_read(id, replica, offset, buffer).inspect_err(|_| self.end_if_it_is(id))
    }

    pub(crate) fn write(
        &mut self,
        id: u64,
        replica: &mut Replica,
        offset: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        self.try_write(id, replica, offset, bytes).inspect_err(|_| self.end_if_it_is(id))
    }

    /// Fails unless the view with this id has these bytes.
    fn check(&self, id: u64, offset: u64, length: usize) -> io::Result<()> {
        let is_inside = offset.saturating_add(length as u64) <= self.words[SIZE].load(SeqCst);
        if self.is(id) && is_inside { Ok(()) } else { Err(has_ended()) }
    }

    fn try_read(&self, id: u64, replica: &mut Replica, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.check(id, offset, buffer.len())?;
        let file = &self.open.as_ref().ok_or_else(has_ended)?.file;

        let mut done = 0;
        while done < buffer.len() {
            let position = offset + done as u64;
            let chunks = chunks_of(position, buffer.len() - done);
            let end = buffer.len().min((self.end_of_run(chunks.clone()) * CHUNK_BYTES - offset) as usize);
            if self.is_unsaved(chunks.start) {
                replica.read(position, &mut buffer[done..end]).map_err(io::Error::other)?;
            } else {
                file.read_exact_at(&mut buffer[done..end], position)?;
            }
            done = end;
        }
        Ok(())
    }

    fn try_write(&mut self, id: u64, replica: &mut Replica, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check(id, offset, bytes.len())?;
        self.save(replica, chunks_of(offset, bytes.len()))?;
        self.open.as_ref().ok_or_else(has_ended)?.file.write_all_at(bytes, offset)
    }
}
