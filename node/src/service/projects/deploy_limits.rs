//! What a user without the permission `host` may deploy. Such a user is *confined*: its
//! containers must not reach a host, or what belongs to others.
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
    /// The client's containers run only on nodes with these labels.
    pub(super) labels: BTreeMap<String, String>,
    /// Whose volumes and networks they may use. `None`: the client has the permission `host`.
    pub(super) limits: Option<OwnerLimits>,
}

impl Deployer {
    /// Whether the client lacks the permission `host` for the project.
    pub(super) fn is_confined(&self) -> bool {
        self.limits.is_some()
    }
}

/// Refuses the `key` of a service, with the hint that an admin can add `setting` to the policy.
fn by_policy(key: &str, reason: String, setting: &str) -> KeyRefusal {
    let hint = format!("let an admin add {setting} to a [[confine.session]] for this project in the policy");
    (key.to_owned(), Refusal::Foreign { reason, hint })
}

/// Whether a service runs or builds an image in the repository of `tag`. The service `admin-web` of
/// `shop` and `web` of `shop-admin` have the same one.
fn uses_repository(service: &model::Service, tag: &ImageReference) -> bool {
    service.repositories().any(|name| name == tag.name())
}

/// The paths of the project's folder that a service mounts.
fn folder_paths(service: &model::Service) -> Vec<String> {
    let setup = service.setup();
    let sources = setup.data.sources.iter().map(|source| source.path.clone());
    sources.chain(setup.folders.iter().map(|mount| mount.path.clone())).collect()
}

/// Refuses two mounted folders of which one contains the other. A container could replace the inner
/// one by a link to any folder of the host.
fn check_folders(service: &model::Service, all: &[model::Service]) -> Result<(), KeyRefusal> {
    let others: Vec<String> = all.iter().flat_map(folder_paths).collect();
    for own in folder_paths(service) {
        if let Some(other) = others.iter().find(|other| are_nested(&own, other)) {
            let own = written_path(&own);
            let other = written_path(other);
            let reason =
                format!("one of {own} and {other} contains the other, and a link there could reach the host");
            return Err(("volumes".to_owned(), Refusal::confined(reason, "mount only the outer one")));
        }
    }
    Ok(())
}

/// The key in the compose file through which a service uses another container.
fn key_that_names(service: &model::Service, container: &str) -> String {
    let options = &service.container.more.options;
    let names_container =
        |option: &&str| options.get(*option).into_iter().flatten().any(|value| value.contains(container));
    let option = ["volumes-from", "pid", "ipc"].into_iter().find(names_container);
    option.unwrap_or("network_mode").replace('-', "_")
}

/// Refuses a service that could reach its host, or a container outside the project's services,
/// `all`. Returns the volumes, networks and containers that it uses.
fn check_reach(
    service: &model::Service,
    all: &[model::Service],
    policy: &ActivePolicy,
) -> Result<References, KeyRefusal> {
    let used = check_service(&service.container, service.setup(), &|path, read_only| {
        policy.may_mount(path, read_only)
    })?;

    let foreign = used.containers.iter().find(|name| all.iter().all(|own| own.container_name != **name));
    if let Some(name) = foreign {
        let reason = format!("the container {name} is not part of the project");
        return Err((key_that_names(service, name), Refusal::confined(reason, "name a service instead")));
    }
    if service.routine.pre_start.iter().any(|hook| hook.is_privileged) {
        return Err((
            "pre_start".to_owned(),
            Refusal::confined("a privileged hook has full control of the host", "omit `privileged`"),
        ));
    }
    check_folders(service, all)?;
    Ok(used)
}

/// A service that an admin has deployed, and that a confined client could not.
struct HostAccess {
    service: String,
    /// The key in the file.
    key: String,
}

/// The first service of a project that can reach its host. Services that a client without the
/// permission `host` has deployed are marked as confined, and have passed this check then.
fn host_access(project: &Project, policy: &ActivePolicy) -> Option<HostAccess> {
    let all: Vec<model::Service> = project.all_services().cloned().collect();
    all.iter().filter(|service| !service.container.is_confined()).find_map(|service| {
        let (key, _) = check_reach(service, &all, policy).err()?;
        Some(HostAccess { service: service.name.clone(), key })
    })
}

/// Keeps a service on the nodes that have these labels.
fn require_node_labels(service: &mut model::Service, labels: &BTreeMap<String, String>) {
    let required = &mut service.places.requirements.labels;
    for (key, value) in labels {
        let label = LabelRequirement { key: key.clone(), value: Some(value.clone()) };
        if !required.contains(&label) {
            required.push(label);
        }
    }
}

/// Gives the builds of a service cache mounts that no other project shares.
fn separate_build_caches(service: &mut model::Service) {
    let Some(setup) = service.container.service.as_deref_mut() else { return };
    for build in setup.compose.earlier_builds.iter_mut().chain(&mut setup.build) {
        build.args.retain(|argument| argument.name != CACHE_ARGUMENT);
        build.args.push(BuildArg { name: CACHE_ARGUMENT.to_owned(), value: setup.project.clone() });
    }
}

impl NodeApi {
    /// The client's limits for a project. Of several roles, the one that allows most nodes counts.
    /// Fails if the client may use no node.
    pub(super) fn deployer(&self, name: &SessionId) -> Result<Deployer, ApiError> {
        let rights = &self.caller.rights;
        let session = name.as_str();
        let of_roles = rights.node_labels(Permission::Run, session);
        let best = of_roles.into_iter().max_by_key(|labels| self.count_nodes_with(labels));
        // A role without labels allows every node.
        let Some(labels) = best.filter(|labels| labels.is_empty() || self.count_nodes_with(labels) > 0)
        else {
            let error =
                ApiError::new(ErrorCode::Denied, format!("{} may not use any node", self.caller.actor));
            return Err(error.hint("`longshore access whoami` shows the labels that a node must have"));
        };

        let target = Target { session: Some(session), node: Some(&labels), owner: None };
        let has_host_permission = rights.check(Permission::Host, target).is_ok();
        let limits = if has_host_permission { None } else { Some(self.owner_limits(name)) };
        Ok(Deployer { labels, limits })
    }

    fn count_nodes_with(&self, labels: &BTreeMap<String, String>) -> usize {
        let has_all =
            |own: &BTreeMap<String, String>| labels.iter().all(|(key, value)| own.get(key) == Some(value));
        self.core.group.with_state(|state| {
            state.membership.members().filter(|member| has_all(&member.profile.labels)).count()
        })
    }

    /// The label of the user who owns a project. A new project belongs to the client.
    pub(super) fn project_owner(&self, known: Option<&Project>) -> String {
        known.map_or_else(|| self.owner_label(), |project| (*project.owner).clone())
    }

    /// Writes the project's owner and the client's limits into the services. Their hosts enforce
    /// the limits, and do not know who has deployed.
    pub(super) fn mark_services(
        &self,
        deployer: &Deployer,
        services: &mut [model::Service],
        known: Option<&Project>,
    ) {
        let owner = self.project_owner(known);
        let has_owner = !owner.is_empty() && self.core.formats.agreed() >= FormatLevel::V0_17;
        for service in services {
            require_node_labels(service, &deployer.labels);
            if has_owner {
                service.container.labels.insert(ACTOR_LABEL.to_owned(), owner.clone());
            }
            // Only a client without the permission `host` has limits.
            if let Some(limits) = deployer.limits {
                service.container.confine(limits);
                separate_build_caches(service);
            }
        }
    }

    /// Whether the client has `host` for the project, or [`Self::permit_takeover`] would pass.
    pub(super) fn may_take_over(&self, project: &Project) -> bool {
        let Ok(deployer) = self.deployer(&project.name) else { return false };
        !deployer.is_confined()
            || self.core.policy().is_ok_and(|policy| host_access(project, &policy).is_none())
    }

    /// Refuses a confined client a project in which an admin has deployed a service that can reach
    /// the host. The client's containers would share volumes and folders with that service.
    pub(super) async fn permit_takeover(&self, project: &Project) -> Result<(), ApiError> {
        let policy = self.core.policy().map_err(unusable_policy)?;
        let Some(HostAccess { service, key }) = host_access(project, &policy) else { return Ok(()) };
        let reason = format!("the project runs {service}, whose `{key}` can reach the host");
        let hint =
            format!("let an admin deploy it without that, or first run `longshore down {}`", project.name);
        Err(self.refuse_in(&project.name, &Refusal::confined(reason, hint)).await)
    }

    /// Refuses services that could reach a host, or what belongs to others. `all` has the projects
    /// of the fleet.
    pub(super) async fn confine_services(
        &self,
        name: &SessionId,
        services: &[model::Service],
        all: &[ProjectInfo],
    ) -> Result<(), ApiError> {
        let policy = self.core.policy().map_err(unusable_policy)?;
        let mut used_by_each = Vec::new();
        for service in services {
            let checked = check_reach(service, services, &policy).and_then(|used| {
                self.check_builds(name, service, services, all, &policy)?;
                self.check_ports_and_secrets(name, service, all, &policy)?;
                Ok(used)
            });
            match checked {
                Ok(used) => used_by_each.push(used),
                Err(refusal) => return Err(self.refuse_key(name, service, refusal).await),
            }
        }

        // One search finds the owners for all services. A refusal then names the service to blame.
        let mut used_by_all = References::default();
        for used in &used_by_each {
            used_by_all.extend(used.clone());
        }
        if let Some((resource, foreign, refusal)) = self.first_foreign(&used_by_all, name, &policy).await? {
            let culprit =
                used_by_each.iter().position(|used| used.resources().any(|one| one == (resource, &foreign)));
            let service = &services[culprit.unwrap_or(0)];
            return Err(self.refuse_key(name, service, (format!("{resource}s"), refusal)).await);
        }
        self.check_external_networks(name, services, &policy).await
    }

    /// Checks the client's rights again once the project's host is chosen, and has answered.
    pub(super) async fn permit_host_of(
        &self,
        name: &SessionId,
        deployer: &Deployer,
        deployment: &Deployment,
        services: &[model::Service],
    ) -> Result<(), ApiError> {
        // The hosts on which volumes of the project were found, and the host chosen for it.
        let nodes = Vec::from_iter(deployment.found.iter().map(|(_, node)| *node).chain(deployment.home));
        self.permit_nodes(Permission::Run, Some(name.as_str()), nodes).await?;
        if !deployer.is_confined() {
            return Ok(());
        }

        // The rest is for a client without the permission `host`.
        if deployment.take_over.is_some() {
            let reason = format!("the deploy would replace the containers with which Compose runs {name}");
            let refusal = Refusal::confined(reason, "let an admin deploy it first");
            return Err(self.refuse_in(name, &refusal).await);
        }

        // The host's answer may have added mounted folders since `confine_services` ran.
        let policy = self.core.policy().map_err(unusable_policy)?;
        for service in services {
            if let Err(refusal) = check_reach(service, services, &policy) {
                return Err(self.refuse_key(name, service, refusal).await);
            }
        }
        Ok(())
    }

    /// Refuses external networks that the policy does not share with the project. The host would
    /// refuse them too, but only after the deploy has begun.
    async fn check_external_networks(
        &self,
        name: &SessionId,
        services: &[model::Service],
        policy: &ActivePolicy,
    ) -> Result<(), ApiError> {
        // Only a role that is limited to some projects is kept from the networks of others.
        if !self.owner_limits(name).by_session {
            return Ok(());
        }
        let is_shared = |network: &str| {
            network == "bridge"
                || policy.sessions().of(name.as_str()).any(|rule| rule.shares(Resource::Network, network))
        };
        for service in services {
            for attachment in &service.setup().networks {
                let network = &attachment.network;
                if network.is_external && !is_shared(&network.name) {
                    let refusal = Refusal::foreign(Resource::Network, &network.name, None);
                    return Err(self.refuse_key(name, service, ("networks".to_owned(), refusal)).await);
                }
            }
        }
        Ok(())
    }

    /// Refuses ports and secrets of the fleet that are not meant for the project. Allows those that
    /// its present services have, since an admin may have deployed these.
    fn check_ports_and_secrets(
        &self,
        name: &SessionId,
        service: &model::Service,
        all: &[ProjectInfo],
        policy: &ActivePolicy,
    ) -> Result<(), KeyRefusal> {
        let known = all.iter().filter(|info| info.project.name == *name);
        let present = Vec::from_iter(known.flat_map(|info| &info.project.services));

        for port in service.host_ports() {
            let has_port = present.iter().any(|old| old.host_ports().any(|old_port| old_port == port));
            if !has_port && !policy.sessions().may_publish(name.as_str(), port) {
                return Err(by_policy(
                    "ports",
                    format!("the policy does not give the port {port} to {name}"),
                    &format!("`ports = [\"{port}\"]`, with the project's other ports,"),
                ));
            }
        }

        for secret in service.secrets().filter(|mount| mount.is_external).map(|mount| &mount.name) {
            // An entry lists the projects that may use the secret. `secret_mount` has already
            // refused the deploy if this project is not among them.
            let is_shared = self.core.group.with_state(|state| state.secret_projects.contains_key(secret));
            let has_secret = present
                .iter()
                .flat_map(|old| old.secrets())
                .any(|mount| mount.is_external && mount.name == *secret);
            if !is_shared && !has_secret {
                let shared_with = [];
                return Err((
                    "secrets".to_owned(),
                    super::secrets::foreign_secret(secret, name.as_str(), &shared_with),
                ));
            }
        }
        Ok(())
    }

    /// Refuses a build that could get around the policy's list of images, or that would put a tag
    /// on an image that others use. `services` are those of the deploy.
    fn check_builds(
        &self,
        name: &SessionId,
        service: &model::Service,
        services: &[model::Service],
        all: &[ProjectInfo],
        policy: &ActivePolicy,
    ) -> Result<(), KeyRefusal> {
        let document = policy.rules.document();
        let allows_all_images = document.images.default_allow || document.mode == Mode::Observe;
        let target = Target { session: Some(name.as_str()), ..Target::default() };
        let has_permission = self.caller.rights.check(Permission::Build, target).is_ok();
        let may_build = allows_all_images || has_permission || policy.sessions().may_build(name.as_str());
        // The last argument of `by_policy` is the setting that the hint asks an admin to add.
        if service.setup().builds().next().is_some() && !may_build {
            return Err(by_policy(
                "build",
                "the policy allows only some images, and a build can fetch any".to_owned(),
                "`build = true`",
            ));
        }

        let is_used_by_others = |tag: &ImageReference| {
            let others = all.iter().filter(|info| info.project.name != *name);
            others.flat_map(|info| info.project.all_services()).any(|other| uses_repository(other, tag))
        };
        for tag in service.setup().builds().flat_map(|build| &build.tags) {
            let is_own = is_built_name(tag, name, services) && !is_used_by_others(tag);
            // Any other tag needs a rule of the policy, `run` in all sessions, or the permission
            // `host`.
            if !is_own && !self.may_tag(Permission::Run, tag, name, policy) {
                return Err(("image".to_owned(), Refusal::foreign_tag(&tag.familiar())));
            }
        }
        Ok(())
    }

    /// The error for a refused key of a service. The refusal also becomes an audit event.
    pub(super) async fn refuse_key(
        &self,
        name: &SessionId,
        service: &model::Service,
        refused: KeyRefusal,
    ) -> ApiError {
        let (key, refusal) = refused;
        let mut error = self.refuse_in(name, &refusal).await;
        error.message = about_service(&service.name, format!("{key}: {}", error.message));

        // The gateway's hints name options of `docker run`, which a compose file does not have.
        let names_an_option =
            error.hint.iter().flat_map(|hint| hint.split(' ')).any(|word| word.starts_with('-'));
        if names_an_option && matches!(refusal, Refusal::Confined { .. }) {
            error.hint = Some(format!("change `{key}`, or let an admin deploy the file"));
        }
        error
    }
}
