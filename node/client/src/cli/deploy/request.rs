//! Turns the services of a compose file into those of a request.

use std::collections::BTreeMap;
use std::io::Read;

use data_encoding::BASE64;
use longshore_compose::{self as compose, Content, Networking, Project};
use longshore_model::container::{PortMapping, Protocol};
use longshore_model::control::SECRET_BYTES_MAX;
use zeroize::Zeroizing;

use super::mounts::Packer;
use crate::api::types::*;
use crate::cli::build::Packed;
use crate::cli::error::{CliError, Exit};
use crate::cli::session::Session;

/// The services, and notes for the user. `known`: the project as it is. `sends`: otherwise files
/// are only read.
pub(super) async fn services(
    session: &mut Session<'_>,
    project: &Project,
    known: Option<&ProjectView>,
    sends: bool,
) -> Result<(Vec<ServiceRequest>, Vec<String>), CliError> {
    let limit = session.client.list_contexts().await?.context_max_bytes;
    let (mut packer, mut all) = (Packer::new(project, known, limit, sends), Vec::new());
    for (name, service) in &project.services {
        let at = |error: CliError| CliError {
            message: format!("{}: service {name}: {}", service.place, error.message),
            ..error
        };
        let mut request = plain(project, name, service);
        request.secrets = secrets(project, service).map_err(at)?;
        request.build = build(session, &mut packer, project, service).await.map_err(at)?;
        packer.mount(session, service, &mut request).await.map_err(at)?;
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

fn pairs(map: &BTreeMap<String, String>) -> Vec<String> {
    map.iter().map(|(name, value)| format!("{name}={value}")).collect()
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
        restart: match service.restart {
            compose::Restart::No => ServiceRestart::No,
            compose::Restart::OnFailure => ServiceRestart::OnFailure,
            compose::Restart::Always => ServiceRestart::Always,
        },
        replicas: if let compose::Copies::Replicas(count) = service.copies { Some(count) } else { None },
        global: service.copies == compose::Copies::Global,
        depends_on: service.depends_on.iter().map(condition).collect(),
        shares: service.shares.iter().map(share).collect(),
        exposed: service.exposed.clone(),
        update: ServiceUpdate { parallelism, delay_ms, monitor_ms, stops_first },
        node: service.placement.node.clone(),
        node_labels: service.placement.labels.clone(),
        arch: service.placement.arch.clone(),
        ..ServiceRequest::default()
    };
    connect(project, service, &mut request);
    request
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
        env: pairs(&service.environment),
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
    let compose::Attachment { aliases, ipv4, ipv6, mac, .. } = attachment.clone();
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
    }
}

/// In base64. `None`: it is one of the fleet's secrets.
fn value_of(key: &str, content: &Content) -> Result<Option<String>, CliError> {
    let mut bytes = Zeroizing::new(Vec::new());
    match content {
        Content::External(_) => return Ok(None),
        Content::Value(text) => bytes.extend_from_slice(text.as_bytes()),
        Content::File(path) => {
            // Opening a pipe would wait for its writer.
            let file = std::fs::metadata(path).and_then(|found| match found.is_file() {
                true => std::fs::File::open(path),
                false => Err(std::io::Error::other("it is not a regular file")),
            });
            file.and_then(|file| file.take(SECRET_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)).map_err(
                |error| {
                    CliError::new(
                        Exit::Usage,
                        format!("cannot read the secret {key} from {}: {error}", path.display()),
                    )
                },
            )?;
        }
    }
    match bytes.len() {
        ..=SECRET_BYTES_MAX => Ok(Some(BASE64.encode(&bytes))),
        _ => {
            Err(CliError::new(Exit::Usage, format!("{key} has more than the 64 KiB that a secret can have")))
        }
    }
}

/// Configs that are no files travel like secrets.
fn secrets(project: &Project, service: &compose::Service) -> Result<Vec<ServiceSecret>, CliError> {
    let configs = service.configs.iter().map(|grant| (grant, &project.configs[&grant.source]));
    let configs = configs.filter(|(_, content)| !matches!(content, Content::File(_)));
    let secret = |(grant, content): (&compose::Grant, &Content)| {
        let compose::Grant { source, target, uid, gid, mode, variable, .. } = grant.clone();
        let value = value_of(&source, content)?;
        let name = if let Content::External(name) = content { name.clone() } else { source };
        Ok(ServiceSecret { name, value, target, uid, gid, mode, variable })
    };
    service
        .secrets
        .iter()
        .map(|grant| (grant, &project.secrets[&grant.source]))
        .chain(configs)
        .map(secret)
        .collect()
}

/// A service whose image another one builds gets the same build, since it may run on another host.
async fn build(
    session: &mut Session<'_>,
    packer: &mut Packer<'_>,
    project: &Project,
    service: &compose::Service,
) -> Result<Option<ServiceBuild>, CliError> {
    let same =
        project.services.values().filter(|other| other.image.is_some() && other.image == service.image);
    let Some(build) = service.build.as_ref().or_else(|| same.filter_map(|other| other.build.as_ref()).next())
    else {
        return Ok(None);
    };
    let secret = |(id, key): (&String, &String)| {
        let external = || CliError::new(Exit::Usage, format!("a build cannot use the external secret {key}"));
        Ok(SecretValue { id: id.clone(), value: value_of(key, &project.secrets[key])?.ok_or_else(external)? })
    };
    let secrets: Vec<SecretValue> = build.secrets.iter().map(secret).collect::<Result<_, CliError>>()?;
    let archive =
        packer.pack(session, Packed::Context(build.context.clone(), build.dockerfile.clone())).await?;
    let request = BuildRequest {
        dockerfile: archive.dockerfile,
        args: pairs(&build.args),
        target: build.target.clone(),
        no_cache: build.no_cache,
        pull: build.pull,
        platform: build.platform.clone(),
        builder: (archive.needs_buildkit || !secrets.is_empty()).then_some(BuilderName::BuildKit),
        secrets,
        network: build.network.clone().filter(|network| network != "default"),
        hosts: build.hosts.clone(),
        image_labels: pairs(&build.labels),
        ..BuildRequest::new(archive.digest, service.image.iter().chain(&build.tags).cloned().collect())
    };
    Ok(Some(ServiceBuild { build: request, content: archive.content }))
}
