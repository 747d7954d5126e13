//! The history of a project, its jobs and its automatic deploys, as users see them.

use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::access::{Actor, Permission, Target};
use longshore_model::operations::CopyState;
use longshore_model::projects::{self as model, *};

use crate::service::NodeApi;

fn state_of(one_off: &OneOff, info: &ProjectInfo) -> &'static str {
    let is_starting = |launch: Launch| {
        let mut copies = info.one_offs.iter().filter(|run| run.run == launch.run).flat_map(|run| &run.copies);
        copies.all(|copy| matches!(copy.state, CopyState::Starting | CopyState::Down { .. }))
    };
    match one_off.end.as_ref().map(|(outcome, _)| outcome) {
        None => one_off
            .launch
            .map_or("waiting", |launch| if is_starting(launch) { "starting" } else { "running" }),
        Some(Outcome::Exited(_)) => "exited",
        Some(Outcome::NotStarted(_)) => "not started",
        Some(Outcome::Unknown) => "unknown",
        Some(Outcome::TimedOut) => "timed out",
        Some(Outcome::Cancelled) => "cancelled",
        Some(Outcome::Skipped) => "skipped",
        Some(Outcome::Missed(_)) => "missed",
    }
}

fn job_view(job: &model::Service, info: &ProjectInfo) -> Option<ScheduledJobView> {
    let (rules, last_ms) = (job.routine.job.as_ref()?, info.project.daily.one_offs.last_due.get(&job.name)?);
    Some(ScheduledJobView {
        name: job.name.clone(),
        schedules: rules.schedules.iter().map(Schedule::to_string).collect(),
        next_at_ms: next_time(&rules.schedules, Runtime::unix_time_ms().max(*last_ms)),
        manual: !rules.refuses_manual,
        stopped: info.project.is_stopped(job, &info.runs),
    })
}

impl NodeApi {
    pub(in crate::service) fn activity_of(&self, info: &ProjectInfo) -> ActivityView {
        let (project, automation) = (&info.project, &info.project.daily.automation);
        // An error may quote a line of the repository.
        let may_read = self
            .caller
            .rights
            .check(Permission::Logs, Target { session: Some(project.name.as_str()), ..Target::default() });
        let shown = |why: &String| {
            if may_read.is_ok() { why.clone() } else { "the reason needs the permission `logs`".to_owned() }
        };
        let is_automatic = automation.git.is_some() || !automation.tags.is_empty();
        ActivityView {
            project: project.name.to_string(),
            deploys: project.history().iter().map(|entry| self.deploy_view(entry, project)).collect(),
            rollback_to: project.deploy_before().map(|entry| entry.revision),
            jobs: project.services.iter().filter_map(|job| job_view(job, info)).collect(),
            runs: project.daily.one_offs.all.iter().map(|one_off| self.one_off_view(one_off, info)).collect(),
            git: automation.git.as_ref().map(|GitSource { repository, by, state, is_asked }| GitSourceView {
                url: repository.url.clone(),
                branch: repository.branch.clone(),
                user: self.user_name(&by.actor),
                commit: state.commit.clone(),
                error: state.failure.as_ref().or(state.refusal.as_ref()).map(shown),
                looking: *is_asked,
            }),
            automation_waits: project.automation_waits(&Vec::from_iter(&info.runs)).filter(|_| is_automatic),
            updating: automation.order.is_some(),
            update_failure: automation.update_failure.clone(),
        }
    }

    pub(in crate::service) fn user_name(&self, actor: &Actor) -> String {
        if let Actor::Root(node) = actor {
            format!("root on {}", self.node_name(*node))
        } else {
            actor.to_string()
        }
    }

    fn deploy_view(&self, entry: &DeployEntry, project: &Project) -> PastDeployView {
        let result = match entry.ended {
            _ if entry.revision == project.revision && project.phase.is_rolling() => "under way",
            Some(Phase::Deployed) => "done",
            Some(Phase::RolledBack) => "rolled back",
            Some(_) => "incomplete",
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

    pub(super) fn one_off_view(&self, one_off: &OneOff, info: &ProjectInfo) -> OneOffView {
        let outcome = one_off.end.as_ref().map(|(outcome, _)| outcome);
        let (trigger, due_at_ms) = match one_off.trigger {
            Trigger::Hand => ("user", None),
            Trigger::Due(ms) => ("schedule", Some(ms)),
            Trigger::Hook { .. } => ("pre_start", None),
        };
        OneOffView {
            number: one_off.number,
            service: one_off.service.clone(),
            container: one_off.container_name(info.project.name.as_str()),
            trigger: trigger.to_owned(),
            state: state_of(one_off, info).to_owned(),
            result: outcome.map(Outcome::to_string),
            exit_code: if let Some(Outcome::Exited(code)) = outcome { Some(*code) } else { None },
            times: if let Some(Outcome::Missed(count)) = outcome {
                *count
            } else {
                due_at_ms.is_some().into()
            },
            node: one_off.launch.map(|launch| self.node_name(launch.node)),
            due_at_ms,
            started_at_ms: one_off.launch.map(|launch| launch.unix_ms),
            ended_at_ms: one_off.end.as_ref().map(|(_, unix_ms)| *unix_ms),
        }
    }
}
