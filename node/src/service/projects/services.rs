//! Reads the services of a request.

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
use super::{compose, invalid};
use crate::service::NodeApi;
use crate::service::operations::contexts::unsent;
use crate::service::operations::placing::named;
use crate::service::operations::requested_work::run_spec;

/// A service's name on the engine.
fn container_name(project: &SessionId, request: &ServiceRequest) -> String {
    request.container.name.clone().unwrap_or_else(|| format!("{project}-{}", request.name))
}

fn attachment(network: ServiceNetwork, names: [&str; 2]) -> Attachment {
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
        .map(|it| Subnet { subnet: it.subnet, gateway: it.gateway, range: it.range })
        .collect();
    // Docker's own networks know no aliases.
    let has_aliases = !["bridge", "host", "none"].contains(&name.as_str());
    let aliases: BTreeSet<String> =
        aliases.into_iter().chain(names.map(str::to_owned)).filter(|_| has_aliases).collect();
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
        aliases: aliases.into_iter().collect(),
        ipv4,
        ipv6,
        interface: interface.into(),
        mac,
    }
}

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

fn ties(request: &ServiceRequest) -> Result<model::Ties, ApiError> {
    let ServiceRequest { optional, restarts_with, depends_on, .. } = request;
    if let Some(name) = optional.iter().chain(restarts_with).find(|name| !depends_on.contains_key(*name)) {
        return Err(invalid(format!("{name} is in `optional` or `restarts_with`, but not in `depends_on`")));
    }
    let [optional, restarts_with] = [optional, restarts_with].map(|names| names.iter().cloned().collect());
    Ok(model::Ties { optional, restarts_with })
}

fn hooks(given: &[ServiceHook]) -> Result<Vec<Hook>, ApiError> {
    let hook = |ServiceHook { command, env, user, working_dir, privileged }| match command
        .first()
        .is_none_or(String::is_empty)
    {
        true => Err(invalid("a hook has no command")),
        false => Ok(Hook { command, env, user, working_dir, is_privileged: privileged }),
    };
    given.iter().cloned().map(hook).collect()
}

fn tar_hook(ServicePoint { tar, path, user }: ServicePoint) -> Result<model::TarHook, ApiError> {
    let is_plain = path.starts_with('/') && !path.split('/').any(|part| part == "..");
    match is_plain && tar.first().is_some_and(|program| !program.is_empty()) {
        true => Ok(model::TarHook { command: tar, user, path }),
        false => Err(invalid("`point` needs a command in `tar`, and an absolute `path`")),
    }
}

/// Lets a container use the namespaces or volumes of other services' containers.
fn share(
    container: &mut RunRequest,
    shares: &[ServiceShare],
    names: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    for ServiceShare { option, service, read_only } in shares {
        let other = names
            .get(service)
            .ok_or_else(|| invalid(format!("it uses {service}, which has no single container")))?;
        let value = match option.as_str() {
            "link" => {
                for link in container.options.get_mut(option).into_iter().flatten() {
                    if let Some(alias) = link.strip_prefix(&format!("{service}:")) {
                        *link = format!("{other}:{alias}");
                    }
                }
                continue;
            }
            "volumes-from" => format!("{other}{}", if *read_only { ":ro" } else { "" }),
            "network" | "pid" | "ipc" => format!("container:{other}"),
            _ => return Err(invalid(format!("containers cannot share {option:?}"))),
        };
        match option.as_str() {
            "network" => container.network = Some(value),
            _ => container.options.entry(option.clone()).or_default().push(value),
        }
    }
    Ok(())
}

/// The name under which hosts build the image of a service, if they do.
/// `is_limited`: the name must be one of the project's, whatever its container is called.
fn own_image(
    project: &SessionId,
    request: &ServiceRequest,
    inputs: &ComposeSetup,
    is_limited: bool,
) -> Option<String> {
    let owner =
        if is_limited { format!("{project}-{}", request.name) } else { container_name(project, request) };
    let name = || built_name(&owner, builds_of(request), &inputs.bases);
    request.build.is_some().then(name)
}

/// Gives each build its first tag. One that is also a service's own gets the same, so it runs once.
fn name_builds(
    project: &SessionId,
    requests: &mut [ServiceRequest],
    inputs: &[ComposeSetup],
    is_limited: bool,
) {
    let own = requests
        .iter()
        .zip(inputs)
        .map(|(it, inputs)| it.build.clone().zip(own_image(project, it, inputs, is_limited)));
    let own: Vec<Option<(ServiceBuild, String)>> = own.collect();
    for ((request, inputs), built) in requests.iter_mut().zip(inputs).zip(&own) {
        let unnamed = request.earlier_builds.clone();
        for (at, earlier) in request.earlier_builds.iter_mut().enumerate() {
            let name = match own.iter().flatten().find(|(other, _)| is_same_build(other, earlier)) {
                Some((_, name)) => name.clone(),
                None => built_name(&format!("{project}-base"), &unnamed[..=at], &inputs.bases),
            };
            earlier.build.tags.insert(0, name);
        }
        if let Some((build, (_, name))) = request.build.as_mut().zip(built.as_ref()) {
            build.build.tags.insert(0, name.clone());
            request.container.image.clone_from(name);
        }
    }
}

impl NodeApi {
    /// The services in the order of the request, without versions. In a dry run, archives need not
    /// exist.
    pub(super) async fn read_services(
        &self,
        project: &SessionId,
        deploy: &DeployRequest,
        known: Option<&Project>,
    ) -> Result<Vec<model::Service>, ApiError> {
        let (mut requests, is_dry) = (deploy.services.clone(), deploy.dry_run);
        let inputs = self.choose_builds(&mut requests, deploy.on.as_deref(), known).await;
        name_builds(project, &mut requests, &inputs, !self.caller.rights.has(Permission::Host));
        let single = requests.iter().filter(|it| !it.global && it.replicas.unwrap_or(1) == 1);
        let names: BTreeMap<String, String> =
            single.map(|it| (it.name.clone(), container_name(project, it))).collect();
        let mut services = Vec::new();
        for (mut request, inputs) in requests.into_iter().zip(inputs) {
            let name = request.name.clone();
            let read = async {
                share(&mut request.container, &request.shares, &names)?;
                let mut service =
                    self.core.group.with_state(|state| self.read_service(state, project, &request))?;
                self.core.group.with_state(|state| {
                    super::web::add(state, project.as_str(), &request.web, &mut service)
                })?;
                if let Some(setup) = &mut service.container.service {
                    setup.compose = inputs.into();
                }
                compose::describe(&mut service, &request, &deploy.compose, known);
                self.add_archives(&mut service, request, is_dry).await.map(|()| service)
            };
            services.push(
                read.await
                    .map_err(|error| ApiError { message: about_service(&name, &error.message), ..error })?,
            );
        }
        Ok(services)
    }

    fn read_service(
        &self,
        state: &ControlState,
        project: &SessionId,
        request: &ServiceRequest,
    ) -> Result<model::Service, ApiError> {
        let (name, container_name) = (request.name.clone(), container_name(project, request));
        let needs = request.depends_on.iter().map(|(name, condition)| match condition {
            ServiceCondition::Started => (name.clone(), Condition::Started),
            ServiceCondition::Healthy => (name.clone(), Condition::Healthy),
            ServiceCondition::Completed => (name.clone(), Condition::Completed),
        });
        let shares: BTreeSet<String> = request.shares.iter().map(|it| it.service.clone()).collect();
        let implied = shares
            .iter()
            .filter(|it| !request.depends_on.contains_key(*it))
            .map(|it| (it.clone(), Condition::Started));
        let published = |it: &ServicePort| match it.port.min(it.target) {
            0 => Err(invalid("0 is not a port")),
            _ => Ok(Published {
                ip: it.ip,
                port: it.port,
                target: it.target,
                proxy_protocol: it.proxy_protocol,
            }),
        };
        let label = |(key, value): (&String, &String)| LabelRequirement {
            key: key.clone(),
            value: Some(value.clone()),
        };
        let (labels, arch) =
            (request.node_labels.iter().map(label).collect(), request.arch.as_deref().map(arch_of_go));
        Ok(model::Service {
            container: container(state, project, request, &container_name)?,
            stays_home: Default::default(),
            walls: Default::default(),
            web: Default::default(),
            elasticity: Default::default(),
            tar_hook: request.point.clone().map(tar_hook).transpose()?.into(),
            cache: super::caches::settings(request)?.into(),
            routine: super::jobs_and_hooks::read(request)?.into(),
            ties: ties(request)?.into(),
            copies: if request.global {
                Copies::Global
            } else {
                Copies::Replicas(request.replicas.unwrap_or(1))
            },
            places: PlacementConstraints {
                on: request
                    .node
                    .iter()
                    .map(|node| named(self.core.me, state, node))
                    .collect::<Result<_, _>>()?,
                requirements: Requirements {
                    labels,
                    arch: arch.map(str::to_owned),
                    ..Requirements::default()
                },
            },
            needs: needs.chain(implied).collect(),
            shares: shares.into_iter().collect(),
            update: update(request.update),
            published: request.published.iter().map(published).collect::<Result<_, _>>()?,
            exposed: request.exposed.clone(),
            name,
            container_name,
        })
    }

    async fn add_archives(
        &self,
        service: &mut model::Service,
        request: ServiceRequest,
        is_dry: bool,
    ) -> Result<(), ApiError> {
        let Some(setup) = service.container.service.as_deref_mut() else { return Ok(()) };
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
        let has_own = request.build.is_some();
        for ServiceBuild { mut build, name, .. } in request.earlier_builds.into_iter().chain(request.build) {
            let context = find(&build.context).await?;
            // Not every name of a project or a service makes a name of an image.
            let name = name.filter(|it| !build.tags.contains(it) && it.parse::<ImageReference>().is_ok());
            build.tags.extend(name);
            setup.compose.earlier_builds.push(BuildSpec { context, ..self.checked_build(build)? });
        }
        setup.build = setup.compose.earlier_builds.pop_if(|_| has_own);
        let targets =
            setup.files.iter().map(|it| &it.target).chain(setup.folders.iter().map(|it| &it.target));
        match targets.chain(setup.secrets.iter().map(|it| &it.target)).find(|target| !target.starts_with('/'))
        {
            Some(target) => Err(invalid(format!("the target {target:?} of a mount is not an absolute path"))),
            None => Ok(()),
        }
    }
}

fn container(
    state: &ControlState,
    project: &SessionId,
    request: &ServiceRequest,
    name: &str,
) -> Result<ContainerSpec, ApiError> {
    let mut run = RunRequest { name: None, restart: None, keep: true, ..request.container.clone() };
    run.network = request.networks.first().map(|network| network.name.clone()).or(run.network);
    // The digest decides whether an image is pulled.
    run.options.retain(|option, values| option != "pull" || *values == ["never"]);
    if request.build.is_some() || run.image.parse().is_ok_and(|image: ImageReference| image.is_id()) {
        run.options.insert("pull".to_owned(), vec!["never".to_owned()]);
    }
    let mut container = run_spec(run, 1)?.container;
    // Traefik and others name their services after the first two.
    let labels =
        [("com.docker.compose.project", project.as_str()), ("com.docker.compose.service", &request.name)];
    let labels = labels.into_iter().chain([(SESSION_LABEL, project.as_str())]);
    container.labels.extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let is_shared =
        |name: &&str| request.global || request.volumes.iter().any(|it| it.shared && it.name == *name);
    let volume = |it: &ServiceVolume| {
        let ServiceVolume { name, external, driver, options, labels, .. } = it.clone();
        VolumeSpec { name, is_external: external, driver, options, labels }
    };
    container.service = Some(Box::new(ServiceSetup {
        project: project.to_string(),
        service: request.name.clone(),
        restart: match request.restart {
            ServiceRestart::No => Restart::No,
            ServiceRestart::OnFailure => Restart::OnFailure,
            ServiceRestart::Always => Restart::Always,
        },
        networks: request.networks.iter().map(|it| attachment(it.clone(), [&request.name, name])).collect(),
        volumes: request.volumes.iter().map(volume).collect(),
        loose_volumes: container.named_volumes().into_iter().filter(is_shared).map(str::to_owned).collect(),
        secrets: request
            .secrets
            .iter()
            .map(|secret| secret_mount(state, project.as_str(), secret))
            .collect::<Result<_, _>>()?,
        hooks: Hooks { post_start: hooks(&request.post_start)?, pre_stop: hooks(&request.pre_stop)? }.into(),
        ..ServiceSetup::default()
    }));
    Ok(container)
}
