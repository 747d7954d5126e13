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

/// Most packs in memory that wait for their holders.
pub(super) const AHEAD: usize = 3;
/// The same while containers are paused, so that the network does not prolong the pause.
pub(super) const AHEAD_AT_REST: usize = 12;
/// Packs that a holder copies at the same time.
const COPIES_AT_ONCE: usize = 2;
const OVER_BUDGET: &str = "to leave a large folder out, mount it by its absolute path with \
    `x-longshore: {backup: false}`; or add `x-longshore: {backup: {every: 10m}}` at the top of the file, which may \
    take all free space";

/// The outcome of sending one pack to all holders.
struct Sent {
    pack: Arc<Pack>,
    replies: Vec<HolderReply>,
}

struct HolderReply {
    node: NodeId,
    result: Result<(), Failure>,
}

/// The bytes that default backups may take on a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Budget {
    bytes: u64,
    node: NodeId,
}

/// Sends the packs of one new point to its holders, and replaces holders that fail.
pub(super) struct Uploader {
    points: Arc<Points>,
    job: JobId,
    holders: Vec<NodeId>,
    /// Nodes that can replace a holder, the best first.
    candidates: VecDeque<NodeId>,
    /// Nodes that may have packs of the point.
    sources: BTreeSet<NodeId>,
    /// Why nodes were left out, for the error if none remains.
    refusals: Vec<Failure>,
    sending: VecDeque<JoinHandle<Sent>>,
    pub(super) sent_bytes: u64,
    /// Holders must read the packs that they have already, instead of counting on them.
    pub(super) rereads: bool,
}

impl Points {
    /// The nodes that could hold a session's points, the best first. [`rank_holders`] has the
    /// rules. `home`: the host with the session's volumes. `preferred`: nodes that rank first.
    pub(super) fn holder_candidates(
        &self,
        session: &SessionId,
        home: Option<NodeId>,
        preferred: &[NodeId],
    ) -> Vec<NodeId> {
        self.core.group.with_state(|state| {
            // In a fleet of one or two, a node that is suspected to be down is tried too. Otherwise
            // a point would stay on its home alone because the only other host is slow.
            let tries_suspects = state.membership.members().count() <= HOLDERS;
            let is_up = |node| match self.core.peer_state(node) {
                PeerState::Alive => true,
                PeerState::Suspect => tries_suspects,
                PeerState::Failed => false,
            };
            let members = state.membership.members().map(|member| HolderCandidate {
                node: member.id,
                zone: member.zone(),
                is_up: member.standing == MemberStatus::Active && is_up(member.id),
                is_draining: member.is_draining(),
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
        let endangered = held.filter(|point| point.is_only_on(leaver, |node| self.stays(node)));
        Ok(endangered.map(|point| point.id).collect())
    }

    /// Whether a node responds, and is neither leaving nor draining.
    fn stays(&self, node: NodeId) -> bool {
        let is_available = self.core.group.with_state(|state| {
            let record = state.membership.get(node);
            record.is_some_and(|record: &NodeRecord| {
                record.standing == MemberStatus::Active && !record.is_draining()
            })
        });
        is_available && self.responds(node)
    }

    /// Asks nodes that stay in the fleet to copy the points that only `leaver` has. Does not wait
    /// for the copies.
    pub(crate) async fn hand_over(self: &Arc<Self>, leaver: NodeId) -> Result<(), Failure> {
        let concerning = Some(leaver);
        for info in self.router.all_sessions(concerning).await? {
            let name = &info.session.name;
            for (heir, points) in self.heirs(&info.session, leaver) {
                let new = points.iter().filter(|point| point.holder(heir).is_none());
                let points = Vec::from_iter(new.map(|point| point.id));
                if !points.is_empty() {
                    let change = PointChange::Recruit(heir);
                    self.change(name, SessionChange::Points { points, change }).await?;
                }
                // This tells the heir to check and copy the session's points.
                self.remind(heir, name, Duty::Keep);
            }
        }
        Ok(())
    }

    /// The points that only `leaver` has, by their *heir*, the node that should copy them. That is
    /// a node that is copying the point already, or else the best candidate. The session's own host
    /// comes last, but is better than none. Nodes that do not stay in the fleet count for nothing.
    fn heirs<'a>(&self, session: &'a Session, leaver: NodeId) -> BTreeMap<NodeId, Vec<&'a Point>> {
        let preferred: &[NodeId] = &[];
        let mut candidates = self.holder_candidates(&session.name, session.home, preferred);
        candidates.extend(session.home);

        let mut heirs = BTreeMap::<_, Vec<_>>::new();
        for point in session.points.iter().filter(|point| point.is_only_on(leaver, |node| self.stays(node))) {
            let mut nodes = point.holders.iter().map(|holder| holder.node).chain(candidates.iter().copied());
            if let Some(heir) = nodes.find(|node| *node != leaver && self.stays(*node)) {
                heirs.entry(heir).or_default().push(point);
            }
        }
        heirs
    }
}

impl Uploader {
    /// An uploader whose holders are the first `candidates` with free space. Fails if none has any.
    /// `sources`: nodes from which the holders can copy packs, such as those of an earlier point.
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
        this.choose_holders().await?;
        Ok(this)
    }

    /// Takes candidates until there are enough holders. Fewer will do, but not none.
    async fn choose_holders(&mut self) -> Result<(), Failure> {
        while self.holders.len() < HOLDERS && self.add_holder().await {}
        if self.holders.is_empty() { Err(self.no_holder()) } else { Ok(()) }
    }

    /// Leaves out the nodes on which a default backup of `bytes` would exceed its budget. Call it
    /// before anything is sent. `base`: the point whose packs the new one shares.
    ///
    /// A *default backup* is a point on the schedule that the fleet has set, and no user.
    pub(super) async fn keep_within_budget(
        &mut self,
        bytes: u64,
        base: Option<&Point>,
    ) -> Result<(), Failure> {
        let mut fitting = VecDeque::new();
        let mut largest_too_small: Option<Budget> = None;
        for node in self.holders.iter().chain(&self.candidates).copied() {
            let Ok(room) = self.points.room_at(node).await else { continue };
            // Skip this node's own disk if the nodes before it were all too small: the backup would
            // fill the disk, and protect nothing.
            let would_fall_back_on_own_disk =
                node == self.points.core.me && fitting.is_empty() && largest_too_small.is_some();
            if would_fall_back_on_own_disk {
                continue;
            }

            // The space that the earlier point takes there counts as available.
            let held_bytes = match base {
                Some(base) if base.holder(node).is_some() => base.bytes,
                _ => 0,
            };
            let budget = Budget { bytes: default_budget(room, held_bytes), node };
            if bytes <= budget.bytes {
                fitting.push_back(node);
            } else {
                largest_too_small = largest_too_small.max(Some(budget));
            }
        }

        if fitting.is_empty()
            && let Some(budget) = largest_too_small
        {
            return Err(Failure::lasting(format!(
                "the data has {}, and default backups may take only {} on {}, half of its free space; {OVER_BUDGET}",
                mib(bytes),
                mib(budget.bytes),
                self.points.name(budget.node)
            )));
        }

        // Choose the holders again, from the nodes that fit.
        self.candidates = fitting;
        self.holders.clear();
        self.choose_holders().await
    }

    /// Makes the next candidate with room a holder. Returns false if no candidate is left.
    async fn add_holder(&mut self) -> bool {
        while let Some(node) = self.candidates.pop_front() {
            match self.points.room_at(node).await {
                Ok(0) => self.refusals.push(Failure::transient("no free space").at(&self.points.name(node))),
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
        if self.refusals.is_empty() {
            return Failure::transient("no other node responds that could hold the point");
        }
        let refusals: Vec<&str> = self.refusals.iter().map(|failure| failure.text.as_str()).collect();
        Failure::transient(format!("no node can hold the point ({})", refusals.join("; ")))
    }

    /// Asks all holders, in the background, to copy a pack from this node's memory.
    fn start(&self, pack: Arc<Pack>) -> JoinHandle<Sent> {
        let points = Arc::clone(&self.points);
        let holders = self.holders.clone();
        let job = self.job;
        Runtime::spawn(async move {
            let copy = |node: &NodeId| points.copy_to(*node, job, pack.info, vec![points.core.me]);
            let results = join_all(holders.iter().map(copy)).await;
            let replies = holders.into_iter().zip(results).map(|(node, result)| HolderReply { node, result });
            Sent { pack, replies: replies.collect() }
        })
    }

    /// Begins to send packs, and waits until at most `ahead` are under way.
    pub(super) async fn send(&mut self, packs: Vec<Pack>, ahead: usize) -> Result<(), Failure> {
        for pack in packs {
            self.sent_bytes += u64::from(pack.info.bytes);
            self.sending.push_back(self.start(self.points.store.offer(pack)));
        }

        while self.sending.len() > ahead
            && let Some(oldest) = self.sending.pop_front()
        {
            let Sent { pack, replies } = oldest.await.map_err(Failure::transient)?;
            let is_stored = replies.iter().any(|reply| reply.result.is_ok());
            self.dismiss_failed_holders(replies);

            if self.holders.is_empty() && !self.add_holder().await {
                return Err(self.no_holder());
            }
            // No holder has taken the pack, so send it again. It is only in memory, and a later
            // holder could copy it from nowhere.
            if !is_stored {
                self.sending.push_back(self.start(pack));
            }
        }
        Ok(())
    }

    /// Waits until no pack is under way.
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        self.send(Vec::new(), 0).await
    }

    fn dismiss_failed_holders(&mut self, replies: Vec<HolderReply>) {
        for HolderReply { node, result } in replies {
            if let Err(failure) = result
                && self.holders.contains(&node)
            {
                self.refusals.push(failure);
                self.holders.retain(|holder| *holder != node);
            }
        }
    }

    /// Lets the chosen nodes copy those of the `packs` that they lack, and replaces nodes that
    /// fail. Returns the nodes that have all packs durably: one at least. `on_copied` gets the
    /// bytes that the present node has copied, and its total.
    pub(super) async fn complete(
        mut self,
        packs: &[PackInfo],
        on_copied: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Vec<NodeId>, Failure> {
        self.flush().await?;

        let mut complete = Vec::new();
        while complete.len() < HOLDERS {
            if self.holders.is_empty() && !self.add_holder().await {
                break;
            }
            let node = self.holders.remove(0);
            match self.fill_up(node, packs, on_copied).await {
                Ok(()) => complete.push(node),
                Err(failure) => self.refusals.push(failure),
            }
        }
        if complete.is_empty() { Err(self.no_holder()) } else { Ok(complete) }
    }

    /// Lets a holder copy those of the packs that it lacks from the other nodes.
    async fn fill_up(
        &self,
        node: NodeId,
        packs: &[PackInfo],
        on_copied: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<(), Failure> {
        // Planted bug: a holder counts as complete although it may lack packs.
        longshore_core::mutant!("commit-before-holders-have-it" => return Ok(()));
        if self.rereads {
            // The node reads the packs that it has already. A damaged one counts as missing below.
            for pack in packs {
                self.points.check_at(node, *pack).await?;
            }
        }
        let mut missing: Vec<PackInfo> = Vec::new();
        for some in packs.chunks(PACKS_MAX) {
            // Given the job, the node keeps the packs that it has until the job has ended.
            missing.extend(self.points.missing_at(node, Some(self.job), some).await?);
        }

        let from: Vec<NodeId> = self.sources.iter().copied().filter(|other| *other != node).collect();
        let total = missing.iter().map(|pack| u64::from(pack.bytes)).sum();
        let copies = stream::iter(missing).map(|pack| {
            let copied = self.points.copy_to(node, self.job, pack, from.clone());
            async move { copied.await.map(|()| u64::from(pack.bytes)) }
        });
        let mut copies = copies.buffer_unordered(COPIES_AT_ONCE);

        let mut done = 0;
        while let Some(bytes) = copies.try_next().await? {
            done += bytes;
            on_copied(done, total);
        }
        Ok(())
    }
}
