//! Ends the start of a project after a restore, a move or a failover.

use super::{HostState, Placed, Planner, Preparation};
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::service::{Copies, Service};

/// A service fails if it waits this long while no container is being prepared, started or tried.
/// A project gets no backups during its job, so that must not wait for a host without end.
const STALLED_AFTER_MS: u64 = 45_000;

impl<'a> Planner<'a> {
    /// Call it after all services are planned.
    pub(super) fn plan_startup(&mut self) {
        self.replace_crashed_servers();
        let has_other_work = !self.plan.steps.is_empty() || self.info.has_job;
        if has_other_work {
            return;
        }

        let project = self.project;
        let Some(waiting) = project.services.iter().find(|service| !self.has_started(service)) else {
            return self.plan.steps.push(Step::Started);
        };
        if self.is_stalled() {
            let reason = self.plan.waits.get(&waiting.name).map_or("has not started", String::as_str);
            self.fail(waiting, format!("{} {reason}", waiting.name), false);
        }
    }

    /// A server without a restart policy may have crashed while its database was away.
    fn replace_crashed_servers(&mut self) {
        let project = self.project;
        let has_worked = |name: &String| !project.unready.contains(name) && !project.has_given_up(name);
        for service in project.services.iter().filter(|it| has_worked(&it.name) && !project.is_job(&it.name))
        {
            let has_crashed = |placed: &Placed<'_>| {
                let is_left_down =
                    placed.trial.is_none() && !placed.run.stopped && placed.run.volumes().is_empty();
                is_left_down && matches!(placed.copy.state, CopyState::Exited { .. })
            };
            let crashed = self.lineup(service).new.into_iter().filter(has_crashed);
            self.plan.steps.extend(crashed.map(|placed| Step::Release(placed.id)));
        }
    }

    /// Whether all its containers run where they should, and have passed the gate.
    fn has_started(&self, service: &'a Service) -> bool {
        let lineup = self.lineup(service);
        let is_lost = |placed: &Placed<'_>| self.hosts.state(placed.copy.node) == HostState::Lost;
        let has_a_replica = lineup.new.iter().any(|placed| placed.is_up() && !is_lost(placed));
        let is_in_place = |placed: &Placed<'_>| {
            let node = placed.copy.node;
            if is_lost(placed) {
                let is_one_too_many = has_a_replica && self.node_for(&lineup, Some(placed)).is_err();
                return is_one_too_many || service.copies == Copies::Global;
            }
            placed.is_up() && (lineup.is_spread || self.home == Ok(node))
        };
        let are_all_up = lineup.new.iter().all(|placed| placed.has_ended() || is_in_place(placed));
        self.project.has_given_up(&service.name) || are_all_up && self.settled.contains(service.name.as_str())
    }

    fn is_stalled(&self) -> bool {
        let project = self.project;
        let has_failures = project.services.iter().any(|it| project.startup_failure(&it.name).is_some());
        let is_overdue = self.info.now.0 > project.changed.0 + STALLED_AFTER_MS;
        (has_failures || is_overdue) && !self.is_preparing() && !self.has_container_at_work()
    }

    fn is_preparing(&self) -> bool {
        let mut preparations = self.seen.values().flat_map(|seen| seen.prepared.values());
        let is_working = preparations.any(|it| matches!(it, Preparation::Working(_)));
        is_working || !self.plan.prepare.is_empty() || !self.plan.look.is_empty()
    }

    /// The health gate and the hooks have time limits of their own.
    fn has_container_at_work(&self) -> bool {
        let project = self.project;
        let is_at_work = |placed: Placed<'_>| {
            let is_on_trial = placed.is_up() && placed.trial.is_some();
            let is_busy = is_on_trial || placed.copy.state == CopyState::Starting;
            is_busy && self.hosts.state(placed.copy.node) != HostState::Lost
        };
        let awaited = project.services.iter().filter(|service| !project.has_given_up(&service.name));
        let has_hook = project.daily.one_offs.open().any(|it| it.is_hook() && it.launch.is_some());
        has_hook || awaited.flat_map(|service| self.lineup(service).new).any(is_at_work)
    }
}
