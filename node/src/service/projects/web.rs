//! Reads and checks the routes, the canary and the scaling of a request's services.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Uri;
use hyper::header::HeaderName;
use longshore_api::types::*;
use longshore_model::container::Protocol as PortProtocol;
use longshore_model::control::ControlState;
use longshore_model::ingress::{ForwardAuth, Protocol, Route, Tls, check_subnets, domain_name, read_logins};
use longshore_model::messages::api::about_service;
use longshore_model::projects::{CanaryRules, Elasticity, Project, ProjectInfo, Service, Web};
use longshore_model::scaling::{Goal, ScalePolicy};

use super::invalid;
use super::route_options::{self, plain_path, redirects_to_itself, set_redirect};
use super::secrets::secret_mount;
use crate::core::credentials::open_project_secret;

const CANARY_STEPS_MAX: usize = 10;
const CANARY_STEP_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;
/// The percentages of requests that a canary gets, and the time for each, if the file has none.
const DEFAULT_CANARY_STEPS: [u8; 2] = [5, 25];
const DEFAULT_CANARY_STEP_MS: u64 = 120_000;
const DEFAULT_CANARY_ERRORS_PER_MILLE: u16 = 20;

/// A mistake under `x-longshore`. The client finds the line of the file by that key.
fn mistake(why: impl std::fmt::Display) -> ApiError {
    invalid(format!("x-longshore: {why}"))
}

/// The value for the `given` word among `choices`. The first choice is the default.
fn choice<T: Copy>(key: &str, given: Option<&String>, choices: [(&str, T); 3]) -> Result<T, String> {
    for (word, value) in choices {
        if given.is_none_or(|given| given.eq_ignore_ascii_case(word)) {
            return Ok(value);
        }
    }
    let [first, second, third] = choices.map(|(word, _)| word);
    Err(format!("`{key}` is {first}, {second} or {third}"))
}

/// Reads the URL of the service that decides which requests a route lets through.
fn forward_auth(project: &str, url: &str, headers: &[String]) -> Result<ForwardAuth, String> {
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
    let uri = uri.ok_or(
        "`forward_auth` needs a URL such as http://SERVICE:9091/verify or http://SERVICE.PROJECT:9091/verify",
    )?;
    if let Some(name) = headers.iter().find(|name| HeaderName::try_from(*name).is_err()) {
        return Err(format!("{name:?} is not the name of a header"));
    }

    // The host is `SERVICE` or `SERVICE.PROJECT`.
    let host = uri.host().unwrap_or_default().trim_end_matches(".internal");
    let (service, project) = host.rsplit_once('.').unwrap_or((host, project));
    let path = format!("{}{}", uri.path(), uri.query().map(|query| format!("?{query}")).unwrap_or_default());
    Ok(ForwardAuth {
        project: project.to_owned(),
        service: service.to_owned(),
        port: uri.port_u16().unwrap_or(80),
        path,
        headers: headers.to_vec(),
    })
}

/// The TCP ports of a service's containers that the file names.
fn declared_ports(service: &Service) -> BTreeSet<u16> {
    let mut ports = BTreeSet::from_iter(service.published.iter().map(|published| published.target));
    ports.extend(service.exposed.iter().copied());
    let of_engine = service.container.ports.iter().filter(|port| port.protocol == PortProtocol::Tcp);
    ports.extend(of_engine.map(|port| port.port));
    ports
}

/// Reads a route without its logins and options. A route that names no port gets the first port
/// that the service declares.
fn route(project: &str, service: &Service, given: &ServiceRoute) -> Result<Route, String> {
    let domain = domain_name(&given.domain)?;
    let ports = declared_ports(service);
    let is_ambiguous = given.port.is_none() && given.redirect.is_none() && ports.len() > 1;
    if given.port == Some(0) || is_ambiguous {
        return Err(format!(
            "the service has {} ports; say with `port` which one serves {domain}",
            ports.len()
        ));
    }
    check_subnets(&given.allow)?;

    let protocols = [("http", Protocol::Http), ("h2c", Protocol::H2c), ("https", Protocol::Https)];
    let tls_modes = [("on", Tls::On), ("off", Tls::Off), ("dns", Tls::Dns)];
    let mut route = Route {
        domain,
        redirect: None,
        options: Default::default(),
        path: plain_path(&given.path)?,
        strips: given.strip,
        port: given.port.or(ports.first().copied()),
        protocol: choice("protocol", given.protocol.as_ref(), protocols)?,
        tls: choice("tls", given.tls.as_ref(), tls_modes)?,
        body_bytes_max: given.max_body_bytes.filter(|bytes| *bytes > 0),
        allow: given.allow.clone(),
        logins: None,
        forward_auth: None,
    };
    if let Some(url) = &given.forward_auth {
        route.forward_auth = Some(forward_auth(project, url, &given.forward_auth_headers)?);
    }
    if let Some(target) = &given.redirect {
        set_redirect(&mut route, target)?;
    }
    Ok(route)
}

fn canary(given: &ServiceCanary) -> Result<CanaryRules, ApiError> {
    let steps = if given.steps.is_empty() { DEFAULT_CANARY_STEPS.to_vec() } else { given.steps.clone() };
    let each_ms = given.each_ms.unwrap_or(DEFAULT_CANARY_STEP_MS);
    let errors_max = given.max_errors_per_mille.unwrap_or(DEFAULT_CANARY_ERRORS_PER_MILLE);

    let are_percentages = steps.iter().all(|step| (1..=100).contains(step));
    let are_valid = are_percentages && steps.len() <= CANARY_STEPS_MAX && steps.is_sorted();
    if !are_valid || !CANARY_STEP_MS.contains(&each_ms) {
        return Err(mistake("a canary has up to 10 rising percentages, for 1 s to 24 h each"));
    }
    Ok(CanaryRules { steps, each_ms, errors_max })
}

/// Reads `scale`. Its goal is a share of the service's limit on CPU or memory, or a request rate.
fn scale_policy(service: &Service, given: &ServiceScale) -> Result<ScalePolicy, ApiError> {
    let goal = match (given.cpu_per_mille, given.memory_per_mille, given.requests) {
        (Some(share), None, None) if service.container.cpu_millis.is_some() => Goal::Cpu(share),
        (None, Some(share), None) if service.container.memory_bytes.is_some() => Goal::Memory(share),
        // The goal is in thousandths of a request a second.
        (None, None, Some(rate)) if !service.web.routes.is_empty() => Goal::Requests(u64::from(rate) * 1_000),
        _ => {
            return Err(mistake(
                "`scale` needs one of: `cpu` with the service's `cpus`, `memory` with its `mem_limit`, `requests` with a `domain`",
            ));
        }
    };
    let policy = ScalePolicy { min: given.min.unwrap_or(1), ..ScalePolicy::new(given.max, goal) };
    policy.check().map_err(mistake)?;
    Ok(policy)
}

/// Checks that a secret has the logins for a route's `basic_auth`, in the format of `htpasswd`.
pub(super) fn check_logins(state: &ControlState, name: &str, sealed: &[u8]) -> Result<(), String> {
    let read = read_logins(&open_project_secret(state, name, sealed).unwrap_or_default());
    read.map(drop).map_err(|why| {
        format!("`basic_auth` cannot use {name}: {why}; make each line with `htpasswd -nB USER`, and in a label write `$$` for `$`")
    })
}

/// Gives a service its routes, its canary and its scaling policy.
pub(super) fn add(
    state: &ControlState,
    project: &str,
    given: &ServiceWeb,
    service: &mut Service,
) -> Result<(), ApiError> {
    let mut routes = Vec::new();
    for given in &given.routes {
        let logins =
            given.basic_auth.as_ref().map(|secret| secret_mount(state, project, secret)).transpose()?;
        if let Some(secret) = &logins {
            check_logins(state, &secret.name, &secret.sealed).map_err(mistake)?;
        }
        routes.push(Route { logins, ..route(project, service, given).map_err(mistake)? });
    }

    // Other services reach a routed port by the service's name too.
    let routed_ports = BTreeSet::from_iter(routes.iter().filter_map(|route| route.port));
    for port in routed_ports {
        if !service.exposed.contains(&port) {
            service.exposed.push(port);
        }
    }
    *service.web = Web { routes, canary: given.canary.as_ref().map(canary).transpose()? };

    // This comes last, since scaling by requests needs the routes.
    let policy = given.scale.as_ref().map(|scale| scale_policy(service, scale)).transpose()?;
    // `declared` keeps the file's number of replicas, but only once scaling has replaced that
    // number.
    *service.elasticity = Elasticity { policy, declared: None };
    Ok(())
}

/// Gives routes their options. `given` has them by service, in the order of its routes.
pub(super) fn add_route_options(
    services: &mut [Service],
    given: &BTreeMap<String, Vec<RouteOptions>>,
) -> Result<(), ApiError> {
    for (name, options) in given {
        let service = services
            .iter_mut()
            .find(|service| service.name == *name && service.web.routes.len() == options.len());
        let service =
            service.ok_or_else(|| invalid(format!("`routes` needs one item for each route of {name:?}")))?;
        for (route, options) in service.web.routes.iter_mut().zip(options) {
            route_options::add(route, options)
                .map_err(|why| invalid(about_service(name, format!("x-longshore: {why}"))))?;
        }
    }
    Ok(())
}

/// Whether the proxy can connect to the containers of a service.
fn is_on_a_bridge(service: &Service) -> bool {
    let mut networks = service.setup().networks.iter().map(|attachment| &attachment.network);
    networks.any(|network| {
        !network.is_internal && network.driver.as_deref().is_none_or(|driver| driver == "bridge")
    }) || service.container.network.as_deref() == Some("bridge")
}

/// What to tell the user about a service that has a route, and is on no bridge network.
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

/// The message for two routes with the same `url`. They may belong to one service.
fn duplicate_route(url: &str, one: &Service, other: &Service) -> String {
    if one.name == other.name {
        return format!("{url} has two routes");
    }
    // A service that is *left alone* is from an earlier deploy, and this one does not include it.
    let left_alone = [one, other].into_iter().find(|service| service.setup().compose.is_left_alone);
    let remedy =
        left_alone.map(|service| format!("; {} is not in this deploy, and --prune removes it", service.name));
    format!("{url} has routes to {} and to {}{}", one.name, other.name, remedy.unwrap_or_default())
}

fn url_of(route: &Route) -> String {
    format!("{}{}", route.domain, route.path)
}

/// Whether a new version takes the requests of a route at another port, or in another protocol.
fn changes_port_or_protocol(old: &Service, new: &Service) -> bool {
    let differs = |before: &Route, after: &Route| {
        let is_same_url = before.domain == after.domain && before.path == after.path;
        let has_other_port = before.port.is_some() && after.port.is_some() && before.port != after.port;
        is_same_url && (has_other_port || before.protocol != after.protocol)
    };
    old.version() != new.version()
        && new.web.routes.iter().any(|after| old.web.routes.iter().any(|before| differs(before, after)))
}

/// Checks the routes, canaries and scaling of a deploy, as far as they depend on other services.
pub(super) fn check_services(
    project: &str,
    services: &[Service],
    failover: ProjectFailover,
    all: &[ProjectInfo],
) -> Result<(), ApiError> {
    let mut checker = WebChecker { project, services, failover, all, routed: BTreeMap::new() };
    for service in services {
        checker
            .check(service)
            .map_err(|why| invalid(about_service(&service.name, format!("x-longshore: {why}"))))?;
    }
    Ok(())
}

/// Checks the services of one deploy, one after the other.
struct WebChecker<'a> {
    project: &'a str,
    services: &'a [Service],
    failover: ProjectFailover,
    all: &'a [ProjectInfo],
    /// The URLs of the routes so far, each with its service.
    routed: BTreeMap<String, &'a Service>,
}

impl<'a> WebChecker<'a> {
    /// Checks the routes, the canary and the scaling of one service. Remembers its URLs, so that
    /// no later service can have the same.
    fn check(&mut self, service: &'a Service) -> Result<(), String> {
        let Web { routes, canary } = &*service.web;
        for url in routes.iter().map(url_of) {
            if let Some(other) = self.routed.insert(url.clone(), service) {
                return Err(duplicate_route(&url, other, service));
            }
        }

        let before = self.project_named(self.project).and_then(|known| known.service(&service.name));
        if canary.is_some() && before.is_some_and(|old| changes_port_or_protocol(old, service)) {
            return Err("a canary gets its requests at the port of the old version, and with its protocol; \
                        deploy this change without `canary`"
                .to_owned());
        }
        self.check_targets(service)?;
        if canary.is_some() {
            self.check_canary(service)?;
        }
        // `rigidity` says what limits the number of containers, such as data or a fixed host port.
        if service.elasticity.policy.is_some()
            && let Some(obstacle) = service.rigidity(self.services)
        {
            return Err(format!("it cannot scale: {obstacle}"));
        }
        routes
            .iter()
            .filter_map(|route| route.forward_auth.as_ref())
            .try_for_each(|auth| self.check_forward_auth(auth))
    }

    fn project_named(&self, name: &str) -> Option<&'a Project> {
        self.all.iter().map(|info| &*info.project).find(|project| project.name.as_str() == name)
    }

    /// Refuses routes whose requests would never reach a container.
    fn check_targets(&self, service: &Service) -> Result<(), String> {
        let routes = &service.web.routes;
        // The proxy answers a redirect itself.
        if routes.iter().any(|route| route.redirect.is_none()) && !is_on_a_bridge(service) {
            return Err(why_unreachable(service, self.services));
        }
        let all_routes = || self.services.iter().flat_map(|other| &other.web.routes);
        if let Some(route) = routes.iter().find(|route| redirects_to_itself(route, all_routes())) {
            let url = url_of(route);
            return Err(format!(
                "the redirect of {url} leads back to it; give its target a route of its own"
            ));
        }
        Ok(())
    }

    /// Refuses a canary that would get no requests, or could not run beside the old version.
    fn check_canary(&self, service: &Service) -> Result<(), String> {
        if service.web.routes.is_empty() {
            return Err("a canary needs a `domain`".to_owned());
        }
        // `failover: manual` promises that no service ever runs twice.
        if self.failover == ProjectFailover::Manual || service.stops_first(self.services) {
            return Err("a canary runs beside the old version, but this service must stop first".to_owned());
        }
        Ok(())
    }

    /// Checks that the service in `forward_auth` exists, and lets this project reach it.
    fn check_forward_auth(&self, auth: &ForwardAuth) -> Result<(), String> {
        let project = self.project;
        let is_own = auth.project == project;
        let found = if is_own {
            self.services.iter().find(|service| service.name == auth.service)
        } else {
            self.project_named(&auth.project).and_then(|other| other.service(&auth.service))
        };
        let Some(service) = found else {
            return Err(format!(
                "`forward_auth`: the project {} has no service {}; write SERVICE or SERVICE.PROJECT",
                auth.project, auth.service
            ));
        };

        // Only `allow` counts, even if the service is still open to projects of early releases.
        let counts_as_new_project = true;
        if is_own || service.walls.admit(project, counts_as_new_project) {
            return Ok(());
        }
        Err(format!(
            "`forward_auth`: {} of {} needs `x-longshore: {{allow: [{project}]}}`",
            service.name, auth.project
        ))
    }
}
