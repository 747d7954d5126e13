//! Tells at a deploy what the project would lack on the day on which it must come back.

use longshore_api::types::{ApiError, DeployRequest};
use longshore_core::machine::LogTime;
use longshore_model::comeback::{Lack, Subject};
use longshore_model::messages::api::about_service;
use longshore_model::operations::RunPlan;
use longshore_model::operations::placement::Candidate;
use longshore_model::projects::{Deployment, Project, ProjectChange, ProjectInfo};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::Session;

use super::conflict;
use crate::service::NodeApi;

/// The project once the deploy is on record. `None`: the log will refuse it, and say why.
fn after(deployment: &Deployment, session: &Session, known: Option<&ProjectInfo>) -> Option<ProjectInfo> {
    let project = known.map(|info| Project::clone(&info.project));
    let runs = known.map(|info| info.runs.clone()).unwrap_or_default();
    let mut copy = Rehearsal::new(session.clone(), project, runs, known.map_or(LogTime(0), |info| info.now));
    copy.change(ProjectChange::Deploy(Box::new(deployment.clone()))).ok()?;
    copy.project_info()
}

/// Refuses a deploy whose containers would lack an absolute path on the host that they must use,
/// or on all hosts. `is_chosen`: the user has named the project's host.
fn check_paths(info: &ProjectInfo, fleet: &[Candidate], is_chosen: bool) -> Result<(), ApiError> {
    let project = &info.project;
    let is_home_fixed = is_chosen || !project.pins().is_empty();
    for service in &project.services {
        // A project that runs without a path, as after `--without-paths`, can still be updated.
        let runs_without = |path: &str, node| {
            let mut there =
                info.runs_of(&service.name).filter(|run| run.wanted().any(|(_, it)| it.node == node));
            !service.container.requires_path(path)
                && there.any(|run| run.spec.container.host_paths().any(|it| it.path == path))
        };
        let missing = |node| project.survey.missing(service, node).find(|path| !runs_without(path, node));
        let must_run_at_home = is_home_fixed && !service.is_spread(&project.services);
        let only = if must_run_at_home { project.intended_home() } else { None };
        let hosts = fleet.iter().filter(|host| only.is_none_or(|node| node == host.node));
        let lacks = hosts.map(|host| Some((&host.name, missing(host.node)?)));
        if let Some((host, path)) = lacks.collect::<Option<Vec<_>>>().unwrap_or_default().first() {
            let hint = if service.container.requires_path(path) {
                "create the path there, or remove `create_host_path: false`"
            } else {
                "copy the path there; or give the mount `x-longshore: {backup: false}` if any content will do"
            };
            return Err(conflict(about_service(&service.name, format!("{host} lacks {path}")), hint));
        }
    }
    Ok(())
}

impl NodeApi {
    /// Adds the answers of the hosts to a deploy, and returns notes for its user.
    pub(super) async fn check_comeback(
        &self,
        session: &Session,
        request: &DeployRequest,
        deployment: &mut Deployment,
        known: Option<&ProjectInfo>,
    ) -> Result<Vec<String>, ApiError> {
        let Some(mut info) = after(deployment, session, known) else { return Ok(Vec::new()) };
        let recorded = info.project.survey.0.clone();
        if request.move_without_data {
            info.project.survey.paths.clear();
        }
        let survey = self.work.projects.survey_hosts(&info).await;
        *deployment.survey = (survey != recorded).then(|| survey.clone());
        *info.project.survey = survey;

        let fleet = self.work.points.fleet_at_its_best();
        check_paths(&info, &fleet, request.on.is_some())?;
        let runs = Vec::from_iter(info.runs.iter().filter(|run| !run.volumes().is_empty()).map(RunPlan::of));
        let subject = Subject { session, project: Some(&info.project), runs: &runs };
        let note = |lack: &Lack| format!("{lack}; {}", lack.advice());
        Ok(self.work.points.warnings(subject, &fleet).iter().map(note).collect())
    }
}
