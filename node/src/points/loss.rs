//! How much an automatic failover would lose: the time from a point to the last possible write.
//!
//! Log time stands still while a group has no leader, but containers go on writing. So each replica
//! also counts on its own clock, from when it has first seen the point. For the time before
//! that, it has only the wall clocks.

use std::collections::BTreeMap;

use longshore_core::machine::LogTime;
use longshore_core::{Instant, NodeId};
use longshore_model::operations::SessionId;
use longshore_model::sessions::{Point, PointId, Session};

use super::Points;
use crate::fleet::ring::Replicas;

/// When this node first saw the newest point of a session with automatic failover.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    point: PointId,
    first_seen: Instant,
    /// How old the point was then.
    age_ms: u64,
}

pub(super) type Sightings = BTreeMap<SessionId, Sighting>;

impl Points {
    /// Notes the newest point of each session with automatic failover, in all replicas on this
    /// node.
    pub(super) fn note_sightings(&self, replicas: &Replicas) {
        let before = self.sightings.lock().clone();
        let mut sightings = Sightings::new();
        for (_, replica) in replicas.all() {
            replica.with_state(|state| {
                for session in state.sessions().all() {
                    if let Some(sighting) = self.sighting_of(session, &before) {
                        sightings.insert(session.name.clone(), sighting);
                    }
                }
            });
        }
        *self.sightings.lock() = sightings;
    }

    /// When this node first saw the session's newest point: as noted `before`, or else now. `None`:
    /// the session has no automatic failover, or no point.
    fn sighting_of(&self, session: &Session, before: &Sightings) -> Option<Sighting> {
        session.failover.as_ref()?;
        let point = session.newest()?;
        let now = Instant::now();
        Some(match before.get(&session.name) {
            Some(known) if known.point == point.id => *known,
            _ => {
                Sighting { point: point.id, first_seen: now, age_ms: self.age_at_first_sight(session, point) }
            }
        })
    }

    /// The age of a point by the wall clocks, or 0 if they cannot be trusted. It matters because a
    /// replica that was cut off sees a point late.
    fn age_at_first_sight(&self, session: &Session, point: &Point) -> u64 {
        let age_ms = self.wall_age_ms(session, point.unix_ms);
        // If the skew of the home's clock is unknown, a small age may be nothing but that skew.
        let is_skew_known = session.home.is_some_and(|home| self.core.clock_skew_ms(home).is_some());
        let predates_this_process = || u128::from(age_ms) > self.core.started.elapsed().as_millis();
        if is_skew_known || predates_this_process() { age_ms } else { 0 }
    }

    /// The latest time at which the containers on `home` can have written, if they fail over now.
    pub(super) fn latest_write(
        &self,
        session: &Session,
        home: NodeId,
        point: &Point,
        now: LogTime,
    ) -> LogTime {
        // This node notes a point's age when it first sees the point, and goes on with its own clock.
        let sighting = self.sightings.lock().get(&session.name).copied();
        let age_ms = match sighting {
            // Only a point of the session's own, present volumes is as old as its log entry. The
            // age of any other, such as an imported one, says nothing about log time.
            _ if !point.reason.is_own() => 0,
            Some(seen) if seen.point == point.id => {
                seen.age_ms + seen.first_seen.elapsed().as_millis() as u64
            }
            _ => self.age_at_first_sight(session, point),
        };

        // Log time lags behind if the group was without a leader.
        let true_now_ms = now.0.max(point.taken.0 + age_ms);
        LogTime(true_now_ms.saturating_add_signed(self.leases.writes_end_in_ms(session, home)))
    }
}
