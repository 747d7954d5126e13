//! A host with one copy: its disk, its shared memory, and its server's process.

use std::cell::OnceCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use crate::{
    BLOCK_BYTES, CopyId, Disk, DiskFile, Doubt, MOUNT_COUNT_OFFSET, Member, MemoryDisk, OpenError, Record,
    Replica, SavedFiles, Status, Tuning, memory_words,
};

/// Two blocks, so that a write can cover a part of a chunk.
pub(super) const CHUNK_BYTES: usize = 2 * BLOCK_BYTES;
pub(super) const CHUNK: u64 = CHUNK_BYTES as u64;
pub(super) const BLOCK: u64 = BLOCK_BYTES as u64;
/// One whole region of a comparison, and a part of a second one.
pub(super) const SIZE: u64 = 24 * CHUNK;
pub(super) const BLOCKS: u64 = SIZE / BLOCK;
pub(super) const CHUNKS_MAX: u64 = 128;
pub(super) const TUNING: Tuning =
    Tuning { chunk_bytes: CHUNK_BYTES, queue_bytes: 6 * CHUNK_BYTES, check_every_ms: u64::MAX };
pub(super) const BOTH_FILES: &[DiskFile] = &[DiskFile::Image, DiskFile::Header];

/// The copy on the host with this index.
pub(super) fn member(host: usize) -> Member {
    Member { node: host as u64 + 1, copy: CopyId(host as u64 + 101) }
}

fn empty_memory() -> Arc<[AtomicU64]> {
    (0..memory_words(CHUNKS_MAX)).map(|_| AtomicU64::new(0)).collect()
}

/// A disk that notes the shared memory when it goes down. That call stands for the end of the
/// process, so the replica's later stores must not count.
#[derive(Clone)]
struct WatchedDisk {
    disk: MemoryDisk,
    memory: Arc<[AtomicU64]>,
    last_memory: Rc<OnceCell<Arc<[AtomicU64]>>>,
}

impl WatchedDisk {
    fn watch(&mut self, call: impl FnOnce(&mut MemoryDisk) -> io::Result<()>) -> io::Result<()> {
        let result = call(&mut self.disk);
        if self.disk.is_down() {
            let copy = || self.memory.iter().map(|word| AtomicU64::new(word.load(SeqCst))).collect();
            self.last_memory.get_or_init(copy);
        }
        result
    }
}

impl Disk for WatchedDisk {
    fn read(&mut self, file: DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.watch(|disk| disk.read(file, offset, buffer))
    }

    fn write(&mut self, file: DiskFile, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.watch(|disk| disk.write(file, offset, bytes))
    }

    fn sync(&mut self, file: DiskFile) -> io::Result<()> {
        self.watch(|disk| disk.sync(file))
    }

    fn reserve(&mut self, file: DiskFile, length: u64) -> io::Result<()> {
        self.watch(|disk| disk.reserve(file, length))
    }

    fn inspect(&mut self) -> Option<Doubt> {
        self.disk.inspect()
    }
}

/// Which unsynced writes of a disk survive a power cut.
#[derive(Debug, Clone, Copy)]
pub(super) enum Survivors {
    None,
    All,
    Even,
    Odd,
}

pub(super) struct Host {
    pub(super) disk: MemoryDisk,
    pub(super) process: Option<Replica>,
    /// It reaches neither the log nor another host.
    pub(super) is_cut_off: bool,
    /// Its process does nothing, and its connections stay open.
    pub(super) is_frozen: bool,
    memory: Arc<[AtomicU64]>,
    last_memory: Rc<OnceCell<Arc<[AtomicU64]>>>,
}

impl Host {
    pub(super) fn empty() -> Self {
        Self {
            disk: MemoryDisk::default(),
            process: None,
            is_cut_off: false,
            is_frozen: false,
            memory: empty_memory(),
            last_memory: Rc::default(),
        }
    }

    /// A running host with a new copy.
    pub(super) fn with_copy(index: usize, record: Record) -> Self {
        let mut host = Self::empty();
        Replica::create(Box::new(host.disk.clone()), member(index).copy, record, SIZE, TUNING).unwrap();
        host.start();
        host
    }

    pub(super) fn try_start(&mut self) -> Result<(), OpenError> {
        assert!(self.process.is_none());
        let disk = WatchedDisk {
            disk: self.disk.clone(),
            memory: Arc::clone(&self.memory),
            last_memory: Rc::clone(&self.last_memory),
        };
        self.process = Some(Replica::open(Box::new(disk), Box::new(Arc::clone(&self.memory)), TUNING, 0)?);
        Ok(())
    }

    pub(super) fn start(&mut self) {
        self.try_start().unwrap();
    }

    /// Ends the process. The page cache and the shared memory stay.
    pub(super) fn kill(&mut self) {
        self.process = None;
        self.is_frozen = false;
        if let Some(memory) = std::mem::take(&mut self.last_memory).get() {
            self.memory = Arc::clone(memory);
        }
        self.disk.revive();
    }

    pub(super) fn cut_power(&mut self, survivors: Survivors) {
        self.kill();
        self.memory = empty_memory();
        let mut is_even = false;
        self.disk.lose_power(|| {
            is_even = !is_even;
            match survivors {
                Survivors::None => false,
                Survivors::All => true,
                Survivors::Even => is_even,
                Survivors::Odd => !is_even,
            }
        });
    }

    /// Closes the replica, and turns the host off.
    pub(super) fn shut_down(&mut self) {
        self.process.take().unwrap().close();
        self.cut_power(Survivors::None);
    }

    /// Replaces files with a backup of them while the process is down.
    pub(super) fn set_back(&mut self, saved: &SavedFiles, files: &[DiskFile]) {
        self.kill();
        files.iter().for_each(|file| self.disk.restore(saved, *file));
        self.start();
    }

    /// Changes the image as a `mount` and an `umount` would.
    pub(super) fn mount_by_hand(&self) {
        self.disk.tamper(DiskFile::Image, 0, |block| block[MOUNT_COUNT_OFFSET] += 1);
        self.flip_a_bit(7);
    }

    pub(super) fn flip_a_bit(&self, block: usize) {
        self.disk.tamper(DiskFile::Image, block, |block| block[100] ^= 1);
    }

    pub(super) fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_frozen && !self.disk.is_down()
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.process.is_some() && !self.is_cut_off && !self.disk.is_down()
    }

    pub(super) fn replica(&mut self) -> &mut Replica {
        self.process.as_mut().expect("the process runs")
    }

    pub(super) fn status(&self) -> Status {
        self.process.as_ref().expect("the process runs").status()
    }

    /// The blocks of the image without its stamp.
    pub(super) fn image(&self) -> Vec<Arc<[u8]>> {
        let mut blocks = self.disk.blocks(DiskFile::Image);
        blocks.truncate((self.status().size / BLOCK) as usize);
        blocks
    }
}
