//! Turns the services of a request into those of the model, each on its own.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_model::access::Permission;
use longshore_model::container::*;
use longshore_model::control::ControlState;
use longshore_model::image::ImageReference;
use longshore_model::messages::api::about_service;
use longshore_model::operations::placement::{
    LabelRequirement, PlacementConstraints, Requirements, arch_of_go,
};
use longshore_model::operations::{BuildSpec, SessionId};
use longshore_model::projects::{self as model, Condition, Copies, Project, Published, Update};

use super::builds::{builds_of, built_name, is_same_build};
use super::secrets::secret_mount;
use super::{caches, compose, invalid, jobs_and_hooks, web};
use crate::service::NodeApi;
use crate::service::operations::contexts::unsent;
use crate::service::operations::placing::named;
use crate::service::operations::requested_work::run_spec;

/// The name of a service's container on the engine.
fn container_name(project: &SessionId, request: &ServiceRequest) -> String {
    request.container.name.clone().unwrap_or_else(|| format!("{project}-{}", request.name))
}

/// A service's place on a network. Other containers there also find it by its `own_names`.
fn attachment(network: ServiceNetwork, own_names: [&str; 2]) -> Attachment {
    let ServiceNetwork {
        name,
        external,
        driver,
        options,
        labels,
        internal,
        has_ipv6,
        subnets,
        aliases,
        ipv4,
        ipv6,
        mac,
        interface,
    } = network;
    let subnets = subnets
        .into_iter()
        .map(|given| Subnet { subnet: given.subnet, gateway: given.gateway, range: given.range })
        .collect();

    // Docker's own networks know no aliases.
    let mut all_aliases: BTreeSet<String> = BTreeSet::new();
    if !["bridge", "host", "none"].contains(&name.as_str()) {
        all_aliases.extend(aliases);
        all_aliases.extend(own_names.map(str::to_owned));
    }

    let network = NetworkSpec {
        name,
        is_external: external,
        driver,
        options,
        labels,
        is_internal: internal,
        has_ipv6,
        subnets,
    };
    Attachment {
        network,
        aliases: all_aliases.into_iter().collect(),
        ipv4,
        ipv6,
        interface: interface.into(),
        mac,
    }
}

/// How the containers of a service are replaced, from `update_config`.
fn update(given: ServiceUpdate) -> Update {
    /// Longer times would overflow, and no user means them.
    const DAY_MS: u64 = 86_400_000;
    let usual = Update::default();
    Update {
        parallelism: given.parallelism.unwrap_or(usual.parallelism),
        delay_ms: given.delay_ms.unwrap_or(usual.delay_ms).min(DAY_MS),
        monitor_ms: given.monitor_ms.unwrap_or(usual.monitor_ms).min(DAY_MS),
        stops_first: given.stops_first,
    }
}

/// The services that must come first: those in `depends_on`, and those whose namespaces or volumes
/// the service shares.
fn needs(request: &ServiceRequest, shared: &BTreeSet<String>) -> Vec<(String, Condition)> {
    let mut needs = Vec::new();
    for (name, condition) in &request.depends_on {
        let condition = match condition {
            ServiceCondition::Started => Condition::Started,
            ServiceCondition::Healthy => Condition::Healthy,
            ServiceCondition::Completed => Condition::Completed,
        };
        needs.push((name.clone(), condition));
    }
    for name in shared.iter().filter(|name| !request.depends_on.contains_key(*name)) {
        needs.push((name.clone(), Condition::Started));
    }
    needs
}

fn published_port(given: &ServicePort) -> Result<Published, ApiError> {
    if given.port == 0 || given.target == 0 {
        return Err(invalid("0 is not a port"));
    }
    Ok(Published {
        ip: given.ip,
        port: given.port,
        target: given.target,
        proxy_protocol: given.proxy_protocol,
    })
}

/// What `depends_on` says besides its conditions: which services may fail, and whose updates
/// restart this one.
fn ties(request: &ServiceRequest) -> Result<model::Ties, ApiError> {
    let ServiceRequest { optional, restarts_with, depends_on, .. } = request;
    if let Some(name) = optional.iter().chain(restarts_with).find(|name| !depends_on.contains_key(*name)) {
        return Err(invalid(format!("{name} is in `optional` or `restarts_with`, but not in `depends_on`")));
    }
    Ok(model::Ties {
        optional: optional.iter().cloned().collect(),
        restarts_with: restarts_with.iter().cloned().collect(),
    })
}

/// Reads the commands of `post_start` or `pre_stop`.
fn hooks(given: &[ServiceHook]) -> Result<Vec<Hook>, ApiError> {
    let mut hooks = Vec::new();
    for ServiceHook { command, env, user, working_dir, privileged } in given.iter().cloned() {
        if command.first().is_none_or(String::is_empty) {
            return Err(invalid("a hook has no command"));
        }
        hooks.push(Hook { command, env, user, working_dir, is_privileged: privileged });
    }
    Ok(hooks)
}

/// Reads `point`: a command whose output, a tar, replaces a folder in recovery points.
fn tar_hook(given: ServicePoint) -> Result<model::TarHook, ApiError> {
    let ServicePoint { tar, path, user } = given;
    let is_plain_path = path.starts_with('/') && !path.split('/').any(|part| part == "..");
    let has_command = tar.first().is_some_and(|program| !program.is_empty());
    if !is_plain_path || !has_command {
        return Err(invalid("`point` needs a command in `tar`, and an absolute `path`"));
    }
    Ok(model::TarHook { command: tar, user, path })
}

/// Lets a container use the namespaces or volumes of other services' containers. The file names
/// services, and the engine needs containers. `names` maps each service that has exactly one
/// container to that container's name.
fn share(
    container: &mut RunRequest,
    shares: &[ServiceShare],
    names: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    for ServiceShare { option, service, read_only } in shares {
        let other = names
            .get(service)
            .ok_or_else(|| invalid(format!("it uses {service}, which has no single container")))?;
        match option.as_str() {
            "link" => {
                for link in container.options.get_mut(option).into_iter().flatten() {
                    if let Some(alias) = link.strip_prefix(&format!("{service}:")) {
                        *link = format!("{other}:{alias}");
                    }
                }
            }
            "volumes-from" => {
                let mode = if *read_only { ":ro" } else { "" };
                container.options.entry(option.clone()).or_default().push(format!("{other}{mode}"));
            }
            "pid" | "ipc" => {
                container.options.entry(option.clone()).or_default().push(format!("container:{other}"))
            }
            "network" => container.network = Some(format!("container:{other}")),
            _ => return Err(invalid(format!("containers cannot share {option:?}"))),
        }
    }
    Ok(())
}

/// What the images of a deploy's builds are named after.
#[derive(Clone, Copy)]
enum ImageNaming {
    /// The service's container, which the file can call anything.
    AfterContainer,
    /// The project and the service. A client without the permission `host` may use no other names.
    AfterService,
}

/// The build of a service's own image.
struct OwnBuild {
    build: ServiceBuild,
    /// The name under which hosts build it.
    image: String,
}

/// The build of a service's own image, with the name of that image. `None`: the service has no
/// `build`. The name's tag is a hash that covers this build, the builds that it needs, and the
/// generation of their base images (`inputs.bases`).
fn own_build(
    project: &SessionId,
    request: &ServiceRequest,
    inputs: &ComposeSetup,
    naming: ImageNaming,
) -> Option<OwnBuild> {
    let build = request.build.clone()?;
    let owner = match naming {
        ImageNaming::AfterContainer => container_name(project, request),
        ImageNaming::AfterService => format!("{project}-{}", request.name),
    };
    Some(OwnBuild { build, image: built_name(&owner, builds_of(request), &inputs.bases) })
}

/// Gives each build its first tag, which changes with all that makes its image. A service's
/// `earlier_builds` make the images that its own build needs. `inputs` has the base images for each
/// of `requests`.
fn name_builds(
    project: &SessionId,
    requests: &mut [ServiceRequest],
    inputs: &[ComposeSetup],
    naming: ImageNaming,
) {
    let own_builds: Vec<Option<OwnBuild>> = requests
        .iter()
        .zip(inputs)
        .map(|(request, inputs)| own_build(project, request, inputs, naming))
        .collect();

    for ((request, inputs), own) in requests.iter_mut().zip(inputs).zip(&own_builds) {
        // A name is a hash of the builds so far, without the tags that this loop adds.
        let unnamed = request.earlier_builds.clone();
        for (at, earlier) in request.earlier_builds.iter_mut().enumerate() {
            // A build that is also some service's own gets the same name, so that it runs once.
            let name = match own_builds.iter().flatten().find(|other| is_same_build(&other.build, earlier)) {
                Some(other) => other.image.clone(),
                None => built_name(&format!("{project}-base"), &unnamed[..=at], &inputs.bases),
            };
            earlier.build.tags.insert(0, name);
        }
        if let Some(build) = &mut request.build
            && let Some(own) = own
        {
            build.build.tags.insert(0, own.image.clone());
            request.container.image.clone_from(&own.image);
        }
    }
}

/// The container's name for each service that has exactly one container.
fn single_containers(project: &SessionId, requests: &[ServiceRequest]) -> BTreeMap<String, String> {
    let single = requests.iter().filter(|request| !request.global && request.replicas.unwrap_or(1) == 1);
    single.map(|request| (request.name.clone(), container_name(project, request))).collect()
}

fn check_mount_targets(setup: &ServiceSetup) -> Result<(), ApiError> {
    let of_files = setup.files.iter().map(|file| &file.target);
    let of_folders = setup.folders.iter().map(|folder| &folder.target);
    let of_secrets = setup.secrets.iter().map(|secret| &secret.target);
    match of_files.chain(of_folders).chain(of_secrets).find(|target| !target.starts_with('/')) {
        Some(target) => Err(invalid(format!("the target {target:?} of a mount is not an absolute path"))),
        None => Ok(()),
    }
}

impl NodeApi {
    /// The services of a deploy in the order of its request, still without their versions.
    pub(super) async fn read_services(
        &self,
        project: &SessionId,
        deploy: &DeployRequest,
        known: Option<&Project>,
    ) -> Result<Vec<model::Service>, ApiError> {
        // The builds come first, since they decide which image a container has. `inputs` has, for
        // each service, the images that its builds and mounts depend on.
        let mut requests = deploy.services.clone();
        let inputs = self.choose_builds(&mut requests, deploy.on.as_deref(), known).await;
        // The file can call a container anything. A client without the permission `host` may only
        // build images that are named after its project and service.
        let has_host_permission = self.caller.rights.has(Permission::Host);
        let naming =
            if has_host_permission { ImageNaming::AfterContainer } else { ImageNaming::AfterService };
        name_builds(project, &mut requests, &inputs, naming);

        let container_names = single_containers(project, &requests);
        let mut services = Vec::new();
        for (mut request, inputs) in requests.into_iter().zip(inputs) {
            let name = request.name.clone();
            let read = async {
                share(&mut request.container, &request.shares, &container_names)?;
                let group = &self.core.group;
                let mut service = group.with_state(|state| self.read_service(state, project, &request))?;
                group.with_state(|state| web::add(state, project.as_str(), &request.web, &mut service))?;

                if let Some(setup) = &mut service.container.service {
                    setup.compose = inputs.into();
                }
                compose::add_compose_setup(&mut service, &request, &deploy.compose, known);
                self.add_archives(&mut service, request, deploy).await.map(|()| service)
            };
            let with_name =
                |error: ApiError| ApiError { message: about_service(&name, &error.message), ..error };
            services.push(read.await.map_err(with_name)?);
        }
        Ok(services)
    }

    /// Reads a service without its routes, Compose's labels and its archives. Later steps of the
    /// deploy fill in the fields that have their defaults here.
    fn read_service(
        &self,
        state: &ControlState,
        project: &SessionId,
        request: &ServiceRequest,
    ) -> Result<model::Service, ApiError> {
        let container_name = container_name(project, request);
        let shared: BTreeSet<String> = request.shares.iter().map(|share| share.service.clone()).collect();
        let copies =
            if request.global { Copies::Global } else { Copies::Replicas(request.replicas.unwrap_or(1)) };

        // Of several mistakes, the user sees the one in the first of these fields.
        Ok(model::Service {
            container: container(state, project, request, &container_name)?,
            stays_home: Default::default(),
            walls: Default::default(),
            web: Default::default(),
            elasticity: Default::default(),
            tar_hook: request.point.clone().map(tar_hook).transpose()?.into(),
            cache: caches::settings(request)?.into(),
            routine: jobs_and_hooks::read(request)?.into(),
            ties: ties(request)?.into(),
            copies,
            places: self.placement_constraints(state, request)?,
            needs: needs(request, &shared),
            shares: shared.into_iter().collect(),
            update: update(request.update),
            published: request.published.iter().map(published_port).collect::<Result<_, _>>()?,
            exposed: request.exposed.clone(),
            name: request.name.clone(),
            container_name,
        })
    }

    /// The nodes, node labels and architecture to which the file restricts a service.
    fn placement_constraints(
        &self,
        state: &ControlState,
        request: &ServiceRequest,
    ) -> Result<PlacementConstraints, ApiError> {
        let on =
            request.node.iter().map(|node| named(self.core.me, state, node)).collect::<Result<_, _>>()?;
        let labels = request.node_labels.iter();
        let labels =
            labels.map(|(key, value)| LabelRequirement { key: key.clone(), value: Some(value.clone()) });
        let requirements = Requirements {
            labels: labels.collect(),
            arch: request.arch.as_deref().map(arch_of_go).map(str::to_owned),
            ..Requirements::default()
        };
        Ok(PlacementConstraints { on, requirements })
    }

    /// Gives a service what refers to archives that the client has uploaded: its mounted files and
    /// folders, and its builds.
    async fn add_archives(
        &self,
        service: &mut model::Service,
        request: ServiceRequest,
        deploy: &DeployRequest,
    ) -> Result<(), ApiError> {
        let Some(setup) = service.container.service.as_deref_mut() else { return Ok(()) };
        // The client sends no archives for a dry run, so `unsent` makes a placeholder for each.
        let is_dry = deploy.dry_run;
        let find = async |digest: &str| {
            if is_dry { unsent(digest, self.core.me) } else { self.context_named(digest).await }
        };

        for ServiceFile { archive, target } in request.files {
            setup.files.push(FileMount { archive: find(&archive).await?, target });
        }
        for ServiceFolder { path, target, read_only, archive } in request.folders {
            let seed = if let Some(digest) = archive { Some(find(&digest).await?) } else { None };
            setup.folders.push(FolderMount { path, target, read_only, seed });
        }

        // All builds go through one loop. The service's own is the last, and is taken out again.
        let has_own_build = request.build.is_some();
        for ServiceBuild { mut build, name, .. } in request.earlier_builds.into_iter().chain(request.build) {
            let context = find(&build.context).await?;
            // Not every name of a project or a service makes a name of an image.
            let further_tag =
                name.filter(|name| !build.tags.contains(name) && name.parse::<ImageReference>().is_ok());
            build.tags.extend(further_tag);
            setup.compose.earlier_builds.push(BuildSpec { context, ..self.checked_build(build)? });
        }
        setup.build = if has_own_build { setup.compose.earlier_builds.pop() } else { None };

        check_mount_targets(setup)
    }
}

/// The options of `docker run` for a service's containers, without those that the project decides.
fn run_request(request: &ServiceRequest) -> RunRequest {
    let mut run = RunRequest { name: None, restart: None, keep: true, ..request.container.clone() };
    run.network = request.networks.first().map(|network| network.name.clone()).or(run.network);

    // The deploy applies the `pull_policy` when it looks up the digest. Hosts then pull by digest.
    run.options.retain(|option, values| option != "pull" || *values == ["never"]);
    // No registry has an image that hosts build, or one that is named by its id.
    if request.build.is_some() || run.image.parse().is_ok_and(|image: ImageReference| image.is_id()) {
        run.options.insert("pull".to_owned(), vec!["never".to_owned()]);
    }
    run
}

fn volume_spec(given: &ServiceVolume) -> VolumeSpec {
    let ServiceVolume { name, external, driver, options, labels, .. } = given.clone();
    VolumeSpec { name, is_external: external, driver, options, labels }
}

/// The container of a service, with the networks, volumes and secrets that a host sets up for it.
/// `name` is the container's name.
fn container(
    state: &ControlState,
    project: &SessionId,
    request: &ServiceRequest,
    name: &str,
) -> Result<ContainerSpec, ApiError> {
    // Only the container is taken from the run, so the number of copies does not matter.
    let copies = 1;
    let mut container = run_spec(run_request(request), copies)?.container;
    // Traefik and others name their services after Compose's two labels.
    container.labels.insert("com.docker.compose.project".to_owned(), project.as_str().to_owned());
    container.labels.insert("com.docker.compose.service".to_owned(), request.name.clone());
    container.labels.insert(SESSION_LABEL.to_owned(), project.as_str().to_owned());

    // A *loose* volume ties the project to no host: each host has its own, or all hosts share it.
    let is_loose = |name: &&str| {
        request.global || request.volumes.iter().any(|volume| volume.shared && volume.name == *name)
    };
    let secrets = request.secrets.iter().map(|secret| secret_mount(state, project.as_str(), secret));
    container.service = Some(Box::new(ServiceSetup {
        project: project.to_string(),
        service: request.name.clone(),
        restart: match request.restart {
            ServiceRestart::No => Restart::No,
            ServiceRestart::OnFailure => Restart::OnFailure,
            ServiceRestart::Always => Restart::Always,
        },
        networks: request
            .networks
            .iter()
            .map(|network| attachment(network.clone(), [&request.name, name]))
            .collect(),
        volumes: request.volumes.iter().map(volume_spec).collect(),
        loose_volumes: container.named_volumes().into_iter().filter(is_loose).map(str::to_owned).collect(),
        secrets: secrets.collect::<Result<_, _>>()?,
        hooks: Hooks { post_start: hooks(&request.post_start)?, pre_stop: hooks(&request.pre_stop)? }.into(),
        ..ServiceSetup::default()
    }));
    Ok(container)
}
