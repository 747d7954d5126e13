//! Reads the jobs, hooks and update schedules of a request.

use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::container::EnvVar;
use longshore_model::image::ImageReference;
use longshore_model::projects::{
    self as model, JobRules, Overrides, Routine, SCHEDULES_MAX, Schedule, UpdatePolicy,
};

use super::invalid;

const HOOKS_MAX: usize = 16;

/// `key` is where the compose file has the schedule. A refusal names it.
fn schedule(key: &str, given: &CronSchedule) -> Result<Schedule, ApiError> {
    let CronSchedule { cron, timezone, queues, skips_missed } = given.clone();
    let schedule = Schedule { cron, zone: timezone, queues, skips_missed };
    schedule.check(Runtime::unix_time_ms()).map_err(|why| invalid(format!("{key}: {why}")))?;
    Ok(schedule)
}

/// Parses texts of the form `NAME=VALUE`.
pub(super) fn variables(given: &[String]) -> Result<Vec<EnvVar>, ApiError> {
    given.iter().map(|text| text.parse().map_err(invalid)).collect()
}

/// Reads a `pre_start` hook. The hook runs as a one-off container of its service, and the result
/// says how that container differs from the service's own.
fn hook(PreStartHook { image, process }: &PreStartHook) -> Result<Overrides, ApiError> {
    let ServiceHook { command, env, user, working_dir, privileged } = process.clone();
    if command.is_empty() && image.is_none() {
        return Err(invalid("pre_start: a hook has no command"));
    }
    let parsed = image.as_deref().map(str::parse::<ImageReference>).transpose();
    let image = parsed.map_err(|error| invalid(format!("pre_start: {error}")))?;
    Ok(Overrides {
        command,
        env: variables(&env)?,
        user,
        working_dir,
        image,
        is_privileged: privileged,
        ..Overrides::default()
    })
}

fn job_rules(given: &JobTriggers) -> Result<JobRules, ApiError> {
    let schedules =
        given.schedules.iter().map(|cron| schedule("triggers", cron)).collect::<Result<_, _>>()?;
    Ok(JobRules { schedules, refuses_manual: given.refuses_manual })
}

fn update_policy(given: &ImageUpdates) -> Result<UpdatePolicy, ApiError> {
    Ok(UpdatePolicy {
        schedule: given.schedule.as_ref().map(|cron| schedule("x-longshore", cron)).transpose()?,
        min_age_ms: given.min_age_ms,
        skips_point: given.skips_point,
    })
}

/// Reads a service's triggers as a job, its `pre_start` hooks, and its schedule for newer images.
pub(super) fn read(request: &ServiceRequest) -> Result<Routine, ApiError> {
    let ServiceRoutine { job, pre_start, timeout_ms, update } = &request.routine;
    if pre_start.len() > HOOKS_MAX || job.as_ref().is_some_and(|job| job.schedules.len() > SCHEDULES_MAX) {
        return Err(invalid("it can have 16 hooks in `pre_start`, and 16 schedules"));
    }
    if job.is_some() && (request.global || request.replicas != Some(0) || !request.published.is_empty()) {
        return Err(invalid("a job has 0 replicas, and no ports"));
    }
    Ok(Routine {
        job: job.as_ref().map(job_rules).transpose()?,
        pre_start: pre_start.iter().map(hook).collect::<Result<_, _>>()?,
        timeout_ms: *timeout_ms,
        update: update.as_ref().map(update_policy).transpose()?,
    })
}

/// The `pre_start` hooks of a service that have images of their own. Each comes as a service, so
/// that the policy can be asked about it in the same way.
pub(super) fn hooks_as_services(service: &model::Service) -> impl Iterator<Item = model::Service> {
    let hooks = service.routine.pre_start.iter().filter(|hook| hook.image.is_some());
    hooks.map(|hook| model::Service { container: service.one_off(hook), ..service.clone() })
}

/// One note for each new or changed schedule, with the next two times at which it is due. `known`
/// is the project before this deploy.
pub(super) fn schedule_notes(services: &[model::Service], known: Option<&model::Project>) -> Vec<String> {
    let mut notes = Vec::new();
    for service in services {
        let before = known.and_then(|project| project.services.iter().find(|old| old.name == service.name));
        let is_known = |schedule| before.is_some_and(|old| schedules_of(old).any(|old| old == schedule));
        let verb = if service.routine.job.is_some() { "runs" } else { "looks for a newer image" };
        for schedule in schedules_of(service) {
            if !is_known(schedule)
                && let Some(times) = schedule.next_two(Runtime::unix_time_ms())
            {
                notes.push(format!("{} {verb} next at {times}", service.name));
            }
        }
    }
    notes
}

fn schedules_of(service: &model::Service) -> impl Iterator<Item = &Schedule> {
    let of_job = service.routine.job.iter().flat_map(|job| &job.schedules);
    of_job.chain(service.routine.update.iter().flat_map(|update| &update.schedule))
}
