//! Turns the routes, the canary and the scaling of a compose file's service into those of a
//! request.

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_compose::{Canary, Content, Logins, Project, Route, Scale, Web};

use super::secrets::value_of;
use crate::cli::error::CliError;

/// The users and password hashes of a route, as a secret.
fn logins_secret(project: &Project, logins: Logins) -> Result<ServiceSecret, CliError> {
    let (content, key) = match logins {
        Logins::Secret(key) => (project.secrets[&key].clone(), key),
        Logins::Lines(lines) => (Content::Value(lines), "basicauth.users".to_owned()),
    };
    let value = value_of(&key, &content)?;
    // An external secret has its own name in the fleet.
    let name = if let Content::External(name) = content { name } else { key };
    Ok(ServiceSecret { name, value, ..ServiceSecret::default() })
}

/// Converts a service's routes, canary and scaling to the types of the API. Reads the secrets of
/// routes with logins.
pub(super) fn web(project: &Project, given: &Web) -> Result<ServiceWeb, CliError> {
    let convert_route = |route: Route| {
        let (forward_auth, headers) = route.forward_auth.unzip();
        Ok(ServiceRoute {
            domain: route.domain,
            path: route.path,
            strip: route.strips,
            port: route.port,
            protocol: route.protocol,
            tls: route.tls,
            max_body_bytes: route.body_bytes_max,
            redirect: route.redirect,
            allow: route.allow,
            basic_auth: route.logins.map(|logins| logins_secret(project, logins)).transpose()?,
            forward_auth,
            forward_auth_headers: headers.unwrap_or_default(),
        })
    };

    let Web { routes, canary, scale } = given.clone();
    Ok(ServiceWeb {
        routes: routes.into_iter().map(convert_route).collect::<Result<_, CliError>>()?,
        canary: canary.map(|Canary { steps, each_ms, errors_per_mille }| ServiceCanary {
            steps,
            each_ms,
            max_errors_per_mille: errors_per_mille,
        }),
        scale: scale.map(|Scale { min, max, cpu_per_mille, memory_per_mille, requests }| ServiceScale {
            min,
            max,
            cpu_per_mille,
            memory_per_mille,
            requests,
        }),
    })
}

/// Converts a route's options to the type of the API.
fn options_of(route: &Route) -> RouteOptions {
    let given = route.options.clone();
    let mut options = RouteOptions::default();
    options.sticky = given.is_sticky;
    options.compress = given.compresses;
    options.preflights = given.passes_preflights;
    options.request_headers = given.request_headers;
    options.response_headers = given.response_headers;
    options.stall_ms = given.stall_ms;
    options.response_ms = given.response_ms;
    options.forward_auth_cookies = given.gate_cookies;
    options.delegate = given.delegates;
    options
}

/// By service: the options of each of its routes. Leaves out the services whose routes have only
/// defaults.
pub(super) fn route_options(project: &Project) -> BTreeMap<String, Vec<RouteOptions>> {
    let of_service = |web: &Web| Vec::from_iter(web.routes.iter().map(options_of));
    let all = project.services.iter().map(|(name, service)| (name.clone(), of_service(&service.web)));
    all.filter(|(_, routes)| routes.iter().any(|options| *options != RouteOptions::default())).collect()
}
