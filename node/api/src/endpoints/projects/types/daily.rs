//! A project between its deploys: history, one-off containers, and automatic deploys.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ServiceHook;

/// What a service does besides running.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceRoutine {
    /// It is a job: it has no replicas, and runs when it is due or asked to.
    pub job: Option<JobTriggers>,
    /// Containers that must succeed, one after the other, before the first one of a new version.
    pub pre_start: Vec<PreStartHook>,
    /// Default: 10 min for a hook, 1 h for a job.
    pub timeout_ms: Option<u64>,
    pub update: Option<ImageUpdates>,
}

/// When a job runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct JobTriggers {
    pub schedules: Vec<CronSchedule>,
    /// Users cannot run it by hand.
    pub refuses_manual: bool,
}

/// A line of a crontab.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CronSchedule {
    pub cron: String,
    /// Such as `Europe/Berlin`. Empty: UTC.
    pub timezone: String,
    /// One time may wait while the job runs. Otherwise it is skipped.
    pub queues: bool,
    /// No run makes up for missed times.
    pub skips_missed: bool,
}

/// A container that runs before those of a service, with their settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PreStartHook {
    /// Default: that of the service.
    pub image: Option<String>,
    /// With `image`, its command may be empty.
    pub process: ServiceHook,
}

/// How a service gets newer images of its tag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImageUpdates {
    /// Default: only by hand.
    pub schedule: Option<CronSchedule>,
    /// How long the fleet must have known a digest before a scheduled update.
    pub min_age_ms: u64,
    /// The update needs no recovery point.
    pub skips_point: bool,
}

/// The Git checkout from which a client deploys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct GitCheckout {
    /// As `HOST/REPOSITORY#FOLDER`. A project from the same one needs no `take_over`.
    pub repository: Option<String>,
    /// With `+` at its end if files have changed since.
    pub commit: String,
}

/// Services or jobs of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceChoice {
    /// Empty: all.
    pub services: Vec<String>,
}

/// The deploy to return to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RollbackRequest {
    /// Default: the last good one that differs from the present one.
    pub to: Option<u64>,
}

/// Asks for the newest images of the same tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateRequest {
    /// Empty: all.
    pub services: Vec<String>,
    /// Takes no recovery point first.
    pub skips_point: bool,
}

/// Asks for a one-off container of a service or a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OneOffRequest {
    pub service: String,
    /// Empty: that of the service.
    pub command: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    /// As `NAME=VALUE`.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// The container starts when the client attaches to it, which it must do within a minute.
    pub attach: bool,
    pub input: bool,
    pub terminal: bool,
}

/// A one-off container of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OneOffChoice {
    pub number: u64,
}

/// A Git repository whose commits the fleet deploys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FollowRequest {
    /// `ssh://`, `https://`, `http://`, or `USER@HOST:PATH`; without a password.
    pub url: String,
    /// Default: that of the remote.
    pub branch: Option<String>,
    /// Paths in the repository. Default: the usual names at its top.
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    /// `name` in the files does not count. Otherwise it must be that of the project.
    pub overrides_name: bool,
    /// The fleet's secret with a private key for ssh, or with `USER:TOKEN` for HTTPS.
    pub key_secret: Option<String>,
    /// The fleet's secret that takes the place of `.env`.
    pub env_secret: Option<String>,
    /// Also if the project was deployed from somewhere else.
    pub take_over: bool,
}

/// Selects output of a project's containers, also of those that are gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SavedLogsQuery {
    /// Only this service or job.
    pub service: Option<String>,
    /// Only so many lines from the end of each container.
    pub tail: Option<u32>,
    /// Only the last so many seconds.
    pub last_s: Option<u32>,
    /// Each line begins with its time.
    pub timestamps: bool,
    /// Only the containers of this node.
    pub on: Option<String>,
}

/// What has happened in a project, and what will.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActivityView {
    pub project: String,
    /// Oldest first, like `runs`.
    pub deploys: Vec<PastDeployView>,
    /// Where a rollback without a number leads.
    pub rollback_to: Option<u64>,
    pub jobs: Vec<ScheduledJobView>,
    /// The unfinished one-off containers, and the last 20 of each job and service.
    pub runs: Vec<OneOffView>,
    pub git: Option<GitSourceView>,
    /// Why automatic deploys wait, if the project has some.
    pub automation_waits: Option<String>,
    /// An update waits for its recovery point.
    pub updating: bool,
    /// Why the last update has changed nothing.
    pub update_failure: Option<String>,
}

/// A line of a project's history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PastDeployView {
    pub revision: u64,
    /// Since 1970.
    pub at_ms: u64,
    pub user: Option<String>,
    /// `deploy`, `restart`, `rollback to N`, `secret`, `git` or `update`.
    pub cause: String,
    pub commit: Option<String>,
    /// `under way`, `done`, `rolled back`, `incomplete`, or `replaced` by a later one.
    pub result: String,
    pub changed: Vec<String>,
    /// A rollback can return to it.
    pub kept: bool,
    /// The recovery point that an update has taken first.
    pub point: Option<String>,
}

/// A job of a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduledJobView {
    pub name: String,
    /// Each with its time zone.
    pub schedules: Vec<String>,
    /// Since 1970.
    pub next_at_ms: Option<u64>,
    /// Users can run it by hand.
    pub manual: bool,
    pub stopped: bool,
}

/// A run of a job, a hook of `pre_start`, or a user's command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OneOffView {
    pub number: u64,
    pub service: String,
    pub container: String,
    /// `schedule`, `pre_start` or `user`.
    pub trigger: String,
    /// `waiting`, `starting` or `running`; then `exited`, `not started`, `unknown`, `timed out`,
    /// `cancelled`, `skipped` or `missed`.
    pub state: String,
    /// How it has ended, as the rest of a sentence that begins with its name.
    pub result: Option<String>,
    pub exit_code: Option<i64>,
    /// How many due times it stands for. Only missed ones share an entry.
    pub times: u32,
    pub node: Option<String>,
    /// Since 1970.
    pub due_at_ms: Option<u64>,
    pub started_at_ms: Option<u64>,
    pub ended_at_ms: Option<u64>,
}

/// The repository that a project follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GitSourceView {
    pub url: String,
    pub branch: Option<String>,
    /// Its deploys have the rights of this user.
    pub user: String,
    /// The last one that was deployed or refused.
    pub commit: Option<String>,
    pub error: Option<String>,
    /// A look that a user has asked for has not ended.
    pub looking: bool,
}

/// The image of a service beside that of its registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageStatusView {
    pub service: String,
    pub image: String,
    /// `None`: it is built, or only its host has it.
    pub digest: Option<String>,
    /// The registry's digest of the same tag, if that is another one.
    pub newer: Option<String>,
    /// Why the registry has not told.
    pub error: Option<String>,
}
