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
        let mut dependants = self.services.iter().filter(|service| service.depends_on(name)).peekable();
        dependants.peek().is_some() && dependants.all(|dependant| dependant.ties.optional.contains(name))
    }

    /// Whether exit code 0 means that the service has done its work. A server exits with 0 too, if
    /// somebody stops it.
    pub(super) fn can_complete(&self, service: &Service) -> bool {
        let is_server = service.setup().restart == Restart::Always || service.has_ports();
        self.is_job(&service.name) || !is_server
    }

    /// Whether the version that should run has done its work, and no run of it is left among
    /// `runs`.
    pub fn has_completed<'a>(&self, service: &Service, runs: impl Iterator<Item = &'a Kept>) -> bool {
        // Planted bug: a service that has completed runs again once its container is gone.
        longshore_core::mutant!("forget-completed-jobs" => return false);
        self.completed.contains(&service.version())
            && self.can_complete(service)
            && current_run(self, service, runs).is_none()
    }

    /// Whether a container has exited with code 0. A move forgets the exit code and leaves the run
    /// stopped, so then the record tells.
    pub fn is_completed(&self, run: &Kept, copy: &KeptCopy) -> bool {
        let is_on_record = run.service_version().is_some_and(|version| self.completed.contains(&version));
        copy.state == CopyState::Completed || (run.stopped && is_on_record)
    }

    /// Updates [`Self::completed`], the versions whose containers have all exited with code 0, from
    /// the runs. Must precede every change that can remove or replace runs.
    pub(super) fn note_completed(&mut self, operations: &Operations) {
        if self.phase == Phase::Removed {
            return;
        }

        for run in operations.of_project(&self.name) {
            let Some(version) = run.service_version() else { continue };
            // `wanted` skips the copies that a scale-down has released. `Exited` means a failure.
            let states = || run.wanted().map(|(_, copy)| &copy.state);
            let runs_or_has_failed =
                states().any(|state| matches!(state, CopyState::Up { .. } | CopyState::Exited { .. }));
            let have_all_completed = states().all(|state| *state == CopyState::Completed);
            if runs_or_has_failed {
                self.completed.retain(|known| *known != version);
            } else if have_all_completed && !self.completed.contains(&version) {
                self.completed.push(version);
            }
        }

        // The oldest versions that no service has any more go first. If all are in use, the oldest
        // of all goes.
        while self.completed.len() > COMPLETED_MAX {
            let is_unused = |version: &u64| self.all_services().all(|service| service.version() != *version);
            let oldest = self.completed.iter().position(is_unused).unwrap_or_default();
            self.completed.remove(oldest);
        }
    }

    /// Call it after a good deploy. A later return to an earlier version is a change, so that
    /// version's job must run again.
    pub(super) fn forget_replaced_jobs(&mut self) {
        let Self { completed, services, .. } = self;
        completed.retain(|version| services.iter().any(|service| service.version() == *version));
    }

    /// At the start of a deploy, marks the containers that have ended without doing their work. The
    /// deploy starts those again, and none that ends later.
    pub(super) fn review_copies(&mut self, operations: &mut Operations) {
        let mut ended: Vec<CopyId> = Vec::new();
        let mut undone_versions: Vec<u64> = Vec::new();
        for service in &self.services {
            if let Some(run) = current_run(self, service, operations.of_project(&self.name)) {
                ended.extend(self.copies_to_start_again(service, run));
            } else if operations.of_project(&self.name).any(|run| run.stopped && run.is_of(&service.name)) {
                // Only a stopped run of another version is left: a restore has brought it back with
                // older data, which lacks the work of this version.
                undone_versions.push(service.version());
            }
        }

        self.completed.retain(|version| !undone_versions.contains(version));
        // The mark is a trial of the kind `Ended`, and replaces the marks of earlier deploys.
        // `visible`: the trial does not keep connections from the container.
        self.trials.retain(|_, trial| trial.kind != TrialKind::Ended);
        for copy in ended {
            self.trials.insert(copy, Trial::visible(TrialKind::Ended));
        }
        // This ends the pauses after failed starts, so that the deploy judges only its own
        // attempts.
        operations.forget_failures(&self.name, self.began);
    }

    /// The copies of a run that are stopped or have exited, without having done their work.
    fn copies_to_start_again(&self, service: &Service, run: &Kept) -> Vec<CopyId> {
        let is_due = |copy: &KeptCopy| {
            let has_ended = run.stopped || copy.state.has_exited();
            let is_done = self.is_completed(run, copy) && self.can_complete(service);
            has_ended && !is_done
        };
        run.wanted().filter(|(_, copy)| is_due(copy)).map(|(index, _)| run.id_of_copy(index)).collect()
    }

    /// Lets all services that have completed run again, since the project starts without its data.
    /// Returns their containers, which the caller must release.
    pub(super) fn forget_jobs(&mut self, operations: &Operations) -> Vec<CopyId> {
        self.completed.clear();

        let mut copies = Vec::new();
        for run in operations.of_project(&self.name) {
            let completed = run.wanted().filter(|(_, copy)| copy.state == CopyState::Completed);
            copies.extend(completed.map(|(index, _)| run.id_of_copy(index)));
        }
        copies
    }
}
