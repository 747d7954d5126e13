//! What a deploy does as `docker compose up` does: labels, names, and the services that it leaves
//! alone. Also the notes on what differs.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_model::container::{ComposeSetup, VolumeSpec};
use longshore_model::projects::{self as model, Project};

use crate::service::NodeApi;

const COMPOSE_LABELS: &str = "com.docker.compose.";

/// Adds the labels and names, which the host gives to each container.
pub(super) fn describe(
    service: &mut model::Service,
    request: &ServiceRequest,
    project: &ComposeProject,
    known: Option<&Project>,
) {
    let need = |(name, condition): &(String, model::Condition)| match condition {
        model::Condition::Started => format!("{name}:service_started:false"),
        model::Condition::Healthy => format!("{name}:service_healthy:false"),
        model::Condition::Completed => format!("{name}:service_completed_successfully:false"),
    };
    let labels = [
        ("project.working_dir", project.folder.clone()),
        ("project.config_files", project.files.join(",")),
        ("project.environment_file", project.env_files.join(",")),
        ("depends_on", service.needs.iter().map(need).collect::<Vec<_>>().join(",")),
    ];
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    let mut volumes = Vec::from_iter(service.container.named_volumes().into_iter().map(String::from));
    let Some(setup) = service.container.service.as_deref_mut() else { return };
    volumes.extend(setup.loose_volumes.clone());
    let networks = setup.networks.iter().map(|it| it.network.name.clone()).collect();
    let keys = |all: &BTreeMap<String, String>, used: Vec<String>| {
        used.into_iter().filter_map(|name| all.get(&name).map(|key| (name, key.clone()))).collect()
    };
    let separator = if project.old_names { "_" } else { "-" };
    let name_prefix = [&*setup.project, &setup.service, ""].join(separator);
    *setup.compose = ComposeSetup {
        labels: labels.map(|(name, value)| (format!("{COMPOSE_LABELS}{name}"), value)).collect(),
        network_keys: keys(&project.network_keys, networks),
        volume_keys: keys(&project.volume_keys, volumes),
        name_prefix: request.container.name.is_none().then_some(name_prefix),
        published: service.published.iter().map(|port| port.target).collect(),
        recreated: match known {
            Some(known) if request.recreate => known.revision + 1,
            _ => known.and_then(|it| it.service(&request.name)).map_or(0, |it| it.setup().compose.recreated),
        },
        copied: request.secrets.iter().filter(|it| it.copied).map(|it| it.target.clone()).collect(),
        restarts_max: request.restarts_max.filter(|_| request.restart == ServiceRestart::OnFailure),
        pull_after_ms: match request.container.options.get("pull") {
            Some(policy) if *policy == ["missing"] => u64::MAX,
            _ => request.pull_after_ms.unwrap_or(0),
        },
        ..std::mem::take(&mut *setup.compose)
    };
}

/// Adds the services that the request lacks and does not remove. Returns what becomes of each.
pub(super) fn keep_others(
    services: &mut Vec<model::Service>,
    request: &DeployRequest,
    known: Option<&Project>,
) -> Vec<ServiceChangeView> {
    let mut changes = Vec::new();
    for old in known.iter().flat_map(|it| &it.services) {
        if request.services.iter().any(|it| it.name == old.name) {
            continue;
        }
        let (change, detail) = match (request.keep.contains(&old.name), request.prune) {
            (true, _) => (ServiceChange::Kept, Some("it is not part of this deploy")),
            (false, false) => (ServiceChange::Kept, Some("it is not in the file; --prune removes it")),
            (false, true) => (ServiceChange::Removed, None),
        };
        if change == ServiceChange::Kept {
            let mut kept = old.clone();
            kept.container.service.iter_mut().for_each(|setup| setup.compose.is_left_alone = true);
            services.push(kept);
        }
        let details = Vec::from_iter(detail.map(String::from));
        changes.push(ServiceChangeView { service: old.name.clone(), change, details });
    }
    changes
}

/// What an existing volume has in another way than the file.
fn differences(wanted: &VolumeSpec, found: &VolumeSpec) -> Vec<&'static str> {
    let own = |labels: &BTreeMap<String, String>| {
        Vec::from_iter(
            labels
                .clone()
                .into_iter()
                .filter(|(name, _)| !name.starts_with(COMPOSE_LABELS) && !name.starts_with("dev.longshore.")),
        )
    };
    // The engine adds the usual tag to the name of a plugin.
    let driver =
        |it: &VolumeSpec| it.driver.as_deref().unwrap_or("local").trim_end_matches(":latest").to_owned();
    let parts = [
        ("`driver`", driver(wanted) != driver(found)),
        ("`driver_opts`", wanted.options != found.options),
        ("`labels`", own(&wanted.labels) != own(&found.labels)),
    ];
    parts.into_iter().filter(|(_, differs)| *differs).map(|(key, _)| key).collect()
}

impl NodeApi {
    /// `node`: the likely host of the project.
    pub(super) async fn compose_notes(
        &self,
        request: &DeployRequest,
        services: &[model::Service],
        node: NodeId,
    ) -> BTreeSet<String> {
        let (mut notes, mut volumes) = (BTreeSet::new(), BTreeMap::new());
        for service in services {
            let (name, setup) = (&service.name, service.setup());
            if setup.build.is_none()
                && request.services.iter().any(|it| it.name == *name && it.build.is_some())
            {
                let image = service.container.unpinned().image.familiar();
                notes.insert(format!(
                    "as in Compose, {name} runs the registry's {image}; --build builds it instead"
                ));
            }
            for name in setup.compose.volume_keys.keys() {
                let plain = || VolumeSpec { name: name.clone(), ..VolumeSpec::default() };
                let wanted = setup.volumes.iter().find(|it| it.name == *name).cloned().unwrap_or_else(plain);
                volumes.insert(name.clone(), (wanted, setup.project.clone()));
            }
        }
        let host = self.node_name(node);
        for found in self.work.projects.volumes(node, volumes.keys().cloned().collect()).await {
            let Some((wanted, project)) = volumes.get(&found.name) else { continue };
            let (name, keys) = (&found.name, differences(wanted, &found).join(" and "));
            notes.extend((!keys.is_empty()).then(|| {
                format!(
                    "the volume {name} on {host} keeps its old {keys}; to create it anew and lose its data, run \
                     `longshore down {project}`, then `docker volume rm {name}` there, and deploy again"
                )
            }));
        }
        notes
    }
}
