//! Turns the services of a compose file into those of a request.

use std::path::PathBuf;

use longshore_compose::{self as compose, Networking, Project};
use longshore_model::container::{PortMapping, Protocol};
use longshore_model::messages::api::ServiceError;

use super::builds::{Builds, pairs};
use super::mounts::Packer;
use super::secrets::secrets;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use longshore_api::types::*;

/// The services, and notes for the user. `known`: the project as it is. `sends`: otherwise files
/// are only read.
pub(super) async fn services(
    cli: &mut CliContext<'_>,
    project: &Project,
    known: Option<&ProjectView>,
    sends: bool,
    forces_builds: bool,
) -> Result<(Vec<ServiceRequest>, Vec<String>), CliError> {
    let limit = cli.client.list_contexts().await?.context_max_bytes;
    let (mut packer, mut all) = (Packer::new(project, known, limit, sends), Vec::new());
    let mut builds = Builds::new(project, forces_builds);
    for (name, service) in &project.services {
        let at = |error: CliError| CliError {
            message: format!("{}: service {name}: {}", service.place, error.message),
            ..error
        };
        let mut request = plain(project, name, service);
        request.secrets = secrets(project, service).map_err(at)?;
        service.cache.iter().for_each(|cache| add_cache(project, cache, &mut request));
        request.web = super::web::web(project, &service.web).map_err(at)?;
        builds.add(cli, &mut packer, service, &mut request).await.map_err(at)?;
        packer.mount(cli, service, &mut request).await.map_err(at)?;
        for variable in request.secrets.iter().filter_map(|secret| secret.variable.as_ref()) {
            packer.note(format!("`docker inspect` shows the secret in the variable {variable} of {name}"));
        }
        if request.container.ports.iter().any(|port| port.ends_with("/udp")) {
            packer.note(format!("the UDP ports of {name} are only open on the hosts of its containers"));
        }
        all.push(request);
    }
    Ok((all, packer.into_notes()))
}

/// Adds file and line to an error of the node that begins with `service NAME: KEY: `.
pub(super) fn located(error: impl Into<CliError>, project: &Project) -> CliError {
    let mut error = error.into();
    let place = ServiceError::parse(&error.message)
        .and_then(|parts| Some(project.services.get(parts.service)?.place_of(parts.key, parts.detail)));
    if let Some(place) = place {
        error.message = format!("{place}: {}", error.message);
    }
    error
}

/// After `--no-deps`. A dependency that runs stays, since it orders the starts after a failover.
pub(super) fn drop_absent_needs(
    service: &mut ServiceRequest,
    project: &Project,
    known: Option<&ProjectView>,
) {
    let runs =
        |name: &String| known.iter().flat_map(|it| &it.services).any(|it| it.name == *name && it.ready > 0);
    service.depends_on.retain(|name, _| project.services.contains_key(name) || runs(name));
}

pub(super) fn compose_project(project: &Project) -> ComposeProject {
    let texts = |paths: &[PathBuf]| paths.iter().map(|path| path.display().to_string()).collect();
    let networks = project.networks.iter().filter(|(_, network)| !network.is_external);
    let volumes = project.volumes.iter().filter(|(_, volume)| !volume.is_external);
    ComposeProject {
        folder: project.folder.display().to_string(),
        files: texts(&project.files),
        env_files: texts(&project.env_files),
        network_keys: networks.map(|(key, network)| (network.name.clone(), key.clone())).collect(),
        volume_keys: volumes.map(|(key, volume)| (volume.name.clone(), key.clone())).collect(),
        old_names: project.has_old_names,
    }
}

/// All that needs no file.
fn plain(project: &Project, name: &str, service: &compose::Service) -> ServiceRequest {
    let compose::Update { parallelism, delay_ms, monitor_ms, stops_first } = service.update;
    let share = |it: &compose::Share| ServiceShare {
        option: it.option.to_owned(),
        service: it.service.clone(),
        read_only: it.read_only,
    };
    let condition = |(name, condition): (&String, &compose::Condition)| match condition {
        compose::Condition::Started => (name.clone(), ServiceCondition::Started),
        compose::Condition::Healthy => (name.clone(), ServiceCondition::Healthy),
        compose::Condition::Completed => (name.clone(), ServiceCondition::Completed),
    };
    let mut request = ServiceRequest {
        name: name.to_owned(),
        container: container(service),
        pull_after_ms: service.pull_after_ms,
        restart: match service.restart {
            compose::Restart::No => ServiceRestart::No,
            compose::Restart::OnFailure => ServiceRestart::OnFailure,
            compose::Restart::Always => ServiceRestart::Always,
        },
        restarts_max: service.restarts_max,
        replicas: if let compose::Copies::Replicas(count) = service.copies { Some(count) } else { None },
        global: service.copies == compose::Copies::Global,
        depends_on: service.depends_on.iter().map(condition).collect(),
        optional: service.optional.iter().cloned().collect(),
        restarts_with: service.restarts_with.iter().cloned().collect(),
        post_start: service.post_start.iter().map(hook).collect(),
        pre_stop: service.pre_stop.iter().map(hook).collect(),
        shares: service.shares.iter().map(share).collect(),
        exposed: service.exposed.clone(),
        allow: service.allow.clone(),
        routine: routine(&service.routine),
        update: ServiceUpdate { parallelism, delay_ms, monitor_ms, stops_first },
        node: service.placement.node.clone(),
        node_labels: service.placement.labels.clone(),
        arch: service.placement.arch.clone(),
        ..ServiceRequest::default()
    };
    connect(project, service, &mut request);
    request
}

fn add_cache(project: &Project, given: &compose::Cache, request: &mut ServiceRequest) {
    let mut cache = ServiceCache {
        max_bytes: given.max_bytes,
        policy: given.policy.clone(),
        start_empty: given.starts_empty,
        ..ServiceCache::default()
    };
    // A folder that only Redis's user can read has been used by it.
    let has_files =
        |path: &std::path::Path| path.is_dir() && !path.read_dir().is_ok_and(|mut all| all.next().is_none());
    for mount in given.mounts.iter().filter(|it| !it.read_only) {
        match &mount.source {
            compose::Source::Volume { key, .. } => {
                cache.volumes.extend(project.volumes.get(key).map(|it| it.name.clone()))
            }
            compose::Source::Local { path, written, .. } if has_files(path) => {
                cache.folders.push(written.clone())
            }
            compose::Source::Host(path) if longshore_model::projects::can_have_data(path) => {
                cache.folders.push(path.clone())
            }
            _ => {}
        }
    }
    request.secrets.extend(given.password.iter().map(|it| ServiceSecret {
        name: "requirepass".to_owned(),
        value: Some(data_encoding::BASE64.encode(it.as_bytes())),
        target: "/run/secrets/requirepass".to_owned(),
        ..ServiceSecret::default()
    }));
    request.cache = Some(cache);
}

fn hook(hook: &compose::Hook) -> ServiceHook {
    let compose::Hook { command, environment, user, working_dir, is_privileged } = hook.clone();
    ServiceHook { command, env: pairs(&environment), user, working_dir, privileged: is_privileged }
}

fn container(service: &compose::Service) -> RunRequest {
    let mut options = service.options.clone();
    if !service.exposed.is_empty()
        && !options.contains_key("expose")
        && matches!(service.networking, Networking::Networks(_))
    {
        options.insert("expose".to_owned(), service.exposed.iter().map(u16::to_string).collect());
    }
    RunRequest {
        image: service.image.clone().unwrap_or_default(),
        name: service.container_name.clone(),
        command: service.command.clone().unwrap_or_default(),
        entrypoint: service.entrypoint.clone(),
        env: [pairs(&service.environment), service.unset.clone()].concat(),
        memory_bytes: service.memory_bytes,
        cpu_millis: service.cpu_millis,
        labels: service.labels.clone(),
        user: service.user.clone(),
        working_dir: service.working_dir.clone(),
        stop_grace_s: service.stop_grace_s,
        options,
        ..RunRequest::default()
    }
}

/// Adds the networks and the ports. The proxies serve fixed TCP ports of containers that a host can
/// reach; the engine publishes the others.
fn connect(project: &Project, service: &compose::Service, request: &mut ServiceRequest) {
    match &service.networking {
        Networking::Networks(used) => {
            request.networks = used.iter().map(|(key, it)| network(&project.networks[key], it)).collect()
        }
        Networking::Mode(mode) => request.container.network = Some(mode.clone()),
        Networking::Service(other) => {
            request.shares.push(ServiceShare {
                option: "network".to_owned(),
                service: other.clone(),
                read_only: false,
            });
        }
    }
    let is_bridge =
        |it: &ServiceNetwork| !it.internal && it.driver.as_deref().is_none_or(|driver| driver == "bridge");
    let is_reachable =
        request.networks.iter().any(is_bridge) || request.container.network.as_deref() == Some("bridge");
    for port in &service.ports {
        let (ip, target) = (port.host_ip.filter(|ip| !ip.is_unspecified()), port.target);
        match port.published.filter(|_| is_reachable && !port.is_udp && !port.is_host_mode) {
            Some(number) => {
                let published =
                    ServicePort { ip, port: number, target, proxy_protocol: port.has_proxy_protocol };
                request.published.extend((!request.published.contains(&published)).then_some(published));
            }
            None => {
                let protocol = if port.is_udp { Protocol::Udp } else { Protocol::Tcp };
                let mapping =
                    PortMapping { ip: port.host_ip, host_port: port.published, port: target, protocol };
                request.container.ports.push(mapping.to_string());
            }
        }
    }
}

fn network(network: &compose::Network, attachment: &compose::Attachment) -> ServiceNetwork {
    let compose::Network {
        name, is_external, driver, options, labels, is_internal, has_ipv6, subnets, ..
    } = network.clone();
    let compose::Attachment { aliases, ipv4, ipv6, mac, interface } = attachment.clone();
    let subnets = subnets.into_iter().map(|it| NetworkRange {
        subnet: it.subnet,
        gateway: it.gateway,
        range: it.range,
    });
    let (external, internal, subnets) = (is_external, is_internal, subnets.collect());
    ServiceNetwork {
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
    }
}

fn routine(given: &compose::Routine) -> ServiceRoutine {
    let schedule = |it: &compose::Schedule| CronSchedule {
        cron: it.cron.clone(),
        timezone: it.timezone.clone(),
        queues: it.queues,
        skips_missed: it.skips_missed,
    };
    ServiceRoutine {
        job: given.job.as_ref().map(|it| JobTriggers {
            schedules: it.schedules.iter().map(schedule).collect(),
            refuses_manual: it.refuses_manual,
        }),
        pre_start: given
            .pre_start
            .iter()
            .map(|(image, it)| PreStartHook { image: image.clone(), process: hook(it) })
            .collect(),
        timeout_ms: given.timeout_ms,
        update: given.update.as_ref().map(|it| ImageUpdates {
            schedule: it.schedule.as_ref().map(schedule),
            min_age_ms: it.min_age_ms,
            skips_point: it.skips_point,
        }),
    }
}
