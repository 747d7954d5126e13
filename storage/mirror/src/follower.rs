//! The mirror's end of a link. It carries out the home's requests in their order.

use std::ops::Range;

use longshore_mutant::mutant;

use crate::doubt::Doubt;
use crate::header::Checkpoint;
use crate::image::Doubted;
use crate::local::{Local, REGION_CHUNKS, SILENCE_TICKS_MAX};
use crate::record::Role;
use crate::status::Refusal;
use crate::wire::{Channel, ChunkHash, Frame, Hello, LinkId, PROTOCOL_VERSION, Reply, Request, Welcome};

/// During a long run of writes, the home learns of progress after this many bytes.
const UNCONFIRMED_BYTES_MAX: usize = 256 << 10;
/// A home that lets this many bytes of replies pile up has stopped reading.
const REPLY_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Greeting,
    Following,
    /// It stays open until the home has read the refusal.
    Refused,
    Closed,
}

/// What a step of a follower has led to.
#[derive(Debug)]
pub(crate) enum Step {
    Idle,
    Worked,
    /// The replica must look at the record, and then call [`Follower::greet`].
    Greeted(Hello),
}

/// A link that another copy has opened.
#[derive(Debug)]
pub(crate) struct Follower {
    pub(crate) link: LinkId,
    pub(crate) channel: Channel,
    state: State,
    silent_ticks: u32,
    unconfirmed_bytes: usize,
}

impl From<Doubted> for Refusal {
    fn from(Doubted(doubt): Doubted) -> Self {
        Self::Doubted(doubt)
    }
}

impl Follower {
    pub(crate) fn new(link: LinkId) -> Self {
        Self {
            link,
            channel: Channel::of_mirror(),
            state: State::Greeting,
            silent_ticks: 0,
            unconfirmed_bytes: 0,
        }
    }

    pub(crate) fn is_following(&self) -> bool {
        self.state == State::Following
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state == State::Closed
    }

    pub(crate) fn tick(&mut self) {
        self.silent_ticks += 1;
        if self.silent_ticks >= SILENCE_TICKS_MAX {
            self.state = State::Closed;
        }
    }

    /// Carries out one request.
    pub(crate) fn work(&mut self, local: &mut Local) -> Step {
        if matches!(self.state, State::Refused | State::Closed) {
            return Step::Idle;
        }
        let frame = match self.channel.receive() {
            Ok(None) => return Step::Idle,
            Ok(Some(frame)) if self.channel.queued_bytes() <= REPLY_BYTES_MAX => frame,
            _ => {
                self.state = State::Closed;
                return Step::Worked;
            }
        };
        self.silent_ticks = 0;

        let outcome = match (self.state, frame) {
            (State::Greeting, Frame { message: Request::Hello(hello), .. }) => return Step::Greeted(hello),
            (State::Greeting, _) => Err(Refusal::Protocol),
            (_, frame) => self.carry_out(local, frame),
        };
        if let Err(refusal) = outcome {
            self.refuse(local, refusal);
        }
        Step::Worked
    }

    /// Accepts or refuses a home. The header has its record by now, or a later one.
    pub(crate) fn greet(&mut self, local: &mut Local, hello: Hello) {
        if let Err(refusal) = admit(local, hello) {
            return self.refuse(local, refusal);
        }
        let header = local.header();
        let welcome = Welcome {
            copy: header.copy,
            size: header.size,
            checkpoint: header.checkpoint,
            is_doubted: header.doubt.is_some(),
        };
        self.channel.send(&Reply::Welcome(welcome), &[]);
        self.state = State::Following;
    }

    pub(crate) fn refuse(&mut self, local: &Local, refusal: Refusal) {
        self.channel.send(&Reply::Refused { refusal, record: local.header().record }, &[]);
        self.state = State::Refused;
    }

    fn carry_out(&mut self, local: &mut Local, frame: Frame<Request>) -> Result<(), Refusal> {
        let Frame { number, message, data } = frame;
        match message {
            Request::Hello(_) => return Err(Refusal::Protocol),
            Request::Compare { offset, hashes, is_check } => {
                self.compare(local, offset, &hashes, is_check)?
            }
            Request::CatchUp => begin_catch_up(local)?,
            Request::Write { offset } => {
                self.write(local, offset, data)?;
                if self.unconfirmed_bytes < UNCONFIRMED_BYTES_MAX {
                    return Ok(());
                }
            }
            Request::Grow { size } => grow(local, size)?,
            Request::Flush { checkpoint, whole_ms } => flush(local, checkpoint, whole_ms)?,
            Request::Ping { whole_ms } => {
                whole_ms.into_iter().for_each(|ms| local.image.note_whole_until(ms))
            }
        }
        self.unconfirmed_bytes = 0;
        self.channel.send(&Reply::Done { number }, &[]);
        Ok(())
    }

    fn write(&mut self, local: &mut Local, offset: u64, data: Range<usize>) -> Result<(), Refusal> {
        let bytes = self.channel.data(data);
        // A doubted copy is compared first, and loses its doubt when the catch-up begins.
        if !local.image.contains(offset, bytes.len()) || local.header().doubt.is_some() {
            return Err(Refusal::Protocol);
        }
        self.unconfirmed_bytes += bytes.len();
        Ok(local.image.write(offset, bytes)?)
    }

    fn compare(
        &mut self,
        local: &mut Local,
        offset: u64,
        theirs: &[ChunkHash],
        is_check: bool,
    ) -> Result<(), Refusal> {
        let chunk_bytes = local.tuning.chunk_bytes;
        if theirs.len() > REGION_CHUNKS || !local.image.contains(offset, theirs.len() * chunk_bytes) {
            return Err(Refusal::Protocol);
        }
        // A region that cannot be read counts as different. Writing it often mends a bad sector.
        let ours = local.hash_chunks(offset, theirs.len()).unwrap_or_default();
        let differs = |index: &usize| ours.get(*index) != Some(&theirs[*index]);
        let differing = (0..theirs.len()).filter(differs).fold(0_u16, |bits, index| bits | 1 << index);

        if is_check && differing != 0 {
            let offset = offset + u64::from(differing.trailing_zeros()) * chunk_bytes as u64;
            return Err(local.image.distrust(Doubt::Differs { offset }).into());
        }
        self.channel.send(&Reply::Compared { offset, differing }, &[]);
        Ok(())
    }
}

/// Decides whether this copy follows the sender of `hello`, and prepares it for that.
fn admit(local: &mut Local, hello: Hello) -> Result<(), Refusal> {
    let header = *local.header();
    if hello.protocol != PROTOCOL_VERSION || hello.chunk_bytes as usize != local.tuning.chunk_bytes {
        return Err(Refusal::Protocol);
    }
    // Each new version ends the links of the older ones. The refusal tells the home that version.
    let is_same_version =
        hello.record.image == header.record.image && hello.record.version == header.record.version;
    if !is_same_version || header.role() != Role::Mirror {
        return Err(Refusal::Stranger);
    }
    if header.is_sealed {
        mutant!("follow-despite-the-seal" => return grow(local, hello.size));
        return Err(Refusal::Sealed);
    }
    if header.has_own_writes {
        return Err(Refusal::HasOwnWrites);
    }
    // A home stores a checkpoint before it sends it, so only one that was set back lacks it.
    if header.checkpoint.term == header.record.term && header.checkpoint > hello.checkpoint {
        return Err(Refusal::HomeIsOlder);
    }
    if let Some(doubt @ Doubt::Differs { .. }) = header.doubt {
        return Err(Refusal::Doubted(doubt));
    }

    if local.image.inspect().is_err() {
        local.image.accept_files()?;
    }
    grow(local, hello.size)
}

fn grow(local: &mut Local, size: u64) -> Result<(), Refusal> {
    if size <= local.header().size {
        return Ok(());
    }
    if !local.can_grow_to(size) {
        return Err(Refusal::Protocol);
    }
    local.dirty.cover(size / local.tuning.chunk_bytes as u64);
    local.image.grow(size)?.map_err(|_| Refusal::NoSpace)
}

fn begin_catch_up(local: &mut Local) -> Result<(), Refusal> {
    mutant!("catch-up-without-a-mark" => return Ok(local.image.update(|header| header.doubt = None)?));
    Ok(local.image.mark_incomplete()?)
}

fn flush(local: &mut Local, checkpoint: Option<Checkpoint>, whole_ms: Option<u64>) -> Result<(), Refusal> {
    mutant!("mirror-skips-the-sync" => if checkpoint.is_none() && local.header().contents == crate::Contents::Whole {
        return Ok(());
    });
    match checkpoint {
        Some(checkpoint) => local.image.store_checkpoint(checkpoint)?,
        None => local.image.sync()?,
    }
    if let Some(unix_ms) = whole_ms {
        local.image.note_whole_until(unix_ms);
        local.image.mark_whole()?;
    }
    Ok(())
}
