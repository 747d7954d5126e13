//! The commands of projects, and how projects limit the jobs of their sessions.

use longshore_core::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime};

use super::machine::PartitionState;
use super::{PartitionId, events};
use crate::audit::Subject;
use crate::image::ImageReference;
use crate::operations::{CopyState, Kept, SessionId};
use crate::operations::{Occasion, OperationId};
use crate::projects::{Cause, DailyChange, Phase};
use crate::projects::{
    Project, ProjectChange, ProjectCommand, ProjectInfo, ProjectRead, ProjectReply, Projects, Surroundings,
};
use crate::sessions::{Parting, SessionChange, SessionCommand, SessionError, SessionReply, Task};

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
        ProjectChange::Part { parting, .. } => match **parting {
            Parting::Begin { .. } => "/copy-for-compose",
            Parting::HandedBack { .. } => "/hand-back",
            Parting::Deleted { .. } => "/delete-data",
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

/// Refuses the promise of an automatic failover that would leave data behind. Before release
/// 0.26.0, no project could follow a job to another host without that data.
fn check_unsaved_folders(
    project: &Project,
    change: &SessionChange,
    level: FormatLevel,
) -> Result<(), SessionError> {
    let is_old = level < FormatLevel::V0_26;
    let moves = match change {
        SessionChange::Begin(job) => is_old && (job.task == Task::Move || job.task.is_failover()),
        SessionChange::SetFailover { max_loss_ms }
        | SessionChange::UpdateWithFailover { max_loss_ms, .. } => max_loss_ms.is_some(),
        SessionChange::Configure { failover, .. } => !is_old && failover.flatten().is_some(),
        _ => false,
    };
    if !moves {
        return Ok(());
    }
    let mut folders = project.unsaved_folders().into_keys();
    let Some(folder) = folders.find(|pin| is_old || !project.disposable_pins().contains(pin)) else {
        return Ok(());
    };
    let remedy = if is_old {
        "make it a named volume"
    } else {
        "give the mount `x-longshore: {backup: true}`, or `false` if it needs no backup"
    };
    Err(SessionError::Invalid(format!(
        "the project cannot move: no recovery point has its {folder}; {remedy}"
    )))
}

impl PartitionState {
    /// As of the last command.
    pub fn projects(&self) -> &Projects {
        &self.projects
    }

    /// A project with its runs. `now`: the group's log time.
    pub fn project(&self, now: LogTime, read: &ProjectRead) -> Option<ProjectInfo> {
        self.projects.answer(now, &self.operations, &self.sessions, read)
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
        let parting =
            if let ProjectChange::Part { parting, .. } = &change { Some(parting.clone()) } else { None };
        let (operations, sessions) = (&mut self.operations, &self.sessions);
        let around = &mut Surroundings { occasion, level: at.level, operations, sessions };
        let replied = self.projects.apply(around, project.clone(), change);

        if was_deploying && at.level >= FormatLevel::V0_16 {
            self.end_with_a_point(&project);
        }
        self.record_ended(at.time, unix_ms);
        let revision = replied?;
        if let Some(parting) = parting {
            self.sessions.give_up_data(&project, &parting, id, at);
            self.projects.forget_saved(&project, self.sessions.get(&project));
        }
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

    pub(super) fn change_session(
        &mut self,
        at: ApplyContext,
        partition: PartitionId,
        command: SessionCommand,
    ) -> Result<SessionReply, SessionError> {
        let name = command.session.clone();
        if let Some(project) = self.projects.get(&name) {
            check_unsaved_folders(project, &command.change, at.level)?;
        }
        self.apply_to_session(at, partition, command)
    }
}
