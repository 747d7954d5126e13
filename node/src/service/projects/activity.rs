//! The history of a project, its jobs and its automatic deploys, as users see them.

use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::access::{Actor, Permission, Target};
use longshore_model::operations::CopyState;
use longshore_model::projects::{self as model, *};

use crate::service::NodeApi;

/// The state of a one-off container in one or two words.
fn state_of(one_off: &OneOff, info: &ProjectInfo) -> &'static str {
    // A launch has a run, which is the operation that starts the container and tracks its state.
    let is_starting = |launch: Launch| {
        let mut copies = info.one_offs.iter().filter(|run| run.run == launch.run).flat_map(|run| &run.copies);
        copies.all(|copy| matches!(copy.state, CopyState::Starting | CopyState::Down { .. }))
    };
    match one_off.end.as_ref().map(|(outcome, _)| outcome) {
        None => match one_off.launch {
            None => "waiting",
            Some(launch) if is_starting(launch) => "starting",
            Some(_) => "running",
        },
        Some(Outcome::Exited(_)) => "exited",
        Some(Outcome::NotStarted(_)) => "not started",
        Some(Outcome::Unknown) => "unknown",
        Some(Outcome::TimedOut) => "timed out",
        Some(Outcome::Cancelled) => "cancelled",
        Some(Outcome::Skipped) => "skipped",
        Some(Outcome::Missed(_)) => "missed",
    }
}

/// A scheduled or on-demand job with its next due time. `None`: the service is no such job, or the
/// record has no due time for it.
fn job_view(job: &model::Service, info: &ProjectInfo) -> Option<ScheduledJobView> {
    let rules = job.routine.job.as_ref()?;
    let last_due_ms = *info.project.daily.one_offs.last_due.get(&job.name)?;
    Some(ScheduledJobView {
        name: job.name.clone(),
        schedules: rules.schedules.iter().map(Schedule::to_string).collect(),
        // The log refuses a due time that is not later than the last, whatever this clock says.
        next_at_ms: next_time(&rules.schedules, Runtime::unix_time_ms().max(last_due_ms)),
        manual: !rules.refuses_manual,
        stopped: info.project.is_stopped(job, &info.runs),
    })
}

impl NodeApi {
    /// A project's deploys, jobs and one-off runs, and the state of its automatic deploys.
    pub(in crate::service) fn activity_of(&self, info: &ProjectInfo) -> ActivityView {
        let project = &info.project;
        let automation = &project.daily.automation;
        let is_automatic = automation.git.is_some() || !automation.tags.is_empty();
        let automation_waits =
            if is_automatic { project.automation_waits(&Vec::from_iter(&info.runs)) } else { None };
        ActivityView {
            project: project.name.to_string(),
            deploys: project.history().iter().map(|entry| self.deploy_view(entry, project)).collect(),
            rollback_to: project.deploy_before().map(|entry| entry.revision),
            jobs: project.services.iter().filter_map(|job| job_view(job, info)).collect(),
            runs: project.daily.one_offs.all.iter().map(|one_off| self.one_off_view(one_off, info)).collect(),
            git: automation.git.as_ref().map(|source| self.git_source_view(source, project)),
            automation_waits,
            updating: automation.order.is_some(),
            update_failure: automation.update_failure.clone(),
        }
    }

    /// The repository that a project follows.
    fn git_source_view(&self, source: &GitSource, project: &Project) -> GitSourceView {
        let GitSource { repository, by, state, is_asked } = source;
        // An error may quote a line of the repository, which not every viewer may read.
        let target = Target { session: Some(project.name.as_str()), ..Target::default() };
        let may_read = self.caller.rights.check(Permission::Logs, target).is_ok();
        let shown = |why: &String| {
            if may_read { why.clone() } else { "the reason needs the permission `logs`".to_owned() }
        };
        GitSourceView {
            url: repository.url.clone(),
            branch: repository.branch.clone(),
            user: self.user_name(&by.actor),
            commit: state.commit.clone(),
            // `failure`: the last fetch has failed. `refusal`: its commit cannot be deployed.
            error: state.failure.as_ref().or(state.refusal.as_ref()).map(shown),
            // A user has asked for a look at the repository, and still waits for it.
            looking: *is_asked,
        }
    }

    pub(in crate::service) fn user_name(&self, actor: &Actor) -> String {
        if let Actor::Root(node) = actor {
            format!("root on {}", self.node_name(*node))
        } else {
            actor.to_string()
        }
    }

    /// One line of a project's history of deploys.
    fn deploy_view(&self, entry: &DeployEntry, project: &Project) -> PastDeployView {
        let result = match entry.ended {
            _ if entry.revision == project.revision && project.phase.is_rolling() => "under way",
            Some(Phase::Deployed) => "done",
            Some(Phase::RolledBack) => "rolled back",
            Some(_) => "incomplete",
            // A later deploy began before this one ended.
            None => "replaced",
        };
        PastDeployView {
            revision: entry.revision,
            at_ms: entry.unix_ms,
            user: entry.by.as_ref().map(|actor| self.user_name(actor)),
            cause: match entry.cause {
                Cause::File => "deploy".to_owned(),
                Cause::Restart => "restart".to_owned(),
                Cause::Rollback { to } => format!("rollback to {to}"),
                Cause::Restore => "restore".to_owned(),
                Cause::Secret => "secret".to_owned(),
                Cause::Git { .. } => "git".to_owned(),
                Cause::Update { .. } => "update".to_owned(),
            },
            commit: entry.commit.clone(),
            result: result.to_owned(),
            changed: entry.changed.clone(),
            kept: project.can_return_to(entry),
            point: if let Cause::Update { point, .. } = &entry.cause { point.clone() } else { None },
        }
    }

    /// A one-off container as users see it: one run of a job, a user's command or a `pre_start`
    /// hook.
    pub(super) fn one_off_view(&self, one_off: &OneOff, info: &ProjectInfo) -> OneOffView {
        let outcome = one_off.end.as_ref().map(|(outcome, _)| outcome);
        let (trigger, due_at_ms) = match one_off.trigger {
            Trigger::Hand => ("user", None),
            Trigger::Due(ms) => ("schedule", Some(ms)),
            Trigger::Hook { .. } => ("pre_start", None),
        };
        // How many due times the entry stands for. Missed ones share an entry.
        let times = match outcome {
            Some(Outcome::Missed(count)) => *count,
            _ if due_at_ms.is_some() => 1,
            _ => 0,
        };
        OneOffView {
            number: one_off.number,
            service: one_off.service.clone(),
            container: one_off.container_name(info.project.name.as_str()),
            trigger: trigger.to_owned(),
            state: state_of(one_off, info).to_owned(),
            result: outcome.map(Outcome::to_string),
            exit_code: if let Some(Outcome::Exited(code)) = outcome { Some(*code) } else { None },
            times,
            node: one_off.launch.map(|launch| self.node_name(launch.node)),
            due_at_ms,
            started_at_ms: one_off.launch.map(|launch| launch.unix_ms),
            ended_at_ms: one_off.end.as_ref().map(|(_, unix_ms)| *unix_ms),
        }
    }
}
