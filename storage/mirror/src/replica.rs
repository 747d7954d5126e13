//! One copy of an image in any of its roles: all that a driver calls.

use std::{fmt, io};

use longshore_mutant::mutant;

use crate::dirty_map::{DirtyMap, Memory};
use crate::disk::Disk;
use crate::doubt::Doubt;
use crate::follower::{Follower, Step};
use crate::header::{Contents, Header};
use crate::home::{FlushTicket, Home};
use crate::image::{Doubted, Image, OpenError};
use crate::local::{Local, Tuning, ticks};
use crate::record::{CopyId, Member, Record, Role};
use crate::status::{Progress, Refusal, Status, Trouble};
use crate::wire::{Channel, LinkId, WRITE_BYTES_MAX};

/// Links that other copies may have open. Only one of them is followed.
const FOLLOWERS_MAX: usize = 4;
/// How often an idle copy looks whether somebody else has changed its files.
const INSPECT_TICKS: u32 = ticks(2_000);

/// Why a request of the file system fails.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error("the request is not aligned, or not within the image")]
    OutOfRange,
    /// The mirror never causes this: a slow one only makes flushes wait.
    #[error("this copy is not the home, or cannot be trusted")]
    Stopped,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<Doubted> for DeviceError {
    fn from(_: Doubted) -> Self {
        Self::Stopped
    }
}

/// Why a copy cannot be promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("it is not the mirror in this version of the record")]
    NotTheMirror,
    #[error("it has not finished catching up")]
    Incomplete,
    #[error("it may have writes that no other copy has")]
    HasOwnWrites,
    #[error("{0}")]
    Doubted(Doubt),
}

impl From<Doubted> for SealError {
    fn from(Doubted(doubt): Doubted) -> Self {
        Self::Doubted(doubt)
    }
}

/// One copy of an image.
pub struct Replica {
    local: Local,
    /// Present while the header makes this copy the home, and nothing speaks against that.
    home: Option<Home>,
    followers: Vec<Follower>,
    last_link: u64,
    inspect_ticks: u32,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replica").field(&self.status()).finish()
    }
}

impl Replica {
    /// Writes a new copy into empty files: the home of a record at its first version, or a mirror
    /// that has yet to catch up. Files that hold a copy fail with [`io::ErrorKind::AlreadyExists`].
    pub fn create(
        disk: Box<dyn Disk>,
        copy: CopyId,
        record: Record,
        size: u64,
        tuning: Tuning,
    ) -> Result<(), OpenError> {
        assert_ne!(copy.0, 0);
        if !tuning.allows_size(size) {
            return Err(OpenError::Size(size));
        }
        Ok(Image::create(disk, Header::new(copy, record, size))?)
    }

    /// Opens a copy. `memory` is that of the previous process, or zeros.
    pub fn open(
        disk: Box<dyn Disk>,
        memory: Memory,
        tuning: Tuning,
        unix_ms: u64,
    ) -> Result<Self, OpenError> {
        let dirty = DirtyMap::new(memory);
        let image = Image::open(disk, |size| {
            tuning.allows_size(size) && dirty.has_room_for(size / tuning.chunk_bytes as u64)
        })?;

        let local = Local { unix_ms, ..Local::new(image, dirty, tuning) };
        let mut replica = Self { local, home: None, followers: Vec::new(), last_link: 0, inspect_ticks: 0 };
        replica.follow_header();
        Ok(replica)
    }

    pub fn status(&self) -> Status {
        let header = self.local.header();
        let home = self.home.as_ref();
        let progress = match home {
            Some(home) => home.progress(&self.local),
            None if self.followers.iter().any(Follower::is_following) => Progress::Following,
            None => Progress::Alone,
        };
        Status {
            copy: header.copy,
            record: header.record,
            role: header.role(),
            size: header.size,
            contents: header.contents,
            doubt: header.doubt,
            has_own_writes: header.has_own_writes,
            may_mount: home.is_some_and(|home| home.may_mount(&self.local)),
            progress,
            trouble: home.and_then(Home::trouble),
            proposal: home.and_then(|home| home.proposal(&self.local)),
            whole_until_ms: header.whole_until_ms,
            resent_bytes: home.map_or(0, |home| home.resent_bytes),
        }
    }

    /// Begins or ends the home, as the header says. Every call that can change the header ends
    /// with this.
    fn follow_header(&mut self) {
        let may_serve = |header: &Header| {
            header.role() == Role::Home && header.doubt.is_none() && header.contents != Contents::Incomplete
        };
        if self.home.is_none() && may_serve(self.local.header()) {
            self.home = Some(Home::new(&mut self.local));
        }
        if !may_serve(self.local.header()) {
            self.home = None;
            self.local.dirty.forget();
        }
    }

    // The record, and the operator.

    /// Takes a committed record, from any source and in any order. An old one changes nothing.
    pub fn observe(&mut self, record: Record) {
        let old = *self.local.header();
        if !record.is_after(&old.record) {
            return;
        }
        let is_new_version = record.version > old.record.version;
        let mut keeps_the_pledge = false;
        if is_new_version {
            if let Some(home) = &mut self.home {
                keeps_the_pledge = home.prepare_for_new_version(&self.local, &record);
            }
            self.stop_following(Refusal::Stranger);
        }

        let is_home = record.role_of(old.copy) == Role::Home;

        // A failure leaves a doubt, with which a copy is neither mounted nor promoted.
        let _ = self.local.image.update(|header| {
            header.record = record;
            let is_kept = matches!(old.doubt, Some(Doubt::Differs { .. }));
            if old.is_set_back_according_to(&record) && !is_kept {
                header.doubt = Some(Doubt::SetBack);
            }
            if is_new_version {
                header.has_pledged = keeps_the_pledge;
                header.has_ever_pledged = false;
                header.is_sealed = false;
            }
            if old.role() == Role::Home && !is_home {
                header.clean_mark = None;
                mutant!("overwrite-own-writes" => return);
                header.has_own_writes = !old.has_pledged_to_successor(&record);
            }
            if old.joins_a_later_term(&record) && !header.has_own_writes {
                header.contents = Contents::Incomplete;
            }
        });
        self.follow_header();
    }

    /// Prepares the mirror for its promotion at this version of the record. Until a later version,
    /// it accepts no stream, so no catch-up can spoil it. Returns [`Status::whole_until_ms`].
    pub fn seal(&mut self, version: u64) -> Result<u64, SealError> {
        let header = *self.local.header();
        if header.role() != Role::Mirror || header.record.version != version {
            return Err(SealError::NotTheMirror);
        }
        if header.has_own_writes {
            return Err(SealError::HasOwnWrites);
        }
        if let Err(doubted) = self.local.image.inspect() {
            self.stop_following(doubted.into());
            return Err(doubted.into());
        }
        if let Some(doubt) = header.doubt {
            return Err(SealError::Doubted(doubt));
        }
        if header.contents != Contents::Whole {
            return Err(SealError::Incomplete);
        }

        self.stop_following(Refusal::Sealed);
        self.local.image.update(|header| header.is_sealed = true)?;
        Ok(header.whole_until_ms)
    }

    /// An operator accepts this copy as it is, despite its doubt. It is compared before it is
    /// mirrored again. The record must not be in sync: the other copy may be the better one.
    pub fn trust(&mut self) -> Result<(), Doubt> {
        let header = self.local.header();
        let Some(doubt) = header.doubt else { return Ok(()) };
        if header.record.in_sync || header.has_pledged {
            return Err(doubt);
        }
        self.stop_following(Refusal::Doubted(doubt));

        let accepted = self.accept_files();
        self.follow_header();
        accepted.map_err(|Doubted(doubt)| doubt)
    }

    fn accept_files(&mut self) -> Result<(), Doubted> {
        let image = &mut self.local.image;
        if image.header().role() == Role::Home {
            // Its mirror would refuse a home that has forgotten a checkpoint.
            image.recover_checkpoint()?;
        } else {
            // No dirty map fits a mirror with an older checkpoint than the one that it knows. This
            // comes before the new stamp, from which a restart would take the checkpoint back.
            image.update(|header| header.checkpoint = Default::default())?;
        }
        image.accept_files()?;
        image.update(|header| {
            header.doubt = None;
            header.clean_mark = None;
        })
    }

    /// An operator gives up the writes that only this former home has, or they are saved elsewhere.
    pub fn discard_own_writes(&mut self) -> Result<(), Doubt> {
        let discarded = self.local.image.update(|header| {
            if std::mem::take(&mut header.has_own_writes) {
                header.contents = Contents::Incomplete;
            }
        });
        discarded.map_err(|Doubted(doubt)| doubt)
    }

    /// Begins the routine comparison now.
    pub fn begin_check(&mut self) {
        self.home.iter_mut().for_each(Home::begin_check);
    }

    // The file system.

    /// Calls the home, and ends it if the call has left a doubt.
    fn with_home<T>(
        &mut self,
        call: impl FnOnce(&mut Home, &mut Local) -> Result<T, DeviceError>,
    ) -> Result<T, DeviceError> {
        let result = call(self.home.as_mut().ok_or(DeviceError::Stopped)?, &mut self.local);
        self.follow_header();
        result
    }

    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DeviceError> {
        self.check_range(offset, buffer.len())?;
        self.with_home(|home, local| Ok(home.read(local, offset, buffer)?))
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), DeviceError> {
        self.check_range(offset, bytes.len())?;
        self.with_home(|home, local| Ok(home.write(local, offset, bytes)?))
    }

    /// Whether a large write would find no room in the queue to the mirror. The home would then
    /// have to read it back later, so the driver does well to wait a moment.
    pub fn is_queue_full(&self) -> bool {
        self.home.as_ref().is_some_and(|home| home.is_queue_full(&self.local))
    }

    fn check_range(&self, offset: u64, length: usize) -> Result<(), DeviceError> {
        let is_valid = length <= WRITE_BYTES_MAX && self.local.image.contains(offset, length);
        if is_valid { Ok(()) } else { Err(DeviceError::OutOfRange) }
    }

    /// Begins a flush of all earlier writes. [`Self::work`] carries it out.
    pub fn flush(&mut self) -> Result<FlushTicket, DeviceError> {
        self.with_home(|home, _| Ok(home.flush()))
    }

    /// Whether the driver may answer a flush. Ask after each step: an error is final.
    pub fn is_flushed(&self, ticket: FlushTicket) -> Result<bool, DeviceError> {
        Ok(self.home.as_ref().ok_or(DeviceError::Stopped)?.is_flushed(&self.local, ticket))
    }

    /// Extends the image, on the mirror too. A smaller size changes nothing.
    pub fn grow(&mut self, size: u64) -> Result<(), DeviceError> {
        if !self.local.can_grow_to(size) {
            return Err(DeviceError::OutOfRange);
        }
        self.with_home(
            |home, local| if size > local.header().size { Ok(home.grow(local, size)??) } else { Ok(()) },
        )
    }

    /// Notes that a blank image has its file system. Nothing formats it again.
    pub fn note_formatted(&mut self) -> Result<(), DeviceError> {
        self.with_home(|_, local| {
            local.image.sync()?;
            Ok(local.image.update(|header| header.contents = Contents::Whole)?)
        })
    }

    /// Works towards a clean end, and returns whether [`Self::close`] can follow. No write may come
    /// after the first call.
    pub fn settle(&mut self) -> bool {
        let Some(home) = &mut self.home else { return true };
        home.hurry_checkpoint();
        home.is_settled(&self.local)
    }

    /// Ends the replica. Dropping it is as safe, but then the next home may have to compare.
    pub fn close(mut self) {
        // A failure leaves no mark.
        let _ = match self.home {
            Some(home) => home.close(&mut self.local),
            None => self.local.image.store_time(),
        };
    }

    // Links and time.

    fn next_link(&mut self) -> LinkId {
        self.last_link += 1;
        LinkId(self.last_link)
    }

    /// Opens a link if one is due. The driver connects it to this copy, or calls
    /// [`Self::disconnect`].
    pub fn dial(&mut self) -> Option<(LinkId, Member)> {
        let link = LinkId(self.last_link + 1);
        let mirror = self.home.as_mut()?.dial(&self.local, link)?;
        Some((self.next_link(), mirror))
    }

    /// Opens a link for a connection that has arrived.
    pub fn accept(&mut self) -> LinkId {
        if self.followers.len() >= FOLLOWERS_MAX {
            let oldest = self.followers.iter().position(|follower| !follower.is_following());
            self.followers.remove(oldest.expect("only one link is followed"));
        }
        let link = self.next_link();
        self.followers.push(Follower::new(link));
        link
    }

    /// The buffers of a link. `None`: it has ended, and the driver closes its connection.
    pub fn channel(&mut self, link: LinkId) -> Option<&mut Channel> {
        match self.followers.iter_mut().find(|follower| follower.link == link) {
            Some(follower) => Some(&mut follower.channel),
            None => self.home.as_mut()?.channel(link),
        }
    }

    /// Ends a link whose connection has failed or ended.
    pub fn disconnect(&mut self, link: LinkId) {
        self.followers.retain(|follower| follower.link != link);
        if let Some(home) = &mut self.home
            && home.channel(link).is_some()
        {
            home.drop_link(&self.local, Trouble::Unreachable);
        }
    }

    fn stop_following(&mut self, refusal: Refusal) {
        mutant!("keep-the-stream-of-the-old-home" => if matches!(refusal, Refusal::Sealed | Refusal::Stranger) {
            return;
        });
        for follower in self.followers.iter_mut().filter(|follower| follower.is_following()) {
            follower.refuse(&self.local, refusal);
        }
    }

    /// Call it every [`TICK_MS`](crate::TICK_MS), with the wall clock.
    pub fn tick(&mut self, unix_ms: u64) {
        self.local.unix_ms = unix_ms;
        self.followers.iter_mut().for_each(Follower::tick);
        self.followers.retain(|follower| !follower.is_closed());
        if let Some(home) = &mut self.home {
            home.tick(&mut self.local);
        }

        self.inspect_ticks = (self.inspect_ticks + 1) % INSPECT_TICKS;
        if self.inspect_ticks == 0 {
            if let Err(doubted) = self.local.image.inspect() {
                self.stop_following(doubted.into());
            } else if self.status().progress == Progress::Alone {
                let _ = self.local.image.store_time();
            }
        }
        self.follow_header();
    }

    /// Does one step, which may wait for the disk. Returns whether there was one.
    pub fn work(&mut self) -> bool {
        let mut has_worked = false;
        if let Some(home) = &mut self.home {
            has_worked = home.work(&mut self.local);
            if let Some(record) = home.heard.take() {
                self.observe(record);
            }
        }
        for index in 0..self.followers.len() {
            has_worked |= self.work_for_follower(index);
        }
        self.followers.retain(|follower| !follower.is_closed());
        self.follow_header();
        has_worked
    }

    fn work_for_follower(&mut self, index: usize) -> bool {
        let hello = match self.followers[index].work(&mut self.local) {
            Step::Idle => return false,
            Step::Worked => return true,
            Step::Greeted(hello) => hello,
        };
        self.observe(hello.record);

        // A home opens a link only after it has given up the one before.
        let is_from_our_home = hello.record.image == self.local.header().record.image
            && hello.record.version == self.local.header().record.version;
        if is_from_our_home {
            self.stop_following(Refusal::Protocol);
        }
        self.followers[index].greet(&mut self.local, hello);
        true
    }
}
