//! Reads and checks the routes, the canary and the scaling of a request's services.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Uri;
use hyper::header::HeaderName;
use longshore_api::types::*;
use longshore_model::control::ControlState;
use longshore_model::ingress::{ForwardAuth, Protocol, Route, Tls, check_subnets, domain_name, read_logins};
use longshore_model::messages::api::about_service;
use longshore_model::projects::{CanaryRules, Elasticity, ProjectInfo, Service, Web};
use longshore_model::scaling::{Goal, ScalePolicy};

use super::invalid;
use super::route_options::{self, plain_path, redirects_to_itself, set_redirect};
use super::secrets::secret_mount;
use crate::core::credentials::open_project_secret;

const CANARY_STEPS_MAX: usize = 10;
const CANARY_STEP_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;

/// The client finds the line by this key.
fn mistake(why: impl std::fmt::Display) -> ApiError {
    invalid(format!("x-longshore: {why}"))
}

/// The first one is the default.
fn choice<T: Copy>(key: &str, given: Option<&String>, all: [(&str, T); 3]) -> Result<T, String> {
    let found = all.iter().find(|(word, _)| given.is_none_or(|it| it.eq_ignore_ascii_case(word)));
    found
        .map(|(_, value)| *value)
        .ok_or_else(|| format!("`{key}` is {}, {} or {}", all[0].0, all[1].0, all[2].0))
}

fn gate(project: &str, url: &str, headers: &[String]) -> Result<ForwardAuth, String> {
    let uri = url.parse::<Uri>().ok().filter(|it| it.scheme_str() == Some("http"));
    let uri = uri.ok_or(
        "`forward_auth` needs a URL such as http://SERVICE:9091/verify or http://SERVICE.PROJECT:9091/verify",
    )?;
    if let Some(name) = headers.iter().find(|it| HeaderName::try_from(*it).is_err()) {
        return Err(format!("{name:?} is not the name of a header"));
    }
    let host = uri.host().unwrap_or_default().trim_end_matches(".internal");
    let (service, project) = host.rsplit_once('.').unwrap_or((host, project));
    let path = format!("{}{}", uri.path(), uri.query().map(|it| format!("?{it}")).unwrap_or_default());
    Ok(ForwardAuth {
        project: project.to_owned(),
        service: service.to_owned(),
        port: uri.port_u16().unwrap_or(80),
        path,
        headers: headers.to_vec(),
    })
}

fn route(project: &str, service: &Service, given: &ServiceRoute) -> Result<Route, String> {
    let domain = domain_name(&given.domain)?;
    let of_engine = service
        .container
        .ports
        .iter()
        .filter(|it| it.protocol == longshore_model::container::Protocol::Tcp)
        .map(|it| it.port);
    let ports = BTreeSet::from_iter(
        service.published.iter().map(|it| it.target).chain(service.exposed.clone()).chain(of_engine),
    );
    if given.port == Some(0) || given.port.is_none() && given.redirect.is_none() && ports.len() > 1 {
        return Err(format!(
            "the service has {} ports; say with `port` which one serves {domain}",
            ports.len()
        ));
    }
    check_subnets(&given.allow)?;
    let mut route = Route {
        domain,
        redirect: None,
        options: Default::default(),
        path: plain_path(&given.path)?,
        strips: given.strip,
        port: given.port.or(ports.first().copied()),
        protocol: choice(
            "protocol",
            given.protocol.as_ref(),
            [("http", Protocol::Http), ("h2c", Protocol::H2c), ("https", Protocol::Https)],
        )?,
        tls: choice("tls", given.tls.as_ref(), [("on", Tls::On), ("off", Tls::Off), ("dns", Tls::Dns)])?,
        body_bytes_max: given.max_body_bytes.filter(|it| *it > 0),
        allow: given.allow.clone(),
        logins: None,
        forward_auth: given
            .forward_auth
            .as_ref()
            .map(|url| gate(project, url, &given.forward_auth_headers))
            .transpose()?,
    };
    given.redirect.iter().try_for_each(|target| set_redirect(&mut route, target))?;
    Ok(route)
}

fn canary(given: &ServiceCanary) -> Result<CanaryRules, ApiError> {
    let (steps, each_ms) = (
        if given.steps.is_empty() { vec![5, 25] } else { given.steps.clone() },
        given.each_ms.unwrap_or(120_000),
    );
    let are_steps =
        steps.len() <= CANARY_STEPS_MAX && steps.is_sorted() && steps.iter().all(|it| (1..=100).contains(it));
    match are_steps && CANARY_STEP_MS.contains(&each_ms) {
        true => Ok(CanaryRules { steps, each_ms, errors_max: given.max_errors_per_mille.unwrap_or(20) }),
        false => Err(mistake("a canary has up to 10 rising percentages, for 1 s to 24 h each")),
    }
}

fn policy(service: &Service, given: &ServiceScale) -> Result<ScalePolicy, ApiError> {
    let goal = match (given.cpu_per_mille, given.memory_per_mille, given.requests) {
        (Some(share), None, None) if service.container.cpu_millis.is_some() => Goal::Cpu(share),
        (None, Some(share), None) if service.container.memory_bytes.is_some() => Goal::Memory(share),
        (None, None, Some(rate)) if !service.web.routes.is_empty() => Goal::Requests(u64::from(rate) * 1_000),
        _ => {
            return Err(mistake(
                "`scale` needs one of: `cpu` with the service's `cpus`, `memory` with its `mem_limit`, `requests` with a `domain`",
            ));
        }
    };
    let policy = ScalePolicy { min: given.min.unwrap_or(1), ..ScalePolicy::new(given.max, goal) };
    policy.check().map(|()| policy).map_err(mistake)
}

/// Checks the value of a secret that a route names.
pub(super) fn check_logins(state: &ControlState, name: &str, sealed: &[u8]) -> Result<(), String> {
    let read = read_logins(&open_project_secret(state, name, sealed).unwrap_or_default());
    read.map(drop).map_err(|why| {
        format!("`basic_auth` cannot use {name}: {why}; make each line with `htpasswd -nB USER`, and in a label write `$$` for `$`")
    })
}

pub(super) fn add(
    state: &ControlState,
    project: &str,
    given: &ServiceWeb,
    service: &mut Service,
) -> Result<(), ApiError> {
    let mut routes = Vec::new();
    for given in &given.routes {
        let logins = given.basic_auth.as_ref().map(|it| secret_mount(state, project, it)).transpose()?;
        logins.iter().try_for_each(|it| check_logins(state, &it.name, &it.sealed)).map_err(mistake)?;
        routes.push(Route { logins, ..route(project, service, given).map_err(mistake)? });
    }
    let ports = BTreeSet::from_iter(
        routes.iter().filter_map(|it| it.port).filter(|it| !service.exposed.contains(it)),
    );
    service.exposed.extend(ports);
    *service.web = Web { routes, canary: given.canary.as_ref().map(canary).transpose()? };
    *service.elasticity = Elasticity {
        policy: given.scale.as_ref().map(|it| policy(service, it)).transpose()?,
        declared: None,
    };
    Ok(())
}

/// `given`: by service, in the order of its routes.
pub(super) fn add_options(
    services: &mut [Service],
    given: &BTreeMap<String, Vec<RouteOptions>>,
) -> Result<(), ApiError> {
    for (name, options) in given {
        let service = services.iter_mut().find(|it| it.name == *name && it.web.routes.len() == options.len());
        let service =
            service.ok_or_else(|| invalid(format!("`routes` needs one item for each route of {name:?}")))?;
        for (route, options) in service.web.routes.iter_mut().zip(options) {
            route_options::add(route, options)
                .map_err(|why| invalid(about_service(name, format!("x-longshore: {why}"))))?;
        }
    }
    Ok(())
}

fn check_gate(
    gate: &ForwardAuth,
    (project, own): (&str, &[Service]),
    all: &[ProjectInfo],
) -> Result<(), String> {
    let other =
        || all.iter().find(|it| it.project.name.as_str() == gate.project)?.project.service(&gate.service);
    match if gate.project == project { own.iter().find(|it| it.name == gate.service) } else { other() } {
        None => Err(format!(
            "`forward_auth`: the project {} has no service {}; write SERVICE or SERVICE.PROJECT",
            gate.project, gate.service
        )),
        Some(it) if gate.project == project || it.walls.admit(project, true) => Ok(()),
        Some(it) => Err(format!(
            "`forward_auth`: {} of {} needs `x-longshore: {{allow: [{project}]}}`",
            it.name, gate.project
        )),
    }
}

fn is_on_a_bridge(service: &Service) -> bool {
    let mut networks = service.setup().networks.iter().map(|it| &it.network);
    networks.any(|it| !it.is_internal && it.driver.as_deref().is_none_or(|it| it == "bridge"))
        || service.container.network.as_deref() == Some("bridge")
}

fn why_unreachable(service: &Service, all: &[Service]) -> String {
    let mode = service.container.network.as_deref().unwrap_or_default();
    let shared = all.iter().find(|other| mode.strip_prefix("container:") == Some(&other.container_name));
    match shared {
        Some(other) => {
            format!("it uses the network of {0}; move the route to {0}, with this `port`", other.name)
        }
        None if mode == "host" => {
            "a route needs a bridge network; remove `network_mode: host`, or reach the service by its port"
                .to_owned()
        }
        None => "a route needs a bridge network that is not `internal`".to_owned(),
    }
}

fn twice(url: &str, one: &Service, other: &Service) -> String {
    if one.name == other.name {
        return format!("{url} has two routes");
    }
    let left = [one, other].into_iter().find(|it| it.setup().compose.is_left_alone);
    let remedy = left.map(|it| format!("; {} is not in this deploy, and --prune removes it", it.name));
    format!("{url} has routes to {} and to {}{}", one.name, other.name, remedy.unwrap_or_default())
}

/// Whether a new version takes the requests of a route at another port, or in another protocol.
fn has_moved(old: &Service, new: &Service) -> bool {
    let differs = |route: &Route| {
        let mut same =
            old.web.routes.iter().filter(|it| (&it.domain, &it.path) == (&route.domain, &route.path));
        same.any(|it| it.protocol != route.protocol || it.port.zip(route.port).is_some_and(|(a, b)| a != b))
    };
    old.version() != new.version() && new.web.routes.iter().any(differs)
}

/// What depends on the other services. `is_exclusive`: none of them may run twice.
pub(super) fn check(
    project: &str,
    services: &[Service],
    is_exclusive: bool,
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let known = all.iter().map(|it| &it.project).find(|it| it.name.as_str() == project);
    let mut taken = BTreeMap::new();
    let mut check = |at: usize, service: &Service| {
        let Web { routes, canary } = &*service.web;
        for url in routes.iter().map(|it| it.domain.clone() + &it.path) {
            if let Some(other) = taken.insert(url.clone(), at) {
                return Err(twice(&url, &services[other], service));
            }
        }
        if canary.is_some()
            && known.and_then(|it| it.service(&service.name)).is_some_and(|old| has_moved(old, service))
        {
            return Err("a canary gets its requests at the port of the old version, and with its protocol; \
                        deploy this change without `canary`"
                .to_owned());
        }
        if routes.iter().any(|it| it.redirect.is_none()) && !is_on_a_bridge(service) {
            return Err(why_unreachable(service, services));
        }
        let all_routes = || services.iter().flat_map(|other| &other.web.routes);
        if let Some(route) = routes.iter().find(|route| redirects_to_itself(route, all_routes())) {
            let url = route.domain.clone() + &route.path;
            return Err(format!(
                "the redirect of {url} leads back to it; give its target a route of its own"
            ));
        }
        if canary.is_some() && routes.is_empty() {
            return Err("a canary needs a `domain`".to_owned());
        }
        if canary.is_some() && (is_exclusive || service.stops_first(services)) {
            return Err("a canary runs beside the old version, but this service must stop first".to_owned());
        }
        if let Some(why) = service.elasticity.policy.and_then(|_| service.rigidity(services)) {
            return Err(format!("it cannot scale: {why}"));
        }
        routes
            .iter()
            .filter_map(|it| it.forward_auth.as_ref())
            .try_for_each(|gate| check_gate(gate, (project, services), all))
    };
    services.iter().enumerate().try_for_each(|(at, it)| {
        check(at, it).map_err(|why| invalid(about_service(&it.name, format!("x-longshore: {why}"))))
    })
}
