//! Asks before a job whether its project can come back, and says what would stay behind.

use longshore_api::types::{ApiError, ErrorCode, JobKind, JobSubmission};
use longshore_core::{FormatLevel, NodeId};
use longshore_model::comeback::{Comeback, Destination, Lack, Subject, Waiver, comeback};
use longshore_model::operations::SessionId;
use longshore_model::projects::{Project, ProjectChange, surveyed_network};
use longshore_model::sessions::{Retained, Session, Task, explicit_names};

use super::jobs::{Draft, failed};
use crate::service::NodeApi;
use crate::service::keys::router_error;

impl Draft {
    /// Whether it fills new volumes from a point.
    fn fills_volumes(&self) -> bool {
        self.is_copy() || self.leaves_its_host() || self.task == Task::Restore
    }

    fn leaves_its_host(&self) -> bool {
        self.task == Task::Move || self.task.is_failover()
    }

    /// Whether it is an undo of a move or a failover. Nothing that the host lacks forbids that,
    /// since only that host has the data.
    fn returns_to_another_host(&self) -> bool {
        let home = self.info.home().ok().flatten();
        self.task == Task::Undo && home.is_some_and(|home| self.targets != [home])
    }
}

/// The sentence that offers to repeat a request without the absolute paths.
fn offer_of_a_waiver(name: &SessionId, asked: &JobSubmission, is_rebuilding: bool) -> Option<String> {
    let mut command = match asked.kind {
        JobKind::Move => format!("longshore project move {name}"),
        JobKind::Failover if is_rebuilding => {
            return Some("to go on without that data, add --without-paths".to_owned());
        }
        JobKind::Failover => format!("longshore project failover {name}"),
        JobKind::Restore => return Some("to go on without that data, add --force".to_owned()),
        _ => return None,
    };
    command.extend(asked.point.iter().map(|point| format!(" --point {point}")));
    command.extend(asked.to.iter().map(|node| format!(" --to {node}")));
    command.extend(asked.confirmed_off.then_some(" --confirmed-off"));
    Some(format!("to go on without that data, run `{command} --without-paths`"))
}

impl NodeApi {
    /// The project that would run after a job, with what the hosts have at its paths right now.
    pub(super) async fn project_to_bring_back(&self, draft: &Draft) -> Result<Option<Project>, ApiError> {
        let projects = &self.work.projects;
        if draft.leaves_its_host() || draft.returns_to_another_host() {
            let info = self.router.project(&draft.info.session.name).await.map_err(router_error)?;
            let Some(info) = info else { return Ok(None) };
            let survey = projects.survey_hosts(&info).await;
            // If that fails, the target finds the difference to the record, and refuses.
            projects.record_survey(&info.project, survey.clone()).await;
            return Ok(Some(Project { survey: survey.into(), ..info.project.into_inner() }));
        }

        if !draft.fills_volumes() {
            return Ok(None);
        }
        let Some((point, _)) = &draft.source else { return Ok(None) };
        let (entry, _) = self.work.points.application_in(point).await.map_err(failed)?;
        let Some(mut project) = entry.and_then(|entry| entry.project) else { return Ok(None) };
        let answers = projects.ask_for_paths(&project, &draft.targets).await;
        project.survey.note(&answers);
        Ok(Some(project))
    }

    fn comeback_on(&self, draft: &Draft, project: Option<&Project>, homes: &[NodeId]) -> Comeback {
        let subject = Subject { session: &draft.info.session, project, runs: &draft.runs };
        match draft.info.home() {
            Ok(Some(home)) if homes == [home] => comeback(subject, Destination::InPlace(home)),
            _ => comeback(
                subject,
                Destination::OneOf { homes, fleet: &self.work.points.fleet_with_suspects() },
            ),
        }
    }

    /// Those of a job's targets on which the project can come back. Fails if there is none.
    pub(super) fn possible_homes(
        &self,
        draft: &Draft,
        project: Option<&Project>,
        asked: &JobSubmission,
    ) -> Result<Vec<NodeId>, ApiError> {
        if !draft.fills_volumes() || draft.runs.is_empty() {
            return Ok(draft.targets.clone());
        }
        let usual = if draft.is_copy() { Waiver::WritablePaths } else { Waiver::None };
        let waiver = if asked.force { Waiver::AllPaths } else { usual };
        let comeback = self.comeback_on(draft, project, &draft.targets);
        let homes = comeback.homes(waiver);
        if !homes.is_empty() {
            return Ok(homes);
        }

        let name = &draft.info.session.name;
        let mut hints = vec!["nothing was changed".to_owned()];
        hints.extend(comeback.obstacles(waiver).first().map(|lack| lack.advice()));
        if comeback.needs_waiver() {
            let is_rebuilding = self.core.group.with_state(|state| state.targets.rebuild.is_some());
            hints.extend(offer_of_a_waiver(name, asked, is_rebuilding));
        }
        let message =
            format!("the {} of {name} cannot begin: {}", draft.task.name(), comeback.refusal(waiver));
        Err(ApiError::new(ErrorCode::Conflict, message).hint(hints.join("; ")))
    }

    /// What a job does not bring to `target`, in words.
    pub(super) async fn left_behind(
        &self,
        draft: &Draft,
        project: Option<&Project>,
        target: NodeId,
    ) -> Vec<String> {
        let lacks = || {
            Vec::from_iter(self.comeback_on(draft, project, &[target]).lacks.iter().filter_map(Lack::loss))
        };
        if draft.returns_to_another_host() {
            return lacks();
        }
        if !draft.fills_volumes() || draft.is_copy() {
            return Vec::new();
        }

        let has_other_host = project.is_some_and(|project| project.home != Some(target));
        let mut losses = if draft.leaves_its_host() || has_other_host { lacks() } else { Vec::new() };
        let host = self.node_name(target);
        for name in self.renamed_volumes(draft, target).await {
            losses.push(format!("the name of the volume {name}; on {host}, its data gets another name"));
        }
        losses
    }

    /// The volumes with `name:` that cannot have that name on `target`.
    async fn renamed_volumes(&self, draft: &Draft, target: NodeId) -> Vec<String> {
        let session = &draft.info.session;
        let mut names = Vec::from_iter(explicit_names(draft.runs.iter().map(|run| &run.spec.container)));
        let may_keep = draft.task.may_keep_names(draft.info.home().ok().flatten(), target);
        if !may_keep || !self.router.knows(FormatLevel::V0_26) {
            return names;
        }

        let existing = self.work.projects.volumes(target, names.clone()).await;
        names.retain(|name| {
            match session.retained.iter().find(|old| old.node == target && old.volume == *name) {
                Some(Retained { until, .. }) => until.is_some_and(|until| until > draft.info.now),
                None => existing.iter().any(|volume| volume.name == *name),
            }
        });
        names
    }

    async fn give_up_paths(&self, name: &SessionId, change: ProjectChange) -> Result<(), ApiError> {
        let replied =
            self.router.change_project(name, change, self.core.me.into()).await.map_err(router_error)?;
        replied.map(drop).map_err(|error| ApiError::new(ErrorCode::Conflict, error.to_string()))
    }

    /// Lets a rebuilt project run without the read-only paths that no host has. Returns what it
    /// loses.
    pub(in crate::service) async fn forget_lost_paths(
        &self,
        name: &SessionId,
    ) -> Result<Vec<String>, ApiError> {
        let Some(info) = self.router.project(name).await.map_err(router_error)? else {
            return Ok(Vec::new());
        };
        let mut paths = self.work.projects.survey_hosts(&info).await.paths;
        paths.retain(|key, needed| needed.hosts.is_empty() && surveyed_network(key).is_none());
        let losses = paths.keys().map(|path| format!("the content of {path}, which no host has")).collect();
        if !paths.is_empty() {
            self.give_up_paths(name, ProjectChange::ForgetPaths(paths.into_keys().collect())).await?;
        }
        Ok(losses)
    }

    /// Lets a rebuilt project without volumes leave its lost host. Returns what it loses.
    pub(in crate::service) async fn leave_lost_paths(
        &self,
        name: &SessionId,
    ) -> Result<Vec<String>, ApiError> {
        if !self.router.knows(FormatLevel::V0_26) {
            return Ok(Vec::new());
        }
        let Some(info) = self.router.project(name).await.map_err(router_error)? else {
            return Ok(Vec::new());
        };
        if info.project.pins().values().any(|node| !self.work.points.is_member(*node)) {
            self.give_up_paths(name, ProjectChange::LeavePaths).await?;
        }
        let subject =
            Subject { session: &Session::named(name.clone()), project: Some(&info.project), runs: &[] };
        // The plan chooses its host, and says what it waits for.
        let lacks = comeback(subject, Destination::OneOf { homes: &[], fleet: &[] }).lacks;
        Ok(lacks.iter().filter_map(Lack::loss).collect())
    }
}
