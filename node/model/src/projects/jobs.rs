//! Services that end: which of them have done their work, and which a deploy starts again.
//!
//! Invariant: a version that has completed never starts again, unless a user asks for that. The
//! record remembers it, since an update removes its container and a move forgets its exit code.

use super::command::current_run;
use super::record::{Phase, Project, SERVICES_MAX, Trial, TrialKind};
use super::service::{Condition, Service};
use crate::container::Restart;
use crate::operations::{CopyId, CopyState, Kept, KeptCopy, Operations};

/// The present versions, those of the last good deploy, and those of some failed ones.
const COMPLETED_MAX: usize = 8 * SERVICES_MAX;

impl Project {
    /// Whether others wait for this service to complete. Then only exit code 0 counts.
    pub fn is_job(&self, name: &str) -> bool {
        let mut needs = self.services.iter().flat_map(|service| &service.needs);
        needs.any(|(needed, condition)| needed == name && *condition == Condition::Completed)
    }

    /// Whether some services depend on this one, and all of them can do without it.
    pub fn is_optional(&self, name: &str) -> bool {
        let dependants = || self.services.iter().filter(|it| it.depends_on(name));
        dependants().next().is_some() && dependants().all(|it| it.ties.optional.contains(name))
    }

    /// Whether exit code 0 means that the service has done its work. A server has it too, if
    /// somebody stops it.
    pub(super) fn can_complete(&self, service: &Service) -> bool {
        self.is_job(&service.name) || service.setup().restart != Restart::Always && !service.has_ports()
    }

    /// Whether the version that should run has done its work, although none of `runs` has it.
    pub fn has_completed<'a>(&self, service: &Service, runs: impl Iterator<Item = &'a Kept>) -> bool {
        longshore_core::mutant!("forget-completed-jobs" => return false);
        self.completed.contains(&service.version())
            && self.can_complete(service)
            && current_run(self, service, runs).is_none()
    }

    /// Whether a container has exited with code 0, also if its run was moved since.
    pub fn is_completed(&self, run: &Kept, copy: &KeptCopy) -> bool {
        let is_known = run.service().is_some_and(|setup| self.completed.contains(&setup.version));
        copy.state == CopyState::Completed || run.stopped && is_known
    }

    /// Must precede every change that can remove or replace runs.
    pub(super) fn note_completed(&mut self, operations: &Operations) {
        if self.phase == Phase::Removed {
            return;
        }
        for run in operations.of_project(&self.name) {
            let Some(version) = run.service().map(|setup| setup.version) else { continue };
            let states = || run.wanted().map(|(_, copy)| &copy.state);
            if states().any(|state| matches!(state, CopyState::Up { .. } | CopyState::Exited { .. })) {
                self.completed.retain(|known| *known != version);
            } else if states().all(|it| *it == CopyState::Completed) && !self.completed.contains(&version) {
                self.completed.push(version);
            }
        }
        while self.completed.len() > COMPLETED_MAX {
            let is_unused = |version: &u64| self.all_services().all(|it| it.version() != *version);
            let oldest = self.completed.iter().position(is_unused).unwrap_or_default();
            self.completed.remove(oldest);
        }
    }

    /// After a good deploy. A return to an earlier version is a change, so its job runs again.
    pub(super) fn forget_replaced_jobs(&mut self) {
        let Self { completed, services, .. } = self;
        completed.retain(|version| services.iter().any(|service| service.version() == *version));
    }

    /// Begins a deploy. It starts again what has ended before it, and nothing that ends later. It
    /// also ends the pauses after failed starts, so that it judges only its own attempts.
    pub(super) fn review_copies(&mut self, operations: &mut Operations) {
        self.trials.retain(|_, trial| trial.kind != TrialKind::Ended);
        let (mut ended, mut undone) = (Vec::new(), Vec::new());
        for service in &self.services {
            let Some(run) = current_run(self, service, operations.of_project(&self.name)) else {
                // A restore has brought back an earlier job, and the data from before this one.
                let is_restored =
                    |run: &Kept| run.stopped && run.service().is_some_and(|it| it.service == service.name);
                undone.extend(operations.of_project(&self.name).any(is_restored).then(|| service.version()));
                continue;
            };
            for (index, copy) in run.wanted().filter(|(_, copy)| run.stopped || copy.state.has_exited()) {
                let is_done = self.is_completed(run, copy) && self.can_complete(service);
                ended.extend((!is_done).then_some(CopyId { run: run.run, copy: index as u32 }));
            }
        }
        self.completed.retain(|version| !undone.contains(version));
        let trial = Trial { kind: TrialKind::Ended, is_hidden: false };
        self.trials.extend(ended.into_iter().map(|copy| (copy, trial)));
        operations.forget_failures(&self.name, self.began);
    }

    /// The project starts without its data, so all jobs must run again. Returns their copies.
    pub(super) fn forget_jobs(&mut self, operations: &Operations) -> Vec<CopyId> {
        self.completed.clear();
        let copies = operations.of_project(&self.name).flat_map(|run| {
            let completed = run.wanted().filter(|(_, copy)| copy.state == CopyState::Completed);
            completed.map(|(index, _)| CopyId { run: run.run, copy: index as u32 })
        });
        copies.collect()
    }
}
