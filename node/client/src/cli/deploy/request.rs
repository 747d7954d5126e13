//! Turns the services of a compose file into those of a request.

use std::path::{Path, PathBuf};

use longshore_compose::{self as compose, Networking, Project};
use longshore_model::container::{PortMapping, Protocol};
use longshore_model::messages::api::ServiceError;

use super::UpArgs;
use super::builds::{Builds, pairs};
use super::mounts::Packer;
use super::secrets::secrets;
use crate::cli::cli_context::CliContext;
use crate::cli::error::CliError;
use longshore_api::types::*;

/// The services of a request, whose files and build contexts have been packed.
pub(super) struct PackedServices {
    pub(super) services: Vec<ServiceRequest>,
    /// For the user.
    pub(super) notes: Vec<String>,
}

/// Converts all services, and sends their files unless it is a dry run. `known`: the project as it
/// is deployed.
pub(super) async fn services(
    cli: &mut CliContext<'_>,
    project: &Project,
    known: Option<&ProjectView>,
    args: &UpArgs,
) -> Result<PackedServices, CliError> {
    let limit = cli.client.list_contexts().await?.context_max_bytes;
    let mut packer = if args.dry_run {
        Packer::without_sending(project, known, limit)
    } else {
        Packer::new(project, known, limit)
    };
    let mut builds = if args.build.is_some() { Builds::forced(project) } else { Builds::new(project) };

    let mut services = Vec::new();
    for (name, service) in &project.services {
        let with_place = |error: CliError| CliError {
            message: format!("{}: service {name}: {}", service.place, error.message),
            ..error
        };
        let mut request = without_files(project, name, service);
        request.secrets = secrets(project, service).map_err(with_place)?;
        if let Some(cache) = &service.cache {
            add_cache(project, cache, &mut request);
        }
        request.web = super::web::web(project, &service.web).map_err(with_place)?;
        builds.add(cli, &mut packer, service, &mut request).await.map_err(with_place)?;
        packer.mount(cli, service, &mut request).await.map_err(with_place)?;

        for variable in request.secrets.iter().filter_map(|secret| secret.variable.as_ref()) {
            packer.note(format!("`docker inspect` shows the secret in the variable {variable} of {name}"));
        }
        if request.container.ports.iter().any(|port| port.ends_with("/udp")) {
            packer.note(format!("the UDP ports of {name} are only open on the hosts of its containers"));
        }
        services.push(request);
    }
    Ok(PackedServices { services, notes: packer.into_notes() })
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

/// Removes from `depends_on` the services that `--no-deps` has left out of the deploy. A dependency
/// that runs stays, since it orders the starts after a failover. `known`: the project as it is
/// deployed, if it is.
pub(super) fn drop_absent_needs(
    service: &mut ServiceRequest,
    project: &Project,
    known: Option<&ProjectView>,
) {
    let deployed = known.map(|view| view.services.as_slice()).unwrap_or_default();
    let runs = |name: &String| deployed.iter().any(|other| other.name == *name && other.ready > 0);
    service.depends_on.retain(|name, _| project.services.contains_key(name) || runs(name));
}

/// Where the compose files are, and their own names for networks and volumes.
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

/// The request for a service, with all settings for which no file has to be read.
fn without_files(project: &Project, name: &str, service: &compose::Service) -> ServiceRequest {
    let compose::Update { parallelism, delay_ms, monitor_ms, stops_first } = service.update;
    let convert_share = |share: &compose::Share| ServiceShare {
        option: share.option.to_owned(),
        service: share.service.clone(),
        read_only: share.read_only,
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
        shares: service.shares.iter().map(convert_share).collect(),
        exposed: service.exposed.clone(),
        allow: service.allow.clone(),
        routine: routine(&service.routine),
        update: ServiceUpdate { parallelism, delay_ms, monitor_ms, stops_first },
        node: service.placement.node.clone(),
        node_labels: service.placement.labels.clone(),
        arch: service.placement.arch.clone(),
        ..ServiceRequest::default()
    };
    add_networks(project, service, &mut request);
    add_ports(service, &mut request);
    request
}

/// For a Redis service that the fleet's cache replaces. Tells the node the cache's settings, and
/// where Redis may have left data.
fn add_cache(project: &Project, given: &compose::Cache, request: &mut ServiceRequest) {
    let mut cache = ServiceCache {
        max_bytes: given.max_bytes,
        policy: given.policy.clone(),
        start_empty: given.starts_empty,
        ..ServiceCache::default()
    };
    for mount in given.mounts.iter().filter(|mount| !mount.read_only) {
        match &mount.source {
            compose::Source::Volume { key, .. } => {
                cache.volumes.extend(project.volumes.get(key).map(|volume| volume.name.clone()));
            }
            compose::Source::Local { path, written, .. } if may_have_files(path) => {
                cache.folders.push(written.clone());
            }
            compose::Source::Host(path) if longshore_model::projects::can_have_data(path) => {
                cache.folders.push(path.clone());
            }
            _ => {}
        }
    }
    request.cache = Some(cache);

    if let Some(password) = &given.password {
        request.secrets.push(ServiceSecret {
            name: "requirepass".to_owned(),
            value: Some(data_encoding::BASE64.encode(password.as_bytes())),
            target: "/run/secrets/requirepass".to_owned(),
            ..ServiceSecret::default()
        });
    }
}

/// A folder that cannot be read counts too: Redis has used it, and given it to its own user.
fn may_have_files(path: &Path) -> bool {
    path.is_dir() && !path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

fn hook(hook: &compose::Hook) -> ServiceHook {
    let compose::Hook { command, environment, user, working_dir, is_privileged } = hook.clone();
    ServiceHook { command, env: pairs(&environment), user, working_dir, privileged: is_privileged }
}

/// The settings of a service that `docker run` has too, without mounts, networks and published
/// ports.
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
        // A name without a value removes the variable, even if the image sets it.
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

fn add_networks(project: &Project, service: &compose::Service, request: &mut ServiceRequest) {
    match &service.networking {
        Networking::Networks(used) => {
            request.networks =
                used.iter().map(|(key, attachment)| network(&project.networks[key], attachment)).collect();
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
}

/// Adds each port of the service to `published` if the fleet's proxies can serve it, or else to the
/// ports that Docker publishes. The proxies serve fixed TCP ports of containers that their host can
/// reach. `request` must have its networks already.
fn add_ports(service: &compose::Service, request: &mut ServiceRequest) {
    let is_open_bridge = |network: &ServiceNetwork| {
        !network.internal && network.driver.as_deref().is_none_or(|driver| driver == "bridge")
    };
    let is_reachable =
        request.networks.iter().any(is_open_bridge) || request.container.network.as_deref() == Some("bridge");

    for port in &service.ports {
        let suits_proxy = is_reachable && !port.is_udp && !port.is_host_mode;
        if suits_proxy && let Some(number) = port.published {
            let published = ServicePort {
                ip: port.host_ip.filter(|ip| !ip.is_unspecified()),
                port: number,
                target: port.target,
                proxy_protocol: port.has_proxy_protocol,
            };
            if !request.published.contains(&published) {
                request.published.push(published);
            }
        } else {
            let protocol = if port.is_udp { Protocol::Udp } else { Protocol::Tcp };
            let mapping =
                PortMapping { ip: port.host_ip, host_port: port.published, port: port.target, protocol };
            request.container.ports.push(mapping.to_string());
        }
    }
}

/// A network of the project, together with how one service is attached to it.
fn network(network: &compose::Network, attachment: &compose::Attachment) -> ServiceNetwork {
    let compose::Network {
        name, is_external, driver, options, labels, is_internal, has_ipv6, subnets, ..
    } = network.clone();
    let compose::Attachment { aliases, ipv4, ipv6, mac, interface } = attachment.clone();
    let subnets = subnets.into_iter().map(|entry| NetworkRange {
        subnet: entry.subnet,
        gateway: entry.gateway,
        range: entry.range,
    });

    ServiceNetwork {
        name,
        external: is_external,
        driver,
        options,
        labels,
        internal: is_internal,
        has_ipv6,
        subnets: subnets.collect(),
        aliases,
        ipv4,
        ipv6,
        mac,
        interface,
    }
}

fn cron_schedule(given: &compose::Schedule) -> CronSchedule {
    CronSchedule {
        cron: given.cron.clone(),
        timezone: given.timezone.clone(),
        queues: given.queues,
        skips_missed: given.skips_missed,
    }
}

/// What the fleet runs by itself for a service: its job, its `pre_start` hooks, and image updates.
fn routine(given: &compose::Routine) -> ServiceRoutine {
    let job = given.job.as_ref().map(|job| JobTriggers {
        schedules: job.schedules.iter().map(cron_schedule).collect(),
        refuses_manual: job.refuses_manual,
    });
    let pre_start = given
        .pre_start
        .iter()
        .map(|(image, process)| PreStartHook { image: image.clone(), process: hook(process) });
    let update = given.update.as_ref().map(|update| ImageUpdates {
        schedule: update.schedule.as_ref().map(cron_schedule),
        min_age_ms: update.min_age_ms,
        skips_point: update.skips_point,
    });
    ServiceRoutine { job, pre_start: pre_start.collect(), timeout_ms: given.timeout_ms, update }
}
