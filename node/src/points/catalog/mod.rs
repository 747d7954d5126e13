//! This node's copies of the records of applications, in `catalog/` in the data folder. With them,
//! its disk is enough to list and restore the points that it holds.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`publisher`] | the leader of a group | sends the copies to the nodes that need them |
//! | [`revival`] | every node | offers them to their groups after a recovery |
//! | [`supplies`] | the holders of a point | fetches the images and files that it needs |
//!
//! Must never: replace or remove a copy from before a recovery until its group has been offered it.

mod publisher;
mod revival;
mod supplies;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId};
use longshore_model::operations::SessionId;
use longshore_model::partition::CatalogEntry;
use longshore_model::sessions::{Point, PointId, Session, SessionInfo};
use longshore_storage::Disk;
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, OnceCell};

pub(crate) use self::publisher::CatalogPublisher;
use super::calls::Digest;
use super::failure::Failure;
use super::{Duty, Points};
use crate::core::stored::{Stored, file_of};

const CATALOG: Stored = Stored { dir: "catalog", magic: b"LSC1", bytes_max: 32 << 20 };

/// How long the report of a point may take.
const PENDING_MS_MAX: u64 = 600_000;

/// The model's [`CatalogEntry::age`], which orders the states of a group. It ends in the log time.
type GroupAge = (u64, LogTime);

/// A change of a node's copies.
#[expect(clippy::large_enum_variant, reason = "a call has it in a box")]
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum CatalogNews {
    /// From the leader of the application's group.
    Entry(CatalogEntry),
    /// From that leader too: of this group, the node needs only the copies with these names.
    Only { group: GroupId, age: GroupAge, names: BTreeSet<SessionId> },
    /// From the session's home, before it reports the point. The host may die right after that.
    Point { session: Session, point: Point },
}

/// This node's copy of one application's records. Each is a file.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct CatalogCopy {
    /// The node that has written it. A user may copy it to another one, together with the packs.
    pub(super) node: NodeId,
    /// The number of recoveries that the fleet had had when its group last knew of it.
    pub(super) generation: u64,
    pub(super) entry: CatalogEntry,
    /// A complete point that `entry` does not have yet.
    pub(super) pending: Option<Point>,
    /// The archives of files that the containers of each point mount.
    pub(super) archives: BTreeMap<PointId, BTreeSet<Digest>>,
}

/// The copies in memory, and their files.
pub(super) struct Catalog {
    disk: Arc<dyn Disk>,
    copies: Mutex<BTreeMap<SessionId, Arc<CatalogCopy>>>,
    /// Set once the files are read. Held while one is changed.
    changing: OnceCell<tokio::sync::Mutex<()>>,
}

impl Catalog {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, copies: Mutex::default(), changing: OnceCell::new() }
    }

    /// Waits for the right to change copies. The first call reads the files.
    async fn turn(&self) -> MutexGuard<'_, ()> {
        let read_files = async || {
            let files = CATALOG.read_all::<CatalogCopy>(&self.disk).await;
            let by_name =
                files.into_iter().map(|(_, copy)| (copy.entry.session.name.clone(), Arc::new(copy)));
            *self.copies.lock() = by_name.collect();
            tokio::sync::Mutex::default()
        };
        self.changing.get_or_init(read_files).await.lock().await
    }

    /// Waits until the files are read, and until a change that is under way is complete.
    async fn until_settled(&self) {
        drop(self.turn().await);
    }

    fn get(&self, name: &SessionId) -> Option<Arc<CatalogCopy>> {
        self.copies.lock().get(name).cloned()
    }

    fn all(&self) -> Vec<Arc<CatalogCopy>> {
        self.copies.lock().values().cloned().collect()
    }

    /// Stores a copy durably, or with `None` removes it. The caller must have the
    /// [turn](Self::turn).
    async fn set(&self, name: &SessionId, copy: Option<CatalogCopy>) -> Result<(), Failure> {
        let copy = copy.map(Arc::new);
        if copy != self.get(name) {
            CATALOG.write(&self.disk, file_of(name.as_str()), copy.clone()).await?;
            let mut copies = self.copies.lock();
            copies.remove(name);
            copies.extend(copy.map(|copy| (name.clone(), copy)));
        }
        Ok(())
    }
}

impl CatalogCopy {
    /// Its entry, with the pending point added to the session's points.
    fn whole(&self) -> CatalogEntry {
        let mut entry = self.entry.clone();
        if let Some(pending) = &self.pending {
            // Version 0 would mean that there is only a project, and no session.
            entry.session.version = entry.session.version.max(1);
            entry.session.points.push(pending.clone());
        }
        entry
    }

    /// This copy with a newer entry. The pending point stays until the entry has caught up with it.
    fn with(&self, entry: CatalogEntry) -> Self {
        let is_newer = |point: &Point| entry.session.points.iter().all(|known| known.id < point.id);
        let pending = self.pending.clone().filter(is_newer);
        let mut archives = self.archives.clone();
        archives.retain(|id, _| entry.session.point(*id).is_some());
        Self { entry, pending, archives, ..*self }
    }

    fn new(node: NodeId, generation: u64, entry: CatalogEntry) -> Self {
        Self { node, generation, entry, pending: None, archives: BTreeMap::new() }
    }
}

impl Points {
    /// The number of recoveries, as far as this node knows.
    pub(super) fn generation(&self) -> u64 {
        self.core.group.with_state(|state| state.recovery.generation)
    }

    /// Applies a change from another node, or from this one, to this node's copies of applications'
    /// records. `generation` is the number of the fleet's recoveries that the sender knows of.
    pub(super) async fn take_news(
        self: &Arc<Self>,
        generation: u64,
        news: CatalogNews,
    ) -> Result<(), Failure> {
        let _turn = self.catalog.turn().await;
        // A group that has lost its log must not overwrite the copies that can restore it. So
        // copies from before a recovery must first be offered to their groups.
        if generation != self.generation() || self.has_unoffered_copies(generation) {
            return Err(Failure::transient("a recovery is under way"));
        }

        match news {
            CatalogNews::Entry(entry) => {
                let name = entry.session.name.clone();
                let copy = match self.catalog.get(&name) {
                    // A higher `age` is a later state of the group, so this news is stale.
                    Some(known) if known.entry.age > entry.age => return Ok(()),
                    Some(known) => known.with(entry),
                    None => CatalogCopy::new(self.core.me, generation, entry),
                };
                self.catalog.set(&name, Some(copy)).await?;
                // Fetch the images and files of the newest point in the background.
                self.look(name, Duty::Supply);
                Ok(())
            }
            CatalogNews::Only { group, age, names } => self.remove_copies_except(&names, group, age).await,
            CatalogNews::Point { session, point } => {
                let name = session.name.clone();
                let copy = match self.catalog.get(&name) {
                    Some(known) => CatalogCopy::clone(&known),
                    None => {
                        // With the lowest age, any entry from the leader replaces this one.
                        let lowest_age = (0, LogTime(0));
                        let entry = CatalogEntry::of_session(session, lowest_age);
                        CatalogCopy::new(self.core.me, generation, entry)
                    }
                };
                self.catalog.set(&name, Some(CatalogCopy { pending: Some(point), ..copy })).await
            }
        }
    }

    /// Removes this node's copies of a group's applications, except those in `names`. The leader
    /// made that list at `age`, a position in the group's history, so later copies stay too.
    async fn remove_copies_except(
        &self,
        names: &BTreeSet<SessionId>,
        group: GroupId,
        age: GroupAge,
    ) -> Result<(), Failure> {
        let groups = self.router.groups()?;
        let (_, listed_at) = age;
        for copy in self.catalog.all() {
            let name = &copy.entry.session.name;
            let is_unlisted = groups.group_of(name.partition()) == group && !names.contains(name);
            let is_newer_than_list = copy.entry.age > age;
            // The leader does not know yet that this node holds a pending point.
            let is_awaited =
                copy.pending.as_ref().is_some_and(|pending| listed_at.0 < pending.taken.0 + PENDING_MS_MAX);
            if is_unlisted && !is_newer_than_list && !is_awaited {
                self.catalog.set(name, None).await?;
            }
        }
        Ok(())
    }

    /// The applications of the groups for which `is_meant` holds, as this node last knew them.
    pub(crate) fn catalogued(&self, is_meant: impl Fn(GroupId) -> bool) -> Vec<CatalogEntry> {
        let Ok(groups) = self.router.groups() else { return Vec::new() };
        let all = self.catalog.all();
        let meant = all.iter().filter(|copy| is_meant(groups.group_of(copy.entry.session.name.partition())));
        meant.map(|copy| copy.whole()).collect()
    }

    /// A session as this node last knew it.
    pub(crate) fn last_known(&self, name: &SessionId) -> Option<SessionInfo> {
        Some(self.catalog.get(name)?.whole().into_session(longshore_core::Runtime::unix_time_ms()))
    }
}
