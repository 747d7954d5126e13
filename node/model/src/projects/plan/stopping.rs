//! Keeps services without containers: those that a user has stopped, and jobs between their runs.

use super::{Lineup, Planner};
use crate::operations::Kept;
use crate::projects::{Service, Step};

impl<'a> Planner<'a> {
    /// Whether a service should have no running container. If so, plans the steps for that.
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

    /// A job runs only in one-off containers. It may still have others from its time as a service,
    /// or an anchor for volumes that it no longer has.
    fn clear_job(&mut self, lineup: &Lineup<'a>) {
        let job = lineup.service;
        if !self.info.has_job {
            for placed in lineup.all() {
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

    fn stop_after_dependants(&mut self, service: &Service) {
        let own_runs: Vec<&Kept> = self.info.runs_of(&service.name).collect();
        let is_active = self.has_active_run(service);

        if let Some(dependant) = self.unstopped_dependant(service)
            && is_active
        {
            self.wait(service, format!("waits for {dependant} to stop"));
        } else if is_active || self.project.can_forget_stop(service, &own_runs) {
            self.plan.steps.push(Step::Stop(service.name.clone()));
        }
    }

    /// Whether a service has a run that is neither stopped nor done.
    fn has_active_run(&self, service: &Service) -> bool {
        self.info.runs_of(&service.name).any(|run| !run.stopped && !self.project.is_done(run))
    }

    /// A service that should stop too, needs this one, and may still have a running container.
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
