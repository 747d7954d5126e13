//! What a deploy does as `docker compose up` does: labels, names, and the services that it leaves
//! alone. Also the notes on what differs.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::container::{ComposeSetup, VolumeSpec};
use longshore_model::projects::{self as model, Project};

use crate::service::NodeApi;

const COMPOSE_LABELS: &str = "com.docker.compose.";

/// The labels that Compose gives to a container, and that a host cannot work out itself.
fn compose_labels(service: &model::Service, project: &ComposeProject) -> BTreeMap<String, String> {
    let mut dependencies = Vec::new();
    for (name, condition) in &service.needs {
        let condition = match condition {
            model::Condition::Started => "service_started",
            model::Condition::Healthy => "service_healthy",
            model::Condition::Completed => "service_completed_successfully",
        };
        // Compose's format is `SERVICE:CONDITION:RESTART`.
        dependencies.push(format!("{name}:{condition}:false"));
    }
    let labels = [
        ("project.working_dir", project.folder.clone()),
        ("project.config_files", project.files.join(",")),
        ("project.environment_file", project.env_files.join(",")),
        ("depends_on", dependencies.join(",")),
    ];
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    labels.map(|(name, value)| (format!("{COMPOSE_LABELS}{name}"), value)).collect()
}

/// The keys in the compose file of the `used` networks or volumes, by their names. External ones
/// have none in `keys`.
fn keys_in_file(keys: &BTreeMap<String, String>, used: Vec<String>) -> BTreeMap<String, String> {
    used.into_iter().filter_map(|name| keys.get(&name).map(|key| (name, key.clone()))).collect()
}

/// The last revision that has asked for new containers of a service, as `--force-recreate` does.
fn last_recreation(request: &ServiceRequest, known: Option<&Project>) -> u64 {
    let Some(project) = known else { return 0 };
    if request.recreate {
        return project.revision + 1;
    }
    project.service(&request.name).map_or(0, |old| old.setup().compose.recreated)
}

/// Gives a service the labels and names that its containers would have under Compose, and Compose's
/// rules for restarts and pulls.
pub(super) fn add_compose_setup(
    service: &mut model::Service,
    request: &ServiceRequest,
    project: &ComposeProject,
    known: Option<&Project>,
) {
    let labels = compose_labels(service, project);
    let mut volumes = Vec::from_iter(service.container.named_volumes().into_iter().map(String::from));
    let Some(setup) = service.container.service.as_deref_mut() else { return };
    volumes.extend(setup.loose_volumes.clone());
    let networks = setup.networks.iter().map(|attachment| attachment.network.name.clone()).collect();

    let separator = if project.old_names { "_" } else { "-" };
    let name_prefix = format!("{}{separator}{}{separator}", setup.project, setup.service);
    // How long a tag keeps its image. With 0, every deploy asks the registry.
    let pull_after_ms = match request.container.options.get("pull") {
        // The host's image never gets too old.
        Some(policy) if *policy == ["missing"] => u64::MAX,
        _ => request.pull_after_ms.unwrap_or(0),
    };
    // These secrets are copied into the container instead of being mounted.
    let copied_secrets = request.secrets.iter().filter(|secret| secret.copied);

    *setup.compose = ComposeSetup {
        labels,
        network_keys: keys_in_file(&project.network_keys, networks),
        volume_keys: keys_in_file(&project.volume_keys, volumes),
        name_prefix: request.container.name.is_none().then_some(name_prefix),
        published: service.published.iter().map(|port| port.target).collect(),
        // The revision of the last deploy that has forced new containers for this service.
        recreated: last_recreation(request, known),
        copied: copied_secrets.map(|secret| secret.target.clone()).collect(),
        restarts_max: if request.restart == ServiceRestart::OnFailure { request.restarts_max } else { None },
        pull_after_ms,
        // The other fields, such as `earlier_builds` and `bases`, keep their values.
        ..std::mem::take(&mut *setup.compose)
    };
}

/// Adds the project's services that the request omits, unless it prunes them. The deploy leaves
/// their containers alone. Returns what becomes of each omitted service.
pub(super) fn keep_omitted(
    services: &mut Vec<model::Service>,
    request: &DeployRequest,
    known: Option<&Project>,
) -> Vec<ServiceChangeView> {
    let mut changes = Vec::new();
    for old in known.iter().flat_map(|project| &project.services) {
        if request.services.iter().any(|asked| asked.name == old.name) {
            continue;
        }
        let service = old.name.clone();
        let is_spared = request.keep.contains(&old.name);
        if request.prune && !is_spared {
            changes.push(ServiceChangeView { service, change: ServiceChange::Removed, details: Vec::new() });
            continue;
        }

        let mut kept = old.clone();
        if let Some(setup) = &mut kept.container.service {
            setup.compose.is_left_alone = true;
        }
        services.push(kept);

        let why = if is_spared {
            "it is not part of this deploy"
        } else {
            "it is not in the file; --prune removes it"
        };
        changes.push(ServiceChangeView {
            service,
            change: ServiceChange::Kept,
            details: vec![why.to_owned()],
        });
    }
    changes
}

/// The keys of the compose file in which an existing volume differs from the `wanted` one.
fn volume_differences(wanted: &VolumeSpec, found: &VolumeSpec) -> Vec<&'static str> {
    let user_labels = |volume: &VolumeSpec| {
        let mut labels = volume.labels.clone();
        labels.retain(|name, _| !name.starts_with(COMPOSE_LABELS) && !name.starts_with("dev.longshore."));
        labels
    };
    // The engine adds the usual tag to the name of a plugin.
    let driver = |volume: &VolumeSpec| {
        volume.driver.as_deref().unwrap_or("local").trim_end_matches(":latest").to_owned()
    };
    let parts = [
        ("`driver`", driver(wanted) != driver(found)),
        ("`driver_opts`", wanted.options != found.options),
        ("`labels`", user_labels(wanted) != user_labels(found)),
    ];
    parts.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| key).collect()
}

/// A volume as the compose file declares it.
struct DeclaredVolume {
    spec: VolumeSpec,
    project: String,
}

/// The volumes that a host may create for these services, by their names.
fn declared_volumes(services: &[model::Service]) -> BTreeMap<String, DeclaredVolume> {
    let mut volumes = BTreeMap::new();
    for setup in services.iter().map(model::Service::setup) {
        for name in setup.compose.volume_keys.keys() {
            let plain = || VolumeSpec { name: name.clone(), ..VolumeSpec::default() };
            let spec =
                setup.volumes.iter().find(|volume| volume.name == *name).cloned().unwrap_or_else(plain);
            volumes.insert(name.clone(), DeclaredVolume { spec, project: setup.project.clone() });
        }
    }
    volumes
}

impl NodeApi {
    /// Notes on what the file asks for, and a deploy does not do: a build whose image is pulled
    /// instead, and new settings for a volume that exists on `node`, the project's likely host.
    pub(super) async fn compose_notes(
        &self,
        request: &DeployRequest,
        services: &[model::Service],
        node: NodeId,
    ) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        for service in services {
            let name = &service.name;
            let asks_for_build =
                request.services.iter().any(|asked| asked.name == *name && asked.build.is_some());
            if asks_for_build && service.setup().build.is_none() {
                let image = service.container.unpinned().image.familiar();
                notes.insert(format!(
                    "as in Compose, {name} runs the registry's {image}; --build builds it instead"
                ));
            }
        }

        let declared = declared_volumes(services);
        let host = self.node_name(node);
        for found in self.work.projects.volumes(node, declared.keys().cloned().collect()).await {
            let name = &found.name;
            let Some(DeclaredVolume { spec, project }) = declared.get(name) else { continue };
            let keys = volume_differences(spec, &found).join(" and ");
            if !keys.is_empty() {
                notes.insert(format!(
                    "the volume {name} on {host} keeps its old {keys}; to create it anew and lose its data, run \
                     `longshore down {project}`, then `docker volume rm {name}` there, and deploy again"
                ));
            }
        }
        notes
    }
}
