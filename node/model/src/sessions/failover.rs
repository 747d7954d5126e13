//! Automatic failover of a session. Since release 0.11.0.
//!
//! A session is *armed* once its home has told the log that its guard enforces a
//! [node lease](crate::control::leases) for all its containers. Only that epoch's end allows a
//! failover. A home that returns must arm the session with a new epoch before it starts a
//! container, and the log puts that in order with the failover's switch: only the first of the two
//! succeeds.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::{SessionError, SessionReply, home_of, invalid};
use super::job::{JobId, Task};
use super::point::Point;
use super::record::{AutoFailover, Session};
use super::table::{Context, Replied, Stored};
use crate::operations::Kept;

/// A session that has failed over so often in this time stays: the cause probably moves with it.
pub const FAILOVERS_MAX: usize = 3;
pub const FAILOVERS_WITHIN_MS: u64 = 600_000;

/// Why a session does not fail over by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stays {
    /// It has no point, or only those from before a restore, whose data an operator has discarded.
    NoPoint,
    /// The newest point is older than this many ms.
    LosesMoreThan(u64),
    TooOften,
}

impl AutoFailover {
    /// Whether a return to a point that was `taken` would lose more than is allowed.
    pub fn would_lose_too_much(&self, taken: LogTime, last_write: LogTime) -> bool {
        longshore_core::mutant!("ignore-max-loss" => return false);
        last_write.0.saturating_sub(taken.0) > self.max_loss_ms
    }
}

impl Session {
    /// The epoch with which the session is armed, if that is one of `home`.
    pub fn epoch_at(&self, home: NodeId) -> Option<u64> {
        self.failover.as_ref()?.lease.filter(|(node, _)| *node == home).map(|(_, epoch)| epoch)
    }

    /// The point that an automatic failover would restore. `last_write`: the latest time at which
    /// the containers can have written.
    ///
    /// # Errors
    /// If it must not begin.
    pub fn failover_point(&self, runs: &[&Kept], now: LogTime, last_write: LogTime) -> Result<&Point, Stays> {
        let (auto, point) = self.failover.as_ref().zip(self.newest()).ok_or(Stays::NoPoint)?;
        let is_recent = |at: &&LogTime| now.0 < at.0 + FAILOVERS_WITHIN_MS;
        match point.taken {
            _ if auto.happened.iter().filter(is_recent).count() >= FAILOVERS_MAX => Err(Stays::TooOften),
            taken if taken < auto.points_from || self.uncovered(point, runs).is_some() => Err(Stays::NoPoint),
            taken if auto.would_lose_too_much(taken, last_write) => {
                Err(Stays::LosesMoreThan(auto.max_loss_ms))
            }
            _ => Ok(point),
        }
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

    /// After a switch, the containers are others.
    pub(super) fn disarm_after_switch(&mut self, context: &Context<'_>) {
        let newest = self.newest().map(|point| point.id);
        let (Some(auto), Some(job)) = (&mut self.failover, &self.job) else { return };
        (auto.lease, auto.changed) = (None, context.id);
        match job.task {
            Task::Move => {}
            Task::AutoFailover { .. } if job.source.as_ref().map(|point| point.id) == newest => {
                auto.happened.drain(..auto.happened.len().saturating_sub(FAILOVERS_MAX - 1));
                auto.happened.push(context.now);
            }
            // That makes the next point due.
            _ => (auto.points_from, self.last_attempt) = (context.now, None),
        }
    }
}

impl Stored {
    pub(super) fn set_failover(&mut self, context: &Context<'_>, max_loss_ms: Option<u64>) -> Replied {
        let session = &mut self.session;
        match (max_loss_ms, &mut session.failover) {
            (None, auto) => *auto = None,
            (Some(_), _) if session.policy.is_none() => {
                return Err(invalid("automatic failover needs a schedule of recovery points"));
            }
            (Some(max_loss_ms), Some(auto)) => auto.max_loss_ms = max_loss_ms,
            (Some(max_loss_ms), auto) => {
                let (changed, points_from, happened) = (context.id, LogTime(0), Vec::new());
                *auto = Some(AutoFailover { max_loss_ms, lease: None, changed, points_from, happened });
            }
        }
        Ok(SessionReply::Done)
    }

    pub(super) fn arm(
        &mut self,
        context: &Context<'_>,
        seen: JobId,
        lease: Option<(NodeId, u64)>,
    ) -> Replied {
        let home = home_of(context.operations.stateful(&self.session.name));
        let is_home = lease.is_none_or(|(node, _)| home == Ok(Some(node)));
        let auto = self.session.failover.as_mut().filter(|auto| auto.changed == seen && is_home);
        let auto = auto.ok_or(SessionError::Changed)?;
        (auto.lease, auto.changed) = (lease, context.id);
        Ok(SessionReply::Done)
    }
}
