//! Containers that run once: jobs, hooks of `pre_start`, and `run`. Since release 0.18.0.
//!
//! Each is a kept run of one copy that nothing replaces or restarts. So verdicts, leases and the
//! adoption by a later attempt work for it as they do for a service.
//!
//! Invariant: each due time of a job gets one [`OneOff`], or is counted in one that was missed.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::command::{ProjectError, invalid};
use super::record::Project;
use super::schedule::{DueTimes, Schedule};
use super::service::Service;
use super::table::Surroundings;
use crate::codec;
use crate::container::{ContainerSpec, EnvVar, Restart};
use crate::image::ImageReference;
use crate::messages::deploy_failure;
use crate::operations::{CopyId, Kept, OperationId, RunPlan, RunSpec, Upkeep};

/// The results that are kept of each job or service.
pub const RESULTS_MAX: usize = 20;
/// Unfinished ones of a project that users have asked for, and the bytes of each request.
const BY_HAND_MAX: usize = 16;
const OVERRIDES_BYTES_MAX: usize = 16 << 10;
const WHY_BYTES_MAX: usize = 200;
const MINUTE_MS: u64 = 60_000;
/// Only a wrong clock has taken a due time that is so far ahead.
const AHEAD_MS_MAX: u64 = 24 * 60 * MINUTE_MS;
/// Comes before the number in the name of a container.
const NAME_INFIX: &str = ".run-";
/// Options that would let it take a container's place, or that need a running one.
const DROPPED_OPTIONS: [&str; 8] =
    ["ip", "ip6", "link-local-ip", "mac-address", "network-alias", "publish-all", "interactive", "tty"];

/// `triggers` of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct JobRules {
    pub schedules: Vec<Schedule>,
    pub refuses_manual: bool,
}

/// What a one-off container has in another way than its service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Overrides {
    /// Empty: that of the service, or of `image`.
    pub command: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    pub env: Vec<EnvVar>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// These two are only for hooks.
    pub image: Option<ImageReference>,
    pub is_privileged: bool,
    /// The client starts it, by attaching.
    pub is_attached: bool,
    pub has_input: bool,
    pub has_terminal: bool,
}

/// Why a one-off container runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Trigger {
    Hand,
    /// Since 1970.
    Due(u64),
    Hook {
        version: u64,
        index: u32,
    },
}

/// How it has ended.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    Exited(i64),
    NotStarted(String),
    /// Its host or its container was lost. It may have done all of its work, or none.
    Unknown,
    TimedOut,
    Cancelled,
    /// The run before it had not ended.
    Skipped,
    /// So many due times have passed without a leader, or while the job was stopped.
    Missed(u32),
}

/// Where and when it was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Launch {
    pub run: OperationId,
    pub node: NodeId,
    pub unix_ms: u64,
    pub deadline: LogTime,
}

/// A one-off container, from the request to the result.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OneOff {
    /// Counts those of the project, from 1.
    pub number: u64,
    pub service: String,
    pub trigger: Trigger,
    /// Emptied at the launch.
    pub overrides: Overrides,
    pub launch: Option<Launch>,
    /// With the wall clock.
    pub end: Option<(Outcome, u64)>,
}

/// A part of a project's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OneOffs {
    pub count: u64,
    /// Oldest first.
    pub all: Vec<OneOff>,
    /// By job: its last due time, or when it got its schedule.
    pub last_due: BTreeMap<String, u64>,
    /// The jobs whose last run has failed, with its result.
    pub failed: BTreeMap<String, Outcome>,
}

/// What a leader plans for them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OneOffStep {
    Due {
        job: String,
        times: DueTimes,
    },
    /// Asks for the next hook of this service.
    Hook(String),
    Launch {
        number: u64,
        node: NodeId,
    },
    End {
        number: u64,
        outcome: Outcome,
    },
    /// Removes a container for a hook. Meanwhile an anchor keeps its volumes in the project.
    Shelve(CopyId),
}

/// The version of a shelved anchor. No service has it, so any deploy or rollback replaces it.
const SHELVED: u64 = u64::MAX;

impl Kept {
    pub(super) fn is_shelved(&self) -> bool {
        self.service().is_some_and(|setup| setup.version == SHELVED)
    }
}

impl RunPlan {
    /// Lets it only hold its volumes, until the planner replaces it.
    pub(crate) fn shelve(&mut self) {
        self.stopped = true;
        self.spec.container.service.iter_mut().for_each(|setup| setup.version = SHELVED);
    }

    /// Whether it is stopped only because a hook has its place.
    pub fn is_shelved(&self) -> bool {
        self.spec.container.service.as_ref().is_some_and(|setup| setup.version == SHELVED)
    }
}

/// Continues the name of a job or a hook.
impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exited(code) => f.write_str(&deploy_failure::exited_with(*code)),
            Self::NotStarted(why) => f.write_str(&deploy_failure::cannot_start(why)),
            Self::Unknown => f.write_str("was lost with its host or container, so its result is unknown"),
            Self::TimedOut => {
                f.write_str("was stopped at its time limit; `x-longshore: {timeout: ...}` sets another")
            }
            Self::Cancelled => f.write_str("was cancelled"),
            Self::Skipped => f.write_str("was skipped: the run before it had not ended"),
            Self::Missed(1) => f.write_str("missed its time"),
            Self::Missed(count) => write!(f, "missed {count} times"),
        }
    }
}

/// Whether a container has the name of a one-off container of this project.
pub fn is_one_off_name(project: &str, name: &str) -> bool {
    name.rsplit_once(NAME_INFIX)
        .is_some_and(|(start, number)| start.starts_with(project) && number.parse::<u64>().is_ok())
}

impl OneOff {
    pub fn container_name(&self, project: &str) -> String {
        format!("{project}-{}{NAME_INFIX}{}", self.service, self.number)
    }

    pub fn is_hook(&self) -> bool {
        matches!(self.trigger, Trigger::Hook { .. })
    }
}

impl OneOffs {
    /// Those that wait or run.
    pub fn open(&self) -> impl Iterator<Item = &OneOff> {
        self.all.iter().filter(|it| it.end.is_none())
    }

    pub fn get(&self, number: u64) -> Option<&OneOff> {
        self.all.iter().find(|it| it.number == number)
    }

    /// The jobs that a wrong clock keeps from running until the next deploy.
    pub fn ahead_of(&self, unix_ms: u64) -> impl Iterator<Item = &String> {
        self.last_due.iter().filter(move |(_, last)| **last > unix_ms + AHEAD_MS_MAX).map(|(job, _)| job)
    }

    fn add(&mut self, service: &str, trigger: Trigger) -> &mut OneOff {
        self.count += 1;
        let (number, service) = (self.count, service.to_owned());
        self.all.push_mut(OneOff {
            number,
            service,
            trigger,
            overrides: Overrides::default(),
            launch: None,
            end: None,
        })
    }

    /// The last run stays, however many times were skipped since its start.
    fn trim(&mut self, service: &str) {
        let is_result = |it: &OneOff| it.service == service && it.end.is_some();
        let last_run = self.all.iter().rfind(|it| is_result(it) && it.launch.is_some()).map(|it| it.number);
        let surplus = self.all.iter().filter(|it| is_result(it)).count().saturating_sub(RESULTS_MAX);
        self.all
            .extract_if(.., |it| is_result(it) && Some(it.number) != last_run)
            .take(surplus)
            .for_each(drop);
    }

    fn take_due(&mut self, job: &str, times: DueTimes, unix_ms: u64) -> Result<(), ProjectError> {
        let last = self
            .last_due
            .get_mut(job)
            .filter(|last| **last < times.first_ms)
            .ok_or(ProjectError::Outdated)?;
        *last = times.last_ms.max(times.first_ms);
        let missed = times.count.saturating_sub(times.runs.into());
        if missed > 0 {
            longshore_core::mutant!("forget-missed-times" => return Ok(()));
            self.add(job, Trigger::Due(times.first_ms)).end = Some((Outcome::Missed(missed), unix_ms));
        }
        if times.runs {
            let is_taken = self.open().any(|it| it.service == job && (it.launch.is_none() || !times.queues));
            self.add(job, Trigger::Due(times.last_ms)).end = is_taken.then_some((Outcome::Skipped, unix_ms));
        }
        self.trim(job);
        Ok(())
    }
}

impl Service {
    /// Its container for one run: without ports, names, health check, hooks and restarts.
    pub fn one_off(&self, given: &Overrides) -> ContainerSpec {
        let (mut spec, given) = (self.container.clone(), given.clone());
        if let Some(image) = given.image {
            spec.use_other_image(image);
        }
        if !given.command.is_empty() || given.entrypoint.is_some() {
            spec.command = given.command;
        }
        spec.entrypoint = given.entrypoint.or(spec.entrypoint);
        spec.env.retain(|own| given.env.iter().all(|it| it.name != own.name));
        spec.env.extend(given.env);
        (spec.user, spec.working_dir) = (given.user.or(spec.user), given.working_dir.or(spec.working_dir));
        spec.ports.clear();
        // Traefik would send it requests.
        spec.labels.retain(|name, _| !name.starts_with("traefik."));
        let options = &mut spec.more.options;
        options.retain(|name, _| !name.starts_with("health-") && !DROPPED_OPTIONS.contains(&name.as_str()));
        let flags = [
            ("no-healthcheck", true),
            ("privileged", given.is_privileged),
            ("interactive", given.has_input),
            ("tty", given.has_terminal),
            ("attach", given.is_attached),
        ];
        options.extend(
            flags
                .into_iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(name, _)| (name.to_owned(), vec!["true".to_owned()])),
        );

        if let Some(setup) = spec.service.as_deref_mut() {
            (*setup.is_one_off, setup.restart, setup.hooks) = (true, Restart::No, Default::default());
            setup.compose.published.clear();
            for it in &mut setup.networks {
                (it.aliases, it.ipv4, it.ipv6, it.mac) = Default::default();
            }
        }
        spec
    }

    fn is_run_by(&self, run: &Kept) -> bool {
        let (own, other) = (&self.container, &run.spec.container);
        (&own.entrypoint, &own.command) == (&other.entrypoint, &other.command)
    }

    fn time_limit_ms(&self, trigger: Trigger) -> u64 {
        match trigger {
            Trigger::Hook { .. } => self.routine.timeout_ms.unwrap_or(10 * MINUTE_MS),
            _ if self.is_on_demand() => self.routine.timeout_ms.unwrap_or(60 * MINUTE_MS),
            _ => 24 * 60 * MINUTE_MS,
        }
    }
}

impl Project {
    /// Whether the end of this run gives its job a new *anchor*: a stopped run with the job's volumes,
    /// through which recovery points, moves and failovers include them.
    pub(super) fn needs_anchor<'a>(
        &self,
        ended: &Kept,
        mut runs: impl Iterator<Item = &'a Kept>,
    ) -> Option<&Service> {
        let (setup, copy) = (ended.spec.container.service.as_deref()?, ended.copies.first()?);
        let job =
            self.service(&setup.service).filter(|it| it.is_on_demand() && it.version() == setup.version)?;
        let has_used_them = copy.state.has_exited() && self.home == Some(copy.node);
        let is_anchored = runs.any(|run| run.service().is_some_and(|it| it.version == setup.version));
        (has_used_them && !is_anchored && !job.container.named_volumes().is_empty()).then_some(job)
    }

    /// Follows a change of the services. `old`: those before it.
    pub(super) fn note_jobs(&mut self, old: &[Service], unix_ms: u64) {
        let rules = |all: &[Service], name: &str| all.iter().find(|it| it.name == name)?.routine.job.clone();
        let one_offs = &mut self.daily.one_offs;
        let mut known = std::mem::take(&mut one_offs.last_due);
        for job in self.services.iter().filter(|it| it.is_on_demand()) {
            let last =
                known.remove(&job.name).filter(|last| *last <= unix_ms + AHEAD_MS_MAX).unwrap_or(unix_ms);
            let is_same = rules(old, &job.name) == job.routine.job;
            one_offs.last_due.insert(job.name.clone(), if is_same { last } else { last.max(unix_ms) });
        }
        one_offs.failed.retain(|job, _| one_offs.last_due.contains_key(job));
        one_offs
            .all
            .retain(|it| it.end.is_none() || self.services.iter().any(|service| service.name == it.service));
    }

    pub(super) fn ask_for_run(
        &mut self,
        name: String,
        overrides: Overrides,
        level: FormatLevel,
    ) -> Result<u64, ProjectError> {
        let (service, one_offs) = (self.service(&name).ok_or(ProjectError::Outdated)?, &self.daily.one_offs);
        if !codec::encode(&overrides).is_ok_and(|bytes| bytes.len() <= OVERRIDES_BYTES_MAX) {
            return Err(invalid("the command and the variables of a run can have 16 KiB at most"));
        }
        let container = service.one_off(&overrides);
        container
            .check_size(level)
            .and_then(|()| container.check())
            .map_err(|error| invalid(error.to_string()))?;
        if one_offs.open().filter(|it| it.trigger == Trigger::Hand).count() >= BY_HAND_MAX {
            return Err(invalid("the project has 16 unfinished runs, its limit"));
        }
        let added = self.daily.one_offs.add(&name, Trigger::Hand);
        added.overrides = overrides;
        Ok(added.number)
    }

    pub(super) fn take_one_off_step(
        &mut self,
        around: &mut Surroundings<'_>,
        step: OneOffStep,
    ) -> Result<(), ProjectError> {
        match step {
            OneOffStep::Due { job, times } => {
                self.daily.one_offs.take_due(&job, times, around.occasion.unix_ms)?
            }
            OneOffStep::Hook(name) => {
                let service = self.service(&name).ok_or(ProjectError::Outdated)?;
                let (version, index) =
                    (service.version(), self.owed_hook(service).ok_or(ProjectError::Outdated)?);
                self.daily.one_offs.add(&name, Trigger::Hook { version, index });
            }
            OneOffStep::Launch { number, node } => self.launch(around, number, node)?,
            OneOffStep::End { number, outcome } => self.end(around, number, outcome),
            OneOffStep::Shelve(copy) => self.shelve(around, copy)?,
        }
        Ok(())
    }

    fn shelve(&mut self, around: &mut Surroundings<'_>, copy: CopyId) -> Result<(), ProjectError> {
        let run = around.operations.kept_run(copy.run).filter(|run| run.session == self.name).cloned();
        self.release(around, copy)?;
        if let Some(mut run) = run.filter(|run| run.copies.len() == 1 && !run.volumes().is_empty())
            && let Some(setup) = &mut run.spec.container.service
        {
            setup.version = SHELVED;
            around.operations.anchor(run, around.occasion);
        }
        Ok(())
    }

    fn launch(
        &mut self,
        around: &mut Surroundings<'_>,
        number: u64,
        node: NodeId,
    ) -> Result<(), ProjectError> {
        let is_it = |it: &OneOff| it.number == number && it.launch.is_none() && it.end.is_none();
        let at = self.daily.one_offs.all.iter().position(is_it).ok_or(ProjectError::Outdated)?;
        let (asked, occasion) = (self.daily.one_offs.all[at].clone(), around.occasion);
        let service = self.service(&asked.service).ok_or(ProjectError::Outdated)?.clone();
        if around.has_job(&self.name) && !service.container.named_volumes().is_empty() {
            return Err(ProjectError::Outdated);
        }
        let (overrides, why) = match asked.trigger {
            Trigger::Hook { index, .. } => {
                (service.routine.pre_start.get(index as usize), "it is a hook of pre_start")
            }
            Trigger::Due(_) => (Some(&asked.overrides), "its time has come"),
            Trigger::Hand => (Some(&asked.overrides), "a user has asked for it"),
        };
        let container = around
            .with_present_volumes(&self.name, service.one_off(overrides.ok_or(ProjectError::Outdated)?));
        let spec = RunSpec {
            container,
            name: Some(asked.container_name(self.name.as_str())),
            copies: 1,
            upkeep: Upkeep::Keep,
        };
        let deadline = LogTime(occasion.now.0.saturating_add(service.time_limit_ms(asked.trigger)));
        self.claim_data(&service, node)?;
        let copy = around.operations.add_copy(
            None,
            || (self.name.clone(), spec, service.places.clone()),
            occasion,
        )?;
        if let Err(refusal) = around.operations.place_copy(copy, (node, why.to_owned()), occasion) {
            around.operations.release_copy(copy, occasion);
            return Err(refusal.into());
        }
        let launch = Some(Launch { run: copy.run, node, unix_ms: occasion.unix_ms, deadline });
        self.daily.one_offs.all[at] = OneOff { launch, overrides: Overrides::default(), ..asked };
        Ok(())
    }

    fn end(&mut self, around: &mut Surroundings<'_>, number: u64, mut outcome: Outcome) {
        let Some(at) = self.daily.one_offs.all.iter().position(|it| it.number == number && it.end.is_none())
        else {
            return;
        };
        let (ended, occasion) = (self.daily.one_offs.all[at].clone(), around.occasion);
        let run = ended.launch.and_then(|launch| around.operations.kept_run(launch.run)).cloned();
        // A look at a job's volumes, or a shell there, says nothing about the job.
        let is_other_command = ended.trigger == Trigger::Hand
            && around.level >= FormatLevel::V0_19
            && run.as_ref().zip(self.service(&ended.service)).is_some_and(|(run, job)| !job.is_run_by(run));
        if let Some(run) = run {
            let job = self.needs_anchor(&run, around.operations.of_project(&self.name));
            around.operations.release_copy(CopyId { run: run.run, copy: 0 }, occasion);
            if let Some(job) = job.filter(|_| !around.has_job(&self.name)) {
                let container = around.with_present_volumes(&self.name, job.container.clone());
                let spec = RunSpec { container, name: Some(job.container_name.clone()), ..run.spec.clone() };
                around.operations.anchor(Kept { spec, ..run }, occasion);
            }
        }
        if let Outcome::NotStarted(why) = &mut outcome {
            why.truncate(why.floor_char_boundary(WHY_BYTES_MAX));
        }
        let daily = &mut *self.daily;
        match (ended.trigger, &outcome) {
            (Trigger::Hook { version, index }, Outcome::Exited(0)) => {
                daily.hooks.entry(version).and_modify(|it| (it.passed, it.at) = (index + 1, occasion.now));
            }
            _ if is_other_command => {}
            (_, Outcome::Exited(0)) => drop(daily.one_offs.failed.remove(&ended.service)),
            (_, Outcome::Cancelled) => {}
            _ if !daily.one_offs.last_due.contains_key(&ended.service) => {}
            _ => drop(daily.one_offs.failed.insert(ended.service.clone(), outcome.clone())),
        }
        let (service, end) = (ended.service.clone(), Some((outcome, occasion.unix_ms)));
        daily.one_offs.all[at] = OneOff { end, overrides: Overrides::default(), ..ended };
        daily.one_offs.trim(&service);
    }

    pub(super) fn cancel_one_offs(
        &mut self,
        around: &mut Surroundings<'_>,
        is_meant: impl Fn(&OneOff) -> bool,
    ) {
        let has_exited = |it: &OneOff| {
            let run = it.launch.and_then(|launch| around.operations.kept_run(launch.run));
            run.is_some_and(|run| run.copies.iter().all(|copy| copy.state.has_exited()))
        };
        let meant = self.daily.one_offs.open().filter(|it| is_meant(it) && !has_exited(it));
        for number in Vec::from_iter(meant.map(|it| it.number)) {
            self.end(around, number, Outcome::Cancelled);
        }
    }

    pub(super) fn cancel_by_hand(
        &mut self,
        around: &mut Surroundings<'_>,
        number: u64,
    ) -> Result<(), ProjectError> {
        if self.daily.one_offs.get(number).is_some_and(OneOff::is_hook) {
            return Err(invalid(
                "a deploy waits for this hook; stop its container, so that the deploy fails",
            ));
        }
        self.cancel_one_offs(around, |it| it.number == number);
        Ok(())
    }
}
