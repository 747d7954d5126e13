//! Keeps services without containers: those that a user has stopped, and jobs between their runs.

use super::{Lineup, Planner};
use crate::operations::Kept;
use crate::projects::{Service, Step};

impl<'a> Planner<'a> {
    /// Whether a service should have no running container: it stands under `jobs`, or a user is
    /// stopping it. If so, plans the steps for that, and marks its rollout as done.
    pub(super) fn rests(&mut self, lineup: &Lineup<'a>) -> bool {
        let service = lineup.service;
        if service.is_on_demand() {
            self.clear_job(lineup);
        } else if self.project.daily.stopping.contains(&service.name) {
            self.stop_after_dependants(service);
        } else {
            return false;
        }
        self.settled.insert(&service.name);
        true
    }

    /// Removes the regular containers of a job, which runs only in one-off containers. They may be
    /// left from its time as a service.
    ///
    /// A job with volumes keeps its *anchor*: a stopped run without a container, through which
    /// backups and moves include those volumes.
    fn clear_job(&mut self, lineup: &Lineup<'a>) {
        let job = lineup.service;
        // A backup, restore or move fails if the runs with volumes change.
        if !self.has_data_job() {
            for placed in lineup.all() {
                // An anchor has no state of its own: `was_replaced` recognises it too.
                let is_needed_anchor = job.uses_volumes() && placed.copy.was_replaced();
                if !is_needed_anchor {
                    self.release(placed);
                }
            }
        }
        if self.has_active_run(job) {
            self.plan.steps.push(Step::Stop(job.name.clone()));
        }
    }

    /// Stops a service that a user wants stopped, once those of its dependants that should stop too
    /// have done so.
    fn stop_after_dependants(&mut self, service: &Service) {
        let own_runs: Vec<&Kept> = self.info.runs_of(&service.name).collect();
        let is_active = self.has_active_run(service);

        if let Some(dependant) = self.unstopped_dependant(service)
            && is_active
        {
            self.wait(service, format!("waits for {dependant} to stop"));
        } else if is_active || self.project.can_forget_stop(service, &own_runs) {
            // If nothing runs, the step only takes the service off the list of pending stops.
            self.plan.steps.push(Step::Stop(service.name.clone()));
        }
    }

    /// Whether a service has a run that is neither stopped nor done.
    fn has_active_run(&self, service: &Service) -> bool {
        self.info.runs_of(&service.name).any(|run| !run.stopped && !self.project.is_done(run))
    }

    /// The name of a service that should stop too, depends on this one directly or indirectly, and
    /// may still have a running container.
    fn unstopped_dependant(&mut self, service: &Service) -> Option<&'a str> {
        let project = self.project;
        for other in &project.services {
            let is_stopping = other.name != service.name && project.is_stopped(other, &self.info.runs);
            if is_stopping
                && project.with_needs([other.name.clone()].into()).contains(&service.name)
                && self.may_still_run(other)
            {
                return Some(&other.name);
            }
        }
        None
    }

    /// A container counts as running until its host has shown that it does not.
    fn may_still_run(&mut self, service: &'a Service) -> bool {
        let lineup = self.lineup(service);
        lineup.all().any(|placed| {
            let is_seen_running = self.container_of(placed).is_some_and(|seen| seen.running_ms.is_some());
            is_seen_running || placed.is_up() || self.awaits_answer(placed.copy.node)
        })
    }
}
