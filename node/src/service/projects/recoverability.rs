//! Tells at a deploy what the project would lack after a failover, a restore or a rebuild.

use longshore_api::types::{ApiError, DeployRequest};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::comeback::{Lack, Subject};
use longshore_model::messages::api::about_service;
use longshore_model::operations::RunPlan;
use longshore_model::operations::placement::Candidate;
use longshore_model::projects::{Deployment, Project, ProjectChange, ProjectInfo, Service};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::Session;

use super::conflict;
use crate::service::NodeApi;

/// The project as it would be with the deploy on record. `None`: the log will refuse the deploy,
/// and say why.
pub(super) fn project_after(
    deployment: &Deployment,
    session: &Session,
    known: Option<&ProjectInfo>,
) -> Option<ProjectInfo> {
    let project = known.map(|info| Project::clone(&info.project));
    let runs = known.map(|info| info.runs.clone()).unwrap_or_default();
    let now = known.map_or(LogTime(0), |info| info.now);

    let mut rehearsal = Rehearsal::new(session.clone(), project, runs, now);
    rehearsal.change(ProjectChange::Deploy(Box::new(deployment.clone()))).ok()?;
    rehearsal.project_info()
}

/// Whether a service already runs on `node` with a mount of `path`, and does not require that path.
/// The caller knows that `node` lacks the path, as after `--without-paths`. Such a service can
/// still be updated.
fn runs_without(info: &ProjectInfo, service: &Service, path: &str, node: NodeId) -> bool {
    let mut runs_there =
        info.runs_of(&service.name).filter(|run| run.wanted().any(|(_, copy)| copy.node == node));
    !service.container.requires_path(path)
        && runs_there.any(|run| run.spec.container.host_paths().any(|mount| mount.path == path))
}

/// Refuses a deploy if each host on which a service may run lacks one of its absolute paths.
fn check_paths(info: &ProjectInfo, fleet: &[Candidate], request: &DeployRequest) -> Result<(), ApiError> {
    let project = &info.project;
    // `--on` or data on a host fixes the project's host, which is called its home.
    let is_home_fixed = request.on.is_some() || !project.pins().is_empty();
    for service in &project.services {
        let must_run_at_home = is_home_fixed && !service.is_spread(&project.services);
        let only_host = if must_run_at_home { project.intended_home() } else { None };
        let hosts =
            Vec::from_iter(fleet.iter().filter(|host| only_host.is_none_or(|node| node == host.node)));

        // A missing path does not count if the service already runs on that host without it.
        let missing_path = |node: NodeId| {
            project.survey.missing(service, node).find(|path| !runs_without(info, service, path, node))
        };
        if hosts.iter().all(|host| missing_path(host.node).is_some())
            && let Some(host) = hosts.first()
            && let Some(path) = missing_path(host.node)
        {
            let hint = if service.container.requires_path(path) {
                "create the path there, or remove `create_host_path: false`"
            } else {
                "copy the path there; or give the mount `x-longshore: {backup: false}` if any content will do"
            };
            return Err(conflict(about_service(&service.name, format!("{} lacks {path}", host.name)), hint));
        }
    }
    Ok(())
}

impl NodeApi {
    /// Asks the hosts which of the project's paths and networks they have, and adds the answers to
    /// `deployment`. Returns notes on what would keep the project from starting elsewhere.
    pub(super) async fn check_recoverability(
        &self,
        session: &Session,
        request: &DeployRequest,
        deployment: &mut Deployment,
        known: Option<&ProjectInfo>,
    ) -> Result<Vec<String>, ApiError> {
        // `None`: the log will refuse the deploy, and say why.
        let Some(mut info) = project_after(deployment, session, known) else { return Ok(Vec::new()) };
        let recorded_survey = (*info.project.survey).clone();
        if request.move_without_data {
            // The project gives up what its former host had at these paths.
            info.project.survey.paths.clear();
        }
        let survey = self.work.projects.survey_hosts(&info).await;
        // `None` leaves the record as it is.
        *deployment.survey = if survey == recorded_survey { None } else { Some(survey.clone()) };
        *info.project.survey = survey;

        // These are all members, also those that do not respond at the moment.
        let fleet = self.work.points.fleet_at_its_best();
        check_paths(&info, &fleet, request)?;

        let runs_with_data =
            Vec::from_iter(info.runs.iter().filter(|run| !run.volumes().is_empty()).map(RunPlan::of));
        let subject = Subject { session, project: Some(&info.project), runs: &runs_with_data };
        let note = |lack: &Lack| format!("{lack}; {}", lack.advice());
        Ok(self.work.points.warnings(subject, &fleet).iter().map(note).collect())
    }
}
