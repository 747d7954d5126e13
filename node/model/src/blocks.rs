//! Splits a long encoding into a chain of checksummed blocks of records, so that it can be written
//! and read piece by piece.
//!
//! Format: a prefix chosen by the caller (its version), blocks, and a final block without records.
//! A block is a little-endian u32 length, a 16-byte hash, and that many bytes of records. The hash
//! is blake3 over the previous hash (for the first block: the hash of the prefix) and the records.
//! So a damaged, missing, repeated or reordered block fails the check.
//!
//! Invariants: whatever the bytes are, reading never panics and never allocates more than
//! [`RECORD_BYTES_MAX`] for one record.

use bincode::{Decode, Encode};

use crate::codec;

/// A block is closed once its records have this many bytes: large compared with the header, small
/// enough to process at once.
pub const BLOCK_BYTES: usize = 64 << 10;
/// Most bytes of one record: twice the largest answer, which can hold a project or a session.
/// Releases before 0.26.0 read only 2 MiB.
pub const RECORD_BYTES_MAX: usize = 8 << 20;
const HASH_BYTES: usize = 16;
const HEADER_BYTES: usize = 4 + HASH_BYTES;

/// Why blocks cannot be read. The caller can only fetch another copy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BlockError {
    #[error("block {0} is damaged")]
    Damaged(u64),
    #[error("the data ends within block {0}")]
    CutShort(u64),
    #[error("{0} bytes are left over after the last block")]
    TrailingBytes(usize),
    /// The bytes are undamaged, but the writer wrote something invalid.
    #[error("{0}")]
    Invalid(String),
}

type Hash = [u8; HASH_BYTES];

fn chain_hash(previous: &Hash, records: &[u8]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(previous).update(records);
    let mut hash = Hash::default();
    hash.copy_from_slice(&hasher.finalize().as_bytes()[..HASH_BYTES]);
    hash
}

/// Writes blocks into memory. Records are encoded in place, without a copy.
#[derive(Debug)]
pub struct BlockWriter {
    out: Vec<u8>,
    /// Offset of the open block's header.
    header: usize,
    last: Hash,
}

impl BlockWriter {
    /// Starts with `prefix`. The hash of the first block covers it.
    pub fn new(prefix: &[u8]) -> Self {
        let mut writer = Self { out: prefix.to_vec(), header: 0, last: chain_hash(&Hash::default(), prefix) };
        writer.open();
        writer
    }

    /// Adds a record of at most [`RECORD_BYTES_MAX`] bytes.
    pub fn record<T: Encode>(&mut self, record: &T) {
        let start = self.out.len();
        codec::encode_into(record, &mut self.out);
        let len = self.out.len() - start;
        assert!(len > 0 && len <= RECORD_BYTES_MAX, "a record has 1 to {RECORD_BYTES_MAX} bytes, not {len}");
        if self.out.len() - self.header - HEADER_BYTES >= BLOCK_BYTES {
            self.close();
            self.open();
        }
    }

    /// Closes the last block, adds the end marker and returns all bytes.
    pub fn finish(mut self) -> Vec<u8> {
        if self.out.len() > self.header + HEADER_BYTES {
            self.close();
            self.open();
        }
        self.close();
        self.out
    }

    fn open(&mut self) {
        self.header = self.out.len();
        self.out.extend([0; HEADER_BYTES]);
    }

    fn close(&mut self) {
        let (header, records) = self.out[self.header..].split_at_mut(HEADER_BYTES);
        let len = u32::try_from(records.len()).expect("a block is closed long before 4 GiB");
        self.last = chain_hash(&self.last, records);
        header[..4].copy_from_slice(&len.to_le_bytes());
        header[4..].copy_from_slice(&self.last);
    }
}

/// Reads what [`BlockWriter`] wrote.
#[derive(Debug)]
pub struct BlockReader<'a> {
    rest: &'a [u8],
    /// Unread records of the open block.
    records: &'a [u8],
    last: Hash,
    /// Number of the open block, from 1.
    block: u64,
    ended: bool,
}

impl<'a> BlockReader<'a> {
    /// `bytes` is everything after the prefix.
    pub fn new(prefix: &[u8], bytes: &'a [u8]) -> Self {
        Self { rest: bytes, records: &[], last: chain_hash(&Hash::default(), prefix), block: 0, ended: false }
    }

    /// Returns the next record, or None after the last. Fails if bytes follow the end marker.
    pub fn record<T: Decode<()>>(&mut self) -> Result<Option<T>, BlockError> {
        if self.records.is_empty() && !self.ended {
            self.open()?;
        }
        if self.ended {
            return Ok(None);
        }
        let (record, used) = codec::decode_first(self.records, RECORD_BYTES_MAX)
            .map_err(|e| BlockError::Invalid(format!("block {}: {e}", self.block)))?;
        if used == 0 {
            return Err(BlockError::Invalid("a record has no bytes".into()));
        }
        self.records = &self.records[used..];
        Ok(Some(record))
    }

    fn open(&mut self) -> Result<(), BlockError> {
        self.block += 1;
        let cut_short = BlockError::CutShort(self.block);
        let (len, rest) = self.rest.split_first_chunk::<4>().ok_or(cut_short.clone())?;
        let (hash, rest) = rest.split_first_chunk::<HASH_BYTES>().ok_or(cut_short.clone())?;
        let len = u32::from_le_bytes(*len) as usize;
        let (records, rest) = rest.split_at_checked(len).ok_or(cut_short)?;
        if chain_hash(&self.last, records) != *hash {
            return Err(BlockError::Damaged(self.block));
        }
        self.last = *hash;
        (self.records, self.rest) = (records, rest);
        self.ended = records.is_empty();
        if self.ended && !rest.is_empty() {
            return Err(BlockError::TrailingBytes(rest.len()));
        }
        Ok(())
    }
}

/// One block with these raw records and a valid hash, then the end marker. Tests use it for data
/// that only a faulty writer could produce.
#[cfg(test)]
pub(crate) fn seal(prefix: &[u8], records: &[u8]) -> Vec<u8> {
    let mut writer = BlockWriter::new(prefix);
    writer.out.extend(records);
    writer.finish()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn write(records: &[Vec<u8>]) -> Vec<u8> {
        let mut writer = BlockWriter::new(b"v1");
        records.iter().for_each(|r| writer.record(r));
        writer.finish()
    }

    fn read(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BlockError> {
        let (prefix, rest) = bytes.split_at_checked(2).ok_or(BlockError::CutShort(0))?;
        let mut reader = BlockReader::new(prefix, rest);
        std::iter::from_fn(|| reader.record().transpose()).collect()
    }

    /// Three blocks, with record sizes around the block limit.
    fn sample() -> Vec<Vec<u8>> {
        vec![vec![1; 10], vec![2; BLOCK_BYTES], vec![3; BLOCK_BYTES / 2], vec![], vec![4; BLOCK_BYTES]]
    }

    #[test]
    fn written_records_are_read_back() {
        for records in [vec![], vec![vec![]], sample()] {
            assert_eq!(read(&write(&records)), Ok(records));
        }
        let mut reader = BlockReader::new(b"v1", &[]);
        assert_eq!(reader.record::<u8>(), Err(BlockError::CutShort(1)));
    }

    #[test]
    fn missing_swapped_or_repeated_blocks_are_refused() {
        let bytes = write(&sample());
        let len =
            |at: usize| HEADER_BYTES + u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
        let first = 2..2 + len(2);
        let second = first.end..first.end + len(first.end);
        let join = |parts: &[&[u8]]| parts.concat();
        let (one, two) = (&bytes[first.clone()], &bytes[second.clone()]);
        let end = &bytes[second.end..];
        assert_eq!(read(&join(&[b"v1", two, end])), Err(BlockError::Damaged(1)), "missing");
        assert_eq!(read(&join(&[b"v1", two, one, end])), Err(BlockError::Damaged(1)), "swapped");
        assert_eq!(read(&join(&[b"v1", one, one, two, end])), Err(BlockError::Damaged(2)), "repeated");
        assert_eq!(read(&join(&[b"v1", one])), Err(BlockError::CutShort(2)), "cut between blocks");
        assert_eq!(read(&join(&[b"v2", one, two, end])), Err(BlockError::Damaged(1)), "another prefix");
        assert_eq!(read(&join(&[&bytes, b"x"])), Err(BlockError::TrailingBytes(1)));
    }

    #[test]
    fn false_length_field_allocates_at_most_one_record() {
        let mut writer = BlockWriter::new(b"v1");
        writer.record(&(100u64 << 20));
        let bytes = writer.finish();
        let Err(BlockError::Invalid(why)) = read(&bytes) else { panic!("a length of 100 MiB was accepted") };
        assert!(why.contains("LimitExceeded"), "{why}");
    }

    proptest! {
        #[test]
        fn any_changed_or_missing_byte_is_detected(
            flip in any::<(prop::sample::Index, u8)>(),
            cut in any::<prop::sample::Index>(),
        ) {
            let bytes = write(&sample());
            let mut flipped = bytes.clone();
            let at = flip.0.index(bytes.len());
            flipped[at] ^= flip.1.max(1);
            prop_assert!(read(&flipped).is_err());
            prop_assert!(read(&bytes[..cut.index(bytes.len())]).is_err());
        }
    }
}
