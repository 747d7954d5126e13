//! Turns the request of a deploy into the [`Deployment`] that goes into the log, step by step.
//!
//! The first check that fails decides which error the user sees, and later steps build on what
//! earlier ones have added. So the order of the steps, and of the calls in them, matters.

use std::collections::BTreeSet;

use longshore_api::types::{
    ApiError, DeployAttempt, DeployOrder, DeployRequest, DeployView, FolderPlan, GitCheckout,
    ProjectFailover, ServiceChangeView,
};
use longshore_core::{FormatLevel, NodeId};
use longshore_model::operations::{PolicyResult, SessionId};
use longshore_model::projects::{
    self as model, Cause, Deployment, Neighbour, Patience, Project, ProjectInfo, Provenance, set_versions,
};
use longshore_model::sessions::SessionInfo;

use super::data_plan::share_sources;
use super::deploy_checks::{check_pinned, check_unique};
use super::deploy_limits::Deployer;
use super::fresh_volumes::FreshVolume;
use super::related::RelatedProjects;
use super::{
    changes, compose, conflict, images, invalid, is_ready, isolation, jobs_and_hooks, networks,
    project_error, shared_networks, web,
};
use crate::core::credentials::keep_sealed;
use crate::fleet::membership::formats::until_agreed;
use crate::service::ingress::mark_borrowed;
use crate::service::points::declared::Declared;
use crate::service::{NodeApi, group_error};

/// A SHA-256 hash in hexadecimal digits, and a `+` for uncommitted changes.
const COMMIT_BYTES_MAX: usize = 65;
const REPOSITORY_BYTES_MAX: usize = 4_096;

/// A deploy that has passed the checks.
pub(super) struct PreparedDeploy {
    pub(super) deployment: Deployment,
    pub(super) policy: PolicyResult,
    pub(super) reply: DeployAttempt,
    /// False after a dry run, if the deploy stops at its notes about data, and if a recovery point
    /// must come first.
    pub(super) goes_on_record: bool,
}

/// A deploy while it is checked and completed.
struct DeployDraft<'a> {
    api: &'a NodeApi,
    name: &'a SessionId,
    order: &'a DeployOrder,
    request: &'a DeployRequest,
    deployer: &'a Deployer,

    /// This project, and the others that matter to the services so far.
    related: RelatedProjects,
    /// The project with its containers before this deploy. `None`: this is its first deploy.
    info: Option<&'a ProjectInfo>,
    /// The project's record in `info`.
    known: Option<&'a Project>,
    /// The networks and hosts of the other projects in `related`.
    neighbours: Vec<Neighbour>,

    /// The requested services in the order of the request, until `merge` moves them into
    /// `deployment`.
    services: Vec<model::Service>,
    deployment: Deployment,
    policy: PolicyResult,
    /// The services whose images need a digest under the policy.
    must_pin: BTreeSet<String>,
    /// A service with data gets a newer image, so a recovery point begins instead of the deploy.
    needs_point: bool,

    notes: Vec<String>,
    folders: Vec<FolderPlan>,
    /// Notes about the folders and their host. The user sees them after `notes`.
    folder_notes: Vec<String>,
    /// What becomes of the project's services that the request does not name.
    omitted: Vec<ServiceChangeView>,
}

/// What a deploy means for the project's data and its backups.
struct DataFindings {
    session: SessionInfo,
    /// What the backup settings in the compose file would change.
    settings: Declared,
    fresh_volumes: Vec<FreshVolume>,
    /// What the project would lack after a failover or a restore.
    recovery_notes: Vec<String>,
    /// The data that the deploy leaves behind or returns to. A client can ask to stop at these.
    data_notes: Vec<String>,
}

impl NodeApi {
    /// Checks and completes a deploy. If it is to go on record (into the log), this also claims its
    /// domain names and built images, and applies its backup settings.
    pub(super) async fn prepare_deploy(
        &self,
        name: &SessionId,
        order: &DeployOrder,
        deployer: &Deployer,
    ) -> Result<PreparedDeploy, ApiError> {
        self.linearize().await?;
        // Read the revision before the secrets' values, so that a secret which changes meanwhile
        // counts as new.
        let secrets_revision = self.core.group.with_state(|state| state.secrets.revision());
        let info = self.project_to_replace(name).await?;
        let mut draft = DeployDraft::new(self, name, order, deployer, info.as_ref(), secrets_revision);

        // The policy must allow an image before a registry is asked for its digest. And that lookup
        // needs the engine of a host, so the project is placed first.
        Box::pin(draft.authorize()).await?;
        let likely_host = Box::pin(draft.place()).await?;
        Box::pin(draft.pin_images(likely_host)).await?;

        // From here on the steps see all services, also those that the request leaves alone.
        draft.merge()?;
        Box::pin(draft.read_related()).await?;
        draft.connect()?;
        Box::pin(draft.validate()).await?;
        let data = Box::pin(draft.check_data(likely_host)).await?;

        // Nothing is changed before this line.
        let stops_for_user = order.stops_at_data_notes && !data.data_notes.is_empty();
        let may_change = !order.request.dry_run && !stops_for_user;
        let goes_on_record = may_change && !draft.needs_point;
        let is_dry = !goes_on_record;
        let name_notes =
            Box::pin(self.claim_names(name, &draft.deployment.services, draft.related.all(), is_dry)).await?;
        if goes_on_record {
            Box::pin(draft.prepare_records(&data)).await?;
        }

        let mut reply = draft.describe(name_notes, data);
        // A recovery point begins instead of the deploy, and the reply tells the client about it.
        if may_change
            && draft.needs_point
            && let Some(info) = draft.info
        {
            match self.begin_point_before_update(info).await {
                Ok(data_job) => reply.point_job = data_job,
                Err(error) => reply.point_error = Some(error.message),
            }
        }
        Ok(PreparedDeploy { deployment: draft.deployment, policy: draft.policy, reply, goes_on_record })
    }
}

impl<'a> DeployDraft<'a> {
    fn new(
        api: &'a NodeApi,
        name: &'a SessionId,
        order: &'a DeployOrder,
        deployer: &'a Deployer,
        info: Option<&'a ProjectInfo>,
        secrets_revision: u64,
    ) -> Self {
        let known = info.map(|info| &*info.project);
        let deployment = Deployment {
            // The log refuses the deploy if the project has another revision by then. 0: it is new.
            after: known.map_or(0, |project| project.revision),
            origin: order.request.origin.clone(),
            secrets_revision,
            // Every new deploy uses the formats and the rules that release 0.15.0 has introduced.
            is_of_0_15: true.into(),
            ..Deployment::default()
        };
        Self {
            api,
            name,
            order,
            request: &order.request,
            deployer,
            related: RelatedProjects::of(name, info),
            info,
            known,
            neighbours: Vec::new(),
            services: Vec::new(),
            deployment,
            policy: PolicyResult::default(),
            must_pin: BTreeSet::new(),
            needs_point: false,
            notes: Vec::new(),
            folders: Vec::new(),
            folder_notes: Vec::new(),
            omitted: Vec::new(),
        }
    }

    /// Reads the services, and checks that the client's rights and the policy allow them.
    async fn authorize(&mut self) -> Result<(), ApiError> {
        let provenance = self.provenance()?;
        self.refuse_other_origin(&provenance)?;

        self.read_services().await?;
        Box::pin(self.read_related()).await?;
        Box::pin(self.apply_limits()).await?;
        self.complete_routes().await?;
        let authorization = self.api.authorize_services(self.name, &self.services).await?;
        self.policy = authorization.policy;
        self.must_pin = authorization.must_pin;

        // Nodes of earlier releases could not read `provenance` or `patience`. For the latter,
        // `failover_patience` checks the release.
        if self.api.core.formats.agreed() >= FormatLevel::V0_18 {
            *self.deployment.provenance = Some(provenance);
        }
        let patience = self.failover_patience().await?;
        *self.deployment.patience = patience;
        Ok(())
    }

    /// Who deploys, and from which commit. The project's history shows it.
    fn provenance(&self) -> Result<Provenance, ApiError> {
        let GitCheckout { repository, commit } = self.request.git.clone().unwrap_or_default();
        // A trailing `+` marks uncommitted changes. An empty text, for no commit, passes too.
        let is_hex = commit.trim_end_matches('+').bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_commit = is_hex && commit.len() <= COMMIT_BYTES_MAX;
        if !is_commit || repository.as_ref().is_some_and(|url| url.len() > REPOSITORY_BYTES_MAX) {
            return Err(invalid("`git` needs the hash of a commit, and a repository of at most 4 KiB"));
        }

        // Only the fleet's own client, which follows a repository, has `api.commit`.
        let cause = match &self.api.commit {
            Some(followed) => Cause::Git { stamp: followed.stamp },
            None => Cause::File,
        };
        let commit = if commit.is_empty() { None } else { Some(commit) };
        Ok(Provenance { cause, by: Some(self.api.principal()), repository, commit })
    }

    /// Keeps an unrelated compose file with the same project name from replacing a running project.
    fn refuse_other_origin(&self, provenance: &Provenance) -> Result<(), ApiError> {
        let Some(known) = self.known else { return Ok(()) };
        let is_same_repository =
            provenance.repository.is_some() && known.daily.repository == provenance.repository;
        let is_same_origin = known.origin == self.request.origin || is_same_repository;
        // For the commits of a followed repository, `follow_source` has checked the origin.
        let is_automatic = self.api.commit.is_some();
        let may_replace = self.request.take_over || is_automatic;
        if is_same_origin || may_replace || known.services.is_empty() {
            return Ok(());
        }

        let message = format!(
            "the project {} was deployed from {}, and this is {}",
            self.name, known.origin, self.request.origin
        );
        Err(conflict(
            message,
            "give this one another name with --project, or replace that one with --take-over",
        ))
    }

    /// Reads the services of the request, and writes their owner, limits and walls into them.
    async fn read_services(&mut self) -> Result<(), ApiError> {
        let Self { api, name, request, deployer, known, .. } = *self;
        self.services = Box::pin(api.read_services(name, request, known)).await?;
        api.mark_services(deployer, &mut self.services, known);
        if api.core.formats.agreed() >= FormatLevel::V0_17 {
            isolation::set_allowed_projects(&mut self.services, request, known)?;
        }
        Ok(())
    }

    /// Reads the other projects that matter to the services, as far as steps have completed these.
    async fn read_related(&mut self) -> Result<(), ApiError> {
        let is_merged = self.services.is_empty();
        let services = if is_merged { &self.deployment.services } else { &self.services };
        self.related.cover(self.api, services).await?;
        self.neighbours = shared_networks::other_projects(self.name, self.related.all());
        Ok(())
    }

    /// Applies the client's limits to the services. A *confined* client lacks the permission
    /// `host`, so its services must not reach a host or what others own.
    async fn apply_limits(&mut self) -> Result<(), ApiError> {
        let Self { api, name, request, deployer, known, .. } = *self;
        let all = self.related.all();
        let services = &mut self.services;
        isolation::refuse_taken_names(name, services, all)?;
        Box::pin(api.refuse_foreign_volumes(services, request, known)).await?;

        if let Some(project) = known {
            // Unchanged secrets keep their encrypted bytes, or their containers would be replaced.
            api.core.group.with_state(|state| keep_sealed(state, services, project));
            if deployer.is_confined() {
                // Refuse the deploy if a present service of the project can reach the host.
                api.permit_takeover(project).await?;
            }
        }
        if deployer.is_confined() {
            api.confine_services(name, services, all).await?;
        }
        Ok(())
    }

    /// Gives the routes their options, and marks those for a path that another project delegates.
    async fn complete_routes(&mut self) -> Result<(), ApiError> {
        web::add_route_options(&mut self.services, &self.order.routes)?;
        mark_borrowed(self.name.as_str(), &mut self.services, self.related.all());

        let has_options =
            self.services.iter().flat_map(|service| &service.web.routes).any(|route| route.has_options());
        if has_options {
            until_agreed(&self.api.core, FormatLevel::V0_28).await.map_err(group_error)?;
        }
        Ok(())
    }

    /// How long the project waits for a silent host before its containers move. `None`: the request
    /// wants the default, and some nodes do not know the setting.
    async fn failover_patience(&self) -> Result<Option<Patience>, ApiError> {
        let core = &self.api.core;
        let patience = match self.request.failover {
            ProjectFailover::Auto if core.formats.agreed() < FormatLevel::V0_16 => return Ok(None),
            ProjectFailover::Auto => Patience::Usual,
            ProjectFailover::AfterMs(ms) => Patience::For(ms),
            ProjectFailover::Manual => Patience::Endless,
        };
        until_agreed(core, FormatLevel::V0_16).await.map_err(group_error)?;
        Ok(Some(patience))
    }

    /// Chooses the project's host if the request or existing data decides it, and checks that host.
    /// Otherwise the planner chooses one later. Returns the most likely host.
    async fn place(&mut self) -> Result<NodeId, ApiError> {
        let api = self.api;
        let deployment = &mut self.deployment;
        let services = &mut self.services;
        let mut plan = api.plan_data(self.name, self.request, self.known, services).await?;

        // The strongest reason comes first: data and `--on`, then projects on a shared network,
        // then the user's own folders.
        let mut likely_host = api.place_project(deployment, &plan, services).await?;
        if let Some(host) =
            api.join_neighbours(deployment, self.request, services, self.known, &self.neighbours)?
        {
            likely_host = host;
        }
        let me = api.core.me;
        // Nothing has chosen a host, no data was found on one, and the client may use any node.
        let may_run_anywhere =
            deployment.home.is_none() && deployment.found.is_empty() && self.deployer.labels.is_empty();
        let is_ready_here = is_ready(&api.work.projects.hosts(), me);
        // The plan prefers this host if the client runs on it, and the project could use the
        // client's folders in place.
        if may_run_anywhere && is_ready_here && plan.prefers_this_host() {
            deployment.home = Some(me);
            likely_host = me;
        }

        // The host's answer can add folders, or show containers of Docker Compose that the deploy
        // would replace. The client needs rights for both.
        api.check_host(&mut plan, deployment, services).await?;
        api.permit_host_of(self.name, self.deployer, deployment, services).await?;

        self.folders = plan.folders;
        self.folder_notes = plan.notes;
        Ok(likely_host)
    }

    /// Replaces the tags of images by digests, and makes the checks that need the digests.
    async fn pin_images(&mut self, likely_host: NodeId) -> Result<(), ApiError> {
        let Self { api, name, request, deployer, known, .. } = *self;
        let is_automatic = api.commit.is_some();
        if is_automatic {
            // Nobody watches the deploy of a followed commit, so unchanged tags keep the digests of
            // the last deploy.
            images::keep_digests(&mut self.services, request, known);
        }
        let mut notes = api.pin_images(&mut self.services, request, known, likely_host).await?;
        Box::pin(api.permit_images_of(name, request, deployer, &self.services)).await?;

        notes.extend(self.handle_moved_tags().await);
        notes.extend(jobs_and_hooks::schedule_notes(&self.services, known));
        notes.extend(api.docker_hub_note(name.as_str(), &self.services, self.related.all()));
        notes.extend(api.compose_notes(request, &self.services, likely_host).await);

        // A `pre_start` hook may have an image of its own, which the policy has not seen yet.
        check_pinned(&self.services, &self.must_pin)?;
        let hooks = Vec::from_iter(self.services.iter().flat_map(jobs_and_hooks::hooks_as_services));
        let hook_authorization = api.authorize_services(name, &hooks).await?;
        check_pinned(&hooks, &hook_authorization.must_pin)?;

        // A deploy by hand pauses the automatic deploys from the repository.
        let follows_repository = known.is_some_and(|project| project.daily.automation.git.is_some());
        if follows_repository && !is_automatic {
            notes.insert(format!(
                "{name} follows a repository; after this deploy, that waits for `longshore resume {name}`"
            ));
        }
        self.notes.extend(notes);

        // An image that no registry has exists only on the host that has looked it up.
        let is_unplaced = known.is_none_or(|project| project.home.is_none());
        if is_unplaced && self.services.iter().any(|service| service.setup().needs_local_image()) {
            self.deployment.home.get_or_insert(likely_host);
        }
        Ok(())
    }

    /// Sets `needs_point` if a recovery point must come first, because a service with data gets a
    /// newer image of its tag. Returns a note about that service. `None`: there is no such service,
    /// or the client has not asked for a point first.
    async fn handle_moved_tags(&mut self) -> Option<String> {
        let info = self.info?;
        // This comes first: a digest that differs only on other platforms needs no point.
        Box::pin(self.api.keep_equal_images(&mut self.services, info)).await;
        let service = self.api.service_that_needs_point(&self.services, info)?;
        if !self.order.point_first {
            return None;
        }

        self.needs_point = self.api.can_take_a_point(info).await;
        let consequence = if self.needs_point {
            "so a recovery point comes first"
        } else {
            "and no recovery point is possible"
        };
        Some(format!("{service} gets a newer image, {consequence}"))
    }

    /// Adds the deployed services that the request omits, unless `--prune` removes them. Sorts all
    /// services by their dependencies.
    fn merge(&mut self) -> Result<(), ApiError> {
        let mut services = std::mem::take(&mut self.services);
        let requested_count = services.len();
        self.omitted = compose::keep_omitted(&mut services, self.request, self.known);

        // `keep_omitted` has appended the omitted services that stay.
        let (requested, kept) = services.split_at_mut(requested_count);
        // A kept service gets the new files of the folders that it shares with a requested one.
        share_sources(requested, kept);
        // A CPU architecture that an earlier deploy has derived from a pushed image would pass for
        // the user's constraint. Services that stay on the project's host lose that architecture
        // here, and `connect` derives it anew.
        self.api.release_platforms(kept);

        self.deployment.services = changes::in_dependency_order(services).map_err(invalid)?;
        Ok(())
    }

    /// Makes sure that the services find each other, and the projects that share their networks.
    fn connect(&mut self) -> Result<(), ApiError> {
        let services = &mut self.deployment.services;

        // This decides which services spread over several hosts. The checks of names need that.
        self.notes.extend(networks::keep_together(services, &self.neighbours));
        // A network whose settings change is created anew, which stops its containers.
        self.notes.extend(networks::check_changed_settings(services, self.info, &self.neighbours)?);
        // Decide for which services the old containers stop before the new ones start.
        networks::choose_update_orders(services, self.info, &self.neighbours);

        let has_several_hosts = self.api.work.projects.hosts().states.len() > 1;
        if has_several_hosts {
            networks::check_names_resolve(services)?;
        }
        changes::choose_name_servers(services);
        // Keep a service whose pushed image has one CPU architecture on hosts with that one.
        self.api.require_platforms(services);
        Ok(())
    }

    /// Checks the complete services against each other, and against the other projects.
    async fn validate(&mut self) -> Result<(), ApiError> {
        let Self { api, name, request, known, .. } = *self;
        let all = self.related.all();
        // A version is a hash of the container's settings, so no later step may change those.
        set_versions(&mut self.deployment.services);

        self.deployment.check(name).map_err(|error| project_error(name, error))?;
        check_unique(name, &self.deployment.services, all)?;
        web::check_services(name.as_str(), &self.deployment.services, request.failover, all)?;
        let cache_notes = Box::pin(api.check_caches(name, request, &self.deployment, known)).await?;
        self.notes.extend(cache_notes);

        // The checks have seen the replicas of the file. An autoscaled service keeps those it has.
        model::keep_replicas(known, &mut self.deployment.services);
        Ok(())
    }

    /// Finds out which data the services start with, and whether backups can bring them back.
    async fn check_data(&mut self, likely_host: NodeId) -> Result<DataFindings, ApiError> {
        let Self { api, name, order, request, info, known, .. } = *self;
        let file_settings = order.settings.as_ref();
        // The values of the session's keys are read only if the file declares some.
        let with_values = file_settings.is_some_and(|settings| !settings.state.is_empty());
        let session = api.session_or_blank(name, with_values).await?;

        let recovery_notes =
            Box::pin(api.check_recoverability(&session.session, request, &mut self.deployment, info)).await?;
        let mut settings = Box::pin(api.plan_settings(file_settings, &session)).await?;
        if let Some(file) = file_settings.filter(|file| file.mirror) {
            let was_exclusive = self.known.is_some_and(Project::is_exclusive);
            let is_exclusive = self.request.failover == ProjectFailover::Manual;
            settings
                .notes
                .extend(super::mirror_checks::note_on_services_without_data(was_exclusive, is_exclusive));
            let checked = api.check_mirror(file, &session, &self.deployment, info, likely_host);
            settings.notes.splice(..0, Box::pin(checked).await?);
        }
        let services = &self.deployment.services;
        if services.iter().any(|service| !service.container.named_volumes().is_empty()) {
            let is_mirrored =
                file_settings.map_or(session.session.mirror_setting().is_some(), |file| file.mirror);
            settings.notes.extend(api.note_on_mirrors_of_neighbours(
                name,
                services,
                likely_host,
                is_mirrored,
            ));
        }
        let fresh_volumes =
            Box::pin(api.fresh_volumes_of_deploy(name, known, &self.deployment, &request.folders)).await?;

        let mut data_notes = api.data_notes(known, &self.deployment, &fresh_volumes);
        data_notes.extend(settings.data_note.clone());
        if file_settings.is_some_and(|file| file.mirror) {
            data_notes.extend(super::mirror_checks::note_on_shared_data(&self.deployment, &session.session));
        }
        Ok(DataFindings { session, settings, fresh_volumes, recovery_notes, data_notes })
    }

    /// Records what must hold before the first new container starts: who owns the built images,
    /// that the last backups of volumes which start without their data do not expire, and the
    /// backup settings.
    async fn prepare_records(&self, data: &DataFindings) -> Result<(), ApiError> {
        Box::pin(self.api.claim_images_of(self.name, &self.deployment.services, self.known)).await?;
        self.api.pin_last_points(self.name, &data.fresh_volumes).await?;
        Box::pin(self.api.apply_settings(&data.settings, &data.session)).await
    }

    /// Builds the reply: what changes for each service, and all notes in the order of display.
    fn describe(&mut self, name_notes: Vec<String>, data: DataFindings) -> DeployAttempt {
        let services = &self.deployment.services;

        let mut notes = std::mem::take(&mut self.notes);
        notes.extend(name_notes);
        notes.extend(data.settings.notes);
        if self.api.core.formats.agreed() >= FormatLevel::V0_17 {
            // Warn of services from before release 0.17.0 that are reachable from outside their
            // networks.
            for open in isolation::still_open(self.name, services, self.related.all()) {
                notes.push(format!("{}; {}", open.what, open.remedy));
            }
        }
        notes.extend(data.recovery_notes);
        notes.append(&mut self.folder_notes);
        notes.extend(data.data_notes.iter().cloned());

        let mut changes = changes::changes_of(services, self.info);
        changes.append(&mut self.omitted);

        let view = DeployView {
            project: self.name.to_string(),
            // This is the revision before the deploy. The caller puts in the new one once the
            // deploy is on record.
            revision: self.deployment.after,
            changes,
            notes,
            folders: std::mem::take(&mut self.folders),
        };
        DeployAttempt::new(view, data.data_notes)
    }
}
