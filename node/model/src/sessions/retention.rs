//! Which points stay when a new one is complete.
//!
//! Must never: expire the last point that has a volume's data, or count time without points.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::FormatLevel;
use longshore_core::machine::LogTime;

use super::backup::OffsiteTaskKind;
use super::command::{SessionError, invalid};
use super::job::{Step, Task};
use super::last_point::{LastPoint, VolumeFate};
use super::point::{POINTS_MAX, Point, PointId, PointReason};
use super::record::{PointPolicy, SCHEDULED_MAX, Session};
use super::table::Context;
use crate::operations::Kept;

/// Most points with a recorded reason for their pin, which keeps a session small. Older points lose
/// the reason and stay pinned.
const LAST_POINTS_MAX: usize = 64;
/// Most bytes of the volume names in one such reason.
const NAMED_BYTES_MAX: usize = 2_048;
/// Most pins for one volume that has shrunk. An inbox or a cache shrinks again and again, and its
/// pins must not use up the session's points.
const SHRINKAGES_MAX: usize = 3;
/// More than this many intervals between two points are an outage.
const OUTAGE_INTERVALS: u64 = 2;

fn time_between(older: &Point, newer: &Point) -> u64 {
    // Points that a recovery has brought back have no log time.
    if newer.taken == LogTime(0) {
        newer.unix_ms.saturating_sub(older.unix_ms)
    } else {
        newer.taken.0.saturating_sub(older.taken.0)
    }
}

/// The points that are older than the schedule's `keep`, once the point `new` follows them.
/// `points` are sorted oldest first.
///
/// A point's age is the sum of the gaps up to `new`. A long gap is an outage, which must not expire
/// the points before it. It counts as nothing if `new` ends it, and otherwise as one interval. If
/// it never counted, points that always take longer than their interval would never expire.
fn beyond_keep<'a>(points: &'a [Point], new: &Point, policy: PointPolicy) -> &'a [Point] {
    let mut age_ms: u64 = 0;
    let mut newer = new;
    for (at, older) in points.iter().enumerate().rev().filter(|(_, point)| point.reason.is_own()) {
        let gap_ms = time_between(older, newer);
        let is_outage = gap_ms > policy.every_ms.saturating_mul(OUTAGE_INTERVALS);
        if !is_outage {
            age_ms = age_ms.saturating_add(gap_ms);
        } else if newer.id != new.id {
            age_ms = age_ms.saturating_add(policy.every_ms);
        }
        if age_ms >= policy.keep_ms {
            return &points[..=at];
        }
        newer = older;
    }
    &[]
}

/// Whether the fleet pins the last point with a volume's data, as it does since release 0.26.0.
fn protects_last_points(context: &Context<'_>) -> bool {
    // Planted bug: the last point with a volume's data expires like any other.
    longshore_core::mutant!("expire-the-last-point-of-a-volume" => return false);
    context.level >= FormatLevel::V0_26
}

impl Session {
    /// Lists a complete point, and removes those that it expires. First it pins an earlier point if
    /// that has data which the new one lacks.
    pub(super) fn add_point(&mut self, context: &Context<'_>, new: Point) -> Result<(), SessionError> {
        // An *own* point has the session's own volumes: not imported or deleted data, nor only a
        // deploy.
        let tracks_volumes = new.reason.is_own() && context.level >= FormatLevel::V0_16;
        if tracks_volumes && let Some(previous) = self.points.iter_mut().rfind(|old| old.reason.is_own()) {
            // Without this pin, the schedule would replace every good point by one of emptied
            // volumes.
            previous.is_pinned |= new.is_far_smaller_than(previous);
        }

        // A point taken after `down` has the project's volumes, although no run uses them. So the
        // runs do not tell which volumes it has, and none counts as departed. `places` has the host
        // of each volume that the project has ever used.
        let is_down = context.level >= FormatLevel::V0_29
            && new.reason == PointReason::Manual
            && !context.places.is_empty()
            && context.operations.of_project(&self.name).next().is_none();
        if protects_last_points(context) && new.reason != PointReason::Import && !is_down {
            self.pin_for_departed_volumes(context)?;
        }

        let expired = self.expired_by(context, &new);
        if self.points.len() - expired.len() >= POINTS_MAX {
            return Err(invalid("the session has 1,000 recovery points, its limit: remove some"));
        }
        self.points.retain(|old| !expired.contains(&old.id));

        if tracks_volumes && !is_down {
            // Records which volumes the new point has, and ends the pins for those that are back.
            self.cover_with(&new, context.operations);
            self.release_returned_volumes();
        }
        self.points.push(new);
        Ok(())
    }

    /// The oldest points, if the schedule's `keep` spans more of them than fit beside a new one.
    /// Otherwise none.
    fn beyond_limit(&self, policy: PointPolicy) -> impl Iterator<Item = &Point> {
        let room = SCHEDULED_MAX.saturating_sub(self.backup.settings.retention.total() + 1);
        let staying = if policy.overflows() { room as usize } else { POINTS_MAX };
        self.own_points().skip(staying)
    }

    /// The points that the schedule no longer needs once `new` is listed.
    fn too_old_for_schedule(&self, context: &Context<'_>, new: &Point) -> BTreeSet<PointId> {
        let Some(policy) = self.policy else { return BTreeSet::new() };
        if !new.reason.is_own() {
            return BTreeSet::new();
        }
        if protects_last_points(context) {
            let too_old = beyond_keep(&self.points, new, policy).iter().chain(self.beyond_limit(policy));
            return too_old.map(|old| old.id).collect();
        }
        // Before release 0.26.0, outages count towards a point's age.
        let is_too_old = |old: &&Point| new.taken.0 >= old.taken.0.saturating_add(policy.keep_ms);
        self.points.iter().filter(is_too_old).map(|old| old.id).collect()
    }

    /// The points that go when `new` is listed.
    fn expired_by(&self, context: &Context<'_>, new: &Point) -> BTreeSet<PointId> {
        let too_old = self.too_old_for_schedule(context, new);

        // The times of the points that stay as the hourly, daily or monthly ones.
        let retention = self.backup.settings.retention;
        let times = self.own_points().chain([new]).map(|point| point.unix_ms);
        let periodic_times =
            if retention.total() > 0 { retention.keep(times, new.unix_ms) } else { BTreeSet::new() };
        let offsite_task = self.backup.task.as_ref().map(|task| task.kind);

        let expires = |old: &&Point| {
            let is_being_copied = offsite_task == Some(OffsiteTaskKind::Copy(old.id));
            // A schedule that no user has asked for must not remove a point that a user has taken.
            let outlasts_default = old.is_by_hand() && self.has_default_schedule();
            if old.is_pinned || is_being_copied || outlasts_default {
                return false;
            }
            match old.reason {
                // The newest intact point of the data that `down --volumes` has deleted stays.
                PointReason::Deleted if self.last_before_deletion() == Some(*old) => false,
                // Any later point of the session has the project's definition too.
                PointReason::Deploy(_) => new.reason != PointReason::Import,
                reason if reason.is_own() && periodic_times.contains(&old.unix_ms) => false,
                _ => too_old.contains(&old.id),
            }
        };
        self.points.iter().filter(expires).map(|old| old.id).collect()
    }

    /// After a restore, forgets the earlier notes that a volume was replaced, shrank or began anew:
    /// the user has chosen which data counts. The points stay pinned.
    pub(crate) fn settle_last_points(&mut self) {
        let Some(restored) = self.restore_since_newest() else { return };
        let only_left = |last: &LastPoint| last.volumes.values().all(|fate| *fate == VolumeFate::Left);
        self.backup.last_points.retain(|_, last| last.noted > restored || only_left(last));
    }

    /// Pins the last point with each volume that the newest point has, but that the present runs no
    /// longer use. Otherwise the schedule would expire all backups of that volume.
    fn pin_for_departed_volumes(&mut self, context: &Context<'_>) -> Result<(), SessionError> {
        let restored = self.restore_since_newest();
        // After a restore, drops the notes that a volume was replaced, shrank or began anew.
        self.settle_last_points();

        // No volume can have departed unless the session's previous point had volumes.
        let previous = self.points.iter().rfind(|old| !old.reason.is_import());
        if !previous.is_some_and(|previous| previous.reason.has_data()) {
            return Ok(());
        }

        let used = context.operations.stateful(&self.name).flat_map(Kept::volumes);
        let used: BTreeSet<&str> = used.map(|volume| self.given_name(volume)).collect();
        // If another volume has come at the same time, the user may have renamed the old one. After
        // a restore, the restore explains the change.
        let has_new_volume = used.iter().any(|volume| self.last_point_with(volume).is_none());
        let fate = if has_new_volume && restored.is_none() { VolumeFate::Replaced } else { VolumeFate::Left };

        let mut departed = Vec::new();
        for volume in self.covered.keys().filter(|volume| !used.contains(volume.as_str())) {
            if let Some(point) = self.last_point_with(volume) {
                departed.push((point.id, volume.clone()));
            }
        }
        for (point, volume) in departed {
            self.keep_last(context, point, volume, fate)?;
        }
        Ok(())
    }

    /// When a restore or an undo has replaced the data, if no point was taken since.
    fn restore_since_newest(&self) -> Option<LogTime> {
        let newest = self.own_points().next()?;
        // Only a job that has reached `Verify` has switched.
        let mut switched =
            self.ended.iter().filter(|data_job| data_job.step == Step::Verify && data_job.id > newest.id.0);
        let restore = switched.rfind(|data_job| matches!(data_job.task, Task::Restore | Task::Undo));
        restore.map(|data_job| data_job.ended)
    }

    /// Ends the fleet's pin on each point whose departed volumes are all back in the newest point,
    /// with their data. A pin that has another reason too, such as a user's wish, stays.
    fn release_returned_volumes(&mut self) {
        for point in &mut self.points {
            let Some(last) = self.backup.last_points.get_mut(&point.id) else { continue };
            last.volumes.retain(|volume, fate| !(fate.can_return() && self.covered.contains_key(volume)));
            if last.volumes.is_empty() {
                point.is_pinned = last.stays_pinned;
                self.backup.last_points.remove(&point.id);
            }
        }
    }

    /// The newest point that may have this volume. `volume` is the name by which users know it, not
    /// the engine's.
    pub fn last_point_with(&self, volume: &str) -> Option<&Point> {
        // `newest()` skips damaged points. If all are damaged, take the latest anyway: after a
        // rebuild no host has it, but an off-site target may.
        let newest = self.newest().or(self.own_points().next());
        // `covered` lists the volumes of the newest point.
        if self.covered.contains_key(volume) {
            return newest;
        }
        // The fleet may have pinned the last point with this volume.
        match self.backup.last_points.iter().rfind(|(_, last)| last.volumes.contains_key(volume)) {
            Some((id, _)) => self.point(*id),
            // Nothing is on record about the volumes, so any point may have this one.
            None if self.covered.is_empty() => self.restorable().next(),
            None => None,
        }
    }

    /// Pins a point as the last one with a volume's data, and records the reason: the volume's
    /// `fate`. The pin ends when the volume is back. Fleets before release 0.26.0 pin nothing.
    pub(super) fn keep_last(
        &mut self,
        context: &Context<'_>,
        id: PointId,
        volume: String,
        fate: VolumeFate,
    ) -> Result<(), SessionError> {
        let point = self.points.iter_mut().find(|point| point.id == id).ok_or(SessionError::NoPoint(id))?;
        let records = &mut *self.backup.last_points;
        // An inbox or a cache shrinks again and again. Its pins must not use up the points.
        let repeats = records.values().filter(|last| last.volumes.get(&volume) == Some(&fate)).count();
        let shrinks_often = fate == VolumeFate::Shrunk && repeats >= SHRINKAGES_MAX;
        if shrinks_often || !protects_last_points(context) {
            return Ok(());
        }

        let last = records.entry(id).or_insert(LastPoint {
            unix_ms: point.unix_ms,
            volumes: BTreeMap::new(),
            noted: context.now,
            // A pin that the point has already, such as a user's, must outlast this record.
            stays_pinned: point.is_pinned,
        });
        point.is_pinned = true;
        last.noted = context.now;

        let named_bytes: usize = last.volumes.keys().map(String::len).sum();
        if let Some(known) = last.volumes.get_mut(&volume) {
            // A later variant of `VolumeFate` overrides an earlier one.
            *known = fate.max(*known);
        } else if named_bytes + volume.len() <= NAMED_BYTES_MAX {
            last.volumes.insert(volume, fate);
        } else {
            // There is no room for the name, so nothing could tell when this volume is back.
            last.stays_pinned = true;
        }
        if records.len() > LAST_POINTS_MAX {
            // The oldest point loses its recorded reason, and stays pinned.
            records.pop_first();
        }
        Ok(())
    }

    /// Notes that a user has pinned or unpinned a point. A user's pin outlasts the fleet's reasons
    /// for a pin, and unpinning ends those reasons.
    pub(super) fn follow_pin(&mut self, id: PointId, is_pinned: bool) {
        if !is_pinned {
            self.backup.last_points.remove(&id);
        } else if let Some(last) = self.backup.last_points.get_mut(&id) {
            last.stays_pinned = true;
        }
    }
}
