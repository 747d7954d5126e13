//! What a copy stores about itself: its header, and the stamp at the end of its image.
//! `storage/FORMAT.md` describes the bytes.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::disk::BLOCK_BYTES;
use crate::doubt::Doubt;
use crate::record::{CopyId, Record, Role};

/// The header is stored twice, so that neither a torn write nor a flipped bit loses it.
pub const HEADER_FILE_BYTES: u64 = 2 * BLOCK_BYTES as u64;
pub(crate) const FORMAT_VERSION: u32 = 1;

const HEADER_MAGIC: &[u8; 8] = b"LSMIRHDR";
const STAMP_MAGIC: &[u8; 8] = b"LSMIRSTP";
/// A header or a stamp fills one sector, which a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;
/// The magic and the version.
const PREFIX_BYTES: usize = 12;
const CHECKED_BYTES: usize = SECTOR_BYTES - 4;

/// Numbers a state of the image. A later state has a greater one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct Checkpoint {
    pub(crate) term: u64,
    pub(crate) number: u64,
}

/// What an image holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contents {
    /// The first home before it has a file system. No other image may be formatted.
    Blank,
    /// A mix of several states, which a catch-up has left. It is never mounted.
    Incomplete,
    /// What a power cut of the home could have left at some time.
    Whole,
}

/// A state that both copies had on their disks when the home ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CleanMark {
    pub(crate) mirror: CopyId,
    pub(crate) checkpoint: Checkpoint,
}

/// All that a copy must remember through a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Header {
    pub(crate) copy: CopyId,
    /// The latest one that this copy has seen.
    pub(crate) record: Record,
    /// Bytes of the image without its stamp.
    pub(crate) size: u64,
    /// The size that a growth has tried to reach. After a crash, a stray stamp may lie there.
    pub(crate) growing_to: Option<u64>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) contents: Contents,
    pub(crate) doubt: Option<Doubt>,
    /// The home answers no flush without the mirror of `record`.
    pub(crate) has_pledged: bool,
    /// It has pledged in the version of `record`, even if it has released itself since. A pledge
    /// that has outlasted a change of the mode counts once the mirror has confirmed a flush.
    pub(crate) has_ever_pledged: bool,
    /// The mirror accepts no stream in the version of `record`.
    pub(crate) is_sealed: bool,
    /// It was replaced as the home, and may have answered flushes that its successor lacks.
    pub(crate) has_own_writes: bool,
    pub(crate) clean_mark: Option<CleanMark>,
    /// ext4's count of mounts is one of these, unless somebody else has used the image. They differ
    /// while a write of the superblock is not synced.
    pub(crate) mount_counts: [u16; 2],
    /// A whole mirror has all flushes that the home has answered until this time of its wall clock.
    pub(crate) whole_until_ms: u64,
    /// When the home last compared all of the image with its mirror.
    pub(crate) compared_ms: u64,
}

/// Ties an image file to its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Stamp {
    pub(crate) copy: CopyId,
    /// That of the header's record.
    pub(crate) version: u64,
    pub(crate) checkpoint: Checkpoint,
    /// A catch-up has begun, so an older header must not call the image whole.
    pub(crate) is_incomplete: bool,
}

/// Why a block is no header or stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unreadable {
    Damaged,
    Version(u32),
}

impl Header {
    pub(crate) fn new(copy: CopyId, record: Record, size: u64) -> Self {
        // At any later version, an earlier copy may have had data.
        let is_first_home = record.role_of(copy) == Role::Home && record.version == 1;
        Self {
            copy,
            record,
            size,
            growing_to: None,
            checkpoint: Checkpoint::default(),
            contents: if is_first_home { Contents::Blank } else { Contents::Incomplete },
            doubt: None,
            has_pledged: false,
            has_ever_pledged: false,
            is_sealed: false,
            has_own_writes: false,
            clean_mark: None,
            mount_counts: [0; 2],
            whole_until_ms: 0,
            compared_ms: 0,
        }
    }

    pub(crate) fn role(&self) -> Role {
        self.record.role_of(self.copy)
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp {
            copy: self.copy,
            version: self.record.version,
            checkpoint: self.checkpoint,
            is_incomplete: self.contents == Contents::Incomplete,
        }
    }

    pub(crate) fn pledge(&mut self) {
        self.has_pledged = true;
        self.has_ever_pledged = true;
    }

    /// Whether a later record proves that this copy has once stored more than this header has.
    pub(crate) fn is_set_back_according_to(&self, record: &Record) -> bool {
        // `InSync` is proposed only once both copies have its version, and the home a pledge.
        let lacks_the_version = record.in_sync && record.version > self.record.version;
        match record.role_of(self.copy) {
            Role::Home => {
                let lacks_the_pledge = record.in_sync && !self.has_ever_pledged;
                let lacks_the_seal = record.term > self.record.term && !self.is_sealed;
                lacks_the_version || lacks_the_pledge || lacks_the_seal
            }
            Role::Mirror => lacks_the_version,
            Role::Retired => false,
        }
    }

    /// Whether a later record makes this copy the mirror of a home that it has never followed. A
    /// replaced home may have run on, so `whole_until_ms` does not cover the new home's flushes.
    pub(crate) fn joins_a_later_term(&self, record: &Record) -> bool {
        let stays_the_mirror = self.role() == Role::Mirror && self.record.term == record.term;
        record.role_of(self.copy) == Role::Mirror && !stays_the_mirror && self.checkpoint.term < record.term
    }

    /// Whether a later record proves that this home's successor was the mirror of its pledge. An
    /// operator can also promote another copy, in versions that this home never sees.
    pub(crate) fn has_pledged_to_successor(&self, record: &Record) -> bool {
        let promotions = record.term - self.record.term;
        let is_mirror_promoted = promotions == 1 && self.record.mirror == Some(record.home);

        // Each promotion takes a version and leaves no mirror, and naming the next one takes
        // another. If these explain all versions, the first mirror was never replaced.
        let new_mirrors = promotions.saturating_sub(1) + u64::from(record.mirror.is_some());
        let has_no_spare_version =
            record.version - self.record.version == promotions.saturating_add(new_mirrors);
        self.has_pledged && (is_mirror_promoted || has_no_spare_version)
    }

    pub(crate) fn encode_into(&self, block: &mut [u8]) {
        encode(HEADER_MAGIC, self, block);
    }

    pub(crate) fn decode_from(block: &[u8]) -> Result<Self, Unreadable> {
        decode(HEADER_MAGIC, block)
    }

    /// Whether the block has a header of any format, even a damaged one.
    pub(crate) fn begins(block: &[u8]) -> bool {
        block.starts_with(HEADER_MAGIC)
    }
}

impl Stamp {
    pub(crate) fn encode_into(&self, block: &mut [u8]) {
        encode(STAMP_MAGIC, self, block);
    }

    pub(crate) fn decode_from(block: &[u8]) -> Result<Self, Unreadable> {
        decode(STAMP_MAGIC, block)
    }
}

fn encode(magic: &[u8; 8], value: &impl Encode, block: &mut [u8]) {
    assert_eq!(block.len(), BLOCK_BYTES);
    block.fill(0);
    block[..8].copy_from_slice(magic);
    block[8..PREFIX_BYTES].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    bincode::encode_into_slice(value, &mut block[PREFIX_BYTES..CHECKED_BYTES], bincode::config::standard())
        .expect("the fields have fixed sizes, and fit into a sector");
    let checksum = crc32c::crc32c(&block[..CHECKED_BYTES]);
    block[CHECKED_BYTES..SECTOR_BYTES].copy_from_slice(&checksum.to_le_bytes());
}

fn decode<T: Decode<()>>(magic: &[u8; 8], block: &[u8]) -> Result<T, Unreadable> {
    assert_eq!(block.len(), BLOCK_BYTES);
    let checksum = crc32c::crc32c(&block[..CHECKED_BYTES]);
    if !block.starts_with(magic) || block[CHECKED_BYTES..SECTOR_BYTES] != checksum.to_le_bytes() {
        return Err(Unreadable::Damaged);
    }
    let version = u32::from_le_bytes([block[8], block[9], block[10], block[11]]);
    if version != FORMAT_VERSION {
        return Err(Unreadable::Version(version));
    }
    let decoded =
        bincode::decode_from_slice(&block[PREFIX_BYTES..CHECKED_BYTES], bincode::config::standard());
    decoded.map(|(value, _)| value).map_err(|_| Unreadable::Damaged)
}
