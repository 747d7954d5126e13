//! The file with the writes that this node has accepted without a quorum.
//!
//! A record is its length (4 bytes), a checksum (16 bytes of blake3, keyed by fleet and node), and
//! its content. The first invalid record ends the file: it is the rest of an interrupted append.
//!
//! Must never: repeat a failed sync. The kernel may have dropped what it could not write.

use std::io;
use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::messages::uncertain::outcome_unknown;
use longshore_storage::{Disk, DiskFile};

/// In the data folder. The number is the version of the format.
const NAME: &str = "cache-writes.1";
/// Largest file. Its records are in memory, too.
pub(super) const BYTES_MAX: u64 = 64 << 20;
const CHECKSUM_BYTES: usize = 16;

/// Why records were not appended.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppendError {
    #[error("this node holds {} MiB of writes that wait for a quorum, the limit", BYTES_MAX >> 20)]
    Full,
    #[error("this node accepts no writes without a quorum since its disk failed; restart it")]
    Closed,
    #[error("{}: {}", outcome_unknown("this node cannot write to its disk"), .0)]
    Failed(#[from] io::Error),
}

/// The file that keeps writes without a quorum across a restart.
pub(super) struct Journal {
    disk: Arc<dyn Disk>,
    key: [u8; 32],
    /// `None` until the first append.
    file: Option<Arc<dyn DiskFile>>,
    len: u64,
    has_failed: bool,
}

impl Journal {
    /// Returns the records in the file. `owner`: names the fleet and the node. Blocks.
    pub(super) fn open(disk: Arc<dyn Disk>, owner: &str) -> io::Result<(Self, Vec<Vec<u8>>)> {
        let key = blake3::hash(owner.as_bytes()).into();
        let mut journal = Self { disk, key, file: None, len: 0, has_failed: false };
        let file = match journal.disk.open(NAME, false) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((journal, Vec::new())),
            opened => opened?,
        };
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        let read = file.read_at(&mut bytes, 0)?;
        let (mut rest, mut records) = (&bytes[..read], Vec::new());
        while let Some((record, after)) = journal.split_record(rest) {
            records.push(record.to_vec());
            rest = after;
        }
        journal.len = (read - rest.len()) as u64;
        if !rest.is_empty() {
            tracing::warn!(file = NAME, bytes = rest.len(), "dropping the invalid end of the file");
            file.set_len(journal.len)?;
        }
        // The last process may have ended before its sync.
        file.sync_data()?;
        journal.disk.sync_dir("")?;
        journal.file = Some(file);
        Ok((journal, records))
    }

    fn checksum(&self, record: &[u8]) -> [u8; CHECKSUM_BYTES] {
        let hash = blake3::keyed_hash(&self.key, record);
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    fn split_record<'a>(&self, bytes: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let (len, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (record, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        (self.checksum(record) == *checksum).then_some((record, rest))
    }

    /// Returns when the records are durable.
    pub(super) async fn append(&mut self, records: &[Vec<u8>]) -> Result<(), AppendError> {
        let framed = |record: &Vec<u8>| {
            [&(record.len() as u32).to_le_bytes()[..], &self.checksum(record), record].concat()
        };
        let bytes: Vec<u8> = records.iter().flat_map(framed).collect();
        let (disk, file, start, end) =
            (self.disk.clone(), self.file.clone(), self.len, self.len + bytes.len() as u64);
        if end > BYTES_MAX {
            return Err(AppendError::Full);
        }
        // It stays set if this future is dropped, too.
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(AppendError::Closed);
        }
        let written = Runtime::blocking(move || {
            let file = match file {
                Some(file) => file,
                None => disk.open(NAME, true).and_then(|file| disk.sync_dir("").map(|()| file))?,
            };
            file.write_at(&bytes, start)?;
            longshore_core::mutant!("accept-without-a-sync" => return Ok(file));
            file.sync_data().map(|()| file)
        });
        self.file = Some(written.await??);
        (self.len, self.has_failed) = (end, false);
        Ok(())
    }

    /// Removes all records. If a crash brings some back, the groups know that they have them.
    pub(super) async fn clear(&mut self) -> io::Result<()> {
        let Some(file) = self.file.clone().filter(|_| self.len > 0 && !self.has_failed) else {
            return Ok(());
        };
        self.has_failed = true;
        Runtime::blocking(move || file.set_len(0).and_then(|()| file.sync_data())).await??;
        (self.len, self.has_failed) = (0, false);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use longshore_storage::RealDisk;

    use super::*;

    #[tokio::test]
    async fn whole_records_of_this_node_are_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let open = |owner| Journal::open(Arc::new(RealDisk::open(folder.path()).unwrap()), owner).unwrap();
        let (records, path) = ([b"one".to_vec(), b"three".to_vec()], folder.path().join(NAME));
        open("n1").0.append(&records).await.unwrap();
        let whole = std::fs::read(&path).unwrap();
        for len in 0..=whole.len() {
            std::fs::write(&path, &whole[..len]).unwrap();
            let (mut journal, read) = open("n1");
            let count = usize::from(len >= 23) + usize::from(len == whole.len());
            assert_eq!(read, records[..count], "{len} bytes");
            journal.append(&[b"next".to_vec()]).await.unwrap();
            assert_eq!(open("n1").1.len(), count + 1);
        }
        let mut journal = open("n1").0;
        assert!(matches!(journal.append(&[vec![0; BYTES_MAX as usize]]).await, Err(AppendError::Full)));
        journal.clear().await.unwrap();
        assert!(open("n1").1.is_empty());
        journal.append(&records).await.unwrap();
        assert!(open("n2").1.is_empty(), "the folder has become that of another node");
    }
}
