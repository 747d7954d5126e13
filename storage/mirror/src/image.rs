//! The files of a copy: the order in which they are written and synced, and the signs that somebody
//! else has changed them.
//!
//! Invariant: the stamp on the disk is never older than the header on the disk.

use std::io;
use std::ops::Range;

use longshore_mutant::mutant;

use crate::buffer::AlignedBuffer;
use crate::disk::{BLOCK_BYTES, Disk, DiskFile};
use crate::doubt::Doubt;
use crate::header::{Checkpoint, Contents, FORMAT_VERSION, HEADER_FILE_BYTES, Header, Stamp, Unreadable};

/// Where ext4's superblock has `s_mnt_count`, two bytes in little-endian order.
pub const MOUNT_COUNT_OFFSET: usize = 1024 + 0x34;

const BLOCK: u64 = BLOCK_BYTES as u64;
const SLOTS: [u64; 2] = [0, BLOCK];

/// Why a copy cannot be opened or created.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("both of its headers are damaged")]
    Damaged,
    #[error("it has format {0}, and this version knows format {FORMAT_VERSION}")]
    Version(u32),
    #[error("its size of {0} bytes is not supported")]
    Size(u64),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The header is not durable, or the disk has failed. The header in memory then has a doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Doubted(pub(crate) Doubt);

/// An image with its header.
pub(crate) struct Image {
    disk: Box<dyn Disk>,
    header: Header,
    has_new_time: bool,
    block: AlignedBuffer,
}

fn mount_count_in(first_block: &[u8]) -> u16 {
    u16::from_le_bytes([first_block[MOUNT_COUNT_OFFSET], first_block[MOUNT_COUNT_OFFSET + 1]])
}

impl Image {
    /// Writes a new copy into empty files. The header comes last, so a copy that has one is
    /// complete.
    pub(crate) fn create(disk: Box<dyn Disk>, header: Header) -> io::Result<()> {
        let mut image = Self { disk, header, has_new_time: false, block: AlignedBuffer::new(BLOCK_BYTES) };
        image.disk.reserve(DiskFile::Header, HEADER_FILE_BYTES)?;
        for slot in SLOTS {
            image.disk.read(DiskFile::Header, slot, &mut image.block)?;
            if Header::begins(&image.block) {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the files already hold a copy"));
            }
        }
        image.disk.reserve(DiskFile::Image, header.size + BLOCK)?;
        image.write_stamp(&header)?;
        image.write_slots(&header)
    }

    pub(crate) fn open(
        mut disk: Box<dyn Disk>,
        allows_size: impl Fn(u64) -> bool,
    ) -> Result<Self, OpenError> {
        // A process that was killed may have left a header that is readable, but not durable.
        disk.sync(DiskFile::Header)?;
        let mut block = AlignedBuffer::new(BLOCK_BYTES);
        let mut read_error = None;
        let [first, second] = SLOTS.map(|slot| {
            if let Err(error) = disk.read(DiskFile::Header, slot, &mut block) {
                read_error = Some(error).filter(|error| error.kind() != io::ErrorKind::UnexpectedEof);
                return Err(Unreadable::Damaged);
            }
            Header::decode_from(&block)
        });

        // The first slot is written first, so it is the newer one.
        let (header, outdated_slot) = match (first, second) {
            (Err(Unreadable::Version(version)), _) | (_, Err(Unreadable::Version(version))) => {
                return Err(OpenError::Version(version));
            }
            (Ok(header), _) => (header, (first != second).then_some(SLOTS[1])),
            (_, Ok(header)) => (header, Some(SLOTS[0])),
            _ => return Err(read_error.map_or(OpenError::Damaged, OpenError::Io)),
        };
        if !allows_size(header.size) {
            return Err(OpenError::Size(header.size));
        }
        let mut image = Self { disk, header, has_new_time: false, block };
        if let Some(slot) = outdated_slot {
            image.write_slot(slot, &header)?;
        }

        // A doubt is on record then, and does not keep the copy from opening.
        let _ = image.inspect().and_then(|_| image.recover_checkpoint());
        Ok(image)
    }

    /// The header's second slot lacks the checkpoints, and the stamp has the last one in any case.
    pub(crate) fn recover_checkpoint(&mut self) -> Result<(), Doubted> {
        match self.read_stamp() {
            Ok(stamp) if stamp.checkpoint > self.header.checkpoint => {
                self.sync()?;
                self.header.checkpoint = stamp.checkpoint;
                Ok(())
            }
            Err(Doubt::Failed) => Err(self.distrust(Doubt::Failed)),
            _ => Ok(()),
        }
    }

    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    /// Changes the header durably, or not at all.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut Header)) -> Result<(), Doubted> {
        let mut header = self.header;
        change(&mut header);
        if header != self.header {
            let stored = self.write_slots(&header);
            self.unless_failed(stored)?;
            self.header = header;
        }
        Ok(())
    }

    /// The time is a lower bound, so the next write of the header is early enough to store it.
    pub(crate) fn note_whole_until(&mut self, unix_ms: u64) {
        self.header.whole_until_ms = unix_ms;
        self.has_new_time = true;
    }

    /// Stores the time of [`Self::note_whole_until`], unless that has happened.
    pub(crate) fn store_time(&mut self) -> Result<(), Doubted> {
        if !std::mem::take(&mut self.has_new_time) {
            return Ok(());
        }
        let header = self.header;
        let stored = self.write_slot(SLOTS[0], &header);
        self.unless_failed(stored)
    }

    /// Records a doubt. If the disk refuses that, it counts until the process ends.
    pub(crate) fn distrust(&mut self, doubt: Doubt) -> Doubted {
        // A difference must stay on record: it keeps the copy from being overwritten.
        let is_kept = matches!(self.header.doubt, Some(Doubt::Differs { .. }));
        if !is_kept && self.header.doubt != Some(doubt) {
            self.header.doubt = Some(doubt);
            let header = self.header;
            let _ = self.write_slots(&header);
        }
        Doubted(doubt)
    }

    pub(crate) fn contains(&self, offset: u64, length: usize) -> bool {
        let is_aligned = offset.is_multiple_of(BLOCK) && length.is_multiple_of(BLOCK_BYTES);
        is_aligned
            && length > 0
            && offset.checked_add(length as u64).is_some_and(|end| end <= self.header.size)
    }

    pub(crate) fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        assert!(self.contains(offset, buffer.len()));
        self.disk.read(DiskFile::Image, offset, buffer)
    }

    pub(crate) fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Doubted> {
        assert!(self.contains(offset, bytes.len()));
        if offset == 0 {
            self.expect_mount_count(mount_count_in(bytes))?;
        }
        let written = self.disk.write(DiskFile::Image, offset, bytes);
        self.unless_failed(written)
    }

    pub(crate) fn sync(&mut self) -> Result<(), Doubted> {
        let synced = self.disk.sync(DiskFile::Image);
        self.unless_failed(synced)
    }

    /// Syncs the image, and notes that it has this checkpoint.
    pub(crate) fn store_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Doubted> {
        // The new stamp would hide what has happened to the old one.
        let mount_count = self.inspect()?;
        let header = Header { checkpoint, mount_counts: [mount_count; 2], ..self.header };
        // The second slot may keep an older checkpoint, which saves a sync each second.
        let stored = self.write_stamp(&header).and_then(|()| self.write_slot(SLOTS[0], &header));
        self.unless_failed(stored)?;
        self.header = header;
        Ok(())
    }

    /// Marks the image before a catch-up changes it. The catch-up ends any doubt.
    pub(crate) fn mark_incomplete(&mut self) -> Result<(), Doubted> {
        self.inspect()?;
        self.update(|header| {
            header.contents = Contents::Incomplete;
            header.doubt = None;
        })?;
        self.stamp(self.header)
    }

    /// Ends a catch-up whose writes are synced.
    pub(crate) fn mark_whole(&mut self) -> Result<(), Doubted> {
        if self.header.contents == Contents::Whole {
            return Ok(());
        }
        let mount_count = self.inspect()?;
        self.stamp(Header { contents: Contents::Whole, ..self.header })?;
        self.update(|header| {
            header.contents = Contents::Whole;
            // If the catch-up has undone a mount by hand, the next one would reach that count.
            header.mount_counts = [mount_count; 2];
        })
    }

    /// Extends the image with zeros. After a crash, the first new block may keep the old stamp.
    ///
    /// The outer error: the disk has failed. The inner one: it has no room.
    pub(crate) fn grow(&mut self, size: u64) -> Result<io::Result<()>, Doubted> {
        let Header { size: old_size, growing_to, .. } = self.header;
        assert!(size > old_size);
        self.inspect()?;
        self.erase_remains(old_size + BLOCK..size)?;
        let stray_stamp = growing_to.filter(|offset| *offset > old_size && offset.is_multiple_of(BLOCK));
        let end = size.max(stray_stamp.unwrap_or(0)).saturating_add(BLOCK);
        if let Err(error) = self.disk.reserve(DiskFile::Image, end) {
            return Ok(Err(error));
        }
        // The other copy has zeros there, and no dirty map knows of the difference.
        if let Some(offset) = stray_stamp {
            self.erase_stamp(offset)?;
        }

        self.update(|header| header.growing_to = Some(size))?;
        self.stamp(Header { size, ..self.header })?;
        self.update(|header| {
            header.size = size;
            header.growing_to = None;
        })?;
        // With its stamp, a header from before the growth would pass, and cut the image short.
        self.erase_stamp(old_size).map(Ok)
    }

    /// Looks for signs that somebody else has changed the files, and records them as a doubt.
    /// Returns ext4's count of mounts.
    pub(crate) fn inspect(&mut self) -> Result<u16, Doubted> {
        if let Some(doubt) = self.disk.inspect() {
            return Err(self.distrust(doubt));
        }
        let stamp = self.read_stamp().map_err(|doubt| self.distrust(doubt))?;
        mutant!("ignore-a-set-back" => return self.checked_mount_count());
        let is_image_older = stamp.checkpoint < self.header.checkpoint;
        let is_header_older = stamp.version > self.header.record.version
            || (stamp.is_incomplete && self.header.contents != Contents::Incomplete);
        if is_image_older || is_header_older {
            return Err(self.distrust(Doubt::SetBack));
        }
        self.checked_mount_count()
    }

    /// Takes the files as they are now, so that [`Self::inspect`] finds only later changes. The
    /// doubt on record stays.
    pub(crate) fn accept_files(&mut self) -> Result<(), Doubted> {
        if let Some(doubt) = self.disk.inspect() {
            return Err(self.distrust(doubt));
        }
        let header = self.header;
        // The doubt may be only in memory so far, and the new stamp hides its reason.
        let stored = self.write_slots(&header);
        let reserved = stored.and_then(|()| self.disk.reserve(DiskFile::Image, header.size + BLOCK));
        let stamped = reserved.and_then(|()| self.write_stamp(&header));
        self.unless_failed(stamped)?;
        let mount_count = self.read_mount_count()?;
        self.update(|header| header.mount_counts = [mount_count; 2])
    }

    /// Lets the header allow a count of mounts before the superblock gets it.
    fn expect_mount_count(&mut self, new: u16) -> Result<(), Doubted> {
        let present = self.checked_mount_count()?;
        if new == present {
            return Ok(());
        }
        // Afterwards no power cut can bring back the count before the present one.
        self.sync()?;
        self.update(|header| header.mount_counts = [present, new])
    }

    fn checked_mount_count(&mut self) -> Result<u16, Doubted> {
        let count = self.read_mount_count()?;
        if !self.header.mount_counts.contains(&count) {
            return Err(self.distrust(Doubt::MountedByHand));
        }
        Ok(count)
    }

    fn read_mount_count(&mut self) -> Result<u16, Doubted> {
        let read = self.disk.read(DiskFile::Image, 0, &mut self.block);
        self.unless_failed(read)?;
        Ok(mount_count_in(&self.block))
    }

    fn read_stamp(&mut self) -> Result<Stamp, Doubt> {
        if let Err(error) = self.disk.read(DiskFile::Image, self.header.size, &mut self.block) {
            let is_cut_short = error.kind() == io::ErrorKind::UnexpectedEof;
            return Err(if is_cut_short { Doubt::Foreign } else { Doubt::Failed });
        }
        let stamp = Stamp::decode_from(&self.block).ok();
        stamp.filter(|stamp| stamp.copy == self.header.copy).ok_or(Doubt::Foreign)
    }

    fn stamp(&mut self, header: Header) -> Result<(), Doubted> {
        let stamped = self.write_stamp(&header);
        self.unless_failed(stamped)
    }

    /// Zeroes what the file has in `range`, which lies beyond the image. Usually the file ends
    /// before it, but a header that was set back has forgotten a growth.
    fn erase_remains(&mut self, range: Range<u64>) -> Result<(), Doubted> {
        let mut has_erased = false;
        for offset in range.step_by(BLOCK_BYTES) {
            match self.disk.read(DiskFile::Image, offset, &mut self.block) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                read => self.unless_failed(read)?,
            }
            if self.block.iter().any(|byte| *byte != 0) {
                self.block.fill(0);
                let erased = self.disk.write(DiskFile::Image, offset, &self.block);
                self.unless_failed(erased)?;
                has_erased = true;
            }
        }
        if has_erased { self.sync() } else { Ok(()) }
    }

    fn erase_stamp(&mut self, offset: u64) -> Result<(), Doubted> {
        self.block.fill(0);
        let erased = self.disk.write(DiskFile::Image, offset, &self.block);
        self.unless_failed(erased)?;
        self.sync()
    }

    /// Also syncs all earlier writes of the image.
    fn write_stamp(&mut self, header: &Header) -> io::Result<()> {
        header.stamp().encode_into(&mut self.block);
        self.disk.write(DiskFile::Image, header.size, &self.block)?;
        mutant!("note-a-checkpoint-before-its-data" => return Ok(()));
        self.disk.sync(DiskFile::Image)
    }

    fn write_slots(&mut self, header: &Header) -> io::Result<()> {
        SLOTS.into_iter().try_for_each(|slot| self.write_slot(slot, header))
    }

    fn write_slot(&mut self, slot: u64, header: &Header) -> io::Result<()> {
        header.encode_into(&mut self.block);
        self.disk.write(DiskFile::Header, slot, &self.block)?;
        self.disk.sync(DiskFile::Header)
    }

    fn unless_failed(&mut self, result: io::Result<()>) -> Result<(), Doubted> {
        result.map_err(|_| self.distrust(Doubt::Failed))
    }
}
