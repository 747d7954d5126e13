//! Replaces the runs of a session that have named volumes, for a restore or a move.
//!
//! A replaced run is down and tied to its new node. So the usual repair creates its container
//! there, and the usual verdict removes the old one.

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::id::{OperationId, SessionId, SubOperationId};
use super::kept::{CopyState, KEPT_COPIES_MAX, KEPT_MAX, Kept, KeptCopy};
use super::kind::{RunSpec, Upkeep};
use super::placement::PlacementConstraints;
use super::services::{Occasion, START_TIMEOUT_MS};
use super::table::{Operations, SubmitError, TIMEOUT_MAX_MS};
use super::upkeep::UpkeepChange;
use crate::container::ContainerSpec;

/// One command may create several runs. Their ids differ in bits of the position that no entry of
/// the log reaches.
pub(crate) const POSITION_SHIFT: u32 = 24;

/// Why the copy of a replaced run is down.
const REPLACED: &str = "its volumes were replaced";

impl KeptCopy {
    /// Whether it has had no container since a restore or a move.
    pub(crate) fn was_replaced(&self) -> bool {
        matches!(&self.state, CopyState::Down { why, .. } if why == REPLACED)
    }
}

/// What it takes to create a run with one copy again.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RunPlan {
    /// Always with the name of its container.
    pub spec: RunSpec,
    pub places: PlacementConstraints,
    pub timeout_ms: u64,
    pub stopped: bool,
}

impl RunPlan {
    pub fn of(run: &Kept) -> Self {
        let spec = RunSpec { name: Some(run.spec.container_name(run.run, 0)), ..run.spec.clone() };
        // Work that has completed must not be done again elsewhere.
        let stopped = run.stopped || run.copies.iter().all(|copy| copy.state.has_exited());
        Self { spec, places: run.places.clone(), timeout_ms: run.timeout_ms, stopped }
    }

    /// A run of a service that has no container.
    pub(crate) fn stopped(name: &str, container: ContainerSpec, places: PlacementConstraints) -> Self {
        let spec = RunSpec { container, name: Some(name.to_owned()), copies: 1, upkeep: Upkeep::Keep };
        Self { spec, places, timeout_ms: START_TIMEOUT_MS, stopped: true }
    }

    /// The name of its container.
    pub fn name(&self) -> &str {
        self.spec.name.as_deref().unwrap_or_default()
    }

    fn check(&self) -> Result<(), SubmitError> {
        if (self.spec.copies, self.spec.upkeep) != (1, Upkeep::Keep) || self.spec.name.is_none() {
            return Err(SubmitError::Part);
        }
        if !(1..=TIMEOUT_MAX_MS).contains(&self.timeout_ms) {
            return Err(SubmitError::Timeout);
        }
        self.spec.container.check().map_err(|error| SubmitError::Container(error.to_string()))
    }
}

impl Operations {
    /// The kept runs of a session that have named volumes, oldest first.
    pub fn stateful<'a>(&'a self, session: &'a SessionId) -> impl Iterator<Item = &'a Kept> {
        self.kept.values().filter(move |run| run.session == *session && !run.volumes().is_empty())
    }

    /// Replaces these runs by those that are `placed` on a node. One with the same container name
    /// keeps its id. `id`: the command's place in the log.
    pub(crate) fn replace_runs(
        &mut self,
        session: &SessionId,
        placed: Option<(NodeId, &[RunPlan])>,
        id: OperationId,
        (now, unix_ms): (LogTime, u64),
    ) -> Result<(), SubmitError> {
        let plans = placed.map_or(&[][..], |(_, plans)| plans);
        plans.iter().try_for_each(RunPlan::check)?;
        let old = self.stateful(session).map(|run| (run.run, run.spec.container_name(run.run, 0)));
        let mut old: Vec<(OperationId, String)> = old.collect();
        let added = plans.len().saturating_sub(old.len());
        let copies: usize = self.kept.values().map(|run| run.copies.len()).sum();
        if added > 0 && (self.kept.len() + added > self.limit(KEPT_MAX) || copies + added > KEPT_COPIES_MAX) {
            return Err(self.full());
        }
        let parts: Vec<_> = old.iter().map(|(run, _)| (*run, self.kept[run].copies[0].part)).collect();
        for (run, _) in &old {
            self.change_upkeep(*run, UpkeepChange::Release, now, unix_ms).expect("the run is kept");
        }
        let Some((node, plans)) = placed else { return Ok(()) };
        for (number, plan) in (1..).zip(plans) {
            let fresh = OperationId { position: id.position + (number << POSITION_SHIFT), ..id };
            let same = old.iter().position(|(_, name)| name == plan.name());
            let run = same.map_or(fresh, |at| old.swap_remove(at).0);
            let part = parts.iter().find(|(of, _)| *of == run).map(|(_, part)| *part);
            let copy = KeptCopy {
                part: part.unwrap_or(SubOperationId { operation: run, index: 0 }),
                node,
                state: CopyState::Down { why: REPLACED.to_owned(), not_before: now },
                failures: 0,
                previous: None,
                health_failures: None,
            };
            let RunPlan { spec, places, timeout_ms, stopped } = plan.clone();
            let places = PlacementConstraints { on: vec![node], ..places };
            let (session, copies) = (session.clone(), vec![copy]);
            let kept = Kept { run, session, spec, places, timeout_ms, stopped, copies, scaling: None };
            self.kept.insert(run, kept);
        }
        Ok(())
    }

    /// Keeps a run that was just released, stopped and without a container, as the only one of its job.
    pub(crate) fn anchor(&mut self, mut run: Kept, Occasion { id, now, .. }: Occasion) {
        let job = run.service().map(|setup| setup.service.clone()).unwrap_or_default();
        self.kept.retain(|_, other| other.session != run.session || !other.is_of(&job));
        for copy in &mut run.copies {
            copy.state = CopyState::Down { why: REPLACED.to_owned(), not_before: now };
        }
        self.kept.insert(id, Kept { run: id, stopped: true, ..run });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reason_stays_as_released() {
        assert_eq!(REPLACED, "its volumes were replaced");
    }
}
