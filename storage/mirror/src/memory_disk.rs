//! A disk in memory that loses a random part of its unsynced writes when the power fails.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{BLOCK_BYTES, Disk, DiskFile};
use crate::doubt::Doubt;

/// Copies of a file share their unchanged blocks.
type Block = Arc<[u8]>;

#[derive(Debug, Clone, Default)]
struct File {
    durable: Vec<Block>,
    /// What reads return.
    cached: Vec<Block>,
    /// Each write of a block since the last sync.
    unsynced: Vec<(usize, Block)>,
}

/// The files of a [`MemoryDisk`] as a backup tool would have read them.
#[derive(Debug, Clone)]
pub struct SavedFiles(BTreeMap<DiskFile, Vec<Block>>);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<DiskFile, File>,
    /// How many more calls succeed. `None`: all.
    calls_left: Option<u64>,
    is_down: bool,
    /// Only one call fails when `calls_left` is used up.
    recovers: bool,
    length_max: Option<u64>,
    doubt: Option<Doubt>,
}

/// The two files of a copy. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

impl State {
    /// Counts a call, and returns its file.
    fn call(&mut self, file: DiskFile) -> io::Result<&mut File> {
        if self.calls_left == Some(0) {
            self.calls_left = None;
            self.is_down = !self.recovers;
            return Err(io::Error::other("the disk has failed"));
        }
        if self.is_down {
            return Err(io::Error::other("the disk is down"));
        }
        self.calls_left = self.calls_left.map(|calls| calls - 1);
        Ok(self.files.entry(file).or_default())
    }
}

impl MemoryDisk {
    /// Lets this many calls succeed. All later ones fail without an effect, as if the process had
    /// ended there, until [`Self::revive`].
    pub fn go_down_after(&self, calls: u64) {
        let mut state = self.0.lock();
        state.calls_left = Some(calls);
        state.recovers = false;
    }

    /// Lets this many calls succeed, and the next one fail.
    pub fn fail_once_after(&self, calls: u64) {
        let mut state = self.0.lock();
        state.calls_left = Some(calls);
        state.recovers = true;
    }

    pub fn is_down(&self) -> bool {
        self.0.lock().is_down
    }

    pub fn revive(&self) {
        let mut state = self.0.lock();
        state.calls_left = None;
        state.is_down = false;
    }

    /// No file can grow beyond this length.
    pub fn limit_length(&self, length_max: Option<u64>) {
        self.0.lock().length_max = length_max;
    }

    /// Sets what [`Disk::inspect`] finds.
    pub fn set_doubt(&self, doubt: Option<Doubt>) {
        self.0.lock().doubt = doubt;
    }

    /// Cuts the power. `survives` decides about each unsynced write of a block.
    pub fn lose_power(&self, mut survives: impl FnMut() -> bool) {
        for file in self.0.lock().files.values_mut() {
            for (index, block) in std::mem::take(&mut file.unsynced) {
                // The new length of a file is not durable either.
                if survives() && index < file.durable.len() {
                    file.durable[index] = block;
                }
            }
            file.cached.clone_from(&file.durable);
        }
    }

    /// The blocks of a file, as reads return them.
    pub fn blocks(&self, file: DiskFile) -> Vec<Arc<[u8]>> {
        self.0.lock().files.get(&file).map(|file| file.cached.clone()).unwrap_or_default()
    }

    /// The blocks of a file after a power cut that loses all unsynced writes.
    pub fn durable_blocks(&self, file: DiskFile) -> Vec<Arc<[u8]>> {
        self.0.lock().files.get(&file).map(|file| file.durable.clone()).unwrap_or_default()
    }

    /// Changes a block durably, as another program or a rotting disk would.
    pub fn tamper(&self, file: DiskFile, index: usize, change: impl FnOnce(&mut [u8])) {
        let mut state = self.0.lock();
        let file = state.files.entry(file).or_default();
        let mut block = file.cached[index].to_vec();
        change(&mut block);
        file.cached[index] = block.into();
        file.unsynced.clear();
        file.durable.clone_from(&file.cached);
    }

    pub fn save(&self) -> SavedFiles {
        SavedFiles(self.0.lock().files.iter().map(|(name, file)| (*name, file.cached.clone())).collect())
    }

    /// Sets one file back.
    pub fn restore(&self, saved: &SavedFiles, file: DiskFile) {
        let blocks = saved.0.get(&file).cloned().unwrap_or_default();
        self.0
            .lock()
            .files
            .insert(file, File { durable: blocks.clone(), cached: blocks, unsynced: Vec::new() });
    }
}

/// The indexes of the blocks that a call reads or writes.
fn block_range(file: &File, offset: u64, length: usize) -> io::Result<std::ops::Range<usize>> {
    assert!(offset.is_multiple_of(BLOCK_BYTES as u64) && length.is_multiple_of(BLOCK_BYTES));
    let first = offset as usize / BLOCK_BYTES;
    let range = first..first + length / BLOCK_BYTES;
    if range.end > file.cached.len() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(range) }
}

impl Disk for MemoryDisk {
    fn read(&mut self, file: DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        let file = state.call(file)?;
        for (index, part) in block_range(file, offset, buffer.len())?.zip(buffer.chunks_mut(BLOCK_BYTES)) {
            part.copy_from_slice(&file.cached[index]);
        }
        Ok(())
    }

    fn write(&mut self, file: DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.0.lock();
        let file = state.call(file)?;
        for (index, part) in block_range(file, offset, bytes.len())?.zip(bytes.chunks(BLOCK_BYTES)) {
            file.cached[index] = part.into();
            file.unsynced.push((index, Arc::clone(&file.cached[index])));
        }
        Ok(())
    }

    fn sync(&mut self, file: DiskFile) -> io::Result<()> {
        let mut state = self.0.lock();
        let file = state.call(file)?;
        file.durable.extend_from_slice(&file.cached[file.durable.len()..]);
        for (index, block) in std::mem::take(&mut file.unsynced) {
            file.durable[index] = block;
        }
        Ok(())
    }

    fn reserve(&mut self, file: DiskFile, length: u64) -> io::Result<()> {
        let mut state = self.0.lock();
        let has_room = state.length_max.is_none_or(|length_max| length <= length_max);
        let file = state.call(file)?;
        let blocks = length as usize / BLOCK_BYTES;
        if blocks > file.cached.len() {
            if !has_room {
                return Err(io::ErrorKind::StorageFull.into());
            }
            file.cached.resize(blocks, vec![0; BLOCK_BYTES].into());
        }
        Ok(())
    }

    fn inspect(&mut self) -> Option<Doubt> {
        self.0.lock().doubt
    }
}
