//! The packs on this node's disk, and those in memory that it offers to holders. Calls block.
//!
//! A damaged pack stays until a good copy replaces it: most of its chunks may still be intact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use longshore_core::Instant;
use longshore_model::sessions::JobId;
use longshore_storage::blobs::{BlobDigest, BlobLimits, BlobRefs, BlobReservation, BlobStore};
use longshore_storage::{Disk, MinFreeSpace};
use longshore_volumes::{PACK_BYTES_MAX, Pack, PackInfo};
use parking_lot::Mutex;

use super::calls::{ByteRange, Digest};
use super::failure::Failure;

/// Subfolder of the data folder.
const FOLDER: &str = "points";
/// A pack that was stored or asked for stays for at least this part of the grace period.
const SETTLE_PART: u32 = 60;

/// Time since the store was made.
pub(super) type StoreTime = Duration;

/// What a holder must keep, according to all groups.
pub(super) struct Needs {
    /// Before the first group was asked.
    pub(super) as_of: StoreTime,
    pub(super) packs: BTreeSet<Digest>,
    pub(super) jobs: BTreeSet<JobId>,
}

/// The packs that an unfinished job has stored here, or counts on.
#[derive(Default)]
struct JobPacks {
    last_asked: StoreTime,
    packs: BTreeSet<Digest>,
}

/// The result of the last check of a pack.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Intact { at: StoreTime },
    Damaged,
}

#[derive(Default)]
struct State {
    /// New packs in memory, which their holders are about to copy.
    offered: BTreeMap<Digest, Weak<Pack>>,
    of_jobs: BTreeMap<JobId, JobPacks>,
    /// Packs of points that clients are sending.
    arriving: Vec<Weak<Vec<Digest>>>,
    /// A pack's grace period counts from this time.
    last_needed: BTreeMap<Digest, StoreTime>,
    checked: BTreeMap<Digest, Check>,
}

impl State {
    /// The packs that unfinished data jobs and imports need. Forgets those that have ended.
    fn packs_in_progress(&mut self, needs: &Needs) -> Vec<Digest> {
        // A data job that has begun while the groups were asked for `needs` may be missing there.
        self.of_jobs.retain(|job, of_job| needs.jobs.contains(job) || of_job.last_asked >= needs.as_of);
        self.arriving.retain(|packs| packs.strong_count() > 0);

        let of_jobs = self.of_jobs.values().flat_map(|of_job| of_job.packs.iter().copied());
        let arriving = self.arriving.iter().filter_map(Weak::upgrade).flat_map(|packs| packs.to_vec());
        of_jobs.chain(arriving).collect()
    }
}

/// Stores, checks and deletes this node's packs. Its folder is made when the first pack arrives.
pub(super) struct PackStore {
    disk: Arc<dyn Disk>,
    limits: BlobLimits,
    since: Instant,
    blobs: OnceLock<Arc<BlobStore>>,
    opening: Mutex<()>,
    state: Mutex<State>,
}

/// Lends the bytes of an offered pack to replies.
struct SharedPack(Arc<Pack>);

impl AsRef<[u8]> for SharedPack {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl PackStore {
    pub(super) fn new(disk: Arc<dyn Disk>, floor: MinFreeSpace, grace: Duration) -> Self {
        let limits = BlobLimits {
            one_bytes: PACK_BYTES_MAX as u64,
            // Only the free space limits the total, so this is just a huge number.
            all_bytes: u64::MAX / 4,
            keep: grace,
            // How long a pack that was just stored or asked for is safe from deletion.
            settle: grace / SETTLE_PART,
            floor,
        };
        Self {
            disk,
            limits,
            since: Instant::now(),
            blobs: OnceLock::new(),
            opening: Mutex::default(),
            state: Mutex::default(),
        }
    }

    pub(super) fn now(&self) -> StoreTime {
        self.since.elapsed()
    }

    /// Opens the folder at the first call, and makes it if need be.
    fn blobs(&self) -> Result<&Arc<BlobStore>, Failure> {
        let _alone = self.opening.lock();
        if let Some(open) = self.blobs.get() {
            return Ok(open);
        }
        let opened = BlobStore::open(Arc::clone(&self.disk), FOLDER, self.limits, self.now())?;
        Ok(self.blobs.get_or_init(|| Arc::new(opened)))
    }

    /// Does not make the folder.
    pub(super) fn is_empty(&self) -> Result<bool, Failure> {
        let is_unused = self.blobs.get().is_none() && !self.disk.list("")?.iter().any(|name| name == FOLDER);
        Ok(is_unused || self.blobs()?.list().is_empty())
    }

    /// Bytes that further packs may take.
    pub(super) fn room(&self) -> Result<u64, Failure> {
        let space = self.disk.space()?;
        Ok(space.free_bytes.saturating_sub(self.limits.floor.of(space)))
    }

    /// Others can read the pack for as long as the result exists.
    pub(super) fn offer(&self, pack: Pack) -> Arc<Pack> {
        let pack = Arc::new(pack);
        let mut state = self.state.lock();
        state.offered.retain(|_, offered| offered.strong_count() > 0);
        state.offered.insert(pack.info.digest, Arc::downgrade(&pack));
        pack
    }

    /// Keeps these packs for as long as the result exists.
    pub(super) fn expect(&self, packs: Vec<Digest>) -> Arc<Vec<Digest>> {
        let packs = Arc::new(packs);
        self.state.lock().arriving.push(Arc::downgrade(&packs));
        packs
    }

    /// Reads ranges of a new pack that this node offers from memory, and joins them. Does not
    /// block. `None`: the pack is not offered, or a range is out of bounds.
    pub(super) fn read_offered(&self, pack: &Digest, ranges: &[ByteRange]) -> Option<Bytes> {
        let pack = self.state.lock().offered.get(pack)?.upgrade()?;
        let all = Bytes::from_owner(SharedPack(pack));
        let pieces = ranges.iter().map(|range| all.get(range.offset as usize..)?.get(..range.len as usize));
        match &pieces.collect::<Option<Vec<_>>>()?[..] {
            [one] => Some(all.slice_ref(one)),
            many => Some(many.concat().into()),
        }
    }

    /// Ranges of a stored pack, as they are on the disk. `None`: there is no such pack.
    pub(super) fn read(&self, pack: Digest, ranges: &[ByteRange]) -> Result<Option<Bytes>, Failure> {
        let Some(reader) = self.blobs()?.read(BlobDigest(pack), self.now())? else { return Ok(None) };
        let pieces = ranges.iter().map(|range| reader.piece(u64::from(range.offset), range.len as usize));
        let mut pieces = pieces.collect::<Result<Vec<_>, _>>()?;
        Ok(Some(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() }))
    }

    /// Stores a pack durably. Returns false if the bytes are not those of the pack.
    pub(super) fn put(&self, pack: PackInfo, pieces: &[Bytes]) -> Result<bool, Failure> {
        let room = BlobReservation { bytes: Some(pack.bytes.into()), spare_bytes: 0, is_claimed: true };
        let mut writer = self.blobs()?.begin(room)?;
        pieces.iter().try_for_each(|piece| writer.append(piece))?;
        let is_stored = writer.finish_uncached(BlobDigest(pack.digest), self.now())?.is_some();
        if is_stored {
            self.state.lock().checked.insert(pack.digest, Check::Intact { at: self.now() });
        }
        Ok(is_stored)
    }

    /// Returns those of `packs` that are not here, or are known to be damaged. With a data `job`,
    /// all of `packs` are kept until it has ended, also those that arrive later.
    pub(super) fn missing(
        &self,
        job: Option<JobId>,
        mut packs: Vec<PackInfo>,
    ) -> Result<Vec<PackInfo>, Failure> {
        if let Some(job) = job {
            let mut state = self.state.lock();
            let of_job = state.of_jobs.entry(job).or_default();
            of_job.last_asked = self.now();
            of_job.packs.extend(packs.iter().map(|pack| pack.digest));
        }
        let blobs = self.blobs()?;
        packs.retain(|pack| {
            // `claim` finds the pack, and also protects it from deletion for a short time.
            let is_here = matches!(blobs.claim(BlobDigest(pack.digest), self.now()), Ok(Some(_)));
            !is_here || self.state.lock().checked.get(&pack.digest) == Some(&Check::Damaged)
        });
        Ok(packs)
    }

    /// Whether a pack was found intact, or stored, at this moment or later.
    pub(super) fn is_checked(&self, pack: &Digest, since: StoreTime) -> bool {
        matches!(self.state.lock().checked.get(pack), Some(Check::Intact { at }) if *at >= since)
    }

    /// Reads a pack, and returns whether it is intact. One that cannot be read is not.
    pub(super) fn check(&self, pack: PackInfo) -> bool {
        let bytes = self.read(pack.digest, &[ByteRange::all_of(pack)]).ok().flatten();
        let is_intact = bytes.is_some_and(|bytes| blake3::hash(&bytes) == pack.digest);
        let mut state = self.state.lock();
        let result = if is_intact { Check::Intact { at: self.now() } } else { Check::Damaged };
        state.checked.insert(pack.digest, result);
        is_intact
    }

    /// Deletes the packs that nothing has needed for the grace period. Returns their number.
    /// Unneeded packs may go earlier, to make room.
    pub(super) fn collect(&self, needs: Needs) -> Result<usize, Failure> {
        let blobs = self.blobs()?;
        let now = self.now();
        let stored: BTreeSet<Digest> = blobs.list().into_iter().map(|blob| blob.digest.0).collect();

        let mut state = self.state.lock();
        let in_progress = state.packs_in_progress(&needs);
        let mut needed = needs.packs;
        needed.extend(in_progress);

        state.last_needed.retain(|_, at| now < *at + self.limits.keep);
        state.last_needed.extend(needed.iter().map(|pack| (*pack, now)));
        // Forgets the results of integrity checks for packs that are gone.
        state.checked.retain(|pack, _| stored.contains(pack));
        // The blob store never deletes `pinned` packs, and `wanted` ones only to make room.
        let wanted = state.last_needed.keys().copied().map(BlobDigest).collect();
        drop(state);

        let pinned = needed.into_iter().map(BlobDigest).collect();
        // Packs that were used after `as_of` stay too, since `needs` may be too old to list them.
        blobs.set_needs(BlobRefs { as_of: needs.as_of, pinned, wanted });
        Ok(blobs.sweep(now)?)
    }
}

#[cfg(test)]
mod tests {
    use longshore_storage::MemDisk;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn packs_go_after_the_grace_period_unless_a_point_or_a_job_needs_them() {
        let grace = Duration::from_hours(1);
        let store = PackStore::new(Arc::new(MemDisk::default()), MinFreeSpace::Bytes(0), grace);
        let [listed, of_job, unneeded] = [1, 2, 3].map(|byte| {
            let pack = Pack::of(vec![byte; 100]);
            assert!(!store.put(pack.info, &[vec![0; 100].into()]).unwrap());
            assert!(store.put(pack.info, &[pack.bytes.into()]).unwrap() && store.check(pack.info));
            pack.info
        });
        let job: JobId = "op-1-2-0".parse().unwrap();
        assert_eq!(store.missing(Some(job), vec![of_job]).unwrap(), []);
        let collect = async |packs: &[PackInfo], jobs: &[JobId], after| {
            tokio::time::advance(after).await;
            let (packs, jobs) =
                (packs.iter().map(|pack| pack.digest).collect(), jobs.iter().copied().collect());
            store.collect(Needs { as_of: store.now(), packs, jobs }).unwrap()
        };
        assert_eq!(collect(&[listed], &[job], grace / 2).await, 0);
        assert_eq!(collect(&[listed], &[job], grace).await, 1);
        assert_eq!(collect(&[], &[], grace / 2).await, 0, "they were needed a moment ago");
        assert_eq!(store.missing(None, vec![unneeded]).unwrap(), [unneeded]);
        assert_eq!(collect(&[], &[], grace).await, 2);
    }
}
