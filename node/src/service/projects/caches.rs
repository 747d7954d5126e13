//! The services in whose place a whole namespace answers: their checks, and their namespaces.

use longshore_api::service::EngineService;
use longshore_api::types::*;
use longshore_model::control::{Reservation, WholeSettings};
use longshore_model::messages::api::about_service;
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Deployment, Project, cache_name};

use super::changes::{blindness, names_other};
use super::{conflict, invalid};
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

const WAY_OUT: &str = "remove `cache` to run a Redis container";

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
    let unknown =
        || invalid("command: Redis has no such --maxmemory-policy").hint("write one such as allkeys-lru");
    policy.as_ref().map_or(Some(settings), |it| settings.with_policy(it)).ok_or_else(unknown).map(Some)
}

/// Refuses a service that names a cache, and could not reach it.
fn check_clients(cache: &model::Service, all: &[model::Service]) -> Result<(), ApiError> {
    for client in all.iter().filter(|it| it.cache.is_none() && names_other(it, cache)) {
        let is_near = client.networks().any(|own| cache.networks().any(|it| it == own));
        let why = match (client.container.network.as_deref(), blindness(client)) {
            (Some("host"), _) => {
                "network_mode: on the host's network, nothing tells it from other programs".to_owned()
            }
            (_, Some(why)) if is_near => format!("it {why}"),
            _ => continue,
        };
        let message =
            about_service(&client.name, format!("{why}, so it cannot reach the cache {}", cache.name));
        return Err(invalid(message).hint(format!("change that, or {WAY_OUT}")));
    }
    Ok(())
}

fn reservations(project: &SessionId, services: &[model::Service]) -> Vec<Reservation> {
    let reservation = |it: &model::Service| Reservation {
        name: cache_name(project.as_str(), &it.name),
        project: Some(project.to_string()),
        settings: *it.cache,
    };
    services.iter().filter(|it| it.cache.is_some()).map(reservation).collect()
}

impl NodeApi {
    /// Returns notes for the user.
    pub(super) async fn check_caches(
        &self,
        (name, request): (&SessionId, &DeployRequest),
        new: &Deployment,
        known: Option<&Project>,
    ) -> Result<Vec<String>, ApiError> {
        let mut notes = Vec::new();
        for cache in new.services.iter().filter(|it| it.cache.is_some()) {
            let (service, before) = (&cache.name, known.and_then(|it| it.service(&cache.name)));
            check_clients(cache, &new.services)?;
            if self.work.projects.hosting().is_rootless().await {
                return Err(invalid(about_service(
                    service,
                    "containers of rootless Docker cannot reach a cache",
                ))
                .hint(WAY_OUT));
            }
            let asked =
                request.services.iter().find(|it| it.name == *service).and_then(|it| it.cache.as_ref());
            let Some(asked) = asked.filter(|_| before.is_none_or(|it| it.cache.is_none())) else { continue };
            // After `down`, the namespace is newer than any volume.
            let returns = before.is_none()
                && self.work.cache.wholes.record(&cache_name(name.as_str(), service)).is_some();
            if !asked.start_empty
                && !returns
                && let Some(data) = self.former_data(asked, known.zip(before), new).await?
            {
                let message = about_service(
                    service,
                    format!("x-longshore: the cache would start without the data in {data}"),
                );
                return Err(conflict(
                    message,
                    format!("accept that with `cache: {{start_empty: true}}`, or {WAY_OUT}"),
                ));
            }
            let is_single = self
                .router
                .groups()
                .is_ok_and(|all| all.groups().any(|it| self.router.members(it).len() < 3));
            notes.extend(is_single.then(|| {
                format!(
                    "the cache {service} is on one host's disk; with three hosts, it survives the loss of any"
                )
            }));
        }
        self.check_reservations(reservations(name, &new.services)).await.map(|()| notes)
    }

    /// Where the service's Redis has kept data, in words.
    async fn former_data(
        &self,
        asked: &ServiceCache,
        before: Option<(&Project, &model::Service)>,
        new: &Deployment,
    ) -> Result<Option<String>, ApiError> {
        let own = before
            .and_then(|(project, service)| project.data_of(service).pop())
            .map(|(pin, _)| format!("the {pin}"));
        let folder = asked.folders.first().map(|path| format!("the folder {path}"));
        let found = own.or(folder).or(new.take_over.map(|_| "Compose's container".to_owned()));
        if found.is_some() || asked.volumes.is_empty() {
            return Ok(found);
        }
        let mut volumes = self.list_volumes(EngineQuery::default()).await?.volumes.into_iter();
        Ok(volumes
            .find(|it| asked.volumes.contains(&it.name))
            .map(|it| format!("the volume {} on {}", it.name, it.node)))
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
            .find(|it| cache_name(&project, it) == namespace)
            .map(|service| format!("{project}/{service}"))
    }

    /// The projects whose containers have sent this node a command that it does not have.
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
