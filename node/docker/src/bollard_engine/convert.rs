//! Converts between our container types and those of the Docker API. Pure.

use std::collections::BTreeMap;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerState as DockerState, ContainerStateStatusEnum,
    ContainerSummary, ContainerSummaryStateEnum, HealthStatusEnum, HostConfig, Mount, MountType, PortBinding,
    PortMap, RestartPolicy as DockerPolicy, RestartPolicyNameEnum,
};
use longshore_api::run_options;
use longshore_model::container::{MountSource, PortMapping, Protocol, RestartPolicy};

use super::super::loaded::shown_name;
use super::super::{Container, ContainerState, NewContainer};
use super::time::unix_time;

const NANO_CPUS_PER_MILLI: i64 = 1_000_000;

/// Builds the request that creates a container, as `docker run` does.
///
/// # Errors If this release does not know an option. A later release may.
pub(crate) fn create_request(container: &NewContainer) -> Result<ContainerCreateBody, String> {
    let base = base_request(container);
    let options = &container.spec.more.options;
    if options.is_empty() {
        return Ok(base);
    }
    let mut request = serde_json::to_value(base).map_err(|error| error.to_string())?;
    run_options::add_to(&mut request, options).map_err(|error| error.to_string())?;
    serde_json::from_value(request).map_err(|error| error.to_string())
}

/// The part of the request that comes from the fields of the spec, without `options`.
fn base_request(container: &NewContainer) -> ContainerCreateBody {
    let spec = &container.spec;
    let mut labels = spec.labels.clone();
    labels.extend(container.labels.clone());
    let ports: Vec<(String, PortBinding)> = spec.ports.iter().map(port_binding).collect();
    let mut bindings = PortMap::default();
    for (port, binding) in ports.iter().cloned() {
        bindings.entry(port).or_default().get_or_insert_default().push(binding);
    }
    ContainerCreateBody {
        image: Some(spec.image.familiar()),
        cmd: some_if(spec.command.clone(), !spec.command.is_empty()),
        // For Docker, an empty list selects the image's entrypoint; a list with an empty string
        // selects none.
        entrypoint: spec.entrypoint.clone().map(|words| match words.is_empty() {
            true => vec![String::new()],
            false => words,
        }),
        env: Some(spec.env.iter().map(ToString::to_string).collect()),
        exposed_ports: Some(bindings.keys().cloned().collect()),
        volumes: Some(spec.mounts.iter().filter_map(anonymous_volume).collect()),
        working_dir: spec.working_dir.clone(),
        user: spec.user.clone(),
        labels: Some(labels.into_iter().collect()),
        stop_timeout: spec.stop_grace_s.map(i64::from),
        host_config: Some(HostConfig {
            binds: Some(spec.mounts.iter().filter_map(bind_entry).collect()),
            mounts: Some(spec.mounts.iter().filter_map(anonymous_read_only_mount).collect()),
            port_bindings: Some(bindings),
            restart_policy: Some(restart_policy(spec.restart)),
            memory: spec.memory_bytes.map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
            nano_cpus: spec.cpu_millis.map(|millis| i64::from(millis) * NANO_CPUS_PER_MILLI),
            network_mode: spec.network.clone(),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

fn some_if<T>(value: T, is: bool) -> Option<T> {
    is.then_some(value)
}

fn port_binding(mapping: &PortMapping) -> (String, PortBinding) {
    let PortMapping { ip, host_port, port, protocol } = *mapping;
    let protocol = match protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    };
    let binding = PortBinding {
        host_ip: ip.map(|ip| ip.to_string()),
        host_port: Some(host_port.map_or_else(String::new, |port| port.to_string())),
    };
    (format!("{port}/{protocol}"), binding)
}

/// A bind mount or named volume, in the syntax of `docker run -v`. Docker creates a missing source.
fn bind_entry(mount: &longshore_model::container::Mount) -> Option<String> {
    match mount.source {
        MountSource::Host(_) | MountSource::Volume(_) => Some(mount.to_string()),
        MountSource::Anonymous => None,
    }
}

fn anonymous_volume(mount: &longshore_model::container::Mount) -> Option<String> {
    let is_writable = mount.source == MountSource::Anonymous && !mount.read_only;
    some_if(mount.target.clone(), is_writable)
}

/// Read-only anonymous volumes need the API of `--mount`: that of `--volume` cannot express them.
fn anonymous_read_only_mount(mount: &longshore_model::container::Mount) -> Option<Mount> {
    let is_read_only = mount.source == MountSource::Anonymous && mount.read_only;
    let volume = Mount {
        target: Some(mount.target.clone()),
        typ: Some(MountType::VOLUME),
        read_only: Some(true),
        ..Mount::default()
    };
    some_if(volume, is_read_only)
}

fn restart_policy(restart: RestartPolicy) -> DockerPolicy {
    let (name, retries) = match restart {
        RestartPolicy::No => (RestartPolicyNameEnum::NO, None),
        RestartPolicy::OnFailure { retries_max } => {
            (RestartPolicyNameEnum::ON_FAILURE, Some(retries_max.into()))
        }
        RestartPolicy::Always => (RestartPolicyNameEnum::ALWAYS, None),
        RestartPolicy::UnlessStopped => (RestartPolicyNameEnum::UNLESS_STOPPED, None),
    };
    DockerPolicy { name: Some(name), maximum_retry_count: retries }
}

/// Converts the inspection of a container.
pub(super) fn container(found: ContainerInspectResponse) -> Container {
    let config = found.config.unwrap_or_default();
    let docker_state = found.state.unwrap_or_default();
    let settings = found.network_settings.unwrap_or_default();
    let mut ports = Vec::new();
    for (port, bindings) in settings.ports.unwrap_or_default() {
        for PortBinding { host_ip, host_port } in bindings.unwrap_or_default() {
            ports.push(format_port(host_ip.as_deref(), host_port.as_deref().unwrap_or_default(), &port));
        }
    }
    ports.sort_unstable();
    let health = docker_state.health.as_ref().and_then(|health| match health.status {
        Some(HealthStatusEnum::HEALTHY) => Some("healthy".to_owned()),
        Some(HealthStatusEnum::UNHEALTHY) => Some("unhealthy".to_owned()),
        _ => None,
    });
    let state = state(&docker_state);
    Container {
        id: found.id.unwrap_or_default(),
        name: without_slash(&found.name.unwrap_or_default()),
        image: shown_name(config.image.unwrap_or_default()),
        state,
        labels: config.labels.unwrap_or_default().into_iter().collect(),
        created_unix_s: found.created.as_deref().and_then(unix_time).map_or(0, |at| at.as_secs()),
        ports,
        health: health.filter(|_| state.is_up()),
    }
}

pub(super) fn state(state: &DockerState) -> ContainerState {
    use ContainerStateStatusEnum as Status;
    match state.status {
        Some(Status::CREATED) => ContainerState::Created,
        Some(Status::RUNNING | Status::STOPPING) => ContainerState::Running,
        Some(Status::PAUSED) => ContainerState::Paused,
        Some(Status::RESTARTING) => ContainerState::Restarting,
        Some(Status::REMOVING | Status::DEAD) => ContainerState::Dead,
        Some(Status::EXITED | Status::EMPTY) | None => {
            ContainerState::Exited { code: state.exit_code.unwrap_or_default() }
        }
    }
}

/// Converts an entry of the container list. Returns `None` if the entry lacks the exit code or the
/// image name; then the container must be inspected.
pub(super) fn listed_container(summary: ContainerSummary) -> Option<Container> {
    use ContainerSummaryStateEnum as Status;
    let status = summary.status.unwrap_or_default();
    let state = match summary.state? {
        Status::CREATED => ContainerState::Created,
        Status::RUNNING | Status::STOPPING => ContainerState::Running,
        Status::PAUSED => ContainerState::Paused,
        Status::RESTARTING => ContainerState::Restarting,
        Status::REMOVING | Status::DEAD => ContainerState::Dead,
        Status::EXITED => ContainerState::Exited { code: exit_code(&status)? },
        Status::EMPTY => return None,
    };
    // The engine lists the image's id instead of its name if the image no longer has that name.
    let image = summary.image.filter(|image| summary.image_id.as_ref() != Some(image))?;
    let mut ports = Vec::new();
    for port in summary.ports.unwrap_or_default() {
        let Some(host_port) = port.public_port else { continue };
        let protocol = port.typ.map_or_else(|| "tcp".to_owned(), |typ| typ.to_string());
        let container_port = format!("{}/{protocol}", port.private_port);
        ports.push(format_port(port.ip.as_deref(), &host_port.to_string(), &container_port));
    }
    ports.sort_unstable();
    let health = match () {
        () if status.ends_with("(healthy)") => Some("healthy".to_owned()),
        () if status.ends_with("(unhealthy)") => Some("unhealthy".to_owned()),
        () => None,
    };
    // Names from links contain a second slash.
    let names = summary.names.unwrap_or_default();
    let own = names.iter().find(|name| !without_slash(name).contains('/'))?;
    Some(Container {
        id: summary.id?,
        name: without_slash(own),
        image: shown_name(image),
        state,
        labels: BTreeMap::from_iter(summary.labels.unwrap_or_default()),
        created_unix_s: summary.created.and_then(|at| u64::try_from(at).ok()).unwrap_or(0),
        ports,
        health: health.filter(|_| state.is_up()),
    })
}

/// Parses `Exited (137) 5 minutes ago`.
fn exit_code(status: &str) -> Option<i64> {
    let rest = status.strip_prefix("Exited (")?;
    rest.split_once(')')?.0.parse().ok()
}

/// Removes the leading slash of the Docker API.
fn without_slash(name: &str) -> String {
    name.strip_prefix('/').unwrap_or(name).to_owned()
}

fn format_port(ip: Option<&str>, host_port: &str, container_port: &str) -> String {
    match ip {
        Some(ip) if ip.contains(':') => format!("[{ip}]:{host_port}->{container_port}"),
        Some(ip) if !ip.is_empty() => format!("{ip}:{host_port}->{container_port}"),
        _ => format!("0.0.0.0:{host_port}->{container_port}"),
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::container::ContainerSpec;
    use serde_json::{Value, json};

    use super::*;

    fn request(change: impl FnOnce(&mut ContainerSpec)) -> Value {
        let mut spec = ContainerSpec::of("nginx".parse().unwrap());
        change(&mut spec);
        let labels = BTreeMap::from([("dev.longshore.token".to_owned(), "1".to_owned())]);
        let new = NewContainer { name: "web".to_owned(), spec, labels };
        serde_json::to_value(create_request(&new).unwrap()).unwrap()
    }

    #[test]
    fn unset_fields_are_omitted_from_the_request() {
        let body = request(|_| {});
        assert_eq!(body["Image"], "nginx:latest");
        assert_eq!(body["Labels"], json!({ "dev.longshore.token": "1" }));
        for absent in ["Cmd", "Entrypoint", "User", "WorkingDir", "StopTimeout", "Tty"] {
            assert_eq!(body[absent], Value::Null, "{absent}");
        }
        for absent in ["Memory", "NanoCpus", "NetworkMode"] {
            assert_eq!(body["HostConfig"][absent], Value::Null, "{absent}");
        }
        assert_eq!(body["HostConfig"]["RestartPolicy"], json!({ "Name": "no" }));
    }

    #[test]
    fn all_fields_are_converted_as_docker_run_does() {
        let body = request(|spec| {
            spec.command = vec!["serve".to_owned()];
            spec.entrypoint = Some(vec![]);
            spec.env = vec!["LEVEL=a=b".parse().unwrap()];
            spec.ports =
                ["8080:80", "[::1]:53:53/udp", "127.0.0.1:8081:80", "9"].map(|p| p.parse().unwrap()).to_vec();
            spec.mounts = ["/etc/app:/app:ro", "data:/data", "/cache", "/frozen:ro"]
                .map(|m| m.parse().unwrap())
                .to_vec();
            spec.restart = RestartPolicy::OnFailure { retries_max: 3 };
            spec.memory_bytes = Some(64 << 20);
            spec.cpu_millis = Some(1500);
            spec.labels = BTreeMap::from([("colour".to_owned(), "blue".to_owned())]);
            spec.user = Some("nobody".to_owned());
            spec.working_dir = Some("/srv".to_owned());
            spec.network = Some("inner".to_owned());
            spec.stop_grace_s = Some(30);
        });
        assert_eq!(body["Cmd"], json!(["serve"]));
        assert_eq!(body["Entrypoint"], json!([""]), "an empty entrypoint overrides the image's");
        assert_eq!(body["Env"], json!(["LEVEL=a=b"]));
        assert_eq!(body["Labels"], json!({ "colour": "blue", "dev.longshore.token": "1" }));
        assert_eq!((&body["User"], &body["WorkingDir"]), (&json!("nobody"), &json!("/srv")));
        assert_eq!(body["StopTimeout"], 30);
        assert_eq!(body["ExposedPorts"], json!({ "80/tcp": {}, "53/udp": {}, "9/tcp": {} }));
        assert_eq!(body["Volumes"], json!({ "/cache": {} }));
        let host = &body["HostConfig"];
        let ports = json!({
            "80/tcp": [{ "HostPort": "8080" }, { "HostIp": "127.0.0.1", "HostPort": "8081" }],
            "53/udp": [{ "HostIp": "::1", "HostPort": "53" }],
            "9/tcp": [{ "HostPort": "" }],
        });
        assert_eq!(host["PortBindings"], ports);
        assert_eq!(host["Binds"], json!(["/etc/app:/app:ro", "data:/data"]));
        assert_eq!(host["Mounts"], json!([{ "Target": "/frozen", "Type": "volume", "ReadOnly": true }]));
        assert_eq!(host["RestartPolicy"], json!({ "Name": "on-failure", "MaximumRetryCount": 3 }));
        assert_eq!((&host["Memory"], &host["NanoCpus"]), (&json!(64 << 20), &json!(1_500_000_000)));
        assert_eq!(host["NetworkMode"], "inner");
    }

    fn summary(change: Value) -> ContainerSummary {
        let mut summary = json!({
            "Id": "4f46", "Names": ["/other/alias", "/web"], "Image": "nginx", "ImageID": "sha256:29c9",
            "Created": 1_700_000_000, "State": "running", "Status": "Up 2 minutes (healthy)", "Labels": { "a": "b" },
            "Ports": [
                { "IP": "::", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp" },
                { "IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp" },
                { "PrivatePort": 443, "Type": "tcp" },
            ],
        });
        summary.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        serde_json::from_value(summary).unwrap()
    }

    #[test]
    fn list_entries_are_converted() {
        let found = listed_container(summary(json!({}))).unwrap();
        assert_eq!((found.id.as_str(), found.name.as_str(), found.image.as_str()), ("4f46", "web", "nginx"));
        assert_eq!(found.ports, ["0.0.0.0:8080->80/tcp", "[::]:8080->80/tcp"]);
        assert_eq!((found.state, found.health.as_deref()), (ContainerState::Running, Some("healthy")));
        assert_eq!((found.created_unix_s, found.labels["a"].as_str()), (1_700_000_000, "b"));
        let ended = |status: &str| listed_container(summary(json!({ "State": "exited", "Status": status })));
        let code = |status| ended(status).map(|found| found.state);
        assert_eq!(code("Exited (137) 5 minutes ago"), Some(ContainerState::Exited { code: 137 }));
        assert_eq!(code("Exited (-1) 5 minutes ago"), Some(ContainerState::Exited { code: -1 }));
        assert_eq!(code("Ended"), None, "the container must be inspected");
        let id_only = summary(json!({ "Image": "sha256:29c9" }));
        assert_eq!(listed_container(id_only), None, "the container must be inspected for the image's name");
        for (state, expected) in [
            ("created", ContainerState::Created),
            ("paused", ContainerState::Paused),
            ("restarting", ContainerState::Restarting),
            ("removing", ContainerState::Dead),
            ("dead", ContainerState::Dead),
        ] {
            let found = listed_container(summary(json!({ "State": state, "Status": "" }))).unwrap();
            assert_eq!((found.state, found.health), (expected, None));
        }
    }
}
