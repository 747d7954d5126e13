//! The file system on the home. It mounts wherever a replica allows that, also on a replaced home.

use std::collections::VecDeque;
use std::ops::Range;

use longshore_mirror::{BLOCK_BYTES, Contents, CopyId, DeviceError, DiskFile, FlushTicket, Replica, Role};
use rand::RngExt;

use super::{IMAGE_CHUNKS_MAX, TUNING, World, blocks};
use crate::observation::mirror::{Blocks, MirrorEvent};

const CHUNK_BLOCKS: usize = TUNING.chunk_bytes / BLOCK_BYTES;
const OPEN_FLUSHES_MAX: usize = 3;
/// Half of the requests go to the first blocks, so that writes overlap.
const HOT_BLOCKS: usize = 12;

#[derive(Clone)]
struct Write {
    number: u32,
    blocks: Range<usize>,
}

struct OpenFlush {
    /// `None`: the present process has yet to get the request.
    ticket: Option<FlushTicket>,
    changes: u64,
}

/// One mount.
pub(super) struct Application {
    pub(super) term: u64,
    copy: CopyId,
    blocks: usize,
    mount_count: u16,
    /// The write that a killed server has left to its successor.
    unfinished: Option<Write>,
    open_flushes: VecDeque<OpenFlush>,
    /// Counts writes and attempts to grow.
    changes: u64,
    flushed_changes: u64,
    rests_until_ms: u64,
}

impl Application {
    pub(super) fn is_idle(&self) -> bool {
        self.flushed_changes == self.changes
    }

    pub(super) fn note_end_of_server(&mut self) {
        self.open_flushes.iter_mut().for_each(|flush| flush.ticket = None);
    }
}

// The methods that return an `Option` return `None` if the mount or its server has ended.
impl World<'_> {
    fn application(&mut self, host: usize) -> Option<&mut Application> {
        self.hosts[host].application.as_mut()
    }

    pub(super) fn unmount(&mut self, host: usize) {
        if let Some(Application { term, .. }) = self.hosts[host].application.take() {
            self.report(MirrorEvent::Unmounted { term });
        }
    }

    /// A mount must not outlive its home, since the copy can become a home again with other data.
    pub(super) fn unmount_if_stopped(&mut self, host: usize) {
        if self.status(host).is_some_and(|status| status.role != Role::Home || status.doubt.is_some()) {
            self.request(host, Replica::flush);
        }
    }

    /// Makes a request. An error ends the mount.
    fn request<T>(
        &mut self,
        host: usize,
        request: impl FnOnce(&mut Replica) -> Result<T, DeviceError>,
    ) -> Option<T> {
        let Application { term, copy, .. } = *self.application(host)?;
        let result = self.call(host, request)?;
        if let Err(error) = &result {
            self.report(MirrorEvent::RequestFailed { term, copy, error: error.to_string() });
            self.unmount(host);
        }
        result.ok()
    }

    pub(super) fn run_application(&mut self, host: usize) -> Option<()> {
        if self.hosts[host].application.is_none() {
            return self.mount(host);
        }
        self.finish_write(host)?;
        let now_ms = self.now_ms;
        if self.application(host)?.rests_until_ms > now_ms {
            return Some(());
        }

        match self.random.random_range(0..200) {
            0..50 => self.write_somewhere(host),
            // A burst overflows the queue.
            50..53 => (0..8).try_for_each(|_| self.write_somewhere(host)),
            53..63 => self.read(host),
            63..88 => self.flush(host),
            88 => self.grow(host),
            89..94 => {
                self.application(host)?.rests_until_ms = self.after(100..=1_500);
                self.flush(host)
            }
            94 => {
                self.application(host)?.rests_until_ms = self.after(100..=3_000);
                Some(())
            }
            _ => Some(()),
        }
    }

    fn mount(&mut self, host: usize) -> Option<()> {
        let status = self.status(host)?;
        if !status.may_mount || self.hosts[host].stopping.is_some() {
            return None;
        }
        let term = status.record.term;
        let copy = status.copy;
        let blocks = self.hosts[host].state()?.cached;
        let first_block = &self.hosts[host].storage.as_ref()?.disk.blocks(DiskFile::Image)[0];
        self.hosts[host].application = Some(Application {
            term,
            copy,
            blocks: blocks.0.len(),
            mount_count: blocks::mount_count(first_block).wrapping_add(1),
            unfinished: None,
            open_flushes: VecDeque::new(),
            changes: 0,
            flushed_changes: 0,
            rests_until_ms: 0,
        });
        self.recorder.count_call("mount", "mounted");
        self.report(MirrorEvent::Mounted { term, copy, blocks });

        if status.contents == Contents::Blank && self.format(host).is_none() {
            self.unmount(host);
        }
        self.write(host, 0..1)
    }

    fn format(&mut self, host: usize) -> Option<()> {
        self.report(MirrorEvent::FormatBegan);
        self.write(host, 0..HOT_BLOCKS)?;
        self.request(host, Replica::note_formatted)?;
        self.report(MirrorEvent::FormatEnded);
        Some(())
    }

    fn draw_blocks(&mut self, host: usize) -> Option<Range<usize>> {
        let blocks = self.application(host)?.blocks;
        let reach = if self.percent(50) { HOT_BLOCKS } else { blocks };
        let first = self.random.random_range(0..reach);
        Some(first..blocks.min(first + self.random.random_range(1..=2 * CHUNK_BLOCKS)))
    }

    fn write_somewhere(&mut self, host: usize) -> Option<()> {
        let blocks = self.draw_blocks(host)?;
        self.write(host, blocks)
    }

    fn write(&mut self, host: usize, blocks: Range<usize>) -> Option<()> {
        self.last_write += 1;
        let number = self.last_write;
        let application = self.application(host)?;
        application.changes += 1;
        application.unfinished = Some(Write { number, blocks: blocks.clone() });
        let term = application.term;
        self.report(MirrorEvent::WriteBegan { term, number, blocks });
        self.finish_write(host)
    }

    fn finish_write(&mut self, host: usize) -> Option<()> {
        self.hosts[host].replica.as_ref()?;
        let application = self.application(host)?;
        let Some(Write { number, blocks }) = application.unfinished.clone() else { return Some(()) };
        let offset = (blocks.start * BLOCK_BYTES) as u64;
        let bytes = blocks::encode(number, blocks, application.mount_count);
        self.request(host, |replica| replica.write(offset, &bytes))?;
        self.application(host)?.unfinished = None;
        Some(())
    }

    fn read(&mut self, host: usize) -> Option<()> {
        let range = self.draw_blocks(host)?;
        let first = range.start;
        let mut bytes = vec![0; range.len() * BLOCK_BYTES];
        self.request(host, |replica| replica.read((first * BLOCK_BYTES) as u64, &mut bytes))?;

        let values = range.zip(bytes.chunks(BLOCK_BYTES)).map(|(index, block)| blocks::decode(index, block));
        let term = self.application(host)?.term;
        self.report(MirrorEvent::Read { term, first, blocks: Blocks(values.collect()) });
        Some(())
    }

    fn grow(&mut self, host: usize) -> Option<()> {
        let added = self.random.random_range(1..=4) * CHUNK_BLOCKS;
        let application = self.application(host)?;
        let blocks = application.blocks + added;
        if blocks > IMAGE_CHUNKS_MAX as usize * CHUNK_BLOCKS {
            return Some(());
        }
        application.changes += 1;

        let has_grown = self.request(host, |replica| match replica.grow((blocks * BLOCK_BYTES) as u64) {
            // The host has no room, and the file system keeps its size.
            Err(DeviceError::Io(_)) => Ok(false),
            result => result.map(|()| true),
        })?;
        self.recorder.count_call("grow", if has_grown { "grown" } else { "refused" });
        if has_grown {
            let application = self.application(host)?;
            application.blocks = blocks;
            let term = application.term;
            self.report(MirrorEvent::Grown { term, blocks });
        }
        Some(())
    }

    fn flush(&mut self, host: usize) -> Option<()> {
        let application = self.application(host)?;
        if application.open_flushes.len() < OPEN_FLUSHES_MAX {
            application.open_flushes.push_back(OpenFlush { ticket: None, changes: application.changes });
            let term = application.term;
            self.report(MirrorEvent::FlushBegan { term });
        }
        Some(())
    }

    /// Passes new flushes to the replica, and answers those that are done.
    pub(super) fn answer_flushes(&mut self, host: usize) -> Option<()> {
        for index in 0..self.application(host)?.open_flushes.len() {
            if self.application(host)?.open_flushes[index].ticket.is_none() {
                let ticket = self.request(host, Replica::flush)?;
                self.application(host)?.open_flushes[index].ticket = Some(ticket);
            }
        }
        loop {
            let ticket = self.application(host)?.open_flushes.front()?.ticket?;
            if !self.request(host, |replica| replica.is_flushed(ticket))? {
                return Some(());
            }
            let application = self.application(host)?;
            application.flushed_changes = application.open_flushes.pop_front()?.changes;
            let term = application.term;
            self.recorder.count_call("flush", "answered");
            self.report(MirrorEvent::Flushed { term });
        }
    }
}
