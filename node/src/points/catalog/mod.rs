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

/// A change of a node's copies.
#[expect(clippy::large_enum_variant, reason = "a call has it in a box")]
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum CatalogNews {
    /// From the leader of the application's group.
    Entry(CatalogEntry),
    /// From the same: the node needs no other copies of this group, as of this age.
    Only { group: GroupId, age: (u64, LogTime), names: BTreeSet<SessionId> },
    /// From the session's home, before it reports the point. The host may die right after that.
    Point { session: Session, point: Point },
}

/// One file.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Copy {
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

/// See the module's docs.
pub(super) struct Catalog {
    disk: Arc<dyn Disk>,
    copies: Mutex<BTreeMap<SessionId, Arc<Copy>>>,
    /// Set once the files are read. Held while one is changed.
    changing: OnceCell<tokio::sync::Mutex<()>>,
}

impl Catalog {
    pub(super) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, copies: Mutex::default(), changing: OnceCell::new() }
    }

    async fn turn(&self) -> MutexGuard<'_, ()> {
        let read = async || {
            let all = CATALOG.read_all::<Copy>(&self.disk).await.into_iter();
            *self.copies.lock() = all.map(|(_, it)| (it.entry.session.name.clone(), Arc::new(it))).collect();
            tokio::sync::Mutex::default()
        };
        self.changing.get_or_init(read).await.lock().await
    }

    fn get(&self, name: &SessionId) -> Option<Arc<Copy>> {
        self.copies.lock().get(name).cloned()
    }

    fn all(&self) -> Vec<Arc<Copy>> {
        self.copies.lock().values().cloned().collect()
    }

    /// The caller must have the turn.
    async fn set(&self, name: &SessionId, copy: Option<Copy>) -> Result<(), Failure> {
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

impl Copy {
    /// Its entry, with the pending point.
    fn whole(&self) -> CatalogEntry {
        let mut entry = self.entry.clone();
        entry.session.version = entry.session.version.max(self.pending.is_some().into());
        entry.session.points.extend(self.pending.clone());
        entry
    }

    /// What stays of this copy when another entry arrives.
    fn with(&self, entry: CatalogEntry) -> Self {
        let is_news = |point: &Point| entry.session.points.iter().all(|known| known.id < point.id);
        let (pending, mut archives) = (self.pending.clone().filter(is_news), self.archives.clone());
        archives.retain(|id, _| entry.session.point(*id).is_some());
        Self { entry, pending, archives, ..*self }
    }
}

impl Points {
    /// The number of recoveries, as far as this node knows.
    pub(super) fn generation(&self) -> u64 {
        self.core.group.with_state(|state| state.recovery.generation)
    }

    /// `generation`: as the sender knows it.
    pub(super) async fn take_news(
        self: &Arc<Self>,
        generation: u64,
        news: CatalogNews,
    ) -> Result<(), Failure> {
        let _turn = self.catalog.turn().await;
        if generation != self.generation() || self.has_unoffered_copies(generation) {
            return Err(Failure::passing("a recovery is under way"));
        }
        let first =
            |entry| Copy { node: self.core.me, generation, entry, pending: None, archives: BTreeMap::new() };
        match news {
            CatalogNews::Entry(entry) => {
                let (name, known) = (entry.session.name.clone(), self.catalog.get(&entry.session.name));
                if known.as_ref().is_none_or(|known| known.entry.age <= entry.age) {
                    let copy = known.map_or_else(|| first(entry.clone()), |known| known.with(entry.clone()));
                    self.catalog.set(&name, Some(copy)).await?;
                    self.look(name, Duty::Supply);
                }
            }
            CatalogNews::Only { group, age, names } => {
                let groups = self.router.groups()?;
                for copy in self.catalog.all().iter().filter(|it| it.entry.age <= age) {
                    let name = &copy.entry.session.name;
                    // The leader does not know yet that this node holds a pending point.
                    let is_awaited =
                        copy.pending.as_ref().is_some_and(|it| age.1.0 < it.taken.0 + PENDING_MS_MAX);
                    if groups.group_of(name.partition()) == group && !names.contains(name) && !is_awaited {
                        self.catalog.set(name, None).await?;
                    }
                }
            }
            CatalogNews::Point { session, point } => {
                let name = session.name.clone();
                let alone = || first(CatalogEntry::of_session(session, (0, LogTime(0))));
                let known = self.catalog.get(&name).map_or_else(alone, |known| (*known).clone());
                self.catalog.set(&name, Some(Copy { pending: Some(point), ..known })).await?;
            }
        }
        Ok(())
    }

    /// The applications of the groups for which `is_meant` holds, as this node last knew them.
    pub(crate) fn catalogued(&self, is_meant: impl Fn(GroupId) -> bool) -> Vec<CatalogEntry> {
        let Ok(groups) = self.router.groups() else { return Vec::new() };
        let all = self.catalog.all();
        let meant = all.iter().filter(|it| is_meant(groups.group_of(it.entry.session.name.partition())));
        meant.map(|copy| copy.whole()).collect()
    }

    /// A session as this node last knew it.
    pub(crate) fn last_known(&self, name: &SessionId) -> Option<SessionInfo> {
        Some(self.catalog.get(name)?.whole().into_session(longshore_core::Runtime::unix_time_ms()))
    }
}
