//! Judges the containers that a deploy has put on trial, and admits them or fails the deploy.

use super::gate::{Entrant, Gate, can_serve};
use super::{Lineup, Placed, Planner, SeenContainer};
use crate::messages::deploy_failure;
use crate::operations::CopyState;
use crate::projects::command::Step;
use crate::projects::record::{EXPOSED_MAX, Phase, Trial, TrialKind};
use crate::projects::service::{Copies, Service};

impl<'a> Planner<'a> {
    /// Judges the containers of a service's current run, up to the first one that fails.
    pub(super) fn judge_trials(&mut self, lineup: &mut Lineup<'a>) {
        for index in 0..lineup.new.len() {
            self.judge_trial(lineup, index);
            if self.has_failed() {
                return;
            }
        }
    }

    /// Judges the copy at `index` of [`Lineup::new`] by the health gate, and plans what follows:
    /// its trial ends, goes on, or fails the deploy.
    fn judge_trial(&mut self, lineup: &mut Lineup<'a>, index: usize) {
        let service = lineup.service;
        let placed = lineup.new[index];
        let node = placed.copy.node;

        // The host is asked only about a container that has yet to pass, or that may fail the
        // deploy although it has passed.
        let has_crashed_in_deploy = placed.has_crashed() && self.project.phase == Phase::Deploying;
        let is_of_interest = placed.trial.is_some() || has_crashed_in_deploy;
        let seen = if is_of_interest { self.container_of(&placed) } else { None };
        let Some(gate) = self.verdict(lineup, index, seen) else { return };
        if let Some(seen) = seen {
            self.note_exposed_ports(service, seen);
        }

        let host = self.hosts.name(node);
        match gate {
            Gate::Passed => {
                // `Admit` ends the trial in the record. The next line does so for this plan.
                self.plan.steps.push(Step::Admit(placed.id));
                lineup.new[index].trial = None;
            }
            Gate::Pending(why) => {
                // A hidden container gets no connections. One that replaces another may get them
                // before its trial ends, if it listens already.
                let is_hidden = placed.trial == Some(Trial { kind: TrialKind::Replacing, is_hidden: true });
                if is_hidden && seen.is_some_and(|seen| can_serve(service, seen)) {
                    self.plan.steps.push(Step::Open(placed.id));
                }
                self.wait(service, format!("{why} on {host}"));
            }
            // The failure is recorded with the container's output, so it waits for the host's
            // answer. Until then the container must not count as proven.
            Gate::Failed(_) if self.awaits_answer(node) => {
                // A container that had passed is on trial again, for this plan only.
                lineup.new[index].trial.get_or_insert(Trial { kind: TrialKind::Added, is_hidden: true });
            }
            Gate::Failed(why) => {
                self.plan.failed = seen.map(|seen| (node, seen.id.clone()));
                let rolls_back = self.rolls_back(service, &placed);
                self.fail(service, deploy_failure::of_container(&placed.name(), &host, &why), rolls_back);
            }
        }
    }

    /// Takes the copy at `index` of [`Lineup::new`] through the stages of the health gate, up to
    /// the first that it does not pass: a restart that is due, health, listening ports, and the
    /// canary. `None`: there is nothing to judge, as in [`Self::judge_health`].
    fn verdict(
        &mut self,
        lineup: &Lineup<'a>,
        index: usize,
        seen: Option<&'a SeenContainer>,
    ) -> Option<Gate> {
        // `renew` restarts the copy after an update of a dependency with `restart: true`.
        if let Some(waits_for) = self.renew(lineup, index, seen) {
            return Some(Gate::Pending(waits_for));
        }

        let placed = &lineup.new[index];
        let gate = self
            .judge_health(lineup, placed, seen)?
            .and_then(|| self.judge_listeners(lineup.service, placed))
            .and_then(|| self.judge_canary(lineup, placed, seen));
        Some(gate)
    }

    /// Judges a container by its state, its exits and its health check. `None`: it is not on trial
    /// (it has passed the health gate, or needs none), and no crash of it counts against a deploy.
    fn judge_health(
        &self,
        lineup: &Lineup<'a>,
        placed: &Placed<'a>,
        seen: Option<&'a SeenContainer>,
    ) -> Option<Gate> {
        let project = self.project;
        let service = lineup.service;
        let copy = placed.copy;
        let Some(kind) = placed.trial_kind() else {
            // A container that has passed still fails the deploy if it crashes before the end.
            let CopyState::Exited { code } = copy.state else { return None };
            // A deploy of only some services leaves the others alone.
            let fails_deploy = project.phase == Phase::Deploying && !service.is_left_alone();
            return fails_deploy.then(|| Gate::Failed(deploy_failure::exited_with(code)));
        };

        Some(match kind {
            // It had ended before the deploy, and a rollback leaves it as it was.
            TrialKind::Ended if placed.has_ended() => Gate::Passed,
            // A global service does not wait for a lost host.
            _ if service.copies == Copies::Global && self.is_on_lost_host(placed) => Gate::Passed,
            _ if placed.run.stopped && project.is_completed(placed.run, copy) => Gate::Passed,
            _ if placed.run.stopped => Gate::Failed("was stopped".to_owned()),
            _ if self.is_lost_job(lineup, placed) => Gate::Failed("was lost with its host".to_owned()),
            _ => {
                // An `Entrant` is a container on trial. The containers of a *spread* service are
                // placed on their own, and not on the project's host.
                let is_spread = lineup.is_spread;
                // The deploy may restart it because of `restart: true` in `depends_on`.
                let may_restart = self.may_renew(service, placed);
                Entrant { project, service, is_spread, may_restart, kind, copy, seen }.judge(self.info.now)
            }
        })
    }

    /// Puts the ports of a service's image on record. Only a host with a container knows them.
    fn note_exposed_ports(&mut self, service: &Service, seen: &SeenContainer) {
        let ports = &seen.exposed[..seen.exposed.len().min(EXPOSED_MAX)];
        let known = self.project.exposed.get(&service.name).map(Vec::as_slice).unwrap_or_default();
        if ports != known {
            self.plan.steps.push(Step::Expose { service: service.name.clone(), ports: ports.to_vec() });
        }
    }

    /// Whether the failure of this container should roll the project back to its last good deploy.
    /// Otherwise the deploy goes on without the service.
    fn rolls_back(&self, service: &Service, placed: &Placed<'_>) -> bool {
        let project = self.project;
        match placed.trial_kind() {
            Some(TrialKind::Replacing) => true,
            // All services that depend on it can do without it.
            _ if project.is_optional(&service.name) => false,
            Some(TrialKind::Added) => true,
            // The container is from before the deploy, which can only have changed its ports.
            Some(TrialKind::Unchanged | TrialKind::Ended) => {
                project.replaced_service(&service.name).is_some_and(|old| service.changes_ports_of(old))
            }
            // It has crashed after its trial. A rollback helps only if its version is new.
            None => project.previous.iter().flatten().all(|old| old.version() != service.version()),
        }
    }
}
