//! Makes the guard's list of containers and the session's record agree with each other.
//!
//! The guard learns of a container before the log says that it is guarded. It allows a container of
//! an earlier epoch again only after the log has accepted the new one. And it never allows more
//! time than the log counts on.

use std::sync::atomic::Ordering;

use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, Instant, NodeId};
use longshore_model::control::{LeaseState, NODE_LEASE_MS, longest_lease_ms};
use longshore_model::operations::{CopyState, Kept, OperationId, SessionId};
use longshore_model::projects::is_one_off_name;
use longshore_model::sessions::*;

use super::{LeaseError, Leases, RENEWAL_TIMEOUT};
use crate::docker::{ContainerState, VolumeUser};
use crate::ports::{GuardReport, LeaseOrder, LeaseTimes};

/// The node's lease is closed just in time for the shortest wait among its sessions.
fn times_of(term: Term) -> LeaseTimes {
    let node_lease_ms = longest_lease_ms(term.wait_ms - NOTICED_WITHIN_MS);
    let node_lease_ms = node_lease_ms.clamp(*NODE_LEASE_MS.start(), *NODE_LEASE_MS.end());
    LeaseTimes { lease_ms: term.lease_ms, node_lease_ms }
}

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

    pub(super) async fn read(&self, name: &SessionId) -> Result<Option<SessionInfo>, LeaseError> {
        let read = SessionRead::One { name: name.clone(), with_values: false };
        Ok(self.router.sessions(name.partition(), read).await?.pop())
    }

    /// Returns whether the session has runs on this node. `must_be_sure`: a container may start
    /// next. Without a guard, also an earlier request to arm it must fail that may be on its way.
    pub(super) async fn cover_as(&self, name: &SessionId, must_be_sure: bool) -> Result<bool, LeaseError> {
        let _turn = self.turn(name).await;
        let info = self.read(name).await?;
        let is_here = info.as_ref().is_some_and(|info| self.has_runs_of(info));
        let auto = info.as_ref().and_then(|info| Some((info, info.session.failover.as_ref()?)));
        self.unleased.releases.fetch_add(auto.is_none().into(), Ordering::SeqCst);

        let Ok(guard) = self.order(LeaseOrder::Look).await else {
            if let Some((_, auto)) =
                auto.filter(|(_, auto)| is_here && (must_be_sure || auto.lease.is_some()))
            {
                self.suspend(name, auto, "the guard does not answer").await?;
            }
            return Ok(is_here);
        };
        self.kill_replaced(name, info.as_ref(), &guard).await?;

        let Some((info, auto)) = auto.filter(|_| is_here) else {
            let is_elsewhere = !is_here && info.is_some_and(|info| !info.runs.is_empty());
            self.release(name, is_elsewhere, &guard).await?;
            return Ok(is_here);
        };
        // Until a container is about to start, the session can leave this host without a wait.
        let is_idle = info.session.epoch_at(self.core.me).is_some_and(is_idle_epoch);
        if is_idle && !must_be_sure && !self.is_stopping() {
            return Ok(true);
        }
        match self.why_no_lease(&info.session, &Vec::from_iter(&info.runs), self.core.me, info.now) {
            None => self.bind(info, auto, &guard, must_be_sure).await?,
            Some(why) => {
                let is_suspended = auto.lease.is_none() && self.unleased.suspended.lock().contains(name);
                if !is_suspended {
                    self.suspend(name, auto, why).await?;
                }
                self.release(name, false, &guard).await?;
            }
        }
        // A new guard may not know what its predecessor has frozen.
        if guard.freezes && !guard.lease.is_complete {
            self.thaw(info).await;
        }
        Ok(true)
    }

    /// Only the engine knows which containers a user has paused, so the others stay without it.
    async fn thaw(&self, info: &SessionInfo) {
        let Ok(mut users) = self.containers_of(info).await else { return };
        users.retain(|user| user.state == ContainerState::Running);
        if !users.is_empty() {
            let _ = self
                .order(LeaseOrder::Thaw { containers: users.into_iter().map(|user| user.id).collect() })
                .await;
        }
    }

    /// While no failover may happen, a lease would only let trouble elsewhere stop the containers.
    pub(crate) fn why_no_lease(
        &self,
        session: &Session,
        runs: &[&Kept],
        home: NodeId,
        now: LogTime,
    ) -> Option<&'static str> {
        // Points fail without an engine, but that of a handover does not.
        let has_engine = self.presence.engineless_for(home).is_none();
        if let Some(why) = self.why_no_successor(&session.name, home) {
            Some(why)
        } else if has_engine && session.is_stuck_at_home(runs, now) {
            Some("no mirror is in sync, and no recovery point may be restored")
        } else {
            None
        }
    }

    /// Why the fleet would not take a session away from `home`, whatever copies its data has.
    pub(crate) fn why_no_successor(&self, session: &SessionId, home: NodeId) -> Option<&'static str> {
        if home == self.core.me && self.is_stopping() {
            Some("the node stops")
        } else if !self.could_fail_over(session, home) {
            Some("the other hosts have no majority without this one")
        } else {
            None
        }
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
        // A full disk must not keep the guard from releasing the containers.
        if let Err(error) = self.write_deferred_notes(name).await {
            tracing::debug!(session = %name, %error, "the containers have no notes yet");
        }
        Ok(())
    }

    pub(super) fn has_runs_of(&self, info: &SessionInfo) -> bool {
        info.runs.iter().flat_map(|run| &run.copies).any(|copy| copy.node == self.core.me)
    }

    /// Ends the frozen containers that a failover has replaced, before anything can thaw them.
    async fn kill_replaced(
        &self,
        name: &SessionId,
        info: Option<&SessionInfo>,
        guard: &GuardReport,
    ) -> Result<(), LeaseError> {
        let Some(epoch) = guard.lease.epoch_of(name.as_str()).filter(|_| guard.freezes) else {
            return Ok(());
        };
        let copies = info.iter().flat_map(|info| &info.runs).flat_map(|run| &run.copies);
        let own = Vec::from_iter(copies.filter(|copy| copy.node == self.core.me));
        // An operator who says that this host is off does not wait for the session's lease.
        let was_taken = own.is_empty() && self.state_of(self.core.me, epoch) == LeaseState::Closed;
        if guard.lease.allows(name.as_str(), guard.now_ms) && !was_taken {
            return Ok(());
        }

        let is_wanted = |id: &String| {
            own.iter().any(|copy| matches!(&copy.state, CopyState::Up { container, .. } if container == id))
        };
        let mut containers = guard.lease.containers_of(name.as_str()).to_vec();
        containers.retain(|id| !is_wanted(id));
        longshore_core::mutant!("thaw-replaced-containers" => {
            return self.order(LeaseOrder::Release { session: name.to_string() }).await.map(drop);
        });
        if !containers.is_empty() {
            self.order(LeaseOrder::Kill { containers }).await?;
        }
        Ok(())
    }

    async fn containers_of(&self, info: &SessionInfo) -> Result<Vec<VolumeUser>, LeaseError> {
        let mut users = self.host()?.users(&info.volumes()).await?;
        users.retain(|it| {
            info.has_container(&it.name) || is_one_off_name(info.session.name.as_str(), &it.name)
        });
        Ok(users)
    }

    /// The times with which to arm a session. `None`: the fleet does not know such times yet.
    fn term_for(&self, session: &Session, guard: &GuardReport) -> Option<Term> {
        let mut term = session.wanted_term(self.own_timing());
        if !guard.freezes {
            term.lease_ms = self.own_timing().node_lease_ms;
        }
        (self.core.formats.agreed() >= FormatLevel::V0_27).then_some(term)
    }

    async fn bind(
        &self,
        info: &SessionInfo,
        auto: &AutoFailover,
        guard: &GuardReport,
        must_be_sure: bool,
    ) -> Result<(), LeaseError> {
        let name = &info.session.name;
        let me = self.core.me;
        let former_epoch = guard.lease.epoch_of(name.as_str());
        let armed_epoch = info.session.epoch_at(me);
        let is_idle = armed_epoch.is_some_and(is_idle_epoch);
        let containers =
            if self.presence.engineless_for(me).is_some() && former_epoch.is_some() && !must_be_sure {
                // No container can have been added since the guard was told.
                guard.lease.containers_of(name.as_str()).to_vec()
            } else {
                self.containers_of(info).await?.into_iter().map(|user| user.id).collect()
            };

        let term = self.term_for(&info.session, guard);
        let times = term.filter(|_| guard.freezes).map(times_of);
        let bind = |epoch, times| LeaseOrder::Bind {
            session: name.to_string(),
            epoch,
            containers: containers.clone(),
            times,
        };
        let epoch = self.renew_or_open(times).await?;
        // Only now: if there is no lease to be had, the containers must start without one.
        self.unleased.suspended.lock().remove(name);
        self.defer_notes(name, &containers).await?;
        if armed_epoch == Some(epoch) && *auto.term == term {
            return self.order(bind(epoch, times)).await.map(drop);
        }

        let counted = match *auto.term {
            _ if armed_epoch.is_none() || is_idle => times,
            Some(old) => times.map(|new| LeaseTimes { lease_ms: new.lease_ms.min(old.lease_ms), ..new }),
            None => None,
        };
        if info.home() != Ok(Some(me)) {
            if is_idle {
                self.router
                    .change_session(name, SessionChange::Arm { seen: auto.changed, lease: None })
                    .await??;
            }
            return self.order(bind(epoch, counted)).await.map(drop);
        }
        self.order(bind(former_epoch.unwrap_or(epoch), counted)).await?;
        let seen = auto.changed;
        let arm = match term {
            Some(term) => SessionChange::Failover(FailoverChange::Arm { seen, node: me, epoch, term }),
            None => SessionChange::Arm { seen, lease: Some((me, epoch)) },
        };
        self.router.change_session(name, arm).await??;
        self.order(bind(epoch, times)).await.map(drop)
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
            // A frozen engine would hold up all other sessions.
            if self.presence.engineless_for(self.core.me).is_some() {
                return Ok(());
            }
            for id in containers {
                if !matches!(engine.inspect_container(id).await, Ok(None)) {
                    return Ok(());
                }
            }
        }
        self.order(LeaseOrder::Release { session: name.to_string() }).await.map(drop)
    }
}
