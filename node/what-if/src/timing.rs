//! How long an application is down, and how old its points are. Times are in ms.

use longshore_api::types::WhatIfEvent;
use longshore_core::machine::LogTime;
use longshore_model::projects::{Patience, crowd_patience_ms};
use longshore_model::sessions::{Session, Task};

use crate::course::Course;
use crate::fleet::{Application, service_of};

/// For the failure detector, an election, and the next pass of the new leader.
pub(crate) const NOTICE_MS: u64 = 2_500;
/// An engine creates a network and starts a container within this time.
const START_MS: u64 = 2_000;
/// Docker's default.
const STOP_GRACE_S: u32 = 10;
/// For the scheduler's pass, and a point that takes longer than the last ones.
const POINT_SLACK_MS: u64 = 2_000;
/// Bytes in a ms, at 200 and at 50 MiB/s.
const SPEEDS: [u64; 2] = [(200 << 20) / 1_000, (50 << 20) / 1_000];

impl Application {
    /// Log time stands still while a group has no leader, and wall clocks differ. The larger
    /// counts.
    pub(crate) fn age_ms(&self, taken: LogTime, unix_ms: u64) -> u64 {
        self.copy.at.time.0.saturating_sub(taken.0).max(self.copy.unix_ms.saturating_sub(unix_ms))
    }

    /// How much later than its time a point may be complete.
    pub(crate) fn point_delay_ms(&self) -> u64 {
        let ended = self.copy.session().into_iter().flat_map(|it| &it.ended);
        let points = ended.filter(|it| matches!(it.task, Task::Point { .. }) && it.error.is_none());
        points.map(|it| it.took_ms).max().unwrap_or(0) + POINT_SLACK_MS
    }

    /// The highest age of the newest point. `None`: it has no schedule, or does not keep it.
    pub(crate) fn point_age_max_ms(&self) -> Option<u64> {
        let session = self.copy.session()?;
        let (most, newest) = (session.policy?.every_ms + self.point_delay_ms(), session.newest()?);
        let is_failing = session.last_attempt.as_ref().is_some_and(|it| it.error.is_some());
        // The scheduler goes by log time. Whatever the wall clocks add to that raises the bound.
        let logged_ms = self.copy.at.time.0.saturating_sub(newest.taken.0);
        let added_ms = self.age_ms(newest.taken, newest.unix_ms) - logged_ms;
        (logged_ms <= most && !is_failing).then_some(most + added_ms)
    }

    /// The part of that age which comes from the clocks. A new point would have it too.
    pub(crate) fn clock_lead_ms(&self) -> u64 {
        let lead_ms =
            || Some(self.point_age_max_ms()? - self.copy.session()?.policy?.every_ms - self.point_delay_ms());
        lead_ms().unwrap_or(0)
    }
}

impl Course<'_> {
    /// What the target of its volumes must write.
    pub(crate) fn restored_bytes(&self) -> u64 {
        if self.has_promoted() {
            return 0;
        }
        let Some((session, target)) = self.application.copy.session().zip(self.target) else { return 0 };
        session.newest().map_or(0, |it| it.bytes).saturating_sub(session.warm_bytes(target))
    }

    /// A cold restore is at least as slow as the last one may have been.
    fn restore_ms(&self, session: &Session) -> [u64; 2] {
        let [least, most] = SPEEDS.map(|speed| self.restored_bytes() / speed);
        let last = session.ended.iter().rfind(|it| it.task == Task::Restore && it.error.is_none());
        let copies_everything = session.backup.warm.is_none() && !self.has_promoted();
        match last {
            Some(last) if copies_everything => [least.min(last.took_ms / 2), most.max(last.took_ms)],
            _ => [least, most],
        }
    }

    /// Until the first container can start.
    fn wait_ms(&self) -> [u64; 2] {
        let (fleet, copy) = (self.situation.fleet, &self.application.copy);
        if matches!(self.situation.kind, WhatIfEvent::Drain | WhatIfEvent::Deploy) {
            let stopped = copy.runs().filter(|run| self.stopped.contains(&service_of(run)));
            let grace_s = stopped.map(|run| run.spec.container.stop_grace_s.unwrap_or(STOP_GRACE_S)).max();
            let last_point_ms = self.target.map_or(0, |_| self.application.point_delay_ms());
            return [0, u64::from(grace_s.unwrap_or(0)) * 1_000 + last_point_ms];
        }
        if let Some((session, home)) = self.target.and(copy.session()).zip(self.application.home()) {
            // The target fills its volumes during the wait.
            let [least, most] = self.restore_ms(session);
            let wait_ms = fleet.term(session, home).wait_ms;
            return [least.max(wait_ms.saturating_sub(NOTICE_MS)), most.max(wait_ms) + NOTICE_MS];
        }
        let ms = match copy.project().map(|it| it.continuity.patience) {
            Some(Patience::For(ms)) => ms.max(fleet.move_after_ms),
            Some(_) => fleet.move_after_ms,
            None => fleet.replace_after_ms,
        };
        let lost = Vec::from_iter(fleet.hosts.states.keys().filter(|node| !self.situation.is_left(**node)));
        let ms = ms.max(crowd_patience_ms(lost.len(), fleet.hosts.states.len()));
        let grown = lost
            .iter()
            .filter_map(|node| fleet.patience_ms.get(node))
            .filter(|ms| **ms > fleet.replace_after_ms);
        let most = grown.copied().fold(ms, u64::max) + NOTICE_MS;
        // It follows a project with data on its network only after that one's failover.
        let home = self.copy.project().and_then(|project| project.home);
        let followed = home.and_then(|home| self.application.neighbours_down_ms.get(&home));
        followed.map_or([ms, most], |other| [ms.max(other[0]), most.max(other[1])])
    }

    /// At least and at most, in whole seconds.
    pub(crate) fn down_ms(&self) -> [u64; 2] {
        let ([least, most], arrivals) = (self.wait_ms(), self.arrivals());
        let fetched = self.application.supplies.iter().filter(|it| {
            let lacks = arrivals.iter().any(|(name, node)| *name == it.service && !it.ready.contains(node));
            lacks && self.stopped.contains(&it.service)
        });
        let most = most + self.waves.max(1) * START_MS + fetched.map(|it| it.bytes / SPEEDS[1]).sum::<u64>();
        [least / 1_000 * 1_000, most.next_multiple_of(1_000)]
    }
}
