//! Chooses the holders of a new point, and gets its packs to them.
//!
//! Packs are sent while they fill. A holder that fails is left out. At the end, further nodes copy
//! from the others until enough have everything.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_core::detector::PeerState;
use longshore_core::membership::{MemberStatus, NodeRecord};
use longshore_core::runtime::JoinHandle;
use longshore_core::{FormatLevel, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{
    HOLDERS, HolderCandidate, JobId, Point, PointChange, PointId, Session, SessionChange, default_budget,
    rank_holders,
};
use longshore_volumes::{Pack, PackInfo};

use super::Points;
use super::calls::{Duty, PACKS_MAX};
use super::failure::Failure;
use super::gaps::mib;

/// Packs in memory that wait for their holders; and the same while containers are paused.
pub(super) const AHEAD: usize = 3;
pub(super) const AHEAD_AT_REST: usize = 12;
/// Packs that a holder copies at the same time.
const COPIES_AT_ONCE: usize = 2;
const OVER_BUDGET: &str = "to leave a large folder out, mount it by its absolute path with \
    `x-longshore: {backup: false}`; or add `x-longshore: {backup: {every: 10m}}` at the top of the file, which may \
    take all free space";

type Sent = (Arc<Pack>, Vec<(NodeId, Result<(), Failure>)>);

/// See the module's docs.
pub(super) struct Uploader {
    points: Arc<Points>,
    job: JobId,
    holders: Vec<NodeId>,
    candidates: VecDeque<NodeId>,
    /// Nodes that may have packs of the point.
    sources: BTreeSet<NodeId>,
    refusals: Vec<Failure>,
    sending: VecDeque<JoinHandle<Sent>>,
    pub(super) sent_bytes: u64,
    /// Holders must read the packs that they have already, instead of counting on them.
    pub(super) rereads: bool,
}

impl Points {
    /// See [`rank_holders`].
    pub(super) fn holder_candidates(
        &self,
        session: &SessionId,
        home: Option<NodeId>,
        preferred: &[NodeId],
    ) -> Vec<NodeId> {
        self.core.group.with_state(|state| {
            // A point must not stay on its home alone because the only other host is slow.
            let tries_suspects = state.membership.members().count() <= HOLDERS;
            let is_up = |node| match self.core.peer_state(node) {
                PeerState::Alive => true,
                PeerState::Suspect => tries_suspects,
                PeerState::Failed => false,
            };
            let members = state.membership.members().map(|it| HolderCandidate {
                node: it.id,
                zone: it.zone(),
                is_up: it.standing == MemberStatus::Active && is_up(it.id),
                is_draining: it.is_draining(),
            });
            rank_holders(members.collect(), session, home, preferred).collect()
        })
    }

    /// The points that only `leaver` has, among the nodes that are going to stay.
    pub(crate) async fn only_on(&self, leaver: NodeId) -> Result<Vec<PointId>, Failure> {
        if !self.router.knows(FormatLevel::V0_10) {
            return Ok(Vec::new());
        }
        let sessions = self.router.all_sessions(Some(leaver)).await?;
        let held = sessions.iter().flat_map(|info| &info.session.points);
        Ok(held.filter(|point| point.is_only_on(leaver, |node| self.stays(node))).map(|it| it.id).collect())
    }

    /// What to say and to type if only one holder of the newest point responds.
    pub(super) fn single_holder(&self, newest: &Point, holder: NodeId) -> (String, &'static str) {
        let members = self.core.group.with_state(|state| {
            Vec::from_iter(state.membership.members().map(|it| it.id).filter(|node| *node != holder))
        });
        let only = format!("the newest recovery point is only on {}", self.name(holder));
        let what = match members[..] {
            [] => return (format!("{only}; a second holder needs a second host"), "longshore token create"),
            [other] if newest.complete().any(|node| node == other) => format!(
                "the newest recovery point is on {}, and on {}, which does not respond",
                self.name(holder),
                self.name(other)
            ),
            [other] if !self.responds(other) => {
                format!("{only}; {} gets a copy when it is back", self.name(other))
            }
            _ => only,
        };
        (what, "longshore node ls")
    }

    fn stays(&self, node: NodeId) -> bool {
        let is_available =
            |record: &NodeRecord| record.standing == MemberStatus::Active && !record.is_draining();
        let is_available =
            self.core.group.with_state(|state| state.membership.get(node).is_some_and(is_available));
        is_available && self.responds(node)
    }

    /// Lets nodes that stay copy the points of [`Self::only_on`]. Does not wait for the copies.
    pub(crate) async fn hand_over(self: &Arc<Self>, leaver: NodeId) -> Result<(), Failure> {
        for info in self.router.all_sessions(Some(leaver)).await? {
            let name = &info.session.name;
            for (heir, points) in self.heirs(&info.session, leaver) {
                let new = points.iter().filter(|point| point.holder(heir).is_none());
                let points = Vec::from_iter(new.map(|point| point.id));
                if !points.is_empty() {
                    let change = PointChange::Recruit(heir);
                    self.change(name, SessionChange::Points { points, change }).await?;
                }
                self.remind(heir, name, Duty::Keep);
            }
        }
        Ok(())
    }

    /// Who should copy which points that only `leaver` has: a node that has begun to, or else the
    /// best holder. The session's own home is better than none.
    fn heirs<'a>(&self, session: &'a Session, leaver: NodeId) -> BTreeMap<NodeId, Vec<&'a Point>> {
        let mut candidates = self.holder_candidates(&session.name, session.home, &[]);
        candidates.extend(session.home);

        let mut heirs = BTreeMap::<_, Vec<_>>::new();
        for point in session.points.iter().filter(|it| it.is_only_on(leaver, |node| self.stays(node))) {
            let mut nodes = point.holders.iter().map(|holder| holder.node).chain(candidates.iter().copied());
            if let Some(heir) = nodes.find(|node| *node != leaver && self.stays(*node)) {
                heirs.entry(heir).or_default().push(point);
            }
        }
        heirs
    }
}

impl Uploader {
    /// Fails if no candidate has room. `sources`: nodes with packs of an earlier point.
    pub(super) async fn new(
        points: &Arc<Points>,
        job: JobId,
        candidates: Vec<NodeId>,
        sources: Vec<NodeId>,
    ) -> Result<Self, Failure> {
        let mut this = Self {
            points: Arc::clone(points),
            job,
            holders: Vec::new(),
            candidates: candidates.into(),
            sources: sources.into_iter().collect(),
            refusals: Vec::new(),
            sending: VecDeque::new(),
            sent_bytes: 0,
            rereads: false,
        };
        while this.holders.len() < HOLDERS && this.add_holder().await {}
        if this.holders.is_empty() { Err(this.no_holder()) } else { Ok(this) }
    }

    /// Leaves out the nodes on which a default backup of `bytes` would exceed its budget. Call it
    /// before anything is sent. `base`: the point whose packs the new one shares.
    pub(super) async fn keep_within_budget(
        &mut self,
        bytes: u64,
        base: Option<&Point>,
    ) -> Result<(), Failure> {
        let me = self.points.core.me;
        let mut fitting = VecDeque::new();
        let mut largest: Option<(u64, NodeId)> = None;
        for node in self.holders.iter().chain(&self.candidates).copied() {
            let Ok(room) = self.points.room_at(node).await else { continue };
            let held = base.filter(|base| base.holder(node).is_some()).map_or(0, |base| base.bytes);
            let budget = default_budget(room, held);
            // Its own disk is no way out: that would fill, and protect nothing.
            let is_last_resort = node == me && fitting.is_empty() && largest.is_some();
            if bytes > budget {
                largest = largest.max(Some((budget, node)).filter(|_| !is_last_resort));
            } else if !is_last_resort {
                fitting.push_back(node);
            }
        }
        if let Some((budget, node)) = largest.filter(|_| fitting.is_empty()) {
            return Err(Failure::lasting(format!(
                "the data has {}, and default backups may take only {} on {}, half of its free space; {OVER_BUDGET}",
                mib(bytes),
                mib(budget),
                self.points.name(node)
            )));
        }

        self.candidates = fitting;
        self.holders.clear();
        while self.holders.len() < HOLDERS && self.add_holder().await {}
        if self.holders.is_empty() { Err(self.no_holder()) } else { Ok(()) }
    }

    /// Returns false if no candidate is left.
    async fn add_holder(&mut self) -> bool {
        while let Some(node) = self.candidates.pop_front() {
            match self.points.room_at(node).await {
                Ok(0) => self.refusals.push(Failure::passing("no free space").at(&self.points.name(node))),
                Err(failure) => self.refusals.push(failure),
                Ok(_) => {
                    self.holders.push(node);
                    self.sources.insert(node);
                    return true;
                }
            }
        }
        false
    }

    fn no_holder(&self) -> Failure {
        let refusals: Vec<&str> = self.refusals.iter().map(|failure| failure.text.as_str()).collect();
        match refusals.is_empty() {
            true => Failure::passing("no other node responds that could hold the point"),
            false => Failure::passing(format!("no node can hold the point ({})", refusals.join("; "))),
        }
    }

    fn start(&self, pack: Arc<Pack>) -> JoinHandle<Sent> {
        let (points, holders, job) = (Arc::clone(&self.points), self.holders.clone(), self.job);
        Runtime::spawn(async move {
            let copy = |node: &NodeId| points.copy_to(*node, job, pack.info, vec![points.core.me]);
            let copied = join_all(holders.iter().map(copy)).await;
            (pack, holders.into_iter().zip(copied).collect())
        })
    }

    /// Begins to send packs, and waits until at most `ahead` are under way.
    pub(super) async fn send(&mut self, packs: Vec<Pack>, ahead: usize) -> Result<(), Failure> {
        for pack in packs {
            self.sent_bytes += u64::from(pack.info.bytes);
            self.sending.push_back(self.start(self.points.store.offer(pack)));
        }
        while self.sending.len() > ahead {
            let (pack, outcomes) =
                self.sending.pop_front().expect("one is left").await.map_err(Failure::passing)?;
            let is_stored = outcomes.iter().any(|(_, outcome)| outcome.is_ok());
            for (node, failure) in
                outcomes.into_iter().filter_map(|(node, outcome)| Some((node, outcome.err()?)))
            {
                self.refusals.extend(self.holders.contains(&node).then_some(failure));
                self.holders.retain(|holder| *holder != node);
            }
            if self.holders.is_empty() && !self.add_holder().await {
                return Err(self.no_holder());
            }
            if !is_stored {
                self.sending.push_back(self.start(pack));
            }
        }
        Ok(())
    }

    /// Returns the holders that have all these packs durably: one at least. `on_copied` gets the
    /// bytes that a holder has copied, and that it has to.
    pub(super) async fn complete(
        mut self,
        packs: &[PackInfo],
        on_copied: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Vec<NodeId>, Failure> {
        self.send(Vec::new(), 0).await?;
        let mut complete = Vec::new();
        while complete.len() < HOLDERS && (!self.holders.is_empty() || self.add_holder().await) {
            let node = self.holders.remove(0);
            match self.fill_up(node, packs, on_copied).await {
                Ok(()) => complete.push(node),
                Err(failure) => self.refusals.push(failure),
            }
        }
        if complete.is_empty() { Err(self.no_holder()) } else { Ok(complete) }
    }

    async fn fill_up(
        &self,
        node: NodeId,
        packs: &[PackInfo],
        on_copied: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), Failure> {
        longshore_core::mutant!("commit-before-holders-have-it" => return Ok(()));
        for pack in packs.iter().filter(|_| self.rereads) {
            self.points.check_at(node, *pack).await?;
        }
        let mut missing: Vec<PackInfo> = Vec::new();
        for some in packs.chunks(PACKS_MAX) {
            missing.extend(self.points.missing_at(node, Some(self.job), some).await?);
        }
        let from: Vec<NodeId> = self.sources.iter().copied().filter(|other| *other != node).collect();
        let (mut done, total) = (0, missing.iter().map(|pack| u64::from(pack.bytes)).sum());
        let copies = stream::iter(missing).map(|pack| {
            let copied = self.points.copy_to(node, self.job, pack, from.clone());
            async move { copied.await.map(|()| u64::from(pack.bytes)) }
        });
        let mut copies = copies.buffer_unordered(COPIES_AT_ONCE);
        while let Some(bytes) = copies.try_next().await? {
            done += bytes;
            on_copied(done, total);
        }
        Ok(())
    }
}
