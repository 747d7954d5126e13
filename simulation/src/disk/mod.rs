//! The simulated disk of a host. It outlives the host's processes, and can lose power, fail, fill
//! up, slow down and rot.
//!
//! ```text
//! Node::run    -> Disk port -> file.rs: trace, faults -> MemDisk: knows what is durable
//! Ports::drive -> drive.rs: runs the log's committer in virtual time
//! checkers     <- durable.rs: reads what production recovery would find
//! ```
//!
//! Invariants: a call fails and changes nothing if its process is dead, or if its handle is older
//! than the last end of a process or power loss. The trace contains every executed call.
//!
//! Must never: decide what survives a fault without the random stream that it is given.

mod drive;
mod durable;
#[cfg(test)]
mod durable_tests;
mod file;
mod layers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use longshore_node::ports::OpenTables;
use longshore_storage::disk::DiskCall;
use longshore_storage::tables::{MemTables, Opened, Tables};
use longshore_storage::{Disk, MemDisk};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;

pub use self::drive::drive;
pub use self::durable::read_durable;
use crate::event;
use crate::plan::{HostId, Latency};
use crate::random::draw;

/// Where a node keeps the packs of recovery points.
const PACK_DIR: &str = "points";

/// Creates the tables of one process. They are lost with it, since a node can rebuild all its
/// tables.
pub fn tables_of_a_process() -> OpenTables {
    Arc::new(|| Ok((Arc::new(MemTables::new()) as Arc<dyn Tables>, Opened::Fresh)))
}

/// Folders of a node's log (`LogConfig::new`) and snapshots (`Node::run`).
const LOG_DIR: &str = "log";
const SNAPSHOT_DIR: &str = "snapshots";

/// Number of the latest writes to the log that never rot: the last batch and the writes around it.
/// Only later entries show whether that batch was acknowledged. So damage in it looks like a torn
/// write (docs/design/storage.md), and the product does not promise to detect it.
const SPARED_WRITES: usize = 8;

/// A read error hits one of this many reads. A recovery of two segments has reached the end of the
/// log within them.
const FAILING_READS: u32 = 16;

/// Delay after which a lying disk really syncs.
const LIE_MS: u64 = 500;
/// Time that a background sync waits for more writes.
const BACKGROUND_SYNC_MS: u64 = 100;

/// A bug in the disk or in the driver of the log. See [`crate::mutants`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskMutant {
    /// Syncs of the log return at once, but the data becomes durable half a second later.
    AcknowledgeBeforeSync,
    /// Syncs of folders do nothing.
    SkipDirectorySync,
    /// The log reports a batch as durable when it is written. The sync follows in the background,
    /// within 0.1 s on a fast disk.
    CallBackEarly,
}

/// The disk of a host. Clones refer to the same disk. Used by one process at a time.
#[derive(Clone)]
pub struct HostDisk {
    shared: Arc<Shared>,
}

struct Shared {
    host: HostId,
    state: Mutex<State>,
}

struct State {
    disk: MemDisk,
    /// Increased by every end of a process and power loss. Handles from earlier generations fail.
    generation: u64,
    is_full: bool,
    sync: Latency,
    /// For latencies only. Power losses and rot use the random stream of the faults.
    random: SmallRng,
    /// Counts reads of the log and of snapshots. The last one fails.
    reads_until_failure: Option<u32>,
    cut: Option<PowerCut>,
    /// Power was lost during a call. All calls fail until [`HostDisk::power_loss`].
    has_lost_power: bool,
    mutant: Option<DiskMutant>,
    latest_log_writes: VecDeque<(String, Range<u64>)>,
    counts: BTreeMap<&'static str, u64>,
}

/// A power loss that is scheduled for a later call.
struct PowerCut {
    calls_left: u64,
    lost: Box<dyn FnOnce() + Send>,
}

impl fmt::Debug for HostDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HostDisk({})", self.shared.host)
    }
}

/// Returns the first nonzero byte of a part of a file, searching from `from` and wrapping around.
fn next_written(disk: &MemDisk, path: &str, part: &Range<u64>, from: u64) -> u64 {
    let mut bytes = vec![0; (part.end - part.start) as usize];
    let image = disk.durable_image();
    let read = image.open(path, false).and_then(|file| file.read_at(&mut bytes, part.start));
    read.expect("durable bytes can be read");
    let mut around = (from..part.end).chain(part.start..from);
    around.find(|at| bytes[(at - part.start) as usize] != 0).unwrap_or(from)
}

fn is_in(dir: &str, path: &str) -> bool {
    path.strip_prefix(dir).is_some_and(|rest| rest.starts_with('/'))
}

impl HostDisk {
    /// Creates an empty disk with this sync latency. `random` is the disk's own random stream for
    /// latencies.
    pub fn new(host: HostId, sync: Latency, random: SmallRng) -> Self {
        let state = State {
            disk: MemDisk::new(),
            generation: 0,
            is_full: false,
            sync,
            random,
            reads_until_failure: None,
            cut: None,
            has_lost_power: false,
            mutant: None,
            latest_log_writes: VecDeque::new(),
            counts: BTreeMap::new(),
        };
        Self { shared: Arc::new(Shared { host, state: Mutex::new(state) }) }
    }

    /// Makes the next sync of a file fail, once.
    pub fn fail_next_sync(&self) {
        self.fault("fail_next_sync").disk.fail_nth(DiskCall::Sync, 1);
    }

    /// Makes one of the next reads of the log or of a snapshot fail, once. The read is random, so
    /// that faults do not only hit the first read of a recovery.
    pub fn fail_next_read(&self) {
        let mut state = self.fault("fail_next_read");
        state.reads_until_failure = Some(state.random.random_range(1..=FAILING_READS));
    }

    /// Fills the disk, so that no file can grow, or frees its space again.
    pub fn set_full(&self, is_full: bool) {
        let mut state = self.fault(if is_full { "full" } else { "room" });
        state.is_full = is_full;
        state.disk.set_capacity(is_full.then_some(0));
    }

    /// Changes the duration of a sync.
    pub fn set_sync_latency(&self, sync: Latency) {
        self.fault("sync_latency").sync = sync;
    }

    /// Ends all faults: there is space, a sync takes `sync` again, and pending faults are dropped.
    /// Lost and rotten data stays as it is.
    pub fn heal(&self, sync: Latency) {
        let mut state = self.fault("heal");
        state.disk.clear_faults();
        state.disk.set_capacity(None);
        state.is_full = false;
        state.sync = sync;
        state.reads_until_failure = None;
        state.cut = None;
    }

    pub fn set_mutant(&self, mutant: Option<DiskMutant>) {
        self.shared.state.lock().mutant = mutant;
    }

    /// The host's process has ended. Its unsynced writes survive, but its handles fail from now on.
    /// Drops a scheduled power loss, which must not hit the next process.
    pub fn process_died(&self) {
        let mut state = self.fault("process_died");
        state.generation += 1;
        state.cut = None;
    }

    /// The host loses power. Each unsynced write is kept, lost or torn, and of the unsynced names
    /// of each folder a prefix is kept. After [`lose_power_at_call`](Self::lose_power_at_call) this
    /// decides what survives, and makes the disk work again.
    pub fn power_loss(&self, random: &mut SmallRng) {
        let mut state = self.fault("power_loss");
        state.disk.crash(&mut |bound| random.random_range(0..bound));
        state.generation += 1;
        state.has_lost_power = false;
        state.cut = None;
    }

    /// Cuts the power during the `nth` call from now on (1 is the next one). That call and all
    /// later ones fail. The failing call runs `lost`, which must ensure that the process is killed
    /// and [`power_loss`](Self::power_loss) is called; it may do both itself.
    pub fn lose_power_at_call(&self, nth: u64, lost: impl FnOnce() + Send + 'static) {
        assert!(nth > 0, "calls are counted from 1");
        self.fault("lose_power_at_call").cut = Some(PowerCut { calls_left: nth, lost: Box::new(lost) });
    }

    /// Wipes the disk. Existing handles fail from now on. A full disk stays full, and a slow one
    /// slow.
    pub fn wipe(&self) {
        let mut state = self.fault("wipe");
        state.disk = MemDisk::new();
        state.disk.set_capacity(state.is_full.then_some(0));
        state.generation += 1;
        state.has_lost_power = false;
        state.cut = None;
        state.latest_log_writes.clear();
    }

    /// Returns the durable data, like a snapshot of a running machine's disk.
    pub fn image(&self) -> MemDisk {
        self.shared.state.lock().disk.durable_image()
    }

    /// Replaces all data on the disk.
    pub fn restore(&self, image: &MemDisk) {
        self.wipe();
        let mut state = self.fault("restore");
        state.disk = image.durable_image();
        state.disk.set_capacity(state.is_full.then_some(0));
    }

    /// Deletes the log and the snapshots but keeps everything else, including the identity. This is
    /// what a person does who "cleans up" a node's data and restarts it. Only the mutant
    /// `reuse-replica-id` uses it, since Longshore need not survive it.
    pub fn lose_log_and_snapshots(&self) {
        let mut state = self.fault("lose_log_and_snapshots");
        for dir in [LOG_DIR, SNAPSHOT_DIR] {
            for name in state.disk.list(dir).unwrap_or_default() {
                state.disk.remove(&format!("{dir}/{name}")).expect("listed files can be removed");
            }
            // The folder may not exist.
            let _ = state.disk.sync_dir(dir);
        }
        state.generation += 1;
        state.latest_log_writes.clear();
    }

    /// Flips a bit in a random pack of recovery points, or in each of them.
    pub fn rot_packs(&self, all: bool, random: &mut SmallRng) {
        let state = self.fault("rot of packs");
        let paths = state
            .disk
            .list(PACK_DIR)
            .unwrap_or_default()
            .into_iter()
            .map(|name| format!("{PACK_DIR}/{name}"));
        let first_part = |path: String| Some((state.disk.written_parts(&path).ok()?.first()?.clone(), path));
        let mut packs: Vec<_> = paths.filter_map(first_part).collect();
        if !all && !packs.is_empty() {
            packs = vec![packs.swap_remove(random.random_range(0..packs.len()))];
        }
        for (part, path) in packs {
            state.disk.flip_bit(&path, random.random_range(part), 0).expect("durable bytes exist");
        }
    }

    /// The names and sizes of the packs.
    pub fn packs(&self) -> Vec<(String, usize)> {
        let state = self.shared.state.lock();
        let size = |name: &str| state.disk.open(&format!("{PACK_DIR}/{name}"), false).ok()?.len().ok();
        let names = state.disk.list(PACK_DIR).unwrap_or_default().into_iter();
        names.filter_map(|name| size(&name).map(|size| (name, size as usize))).collect()
    }

    /// The names of the files in a folder.
    pub fn names_in(&self, folder: &str) -> Vec<String> {
        self.shared.state.lock().disk.list(folder).unwrap_or_default()
    }

    /// Flips a random bit in the durable data of the log or of a snapshot. Returns `false` if there
    /// is no such data.
    pub fn rot(&self, random: &mut SmallRng) -> bool {
        let mut state = self.fault("rot");
        let mut parts = Vec::new();
        for dir in [LOG_DIR, SNAPSHOT_DIR] {
            for name in state.disk.list(dir).unwrap_or_default() {
                let path = format!("{dir}/{name}");
                let written = state.disk.written_parts(&path).unwrap_or_default();
                let is_spared = |part: &Range<u64>| {
                    let overlaps = |range: &Range<u64>| part.start < range.end && range.start < part.end;
                    state.latest_log_writes.iter().any(|(latest, range)| *latest == path && overlaps(range))
                };
                let at_stake = written.into_iter().filter(|part| !is_spared(part));
                parts.extend(at_stake.map(|part| (path.clone(), part)));
            }
        }
        if parts.is_empty() {
            return false;
        }
        let (path, part) = parts.swap_remove(random.random_range(0..parts.len()));
        let (mut offset, bit) = (random.random_range(part.clone()), random.random_range(0..8u8));
        // Usually hit written data. Most of a block is padding after a small batch, where rot has
        // no effect.
        if random.random_range(0..8) > 0 {
            offset = next_written(&state.disk, &path, &part, offset);
        }
        state.disk.flip_bit(&path, offset, bit).expect("durable bytes exist");
        *state.counts.entry("rotten").or_default() += 1;
        event!("disk h{} rot {path} {offset}.{bit}", self.shared.host);
        true
    }

    /// Number of file syncs so far.
    pub fn syncs(&self) -> u64 {
        self.shared.state.lock().counts.get("sync").copied().unwrap_or(0)
    }

    /// Number of calls by kind, and of failed calls.
    pub fn stats(&self) -> BTreeMap<String, u64> {
        let state = self.shared.state.lock();
        state.counts.iter().map(|(what, count)| ((*what).to_owned(), *count)).collect()
    }

    /// The data that certainly survives a power loss.
    pub fn durable_image(&self) -> MemDisk {
        self.shared.state.lock().disk.durable_image()
    }

    fn fault(&self, what: &str) -> parking_lot::MutexGuard<'_, State> {
        event!("disk h{} fault {what}", self.shared.host);
        self.shared.state.lock()
    }

    /// Draws the duration of the next sync.
    fn sync_pause(&self) -> Duration {
        let mut state = self.shared.state.lock();
        let sync = state.sync;
        draw(&mut state.random, &sync)
    }

    /// Whether this read must fail.
    fn read_fails(&self, path: &str) -> bool {
        let mut state = self.shared.state.lock();
        let counts = [LOG_DIR, SNAPSHOT_DIR].iter().any(|dir| is_in(dir, path));
        let Some(left) = state.reads_until_failure.as_mut().filter(|_| counts) else { return false };
        *left -= 1;
        let strikes = *left == 0;
        if strikes {
            state.reads_until_failure = None;
        }
        strikes
    }

    fn mutant(&self) -> Option<DiskMutant> {
        self.shared.state.lock().mutant
    }
}
