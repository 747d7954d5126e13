//! Automatic failover of a session. Since release 0.11.0.
//!
//! A session is *armed* once its home has told the log that its guard enforces a
//! [node lease](crate::control::leases) for all its containers. Only that epoch's end allows a
//! failover. A home that returns must arm the session with a new epoch before it starts a
//! container, and the log puts that in order with the failover's switch: only the first of the two
//! succeeds.
//!
//! While no container runs, and none can start before the home has armed the session, it has an
//! *idle epoch*. That belongs to no lease, so a failover need not wait for its end.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::command::{SessionError, SessionReply, home_of, invalid};
use super::job::{EndedJob, JobId, Step, Task};
use super::mirror_takeover::NO_LOSS_MS;
use super::point::{Point, PointId};
use super::record::{AutoFailover, Session};
use super::table::{Context, Replied, Stored};
use super::wait::{Term, WAIT_MS, Wait};
use crate::operations::Kept;

/// A session that has failed over this often within [`FAILOVERS_WITHIN_MS`] stays where it is: the
/// cause probably moves with it.
pub const FAILOVERS_MAX: usize = 3;
pub const FAILOVERS_WITHIN_MS: u64 = 600_000;

/// The first idle epoch. Those of leases are indexes of a log, and never get this far.
const IDLE_EPOCHS: u64 = 1 << 63;

/// Whether an epoch stands for a time in which no container runs. Since release 0.27.0.
pub fn is_idle_epoch(epoch: u64) -> bool {
    epoch >= IDLE_EPOCHS
}

/// A new idle epoch. The command's place in the log sets it apart from earlier ones.
fn new_idle_epoch(context: &Context<'_>) -> u64 {
    IDLE_EPOCHS + context.id.index
}

/// A change of automatic failover. Since release 0.27.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum FailoverChange {
    SetWait {
        wait_ms: u64,
    },
    /// As [`SessionChange::Arm`](super::SessionChange::Arm), with the times that the guard keeps.
    Arm {
        seen: JobId,
        node: NodeId,
        epoch: u64,
        term: Term,
    },
    /// The home has no engine, and its guard has ended the containers.
    HandOver {
        seen: JobId,
        node: NodeId,
    },
    /// An operator says that the host with this epoch is off.
    EndWait {
        epoch: u64,
    },
    /// Forgets the writes that were set aside until then.
    Accept {
        until: LogTime,
    },
}

/// Why a session does not fail over by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stays {
    /// It has no point, or only those from before a restore, whose data an operator has discarded.
    NoPoint,
    /// The newest point is older than this many ms.
    LosesMoreThan(u64),
    /// It has failed over [`FAILOVERS_MAX`] times recently.
    TooOften,
}

impl AutoFailover {
    /// Arms or disarms the session, and clears what belonged to the former lease.
    fn set_lease(&mut self, context: &Context<'_>, lease: Option<(NodeId, u64)>) {
        self.lease = lease;
        self.changed = context.id;
        *self.term = None;
        *self.is_handed_over = false;
    }

    /// Whether a return to a point that was `taken` would lose more than is allowed.
    pub fn would_lose_too_much(&self, taken: LogTime, last_write: LogTime) -> bool {
        longshore_core::mutant!("ignore-max-loss" => return false);
        last_write.0.saturating_sub(taken.0) > self.max_loss_ms
    }
}

impl Session {
    /// The epoch with which the session is armed, if that is one of `home`.
    pub fn epoch_at(&self, home: NodeId) -> Option<u64> {
        let (node, epoch) = self.failover.as_ref()?.lease?;
        (node == home).then_some(epoch)
    }

    /// Whether no container has written since the newest point, and none can.
    pub fn is_wholly_saved(&self) -> bool {
        let Some((auto, point)) = self.failover.as_ref().zip(self.newest()) else { return false };
        // An *idle epoch* takes the place of a lease while no container runs. None can start until
        // the home has put a new lease on record.
        let is_idle = auto.lease.is_some_and(|(_, epoch)| is_idle_epoch(epoch));
        // Planted bug: an idle session counts as saved, even without a point of its last writes.
        longshore_core::mutant!("hand-over-without-a-last-point" => return is_idle);

        // In a hand-over, the home has lost its Docker engine, and its guard has ended the
        // containers. Only a point that began later has their last writes. `point_began` and
        // `auto.changed`, which is then the hand-over, are places in the log.
        let PointId(point_began) = point.id;
        let has_last_writes = !*auto.is_handed_over || point_began > auto.changed;
        // A point from before `points_from` has data that a restore has discarded.
        is_idle && has_last_writes && point.taken >= auto.points_from
    }

    /// Whether the home has ended the containers for lack of an engine (a *hand-over*), and must
    /// still take a last point, so that the session can leave without a loss. False once an attempt
    /// at that point has failed: the home then counts as dead.
    pub fn awaits_last_point(&self) -> bool {
        let Some(auto) = &self.failover else { return false };
        let is_handed_over = *auto.is_handed_over && auto.lease.is_some();
        let is_failed_last_point = |ended: &EndedJob| {
            ended.id > auto.changed && ended.error.is_some() && matches!(ended.task, Task::Point { .. })
        };
        is_handed_over && !self.is_wholly_saved() && !self.ended.iter().any(is_failed_last_point)
    }

    /// Whether no failover could begin, now or after the next point. A lease would then only let
    /// trouble on other hosts stop the containers.
    pub fn is_stuck_at_home(&self, runs: &[&Kept], now: LogTime) -> bool {
        if self.lossless_mirror(runs).is_some() {
            return false;
        }
        if self.failover.as_ref().is_some_and(AutoFailover::allows_no_loss) {
            return true;
        }
        let points_fail = self.last_attempt.as_ref().is_some_and(|last| last.error.is_some());
        match self.failover_point(runs, now, now) {
            Ok(_) => false,
            Err(Stays::TooOften) => true,
            // The next point cures both, unless points fail.
            Err(Stays::NoPoint | Stays::LosesMoreThan(_)) => points_fail,
        }
    }

    /// The point that an automatic failover would restore. `last_write`: the latest time at which
    /// the containers can have written.
    ///
    /// # Errors
    /// If it must not begin.
    pub fn failover_point(&self, runs: &[&Kept], now: LogTime, last_write: LogTime) -> Result<&Point, Stays> {
        let (auto, point) = self.failover.as_ref().zip(self.newest()).ok_or(Stays::NoPoint)?;
        let recent_failovers = auto.happened.iter().filter(|at| now.0 < at.0 + FAILOVERS_WITHIN_MS).count();
        if recent_failovers >= FAILOVERS_MAX {
            return Err(Stays::TooOften);
        }
        // A point is of no use if a later restore has discarded its data, or if it lacks a volume.
        let has_discarded_data = point.taken < auto.points_from;
        if has_discarded_data || self.uncovered(point, runs).is_some() {
            return Err(Stays::NoPoint);
        }
        if auto.would_lose_too_much(point.taken, last_write) && !self.is_wholly_saved() {
            return Err(Stays::LosesMoreThan(auto.max_loss_ms));
        }
        Ok(point)
    }

    /// Fails if a job counts on the end of an epoch with which the session is not armed.
    pub(super) fn check_epoch(&self, task: &Task, home: Option<NodeId>) -> Result<(), SessionError> {
        match task {
            Task::AutoFailover { epoch } if home.and_then(|home| self.epoch_at(home)) != Some(*epoch) => {
                Err(SessionError::Changed)
            }
            _ => Ok(()),
        }
    }

    /// Ends the lease of the containers that a switch has replaced, and notes which points a later
    /// failover may use.
    pub(super) fn disarm_after_switch(&mut self, context: &Context<'_>) {
        let newest = self.newest().map(|point| point.id);
        let (Some(auto), Some(data_job)) = (&mut self.failover, &self.job) else { return };

        // No container has written to the new volumes yet, so the session gets an *idle epoch*,
        // whose end a failover need not wait for. But a switch back, in the step `Verify`, returns
        // to volumes with writes that no point has, and so does a promotion.
        let knows_idle_epochs = context.level >= FormatLevel::V0_27;
        let is_idle = knows_idle_epochs && data_job.step != Step::Verify && !data_job.is_promotion();
        let lease = if is_idle { self.home.map(|home| (home, new_idle_epoch(context))) } else { None };
        auto.set_lease(context, lease);

        // Below, clearing `last_attempt` makes the next point due at once.
        let has_restored_newest = data_job.source.as_ref().map(|point| point.id) == newest;
        match data_job.task {
            // A move or a promotion discards nothing that a point has, so all points stay usable.
            Task::Move => {}
            Task::Failover { .. } if data_job.is_promotion() => {}
            // Only a new mirror in sync allows the next one, so these need no limit.
            Task::AutoFailover { .. } if data_job.is_promotion() => self.last_attempt = None,
            Task::AutoFailover { .. } if has_restored_newest => {
                // Counts this failover, for the limit on failovers in a row.
                let surplus = auto.happened.len().saturating_sub(FAILOVERS_MAX - 1);
                auto.happened.drain(..surplus);
                auto.happened.push(context.now);
                if knows_idle_epochs {
                    // Otherwise the next failover would return to the same old point.
                    self.last_attempt = None;
                }
            }
            // The points so far have data that this switch has discarded.
            _ => {
                auto.points_from = context.now;
                self.last_attempt = None;
            }
        }
    }
}

impl Stored {
    /// Turns automatic failover on, or changes the most that it may lose. `None` turns it off.
    pub(super) fn set_failover(&mut self, context: &Context<'_>, max_loss_ms: Option<u64>) -> Replied {
        let session = &mut self.session;
        let Some(max_loss_ms) = max_loss_ms else {
            session.failover = None;
            return Ok(SessionReply::Done);
        };
        if session.policy.is_none() && max_loss_ms != NO_LOSS_MS {
            return Err(invalid("automatic failover needs a schedule of recovery points"));
        }

        if let Some(auto) = &mut session.failover {
            auto.max_loss_ms = max_loss_ms;
        } else {
            // Before release 0.27.0, a failover waits only for the end of the lease.
            let wait = if context.level >= FormatLevel::V0_27 { Wait::Usual } else { Wait::OfLease };
            session.failover = Some(AutoFailover {
                max_loss_ms,
                wait: wait.into(),
                term: None.into(),
                is_handed_over: false.into(),
                lease: None,
                changed: context.id,
                // No restore has ruled out any point yet.
                points_from: LogTime(0),
                happened: Vec::new(),
            });
        }
        Ok(SessionReply::Done)
    }

    /// Binds the session to a node's lease epoch, or disarms it. Fails if that node is not the
    /// home, or if the lease was changed after the log position `seen`, as by a failover's switch.
    pub(super) fn arm(
        &mut self,
        context: &Context<'_>,
        seen: JobId,
        lease: Option<(NodeId, u64)>,
    ) -> Result<&mut AutoFailover, SessionError> {
        let home = home_of(context.operations.stateful(&self.session.name));
        let is_home = lease.is_none_or(|(node, _)| home == Ok(Some(node)));
        let auto = self.session.failover.as_mut().ok_or(SessionError::Changed)?;
        if auto.changed != seen || !is_home {
            return Err(SessionError::Changed);
        }
        auto.set_lease(context, lease);
        Ok(auto)
    }

    /// Applies a change of automatic failover. To *arm* the session is to bind its containers to
    /// one epoch of the home's lease; only the end of that epoch allows a failover.
    pub(super) fn change_failover(&mut self, context: &Context<'_>, change: FailoverChange) -> Replied {
        match change {
            FailoverChange::SetWait { wait_ms } => {
                if !WAIT_MS.contains(&wait_ms) {
                    return Err(invalid("the wait before a failover is 10 s to 1 hour"));
                }
                let Some(auto) = &mut self.session.failover else {
                    return Err(invalid("only automatic failover has a wait"));
                };
                *auto.wait = Wait::Chosen(wait_ms);
            }
            FailoverChange::Arm { seen, node, epoch, term } => {
                // `term` has the lengths of the lease and of the wait before a failover. They must
                // not change under a failover that has begun for this epoch.
                let data_job = self.session.job.as_ref();
                if data_job.is_some_and(|data_job| data_job.task == Task::AutoFailover { epoch }) {
                    return Err(SessionError::Changed);
                }
                let auto = self.arm(context, seen, Some((node, epoch)))?;
                *auto.term = Some(term);
            }
            FailoverChange::HandOver { seen, node } => {
                // The containers have ended, so an idle epoch replaces the lease.
                let auto = self.arm(context, seen, Some((node, new_idle_epoch(context))))?;
                *auto.is_handed_over = true;
            }
            FailoverChange::EndWait { epoch } => {
                let auto = self.session.failover.as_mut().ok_or(SessionError::Changed)?;
                let is_armed_with_epoch = auto.lease.is_some_and(|(_, armed)| armed == epoch);
                if !is_armed_with_epoch {
                    return Err(SessionError::Changed);
                }
                // An operator has said that the home is off, so neither lease nor wait is left.
                *auto.term = Some(Term::OVER);
            }
            // A user accepts the loss of the writes that failovers have left behind until then.
            FailoverChange::Accept { until } => self.session.set_aside.retain(|entry| entry.switched > until),
        }
        Ok(SessionReply::Done)
    }
}
