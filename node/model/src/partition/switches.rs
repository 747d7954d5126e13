//! Lets a project follow the jobs of its session, in the same entry of the log.

use std::collections::BTreeSet;

use longshore_core::machine::{ApplyContext, LogTime};
use longshore_core::{FormatLevel, NodeId};

use super::PartitionId;
use super::machine::PartitionState;
use crate::container::folder_volume;
use crate::operations::{Occasion, OperationId, SessionId};
use crate::projects::{BeforeSwitch, Project, ProjectChange, Surroundings, Switched};
use crate::sessions::{
    DataJob, Report, Retained, SessionChange, SessionCommand, SessionError, SessionReply, Step, Task,
};

impl PartitionState {
    pub(super) fn apply_to_session(
        &mut self,
        at: ApplyContext,
        partition: PartitionId,
        command: SessionCommand,
    ) -> Result<SessionReply, SessionError> {
        let name = command.session.clone();
        let id = OperationId { index: at.index, position: at.position, partition };
        let occasion = Occasion { id, now: at.time, unix_ms: command.unix_ms, by: NodeId(0) };

        self.projects.note_completed(&name, &self.operations, at.level, at.time);
        let before = self.before_switch(&command)?;
        let switches = self.sessions.get(&name).map_or(0, |session| session.switches);
        let places = self.projects.get(&name).map(Project::volume_places).unwrap_or_default();
        let replied = self.sessions.apply(id, at, &mut self.operations, &places, command);

        if self.sessions.get(&name).is_some_and(|session| session.switches > switches) {
            self.after_switch(&name, before, occasion, at.level);
        }
        self.resume_deploy(&name, occasion, at.level);
        self.remove_ended_test(&name, occasion, at.level);
        self.projects.forget_saved(&name, self.sessions.get(&name));
        self.record_ended(at.time, occasion.unix_ms);
        replied
    }

    /// `None`: the command reports no switch.
    fn before_switch(&self, command: &SessionCommand) -> Result<Option<BeforeSwitch>, SessionError> {
        let SessionChange::Report { report, .. } = &command.change else { return Ok(None) };
        if !matches!(report, Report::Switch(_) | Report::SwitchBack { .. } | Report::Promote { .. }) {
            return Ok(None);
        }
        let Some(session) = self.sessions.get(&command.session) else { return Ok(None) };
        let before =
            session.job.as_ref().map(|job| self.projects.before_switch(&self.operations, session, job));
        before.transpose().map_err(|error| SessionError::Invalid(error.to_string()))
    }

    fn after_switch(
        &mut self,
        name: &SessionId,
        before: Option<BeforeSwitch>,
        occasion: Occasion,
        level: FormatLevel,
    ) {
        let job = before.as_ref().map(|before| before.job.clone());
        let mirror_behind_since = before.as_ref().and_then(|before| before.mirror_behind_since);
        if level >= FormatLevel::V0_26
            && let Some((before, session)) = before.zip(self.sessions.get(name))
        {
            let around = &mut Surroundings {
                occasion,
                level,
                operations: &mut self.operations,
                sessions: &self.sessions,
            };
            self.projects.after_switch(around, session, before);
        }

        self.projects.follow_session(name, &mut self.operations, &self.sessions);
        if level >= FormatLevel::V0_16
            && let Some(job) = job
        {
            self.follow_job(name, job, mirror_behind_since, occasion, level);
        }
    }

    /// `job` and `mirror_behind_since` are those of [`BeforeSwitch`].
    fn follow_job(
        &mut self,
        name: &SessionId,
        job: DataJob,
        mirror_behind_since: Option<LogTime>,
        occasion: Occasion,
        level: FormatLevel,
    ) {
        let Some((project, session)) = self.projects.get_mut(name).zip(self.sessions.get_mut(name)) else {
            return;
        };
        let DataJob { task, step, source, .. } = job;
        let keeps_newer_services = (FormatLevel::V0_19..FormatLevel::V0_26).contains(&level);
        if keeps_newer_services && matches!(task, Task::Restore | Task::Undo) {
            let has_restored = task == Task::Restore && step == Step::Switch;
            let restored = if has_restored { source.as_ref() } else { None };
            project.set_hooks_back(restored.map(|point| point.taken));
        }

        let time_of_the_data = source.map(|point| point.taken).or(mirror_behind_since);
        let switched = match (step, time_of_the_data) {
            (Step::Switch, Some(time)) if task.is_failover() => Switched::FailedOver(time),
            _ if task == Task::Move || task.is_failover() => Switched::Moved,
            _ => Switched::Restored,
        };
        project.follow_switch(switched, &mut self.operations, session, occasion, level);
        if level >= FormatLevel::V0_26 && session.home.is_some() {
            project.follow_paths(session.home);
            project.unpin_disposable_paths();
        }
    }

    /// Repeats the deploys that the point of a failover has not seen.
    fn resume_deploy(&mut self, name: &SessionId, occasion: Occasion, level: FormatLevel) {
        if self.projects.get(name).is_none_or(|project| project.continuity.lost_between.is_none()) {
            return;
        }
        let Some((project, session)) = self.projects.get_mut(name).zip(self.sessions.get(name)) else {
            return;
        };
        project.resume_deploy(&mut self.operations, session, occasion.now);
        if project.is_starting() {
            let around = &mut Surroundings {
                occasion,
                level,
                operations: &mut self.operations,
                sessions: &self.sessions,
            };
            project.release_unmigrated(around);
        }
    }

    /// However its job has ended, a test leaves no container and no volume.
    fn remove_ended_test(&mut self, name: &SessionId, occasion: Occasion, level: FormatLevel) {
        let Some(test) = self.projects.get(name).filter(|it| it.is_test() && !it.services.is_empty()) else {
            return;
        };
        let Some(session) = self.sessions.get_mut(name).filter(|session| session.job.is_none()) else {
            return;
        };

        if let Some(node) = test.home {
            let on_engine = |given: String| session.volumes.get(&given).cloned().unwrap_or(given);
            let volumes = own_volumes(test).into_iter().map(on_engine);
            session.retained.extend(volumes.map(|volume| Retained {
                node,
                volume,
                until: Some(occasion.now),
            }));
        }
        // Neither removal can be refused.
        let _ = self.operations.replace_runs(name, None, occasion.id, (occasion.now, occasion.unix_ms));
        let around =
            &mut Surroundings { occasion, level, operations: &mut self.operations, sessions: &self.sessions };
        let _ = self.projects.apply(around, name.clone(), ProjectChange::Remove { forgets_data: true });
    }
}

/// The volumes and folders of a test. A shared volume that it only reads is the original's.
fn own_volumes(test: &Project) -> BTreeSet<String> {
    let mut volumes = BTreeSet::new();
    for service in &test.services {
        let setup = service.setup();
        volumes.extend(service.container.named_volumes().into_iter().map(str::to_owned));
        volumes.extend(setup.loose_volumes.iter().filter(|it| it.starts_with(test.name.as_str())).cloned());
        volumes.extend(setup.data.sources.iter().map(|source| folder_volume(&setup.project, &source.path)));
    }
    volumes
}
