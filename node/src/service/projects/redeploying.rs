//! Deploys without a file: a restart, a rollback, and newer images.

use std::collections::BTreeSet;

use longshore_api::types::*;
use longshore_model::operations::{PolicyResult, SessionId};
use longshore_model::projects::{self as model, *};

use super::data_notes::OnDataNotes;
use super::deploying::{check_pinned, check_unique};
use super::secrets::secret_mount;
use super::{changes, check_settled, chosen, conflict, isolation, networks, project_error, shared_networks};
use crate::core::credentials::keep_sealed;
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// The present services, of which a deploy only includes these and those that restart with them.
pub(super) fn including(info: &ProjectInfo, names: &BTreeSet<&String>) -> Vec<model::Service> {
    let mut services = info.project.services.clone();
    for service in &mut services {
        let follows = service.ties.restarts_with.iter().chain(&service.shares).any(|it| names.contains(it));
        let is_included =
            names.contains(&service.name) || follows && !info.project.is_stopped(service, &info.runs);
        service.container.service.iter_mut().for_each(|setup| setup.compose.is_left_alone = !is_included);
    }
    services
}

/// Gives an earlier service what a rollback leaves as it is: its restarts, and where its data is.
fn keep_present(service: &mut model::Service, project: &Project) {
    let Some(setup) = service.container.service.as_deref_mut() else { return };
    setup.compose.is_left_alone = false;
    *setup.compose.is_login_refused = false;
    setup.compose.recreated = project.service(&service.name).map_or(0, |it| it.setup().compose.recreated);
    for source in &mut setup.data.sources {
        let mut present = project.services.iter().flat_map(|it| &it.setup().data.sources);
        if let Some(now) = present
            .find(|it| it.path == source.path)
            .filter(|it| it.is_data || *it.only_adds || it.in_place != source.in_place)
        {
            source.clone_from(now);
        }
    }
}

fn target_of(project: &Project, to: Option<u64>) -> Result<&DeployEntry, ApiError> {
    let name = &project.name;
    let why = match to.map(|number| (number, project.deploy_entry(number))) {
        None => match project.deploy_before() {
            Some(entry) => return Ok(entry),
            None if project.is_from_a_restore() && !project.daily.deploys.is_empty() => {
                format!("the services of {name} are from a restore; say to which deploy they should return")
            }
            None => format!("{name} has no earlier good deploy that differs from the present one"),
        },
        Some((_, Some(entry))) if project.can_return_to(entry) => return Ok(entry),
        Some((number, Some(entry))) if entry.ended != Some(Phase::Deployed) => {
            format!("deploy {number} of {name} did not succeed")
        }
        Some((number, _)) if number == 0 || number > project.revision => {
            format!("{name} has no deploy {number}")
        }
        Some((number, _)) => {
            format!("deploy {number} of {name} is not kept; only the last {RELEASES_MAX} good ones are")
        }
    };
    Err(conflict(why, format!("longshore history {name}")))
}

impl NodeApi {
    /// Asks the present policy about services that an earlier deploy has pinned.
    pub(super) async fn authorize_deployed(
        &self,
        name: &SessionId,
        services: Vec<model::Service>,
    ) -> Result<PolicyResult, ApiError> {
        let as_asked =
            services.iter().map(|it| model::Service { container: it.container.unpinned(), ..it.clone() });
        let (policy, must_pin) = self.authorize_services(name, &Vec::from_iter(as_asked)).await?;
        check_pinned(&services, &must_pin).map(|()| policy)
    }

    /// `new` has the services, and may have other settings.
    async fn put_on_record(
        &self,
        info: &ProjectInfo,
        mut new: Deployment,
        cause: Cause,
        policy: PolicyResult,
    ) -> Result<DeployView, ApiError> {
        let (project, name) = (&info.project, &info.project.name);
        set_versions(&mut new.services);
        let mut changes = changes::changes_of(
            new.services.iter().filter(|it| !it.setup().compose.is_left_alone),
            Some(info),
        );
        let removed = project.services.iter().filter(|old| new.services.iter().all(|it| it.name != old.name));
        changes.extend(removed.map(|it| ServiceChangeView {
            service: it.name.clone(),
            change: ServiceChange::Removed,
            details: Vec::new(),
        }));
        (new.after, new.origin, *new.is_of_0_15) = (project.revision, project.origin.clone(), true);
        new.secrets_revision = new.secrets_revision.max(project.secrets_revision);
        *new.provenance = Some(Provenance { cause, by: Some(self.principal()), ..Provenance::default() });
        self.tend_project(name).await;
        let revision = Box::pin(self.change_project(name, ProjectChange::Deploy(Box::new(new)), policy))
            .await?
            .map_err(|error| project_error(name, error))?;
        Ok(DeployView {
            project: name.to_string(),
            revision,
            changes,
            notes: Vec::new(),
            folders: Vec::new(),
        })
    }

    /// Deploys a changed copy of the present services.
    pub(super) async fn redeploy(
        &self,
        info: &ProjectInfo,
        services: Vec<model::Service>,
        cause: Cause,
    ) -> Result<DeployView, ApiError> {
        let included = services.iter().filter(|it| !it.setup().compose.is_left_alone).cloned().collect();
        let policy = self.authorize_deployed(&info.project.name, included).await?;
        self.put_on_record(info, Deployment { services, ..Deployment::default() }, cause, policy).await
    }

    pub(super) async fn begin_restart(
        &self,
        info: &ProjectInfo,
        names: &[String],
    ) -> Result<DeployView, ApiError> {
        let (project, name) = (&info.project, &info.project.name);
        check_settled(project)?;
        let has_done_its_work = |it: &model::Service| {
            let is_done = project.completed.contains(&it.version())
                || info.runs_of(&it.name).any(|run| project.is_done(run));
            project.is_job(&it.name) || is_done && !it.has_ports()
        };
        let (jobs, mut meant): (Vec<_>, Vec<_>) =
            chosen(project, names)?.into_iter().partition(|it| it.is_on_demand());
        if let Some(job) = jobs.first().filter(|_| !names.is_empty()) {
            return Err(conflict(
                format!("{} is a job", job.name),
                format!("longshore deploy run {name} {}", job.name),
            ));
        }
        meant.retain(|it| it.has_replicas() && (!names.is_empty() || !has_done_its_work(it)));
        if meant.is_empty() {
            return Err(conflict(
                format!("{name} has no container to restart"),
                format!("longshore ls {name}"),
            ));
        }
        let meant = BTreeSet::from_iter(meant.iter().map(|it| &it.name));
        let mut services = including(info, &meant);
        for service in services.iter_mut().filter(|it| meant.contains(&it.name)) {
            service
                .container
                .service
                .iter_mut()
                .for_each(|setup| setup.compose.recreated = project.revision + 1);
        }
        self.redeploy(info, services, Cause::Restart).await
    }

    pub(super) async fn begin_rollback(
        &self,
        info: &ProjectInfo,
        to: Option<u64>,
        on_data_notes: OnDataNotes,
    ) -> Result<DeployAttempt, ApiError> {
        let (project, name) = (&info.project, &info.project.name);
        let to = target_of(project, to)?.revision;
        let release = self.router.release(name, to).await.map_err(router_error)?;
        let Release { mut services, patience, .. } =
            *release.ok_or_else(|| project_error(name, ProjectError::Outdated))?;
        services.iter_mut().for_each(|service| keep_present(service, project));
        let secrets_revision = self.renew_secrets(&mut services, project)?;
        let all = self.router.projects().await.map_err(router_error)?;
        self.check_earlier(&mut services, info, &all).await?;
        let policy = self.authorize_deployed(name, services.clone()).await?;
        let new = Deployment {
            services,
            secrets_revision,
            patience: Some(patience).into(),
            ..Deployment::default()
        };
        let mut notes = self.rollback_notes(project, to).await?;
        // The earlier deploy does not know what its containers have written since.
        let mut with_stores = new.clone();
        with_stores.services.iter_mut().for_each(|service| project.stores.give_to(service));
        let beginnings = Box::pin(self.beginnings_of_deploy(name, Some(project), &with_stores, &[])).await?;
        let data_notes = self.data_notes(Some(project), &with_stores, &beginnings);
        notes.extend(data_notes.iter().cloned());

        let stops = on_data_notes.stops_at(&data_notes);
        notes.extend(Box::pin(self.claim_names(name, &new.services, &all, stops)).await?);
        if stops {
            let unchanged = DeployView {
                project: name.to_string(),
                revision: project.revision,
                changes: Vec::new(),
                notes,
                folders: Vec::new(),
            };
            return Ok(DeployAttempt::new(unchanged, data_notes));
        }
        self.pin_last_points(name, beginnings).await?;
        let begun = self.put_on_record(info, new, Cause::Rollback { to }, policy).await?;
        Ok(DeployAttempt::new(DeployView { notes, ..begun }, data_notes))
    }

    /// Gives services the present values of the fleet's secrets, and returns the revision of these.
    fn renew_secrets(&self, services: &mut [model::Service], project: &Project) -> Result<u64, ApiError> {
        self.core.group.with_state(|state| {
            let setups = services.iter_mut().filter_map(|it| it.container.service.as_deref_mut());
            for mount in setups.flat_map(|setup| &mut setup.secrets).filter(|it| it.is_external) {
                let asked = ServiceSecret { name: mount.name.clone(), ..ServiceSecret::default() };
                mount.sealed = secret_mount(state, project.name.as_str(), &asked)?.sealed;
            }
            keep_sealed(state, services, project);
            Ok(state.secrets.revision())
        })
    }

    /// Repeats those checks of a deploy whose results depend on the client, or on the fleet of today.
    async fn check_earlier(
        &self,
        services: &mut [model::Service],
        info: &ProjectInfo,
        all: &[ProjectInfo],
    ) -> Result<(), ApiError> {
        let (project, name) = (&info.project, &info.project.name);
        let deployer = self.deployer(name)?;
        self.mark_services(&deployer, services, Some(project));
        if deployer.limits.is_some() {
            self.confine_services(name, services, all).await?;
        }
        isolation::check_names(name, services, all)?;
        check_unique(name, services, all)?;
        model::keep_replicas(Some(project), services);
        let others = shared_networks::others(name, all);
        let pins = services.iter().flat_map(model::Service::pins).collect();
        networks::check_settings(services, Some(info), &others)?;
        networks::choose_orders(services, Some(info), &others);
        self.refuse_scattered_data(project, &pins, &DeployRequest::default(), &self.work.projects.hosts())
    }

    async fn rollback_notes(&self, project: &Project, to: u64) -> Result<Vec<String>, ApiError> {
        let (name, automation) = (&project.name, &project.daily.automation);
        let mut notes = vec![format!("{name} returns to the services of deploy {to}")];
        if let Some(undone) =
            project.daily.deploys.iter().find(|it| it.revision > to && !project.data.is_empty())
        {
            let points = self.session(name, false).await?.map(|it| it.session.points).unwrap_or_default();
            let before = points
                .iter()
                .filter(|it| it.unix_ms <= undone.unix_ms && !it.is_damaged)
                .max_by_key(|it| it.unix_ms);
            notes.push(match before {
                Some(point) => format!(
                    "its data stays; `longshore point restore {}` brings back that from before deploy {}",
                    point.id, undone.revision
                ),
                None => {
                    format!("its data stays; no recovery point is from before deploy {}", undone.revision)
                }
            });
        }
        let is_automatic = automation.git.is_some() || !automation.tags.is_empty();
        notes.extend(is_automatic.then(|| format!("automatic deploys wait for `longshore resume {name}`")));
        Ok(notes)
    }
}
