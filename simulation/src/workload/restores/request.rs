//! What the compose files of the profile say.

use longshore_api::types::*;

use crate::engine::projects::JOB_LABEL;
use crate::engine::servers::STARTUP_LABEL;
use crate::observation::applications::{JOB, SERVICE_LABEL};
use crate::observation::restores::{Command, PRODUCTION, Startup};
use crate::plan::restores::RestoreLoad;

pub(super) const IMAGE: &str = "registry.example/app:1";
pub(super) const SHARED_VOLUME: &str = "uploads";
/// A project without data, and its only service.
pub(super) const SITE: &str = "site";

const MONITOR_MS: u64 = 1_500;
const SITE_PORT: u16 = 8_000;

/// The name of the service at this place of the chain.
pub(super) fn service_name(at: usize) -> String {
    format!("s{}", at + 1)
}

fn service(project: &str, name: &str) -> ServiceRequest {
    let container = RunRequest {
        image: IMAGE.to_owned(),
        labels: [(SERVICE_LABEL.to_owned(), name.to_owned())].into(),
        ..RunRequest::default()
    };
    ServiceRequest {
        name: name.to_owned(),
        container,
        networks: vec![ServiceNetwork { name: format!("{project}_default"), ..ServiceNetwork::default() }],
        update: ServiceUpdate { monitor_ms: Some(MONITOR_MS), ..ServiceUpdate::default() },
        ..ServiceRequest::default()
    }
}

fn server(project: &str, name: &str, startup: Startup, port: u16) -> ServiceRequest {
    let mut server = service(project, name);
    let startup = serde_json::to_string(&startup).expect("numbers can be written as JSON");
    server.container.labels.insert(STARTUP_LABEL.to_owned(), startup);
    server.restart = ServiceRestart::Always;
    server.published.push(ServicePort { port, target: 80, ..ServicePort::default() });
    server
}

/// The services of the chain come first, in their order.
pub(super) fn production(load: &RestoreLoad) -> DeployRequest {
    let mut services: Vec<ServiceRequest> = Vec::new();
    for (at, shape) in load.chain.iter().enumerate() {
        let name = service_name(at);
        let mut server = server(PRODUCTION, &name, shape.startup, SITE_PORT + 1 + at as u16);
        if shape.has_volume {
            server.container.volumes.push(format!("{PRODUCTION}_{name}:/data"));
        }
        if let Some(needed) = services.last() {
            server.depends_on.insert(needed.name.clone(), ServiceCondition::Healthy);
        }
        services.push(server);
    }

    if load.has_job {
        let mut job = service(PRODUCTION, JOB);
        job.container.labels.insert(JOB_LABEL.to_owned(), JOB.to_owned());
        job.container.volumes.clone_from(&services[0].container.volumes);
        services[0].depends_on.insert(JOB.to_owned(), ServiceCondition::Completed);
        services.push(job);
    }
    if load.has_shared_volume {
        let volume =
            ServiceVolume { name: SHARED_VOLUME.to_owned(), shared: true, ..ServiceVolume::default() };
        services[0].volumes.push(volume);
        services[0].container.volumes.push(format!("{SHARED_VOLUME}:/uploads"));
    }
    let mut compose = ComposeProject::default();
    if load.commands.contains(&Command::DeleteData) {
        // Only volumes with the project's labels are deleted.
        let keys = (0..load.chain.len()).map(service_name);
        compose.volume_keys = keys.map(|key| (format!("{PRODUCTION}_{key}"), key)).collect();
    }
    DeployRequest { services, compose, ..DeployRequest::default() }
}

pub(super) fn site(startup: Startup) -> DeployRequest {
    DeployRequest { services: vec![server(SITE, SITE, startup, SITE_PORT)], ..DeployRequest::default() }
}
