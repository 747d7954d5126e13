//! What the metrics show of mirrors. It asks no other node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_api::types::MirrorState;
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, Runtime};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::sessions::{DataJob, Session};

use super::Points;
use super::mirror_state::caught_up_percent;
use crate::containers::mirrors::CopyNote;

/// A scrape does not wait longer for the server of a copy, whose disk may have stalled.
const LOOK_TIMEOUT: Duration = Duration::from_millis(500);

/// What the death of its home would find, for a project with data that asks for a mirror.
#[derive(Debug)]
pub(crate) struct Readiness {
    pub(crate) session: SessionId,
    pub(crate) is_mirrored: bool,
    /// It has automatic failover, and the fleet is large enough for that.
    pub(crate) should_fail_over: bool,
    /// To its mirror, by itself.
    pub(crate) would_fail_over: bool,
}

/// A copy of an image on this host.
#[derive(Debug)]
pub(crate) struct LocalCopy {
    pub(crate) session: SessionId,
    pub(crate) size_bytes: u64,
    pub(crate) cannot_grow: bool,
    /// How far its mirror has caught up. `None`: it is no home with a mirror.
    pub(crate) percent: Option<u8>,
}

impl Points {
    /// According to this node's replicas of these groups.
    pub(crate) fn readiness_of(&self, groups: &[GroupId]) -> Vec<Readiness> {
        let mut all = Vec::new();
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            let now = replica.log_time();
            replica.with_state(|state| {
                for session in state.sessions().all().filter(|session| session.mirror_setting().is_some()) {
                    let runs = Vec::from_iter(state.operations().stateful(&session.name));
                    all.extend(self.readiness(session, &runs, now));
                }
            });
        }
        all
    }

    /// `None`: it has no data.
    fn readiness(&self, session: &Session, runs: &[&Kept], now: LogTime) -> Option<Readiness> {
        let facts = self.mirror_facts(session, runs, now);
        let home = facts.home?;
        let is_mirrored = self.recorded_mirror(facts).state == MirrorState::Mirrored;
        let is_armed = session.epoch_at(home).is_some();
        Some(Readiness {
            session: session.name.clone(),
            is_mirrored,
            should_fail_over: session.failover.is_some() && self.can_fail_over(),
            would_fail_over: is_mirrored && is_armed && session.lossless_mirror(runs).is_some(),
        })
    }

    /// Leaves out the copies whose servers do not answer at once.
    pub(crate) async fn look_at_local_copies(self: &Arc<Self>) -> Vec<LocalCopy> {
        let notes = self.lifecycle.hosting.copies.notes();
        let looks = Vec::from_iter(notes.into_iter().map(|note| self.look_at_local_copy(note)));
        join_all(looks).await.into_iter().flatten().collect()
    }

    async fn look_at_local_copy(self: &Arc<Self>, note: CopyNote) -> Option<LocalCopy> {
        let answer = Runtime::timeout(LOOK_TIMEOUT, self.view_copy_at(self.core.me, note.copy)).await;
        let view = answer.ok()?.ok().filter(|view| view.is_served)?;
        let has_mirror = note.is_home() && note.image.mirror().is_some();
        Some(LocalCopy {
            session: note.session,
            size_bytes: view.size_bytes,
            cannot_grow: view.cannot_grow.is_some(),
            percent: has_mirror.then(|| caught_up_percent(&view)),
        })
    }

    /// Counts a job that this node has completed, if it is a failover to the mirror.
    pub(super) fn count_failover(&self, job: &DataJob) {
        if !job.task.is_failover() || !job.is_promotion() {
            return;
        }
        let counters = &self.core.counters;
        let counter =
            if *job.is_bounded { &counters.automatic_promotions } else { &counters.ordered_promotions };
        counter.add(1);
    }
}
