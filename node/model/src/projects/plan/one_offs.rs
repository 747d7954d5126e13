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
/// How often one that waits looks at the services that it needs.
const WAITING_PAUSE_MS: u64 = 500;

impl<'a> Planner<'a> {
    fn push(&mut self, step: OneOffStep) {
        self.plan.steps.push(Step::OneOff(step));
    }

    fn wake_in(&mut self, ms: u64) {
        self.plan.wake_in_ms = Some(self.plan.wake_in_ms.map_or(ms, |known| known.min(ms)));
    }

    pub(super) fn plan_one_offs(&mut self) {
        let (project, was_idle) = (self.project, self.plan.is_idle);
        for job in project.services.iter().filter(|it| it.is_on_demand()) {
            self.take_due_times(job);
        }
        for one_off in project.daily.one_offs.open() {
            match one_off.launch {
                Some(launch) => self.watch(one_off, launch),
                None => self.launch(one_off),
            }
        }
        self.plan.is_idle = was_idle;
    }

    fn take_due_times(&mut self, job: &Service) {
        let project = self.project;
        let Some((rules, &last_ms)) =
            job.routine.job.as_ref().zip(project.daily.one_offs.last_due.get(&job.name))
        else {
            return;
        };
        let needed = project.with_needs([job.name.clone()].into());
        let is_stopped = |it: &&Service| needed.contains(&it.name) && project.is_stopped(it, &self.info.runs);
        if let Some(stopped) = project.services.iter().rfind(is_stopped) {
            return self.wait(
                job,
                format!(
                    "waits until {} is started",
                    if stopped.name == job.name { "it" } else { &stopped.name }
                ),
            );
        }
        let Some(now_ms) = self.hosts.unix_ms else { return self.wake_in(WAITING_PAUSE_MS) };
        if let Some(times) = due_times(&rules.schedules, last_ms, now_ms) {
            self.push(OneOffStep::Due { job: job.name.clone(), times });
        } else if let Some(next_ms) = next_time(&rules.schedules, last_ms) {
            self.wake_in(next_ms.saturating_sub(now_ms));
        }
    }

    /// The service whose deploy waits for this hook.
    fn awaiting(&self, hook: &OneOff) -> Option<&'a Service> {
        let service =
            self.project.service(&hook.service).filter(|_| self.project.phase == Phase::Deploying)?;
        let owed = Trigger::Hook { version: service.version(), index: self.project.owed_hook(service)? };
        (hook.trigger == owed).then_some(service)
    }

    fn launch(&mut self, one_off: &OneOff) {
        let (project, number) = (self.project, one_off.number);
        let service =
            if one_off.is_hook() { self.awaiting(one_off) } else { project.service(&one_off.service) };
        let Some(service) = service else {
            return self.push(OneOffStep::End { number, outcome: Outcome::Cancelled });
        };
        self.wake_in(WAITING_PAUSE_MS);
        let is_earlier = |other: &OneOff| other.service == service.name && other.number < number;
        let has_volumes = !service.container.named_volumes().is_empty();
        let is_scheduled = matches!(one_off.trigger, Trigger::Due(_));
        let why = match self.node_for_one_off(service) {
            _ if service.is_on_demand() && project.daily.one_offs.open().any(is_earlier) => {
                "waits for its last run"
            }
            _ if self.info.is_held || self.info.has_job && has_volumes => {
                "waits for the backup, restore, move or failover in progress"
            }
            _ if !one_off.is_hook() && project.phase.is_rolling() => "waits for the deploy",
            Err(why) if one_off.is_hook() => return self.block(service, why),
            Err(why) => return self.wait(service, why),
            Ok(_) if is_scheduled && !self.are_needs_running(service) => return,
            Ok(node) => return self.push(OneOffStep::Launch { number, node }),
        };
        self.wait(service, why.to_owned());
    }

    /// The host of the data; or else one that has the image.
    fn node_for_one_off(&self, service: &'a Service) -> Result<NodeId, String> {
        let lineup = self.lineup(service);
        if !lineup.is_spread {
            return self.node_for(&lineup, None);
        }
        let able = self.able(&[service]).map_err(|why| format!("waits for a host: {why}"))?;
        let home = self.home.clone().ok().filter(|home| able.contains(home));
        home.or(able.first().copied()).ok_or_else(|| "waits for a host".to_owned())
    }

    fn watch(&mut self, one_off: &OneOff, launch: Launch) {
        let run = self.info.one_offs.iter().find(|run| run.run == launch.run);
        let Some(outcome) = run.map_or(Some(Outcome::Unknown), |run| self.outcome(one_off, launch, run))
        else {
            return self.wake_in(launch.deadline.0.saturating_sub(self.info.now.0));
        };
        // A job of the session fails if its runs change.
        if self.info.has_job
            && run.is_some_and(|run| self.project.needs_anchor(run, self.info.runs.iter()).is_some())
        {
            return;
        }
        let failed = self.awaiting(one_off).filter(|_| outcome != Outcome::Exited(0) && !self.has_failed());
        let seen = failed.zip(run).and_then(|(_, run)| self.container_of(self.copies_of(run).first()?));
        if failed.is_some() && self.plan.look.contains(&launch.node) {
            return;
        }
        self.push(OneOffStep::End { number: one_off.number, outcome: outcome.clone() });
        if let (Some(service), Trigger::Hook { index, .. }) = (failed, one_off.trigger) {
            self.plan.failed = seen.map(|seen| (launch.node, seen.id.clone()));
            let (name, host) = (&service.name, self.hosts.name(launch.node));
            self.fail(service, deploy_failure::of_hook(index + 1, name, &host, &outcome), true);
        }
    }

    fn outcome(&mut self, one_off: &OneOff, launch: Launch, run: &'a Kept) -> Option<Outcome> {
        let (placed, host, now) =
            (*self.copies_of(run).first()?, self.hosts.state(launch.node), self.info.now);
        // A job on a silent host may be at work, and the next one must not run beside it.
        let is_job = self.project.service(&one_off.service).is_some_and(Service::is_on_demand);
        let is_gone = host == HostState::Lost && (!is_job || !self.hosts.states.contains_key(&launch.node));
        let is_attached = run.spec.container.more.option("attach").is_some();
        longshore_core::mutant!("call-a-lost-job-done" => if !host.can_start() {
            return Some(Outcome::Exited(0));
        });
        match &placed.copy.state {
            CopyState::Completed => Some(Outcome::Exited(0)),
            CopyState::Exited { code } => Some(Outcome::Exited(*code)),
            _ if run.stopped => Some(Outcome::Cancelled),
            CopyState::Down { why, .. } if host.can_start() => Some(Outcome::NotStarted(why.clone())),
            CopyState::Down { .. } => Some(Outcome::Unknown),
            _ if is_gone => Some(Outcome::Unknown),
            _ if now >= launch.deadline => {
                Some(if host.can_start() { Outcome::TimedOut } else { Outcome::Unknown })
            }
            CopyState::Up { since, .. } if is_attached && now.0 > since.0 + ATTACH_WITHIN_MS => {
                let seen = self.container_of(&placed)?;
                (seen.running_ms.is_none() && seen.exit_code.is_none()).then_some(Outcome::Cancelled)
            }
            _ => None,
        }
    }

    /// Whether a service must wait for a hook of its `pre_start`. Asks for the next one.
    pub(super) fn awaits_hook(&mut self, lineup: &mut Lineup<'a>, may_change: bool) -> bool {
        let (service, project) = (lineup.service, self.project);
        // Also that of a deploy which has ended: a migration is never cut short.
        if let Some(hook) =
            project.daily.one_offs.open().find(|it| it.service == service.name && it.is_hook())
        {
            let place = hook.launch.map(|it| format!(" on {}", self.hosts.name(it.node))).unwrap_or_default();
            self.wait(service, format!("runs its pre_start{place}"));
            return true;
        }
        if project.owed_hook(service).is_none() || !service.has_replicas() {
            return false;
        }
        if project.phase != Phase::Deploying {
            let has_none = lineup.new.is_empty() && lineup.old.iter().all(|old| old.run.is_shelved());
            if has_none {
                self.wait(service, "waits for a deploy in which its pre_start succeeds".to_owned());
                self.settled.insert(&service.name);
            }
            return has_none;
        }
        if may_change && self.are_needs_met(service, true) {
            if let Err(why) = self.node_for_one_off(service) {
                self.block(service, why);
                return true;
            }
            // Its host lets the hook wait until that container is gone.
            let stops_first = service.stops_first(&project.services) || project.is_exclusive();
            if let ([old], true) = (&lineup.old[..], stops_first) {
                self.push(OneOffStep::Shelve(old.id));
                lineup.old.clear();
            }
            self.push(OneOffStep::Hook(service.name.clone()));
        }
        true
    }
}
