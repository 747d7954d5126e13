//! What a user without the permission `host` may deploy.
//!
//! Each refusal begins with `service NAME: KEY: `, from which the client finds the line of the
//! file.

use std::collections::BTreeMap;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::FormatLevel;
use longshore_model::access::{Permission, Target};
use longshore_model::build::BuildArg;
use longshore_model::container::{ACTOR_LABEL, OwnerLimits, Resource, are_nested, written_path};
use longshore_model::image::ImageReference;
use longshore_model::messages::api::about_service;
use longshore_model::operations::SessionId;
use longshore_model::operations::placement::LabelRequirement;
use longshore_model::policy::Mode;
use longshore_model::projects::{self as model, Deployment, Project, ProjectInfo};

use super::builds::is_built_name;
use crate::core::policy::ActivePolicy;
use crate::docker::gateway::{KeyRefusal, References, Refusal, check_service};
use crate::service::NodeApi;
use crate::service::policy::checks::unusable_policy;

/// Keeps the cache mounts of a project's builds apart from those of others. Source: "BuildKit
/// built-in build args" in the reference of Dockerfiles.
const CACHE_ARGUMENT: &str = "BUILDKIT_CACHE_MOUNT_NS";

/// The limits under which the client deploys one project.
pub(super) struct Deployer {
    /// Its containers run only on nodes with these.
    pub(super) labels: BTreeMap<String, String>,
    /// `None`: it has the permission `host` there.
    pub(super) limits: Option<OwnerLimits>,
}

fn by_policy(key: &str, reason: String, setting: &str) -> KeyRefusal {
    let hint = format!("let an admin add {setting} to a [[confine.session]] for this project in the policy");
    (key.to_owned(), Refusal::Foreign { reason, hint })
}

fn host_ports(service: &model::Service) -> impl Iterator<Item = u16> {
    let of_engine = service.container.ports.iter().filter_map(|it| it.host_port);
    service.published.iter().map(|it| it.port).chain(of_engine)
}

/// Whether a service runs or builds an image in the repository of `tag`. The service `admin-web` of
/// `shop` and `web` of `shop-admin` have the same one.
fn uses_repository(service: &model::Service, tag: &ImageReference) -> bool {
    let built = service.setup().builds().flat_map(|build| &build.tags);
    let of_hooks = service.routine.pre_start.iter().filter_map(|hook| hook.image.as_ref());
    built.chain(of_hooks).chain([&service.container.image]).any(|image| image.name() == tag.name())
}

/// A container could replace the inner one by a link to any folder of the host.
fn check_folders(service: &model::Service, all: &[model::Service]) -> Result<(), KeyRefusal> {
    let paths = |it: &model::Service| {
        let sources = it.setup().data.sources.iter().map(|it| it.path.clone());
        Vec::from_iter(sources.chain(it.setup().folders.iter().map(|it| it.path.clone())))
    };
    let others: Vec<String> = all.iter().flat_map(paths).collect();
    for own in paths(service) {
        if let Some(other) = others.iter().find(|other| are_nested(&own, other)) {
            let [own, other] = [&own, other].map(|path| written_path(path));
            let reason =
                format!("one of {own} and {other} contains the other, and a link there could reach the host");
            return Err(("volumes".to_owned(), Refusal::confined(reason, "mount only the outer one")));
        }
    }
    Ok(())
}

fn check_reach(
    service: &model::Service,
    all: &[model::Service],
    policy: &ActivePolicy,
) -> Result<References, KeyRefusal> {
    let used = check_service(&service.container, service.setup(), &|path, read_only| {
        policy.may_mount(path, read_only)
    })?;
    if let Some(name) = used.containers.iter().find(|name| all.iter().all(|it| it.container_name != **name)) {
        let has_it = |option: &&str| {
            service.container.more.options.get(*option).into_iter().flatten().any(|it| it.contains(name))
        };
        let key = ["volumes-from", "pid", "ipc"].into_iter().find(has_it).unwrap_or("network_mode");
        let reason = format!("the container {name} is not part of the project");
        return Err((key.replace('-', "_"), Refusal::confined(reason, "name a service instead")));
    }
    if service.routine.pre_start.iter().any(|hook| hook.is_privileged) {
        return Err((
            "pre_start".to_owned(),
            Refusal::confined("a privileged hook has full control of the host", "omit `privileged`"),
        ));
    }
    check_folders(service, all).map(|()| used)
}

/// A service that an admin has deployed, and that a limited client could not.
struct HostAccess {
    service: String,
    /// The key in the file.
    key: String,
}

fn host_access(project: &Project, policy: &ActivePolicy) -> Option<HostAccess> {
    let all: Vec<model::Service> = project.all_services().cloned().collect();
    all.iter().filter(|service| !service.container.is_confined()).find_map(|service| {
        let (key, _) = check_reach(service, &all, policy).err()?;
        Some(HostAccess { service: service.name.clone(), key })
    })
}

impl NodeApi {
    /// Of several roles, that one counts which allows most nodes.
    pub(super) fn deployer(&self, name: &SessionId) -> Result<Deployer, ApiError> {
        let (rights, session) = (&self.caller.rights, name.as_str());
        let count = |labels: &BTreeMap<String, String>| {
            self.core.group.with_state(|state| {
                let members = state.membership.members();
                members
                    .filter(|it| labels.iter().all(|(key, value)| it.profile.labels.get(key) == Some(value)))
                    .count()
            })
        };
        let best = rights.node_labels(Permission::Run, session).into_iter().max_by_key(count);
        let Some(labels) = best.filter(|labels| labels.is_empty() || count(labels) > 0) else {
            let error =
                ApiError::new(ErrorCode::Denied, format!("{} may not use any node", self.caller.actor));
            return Err(error.hint("`longshore access whoami` shows the labels that a node must have"));
        };
        let has_host = rights
            .check(Permission::Host, Target { session: Some(session), node: Some(&labels), owner: None });
        Ok(Deployer { limits: has_host.err().map(|_| self.owner_limits(name)), labels })
    }

    /// Gives the services of a request the project's owner, and the limits of the client.
    pub(super) fn mark_services(
        &self,
        deployer: &Deployer,
        services: &mut [model::Service],
        known: Option<&Project>,
    ) {
        let owner = known.map_or_else(|| self.owner_label(), |project| project.owner.0.clone());
        let has_owner = !owner.is_empty() && self.core.formats.agreed() >= FormatLevel::V0_17;
        for service in services {
            let required = &mut service.places.requirements.labels;
            for label in deployer
                .labels
                .clone()
                .into_iter()
                .map(|(key, value)| LabelRequirement { key, value: Some(value) })
            {
                required.extend((!required.contains(&label)).then_some(label));
            }
            service.container.labels.extend(has_owner.then(|| (ACTOR_LABEL.to_owned(), owner.clone())));
            let Some(limits) = deployer.limits else { continue };
            service.container.confine(limits);
            let Some(setup) = service.container.service.as_deref_mut() else { continue };
            for build in setup.compose.earlier_builds.iter_mut().chain(&mut setup.build) {
                build.args.retain(|it| it.name != CACHE_ARGUMENT);
                build.args.push(BuildArg { name: CACHE_ARGUMENT.to_owned(), value: setup.project.clone() });
            }
        }
    }

    /// Whether the client has `host` for the project, or [`Self::permit_takeover`] would pass.
    pub(super) fn may_take_over(&self, project: &Project) -> bool {
        let Ok(deployer) = self.deployer(&project.name) else { return false };
        deployer.limits.is_none()
            || self.core.policy().is_ok_and(|policy| host_access(project, &policy).is_none())
    }

    /// The new services share volumes and folders with those that an admin has deployed.
    pub(super) async fn permit_takeover(&self, project: &Project) -> Result<(), ApiError> {
        let policy = self.core.policy().map_err(unusable_policy)?;
        let Some(HostAccess { service, key }) = host_access(project, &policy) else { return Ok(()) };
        let reason = format!("the project runs {service}, whose `{key}` can reach the host");
        let hint =
            format!("let an admin deploy it without that, or first run `longshore down {}`", project.name);
        Err(self.refuse_in(&project.name, &Refusal::confined(reason, hint)).await)
    }

    /// Refuses services that could reach a host, or what belongs to others.
    pub(super) async fn confine_services(
        &self,
        name: &SessionId,
        services: &[model::Service],
        all: &[ProjectInfo],
    ) -> Result<(), ApiError> {
        let policy = self.core.policy().map_err(unusable_policy)?;
        let (mut each, mut together) = (Vec::new(), References::default());
        for service in services {
            let checked = check_reach(service, services, &policy).and_then(|used| {
                self.check_builds(name, service, (services, all), &policy)?;
                self.check_shared(name, service, all, &policy).map(|()| used)
            });
            match checked {
                Ok(used) => each.push((service, used)),
                Err(refusal) => return Err(self.refuse_key(name, service, refusal).await),
            }
        }
        each.iter().for_each(|(_, used)| together.extend(used.clone()));
        let Some((resource, foreign, refusal)) = self.first_foreign(&together, name, &policy).await? else {
            return self.check_external_networks(name, services, &policy).await;
        };
        let user = each.iter().find(|(_, used)| used.resources().any(|it| it == (resource, &foreign)));
        Err(self
            .refuse_key(name, user.map_or(&services[0], |it| it.0), (format!("{resource}s"), refusal))
            .await)
    }

    /// Checks what is known once the project's host has answered.
    pub(super) async fn permit_host_of(
        &self,
        name: &SessionId,
        deployer: &Deployer,
        deployment: &Deployment,
        services: &[model::Service],
    ) -> Result<(), ApiError> {
        let nodes = Vec::from_iter(deployment.found.iter().map(|(_, node)| *node).chain(deployment.home));
        self.permit_nodes(Permission::Run, Some(name.as_str()), nodes).await?;
        if deployer.limits.is_none() {
            return Ok(());
        }
        if deployment.take_over.is_some() {
            let reason = format!("the deploy would replace the containers with which Compose runs {name}");
            return Err(self
                .refuse_in(name, &Refusal::confined(reason, "let an admin deploy it first"))
                .await);
        }
        let policy = self.core.policy().map_err(unusable_policy)?;
        match services.iter().find_map(|it| Some((it, check_reach(it, services, &policy).err()?))) {
            Some((service, refusal)) => Err(self.refuse_key(name, service, refusal).await),
            None => Ok(()),
        }
    }

    /// Their host would refuse them too, but only after the deploy has begun.
    async fn check_external_networks(
        &self,
        name: &SessionId,
        services: &[model::Service],
        policy: &ActivePolicy,
    ) -> Result<(), ApiError> {
        let is_shared = |network: &str| {
            network == "bridge"
                || policy.sessions().of(name.as_str()).any(|it| it.shares(Resource::Network, network))
        };
        let foreign = services.iter().filter(|_| self.owner_limits(name).by_session).find_map(|service| {
            let mut all = service.setup().networks.iter().map(|it| &it.network);
            Some((service, all.find(|it| it.is_external && !is_shared(&it.name))?))
        });
        let Some((service, network)) = foreign else { return Ok(()) };
        let refusal = Refusal::foreign(Resource::Network, &network.name, None);
        Err(self.refuse_key(name, service, ("networks".to_owned(), refusal)).await)
    }

    /// Ports and secrets of the fleet. The project keeps those that an admin has given it.
    fn check_shared(
        &self,
        name: &SessionId,
        service: &model::Service,
        all: &[ProjectInfo],
        policy: &ActivePolicy,
    ) -> Result<(), KeyRefusal> {
        let before = || all.iter().filter(|it| it.project.name == *name).flat_map(|it| &it.project.services);
        let is_own = |port: &u16| {
            policy.sessions().may_publish(name.as_str(), *port)
                || before().flat_map(host_ports).any(|it| it == *port)
        };
        if let Some(port) = host_ports(service).find(|port| !is_own(port)) {
            return Err(by_policy(
                "ports",
                format!("the policy does not give the port {port} to {name}"),
                &format!("`ports = [\"{port}\"]`, with the project's other ports,"),
            ));
        }
        for secret in service.secrets().filter(|it| it.is_external).map(|it| &it.name) {
            // `secret_mount` has compared the patterns.
            let is_shared = self.core.group.with_state(|state| state.secret_projects.contains_key(secret));
            if !is_shared
                && !before().flat_map(|it| it.secrets()).any(|it| it.is_external && it.name == *secret)
            {
                return Err(("secrets".to_owned(), super::secrets::foreign(secret, name.as_str(), &[])));
            }
        }
        Ok(())
    }

    fn check_builds(
        &self,
        name: &SessionId,
        service: &model::Service,
        (services, all): (&[model::Service], &[ProjectInfo]),
        policy: &ActivePolicy,
    ) -> Result<(), KeyRefusal> {
        let document = policy.rules.document();
        let allows_all = document.images.default_allow || document.mode == Mode::Observe;
        let has_permission = self
            .caller
            .rights
            .check(Permission::Build, Target { session: Some(name.as_str()), ..Target::default() });
        let may_build = allows_all || has_permission.is_ok() || policy.sessions().may_build(name.as_str());
        if service.setup().builds().next().is_some() && !may_build {
            return Err(by_policy(
                "build",
                "the policy allows only some images, and a build can fetch any".to_owned(),
                "`build = true`",
            ));
        }
        let others =
            || all.iter().filter(|it| it.project.name != *name).flat_map(|it| it.project.all_services());
        let is_own = |tag: &ImageReference| {
            is_built_name(tag, name, services) && !others().any(|it| uses_repository(it, tag))
        };
        let mut tags = service.setup().builds().flat_map(|build| &build.tags);
        match tags.find(|tag| !is_own(tag) && !self.may_tag(Permission::Run, tag, name, policy)) {
            Some(tag) => Err(("image".to_owned(), Refusal::foreign_tag(&tag.familiar()))),
            None => Ok(()),
        }
    }

    pub(super) async fn refuse_key(
        &self,
        name: &SessionId,
        service: &model::Service,
        (key, refusal): KeyRefusal,
    ) -> ApiError {
        let mut error = self.refuse_in(name, &refusal).await;
        error.message = about_service(&service.name, format!("{key}: {}", error.message));
        // Those of the gateway name options of `docker run`.
        let names_an_option = error.hint.iter().flat_map(|it| it.split(' ')).any(|it| it.starts_with('-'));
        if names_an_option && matches!(refusal, Refusal::Confined { .. }) {
            error.hint = Some(format!("change `{key}`, or let an admin deploy the file"));
        }
        error
    }
}
