//! One copy of an image, and the processes that serve it.
//!
//! The file system is one block with all folders, so no crash can tear it. The other blocks only
//! make a catch-up take time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use longshore_mirror::{
    BLOCK_BYTES, DiskFile, FlushTicket, MemoryDisk, Replica, TICK_MS, Tuning, memory_words,
};
use longshore_node::ports::VERSION;
use longshore_node::ports::mirrors::*;
use longshore_volumes::{MemoryVolume, VolumeFiles};

use crate::runtime::global_ns;

const TUNING: Tuning = Tuning { chunk_bytes: BLOCK_BYTES, queue_bytes: 16 * BLOCK_BYTES, ..Tuning::DEFAULT };
const BLOCKS: u64 = 48;
/// The first block has ext4's count of mounts, and the last one the folders.
const FOLDERS_BLOCK: u64 = BLOCKS - 1;
/// How long a mount takes, and the time between two syncs.
const MOUNT_TICKS: u64 = 300 / TICK_MS;
const SYNC_TICKS: u64 = 1_000 / TICK_MS;
/// How long an ending server waits for the mirror.
const SETTLE_TICKS: u64 = 3_000 / TICK_MS;

/// The contents of each file in each folder.
pub(super) type Folders = BTreeMap<String, BTreeMap<String, Vec<u8>>>;

/// The files of a copy.
pub(super) struct ImageCopy {
    pub(super) image: u64,
    pub(super) disk: MemoryDisk,
    /// The size that the node sees.
    pub(super) size: u64,
    pub(super) is_deleted: bool,
    /// Somebody has deleted it or has mounted it by hand, and no catch-up has mended that.
    pub(super) is_harmed: bool,
    pub(super) is_home: bool,
    pub(super) keeper: Option<Keeper>,
}

/// The processes of a copy.
pub(super) struct Keeper {
    /// Unique in the run. A keeper mounts once, so this also names the mount.
    pub(super) number: u64,
    pub(super) replica: Replica,
    /// The mounted folders, with their unsynced writes.
    pub(super) folders: BTreeMap<String, MemoryVolume>,
    pub(super) view: Option<View>,
    mount: Mount,
    wants_mount: bool,
    /// The tick by which it ends.
    stops_at: Option<u64>,
    ticks: u64,
    mounts_at: u64,
    written: Folders,
    commits: u64,
}

/// Frozen copies of the mounted folders. It is mounted at once.
pub(super) struct View {
    id: u64,
    pub(super) folders: BTreeMap<String, MemoryVolume>,
}

pub(super) fn new_folder() -> MemoryVolume {
    MemoryVolume::new(Arc::new(|| global_ns().into()))
}

/// A block of zeros has no folders.
fn decode(block: &[u8]) -> Folders {
    serde_json::from_slice(block).unwrap_or_default()
}

fn offset_of(block: u64) -> u64 {
    block * BLOCK_BYTES as u64
}

impl ImageCopy {
    pub(super) fn new(copy: CopyId, record: Record, size: u64) -> Self {
        let disk = MemoryDisk::default();
        Replica::create(Box::new(disk.clone()), copy, record, offset_of(BLOCKS), TUNING)
            .expect("the disk has no faults");
        let is_home = record.home.copy == copy;
        Self { image: record.image, disk, size, is_deleted: false, is_harmed: false, is_home, keeper: None }
    }

    pub(super) fn start(&mut self, number: u64, unix_ms: u64) {
        let memory: Vec<AtomicU64> = (0..memory_words(BLOCKS)).map(|_| AtomicU64::new(0)).collect();
        let replica = Replica::open(Box::new(self.disk.clone()), Box::new(memory), TUNING, unix_ms);
        self.keeper = Some(Keeper {
            number,
            replica: replica.expect("nothing damages a header"),
            folders: BTreeMap::new(),
            view: None,
            mount: Mount::Unmounted,
            wants_mount: false,
            stops_at: None,
            ticks: 0,
            mounts_at: 0,
            written: Folders::new(),
            commits: 0,
        });
    }

    /// What a mount would find.
    pub(super) fn stored_folders(&self) -> Folders {
        decode(&self.disk.blocks(DiskFile::Image)[FOLDERS_BLOCK as usize])
    }

    /// Does all steps that are due. A short catch-up begins and ends within them.
    pub(super) fn work(&mut self) {
        let Some(keeper) = &mut self.keeper else { return };
        while keeper.replica.work() {
            self.is_harmed &= self.is_deleted || keeper.replica.status().contents != Contents::Incomplete;
        }
    }

    /// Returns a flaw if the copy has just become the home, and has one.
    pub(super) fn tick(&mut self, unix_ms: u64) -> Option<String> {
        let keeper = self.keeper.as_mut()?;
        keeper.tick(unix_ms);
        let status = keeper.replica.status();
        if keeper.has_ended() {
            self.keeper.take()?.replica.close();
        }

        let was_home = std::mem::replace(&mut self.is_home, status.role == Role::Home);
        let is_flawed = self.is_harmed || status.doubt.is_some() || status.contents != Contents::Whole;
        (self.is_home && !was_home && is_flawed).then(|| format!("{:?}, {:?}", status.contents, status.doubt))
    }

    /// `None`: no process answers.
    pub(super) fn obey(&mut self, order: Order, has_room: bool) -> Option<Answer> {
        let keeper = self.keeper.as_mut()?;
        let outcome = match order {
            Order::Grow { .. } if keeper.replica.status().role != Role::Home => {
                Err("it is not the home".into())
            }
            Order::Grow { size } if size > self.size && !has_room => Err("the disk is full".into()),
            Order::Grow { size } => {
                self.size = self.size.max(size);
                Ok(())
            }
            _ => keeper.obey(order),
        };
        keeper.cut_off_if_stale();

        let report = Report {
            release: VERSION.to_owned(),
            process: keeper.number as u32,
            status: Status { size: self.size, ..keeper.replica.status() },
            mount: keeper.mount.clone(),
            view: keeper.view.as_ref().map(|view| ViewState { id: view.id, is_mounted: true }),
            wants_mount: keeper.wants_mount,
            wants_stop: keeper.stops_at.is_some(),
            flushes: keeper.commits,
            is_io_flusher: true,
            is_memory_locked: true,
        };
        Some(Answer { refusal: outcome.err(), report })
    }
}

impl Keeper {
    pub(super) fn is_mounted(&self) -> bool {
        matches!(self.mount, Mount::Mounted { .. }) && self.stops_at.is_none()
    }

    fn obey(&mut self, order: Order) -> Result<(), String> {
        match order {
            Order::Look | Order::Restart | Order::NoteFormatted | Order::Grow { .. } => {}
            Order::TakeView { .. } if !self.is_mounted() => return Err("it is not mounted".into()),
            Order::TakeView { id } => {
                let folders = self.folders.iter().map(|(name, files)| (name.clone(), files.snapshot()));
                self.view = Some(View { id, folders: folders.collect() });
            }
            Order::KeepView { id } | Order::NoteViewMounted { id } => {
                self.view.as_ref().filter(|view| view.id == id).ok_or("the view has ended")?;
            }
            Order::EndView { id } => drop(self.view.take_if(|view| view.id == id)),
            Order::Observe(record) => self.replica.observe(record),
            Order::Mount => self.wants_mount = true,
            Order::Seal { version } => drop(self.replica.seal(version).map_err(|why| why.to_string())?),
            Order::Trust => self.replica.trust().map_err(|why| why.to_string())?,
            Order::DiscardOwnWrites => self.replica.discard_own_writes().map_err(|why| why.to_string())?,
            Order::Check => self.replica.begin_check(),
            Order::Stop => {
                self.commit();
                self.stops_at.get_or_insert(self.ticks + SETTLE_TICKS);
            }
        }
        Ok(())
    }

    fn has_ended(&mut self) -> bool {
        self.stops_at.is_some_and(|at| self.replica.settle() || self.ticks >= at)
    }

    fn cut_off_if_stale(&mut self) {
        let status = self.replica.status();
        let is_stale = status.role != Role::Home || status.doubt.is_some();
        if is_stale && matches!(self.mount, Mount::Mounting | Mount::Mounted { .. }) {
            self.mount = Mount::Failed { why: "the copy is no usable home".to_owned() };
        }
    }

    fn tick(&mut self, unix_ms: u64) {
        self.ticks += 1;
        self.replica.tick(unix_ms);
        self.cut_off_if_stale();
        match self.mount {
            _ if self.stops_at.is_some() => {}
            Mount::Unmounted if self.wants_mount && self.replica.status().may_mount => {
                self.mount = Mount::Mounting;
                self.mounts_at = self.ticks + MOUNT_TICKS;
            }
            Mount::Mounting if self.ticks >= self.mounts_at => {
                self.mount = match self.read_or_format() {
                    Ok(()) => Mount::Mounted { cannot_grow: None },
                    Err(error) => Mount::Failed { why: error.to_string() },
                };
            }
            Mount::Mounted { .. } if self.ticks.is_multiple_of(SYNC_TICKS) => drop(self.commit()),
            _ => {}
        }
    }

    fn read_or_format(&mut self) -> Result<(), longshore_mirror::DeviceError> {
        let mut block = [1; BLOCK_BYTES];
        if self.replica.status().contents == Contents::Blank {
            (1..FOLDERS_BLOCK).try_for_each(|filler| self.replica.write(offset_of(filler), &block))?;
            self.replica.note_formatted()?;
        }

        self.replica.read(offset_of(FOLDERS_BLOCK), &mut block)?;
        self.written = decode(&block);
        for (name, files) in &self.written {
            let folder = new_folder();
            files.iter().for_each(|(path, bytes)| folder.put(path, bytes.clone()));
            self.folders.insert(name.clone(), folder);
        }
        Ok(())
    }

    /// Writes the folders to the image, and begins a flush. `None`: the file system has failed.
    pub(super) fn commit(&mut self) -> Option<FlushTicket> {
        self.is_mounted().then_some(())?;
        let files_of = |folder: &MemoryVolume| {
            let paths = folder.list().ok()?.into_iter().filter_map(|(path, _)| String::from_utf8(path).ok());
            let file = |path: String| folder.get(&path).map(|bytes| (path, bytes.to_vec()));
            Some(paths.filter(|path| !path.is_empty()).filter_map(file).collect())
        };
        let folders = self.folders.iter().map(|(name, folder)| Some((name.clone(), files_of(folder)?)));
        let folders: Folders = folders.collect::<Option<_>>()?;

        if folders != self.written {
            let json = serde_json::to_vec(&folders).expect("all keys are texts");
            let mut block = [b' '; BLOCK_BYTES];
            block[..json.len()].copy_from_slice(&json);
            self.commits += 1;
            self.replica.write(offset_of(1 + self.commits % (FOLDERS_BLOCK - 1)), &block).ok()?;
            self.replica.write(offset_of(FOLDERS_BLOCK), &block).ok()?;
            self.written = folders;
        }
        self.replica.flush().ok()
    }
}
