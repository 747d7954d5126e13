//! The commands of projects, and how projects limit the jobs of their sessions.

use longshore_core::machine::{ApplyContext, LogTime};

use super::machine::PartitionState;
use super::{PartitionId, events};
use crate::audit::Subject;
use crate::image::ImageReference;
use crate::operations::{Occasion, OperationId};
use crate::projects::{
    Project, ProjectChange, ProjectCommand, ProjectInfo, ProjectRead, ProjectReply, Projects, Surroundings,
};
use crate::sessions::{SessionChange, SessionCommand, SessionError, SessionReply, Sessions, Task};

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
        let subject = || Subject::change(&format!("project/{project}"));
        let mut counted = None;
        if let (Some(client), ProjectChange::Deploy(new)) = (by.client.as_deref(), &change) {
            let images: Vec<&ImageReference> = new.services.iter().map(|it| &it.container.image).collect();
            counted = self.check_client(at.time, unix_ms, client, &project, &images, subject)?;
        }
        let event = by.client.as_deref().map(|client| events::changed(client, &project, subject()));
        let id = OperationId { index: at.index, position: at.position, partition };
        let occasion = Occasion { id, now: at.time, unix_ms, by: by.node };
        let (operations, sessions) = (&mut self.operations, &self.sessions);
        let around = &mut Surroundings { occasion, level: at.level, operations, sessions };
        let replied = self.projects.apply(around, project, change);
        self.record_ended(at.time, unix_ms);
        let revision = replied?;
        counted.into_iter().for_each(|operation| self.limits.count(at.time, operation));
        self.record(at.time, unix_ms, event);
        Ok(revision)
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
            SessionChange::SetFailover { max_loss_ms } => max_loss_ms.is_some(),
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
        self.projects.note_completed(&command.session, &self.operations, at.level);
        let replied = self.sessions.apply(id, at, &mut self.operations, command);
        if switches(&self.sessions).is_some_and(|after| after != before) {
            self.projects.follow_session(&name, &mut self.operations, &self.sessions);
        }
        self.record_ended(at.time, unix_ms);
        replied
    }
}
