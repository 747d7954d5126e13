//! The writes that failovers have left on their old hosts, until somebody accepts their loss. Since
//! release 0.27.0.

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::job::{DataJob, EndedJob, Task};
use super::point::{Point, PointId};
use super::record::Session;
use super::table::Context;

/// Most entries of a session. Older entries go, but their generations and points stay.
const SET_ASIDE_MAX: usize = 16;
/// Pause after the writes could not be saved.
const SAVE_RETRY_MS: u64 = 300_000;

/// The writes between a recovery point and the failover to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SetAside {
    /// The retained generation that has the writes.
    pub generation: u32,
    /// The host of that generation.
    pub node: NodeId,
    /// The wall clock at the point.
    pub from_ms: u64,
    /// The wall clock by which the old containers had stopped.
    pub until_ms: u64,
    /// When the failover has switched.
    pub switched: LogTime,
    /// The pinned point that was made of the generation.
    pub point: Option<PointId>,
}

impl Session {
    /// Updates the list of writes that failovers have left on old hosts, for a switch of volumes
    /// that is about to happen. `returns_to` is the retained generation that comes back, if the
    /// switch is an undo or a switch back.
    pub(super) fn note_set_aside(&mut self, context: &Context<'_>, returns_to: Option<u32>) {
        // Planted bug: nothing reports the writes that a failover has lost.
        longshore_core::mutant!("set-writes-aside-in-silence" => return);
        if context.level < FormatLevel::V0_27 {
            return;
        }
        let Some(data_job) = &self.job else { return };
        // A return to a retained generation restores no point.
        let source = if returns_to.is_none() { data_job.source.as_ref() } else { None };
        let restored_point = source.map(|point| point.id);
        let new_entry = source.and_then(|point| self.writes_left_by(data_job, point, context));

        // Writes that this switch brings back are no longer set aside.
        self.set_aside.retain(|entry| {
            let returns_as_generation = Some(entry.generation) == returns_to;
            let returns_as_point = entry.point.is_some() && entry.point == restored_point;
            !returns_as_generation && !returns_as_point
        });
        if let Some(entry) = new_entry {
            self.add_set_aside(entry);
        }
    }

    pub(super) fn add_set_aside(&mut self, entry: SetAside) {
        self.set_aside.push(entry);
        let surplus = self.set_aside.len().saturating_sub(SET_ASIDE_MAX);
        self.set_aside.drain(..surplus);
    }

    /// The writes that stay on the session's old host if `data_job` switches to `point`. `None`:
    /// the job is no failover, the point has all writes, or there is no old host.
    fn writes_left_by(&self, data_job: &DataJob, point: &Point, context: &Context<'_>) -> Option<SetAside> {
        let is_newest = self.newest().is_some_and(|newest| point.id >= newest.id);
        if !data_job.task.is_failover() || (is_newest && self.is_wholly_saved()) {
            return None;
        }
        // An automatic failover may have waited for a while after the old containers were frozen.
        let stopped_ms = context.unix_ms.saturating_sub(self.frozen_before_the_switch_ms());
        Some(SetAside {
            generation: self.generation(),
            node: data_job.home?,
            from_ms: point.unix_ms,
            until_ms: stopped_ms.max(point.unix_ms),
            switched: context.now,
            // No recovery point has been made of these writes yet.
            point: None,
        })
    }

    /// Notes the point that [`Task::Save`] has made.
    pub(super) fn note_saved(&mut self, point: PointId) {
        let saved = self.generations.chosen.map(|chosen| chosen.number);
        for entry in self.set_aside.iter_mut().filter(|entry| Some(entry.generation) == saved) {
            entry.point = Some(point);
        }
    }

    /// The set-aside writes that can be saved as a point, if their hosts respond: they have no
    /// point yet, and their volumes have not expired. Returns none for a while after a failed save.
    pub fn unsaved(&self, now: LogTime) -> impl Iterator<Item = &SetAside> {
        let has_just_failed = |ended: &EndedJob| {
            ended.task == Task::Save && ended.error.is_some() && now.0 < ended.ended.0 + SAVE_RETRY_MS
        };
        let must_pause = self.ended.iter().any(has_just_failed);
        self.set_aside.iter().filter(move |entry| {
            let exists = self.generations.available(now).any(|listed| listed.number == entry.generation);
            exists && entry.point.is_none() && !must_pause
        })
    }

    /// Whether the entry's writes directly follow the newest point, so that its volumes have newer
    /// data than that point. False if a later restore has discarded that data.
    pub(super) fn continues_newest(&self, entry: &SetAside) -> bool {
        let is_restored_since = self.failover.as_ref().is_some_and(|auto| auto.points_from > entry.switched);
        !is_restored_since && self.newest().is_some_and(|point| point.unix_ms == entry.from_ms)
    }

    /// The last point that was made of set-aside writes and is newer than the session's newest
    /// point. It is dated to the failover that has left those writes.
    pub(super) fn newest_saved(&self) -> Option<Point> {
        self.set_aside.iter().rev().filter(|entry| self.continues_newest(entry)).find_map(|entry| {
            let point = self.point(entry.point?).filter(|point| !point.is_damaged)?;
            Some(Point { taken: entry.switched, ..point.clone() })
        })
    }
}
