//! Checks a deploy against the fleet, and puts it on record.

use std::collections::BTreeSet;

use longshore_api::service::EngineService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::Permission;
use longshore_model::messages::api::about_service;
use longshore_model::operations::{OperationKind, PolicyResult, RunSpec, SessionId, SubmitError, Upkeep};
use longshore_model::projects::Patience;
use longshore_model::projects::{self as model, *};

use super::builds::{builds_of, is_built_name};
use super::data_plan::{DataPlan, share_sources};
use super::deploy_limits::Deployer;
use super::isolation;
use super::{changes, compose, conflict, invalid, networks, project_error, shared_networks};
use crate::core::credentials::keep_sealed;
use crate::fleet::membership::formats::until_agreed;
use crate::service::ingress::mark_borrowed;
use crate::service::keys::router_error;
use crate::service::{NodeApi, group_error};

/// How often a deploy is prepared again because another one, or a new policy, came first.
const TRIES: usize = 4;

/// A deploy that has passed the checks.
struct Prepared {
    deployment: Deployment,
    policy: PolicyResult,
    reply: DeployAttempt,
    /// False after a dry run, and if the deploy stops at its notes about data.
    goes_on_record: bool,
}

/// Refuses a port or the name of a container that two services want.
pub(super) fn check_unique(
    name: &SessionId,
    services: &[model::Service],
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let others = all.iter().map(|info| &*info.project).filter(|project| project.name != *name);
    let others =
        others.flat_map(|project| project.services.iter().map(move |service| (&project.name, service)));
    for (project, other) in others.chain(services.iter().map(|service| (name, service))) {
        for service in services.iter().filter(|service| !std::ptr::eq(*service, other)) {
            let owner = format!("service {} of the project {project}", other.name);
            if let Some(it) =
                service.published.iter().find(|it| other.published.iter().any(|port| port.collides_with(it)))
            {
                let message =
                    about_service(&service.name, format!("port {} is published by {owner}", it.port));
                let hint = format!(
                    "every host serves a published port, so choose another one; or, for HTTP, replace `ports` of {} \
                     by `x-longshore: {{domain: {name}.example.com, port: {}}}`, since domains share the ports 80 and 443",
                    service.name, it.target
                );
                return Err(conflict(message, hint));
            }
            if service.container_name == other.container_name {
                let message = about_service(
                    &service.name,
                    format!("{owner} has the container name {}", other.container_name),
                );
                return Err(conflict(message, "give it another `container_name`"));
            }
        }
    }
    Ok(())
}

/// `must_pin`: the services whose tags the policy wants pinned.
pub(super) fn check_pinned(services: &[model::Service], must_pin: &BTreeSet<String>) -> Result<(), ApiError> {
    let Some(it) =
        services.iter().find(|it| must_pin.contains(&it.name) && it.container.image.digest().is_none())
    else {
        return Ok(());
    };
    let why = if it.container.is_one_off() {
        "so write it in `pre_start`"
    } else {
        "and its registry does not tell it"
    };
    Err(ApiError::new(
        ErrorCode::Denied,
        format!("the policy wants the digest of {}, {why}", it.container.image),
    ))
}

impl NodeApi {
    /// Checks the rights of the client, and that the fleet knows all that the request uses.
    async fn admit_deploy(
        &self,
        name: &str,
        request: &mut DeployRequest,
    ) -> Result<(SessionId, Deployer), ApiError> {
        let name: SessionId = name.parse().map_err(invalid)?;
        self.permit_in(Permission::Run, &name).await?;
        let deployer = self.deployer(&name)?;
        self.commit.iter().try_for_each(|commit| commit.complete(&name, request))?;
        let absolute =
            request.folders.iter().find(|it| super::data_plan::is_absolute(it)).map(|it| it.local.clone());
        if deployer.limits.is_some() {
            if let Some(path) = absolute {
                let message = format!("`backup: true` for {path:?} needs the permission host");
                return Err(ApiError::new(ErrorCode::Denied, message).hint("use a named volume"));
            }
            // It could name any folder of the host.
            request.checkout = None;
        } else if request.services.iter().any(|service| builds_of(service).next().is_some()) {
            self.permit_in(Permission::Build, &name).await?;
        }
        if request.services.len() > SERVICES_MAX {
            return Err(invalid("a project has 1 to 100 services"));
        }
        // A node of an earlier release would delete the anonymous volumes of a replaced container.
        until_agreed(&self.core, FormatLevel::V0_15).await.map_err(group_error)?;
        let has_walls = until_agreed(&self.core, FormatLevel::V0_17).await;
        if deployer.limits.is_some() || request.services.iter().any(|it| it.allow.is_some()) {
            has_walls.map_err(group_error)?;
        }
        if request.services.iter().any(|it| it.routine != ServiceRoutine::default()) {
            self.until_daily_is_known().await?;
        }
        if request.services.iter().any(|it| it.web != ServiceWeb::default()) {
            self.until_ingress_is_known().await?;
        }
        if absolute.is_some() || request.services.iter().any(|it| it.point.is_some()) {
            self.until_targets_are_known().await?;
        }
        Ok((name, deployer))
    }

    /// What a deploy would put on record.
    pub(in crate::service) async fn dry_deployment(
        &self,
        name: &str,
        request: DeployRequest,
    ) -> Result<(SessionId, Deployment), ApiError> {
        let mut request = DeployRequest { dry_run: true, ..request };
        let (name, deployer) = self.admit_deploy(name, &mut request).await?;
        let prepared = Box::pin(self.prepare_deploy(&name, &DeployOrder::new(request), &deployer)).await?;
        Ok((name, prepared.deployment))
    }

    pub(super) async fn begin_deploy(
        &self,
        name: &str,
        mut order: DeployOrder,
    ) -> Result<DeployAttempt, ApiError> {
        let (name, deployer) = self.admit_deploy(name, &mut order.request).await?;
        self.tend_project(&name).await;
        let mut tries = TRIES;
        loop {
            let Prepared { deployment, policy, mut reply, goes_on_record } =
                Box::pin(self.prepare_deploy(&name, &order, &deployer)).await?;
            if !goes_on_record {
                return Ok(reply);
            }
            tries -= 1;
            match self.change_project(&name, ProjectChange::Deploy(Box::new(deployment)), policy).await? {
                Ok(revision) => {
                    reply.deploy.revision = revision;
                    return Ok(reply);
                }
                Err(ProjectError::Outdated) if tries > 0 => {}
                Err(ProjectError::Refused(why))
                    if tries > 0 && matches!(*why, SubmitError::PolicyChanged { .. }) => {}
                Err(error) => return Err(project_error(&name, error)),
            }
        }
    }

    async fn prepare_deploy(
        &self,
        name: &SessionId,
        order: &DeployOrder,
        deployer: &Deployer,
    ) -> Result<Prepared, ApiError> {
        let request = &order.request;
        self.linearize().await?;
        // Read before the values, so that a secret which changes meanwhile counts as new.
        let secrets_revision = self.core.group.with_state(|state| state.secrets.revision());
        let all = self.router.projects().await.map_err(router_error)?;
        let info = all.iter().find(|info| info.project.name == *name);
        let known = info.map(|info| &*info.project);
        let from = self.provenance_of(request)?;
        let is_same = |it: &Project| {
            it.origin == request.origin || from.repository.is_some() && it.daily.repository == from.repository
        };
        let may_replace = request.take_over || self.commit.is_some();
        if let Some(other) = known.filter(|it| !is_same(it) && !it.services.is_empty() && !may_replace) {
            let message = format!(
                "the project {name} was deployed from {}, and this is {}",
                other.origin, request.origin
            );
            return Err(conflict(
                message,
                "give this one another name with --project, or replace that one with --take-over",
            ));
        }
        let mut services =
            Box::pin(self.permitted_services((name, request), deployer, (known, &all))).await?;
        self.complete_routes(name, &mut services, order, &all).await?;
        let (policy, must_pin) = self.authorize_services(name, &services).await?;
        let (after, origin) = (known.map_or(0, |it| it.revision), request.origin.clone());
        let is_of_0_15 = true.into();
        let mut deployment =
            Deployment { after, origin, secrets_revision, is_of_0_15, ..Deployment::default() };
        *deployment.provenance = (self.core.formats.agreed() >= FormatLevel::V0_18).then_some(from);
        *deployment.patience = self.patience_of(request).await?;
        let mut data = self.plan_data((name, request), known, &mut services).await?;
        let node = self.place_project(&mut deployment, (request, &data), &services, known).await?;
        let others = shared_networks::others(name, &all);
        let chosen = (&mut deployment, request.on.is_some());
        let mut node = self.join_neighbours(chosen, (&services, known), &others)?.unwrap_or(node);
        let is_free = deployment.home.is_none() && deployment.found.is_empty() && deployer.labels.is_empty();
        let is_ready = self.work.projects.hosts().state(self.core.me) == HostState::Ready;
        if is_free && is_ready && data.prefers_this_host() {
            node = *deployment.home.insert(self.core.me);
        }
        self.check_host(&mut data, &mut deployment, &mut services).await?;
        self.permit_host_of(name, deployer, &deployment, &services).await?;
        if self.commit.is_some() {
            super::images::keep_digests(&mut services, request, known);
        }
        let mut notes = self.pin_images(&mut services, request, known, node).await?;
        Box::pin(self.permit_images_of(name, request, deployer, &services)).await?;
        let mut needs_point = false;
        if let Some(info) = info {
            Box::pin(self.keep_equal_images(&mut services, info)).await;
            if let Some(service) = self.renewed_with_data(&services, info).filter(|_| order.point_first) {
                needs_point = self.can_take_a_point(info).await;
                let then = if needs_point {
                    "so a recovery point comes first"
                } else {
                    "and no recovery point is possible"
                };
                notes.insert(format!("{service} gets a newer image, {then}"));
            }
        }
        notes.extend(super::jobs_and_hooks::schedule_notes(&services, known));
        notes.extend(self.hub_note(name.as_str(), &services, &all));
        notes.extend(self.compose_notes(request, &services, node).await);
        check_pinned(&services, &must_pin)?;
        let hooks: Vec<model::Service> =
            services.iter().flat_map(super::jobs_and_hooks::with_other_images).collect();
        check_pinned(&hooks, &self.authorize_services(name, &hooks).await?.1)?;
        if self.commit.is_none() && known.is_some_and(|it| it.daily.automation.git.is_some()) {
            notes.insert(format!(
                "{name} follows a repository; after this deploy, that waits for `longshore resume {name}`"
            ));
        }
        if known.is_none_or(|it| it.home.is_none())
            && services.iter().any(|it| it.setup().needs_local_image())
        {
            deployment.home.get_or_insert(node);
        }
        let asked = services.len();
        let left = compose::keep_others(&mut services, request, known);
        let (new, kept) = services.split_at_mut(asked);
        share_sources(new, kept);
        self.release_platforms(kept);
        deployment.services = changes::in_order(services).map_err(invalid)?;
        let notes = notes.into_iter().chain(networks::keep_together(&mut deployment.services, &others));
        let notes = notes.chain(networks::check_settings(&deployment.services, info, &others)?);
        networks::choose_orders(&mut deployment.services, info, &others);
        if self.work.projects.hosts().states.len() > 1 {
            networks::check_names(&deployment.services)?;
        }
        changes::choose_name_servers(&mut deployment.services);
        self.require_platforms(&mut deployment.services);
        set_versions(&mut deployment.services);
        deployment.check(name).map_err(|error| project_error(name, error))?;
        check_unique(name, &deployment.services, &all)?;
        super::web::check(
            name.as_str(),
            &deployment.services,
            request.failover == ProjectFailover::Manual,
            &all,
        )?;
        let notes = notes.chain(Box::pin(self.check_caches((name, request), &deployment, known)).await?);
        model::keep_replicas(known, &mut deployment.services);
        let settings = order.settings.as_ref();
        let session = self.session_or_blank(name, settings.is_some_and(|it| !it.state.is_empty())).await?;
        let of_comeback =
            Box::pin(self.check_comeback(&session.session, request, &mut deployment, info)).await?;
        let declared = Box::pin(self.plan_settings(settings, &session)).await?;
        let beginnings =
            Box::pin(self.beginnings_of_deploy(name, known, &deployment, &request.folders)).await?;
        let mut data_notes = self.data_notes(known, &deployment, &beginnings);
        data_notes.extend(declared.data_note.clone());

        // Nothing is changed before this line.
        let may_change = !request.dry_run && (data_notes.is_empty() || !order.stops_at_data_notes);
        let goes_on_record = may_change && !needs_point;
        let of_names = Box::pin(self.claim_names(name, &deployment.services, &all, !goes_on_record)).await?;
        if goes_on_record {
            Box::pin(self.claim_images_of(name, &deployment.services, known)).await?;
            self.pin_last_points(name, beginnings).await?;
            Box::pin(self.apply_settings(&declared, &session)).await?;
        }

        let mut notes = Vec::from_iter(notes.chain(of_names).chain(declared.notes));
        if self.core.formats.agreed() >= FormatLevel::V0_17 {
            let open = isolation::still_open(name, &deployment.services, &all);
            notes.extend(open.into_iter().map(|(what, remedy)| format!("{what}; {remedy}")));
        }
        notes.extend(of_comeback.into_iter().chain(data.notes).chain(data_notes.iter().cloned()));
        let new = deployment.services.iter().filter(|it| !it.setup().compose.is_left_alone);
        let changes = changes::changes_of(new, info).into_iter().chain(left).collect();
        let view =
            DeployView { project: name.to_string(), revision: after, changes, notes, folders: data.folders };
        let mut reply = DeployAttempt::new(view, data_notes);
        if let Some(info) = info.filter(|_| may_change && needs_point) {
            match self.begin_point_before_update(info).await {
                Ok(job) => reply.point_job = job,
                Err(error) => reply.point_error = Some(error.message),
            }
        }
        Ok(Prepared { deployment, policy, reply, goes_on_record })
    }

    /// Adds what the routes of a request cannot say themselves.
    async fn complete_routes(
        &self,
        name: &SessionId,
        services: &mut [model::Service],
        order: &DeployOrder,
        all: &[ProjectInfo],
    ) -> Result<(), ApiError> {
        super::web::add_options(services, &order.routes)?;
        mark_borrowed(name.as_str(), services, all);
        if services.iter().flat_map(|service| &service.web.routes).any(|route| route.has_options()) {
            until_agreed(&self.core, FormatLevel::V0_28).await.map_err(group_error)?;
        }
        Ok(())
    }

    fn provenance_of(&self, request: &DeployRequest) -> Result<Provenance, ApiError> {
        let GitCheckout { repository, commit } = request.git.clone().unwrap_or_default();
        let is_commit =
            commit.len() <= 65 && commit.trim_end_matches('+').bytes().all(|it| it.is_ascii_hexdigit());
        if !is_commit || repository.as_ref().is_some_and(|it| it.len() > 4_096) {
            return Err(invalid("`git` needs the hash of a commit, and a repository of at most 4 KiB"));
        }
        let cause = self.commit.as_ref().map_or(Cause::File, |it| Cause::Git { stamp: it.stamp });
        Ok(Provenance {
            cause,
            by: Some(self.principal()),
            repository,
            commit: Some(commit).filter(|it| !it.is_empty()),
        })
    }

    /// The services of a request, with their walls and the limits of the client.
    async fn permitted_services(
        &self,
        (name, request): (&SessionId, &DeployRequest),
        deployer: &Deployer,
        (known, all): (Option<&Project>, &[ProjectInfo]),
    ) -> Result<Vec<model::Service>, ApiError> {
        let mut services = self.read_services(name, request, known).await?;
        self.mark_services(deployer, &mut services, known);
        if self.core.formats.agreed() >= FormatLevel::V0_17 {
            isolation::set(&mut services, request, known)?;
        }
        isolation::check_names(name, &services, all)?;
        Box::pin(self.check_new_volumes(&services, request, known)).await?;
        if let Some(project) = known {
            self.core.group.with_state(|state| keep_sealed(state, &mut services, project));
            if deployer.limits.is_some() {
                self.permit_takeover(project).await?;
            }
        }
        if deployer.limits.is_some() {
            self.confine_services(name, &services, all).await?;
        }
        Ok(services)
    }

    /// `None`: the fleet has nodes that do not know the setting, and the request needs none.
    async fn patience_of(&self, request: &DeployRequest) -> Result<Option<Patience>, ApiError> {
        let patience = match request.failover {
            ProjectFailover::Auto if self.core.formats.agreed() < FormatLevel::V0_16 => return Ok(None),
            ProjectFailover::Auto => Patience::Usual,
            ProjectFailover::AfterMs(ms) => Patience::For(ms),
            ProjectFailover::Manual => Patience::Endless,
        };
        until_agreed(&self.core, FormatLevel::V0_16).await.map_err(group_error)?;
        Ok(Some(patience))
    }

    /// Returns the services whose tags the policy wants pinned, too.
    pub(in crate::service) async fn authorize_services(
        &self,
        name: &SessionId,
        services: &[model::Service],
    ) -> Result<(PolicyResult, BTreeSet<String>), ApiError> {
        let may_build = self.core.policy().is_ok_and(|policy| policy.sessions().may_build(name.as_str()));
        let (mut result, mut must_pin) = (PolicyResult::default(), BTreeSet::new());
        // The image of a cache never runs. But the client's limits come with the decision on an
        // image.
        let has_only_caches = services.iter().all(|it| it.cache.is_some());
        for service in services.iter().filter(|it| it.cache.is_none() || has_only_caches) {
            for mut build in service.setup().builds().cloned().collect::<Vec<_>>() {
                build.tags.retain(|tag| !(may_build && is_built_name(tag, name, services)));
                self.authorize(&OperationKind::Build(Box::new(build)), name).await?;
            }
            let run =
                RunSpec { container: service.container.clone(), name: None, copies: 1, upkeep: Upkeep::Keep };
            result = self.authorize(&OperationKind::Run(Box::new(run)), name).await?;
            if !std::mem::take(&mut result.pins).is_empty()
                && service.setup().build.is_none()
                && !has_only_caches
            {
                must_pin.insert(service.name.clone());
            }
        }
        Ok((result, must_pin))
    }

    /// Decides what the request says about the project's host and its data. Returns a node that can
    /// look up images for it.
    async fn place_project(
        &self,
        deployment: &mut Deployment,
        (request, data): (&DeployRequest, &DataPlan<'_>),
        services: &[model::Service],
        known: Option<&Project>,
    ) -> Result<NodeId, ApiError> {
        let (hosts, me) = (self.work.projects.hosts(), self.core.me);
        let is_ready = |node: &NodeId| hosts.state(*node) == HostState::Ready;
        deployment.home = request.on.as_deref().map(|node| self.resolve(node)).transpose()?;
        if let Some(node) = deployment.home.filter(|node| !is_ready(node)) {
            return Err(conflict(format!("{} takes no new work", self.node_name(node)), "longshore node ls"));
        }
        let pins: BTreeSet<Pin> = services.iter().flat_map(model::Service::pins).collect();
        if let Some(project) = known {
            self.refuse_scattered_data(project, &pins, request, &hosts)?;
        }
        let placed = known.iter().flat_map(|it| &it.data).find(|(pin, _)| pins.contains(pin));
        match placed.map(|(pin, node)| (pin, *node, hosts.state(*node))) {
            Some((_, _, HostState::Lost | HostState::Silent)) if request.move_without_data => {
                deployment.abandons_data = true
            }
            Some((pin, node, _))
                if request.move_without_data || deployment.home.is_some_and(|home| home != node) =>
            {
                let has_volumes = |it: &model::Service| !it.container.named_volumes().is_empty();
                let hint = match known {
                    Some(Project { name, services, .. }) if services.iter().any(has_volumes) => {
                        let to = request.on.as_deref().unwrap_or("NODE");
                        format!("move it with `longshore project move {name} --to {to}`")
                    }
                    _ => {
                        "copy its data yourself, and run `longshore down PROJECT --forget-data` first".into()
                    }
                } + "; --move-without-data is for a host that is away";
                return Err(conflict(
                    format!("the project cannot leave {}: {pin} is there", self.node_name(node)),
                    hint,
                ));
            }
            // After a move, Compose may run on another host than the one with the fleet's data.
            Some(_) if request.take_over => {
                self.host_with_data(data, services, None).await?;
            }
            Some(_) => {}
            None => {
                let with_data = self.host_with_data(data, services, deployment.home).await?.filter(is_ready);
                let present = known.filter(|it| !it.services.is_empty()).and_then(|it| it.home);
                let home = deployment.home.or(with_data).or(present);
                deployment.found = self.find_volumes(&pins, deployment.home, home.unwrap_or(me)).await?;
                deployment.home = deployment.home.or(with_data);
                // Who mounts a path means that of this host, whatever its neighbours prefer.
                let paths =
                    pins.iter().filter(|pin| matches!(pin, Pin::Folder(path) if path.starts_with('/')));
                if home.is_none() && is_ready(&me) && deployment.found.is_empty() {
                    deployment.found = paths.map(|pin| (pin.clone(), me)).collect();
                    deployment.home = deployment.found.first().map(|_| me);
                }
            }
        }
        let found = deployment.found.first().map(|(_, node)| *node);
        let likely = [found, deployment.home, known.and_then(|it| it.home), Some(me)].into_iter().flatten();
        Ok(likely.chain(hosts.states.keys().copied()).find(is_ready).unwrap_or(me))
    }

    /// The data of a service stays behind if the project moves while the service is not in its
    /// file. A deploy that needs it again would wait without end.
    pub(super) fn refuse_scattered_data(
        &self,
        project: &Project,
        pins: &BTreeSet<Pin>,
        request: &DeployRequest,
        hosts: &model::Hosts,
    ) -> Result<(), ApiError> {
        let in_use = project.pins();
        let needed = project.data.iter().filter(|(pin, _)| pins.contains(pin));
        let (kept, returning): (Vec<_>, Vec<_>) = needed.partition(|(pin, _)| in_use.contains_key(pin));
        let Some(&(_, &home)) = kept.first() else { return Ok(()) };
        let Some((pin, &node)) = returning.into_iter().find(|(_, node)| **node != home) else {
            return Ok(());
        };
        let is_away = |node| matches!(hosts.state(node), HostState::Lost | HostState::Silent);
        if request.move_without_data && is_away(home) && is_away(node) {
            return Ok(());
        }
        let (there, here) = (self.node_name(node), self.node_name(home));
        let reunite = match is_away(node) {
            true => format!("to keep it, bring {there} back first"),
            false => format!("to keep it, first run `longshore project move {} --to {there}`", project.name),
        };
        Err(conflict(
            format!("{pin} has stayed on {there}, and the project's other data is on {here}"),
            format!("{reunite}; to begin with an empty one, give it another name in the file"),
        ))
    }

    /// The volumes that exist already, as after `docker compose up`, and their node. `chosen`: only
    /// those there. `preferred`: if several nodes have some.
    async fn find_volumes(
        &self,
        pins: &BTreeSet<Pin>,
        chosen: Option<NodeId>,
        preferred: NodeId,
    ) -> Result<Vec<(Pin, NodeId)>, ApiError> {
        if !pins.iter().any(|pin| matches!(pin, Pin::Volume(_))) {
            return Ok(Vec::new());
        }
        let volumes = self.list_volumes(EngineQuery::default()).await?.volumes.into_iter();
        let volumes = volumes.map(|it| (Pin::Volume(it.name), it.node)).filter(|(pin, _)| pins.contains(pin));
        let mut found: Vec<(Pin, NodeId)> =
            volumes.filter_map(|(pin, node)| Some((pin, self.resolve(&node).ok()?))).collect();
        let nodes: BTreeSet<NodeId> = found.iter().map(|(_, node)| *node).collect();
        let only =
            chosen.or(nodes.first().copied().filter(|_| nodes.len() == 1)).or(nodes.get(&preferred).copied());
        if only.is_none() && !nodes.is_empty() {
            let names: Vec<String> = nodes.iter().map(|node| self.node_name(*node)).collect();
            return Err(conflict(
                format!("volumes of the project exist on {}", names.join(" and ")),
                "choose one with --on NODE",
            ));
        }
        found.retain(|(_, node)| Some(*node) == only);
        Ok(found)
    }
}
