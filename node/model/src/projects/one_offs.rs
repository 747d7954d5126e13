//! Containers that run once: jobs, hooks of `pre_start`, and `run`. Since release 0.18.0.
//!
//! Each is a kept run of one copy that nothing replaces or restarts. So verdicts, leases and the
//! adoption by a later attempt work for it as they do for a service.
//!
//! An *anchor* is a stopped run without a container. Recovery points, moves and failovers only see
//! the volumes of runs, so an anchor stands for a job between its runs, and for a service whose
//! container has made way for a hook.
//!
//! Invariant: each due time of a job gets one [`OneOff`], or is counted in one that was missed.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::checks::fits_in;
use super::command::{ProjectError, invalid};
use super::record::Project;
use super::schedule::{DueTimes, Schedule};
use super::service::Service;
use super::steps::clip;
use super::table::Surroundings;
use crate::container::{ContainerSpec, EnvVar, Restart};
use crate::image::ImageReference;
use crate::messages::deploy_failure;
use crate::operations::{CopyId, Kept, OperationId, RunPlan, RunSpec, Upkeep};

/// Most results that are kept of each job or service.
pub const RESULTS_MAX: usize = 20;
/// Most unfinished one-off containers of a project that users have asked for.
const BY_HAND_MAX: usize = 16;
/// Most encoded bytes of the command and the variables in one such request.
const OVERRIDES_BYTES_MAX: usize = 16 << 10;
/// Most bytes of the reason why a container cannot start.
const WHY_BYTES_MAX: usize = 200;
const MINUTE_MS: u64 = 60_000;
/// The time limits without `x-longshore.timeout`.
const HOOK_TIMEOUT_MS: u64 = 10 * MINUTE_MS;
const JOB_TIMEOUT_MS: u64 = 60 * MINUTE_MS;
/// The time limit of `run` for a service that is no job.
const RUN_TIMEOUT_MS: u64 = 24 * 60 * MINUTE_MS;
/// A due time on record that is further ahead than this stems from a wrong clock.
const AHEAD_MS_MAX: u64 = 24 * 60 * MINUTE_MS;
/// Comes before the number in the name of a container.
const NAME_INFIX: &str = ".run-";
/// Options that a one-off container does not inherit. They would let it take the place of the
/// service's container, or each run sets them itself.
const DROPPED_OPTIONS: [&str; 8] =
    ["ip", "ip6", "link-local-ip", "mac-address", "network-alias", "publish-all", "interactive", "tty"];

/// `triggers` of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct JobRules {
    pub schedules: Vec<Schedule>,
    pub refuses_manual: bool,
}

/// The settings in which a one-off container differs from its service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Overrides {
    /// Empty: the command of the service, or of `image`.
    pub command: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    pub env: Vec<EnvVar>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// Only hooks have an image of their own, or privileges.
    pub image: Option<ImageReference>,
    pub is_privileged: bool,
    /// The client starts the container, by attaching to it.
    pub is_attached: bool,
    pub has_input: bool,
    pub has_terminal: bool,
}

/// Why a one-off container runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Trigger {
    /// A user has asked for it.
    Hand,
    /// A schedule of its job has this time, in ms since 1970.
    Due(u64),
    /// It is the hook at `index` in the `pre_start` of a service's version.
    Hook { version: u64, index: u32 },
}

/// How a one-off container has ended.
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

/// Where and when a one-off container was started.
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
    /// Counts the project's one-off containers, from 1.
    pub number: u64,
    pub service: String,
    pub trigger: Trigger,
    /// Emptied at the launch.
    pub overrides: Overrides,
    pub launch: Option<Launch>,
    /// The result, and the wall clock of the end in ms since 1970.
    pub end: Option<(Outcome, u64)>,
}

/// The one-off containers of a project, and how far the schedules of its jobs are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct OneOffs {
    /// The last [`OneOff::number`] that was given out.
    pub count: u64,
    /// Oldest first.
    pub all: Vec<OneOff>,
    /// By job: its last due time, or when it got its schedule.
    pub last_due: BTreeMap<String, u64>,
    /// The jobs whose last run has failed, with its result.
    pub failed: BTreeMap<String, Outcome>,
}

/// What a leader plans for one-off containers.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum OneOffStep {
    /// These times of a job's schedules have come.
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
    /// Whether it is the anchor of a service whose container has made way for a hook.
    pub(super) fn is_shelved(&self) -> bool {
        self.service_version() == Some(SHELVED)
    }
}

impl RunPlan {
    /// Lets the run only hold its volumes, until the planner replaces it.
    pub(crate) fn shelve(&mut self) {
        self.stopped = true;
        if let Some(setup) = &mut self.spec.container.service {
            setup.version = SHELVED;
        }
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
    /// The one-off containers that wait or run.
    pub fn open(&self) -> impl Iterator<Item = &OneOff> {
        self.all.iter().filter(|one_off| one_off.end.is_none())
    }

    /// Whether a hook of `pre_start` has been started, and has not ended.
    pub(super) fn has_launched_hook(&self) -> bool {
        self.open().any(|one_off| one_off.is_hook() && one_off.launch.is_some())
    }

    pub fn get(&self, number: u64) -> Option<&OneOff> {
        self.all.iter().find(|one_off| one_off.number == number)
    }

    /// The jobs that a wrong clock keeps from running until the next deploy.
    pub fn ahead_of(&self, unix_ms: u64) -> impl Iterator<Item = &String> {
        self.last_due.iter().filter(move |(_, last)| **last > unix_ms + AHEAD_MS_MAX).map(|(job, _)| job)
    }

    fn add(&mut self, service: &str, trigger: Trigger) -> &mut OneOff {
        self.count += 1;
        self.all.push_mut(OneOff {
            number: self.count,
            service: service.to_owned(),
            trigger,
            overrides: Overrides::default(),
            launch: None,
            end: None,
        })
    }

    /// Drops the oldest results of a service beyond [`RESULTS_MAX`]. The result of its last
    /// launched container stays, however many times were skipped or missed since.
    fn trim(&mut self, service: &str) {
        let is_result = |one_off: &OneOff| one_off.service == service && one_off.end.is_some();
        let last_run = self.all.iter().rfind(|one_off| is_result(one_off) && one_off.launch.is_some());
        let last_number = last_run.map(|one_off| one_off.number);
        let results = self.all.iter().filter(|one_off| is_result(one_off)).count();

        let mut surplus = results.saturating_sub(RESULTS_MAX);
        self.all.retain(|one_off| {
            let is_dropped = surplus > 0 && is_result(one_off) && Some(one_off.number) != last_number;
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
    }

    /// Records the times of a job's schedule that have come: one entry for all that were missed,
    /// and one for the last time if the job runs for it.
    fn take_due(&mut self, job: &str, times: DueTimes, unix_ms: u64) -> Result<(), ProjectError> {
        // No time is taken twice, even if two leaders propose it.
        let last_due = self.last_due.get_mut(job).ok_or(ProjectError::Outdated)?;
        if times.first_ms <= *last_due {
            return Err(ProjectError::Outdated);
        }
        *last_due = times.last_ms.max(times.first_ms);

        // If the job runs, it does so for one of the times.
        let missed = times.count.saturating_sub(times.runs.into());
        if missed > 0 {
            // Planted bug: these times leave no entry, and the job does not run for them.
            longshore_core::mutant!("forget-missed-times" => return Ok(()));
            self.add(job, Trigger::Due(times.first_ms)).end = Some((Outcome::Missed(missed), unix_ms));
        }

        if times.runs {
            // A schedule that queues may wait for a running container, but not behind a waiting
            // one.
            let is_in_the_way = |other: &OneOff| other.launch.is_none() || !times.queues;
            let is_skipped = self.open().any(|other| other.service == job && is_in_the_way(other));
            let added = self.add(job, Trigger::Due(times.last_ms));
            if is_skipped {
                added.end = Some((Outcome::Skipped, unix_ms));
            }
        }
        self.trim(job);
        Ok(())
    }
}

/// Removes all from a service's container that would give it the service's traffic, or keep it
/// running.
fn strip_for_one_run(spec: &mut ContainerSpec) {
    spec.ports.clear();
    // Traefik would send it requests.
    spec.labels.retain(|name, _| !name.starts_with("traefik."));
    let options = &mut spec.more.options;
    options.retain(|name, _| !name.starts_with("health-") && !DROPPED_OPTIONS.contains(&name.as_str()));

    let Some(setup) = spec.service.as_deref_mut() else { return };
    *setup.is_one_off = true;
    setup.restart = Restart::No;
    setup.hooks = Default::default();
    setup.compose.published.clear();
    for network in &mut setup.networks {
        network.aliases.clear();
        network.ipv4 = None;
        network.ipv6 = None;
        network.mac = None;
    }
}

impl Service {
    /// The service's container as a one-off container with these `overrides`. It has no ports,
    /// network aliases, health check, hooks or restarts.
    pub fn one_off(&self, overrides: &Overrides) -> ContainerSpec {
        let mut spec = self.container.clone();
        let given = overrides.clone();

        if let Some(image) = given.image {
            spec.use_other_image(image);
        }
        // The service's command is meant for the service's entrypoint.
        if !given.command.is_empty() || given.entrypoint.is_some() {
            spec.command = given.command;
        }
        spec.entrypoint = given.entrypoint.or(spec.entrypoint);
        spec.env.retain(|own| given.env.iter().all(|variable| variable.name != own.name));
        spec.env.extend(given.env);
        spec.user = given.user.or(spec.user);
        spec.working_dir = given.working_dir.or(spec.working_dir);

        strip_for_one_run(&mut spec);
        let flags = [
            ("no-healthcheck", true),
            ("privileged", given.is_privileged),
            ("interactive", given.has_input),
            ("tty", given.has_terminal),
            ("attach", given.is_attached),
        ];
        for (name, is_set) in flags {
            if is_set {
                spec.more.options.insert(name.to_owned(), vec!["true".to_owned()]);
            }
        }
        spec
    }

    /// Whether a run executes the service's own command.
    fn is_run_by(&self, run: &Kept) -> bool {
        let executed = &run.spec.container;
        self.container.entrypoint == executed.entrypoint && self.container.command == executed.command
    }

    fn time_limit_ms(&self, trigger: Trigger) -> u64 {
        match trigger {
            Trigger::Hook { .. } => self.routine.timeout_ms.unwrap_or(HOOK_TIMEOUT_MS),
            _ if self.is_on_demand() => self.routine.timeout_ms.unwrap_or(JOB_TIMEOUT_MS),
            _ => RUN_TIMEOUT_MS,
        }
    }
}

impl Project {
    /// The job that needs an *anchor* once the one-off run `ended` is gone: a stopped run with the
    /// job's volumes, through which recovery points, moves and failovers include them. `None`: no
    /// new anchor is needed. `runs`: those of the project.
    pub(super) fn needs_anchor<'a>(
        &self,
        ended: &Kept,
        mut runs: impl Iterator<Item = &'a Kept>,
    ) -> Option<&Service> {
        let setup = ended.spec.container.service.as_deref()?;
        let copy = ended.copies.first()?;
        let job = self.service(&setup.service)?;
        if !job.is_on_demand() || job.version() != setup.version || !job.uses_volumes() {
            return None;
        }

        let has_used_volumes = copy.state.has_exited() && self.home == Some(copy.node);
        let has_anchor = runs.any(|run| run.service_version() == Some(setup.version));
        if has_used_volumes && !has_anchor { Some(job) } else { None }
    }

    /// Fits the schedules of jobs, and the results of one-off containers, to a change of the
    /// services. `old`: the services before it.
    pub(super) fn note_jobs(&mut self, old: &[Service], unix_ms: u64) {
        let one_offs = &mut self.daily.one_offs;
        let mut known = std::mem::take(&mut one_offs.last_due);
        for job in self.services.iter().filter(|service| service.is_on_demand()) {
            // A new job begins now, and so does one whose last time stems from a wrong clock.
            let mut last_due = match known.remove(&job.name) {
                Some(last_due) if last_due <= unix_ms + AHEAD_MS_MAX => last_due,
                _ => unix_ms,
            };
            // A changed schedule has missed none of its times before now.
            let before = old.iter().find(|service| service.name == job.name);
            if before.is_none_or(|before| before.routine.job != job.routine.job) {
                last_due = last_due.max(unix_ms);
            }
            one_offs.last_due.insert(job.name.clone(), last_due);
        }

        let exists = |name: &String| self.services.iter().any(|service| service.name == *name);
        // Results are dropped with their service. An unfinished container stays until its end is
        // noted.
        one_offs.failed.retain(|job, _| one_offs.last_due.contains_key(job));
        one_offs.all.retain(|one_off| one_off.end.is_none() || exists(&one_off.service));
    }

    /// Queues a one-off container of the service `name` for a user. Returns its number.
    pub(super) fn ask_for_run(
        &mut self,
        name: String,
        overrides: Overrides,
        level: FormatLevel,
    ) -> Result<u64, ProjectError> {
        let service = self.service(&name).ok_or(ProjectError::Outdated)?;
        if !fits_in(&overrides, OVERRIDES_BYTES_MAX) {
            return Err(invalid("the command and the variables of a run can have 16 KiB at most"));
        }

        let container = service.one_off(&overrides);
        container.check_size(level).map_err(|error| invalid(error.to_string()))?;
        container.check().map_err(|error| invalid(error.to_string()))?;

        let by_hand = self.daily.one_offs.open().filter(|one_off| one_off.trigger == Trigger::Hand);
        if by_hand.count() >= BY_HAND_MAX {
            return Err(invalid("the project has 16 unfinished runs, its limit"));
        }

        let added = self.daily.one_offs.add(&name, Trigger::Hand);
        added.overrides = overrides;
        Ok(added.number)
    }

    /// Applies one step that the leader has planned for a scheduled job, a `pre_start` hook or
    /// `run`.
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
                let version = service.version();
                // Queues the first `pre_start` hook that has not passed for this version.
                let index = self.owed_hook(service).ok_or(ProjectError::Outdated)?;
                self.daily.one_offs.add(&name, Trigger::Hook { version, index });
            }
            OneOffStep::Launch { number, node } => self.launch(around, number, node)?,
            OneOffStep::End { number, outcome } => self.end(around, number, outcome),
            // Removes a service's container, so that a hook can use its data.
            OneOffStep::Shelve(copy) => self.shelve(around, copy)?,
        }
        Ok(())
    }

    /// Removes a service's container, so that a hook can use its data. If it is the only container
    /// of a run with volumes, an anchor takes the run's place: a stopped run without a container,
    /// which keeps the volumes in recovery points, moves and failovers.
    fn shelve(&mut self, around: &mut Surroundings<'_>, copy: CopyId) -> Result<(), ProjectError> {
        // The run ends with its last container, so it is cloned before the release.
        let run = around.operations.kept_run(copy.run).filter(|run| run.session == self.name).cloned();
        self.release(around, copy)?;
        if let Some(mut run) = run.filter(|run| run.copies.len() == 1 && run.uses_volumes())
            && let Some(setup) = &mut run.spec.container.service
        {
            // No service has this version, so any deploy or rollback replaces the anchor.
            setup.version = SHELVED;
            around.operations.anchor(run, around.occasion);
        }
        Ok(())
    }

    /// Starts the waiting one-off container with this number on `node`.
    fn launch(
        &mut self,
        around: &mut Surroundings<'_>,
        number: u64,
        node: NodeId,
    ) -> Result<(), ProjectError> {
        let is_waiting =
            |one_off: &OneOff| one_off.number == number && one_off.launch.is_none() && one_off.end.is_none();
        let index = self.daily.one_offs.all.iter().position(is_waiting).ok_or(ProjectError::Outdated)?;
        let asked = self.daily.one_offs.all[index].clone();
        let service = self.service(&asked.service).ok_or(ProjectError::Outdated)?.clone();
        if around.has_active_data_job(&self.name) && service.uses_volumes() {
            return Err(ProjectError::Outdated);
        }

        let spec = self.spec_of_one_off(around, &service, &asked)?;
        let why = match asked.trigger {
            Trigger::Hook { .. } => "it is a hook of pre_start",
            Trigger::Due(_) => "its time has come",
            Trigger::Hand => "a user has asked for it",
        };
        // Records that the service's data is on `node`. Fails if the data is on another node.
        self.claim_data(&service, node)?;

        let occasion = around.occasion;
        let new_run = || (self.name.clone(), spec, service.places.clone());
        let existing_run = None;
        // A copy is one container of a run. A one-off gets a new run with a single copy.
        let copy = around.operations.add_copy(existing_run, new_run, occasion)?;
        if let Err(refusal) = around.operations.place_copy(copy, (node, why.to_owned()), occasion) {
            // The record does not name this run yet, so nothing else would ever release it.
            around.operations.release_copy(copy, occasion);
            return Err(refusal.into());
        }

        let deadline = LogTime(occasion.now.0.saturating_add(service.time_limit_ms(asked.trigger)));
        let launched = &mut self.daily.one_offs.all[index];
        launched.launch = Some(Launch { run: copy.run, node, unix_ms: occasion.unix_ms, deadline });
        // The run has the overrides, so the record need not keep them.
        launched.overrides = Overrides::default();
        Ok(())
    }

    /// The run for a one-off container: its service's container with the hook's or user's
    /// overrides.
    fn spec_of_one_off(
        &self,
        around: &Surroundings<'_>,
        service: &Service,
        one_off: &OneOff,
    ) -> Result<RunSpec, ProjectError> {
        let overrides = match one_off.trigger {
            Trigger::Hook { index, .. } => {
                service.routine.pre_start.get(index as usize).ok_or(ProjectError::Outdated)?
            }
            Trigger::Due(_) | Trigger::Hand => &one_off.overrides,
        };
        Ok(RunSpec {
            container: around.with_present_volumes(&self.name, service.one_off(overrides)),
            name: Some(one_off.container_name(self.name.as_str())),
            copies: 1,
            upkeep: Upkeep::Keep,
        })
    }

    /// Records the result of the one-off container with this number, and gives up its run. Does
    /// nothing if it has a result already.
    fn end(&mut self, around: &mut Surroundings<'_>, number: u64, mut outcome: Outcome) {
        let is_open = |one_off: &OneOff| one_off.number == number && one_off.end.is_none();
        let Some(index) = self.daily.one_offs.all.iter().position(is_open) else { return };
        let ended = self.daily.one_offs.all[index].clone();
        if let Outcome::NotStarted(why) = &mut outcome {
            clip(why, WHY_BYTES_MAX);
        }

        let mut is_other_command = false;
        if let Some(run) = ended.launch.and_then(|launch| around.operations.kept_run(launch.run)).cloned() {
            // Below format level 0.19 every command counts for the job, so that replicas of all
            // releases record the same result.
            is_other_command = ended.trigger == Trigger::Hand
                && around.level >= FormatLevel::V0_19
                && self.service(&ended.service).is_some_and(|job| !job.is_run_by(&run));
            self.release_one_off_run(around, run);
        }
        // A user's own command in a job's container, such as a shell, says nothing about the job.
        if !is_other_command {
            self.note_outcome(&ended, &outcome, around.occasion.now);
        }

        let one_offs = &mut self.daily.one_offs;
        one_offs.all[index].end = Some((outcome, around.occasion.unix_ms));
        one_offs.all[index].overrides = Overrides::default();
        one_offs.trim(&ended.service);
    }

    /// Gives up the run of a one-off container. If its job needs one, leaves an anchor: a stopped
    /// run that keeps the job's volumes in recovery points, moves and failovers.
    fn release_one_off_run(&self, around: &mut Surroundings<'_>, run: Kept) {
        let unanchored_job = self.needs_anchor(&run, around.operations.of_project(&self.name));
        around.operations.release_copy(run.id_of_copy(0), around.occasion);

        // A backup, restore or move fails if the runs with volumes change.
        if let Some(job) = unanchored_job
            && !around.has_active_data_job(&self.name)
        {
            let container = around.with_present_volumes(&self.name, job.container.clone());
            let spec = RunSpec { container, name: Some(job.container_name.clone()), ..run.spec.clone() };
            around.operations.anchor(Kept { spec, ..run }, around.occasion);
        }
    }

    /// Counts a hook as passed, or notes whether the last run of a job has failed.
    fn note_outcome(&mut self, ended: &OneOff, outcome: &Outcome, now: LogTime) {
        let daily = &mut *self.daily;
        // Each service under `jobs` has an entry in `last_due`, and no other service has.
        let is_job = daily.one_offs.last_due.contains_key(&ended.service);
        match (ended.trigger, outcome) {
            (Trigger::Hook { version, index }, Outcome::Exited(0)) => {
                if let Some(progress) = daily.hooks.get_mut(&version) {
                    progress.passed = index + 1;
                    progress.at = now;
                }
            }
            (_, Outcome::Exited(0)) => {
                daily.one_offs.failed.remove(&ended.service);
            }
            (_, failure) if is_job && *failure != Outcome::Cancelled => {
                daily.one_offs.failed.insert(ended.service.clone(), failure.clone());
            }
            _ => {}
        }
    }

    /// Cancels the chosen one-off containers. One that has exited already keeps its real result,
    /// which the planner is about to note.
    pub(super) fn cancel_one_offs(
        &mut self,
        around: &mut Surroundings<'_>,
        is_chosen: impl Fn(&OneOff) -> bool,
    ) {
        let has_exited = |one_off: &OneOff| {
            let run = one_off.launch.and_then(|launch| around.operations.kept_run(launch.run));
            run.is_some_and(|run| run.copies.iter().all(|copy| copy.state.has_exited()))
        };
        let cancelled =
            self.daily.one_offs.open().filter(|one_off| is_chosen(one_off) && !has_exited(one_off));
        let numbers = Vec::from_iter(cancelled.map(|one_off| one_off.number));

        for number in numbers {
            self.end(around, number, Outcome::Cancelled);
        }
    }

    /// Cancels the one-off container with this number for a user, unless it is a `pre_start` hook.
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
        self.cancel_one_offs(around, |one_off| one_off.number == number);
        Ok(())
    }
}
