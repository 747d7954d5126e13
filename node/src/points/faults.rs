//! On the leader of a group: reports what a session was promised and does not get.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::operations::Kept;
use longshore_model::partition::PartitionState;
use longshore_model::sessions::{Session, common_home};

use super::Points;
use super::last_points::missing_cache_gap;
use super::offsite::{damaged_copies_gap, incomplete_copy_gap};
use super::uncovered::Gap;
use crate::telemetry::faults::FaultKind;

impl Points {
    /// Reports or clears each fault that a session can have. Call it every second.
    pub(super) fn note_faults(&self, session: &Session, state: &PartitionState, now: LogTime) {
        let runs = Vec::from_iter(state.operations().stateful(&session.name));
        // Automatic failover needs the host to run the session under a lease. A host that should do
        // so and does not is *unguarded*. A *gap* is a warning, and `None` clears the fault.
        let unguarded = self.unguarded_home(session, &runs, now).map(|home| self.guard_gap(session, home));
        self.note_gap(FaultKind::Unguarded, session, unguarded);

        // The backups of a project that is down can no longer be completed.
        let is_deployed =
            state.projects().get(&session.name).is_some_and(|project| !project.services.is_empty());
        if is_deployed || !runs.is_empty() {
            self.note_gap(FaultKind::PointLacksCache, session, missing_cache_gap(session));
            self.note_offsite_copy_faults(session, is_deployed);
        }
    }

    /// Reports or clears the faults of the session's copy in its backup target.
    fn note_offsite_copy_faults(&self, session: &Session, is_project: bool) {
        let target = self.target_of(session, is_project);
        let copy = target.and_then(|(name, record)| session.backup.copy_in(&name, record.writer));

        let incomplete = copy.and_then(|copy| incomplete_copy_gap(session, copy));
        self.note_gap(FaultKind::IncompleteCopy, session, incomplete);
        let damaged = copy.and_then(|copy| damaged_copies_gap(session, copy));
        self.note_gap(FaultKind::DamagedCopies, session, damaged);
    }

    /// Reports a gap as a fault, or clears the fault if there is no gap.
    fn note_gap(&self, kind: FaultKind, session: &Session, gap: Option<Gap>) {
        let name = session.name.as_str();
        match gap {
            Some(Gap { what, hint, .. }) => {
                self.core.faults.report(kind, name, &what, &format!("run `{hint}`"));
            }
            None => self.core.faults.clear(kind, name),
        }
    }

    /// The session's host, if it should run the session under a lease for automatic failover, and
    /// does not. While no failover could happen, the host goes without a lease on purpose.
    fn unguarded_home(&self, session: &Session, runs: &[&Kept], now: LogTime) -> Option<NodeId> {
        session.failover.as_ref()?;
        let home = common_home(runs)?;
        let is_at_work = self.is_member(home) && self.presence.away_for(home).is_none();
        let needs_lease = is_at_work && self.leases.why_no_lease(session, runs, home, now).is_none();
        (needs_lease && session.epoch_at(home).is_none()).then_some(home)
    }

    /// The warning that a session would not fail over, because `home` runs it without a lease.
    fn guard_gap(&self, session: &Session, home: NodeId) -> Gap {
        let name = &session.name;
        let host = self.name(home);
        Gap {
            session: name.to_string(),
            what: format!("{name} would not fail over by itself: the guard of {host} does not watch it"),
            hint: format!("longshore project inspect {name}"),
            is_failure: false,
        }
    }
}
