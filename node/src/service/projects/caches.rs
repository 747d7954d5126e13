//! Services with `x-longshore: {cache: ...}`. They get no Redis container: a namespace of the
//! fleet's own cache answers in their place. This module checks them, and reserves the namespaces.

use longshore_api::service::EngineService;
use longshore_api::types::*;
use longshore_model::control::{Reservation, WholeSettings};
use longshore_model::messages::api::about_service;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Deployment, Project, cache_name};

use super::changes::{names_other, why_no_remote_names};
use super::{conflict, invalid};
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

const WAY_OUT: &str = "remove `cache` to run a Redis container";

/// The settings of the cache namespace that answers in place of a service. `None`: the service is
/// no cache. Refuses options that only make sense for containers.
pub(super) fn settings(request: &ServiceRequest) -> Result<Option<WholeSettings>, ApiError> {
    let Some(ServiceCache { max_bytes, policy, .. }) = &request.cache else { return Ok(None) };
    let has_containers =
        request.replicas != Some(0) || request.global || request.routine != ServiceRoutine::default();
    let is_public =
        !request.published.is_empty() || request.allow.is_some() || request.web != ServiceWeb::default();
    if has_containers || is_public {
        return Err(invalid("a cache has no replicas, jobs, published ports, routes or `allow`"));
    }

    let usual = WholeSettings::default();
    let settings = WholeSettings { bytes_max: max_bytes.unwrap_or(usual.bytes_max), ..usual };
    let Some(policy) = policy else { return Ok(Some(settings)) };
    match settings.with_policy(policy) {
        Some(settings) => Ok(Some(settings)),
        None => {
            Err(invalid("command: Redis has no such --maxmemory-policy")
                .hint("write one such as allkeys-lru"))
        }
    }
}

/// Refuses a service that names a cache, and could not reach it.
fn check_clients(cache: &model::Service, all: &[model::Service]) -> Result<(), ApiError> {
    for client in all.iter().filter(|service| service.cache.is_none() && names_other(service, cache)) {
        let shares_network = client.networks().any(|own| cache.networks().any(|other| other == own));
        let why = if client.container.network.as_deref() == Some("host") {
            // The client has no address of its own, by which the fleet could recognise it.
            "network_mode: on the host's network, nothing tells it from other programs".to_owned()
        } else if shares_network && let Some(why) = why_no_remote_names(client) {
            // No container has the cache's name, so only the proxy can resolve it.
            format!("it {why}")
        } else {
            continue;
        };
        let message =
            about_service(&client.name, format!("{why}, so it cannot reach the cache {}", cache.name));
        return Err(invalid(message).hint(format!("change that, or {WAY_OUT}")));
    }
    Ok(())
}

/// The namespaces that the caches among `services` need.
fn reservations(project: &SessionId, services: &[model::Service]) -> Vec<Reservation> {
    let reservation = |service: &model::Service| Reservation {
        name: cache_name(project.as_str(), &service.name),
        project: Some(project.to_string()),
        settings: *service.cache,
    };
    services.iter().filter(|service| service.cache.is_some()).map(reservation).collect()
}

impl NodeApi {
    /// Checks that the caches of a deploy can be reached and reserved, and that no Redis data is
    /// left behind unasked. Returns notes for the user.
    pub(super) async fn check_caches(
        &self,
        name: &SessionId,
        request: &DeployRequest,
        new: &Deployment,
        known: Option<&Project>,
    ) -> Result<Vec<String>, ApiError> {
        let mut notes = Vec::new();
        for cache in new.services.iter().filter(|service| service.cache.is_some()) {
            let service = &cache.name;
            check_clients(cache, &new.services)?;
            if self.work.projects.hosting().is_rootless().await {
                let message = about_service(service, "containers of rootless Docker cannot reach a cache");
                return Err(invalid(message).hint(WAY_OUT));
            }

            // The rest is only for a service that becomes a cache with this deploy.
            let before = known.and_then(|project| project.service(service));
            if before.is_some_and(|old| old.cache.is_some()) {
                continue;
            }
            let asked = request.services.iter().find(|asked| asked.name == *service);
            let Some(asked) = asked.and_then(|asked| asked.cache.as_ref()) else { continue };

            // A namespace that has outlived `down` has newer keys than any volume.
            let has_namespace = before.is_none()
                && self.work.cache.wholes.record(&cache_name(name.as_str(), service)).is_some();
            if !asked.start_empty
                && !has_namespace
                && let Some(data) = self.former_data(service, asked, known, new).await?
            {
                return Err(conflict(
                    about_service(
                        service,
                        format!("x-longshore: the cache would start without the data in {data}"),
                    ),
                    format!("accept that with `cache: {{start_empty: true}}`, or {WAY_OUT}"),
                ));
            }
            if self.lacks_redundancy() {
                notes.push(format!(
                    "the cache {service} is on one host's disk; with three hosts, it survives the loss of any"
                ));
            }
        }
        self.check_reservations(reservations(name, &new.services)).await?;
        Ok(notes)
    }

    /// Whether some Raft group has too few replicas to survive the loss of one.
    fn lacks_redundancy(&self) -> bool {
        const REDUNDANT_REPLICAS: usize = 3;
        let Ok(ring) = self.router.groups() else { return false };
        ring.groups().any(|group| self.router.members(group).len() < REDUNDANT_REPLICAS)
    }

    /// Where the Redis container of `service` has kept data, in words. `None`: no such data is
    /// known, so a cache can replace the container without loss.
    async fn former_data(
        &self,
        service: &str,
        asked: &ServiceCache,
        known: Option<&Project>,
        new: &Deployment,
    ) -> Result<Option<String>, ApiError> {
        if let Some(project) = known
            && let Some(before) = project.service(service)
            && let Some((volume_or_folder, _)) = project.data_of(before).pop()
        {
            return Ok(Some(format!("the {volume_or_folder}")));
        }
        if let Some(path) = asked.folders.first() {
            return Ok(Some(format!("the folder {path}")));
        }
        if new.take_over.is_some() {
            return Ok(Some("Compose's container".to_owned()));
        }
        if asked.volumes.is_empty() {
            return Ok(None);
        }

        let volumes = self.list_volumes(EngineQuery::default()).await?.volumes;
        let existing = volumes.iter().find(|volume| asked.volumes.contains(&volume.name));
        Ok(existing.map(|volume| format!("the volume {} on {}", volume.name, volume.node)))
    }

    /// Gives each cache its namespace, with the settings of these services.
    pub(in crate::service) async fn reserve_caches(
        &self,
        project: &SessionId,
        services: &[model::Service],
    ) -> Result<(), ApiError> {
        for reservation in reservations(project, services) {
            self.reserve(reservation).await?;
        }
        Ok(())
    }

    /// The service that a namespace answers for at present, as `PROJECT/SERVICE`.
    fn service_of_cache(&self, namespace: &str) -> Option<String> {
        let project = self.work.cache.wholes.record(namespace)?.project?;
        let mut services = self.work.projects.hosting().caches_of(&project).into_keys();
        services
            .find(|service| cache_name(&project, service) == namespace)
            .map(|service| format!("{project}/{service}"))
    }

    /// One problem for each cache to which containers have sent, through this node, a Redis command
    /// that the fleet does not implement.
    pub(super) fn cache_problems(&self) -> Vec<Problem> {
        let problem = |(namespace, command): (String, &str)| {
            let service = self.service_of_cache(&namespace)?;
            let what =
                format!("the cache {service} was sent {}, which it does not have", command.to_uppercase());
            let remedy = "this application needs a Redis container: remove `cache` from the service, and run `longshore up`";
            Some(Problem::new(Code::RedisNeeded, what, remedy).about([service]))
        };
        self.work.cache.wholes.missing_commands().into_iter().filter_map(problem).collect()
    }
}
