//! Makes the guard's list of containers and the session's record agree with each other.
//!
//! The guard learns of a container before the log says that it is guarded. And it allows a
//! container of an earlier epoch again only after the log has accepted the new one.

use std::sync::atomic::Ordering;

use longshore_core::{FormatLevel, Instant};
use longshore_model::operations::{OperationId, SessionId};
use longshore_model::projects::is_one_off_name;
use longshore_model::sessions::{AutoFailover, SessionChange, SessionInfo, SessionRead};

use super::{LeaseError, Leases, RENEWAL_TIMEOUT};
use crate::ports::{GuardReport, LeaseOrder};

impl Leases {
    /// Returns whether an existing container of this run may be started now. Call it after the
    /// container was created: whatever arms its session later will find it.
    ///
    /// # Errors
    /// If that is not known.
    pub(crate) async fn may_start(&self, run: OperationId) -> Result<bool, LeaseError> {
        if self.core.formats.agreed() < FormatLevel::V0_11 {
            return Ok(true);
        }
        let info = self.router.sessions(run.partition, SessionRead::OfRun(run)).await?.pop();
        let Some(info) = info.filter(|info| info.session.failover.is_some()) else { return Ok(true) };
        let asked = Instant::now();
        let is_here = self.cover_as(&info.session.name, true).await?;
        // A process that was paused gets an old answer before any time limit ends the wait.
        if asked.elapsed() > RENEWAL_TIMEOUT { Err(LeaseError::Late) } else { Ok(is_here) }
    }

    /// Arms a session that is on this node, or lets the guard forget one that needs it no more.
    ///
    /// # Errors
    /// If a group or the engine does not answer.
    pub(crate) async fn cover(&self, name: &SessionId) -> Result<(), LeaseError> {
        self.cover_as(name, false).await.map(drop)
    }

    /// Returns whether the session has runs on this node. `must_be_sure`: without a guard, also an
    /// earlier request to arm it must fail that may still be on its way.
    pub(super) async fn cover_as(&self, name: &SessionId, must_be_sure: bool) -> Result<bool, LeaseError> {
        let _turn = self.turn(name).await;
        let read = SessionRead::One { name: name.clone(), with_values: false };
        let info = self.router.sessions(name.partition(), read).await?.pop();
        let is_here = info.as_ref().is_some_and(|info| self.has_runs_of(info));
        let auto = info.as_ref().and_then(|info| Some((info, info.session.failover.as_ref()?)));
        self.unleased.releases.fetch_add(auto.is_none().into(), Ordering::SeqCst);
        match (auto.filter(|_| is_here), self.order(LeaseOrder::Look).await) {
            (Some((_, auto)), Ok(guard)) if !self.can_fail_over() => {
                self.suspend(name, auto, "the fleet is too small").await?;
                self.release(name, false, &guard).await?;
            }
            (Some((info, auto)), Ok(guard)) => self.bind(info, auto, &guard).await?,
            (Some((_, auto)), Err(_)) if must_be_sure || auto.lease.is_some() => {
                self.suspend(name, auto, "the guard does not answer").await?;
            }
            (None, Ok(guard)) => {
                let is_elsewhere = !is_here && info.is_some_and(|info| !info.runs.is_empty());
                self.release(name, is_elsewhere, &guard).await?;
            }
            (_, Err(_)) => {}
        }
        Ok(is_here)
    }

    /// Disarms a session, until it can be covered again.
    pub(super) async fn suspend(
        &self,
        name: &SessionId,
        auto: &AutoFailover,
        why: &str,
    ) -> Result<(), LeaseError> {
        tracing::warn!(session = %name, "automatic failover is suspended: {why}");
        self.router.change_session(name, SessionChange::Arm { seen: auto.changed, lease: None }).await??;
        self.unleased.suspended.lock().insert(name.clone());
        self.unleased.releases.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    pub(super) fn has_runs_of(&self, info: &SessionInfo) -> bool {
        info.runs.iter().flat_map(|run| &run.copies).any(|copy| copy.node == self.core.me)
    }

    async fn bind(
        &self,
        info: &SessionInfo,
        auto: &AutoFailover,
        guard: &GuardReport,
    ) -> Result<(), LeaseError> {
        let (name, me) = (&info.session.name, self.core.me);
        // First, so that a node without an engine opens no lease and stops no failover.
        let users = self.host()?.users(&info.volumes()).await?;
        let is_own =
            |container: &str| info.has_container(container) || is_one_off_name(name.as_str(), container);
        let ids: Vec<String> =
            users.into_iter().filter(|user| is_own(&user.name)).map(|user| user.id).collect();
        self.unleased.suspended.lock().remove(name);
        self.forget_wanted(|id| ids.contains(id)).await?;
        let bind = |epoch| LeaseOrder::Bind { session: name.to_string(), epoch, containers: ids.clone() };
        let epoch = self.renew_or_open().await?;
        if auto.lease != Some((me, epoch)) && info.home() == Ok(Some(me)) {
            let former = guard.lease.sessions.get(name.as_str()).map(|(former, _)| *former);
            self.order(bind(former.unwrap_or(epoch))).await?;
            let arm = SessionChange::Arm { seen: auto.changed, lease: Some((me, epoch)) };
            self.router.change_session(name, arm).await??;
        }
        self.order(bind(epoch)).await.map(drop)
    }

    /// The containers of a session that is elsewhere stay bound for as long as they exist.
    async fn release(
        &self,
        name: &SessionId,
        is_elsewhere: bool,
        guard: &GuardReport,
    ) -> Result<(), LeaseError> {
        let Some((_, containers)) = guard.lease.sessions.get(name.as_str()) else { return Ok(()) };
        if let Some(engine) = self.core.engine.as_ref().filter(|_| is_elsewhere) {
            for id in containers {
                if !matches!(engine.inspect_container(id).await, Ok(None)) {
                    return Ok(());
                }
            }
        }
        self.order(LeaseOrder::Release { session: name.to_string() }).await.map(drop)
    }
}
