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
use super::failure::{Failure, blocking};
use super::source::root_of;
use super::store::Moment;
use crate::ports::VolumeError;

/// Rate of routine checks, so that applications do not notice them.
const CHECK_BYTES_PER_S: f64 = 10e6;
/// After this time a routine check lets other duties have their turn. It goes on where it was.
const CHECK_SLICE: Duration = Duration::from_secs(30);

/// One pass over the points of a session.
struct Pass {
    began: Moment,
    slice_ends: Instant,
    /// Packs that are missing or damaged here, and whether they are so everywhere.
    bad: BTreeMap<Digest, bool>,
}

impl Points {
    /// Whether a holder has to read a point.
    pub(super) fn is_due(&self, holder: &Holder, now: LogTime) -> bool {
        holder.state != HolderState::Complete
            || now.0 >= holder.checked.0 + self.timings.check_every.as_millis() as u64
    }

    pub(super) async fn keep(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(info) = self.session(name, false).await? else { return Ok(()) };
        let mut pass =
            Pass { began: self.store.now(), slice_ends: Instant::now() + CHECK_SLICE, bad: BTreeMap::new() };
        let held = || {
            info.session.points.iter().rev().filter_map(|point| Some((point, *point.holder(self.core.me)?)))
        };
        let (due, others): (Vec<_>, Vec<_>) = held().partition(|(_, holder)| self.is_due(holder, info.now));
        for (point, holder) in due {
            if let Some(change) = self.check(point, holder, &mut pass).await {
                self.tell(name, point, holder, change).await?;
            }
        }
        // Points share packs.
        for (point, holder) in others.into_iter().filter(|_| !pass.bad.is_empty()) {
            let packs = self.source(point).await.map(|source| source.root.packs.clone()).unwrap_or_default();
            if let Some(is_lost) = packs.values().filter_map(|pack| pass.bad.get(&pack.digest)).max() {
                self.tell(
                    name,
                    point,
                    holder,
                    PointChange::Incomplete { node: self.core.me, is_lost: *is_lost },
                )
                .await?;
            }
        }
        self.remove_retained(&info).await
    }

    async fn tell(
        &self,
        name: &SessionId,
        point: &Point,
        holder: Holder,
        change: PointChange,
    ) -> Result<(), Failure> {
        if let PointChange::Incomplete { is_lost, .. } = change {
            if holder.state == HolderState::Copying && (point.is_damaged || !is_lost) {
                return Ok(());
            }
            tracing::error!(point = %point.id, is_lost, "a pack of a recovery point is damaged or missing on this node");
        }
        self.change(name, SessionChange::Points { points: vec![point.id], change }).await.map(drop)
    }

    /// Reads the packs of a point, and replaces bad ones. `None`: a routine check goes on later.
    async fn check(self: &Arc<Self>, point: &Point, holder: Holder, pass: &mut Pass) -> Option<PointChange> {
        let (me, is_routine) = (self.core.me, holder.state == HolderState::Complete);
        let since = match holder.state {
            HolderState::Checking => pass.began,
            _ => pass.began.saturating_sub(self.timings.check_every / 2),
        };
        let others: Vec<NodeId> =
            point.holders.iter().map(|other| other.node).filter(|node| *node != me).collect();
        let (mut packs, mut repaired, mut worst) = (vec![root_of(point)], 0, None);
        match self.source(point).await {
            Ok(source) => packs.extend(source.root.packs.values()),
            Err(failure) => worst = Some(!failure.may_pass),
        }
        for pack in packs.into_iter().filter(|pack| !self.store.is_checked(&pack.digest, since)) {
            if is_routine && Instant::now() > pass.slice_ends {
                return None;
            }
            if !pass.bad.contains_key(&pack.digest) && !self.is_intact(pack, is_routine).await {
                match self.copy(pack, &others).await {
                    Ok(()) => repaired += 1,
                    Err(not) => drop(pass.bad.insert(pack.digest, not.is_lost)),
                }
            }
            worst = worst.max(pass.bad.get(&pack.digest).copied());
        }
        Some(worst.map_or(PointChange::Intact { node: me, repaired }, |is_lost| PointChange::Incomplete {
            node: me,
            is_lost,
        }))
    }

    async fn is_intact(&self, pack: PackInfo, is_routine: bool) -> bool {
        if is_routine {
            let _turn = self.checking.lock().await;
            Runtime::sleep(Duration::from_secs_f64(f64::from(pack.bytes) / CHECK_BYTES_PER_S)).await;
        }
        let store = Arc::clone(&self.store);
        blocking(move || Ok::<_, Failure>(store.check(pack))).await.unwrap_or(false)
    }

    /// An undo cannot begin once its volumes have expired, and none is under way without a job.
    async fn remove_retained(&self, info: &SessionInfo) -> Result<(), Failure> {
        let (session, me) = (&info.session, self.core.me);
        let up_ms = self.core.started.elapsed().as_millis() as u64;
        let is_over = |until: LogTime| {
            let expired_ms = info.now.0.checked_sub(until.0);
            expired_ms.is_some_and(|ms| ms <= up_ms || up_ms >= self.timings.grace.as_millis() as u64)
        };
        let may_need_them =
            |job: &DataJob| job.step == Step::Verify || matches!(job.task, Task::Undo | Task::Save);
        let is_due = |old: &&Retained| old.node == me && old.until.is_some_and(is_over);
        let expired = Vec::from_iter(session.retained.iter().filter(is_due));
        if expired.is_empty() || session.job.as_ref().is_some_and(may_need_them) {
            return Ok(());
        }

        let projects = self.router.projects().await?;
        for old in expired {
            let mut all = projects.iter().map(|info| &info.project);
            let is_needed = all.any(|it| it.needs_external(session, old) || it.has_taken(session, old));
            if is_needed || self.remove_volume(info, old).await? {
                self.change(&session.name, SessionChange::Forget { node: me, volume: old.volume.clone() })
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns whether the session is done with the volume.
    async fn remove_volume(&self, info: &SessionInfo, old: &Retained) -> Result<bool, Failure> {
        let (host, _) = self.host()?;
        match host.remove(&old.volume).await {
            Ok(()) => {
                tracing::info!(volume = old.volume, session = %info.session.name, "removed a retained volume");
                Ok(true)
            }
            // A container that is about to be removed; or one of a user, who then owns it.
            Err(VolumeError::InUse(_)) => {
                let grace_ms = self.timings.grace.as_millis() as u64;
                Ok(old.until.is_none_or(|until| info.now.0 >= until.0 + grace_ms))
            }
            Err(error) => Err(error.into()),
        }
    }
}
