//! The home's end of a link: what it has sent, and what the mirror has yet to get.

use std::ops::Range;

use longshore_mutant::mutant;

use crate::bitmap::Bitmap;
use crate::dirty_map::{ALL, Baseline};
use crate::header::Checkpoint;
use crate::local::{Local, REGION_CHUNKS};
use crate::record::Member;
use crate::status::Trouble;
use crate::wire::{Channel, ChunkHash, Hello, LinkId, PROTOCOL_VERSION, Request};

/// Comparisons that may be under way, so that both disks read at the same time.
const COMPARISONS_MAX: u32 = 4;

/// How far a link is. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Greeting,
    /// The mirror stores a checkpoint, which the dirty map then counts from.
    Baselining,
    /// The mirror stands still, so it stays as whole as it was. `next` is the offset to hash next.
    Comparing {
        next: u64,
    },
    /// The mirror gets all writes and the dirty chunks, and the home does not wait for it.
    CatchingUp,
    /// Flushes wait for the mirror, which has yet to confirm one on this link.
    Joining,
    /// The mirror has confirmed such a flush.
    InStep,
}

/// A flush that the mirror has yet to confirm.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentFlush {
    pub(super) number: u64,
    /// How many writes of the home it covers. `None`: the mirror still lacked some.
    pub(super) covers: Option<u64>,
}

/// A checkpoint that the mirror has yet to confirm.
#[derive(Debug)]
pub(super) struct SentCheckpoint {
    pub(super) flush: SentFlush,
    pub(super) checkpoint: Checkpoint,
    /// The chunks that it does not cover.
    pub(super) later: Bitmap,
}

/// One link to the mirror.
///
/// Invariant while it streams: once the mirror has carried out all that is queued, it differs from
/// the home only in `unsent`.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) link: LinkId,
    pub(super) mirror: Member,
    pub(super) channel: Channel,
    pub(super) phase: Phase,
    pub(super) unsent: Bitmap,
    pub(super) flush: Option<SentFlush>,
    pub(super) checkpoint: Option<SentCheckpoint>,
    /// The number of the last ping.
    pub(super) ping: u64,
    /// The last request that the mirror has carried out.
    pub(super) done: u64,
    pub(super) silent_ticks: u32,
    /// The end of the region that the mirror is checking.
    pub(super) checking: Option<u64>,
    /// The fewest unsent chunks since a flush has begun to wait for them.
    least_unsent: Option<u64>,
    comparisons: u32,
}

/// A part of the image whose hashes were sent.
pub(super) struct Region {
    pub(super) end: u64,
    /// It has only zeros.
    pub(super) is_blank: bool,
}

impl Session {
    pub(super) fn open(link: LinkId, mirror: Member, local: &Local) -> Self {
        let header = local.header();
        let hello = Hello {
            protocol: PROTOCOL_VERSION,
            chunk_bytes: local.tuning.chunk_bytes as u32,
            record: header.record,
            size: header.size,
            checkpoint: header.checkpoint,
        };
        let mut channel = Channel::of_home(local.tuning.queue_bytes);
        channel.send(&Request::Hello(hello), &[]);
        Self {
            link,
            mirror,
            channel,
            phase: Phase::Greeting,
            unsent: Bitmap::default(),
            flush: None,
            checkpoint: None,
            ping: 0,
            done: 0,
            silent_ticks: 0,
            checking: None,
            least_unsent: None,
            comparisons: 0,
        }
    }

    pub(super) fn is_streaming(&self) -> bool {
        matches!(self.phase, Phase::CatchingUp | Phase::Joining | Phase::InStep)
    }

    pub(super) fn is_awaited(&self) -> bool {
        matches!(self.phase, Phase::Joining | Phase::InStep)
    }

    /// Whether a flush that is queued now gives the mirror all that the home has.
    pub(super) fn can_flush_whole(&self) -> bool {
        self.is_awaited() && self.unsent.is_empty()
    }

    /// Whether a waiting flush has come nearer. It never does while new writes outrun the link.
    pub(super) fn note_progress(&mut self, is_flush_waiting: bool) -> bool {
        let unsent = self.unsent.len();
        if !is_flush_waiting || unsent == 0 {
            self.least_unsent = None;
            return true;
        }
        let has_shrunk = self.least_unsent.is_none_or(|least| unsent < least);
        if has_shrunk {
            self.least_unsent = Some(unsent);
        }
        has_shrunk
    }

    /// Begins to stream. A home with a pledge has answered no flush that the mirror lacks, so the
    /// dirty chunks only continue the mirror's state, and it stays whole.
    pub(super) fn begin_streaming(&mut self, local: &Local) {
        self.unsent = local.dirty.to_bitmap(local.header().size / local.tuning.chunk_bytes as u64);
        if local.header().has_pledged {
            self.phase = Phase::Joining;
        } else {
            self.channel.send(&Request::CatchUp, &[]);
            self.phase = Phase::CatchingUp;
        }
    }

    /// Notes that these chunks change after all that is queued.
    fn note_change(&mut self, chunks: Range<u64>) {
        if let Some(sent) = &mut self.checkpoint {
            sent.later.insert(chunks);
        }
    }

    /// Leaves these chunks to [`Self::resend`].
    pub(super) fn postpone(&mut self, chunks: Range<u64>) {
        self.note_change(chunks.clone());
        if self.is_streaming() {
            self.unsent.insert(chunks);
        }
    }

    pub(super) fn has_room_for(&self, bytes: usize, local: &Local) -> bool {
        self.channel.queued_bytes() + bytes <= local.tuning.queue_bytes
    }

    pub(super) fn send_write(&mut self, local: &mut Local, offset: u64, bytes: &[u8]) {
        let chunks = local.tuning.chunks_of(offset, bytes.len());
        if !self.is_streaming() || !self.has_room_for(bytes.len(), local) {
            return self.postpone(chunks);
        }
        self.note_change(chunks);
        self.channel.send(&Request::Write { offset }, bytes);
        mutant!("clear-dirty-bits-on-send" => local.dirty.keep_only(&self.unsent));
    }

    /// Queues one chunk that the mirror lacks, and returns whether it has. Reading and queueing are
    /// one step, so no write comes between them.
    pub(super) fn resend(&mut self, local: &mut Local) -> Result<bool, Trouble> {
        // The other half of the queue is for new writes.
        let chunk_bytes = local.tuning.chunk_bytes;
        if self.channel.queued_bytes() + chunk_bytes > local.tuning.queue_bytes / 2 {
            return Ok(false);
        }
        let Some(chunk) = self.unsent.next() else { return Ok(false) };

        let offset = chunk * chunk_bytes as u64;
        let bytes = &mut local.scratch[..chunk_bytes];
        local.image.read(offset, bytes).map_err(|_| Trouble::Unreadable)?;
        mutant!("queue-a-chunk-late" => if longshore_mutant::hold_back(offset, bytes) {
            return Ok(false);
        });
        self.channel.send(&Request::Write { offset }, bytes);
        self.unsent.remove(chunk);
        Ok(true)
    }

    /// `writes`: how many the home has had so far.
    pub(super) fn send_flush(&mut self, local: &Local, checkpoint: Option<Checkpoint>, writes: u64) {
        let is_whole = self.can_flush_whole();
        let request = Request::Flush { checkpoint, whole_ms: is_whole.then_some(local.unix_ms) };
        let flush =
            SentFlush { number: self.channel.send(&request, &[]), covers: is_whole.then_some(writes) };
        match checkpoint {
            Some(checkpoint) => {
                self.checkpoint = Some(SentCheckpoint { flush, checkpoint, later: self.unsent.clone() });
            }
            None => self.flush = Some(flush),
        }
    }

    /// Lets the dirty map count from a checkpoint that the mirror has confirmed.
    pub(super) fn confirm(&mut self, local: &mut Local, sent: &SentCheckpoint) {
        if self.phase == Phase::Baselining {
            local.dirty.reset(Baseline {
                mirror: self.mirror.copy,
                checkpoint: sent.checkpoint,
                compared: 0,
            });
            self.phase = Phase::Comparing { next: 0 };
        } else {
            local.dirty.confirm(sent.checkpoint, &sent.later);
        }
    }

    pub(super) fn can_compare(&self) -> bool {
        self.comparisons < COMPARISONS_MAX
    }

    /// Sends the hashes of the region at `offset`.
    pub(super) fn send_comparison(&mut self, local: &mut Local, offset: u64) -> Result<Region, Trouble> {
        let chunk_bytes = local.tuning.chunk_bytes as u64;
        let chunks = ((local.header().size - offset) / chunk_bytes).min(REGION_CHUNKS as u64);
        let hashes = local.hash_chunks(offset, chunks as usize).map_err(|_| Trouble::Unreadable)?;
        let is_blank = hashes.iter().all(|hash| *hash == ChunkHash::default());
        self.channel.send(&Request::Compare { offset, hashes, is_check: self.is_streaming() }, &[]);
        self.comparisons += 1;
        Ok(Region { end: offset + chunks * chunk_bytes, is_blank })
    }

    /// Marks the chunks of a region that differ.
    pub(super) fn note_comparison(
        &mut self,
        local: &mut Local,
        offset: u64,
        differing: u16,
    ) -> Result<(), Trouble> {
        self.comparisons = self.comparisons.checked_sub(1).ok_or(Trouble::Garbled)?;
        let Phase::Comparing { next } = self.phase else {
            // A mirror that fails a check refuses.
            return if differing == 0 { Ok(()) } else { Err(Trouble::Garbled) };
        };

        let chunk_bytes = local.tuning.chunk_bytes as u64;
        for index in (0..REGION_CHUNKS as u64).filter(|index| differing & 1 << index != 0) {
            let chunk = (offset / chunk_bytes).saturating_add(index);
            if chunk >= next / chunk_bytes {
                return Err(Trouble::Garbled);
            }
            local.dirty.mark(chunk..chunk + 1);
        }
        // The replies come in order, so all regions before this one are marked.
        local.dirty.set_compared(offset.min(next) / chunk_bytes * chunk_bytes);
        Ok(())
    }

    /// Ends a comparison that has reached the end of the image, and returns whether it has.
    pub(super) fn finish_comparing(&mut self, local: &mut Local) -> bool {
        let is_finished =
            self.phase == Phase::Comparing { next: local.header().size } && self.comparisons == 0;
        if is_finished {
            local.dirty.set_compared(ALL);
            self.begin_streaming(local);
        }
        is_finished
    }
}
