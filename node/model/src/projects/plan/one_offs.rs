//! Takes the due times of jobs, starts one-off containers, and notes how they have ended.

use longshore_core::NodeId;

use super::{HostState, Lineup, Planner};
use crate::messages::deploy_failure;
use crate::operations::{CopyState, Kept};
use crate::projects::{
    Launch, OneOff, OneOffStep, Outcome, Phase, Service, Step, Trigger, due_times, next_time,
};

/// How long a container waits for the client that should start it.
const ATTACH_WITHIN_MS: u64 = 60_000;
/// How soon the leader plans again while a one-off container waits for its start.
const WAITING_PAUSE_MS: u64 = 500;

impl<'a> Planner<'a> {
    fn push_one_off(&mut self, step: OneOffStep) {
        self.plan.steps.push(Step::OneOff(step));
    }

    /// Asks for the next plan after so many ms at the latest.
    fn wake_in(&mut self, ms: u64) {
        self.plan.wake_in_ms = Some(self.plan.wake_in_ms.map_or(ms, |known| known.min(ms)));
    }

    /// Plans the containers that run once: scheduled jobs, `pre_start` hooks, and those that a user
    /// has asked for.
    pub(super) fn plan_one_offs(&mut self) {
        let project = self.project;
        let was_idle = self.plan.is_idle;

        for job in project.services.iter().filter(|service| service.is_on_demand()) {
            self.take_due_times(job);
        }
        for one_off in project.daily.one_offs.open() {
            match one_off.launch {
                Some(launch) => self.watch(one_off, launch),
                // It still waits for its start.
                None => self.launch(one_off),
            }
        }

        // One-off containers set their own timers with `wake_in`, so the project may stay idle.
        self.plan.is_idle = was_idle;
    }

    /// If a job's schedules have come due since its last recorded time, plans the step that records
    /// those times. Otherwise sets a timer for the next one.
    fn take_due_times(&mut self, job: &Service) {
        let project = self.project;
        let Some(rules) = &job.routine.job else { return };
        let Some(&last_ms) = project.daily.one_offs.last_due.get(&job.name) else { return };

        // Nothing comes due while the job, or a service that it needs, is stopped. The job comes
        // after those services, so the search from the end names the job first.
        let needed = project.with_needs([job.name.clone()].into());
        let is_stopped = |service: &&Service| {
            needed.contains(&service.name) && project.is_stopped(service, &self.info.runs)
        };
        if let Some(stopped) = project.services.iter().rfind(is_stopped) {
            let subject = if stopped.name == job.name { "it" } else { &stopped.name };
            self.wait(job, format!("waits until {subject} is started"));
            return;
        }

        // This node's clock has just jumped, and is not trusted yet.
        let Some(now_ms) = self.hosts.unix_ms else { return self.wake_in(WAITING_PAUSE_MS) };
        if let Some(times) = due_times(&rules.schedules, last_ms, now_ms) {
            self.push_one_off(OneOffStep::Due { job: job.name.clone(), times });
        } else if let Some(next_ms) = next_time(&rules.schedules, last_ms) {
            self.wake_in(next_ms.saturating_sub(now_ms));
        }
    }

    /// The service whose deploy waits for this `pre_start` hook. `None`: the container is no hook,
    /// no deploy is under way, or the hook is not the next one of the wanted version.
    fn service_awaiting(&self, hook: &OneOff) -> Option<&'a Service> {
        if self.project.phase != Phase::Deploying {
            return None;
        }
        let service = self.project.service(&hook.service)?;
        let owed = Trigger::Hook { version: service.version(), index: self.project.owed_hook(service)? };
        (hook.trigger == owed).then_some(service)
    }

    /// Starts a waiting one-off container if it may start. Cancels it if its service is gone, or if
    /// it is a hook that no deploy waits for.
    fn launch(&mut self, one_off: &OneOff) {
        let number = one_off.number;
        let service = if one_off.is_hook() {
            self.service_awaiting(one_off)
        } else {
            self.project.service(&one_off.service)
        };
        let Some(service) = service else {
            return self.push_one_off(OneOffStep::End { number, outcome: Outcome::Cancelled });
        };

        // Plan again soon, in case it cannot start yet.
        self.wake_in(WAITING_PAUSE_MS);
        if let Some(why) = self.reason_to_postpone(one_off, service) {
            return self.wait(service, why.to_owned());
        }
        let node = match self.node_for_one_off(service) {
            Ok(node) => node,
            // The deploy cannot end without its hook, so it counts as blocked until a host fits.
            Err(why) if one_off.is_hook() => return self.block(service, why),
            Err(why) => return self.wait(service, why),
        };

        let is_scheduled = matches!(one_off.trigger, Trigger::Due(_));
        if is_scheduled && !self.are_needs_running(service) {
            return;
        }
        self.push_one_off(OneOffStep::Launch { number, node });
    }

    /// What a one-off container waits for, other than a host and the services that it needs.
    /// `None`: nothing.
    fn reason_to_postpone(&self, one_off: &OneOff, service: &Service) -> Option<&'static str> {
        let project = self.project;
        let is_earlier = |other: &OneOff| other.service == service.name && other.number < one_off.number;
        // While a data job keeps containers stopped, even a service without volumes must wait.
        let awaits_data_job = self.info.is_held || (self.has_data_job() && service.uses_volumes());

        if service.is_on_demand() && project.daily.one_offs.open().any(is_earlier) {
            Some("waits for its last run")
        } else if awaits_data_job {
            Some("waits for the backup, restore, move or failover in progress")
        } else if !one_off.is_hook() && project.phase.is_rolling() {
            Some("waits for the deploy")
        } else {
            None
        }
    }

    /// The host for a one-off container of a service, or what it waits for. That is the project's
    /// host, unless the service is spread over hosts and cannot run there.
    fn node_for_one_off(&self, service: &'a Service) -> Result<NodeId, String> {
        let lineup = self.lineup(service);
        if !lineup.is_spread {
            return self.node_for(&lineup, None);
        }
        let able = self.able(&[service]).map_err(|why| format!("waits for a host: {why}"))?;
        self.home_or_first_of(&able).ok_or_else(|| "waits for a host".to_owned())
    }

    /// Notes the end of a one-off container that was started, or sets a timer for its deadline.
    fn watch(&mut self, one_off: &OneOff, launch: Launch) {
        // The run is the log's record of the container. Without it, the result is lost.
        let run = self.info.one_offs.iter().find(|run| run.run == launch.run);
        let outcome = match run {
            Some(run) => self.outcome(one_off, launch, run),
            None => Some(Outcome::Unknown),
        };
        let Some(outcome) = outcome else {
            return self.wake_in(launch.deadline.0.saturating_sub(self.info.now.0));
        };

        // The end of a job may add an anchor: a stopped run that holds the job's volumes.
        // That must wait, since a backup, restore or move fails if the runs with volumes change.
        if self.has_data_job()
            && run.is_some_and(|run| self.project.needs_anchor(run, self.info.runs.iter()).is_some())
        {
            return;
        }

        // A hook that fails takes its deploy with it.
        match self.service_awaiting(one_off) {
            Some(service) if outcome != Outcome::Exited(0) && !self.has_failed() => {
                self.fail_with_hook(service, one_off, launch.node, run, outcome);
            }
            _ => self.push_one_off(OneOffStep::End { number: one_off.number, outcome }),
        }
    }

    /// Ends a hook that has failed on `node`, and with it the deploy.
    fn fail_with_hook(
        &mut self,
        service: &Service,
        hook: &OneOff,
        node: NodeId,
        run: Option<&'a Kept>,
        outcome: Outcome,
    ) {
        // The failure is recorded with the container's output, so it waits for the host's answer.
        let placed = run.and_then(|run| self.copies_of(run).first().copied());
        let seen = placed.and_then(|placed| self.container_of(&placed));
        if self.awaits_answer(node) {
            return;
        }

        self.push_one_off(OneOffStep::End { number: hook.number, outcome: outcome.clone() });
        if let Trigger::Hook { index, .. } = hook.trigger {
            // This names the container whose output is added to the failure.
            self.plan.failed = seen.map(|seen| (node, seen.id.clone()));
            let why = deploy_failure::of_hook(index + 1, &service.name, &self.hosts.name(node), &outcome);
            self.fail_and_roll_back(service, why);
        }
    }

    /// How a one-off container has ended. `None`: it has not.
    fn outcome(&mut self, one_off: &OneOff, launch: Launch, run: &'a Kept) -> Option<Outcome> {
        let placed = *self.copies_of(run).first()?;
        let host = self.hosts.state(launch.node);
        let now = self.info.now;

        // A job on a lost host may be at work, and the next one must not run beside it. So a job is
        // given up only at its deadline, or when its host has left the fleet.
        let is_job = self.project.service(&one_off.service).is_some_and(Service::is_on_demand);
        let is_gone = host == HostState::Lost && (!is_job || !self.hosts.is_member(launch.node));
        let is_attached = run.spec.container.more.option("attach").is_some();
        // Planted bug: a container on an unreachable host counts as a success.
        longshore_core::mutant!("call-a-lost-job-done" => if !host.can_start() {
            return Some(Outcome::Exited(0));
        });

        match &placed.copy.state {
            CopyState::Completed => Some(Outcome::Exited(0)),
            CopyState::Exited { code } => Some(Outcome::Exited(*code)),
            _ if run.stopped => Some(Outcome::Cancelled),
            // `can_start`: the host answers. If it does not, the container may have run.
            CopyState::Down { why, .. } if host.can_start() => Some(Outcome::NotStarted(why.clone())),
            CopyState::Down { .. } => Some(Outcome::Unknown),
            _ if is_gone => Some(Outcome::Unknown),
            _ if now >= launch.deadline => {
                Some(if host.can_start() { Outcome::TimedOut } else { Outcome::Unknown })
            }
            // The client should have started the container by now, by attaching to it.
            CopyState::Up { since, .. } if is_attached && now.0 > since.0 + ATTACH_WITHIN_MS => {
                let seen = self.container_of(&placed)?;
                let was_never_started = seen.running_ms.is_none() && seen.exit_code.is_none();
                was_never_started.then_some(Outcome::Cancelled)
            }
            _ => None,
        }
    }

    /// Whether the rollout of a service must wait for a hook of its `pre_start`. Asks for the next
    /// hook if `may_change`, which means that the images are there.
    pub(super) fn awaits_hook(&mut self, lineup: &mut Lineup<'a>, may_change: bool) -> bool {
        let project = self.project;
        let service = lineup.service;

        // This includes the hook of a deploy that has ended: a migration is never cut short.
        let is_own_hook = |one_off: &&OneOff| one_off.service == service.name && one_off.is_hook();
        if let Some(hook) = project.daily.one_offs.open().find(is_own_hook) {
            let why = match hook.launch {
                Some(launch) => format!("runs its pre_start on {}", self.hosts.name(launch.node)),
                None => "runs its pre_start".to_owned(),
            };
            self.wait(service, why);
            return true;
        }
        if project.owed_hook(service).is_none() || !service.has_replicas() {
            return false;
        }

        // Only a deploy runs hooks. Until the next one, a service without containers gets none.
        if project.phase != Phase::Deploying {
            // A shelved run has given up its container for a hook, and only holds the volumes.
            let has_no_container = lineup.new.is_empty() && lineup.old.iter().all(|old| old.run.is_shelved());
            if has_no_container {
                self.wait(service, "waits for a deploy in which its pre_start succeeds".to_owned());
                // Its rollout has nothing left to do before that deploy.
                self.settled.insert(&service.name);
            }
            return has_no_container;
        }

        if may_change && self.are_needs_met_and_settled(service) {
            self.ask_for_hook(lineup);
        }
        true
    }

    /// Plans the next `pre_start` hook of a service, or notes that no host can run it.
    fn ask_for_hook(&mut self, lineup: &mut Lineup<'a>) {
        let service = lineup.service;
        if let Err(why) = self.node_for_one_off(service) {
            return self.block(service, why);
        }

        // A container that cannot run beside its successor cannot run beside the hook either. Its
        // host lets the hook wait until that container is gone.
        let stops_first = service.stops_first(&self.project.services) || self.project.is_exclusive();
        if stops_first && let [old] = &lineup.old[..] {
            // This removes the container, and keeps its volumes in the project.
            self.push_one_off(OneOffStep::Shelve(old.id));
            lineup.old.clear();
        }
        self.push_one_off(OneOffStep::Hook(service.name.clone()));
    }
}
