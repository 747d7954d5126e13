//! The commands of projects, and how projects limit the jobs of their sessions.

use longshore_core::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime};

use super::machine::PartitionState;
use super::{PartitionId, events};
use crate::audit::Subject;
use crate::image::ImageReference;
use crate::operations::{CopyState, Kept, SessionId};
use crate::operations::{Occasion, OperationId};
use crate::projects::{Cause, DailyChange, Phase, Switched};
use crate::projects::{
    Project, ProjectChange, ProjectCommand, ProjectInfo, ProjectRead, ProjectReply, Projects, Surroundings,
};
use crate::sessions::{Job, Report, Step};
use crate::sessions::{SessionChange, SessionCommand, SessionError, SessionReply, Sessions, Task};

/// Follows the name of a project in its audit event.
fn action_of(change: &ProjectChange) -> &'static str {
    match change {
        ProjectChange::Deploy(new) => match new.provenance.as_ref().map(|from| &from.cause) {
            Some(Cause::Restart) => "/restart",
            Some(Cause::Rollback { .. }) => "/rollback",
            Some(Cause::Git { .. }) => "/git",
            Some(Cause::Update { .. }) => "/update",
            _ => "",
        },
        ProjectChange::Daily(change) => match **change {
            DailyChange::Stop(_) => "/stop",
            DailyChange::Start { .. } => "/start",
            DailyChange::Run { .. } => "/run",
            DailyChange::Cancel(_) => "/cancel",
            DailyChange::Automation(_) => "/automation",
        },
        _ => "",
    }
}

/// `None`: the change starts nothing, so no limit of its client applies.
fn started_images(change: &ProjectChange, known: Option<&Project>) -> Option<Vec<ImageReference>> {
    let image = |name: &String| Some(known?.service(name)?.container.image.clone());
    match change {
        ProjectChange::Deploy(new) => {
            Some(new.services.iter().map(|it| it.container.image.clone()).collect())
        }
        ProjectChange::Daily(change) => match &**change {
            DailyChange::Run { service, .. } => Some(Vec::from_iter(image(service))),
            DailyChange::Start { services, .. } => Some(services.iter().filter_map(image).collect()),
            _ => None,
        },
        _ => None,
    }
}

impl PartitionState {
    /// As of the last command.
    pub fn projects(&self) -> &Projects {
        &self.projects
    }

    /// A project with its runs. `now`: the group's log time.
    pub fn project(&self, now: LogTime, read: &ProjectRead) -> Option<ProjectInfo> {
        self.projects.answer(now, (&self.operations, &self.sessions), read)
    }

    /// Orders the states of this group, also across a restart that has lost entries.
    pub fn age(&self) -> (u64, LogTime) {
        (self.restarted_after, self.time)
    }

    /// A deploy counts as one operation of its session.
    pub(super) fn change_project(
        &mut self,
        at: ApplyContext,
        partition: PartitionId,
        command: ProjectCommand,
    ) -> ProjectReply {
        let ProjectCommand { project, change, by, unix_ms } = command;
        let action = action_of(&change);
        let subject = || Subject::change(&format!("project/{project}{action}"));
        let mut counted = None;
        if let (Some(client), Some(images)) =
            (by.client.as_deref(), started_images(&change, self.projects.get(&project)))
        {
            let images = Vec::from_iter(&images);
            counted = self.check_client(at.time, unix_ms, client, &project, &images, subject)?;
        }
        let event = by.client.as_deref().map(|client| events::changed(client, &project, subject()));
        let id = OperationId { index: at.index, position: at.position, partition };
        let occasion = Occasion { id, now: at.time, unix_ms, by: by.node };

        let was_deploying = self.projects.get(&project).is_some_and(|it| it.phase == Phase::Deploying);
        let (operations, sessions) = (&mut self.operations, &self.sessions);
        let around = &mut Surroundings { occasion, level: at.level, operations, sessions };
        let replied = self.projects.apply(around, project.clone(), change);

        if was_deploying && at.level >= FormatLevel::V0_16 {
            self.end_with_a_point(&project);
        }
        self.record_ended(at.time, unix_ms);
        let revision = replied?;
        counted.into_iter().for_each(|operation| self.limits.count(at.time, operation));
        self.record(at.time, unix_ms, event);
        Ok(revision)
    }

    /// Makes a point due after a deploy that has replaced containers with data, or has run a job.
    fn end_with_a_point(&mut self, name: &SessionId) {
        let deployed = self.projects.get(name).filter(|it| it.phase == Phase::Deployed);
        let Some((project, session)) = deployed.zip(self.sessions.get_mut(name)) else { return };
        let is_new =
            |run: &Kept| matches!(run.copies[0].state, CopyState::Up { since, .. } if since >= project.began);
        let hooks = project.daily.hooks.values().map(|progress| &progress.at);
        let has_run_a_job =
            project.continuity.completed_at.values().chain(hooks).any(|at| *at >= project.began);
        if has_run_a_job || self.operations.stateful(name).any(is_new) {
            session.last_attempt = None;
        }
    }

    /// Lets the project follow a command that may have switched the runs of its session, or ended
    /// its job. `job`: from before the command, if that has switched.
    fn follow_job(
        &mut self,
        name: &SessionId,
        job: Option<Job>,
        occasion: (OperationId, LogTime, u64),
        level: FormatLevel,
    ) {
        let Some((project, session)) = self.projects.get_mut(name).zip(self.sessions.get_mut(name)) else {
            return;
        };
        if let Some(Job { task, step, source, .. }) = job {
            if matches!(task, Task::Restore | Task::Undo) && level >= FormatLevel::V0_19 {
                let restored = source.as_ref().filter(|_| task == Task::Restore && step == Step::Switch);
                project.set_hooks_back(restored.map(|point| point.taken));
            }
            let switched = match (step, source) {
                (Step::Switch, Some(point)) if task.is_failover() => Switched::FailedOver(point.taken),
                _ if task == Task::Move || task.is_failover() => Switched::Moved,
                _ => Switched::Restored,
            };
            project.follow_switch(switched, (&mut self.operations, session), occasion);
        }
        project.resume_deploy(&mut self.operations, session, occasion.1);
    }

    pub(super) fn change_session(
        &mut self,
        at: ApplyContext,
        partition: PartitionId,
        command: SessionCommand,
    ) -> Result<SessionReply, SessionError> {
        let moves = match &command.change {
            SessionChange::Begin(job) => {
                matches!(job.task, Task::Move | Task::Failover { .. } | Task::AutoFailover { .. })
            }
            SessionChange::SetFailover { max_loss_ms }
            | SessionChange::UpdateWithFailover { max_loss_ms, .. } => max_loss_ms.is_some(),
            _ => false,
        };
        let name = command.session.clone();
        if let Some(folder) =
            self.projects.get(&name).filter(|_| moves).and_then(Project::folder_without_points)
        {
            let why = format!(
                "the project cannot move: no recovery point has its {folder}; make it a named volume"
            );
            return Err(SessionError::Invalid(why));
        }
        let (id, unix_ms) =
            (OperationId { index: at.index, position: at.position, partition }, command.unix_ms);
        let switches = |sessions: &Sessions| sessions.get(&name).map(|session| session.switches);
        let before = switches(&self.sessions).unwrap_or(0);
        let switching = matches!(
            command.change,
            SessionChange::Report { report: Report::Switch(_) | Report::SwitchBack { .. }, .. }
        );
        let job = self.sessions.get(&name).filter(|_| switching).and_then(|session| session.job.clone());
        self.projects.note_completed(&command.session, &self.operations, (at.level, at.time));
        let places = self.projects.get(&name).map(Project::volume_places).unwrap_or_default();
        let replied = self.sessions.apply(id, at, &mut self.operations, &places, command);
        let has_switched = switches(&self.sessions).is_some_and(|after| after != before);
        if has_switched {
            self.projects.follow_session(&name, &mut self.operations, &self.sessions);
        }
        if at.level >= FormatLevel::V0_16 {
            self.follow_job(&name, job.filter(|_| has_switched), (id, at.time, unix_ms), at.level);
        }
        self.record_ended(at.time, unix_ms);
        replied
    }
}
