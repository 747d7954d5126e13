//! A node's duties for a session besides its job: it checks and repairs the points that it holds,
//! and removes its retained volumes when they have expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::LogTime;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::sessions::*;
use longshore_volumes::PackInfo;

use super::Points;
use super::calls::Digest;
use super::failure::Failure;
use super::source::root_of;
use super::store::StoreTime;
use crate::ports::VolumeError;

/// Rate of routine checks, so that applications do not notice them.
const CHECK_BYTES_PER_S: f64 = 10e6;
/// After this time a routine check lets other duties have their turn. It goes on where it was.
const CHECK_SLICE: Duration = Duration::from_secs(30);

/// What is wrong with a pack that this node cannot repair. The worse case comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Defect {
    /// It is missing or damaged here. Another holder may still have it.
    MaybeOnlyHere,
    /// No holder has it intact.
    Lost,
}

impl Defect {
    /// Tells the log that the holder `node` lacks a pack of a point.
    fn as_change(self, node: NodeId) -> PointChange {
        PointChange::Incomplete { node, is_lost: self == Self::Lost }
    }
}

/// One pass over the points of a session.
struct Pass {
    began: StoreTime,
    /// Routine checks stop at this time, and a later pass continues them.
    slice_ends: Instant,
    defects: BTreeMap<Digest, Defect>,
}

/// A point of which this node is a holder.
#[derive(Clone, Copy)]
struct HeldPoint<'a> {
    point: &'a Point,
    /// This node's entry among the point's holders.
    holder: Holder,
}

impl Points {
    /// Whether a holder has to check its copy of a point: the copy is incomplete, a user has asked
    /// for a check, or the routine check is due.
    pub(super) fn is_due(&self, holder: &Holder, now: LogTime) -> bool {
        holder.state != HolderState::Complete
            || now.0 >= holder.checked.0 + self.timings.check_every.as_millis() as u64
    }

    /// Checks and repairs this node's copies of a session's points where that is due. Then removes
    /// the session's expired volumes on this node. This is [`Duty::Keep`](super::Duty::Keep).
    pub(super) async fn keep(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(info) = self.session(name).await? else { return Ok(()) };
        let mut pass = Pass {
            began: self.store.now(),
            slice_ends: Instant::now() + CHECK_SLICE,
            defects: BTreeMap::new(),
        };

        let mut due = Vec::new();
        let mut not_due = Vec::new();
        for point in info.session.points.iter().rev() {
            let Some(&holder) = point.holder(self.core.me) else { continue };
            if self.is_due(&holder, info.now) {
                due.push(HeldPoint { point, holder });
            } else {
                not_due.push(HeldPoint { point, holder });
            }
        }

        for held in due {
            if let Some(change) = self.check(held, &mut pass).await {
                self.record_check(name, held, change).await?;
            }
        }
        // Points share packs, so a bad pack can also spoil points that were not due.
        if !pass.defects.is_empty() {
            for held in not_due {
                if let Some(defect) = self.known_defect(held.point, &pass).await {
                    self.record_check(name, held, defect.as_change(self.core.me)).await?;
                }
            }
        }
        self.remove_retained(&info).await
    }

    /// The worst defect that the pass has found among the packs of a point.
    async fn known_defect(self: &Arc<Self>, point: &Point, pass: &Pass) -> Option<Defect> {
        let source = self.source(point).await.ok()?;
        source.root.packs.values().filter_map(|pack| pass.defects.get(&pack.digest)).max().copied()
    }

    /// Puts the result of a check into the session's record.
    async fn record_check(
        &self,
        name: &SessionId,
        held: HeldPoint<'_>,
        change: PointChange,
    ) -> Result<(), Failure> {
        let HeldPoint { point, holder } = held;
        if let PointChange::Incomplete { is_lost, .. } = change {
            // A holder that still copies is known to be incomplete. Only a new loss is news.
            let is_new_loss = is_lost && !point.is_damaged;
            if holder.state == HolderState::Copying && !is_new_loss {
                return Ok(());
            }
            tracing::error!(point = %point.id, is_lost, "a pack of a recovery point is damaged or missing on this node");
        }
        self.change(name, SessionChange::Points { points: vec![point.id], change }).await.map(drop)
    }

    /// Reads this node's packs of a point, and replaces bad ones from the other nodes that hold it.
    /// Returns the result for the session's record. `None`: a routine check has used up its time,
    /// and goes on later.
    async fn check(self: &Arc<Self>, held: HeldPoint<'_>, pass: &mut Pass) -> Option<PointChange> {
        let HeldPoint { point, holder } = held;
        let me = self.core.me;
        let is_routine = holder.state == HolderState::Complete;
        // A check on request reads every pack anew. Other checks trust recent results.
        let trusted_since = match holder.state {
            HolderState::Checking => pass.began,
            _ => pass.began.saturating_sub(self.timings.check_every / 2),
        };
        let other_holders: Vec<NodeId> =
            point.holders.iter().map(|other| other.node).filter(|node| *node != me).collect();

        // The root lists the other packs. If it cannot be read, it is the only one to check.
        let mut packs = vec![root_of(point)];
        let mut worst = None;
        match self.source(point).await {
            Ok(source) => packs.extend(source.root.packs.values()),
            Err(failure) if failure.may_pass => worst = Some(Defect::MaybeOnlyHere),
            Err(_) => worst = Some(Defect::Lost),
        }

        let mut repaired = 0;
        for pack in packs {
            if self.store.is_checked(&pack.digest, trusted_since) {
                continue;
            }
            if is_routine && Instant::now() > pass.slice_ends {
                return None;
            }
            // Points share packs, so this pass may have failed to repair this one already.
            let is_known_defect = pass.defects.contains_key(&pack.digest);
            // In a routine check, `is_intact` limits the rate at which it reads.
            if !is_known_defect && !self.is_intact(pack, is_routine).await {
                match self.copy(pack, &other_holders).await {
                    Ok(()) => repaired += 1,
                    Err(not_copied) => {
                        let defect = if not_copied.is_lost { Defect::Lost } else { Defect::MaybeOnlyHere };
                        pass.defects.insert(pack.digest, defect);
                    }
                }
            }
            worst = worst.max(pass.defects.get(&pack.digest).copied());
        }

        Some(match worst {
            Some(defect) => defect.as_change(me),
            None => PointChange::Intact { node: me, repaired },
        })
    }

    /// Reads a pack from this node's disk. Routine checks take turns, to keep within their rate.
    async fn is_intact(&self, pack: PackInfo, is_routine: bool) -> bool {
        if is_routine {
            let _turn = self.checking.lock().await;
            Runtime::sleep(Duration::from_secs_f64(f64::from(pack.bytes) / CHECK_BYTES_PER_S)).await;
        }
        self.has_intact(pack).await.unwrap_or(false)
    }

    /// Removes the expired volumes that restores, moves, failovers and undos have left on this
    /// node.
    ///
    /// That cannot race with an undo. An undo cannot begin once its volumes have expired, and
    /// nothing is removed while the session's job is an undo.
    async fn remove_retained(&self, info: &SessionInfo) -> Result<(), Failure> {
        let session = &info.session;
        let me = self.core.me;

        // A volume that has expired since this node started goes at once. One that expired while
        // the node was away stays until the node has been up for a grace period.
        let up_ms = self.core.started.elapsed().as_millis() as u64;
        let is_grace_over = up_ms >= self.timings.grace.as_millis() as u64;
        let earliest = if is_grace_over { 0 } else { info.now.0.saturating_sub(up_ms) };
        let expired = session.expired_volumes(me, LogTime(earliest), info.now, |node| self.responds(node));

        // A job in the step `Verify` may still switch back to the retained volumes. `Undo` returns
        // to them, and `Save` makes a point of them.
        let may_need_them =
            |job: &DataJob| job.step == Step::Verify || matches!(job.task, Task::Undo | Task::Save);
        if expired.is_empty() || session.job.as_ref().is_some_and(may_need_them) {
            return Ok(());
        }

        let projects = self.router.projects().await?;
        for old in expired {
            // A project may use the volume as an external one, or have its own data in it by now.
            // Then the volume stays, and is only struck from the session's record.
            let is_needed = projects.iter().any(|info| {
                info.project.needs_external(session, old) || info.project.has_taken(session, old)
            });
            // An image goes with its last volume, so one that stays must stay on record too.
            let is_in_an_image = session.image_with(me, &old.volume).is_some();
            let may_forget = if is_needed { !is_in_an_image } else { self.remove_volume(info, old).await? };
            if may_forget {
                let forget = SessionChange::Forget { node: me, volume: old.volume.clone() };
                self.change(&session.name, forget).await?;
            }
        }
        Ok(())
    }

    /// Removes an expired volume. Returns whether the session can forget it: it is removed, or has
    /// been in use for so long that it counts as a user's.
    async fn remove_volume(&self, info: &SessionInfo, old: &Retained) -> Result<bool, Failure> {
        let host = self.volume_host()?;
        match host.remove(&old.volume).await {
            Ok(()) => {
                tracing::info!(volume = old.volume, session = %info.session.name, "removed a retained volume");
                Ok(true)
            }
            // The container may be about to go. If it outlasts the grace period, it is a user's,
            // who then owns the volume.
            Err(VolumeError::InUse(_)) if info.session.image_with(old.node, &old.volume).is_some() => {
                Ok(false)
            }
            Err(VolumeError::InUse(_)) => {
                let grace_ms = self.timings.grace.as_millis() as u64;
                Ok(old.until.is_none_or(|until| info.now.0 >= until.0 + grace_ms))
            }
            Err(error) => Err(error.into()),
        }
    }
}
