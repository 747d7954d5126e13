//! The copy that is mounted. It sends its writes to the mirror, and decides when a flush is done.
//!
//! The home *waits* for its mirror from the moment at which a catch-up has sent everything. Once
//! the mirror has confirmed a flush, the home stores a pledge, and only then proposes `InSync`.
//! From then on it waits with or without a link, and after a restart. Only a later version of the
//! record releases it; with manual failover, it releases itself.

mod pacing;
mod session;

use std::io;

use longshore_mutant::mutant;

use self::pacing::{Redial, Throttle};
use self::session::{Phase, SentFlush, Session};
use crate::dirty_map::{ALL, Baseline};
use crate::disk::BLOCK_BYTES;
use crate::doubt::Doubt;
use crate::header::{Checkpoint, CleanMark, Contents, Header};
use crate::image::Doubted;
use crate::local::{Local, REGION_CHUNKS, SILENCE_TICKS_MAX, STALL_MS_MAX, ticks};
use crate::record::{Change, Member, Mode, Proposal, Record};
use crate::status::{Progress, Refusal, Trouble};
use crate::wire::{Channel, LinkId, Reply, Request, WRITE_BYTES_MAX, Welcome};

const STALL_TICKS_MAX: u32 = ticks(STALL_MS_MAX);
const PING_TICKS: u32 = ticks(400);
const CHECKPOINT_TICKS: u32 = ticks(1_000);

/// Stands for a flush, and the writes before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlushTicket(u64);

/// Counts of writes. A flush covers all writes before it, so a count names a flush.
#[derive(Debug)]
struct Writes {
    accepted: u64,
    /// The latest flush that was asked for.
    wanted: u64,
    synced_here: u64,
    synced_on_mirror: u64,
}

/// Why a step has ended the link.
enum Failure {
    Link(Trouble),
    Disk,
}

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Self {
        Self::Link(trouble)
    }
}

impl From<Doubted> for Failure {
    fn from(_: Doubted) -> Self {
        Self::Disk
    }
}

/// The state of a home in one process.
#[derive(Debug)]
pub(crate) struct Home {
    session: Option<Session>,
    writes: Writes,
    /// Ticks for which the home has waited without progress.
    stalled_ticks: u32,
    /// It has a pledge, and asks the log for its release.
    is_giving_up: bool,
    /// The mirror has agreed with the dirty map since this process has started.
    has_met_mirror: bool,
    checkpoint_ticks: u32,
    /// The offset of the routine check, while that runs.
    check: Option<u64>,
    /// The last routine check has skipped a region that the home cannot read.
    has_unreadable_region: bool,
    redial: Redial,
    throttle: Throttle,
    /// A record that a mirror has sent with its refusal, for the replica.
    pub(crate) heard: Option<Record>,
    trouble: Option<Trouble>,
    pub(crate) resent_bytes: u64,
}

impl Home {
    pub(crate) fn new(local: &mut Local) -> Self {
        if let Some(CleanMark { mirror, checkpoint }) = local.header().clean_mark {
            if local.dirty.baseline().is_none() && mirror.0 != 0 {
                local.dirty.reset(Baseline { mirror, checkpoint, compared: ALL });
            }
            // A failure leaves a doubt, and then nothing is written.
            let _ = local.image.update(|header| {
                mutant!("keep-the-clean-mark" => return);
                header.clean_mark = None;
            });
        }
        Self {
            session: None,
            // An earlier process may have left writes that are not synced.
            writes: Writes { accepted: 1, wanted: 0, synced_here: 0, synced_on_mirror: 0 },
            stalled_ticks: 0,
            is_giving_up: false,
            has_met_mirror: false,
            checkpoint_ticks: 0,
            check: None,
            has_unreadable_region: false,
            redial: Redial::default(),
            throttle: Throttle::default(),
            heard: None,
            trouble: None,
            resent_bytes: 0,
        }
    }

    // The file system's side.

    /// A home with a pledge first hears its mirror, which knows if the home was set back. After a
    /// power cut, the two cannot go on from the dirty map, so the home waits for its release.
    pub(crate) fn may_mount(&self, local: &Local) -> bool {
        !local.header().has_pledged || self.has_met_mirror
    }

    pub(crate) fn read(&mut self, local: &mut Local, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.throttle.note_request();
        local.image.read(offset, buffer)
    }

    pub(crate) fn write(&mut self, local: &mut Local, offset: u64, bytes: &[u8]) -> Result<(), Doubted> {
        self.throttle.note_request();
        // The mark comes first: the process may end at any moment.
        local.dirty.mark(local.tuning.chunks_of(offset, bytes.len()));
        self.writes.accepted += 1;
        local.image.write(offset, bytes)?;
        if let Some(session) = &mut self.session {
            session.send_write(local, offset, bytes);
        }
        Ok(())
    }

    pub(crate) fn is_queue_full(&self, local: &Local) -> bool {
        self.session.as_ref().is_some_and(|session| !session.has_room_for(WRITE_BYTES_MAX, local))
    }

    /// A flush without new writes is done at once, and costs no message.
    pub(crate) fn flush(&mut self) -> FlushTicket {
        self.writes.wanted = self.writes.accepted;
        FlushTicket(self.writes.accepted)
    }

    pub(crate) fn is_flushed(&self, local: &Local, FlushTicket(writes): FlushTicket) -> bool {
        let is_synced_here = self.writes.synced_here >= writes;
        mutant!("answer-before-the-mirror" => return is_synced_here);
        mutant!("wait-only-once-in-sync" => if !local.header().record.in_sync {
            return is_synced_here;
        });
        is_synced_here && (self.writes.synced_on_mirror >= writes || !self.waits(local))
    }

    /// The outer error: the disk has failed. The inner one: it has no room.
    pub(crate) fn grow(&mut self, local: &mut Local, size: u64) -> Result<io::Result<()>, Doubted> {
        // A crash can leave the old stamp of either copy among the new blocks.
        let stamp = local.tuning.chunks_of(local.header().size, BLOCK_BYTES);
        local.dirty.cover(size / local.tuning.chunk_bytes as u64);
        local.dirty.mark(stamp.clone());
        if let Err(error) = local.image.grow(size)? {
            local.dirty.unmark(stamp.start);
            return Ok(Err(error));
        }

        self.writes.accepted += 1;
        if let Some(session) = &mut self.session {
            session.channel.send(&Request::Grow { size }, &[]);
            session.postpone(stamp);
        }
        Ok(Ok(()))
    }

    /// Makes the next checkpoint due, so that the home can soon end with a clean mark.
    pub(crate) fn hurry_checkpoint(&mut self) {
        self.checkpoint_ticks = CHECKPOINT_TICKS;
    }

    /// Whether more work would bring a clean mark no nearer.
    pub(crate) fn is_settled(&self, local: &Local) -> bool {
        !self.waits(local) || self.is_giving_up || local.dirty.is_empty()
    }

    /// Stores a clean mark if the mirror has everything. The next home then compares nothing.
    pub(crate) fn close(self, local: &mut Local) -> Result<(), Doubted> {
        local.image.sync()?;
        let Some(Baseline { mirror, checkpoint, compared: ALL }) = local.dirty.baseline() else {
            return Ok(());
        };
        if !local.dirty.is_empty() {
            return Ok(());
        }
        local.image.update(|header| header.clean_mark = Some(CleanMark { mirror, checkpoint }))
    }

    // The record's side.

    fn waits(&self, local: &Local) -> bool {
        local.header().has_pledged || self.session.as_ref().is_some_and(Session::is_awaited)
    }

    pub(crate) fn proposal(&self, local: &Local) -> Option<Proposal> {
        let header = local.header();
        let change = match (header.has_pledged, header.record.in_sync) {
            (true, _) if self.is_giving_up => Change::Behind,
            (true, false) if header.has_ever_pledged => Change::InSync,
            (false, true) => Change::Behind,
            (true, _) | (false, false) => return None,
        };
        Some(Proposal { version: header.record.version, change })
    }

    /// Called before the header gets a new version of the record. The link ends first, so that the
    /// mirror gets no write after a flush that it has not confirmed.
    ///
    /// Returns whether the pledge goes on. It outlasts only a change of the mode, which would
    /// otherwise cost a catch-up, and so leave the mirror incomplete for a moment.
    pub(crate) fn prepare_for_new_version(&mut self, local: &Local, record: &Record) -> bool {
        if self.session.take().is_some() {
            self.redial.hurry();
        }
        let header = local.header();
        if header.has_pledged && !self.is_giving_up && record.changes_only_the_mode_of(&header.record) {
            return true;
        }

        if std::mem::take(&mut self.is_giving_up) {
            self.redial.back_off();
        }
        self.stalled_ticks = 0;
        false
    }

    /// Stops waiting for the mirror, or asks the log for that.
    fn give_up(&mut self, local: &mut Local, trouble: Trouble) {
        let is_bound = local.header().has_pledged && local.header().record.mode == Mode::Automatic;
        mutant!("wait-for-a-dead-mirror" => return);
        mutant!("go-alone-before-the-commit" => if is_bound {
            self.session = None;
            let _ = local.image.update(|header| header.has_pledged = false);
            return;
        });
        self.trouble.get_or_insert(trouble);
        if is_bound {
            // The link stays. Without a majority, only the mirror's return ends the stall.
            self.is_giving_up = true;
            return;
        }
        self.session = None;
        self.redial.back_off();
        // A failure leaves a doubt, and then no flush is answered.
        let _ = local.image.update(|header| header.has_pledged = false);
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.trouble.or(self.has_unreadable_region.then_some(Trouble::Unreadable))
    }

    pub(crate) fn progress(&self, local: &Local) -> Progress {
        let Some(session) = &self.session else {
            return if local.header().has_pledged { Progress::Mirrored } else { Progress::Alone };
        };
        match session.phase {
            _ if local.header().has_pledged => Progress::Mirrored,
            Phase::Greeting => Progress::Alone,
            Phase::Baselining => Progress::Comparing { done_bytes: 0 },
            Phase::Comparing { next } => Progress::Comparing { done_bytes: next },
            Phase::CatchingUp | Phase::Joining | Phase::InStep => {
                Progress::CatchingUp { missing_bytes: session.unsent.len() * local.tuning.chunk_bytes as u64 }
            }
        }
    }

    // The link's side.

    /// Opens a link if one is due, and returns the mirror to which the driver must connect it.
    pub(crate) fn dial(&mut self, local: &Local, link: LinkId) -> Option<Member> {
        let is_due = self.session.is_none() && self.redial.is_due();
        // A file system that is half made must not reach a copy that could be promoted.
        if !is_due || local.header().contents != Contents::Whole {
            return None;
        }
        let mirror = local.header().record.mirror?;
        self.session = Some(Session::open(link, mirror, local));
        Some(mirror)
    }

    pub(crate) fn channel(&mut self, link: LinkId) -> Option<&mut Channel> {
        self.session.as_mut().filter(|session| session.link == link).map(|session| &mut session.channel)
    }

    pub(crate) fn drop_link(&mut self, local: &Local, trouble: Trouble) {
        let Some(session) = self.session.take() else { return };
        self.trouble = Some(trouble);
        if local.header().has_pledged && !self.is_giving_up {
            self.redial.hurry();
        } else if session.is_streaming() {
            self.redial.back_off();
        } else {
            self.redial.retry();
        }
    }

    pub(crate) fn begin_check(&mut self) {
        if self.check.is_none() {
            self.check = Some(0);
            self.has_unreadable_region = false;
        }
    }

    pub(crate) fn tick(&mut self, local: &mut Local) {
        let is_in_step = self.session.as_ref().is_some_and(|session| session.phase == Phase::InStep);
        self.redial.tick(is_in_step);
        self.throttle.tick();
        self.checkpoint_ticks = self.checkpoint_ticks.saturating_add(1);
        if is_in_step && local.unix_ms.abs_diff(local.header().compared_ms) >= local.tuning.check_every_ms {
            self.begin_check();
        }

        self.stalled_ticks = if self.waits(local) { self.stalled_ticks.saturating_add(1) } else { 0 };
        if self.stalled_ticks == STALL_TICKS_MAX {
            self.give_up(local, Trouble::Silent);
        }

        let Some(session) = &mut self.session else { return };
        session.silent_ticks += 1;
        if session.silent_ticks >= SILENCE_TICKS_MAX {
            self.drop_link(local, Trouble::Silent);
        } else if session.silent_ticks >= PING_TICKS && session.done >= session.ping {
            let request = Request::Ping { whole_ms: is_in_step.then_some(local.unix_ms) };
            session.ping = session.channel.send(&request, &[]);
        }
    }

    /// Does one step, and returns whether there was one. The driver sends what is queued between
    /// the steps, so the mirror syncs at the same time as the home.
    pub(crate) fn work(&mut self, local: &mut Local) -> bool {
        match self.step(local) {
            Ok(has_worked) => return has_worked,
            Err(Failure::Link(trouble)) => self.drop_link(local, trouble),
            // The replica ends a home that has a doubt.
            Err(Failure::Disk) => assert!(local.header().doubt.is_some()),
        }
        true
    }

    /// The steps in the order of their urgency.
    fn step(&mut self, local: &mut Local) -> Result<bool, Failure> {
        Ok(self.take_reply(local)?
            || self.send_flush(local)
            || self.sync_here(local)?
            || self.send_checkpoint(local)?
            || self.catch_up(local)?
            || self.compare(local)?
            || self.check(local)?)
    }

    fn take_reply(&mut self, local: &mut Local) -> Result<bool, Failure> {
        let Some(session) = &mut self.session else { return Ok(false) };
        let Some(frame) = session.channel.receive().map_err(|_| Trouble::Garbled)? else { return Ok(false) };
        session.silent_ticks = 0;

        match (session.phase, frame.message) {
            (_, Reply::Refused { refusal, record }) => {
                self.heard = Some(record);
                // Without a pledge the home may have newer writes too. Then both copies stay as
                // they are, and the application goes on.
                if refusal == Refusal::HomeIsOlder && local.header().has_pledged {
                    return Err(local.image.distrust(Doubt::SetBack).into());
                }
                return Err(Trouble::Refused(refusal).into());
            }
            (Phase::Greeting, Reply::Welcome(welcome)) => self.take_welcome(local, welcome)?,
            (Phase::Greeting, _) | (_, Reply::Welcome(_)) => return Err(Trouble::Garbled.into()),
            (_, Reply::Compared { offset, differing }) => {
                session.note_comparison(local, offset, differing)?;
                if let Some(end) = session.checking.take() {
                    self.advance_check(local, end)?;
                }
            }
            (_, Reply::Done { number }) => self.take_confirmation(local, number)?,
        }
        Ok(true)
    }

    fn take_welcome(&mut self, local: &mut Local, welcome: Welcome) -> Result<(), Failure> {
        if local.header().record.mirror.is_none_or(|mirror| mirror.copy != welcome.copy)
            || welcome.copy.0 == 0
        {
            return Err(Trouble::Garbled.into());
        }
        mutant!("trust-the-mirror-after-a-power-cut" => if local.header().has_pledged && local.dirty.baseline().is_none() {
            local.dirty.reset(Baseline { mirror: welcome.copy, checkpoint: welcome.checkpoint, compared: ALL });
        });
        let baseline = local.dirty.baseline().filter(|baseline| {
            let is_of_this_term = baseline.checkpoint.term == local.header().record.term;
            let is_as_we_left_it = welcome.checkpoint >= baseline.checkpoint && !welcome.is_doubted;
            baseline.mirror == welcome.copy && is_of_this_term && is_as_we_left_it
        });
        let compared = baseline.map(|baseline| baseline.compared);
        if compared.is_none() {
            local.dirty.forget();
        }
        if compared != Some(ALL) && local.header().has_pledged {
            self.trouble = Some(Trouble::NeedsComparison);
            self.give_up(local, Trouble::NeedsComparison);
            return Err(Trouble::NeedsComparison.into());
        }

        // A former home can be larger than the present one.
        if welcome.size > local.header().size {
            if !local.can_grow_to(welcome.size) {
                return Err(Trouble::Garbled.into());
            }
            self.grow(local, welcome.size)?.map_err(|_| Trouble::NoSpace)?;
        }

        self.has_met_mirror = true;
        let session = self.session.as_mut().expect("the welcome has come on it");
        match compared {
            None => session.phase = Phase::Baselining,
            Some(ALL) => session.begin_streaming(local),
            Some(next) => session.phase = Phase::Comparing { next },
        }
        Ok(())
    }

    fn take_confirmation(&mut self, local: &mut Local, number: u64) -> Result<(), Failure> {
        let session = self.session.as_mut().expect("the confirmation has come on it");
        if number <= session.done || number > session.channel.last_sent() {
            return Err(Trouble::Garbled.into());
        }
        session.done = number;

        let flush = session.flush.take_if(|flush| flush.number <= number);
        let checkpoint = session.checkpoint.take_if(|sent| sent.flush.number <= number);
        if let Some(sent) = &checkpoint {
            session.confirm(local, sent);
        }
        let flushes = flush.into_iter().chain(checkpoint.map(|sent| sent.flush));
        if let Some(covered) = flushes.filter_map(|SentFlush { covers, .. }| covers).max() {
            self.writes.synced_on_mirror = self.writes.synced_on_mirror.max(covered);
            session.phase = Phase::InStep;
            self.is_giving_up = false;
            self.trouble = None;
            session.note_progress(false);
            local.image.update(Header::pledge)?;
        }

        // A link that breaks again and again before its first flush must not prolong a stall.
        let is_link_proven = session.phase == Phase::InStep || !local.header().has_pledged;
        let is_flush_waiting = session.is_awaited() && self.writes.wanted > self.writes.synced_on_mirror;
        if is_link_proven && session.note_progress(is_flush_waiting) {
            self.stalled_ticks = 0;
        }
        Ok(())
    }

    fn send_flush(&mut self, local: &Local) -> bool {
        let Some(session) = &mut self.session else { return false };
        let in_flight = session.checkpoint.as_ref().and_then(|sent| sent.flush.covers).unwrap_or(0);
        let is_wanted = self.writes.wanted > self.writes.synced_on_mirror.max(in_flight);
        let is_due = (is_wanted || session.phase == Phase::Joining) && session.flush.is_none();
        if !is_due || !session.can_flush_whole() {
            return false;
        }
        session.send_flush(local, None, self.writes.accepted);
        true
    }

    fn sync_here(&mut self, local: &mut Local) -> Result<bool, Failure> {
        if self.writes.synced_here >= self.writes.wanted {
            return Ok(false);
        }
        self.writes.synced_here = self.writes.accepted;
        mutant!("home-skips-the-sync" => return Ok(true));
        local.image.sync()?;
        Ok(true)
    }

    /// Only a checkpoint clears dirty chunks, so the map also covers a mirror that was set back by
    /// less than one.
    fn send_checkpoint(&mut self, local: &mut Local) -> Result<bool, Failure> {
        let Some(session) = self.session.as_mut().filter(|it| it.checkpoint.is_none()) else {
            return Ok(false);
        };
        if session.phase != Phase::Baselining {
            if !session.is_streaming() || self.checkpoint_ticks < CHECKPOINT_TICKS {
                return Ok(false);
            }
            self.checkpoint_ticks = 0;
            if local.dirty.is_empty() {
                return Ok(false);
            }
        }

        let header = local.header();
        let checkpoint =
            Checkpoint { term: header.record.term, number: header.checkpoint.number.saturating_add(1) };
        local.image.store_checkpoint(checkpoint)?;
        self.writes.synced_here = self.writes.accepted;
        session.send_flush(local, Some(checkpoint), self.writes.accepted);
        Ok(true)
    }

    /// Sends a chunk that the mirror lacks. After the last one, the home begins to wait.
    fn catch_up(&mut self, local: &mut Local) -> Result<bool, Failure> {
        let Some(session) = self.session.as_mut().filter(|it| it.is_streaming()) else { return Ok(false) };
        if session.resend(local)? {
            self.resent_bytes += local.tuning.chunk_bytes as u64;
            return Ok(true);
        }
        if session.phase != Phase::CatchingUp || !session.unsent.is_empty() {
            return Ok(false);
        }
        session.phase = Phase::Joining;
        mutant!("in-sync-before-the-flush" => local.image.update(Header::pledge)?);
        Ok(true)
    }

    fn compare(&mut self, local: &mut Local) -> Result<bool, Failure> {
        let Some(session) = &mut self.session else { return Ok(false) };
        let Phase::Comparing { next } = session.phase else { return Ok(false) };
        if session.finish_comparing(local) {
            self.finish_check(local)?;
            return Ok(true);
        }
        if next == local.header().size || !session.can_compare() || !self.throttle.allows_comparing() {
            return Ok(false);
        }
        let region = session.send_comparison(local, next)?;
        if region.is_blank {
            self.throttle.note_blank_region();
        } else {
            self.throttle.note_region();
        }
        session.phase = Phase::Comparing { next: region.end };
        Ok(true)
    }

    /// Compares a region at a position of the stream at which the copies must be equal.
    fn check(&mut self, local: &mut Local) -> Result<bool, Failure> {
        let (Some(session), Some(offset)) = (&mut self.session, self.check) else { return Ok(false) };
        if !session.can_flush_whole() || session.checking.is_some() || !self.throttle.allows_checking() {
            return Ok(false);
        }
        self.throttle.note_region();
        match session.send_comparison(local, offset) {
            Ok(region) => session.checking = Some(region.end),
            // The link stays: a home with a bad sector needs its mirror all the more.
            Err(_) => {
                self.has_unreadable_region = true;
                self.advance_check(local, offset + (REGION_CHUNKS * local.tuning.chunk_bytes) as u64)?;
            }
        }
        Ok(true)
    }

    fn advance_check(&mut self, local: &mut Local, offset: u64) -> Result<(), Doubted> {
        self.check = Some(offset);
        if offset >= local.header().size { self.finish_check(local) } else { Ok(()) }
    }

    fn finish_check(&mut self, local: &mut Local) -> Result<(), Doubted> {
        self.check = None;
        let unix_ms = local.unix_ms;
        local.image.update(|header| header.compared_ms = unix_ms)
    }
}
