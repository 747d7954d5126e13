//! Ends the start of a project after a restore, a move or a failover.

use super::{Placed, Planner, Preparation};
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::service::{Copies, Service};

/// A service fails if it waits this long while no container is being prepared, started or tried.
/// A project gets no backups during a data job, so that must not wait for a host without end.
const STALLED_AFTER_MS: u64 = 45_000;

impl<'a> Planner<'a> {
    /// Ends the startup after a restore, move or failover when all services have started, or fails
    /// the first one that is stalled. Call it after all services are planned.
    pub(super) fn plan_startup(&mut self) {
        self.replace_crashed_servers();
        let has_other_work = !self.plan.steps.is_empty() || self.has_data_job();
        if has_other_work {
            return;
        }

        let project = self.project;
        let Some(waiting) = project.services.iter().find(|service| !self.has_started(service)) else {
            return self.plan.steps.push(Step::Started);
        };
        if self.is_stalled() {
            let reason = self.plan.waits.get(&waiting.name).map_or("has not started", String::as_str);
            let rolls_back = false;
            self.fail(waiting, format!("{} {reason}", waiting.name), rolls_back);
        }
    }

    /// During a startup, releases the containers that have crashed, so that the next plan adds new
    /// ones. A server without a restart policy may have crashed while its database was away.
    fn replace_crashed_servers(&mut self) {
        let project = self.project;
        for service in &project.services {
            let has_failed_before =
                project.unready.contains(&service.name) || project.has_given_up(&service.name);
            if has_failed_before || project.is_job(&service.name) {
                continue;
            }

            for placed in self.lineup(service).new {
                // The health gate judges the containers on trial, and the restore, move or failover
                // has replaced those with volumes.
                let is_left_over =
                    placed.trial.is_none() && !placed.run.stopped && !placed.run.uses_volumes();
                if is_left_over && placed.has_crashed() {
                    self.release(&placed);
                }
            }
        }
    }

    /// Whether all containers of a service run where they should and have passed the gate, or the
    /// service has failed.
    fn has_started(&self, service: &'a Service) -> bool {
        if self.project.has_given_up(&service.name) {
            return true;
        }

        let lineup = self.lineup(service);
        let has_a_replica = lineup.new.iter().any(|placed| placed.is_up() && !self.is_on_lost_host(placed));
        let is_in_place = |placed: &Placed<'_>| {
            if self.is_on_lost_host(placed) {
                // The startup does not wait for a container that no other host can take, as long as
                // the service has another one.
                let may_be_skipped = has_a_replica && self.node_for(&lineup, Some(placed)).is_err();
                return may_be_skipped || service.copies == Copies::Global;
            }
            // Only the containers of a spread service may run elsewhere than on the project's host.
            placed.is_up() && (lineup.is_spread || self.home == Ok(placed.copy.node))
        };
        let are_all_up = lineup.new.iter().all(|placed| placed.has_ended() || is_in_place(placed));
        are_all_up && self.settled.contains(service.name.as_str())
    }

    /// Whether the startup has waited long enough, and nothing is under way that could end the wait
    /// of a service. Once one service has failed, the others get no further time.
    fn is_stalled(&self) -> bool {
        let project = self.project;
        let has_failures =
            project.services.iter().any(|service| project.startup_failure(&service.name).is_some());
        let is_overdue = self.info.now.0 > project.changed.0 + STALLED_AFTER_MS;
        (has_failures || is_overdue) && !self.is_preparing() && !self.has_container_at_work()
    }

    /// Whether a host fetches images or files, or has yet to answer.
    fn is_preparing(&self) -> bool {
        let mut preparations = self.seen.values().flat_map(|seen| seen.prepared.values());
        let is_working = preparations.any(|preparation| matches!(preparation, Preparation::Working(_)));
        is_working || !self.plan.prepare.is_empty() || !self.plan.look.is_empty()
    }

    /// Whether a container is starting or on trial, or a hook runs. These have their own time
    /// limits.
    fn has_container_at_work(&self) -> bool {
        let project = self.project;
        let is_at_work = |placed: Placed<'_>| {
            let is_on_trial = placed.is_up() && placed.trial.is_some();
            let is_busy = is_on_trial || placed.copy.state == CopyState::Starting;
            is_busy && !self.is_on_lost_host(&placed)
        };
        let awaited = project.services.iter().filter(|service| !project.has_given_up(&service.name));
        let has_hook = project.daily.one_offs.has_launched_hook();
        has_hook || awaited.flat_map(|service| self.lineup(service).new).any(is_at_work)
    }
}
