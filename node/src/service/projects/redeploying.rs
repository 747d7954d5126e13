//! Deploys without a file: a restart, a rollback, and newer images.

use std::collections::BTreeSet;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::container::FolderSource;
use longshore_model::operations::{PolicyResult, SessionId};
use longshore_model::projects::{self as model, *};

use super::data_notes::OnDataNotes;
use super::deploy_checks::{check_pinned, check_unique};
use super::related::RelatedProjects;
use super::secrets::secret_mount;
use super::{changes, check_settled, chosen, conflict, isolation, networks, project_error, shared_networks};
use crate::core::credentials::keep_sealed;
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// The present services of a project, for a deploy that includes only those in `names` and those
/// that restart with them. The others are marked as *left alone*: the deploy neither checks nor
/// starts their containers.
pub(super) fn services_for_redeploy(info: &ProjectInfo, names: &BTreeSet<&String>) -> Vec<model::Service> {
    let mut services = info.project.services.clone();
    for service in &mut services {
        // `shares` names the services whose namespaces or volumes this one uses.
        let restarts_along =
            service.ties.restarts_with.iter().chain(&service.shares).any(|other| names.contains(other));
        let is_included = names.contains(&service.name)
            || (restarts_along && !info.project.is_stopped(service, &info.runs));
        if let Some(setup) = &mut service.container.service {
            setup.compose.is_left_alone = !is_included;
        }
    }
    services
}

/// Prepares a service of an earlier deploy for a rollback. Clears the flags that held only for that
/// deploy, and takes from today's `project` what a rollback must not undo: restarts, and folders
/// with data.
fn keep_present_state(service: &mut model::Service, project: &Project) {
    let Some(setup) = service.container.service.as_deref_mut() else { return };
    setup.compose.is_left_alone = false;
    *setup.compose.is_login_refused = false;
    // A restart counts for the version. Undoing it would replace containers that have not changed.
    setup.compose.recreated = project.service(&service.name).map_or(0, |now| now.setup().compose.recreated);

    // A rollback brings back the user's files, but data stays where and as it is.
    for source in &mut setup.data.sources {
        let mut present = project.services.iter().flat_map(|service| &service.setup().data.sources);
        let Some(today) = present.find(|today| today.path == source.path) else { continue };
        *source = source_for_rollback(source, today, project.home);
    }
}

/// The source that a folder has after a rollback to `earlier`, on the host `home`.
fn source_for_rollback(earlier: &FolderSource, today: &FolderSource, home: Option<NodeId>) -> FolderSource {
    // `only_adds`: the folder is updated from Git, but also has the user's own files, so hosts
    // remove none.
    if today.is_data || *today.only_adds {
        return today.clone();
    }
    match (path_in_use(earlier, home), path_in_use(today, home)) {
        (then, now) if then == now => earlier.clone(),
        // The containers have got a copy since, as by a restore. That takes the earlier files.
        (_, None) if earlier.archive.is_some() => {
            FolderSource { archive: earlier.archive.clone(), ..today.clone() }
        }
        _ => today.clone(),
    }
}

/// The path of the user's own folder, if containers use that. On another host they have a copy.
fn path_in_use(source: &FolderSource, home: Option<NodeId>) -> Option<&str> {
    let (host, path) = source.in_place.as_ref()?;
    home.is_none_or(|home| home == *host).then_some(path)
}

/// The deploy to which a rollback returns: the one with the number `to`, or else the last good one
/// that differs from the present one.
fn rollback_target(project: &Project, to: Option<u64>) -> Result<&DeployEntry, ApiError> {
    let name = &project.name;
    let refusal = |why: String| conflict(why, format!("longshore history {name}"));

    let Some(number) = to else {
        if let Some(entry) = project.deploy_before() {
            return Ok(entry);
        }
        let why = if project.is_from_a_restore() && !project.daily.deploys.is_empty() {
            format!("the services of {name} are from a restore; say to which deploy they should return")
        } else {
            format!("{name} has no earlier good deploy that differs from the present one")
        };
        return Err(refusal(why));
    };

    let why = match project.deploy_entry(number) {
        Some(entry) if project.can_return_to(entry) => return Ok(entry),
        Some(entry) if entry.ended != Some(Phase::Deployed) => {
            format!("deploy {number} of {name} did not succeed")
        }
        _ if number == 0 || number > project.revision => format!("{name} has no deploy {number}"),
        _ => format!("deploy {number} of {name} is not kept; only the last {RELEASES_MAX} good ones are"),
    };
    Err(refusal(why))
}

/// Whether a service only had to run once, like a migration. Restarting all services skips it.
fn has_done_its_work(info: &ProjectInfo, service: &model::Service) -> bool {
    let project = &info.project;
    let is_done = project.completed.contains(&service.version())
        || info.runs_of(&service.name).any(|run| project.is_done(run));
    let is_awaited_to_complete = project.is_job(&service.name);
    is_awaited_to_complete || (is_done && !service.has_ports())
}

/// The names of the services that a restart is for. No `names` mean all long-running ones.
fn services_to_restart<'a>(
    info: &'a ProjectInfo,
    names: &[String],
) -> Result<BTreeSet<&'a String>, ApiError> {
    let name = &info.project.name;
    let are_named = !names.is_empty();

    let mut meant = BTreeSet::new();
    for service in chosen(&info.project, names)? {
        if service.is_on_demand() {
            if are_named {
                let job = &service.name;
                return Err(conflict(
                    format!("{job} is a job"),
                    format!("longshore deploy run {name} {job}"),
                ));
            }
        } else if service.has_replicas() && (are_named || !has_done_its_work(info, service)) {
            meant.insert(&service.name);
        }
    }
    if meant.is_empty() {
        return Err(conflict(format!("{name} has no container to restart"), format!("longshore ls {name}")));
    }
    Ok(meant)
}

impl NodeApi {
    /// Asks the present policy about services of an earlier deploy, whose images are already pinned
    /// to digests.
    pub(super) async fn authorize_deployed(
        &self,
        name: &SessionId,
        services: Vec<model::Service>,
    ) -> Result<PolicyResult, ApiError> {
        // The policy decides on the tags that the user wrote, and not on their digests.
        let with_tag = |service: &model::Service| model::Service {
            container: service.container.unpinned(),
            ..service.clone()
        };
        let with_tags = Vec::from_iter(services.iter().map(with_tag));
        let authorization = self.authorize_services(name, &with_tags).await?;
        check_pinned(&services, &authorization.must_pin)?;
        Ok(authorization.policy)
    }

    /// Commits `new` as the next deploy of a project. The caller has filled in the services, and
    /// any settings that change.
    async fn put_on_record(
        &self,
        info: &ProjectInfo,
        mut new: Deployment,
        cause: Cause,
        policy: PolicyResult,
    ) -> Result<DeployView, ApiError> {
        let project = &info.project;
        let name = &project.name;
        set_versions(&mut new.services);

        let mut changes = changes::changes_of(&new.services, Some(info));
        for old in &project.services {
            if new.services.iter().all(|service| service.name != old.name) {
                let service = old.name.clone();
                changes.push(ServiceChangeView {
                    service,
                    change: ServiceChange::Removed,
                    details: Vec::new(),
                });
            }
        }

        // The group refuses the deploy if the project has another revision by then.
        new.after = project.revision;
        new.origin.clone_from(&project.origin);
        // The deploy needs the formats and the rules of release 0.15.0.
        *new.is_of_0_15 = true;
        new.secrets_revision = new.secrets_revision.max(project.secrets_revision);
        *new.provenance = Some(Provenance { cause, by: Some(self.principal()), ..Provenance::default() });

        // Ask the project's host to report which anonymous volumes and folders the containers have
        // written to. The record must know that before the containers are replaced.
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

    /// Deploys a changed copy of the present services. The policy is not asked about those that are
    /// *left alone*, which the deploy neither checks nor starts.
    pub(super) async fn redeploy(
        &self,
        info: &ProjectInfo,
        services: Vec<model::Service>,
        cause: Cause,
    ) -> Result<DeployView, ApiError> {
        let included =
            services.iter().filter(|service| !service.setup().compose.is_left_alone).cloned().collect();
        let policy = self.authorize_deployed(&info.project.name, included).await?;
        self.put_on_record(info, Deployment { services, ..Deployment::default() }, cause, policy).await
    }

    /// Replaces the containers of services by equal ones. As a deploy, that passes the health gate.
    pub(super) async fn begin_restart(
        &self,
        info: &ProjectInfo,
        names: &[String],
    ) -> Result<DeployView, ApiError> {
        check_settled(&info.project)?;
        let meant = services_to_restart(info, names)?;

        let mut services = services_for_redeploy(info, &meant);
        for service in &mut services {
            if meant.contains(&service.name)
                && let Some(setup) = &mut service.container.service
            {
                // This gives the service a new version, and so new containers.
                setup.compose.recreated = info.project.revision + 1;
            }
        }
        self.redeploy(info, services, Cause::Restart).await
    }

    /// Deploys the services of an earlier deploy again. The data stays as it is. `to` is the number
    /// of that deploy; `None` means the last good one that differs from the present one.
    /// `on_data_notes` says whether warnings about the data turn the rollback into a dry run.
    pub(super) async fn begin_rollback(
        &self,
        info: &ProjectInfo,
        to: Option<u64>,
        on_data_notes: OnDataNotes,
    ) -> Result<DeployAttempt, ApiError> {
        let project = &info.project;
        let name = &project.name;
        let to = rollback_target(project, to)?.revision;
        let mut new = self.earlier_deployment(project, to).await?;

        let mut related = RelatedProjects::of(name, Some(info));
        Box::pin(related.cover(self, &new.services)).await?;
        self.check_earlier(&mut new.services, info, related.all()).await?;
        let policy = self.authorize_deployed(name, new.services.clone()).await?;

        let mut notes = self.rollback_notes(project, to).await?;
        // The earlier deploy does not know which anonymous volumes and folders (*stores*) its
        // containers have written to since. Add today's, only for the warnings and pins below.
        let mut with_stores = new.clone();
        for service in &mut with_stores.services {
            project.stores.give_to(service);
        }
        let client_folders = &[];
        let fresh_volumes =
            Box::pin(self.fresh_volumes_of_deploy(name, Some(project), &with_stores, client_folders)).await?;
        let data_notes = self.data_notes(Some(project), &with_stores, &fresh_volumes);
        notes.extend(data_notes.iter().cloned());

        // Nothing is changed before this line.
        let is_dry = on_data_notes.stops_at(&data_notes);
        // Claims the domain names of the services' routes. A dry run only checks them.
        notes.extend(Box::pin(self.claim_names(name, &new.services, related.all(), is_dry)).await?);
        if is_dry {
            let unchanged = DeployView {
                project: name.to_string(),
                revision: project.revision,
                changes: Vec::new(),
                notes,
                folders: Vec::new(),
            };
            return Ok(DeployAttempt::new(unchanged, data_notes));
        }
        self.pin_last_points(name, &fresh_volumes).await?;
        let begun = self.put_on_record(info, new, Cause::Rollback { to }, policy).await?;
        Ok(DeployAttempt::new(DeployView { notes, ..begun }, data_notes))
    }

    /// The services and settings of the deploy `revision`, with today's data folders and secrets.
    async fn earlier_deployment(&self, project: &Project, revision: u64) -> Result<Deployment, ApiError> {
        let name = &project.name;
        let release = self.router.release(name, revision).await.map_err(router_error)?;
        // `patience`: when a project without data leaves a host that does not respond. The caller
        // has seen the release listed, so if it is gone, the project has changed since.
        let Release { mut services, patience, .. } =
            *release.ok_or_else(|| project_error(name, ProjectError::Outdated))?;
        for service in &mut services {
            keep_present_state(service, project);
        }
        let secrets_revision = self.renew_secrets(&mut services, project)?;
        Ok(Deployment {
            services,
            secrets_revision,
            patience: Some(patience).into(),
            ..Deployment::default()
        })
    }

    /// Gives services the present values of the fleet's secrets, and returns the revision of these.
    fn renew_secrets(&self, services: &mut [model::Service], project: &Project) -> Result<u64, ApiError> {
        self.core.group.with_state(|state| {
            let setups = services.iter_mut().filter_map(|service| service.container.service.as_deref_mut());
            for mount in setups.flat_map(|setup| &mut setup.secrets).filter(|mount| mount.is_external) {
                let asked = ServiceSecret { name: mount.name.clone(), ..ServiceSecret::default() };
                mount.sealed = secret_mount(state, project.name.as_str(), &asked)?.sealed;
            }
            // Unchanged secrets keep their encrypted bytes, since new bytes would replace
            // containers.
            keep_sealed(state, services, project);
            Ok(state.secrets.revision())
        })
    }

    /// Repeats, for the services of an earlier deploy, those checks whose results depend on the
    /// client or on the fleet of today.
    async fn check_earlier(
        &self,
        services: &mut [model::Service],
        info: &ProjectInfo,
        all: &[ProjectInfo],
    ) -> Result<(), ApiError> {
        let project = &info.project;
        let name = &project.name;
        let deployer = self.deployer(name)?;
        // Writes the project's owner and this client's limits into the services.
        self.mark_services(&deployer, services, Some(project));
        if deployer.is_confined() {
            self.confine_services(name, services, all).await?;
        }

        // Other projects may have taken names and ports since.
        isolation::refuse_taken_names(name, services, all)?;
        check_unique(name, services, all)?;
        model::keep_replicas(Some(project), services);

        let others = shared_networks::other_projects(name, all);
        networks::check_changed_settings(services, Some(info), &others)?;
        networks::choose_update_orders(services, Some(info), &others);

        // The project may have moved since, without the data of a service that returns now. A *pin*
        // is a volume or folder that exists on one host only.
        let pins = services.iter().flat_map(model::Service::pins).collect();
        // The default request does not allow a move without the data.
        self.refuse_scattered_data(project, &pins, &DeployRequest::default(), &self.work.projects.hosts())
    }

    /// Tells the user what a rollback to the deploy `to` does, and what it leaves as it is.
    async fn rollback_notes(&self, project: &Project, to: u64) -> Result<Vec<String>, ApiError> {
        let name = &project.name;
        let mut notes = vec![format!("{name} returns to the services of deploy {to}")];

        let first_undone = project.daily.deploys.iter().find(|entry| entry.revision > to);
        // The newest intact recovery point from before that deploy would undo its effect on the
        // data.
        if let Some(undone) = first_undone
            && !project.data.is_empty()
        {
            let info = self.session_without_values(name).await?;
            let points = info.map(|info| info.session.points).unwrap_or_default();
            let usable = points.iter().filter(|point| point.unix_ms <= undone.unix_ms && !point.is_damaged);
            notes.push(match usable.max_by_key(|point| point.unix_ms) {
                Some(point) => format!(
                    "its data stays; `longshore point restore {}` brings back that from before deploy {}",
                    point.id, undone.revision
                ),
                None => {
                    format!("its data stays; no recovery point is from before deploy {}", undone.revision)
                }
            });
        }

        let automation = &project.daily.automation;
        // The project follows a repository, or updates images on a schedule.
        if automation.git.is_some() || !automation.tags.is_empty() {
            notes.push(format!("automatic deploys wait for `longshore resume {name}`"));
        }
        Ok(notes)
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::operations::BuildContext;

    use super::*;

    const HOME: NodeId = NodeId(1);

    fn folder(files: u8, own_path: Option<&str>) -> FolderSource {
        FolderSource {
            path: "site".to_owned(),
            archive: Some(BuildContext { digest: [files; 32], bytes: 1, holder: HOME }),
            is_versioned: own_path.is_none(),
            in_place: own_path.map(|path| (HOME, path.to_owned())),
            ..FolderSource::default()
        }
    }

    #[test]
    fn rollback_brings_earlier_files_to_a_copy_but_not_to_data_or_a_folder_of_the_user() {
        let rolled_back = |earlier, today| source_for_rollback(&earlier, &today, Some(HOME));
        assert_eq!(rolled_back(folder(1, None), folder(2, None)), folder(1, None));
        assert_eq!(rolled_back(folder(1, Some("/srv/site")), folder(2, None)), folder(1, None));

        let in_place = folder(2, Some("/srv/site"));
        assert_eq!(rolled_back(folder(1, None), in_place.clone()), in_place);
        let data = FolderSource { is_data: true, ..folder(2, None) };
        assert_eq!(rolled_back(folder(1, None), data.clone()), data);
    }
}
