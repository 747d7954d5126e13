//! What a copy keeps outside its process: two files, and the shared memory.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use longshore_mirror::{CopyId, Disk, DiskFile, Doubt, MemoryDisk, OpenError, Replica, Status, memory_words};

use super::blocks::Decoder;
use super::tampering::{Backup, Damage};
use super::{IMAGE_CHUNKS_MAX, TUNING};
use crate::observation::mirror::CopyState;

/// What the disk has noticed during calls of the replica.
#[derive(Default)]
struct Incidents {
    has_failed: Cell<bool>,
    /// The shared memory at the moment at which the disk went down.
    last_memory: RefCell<Option<Vec<u64>>>,
}

/// A disk that goes down stands for a process that ends in the middle of a call. The call runs on,
/// so the shared memory is saved at that moment.
struct WatchedDisk {
    disk: MemoryDisk,
    memory: Rc<[AtomicU64]>,
    incidents: Rc<Incidents>,
}

impl WatchedDisk {
    fn watch(&mut self, call: impl FnOnce(&mut MemoryDisk) -> io::Result<()>) -> io::Result<()> {
        let result = call(&mut self.disk);
        if self.disk.is_down() {
            let words = || self.memory.iter().map(|word| word.load(Relaxed)).collect();
            self.incidents.last_memory.borrow_mut().get_or_insert_with(words);
        } else if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Other) {
            self.incidents.has_failed.set(true);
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

/// The files and the shared memory of one copy.
pub(super) struct Storage {
    pub(super) copy: CopyId,
    pub(super) disk: MemoryDisk,
    pub(super) damage: Option<Damage>,
    pub(super) backup: Option<Backup>,
    /// One of its two headers may be damaged. Opening the copy mends that.
    pub(super) has_rotten_header: bool,
    memory: Rc<[AtomicU64]>,
    incidents: Rc<Incidents>,
    cached: Decoder,
    durable: Decoder,
}

impl Storage {
    pub(super) fn new(copy: CopyId) -> Self {
        Self {
            copy,
            disk: MemoryDisk::default(),
            damage: None,
            backup: None,
            has_rotten_header: false,
            memory: (0..memory_words(IMAGE_CHUNKS_MAX)).map(|_| AtomicU64::new(0)).collect(),
            incidents: Rc::default(),
            cached: Decoder::default(),
            durable: Decoder::default(),
        }
    }

    pub(super) fn open(&mut self, now_ms: u64) -> Result<Replica, OpenError> {
        let disk = WatchedDisk {
            disk: self.disk.clone(),
            memory: Rc::clone(&self.memory),
            incidents: Rc::clone(&self.incidents),
        };
        let replica = Replica::open(Box::new(disk), Box::new(Rc::clone(&self.memory)), TUNING, now_ms)?;
        self.has_rotten_header = false;
        Ok(replica)
    }

    /// Whether a call of the disk has failed since the last question.
    pub(super) fn take_failure(&self) -> bool {
        self.incidents.has_failed.take()
    }

    /// Undoes what a process has done to the shared memory after its end.
    pub(super) fn note_end_of_process(&self) {
        let words = self.incidents.last_memory.take().unwrap_or_default();
        self.memory.iter().zip(words).for_each(|(word, value)| word.store(value, Relaxed));
        self.disk.revive();
    }

    pub(super) fn lose_power(&self, survives: impl FnMut() -> bool) {
        self.memory.iter().for_each(|word| word.store(0, Relaxed));
        self.disk.lose_power(survives);
    }

    pub(super) fn state(&mut self, status: Option<Status>) -> CopyState {
        let size = status.map(|status| status.size);
        CopyState {
            copy: self.copy,
            status,
            cached: self.cached.decode(self.disk.blocks(DiskFile::Image), size),
            durable: self.durable.decode(self.disk.durable_blocks(DiskFile::Image), size),
        }
    }
}
