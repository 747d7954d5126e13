//! Turns Traefik's labels into routes. One that it does not know is an error: without it, the
//! service might be open to all.

mod rule;

use std::collections::BTreeMap;

use crate::error::Result;
use crate::project::Project;
use crate::scalars::boolean;
use crate::scope::Scope;
use crate::service::web::port;
use crate::web::{Logins, Route};

/// The options of each kind of object that have a counterpart.
const KNOWN: [(&str, &[&str]); 3] = [
    ("routers", &["rule", "service", "middlewares", "entrypoints"]),
    ("services", &["loadbalancer.server.port", "loadbalancer.server.scheme"]),
    (
        "middlewares",
        &[
            "ipallowlist.sourcerange",
            "ipwhitelist.sourcerange",
            "buffering.maxrequestbodybytes",
            "forwardauth.address",
            "forwardauth.authresponseheaders",
            "basicauth.users",
            "stripprefix.prefixes",
        ],
    ),
];

/// By the name of an object, and by option. Both are in lower case.
type Objects = BTreeMap<String, BTreeMap<String, String>>;

fn items(list: &str) -> impl Iterator<Item = String> {
    list.split(',').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

fn name_of(reference: &str) -> String {
    reference.trim().to_lowercase().trim_end_matches("@docker").to_owned()
}

/// In the order of [`KNOWN`].
fn objects(labels: &BTreeMap<String, String>) -> Result<[Objects; 3], String> {
    let mut all: [Objects; 3] = Default::default();
    if labels
        .iter()
        .any(|(label, value)| label.eq_ignore_ascii_case("traefik.enable") && boolean(value) != Ok(true))
    {
        return Ok(all);
    }
    for (label, value) in labels {
        let (key, unknown) = (label.to_lowercase(), || {
            format!("{label} has no counterpart; remove it, or write `x-longshore.routes`")
        });
        match Vec::from_iter(key.splitn(5, '.'))[..] {
            ["traefik", "enable"] | ["traefik", "docker", "network"] => {}
            ["traefik", "http", "routers", _, option] if option.starts_with("tls") => {}
            ["traefik", "http", kind, name, option] => {
                let at = KNOWN
                    .iter()
                    .position(|(known, options)| *known == kind && options.contains(&option))
                    .ok_or_else(unknown)?;
                all[at]
                    .entry(name.to_owned())
                    .or_default()
                    .insert(option.to_owned(), value.trim().to_owned());
            }
            ["traefik", _, ..] => return Err(unknown()),
            _ => {}
        }
    }
    Ok(all)
}

fn apply(option: &str, value: &str, route: &mut Route) -> Result<(), &'static str> {
    let is_second = match option {
        _ if items(value).next().is_none() => return Err("is empty"),
        "basicauth.users" => route.logins.replace(Logins::Lines(value.replace(',', "\n"))).is_some(),
        "forwardauth.address" => route.forward_auth.replace((value.to_owned(), Vec::new())).is_some(),
        "forwardauth.authresponseheaders" => {
            route.forward_auth.as_mut().ok_or("lacks its address")?.1.extend(items(value));
            false
        }
        "buffering.maxrequestbodybytes" => {
            let bytes: u64 = value.parse().map_err(|_| "is not a number")?;
            bytes > 0 && route.body_bytes_max.replace(bytes).is_some()
        }
        "stripprefix.prefixes"
            if items(value).any(|it| it.trim_end_matches('/') == route.path.trim_end_matches('/')) =>
        {
            std::mem::replace(&mut route.strips, true)
        }
        "stripprefix.prefixes" => return Err("is not the PathPrefix of the rule"),
        _ => !std::mem::replace(&mut route.allow, items(value).collect()).is_empty(),
    };
    if is_second { Err("follows another one of its kind") } else { Ok(()) }
}

fn routes_of(
    router: &BTreeMap<String, String>,
    services: &Objects,
    middlewares: &Objects,
) -> Result<Vec<Route>, String> {
    let service = match router.get("service") {
        Some(name) => Some(
            services
                .get(&name_of(name))
                .ok_or_else(|| format!("these labels do not define its service {name}"))?,
        ),
        None if services.len() > 1 => return Err("there are several services; name one".to_owned()),
        None => services.values().next(),
    };
    let option = |name: &str| service?.get(name);
    let port = option("loadbalancer.server.port")
        .map(|it| port(it).map_err(|why| format!("its port {why}")))
        .transpose()?;
    let route = |(domain, path): rule::Match<'_>| {
        let (domain, path) =
            (domain.ok_or("its rule needs a Host")?.to_owned(), path.unwrap_or_default().to_owned());
        let mut route = Route {
            domain,
            path,
            port,
            protocol: option("loadbalancer.server.scheme").cloned(),
            ..Route::default()
        };
        for name in router.get("middlewares").into_iter().flat_map(|list| items(list)) {
            for (option, value) in middlewares
                .get(&name_of(&name))
                .ok_or_else(|| format!("no label of this deploy defines its middleware {name}"))?
            {
                apply(option, value, &mut route).map_err(|why| format!("{option} of {name} {why}"))?;
            }
        }
        Ok(route)
    };
    rule::parse(router.get("rule").ok_or("it has no rule")?)?.into_iter().map(route).collect()
}

pub(crate) fn add_routes(scope: &Scope<'_>, project: &mut Project) -> Result<()> {
    let error = |name: &str, why: String| {
        scope.services[name].get("labels").unwrap_or(scope.services[name]).error(why)
    };
    let (mut own, mut middlewares) = (Vec::new(), Objects::new());
    for (name, service) in project.services.iter_mut().filter(|(_, it)| it.routine.job.is_none()) {
        let [routers, services, defined] = objects(&service.labels).map_err(|why| error(name, why))?;
        if let Some(twice) =
            defined.keys().find(|it| middlewares.get(*it).is_some_and(|other| *other != defined[*it]))
        {
            return Err(error(name, format!("another service defines the middleware {twice} differently")));
        }
        middlewares.extend(defined);
        own.push((name, &mut service.web.routes, routers, services));
    }
    let from_labels = Vec::from_iter(own.iter().filter(|it| !it.2.is_empty()).map(|it| it.0.clone()));
    for (name, routes, routers, services) in own {
        for (router, options) in &routers {
            let mut more = routes_of(options, &services, &middlewares)
                .map_err(|why| error(name, format!("router {router}: {why}")))?;
            // Many files have one router for each entry point.
            more.retain(|route| !routes.contains(route));
            routes.extend(more);
        }
    }
    let all = || {
        project.services.iter().flat_map(|(name, it)| it.web.routes.iter().map(move |route| (name, route)))
    };
    match all()
        .find(|(name, route)| from_labels.contains(*name) && all().any(|(_, other)| leaks_to(route, other)))
    {
        Some((name, Route { domain, path, .. })) => Err(error(
            name,
            format!(
                "Traefik guards every path of {domain} that begins with {path}, such as {path}.php, but a route \
                 matches whole segments; list the paths in `x-longshore.routes`, or write {path}/"
            ),
        )),
        None => Ok(()),
    }
}

/// Whether `other` would get requests that Traefik checks with the middlewares of `route`.
fn leaks_to(route: &Route, other: &Route) -> bool {
    let checks = |it: &Route| (it.allow.clone(), it.logins.clone(), it.forward_auth.clone());
    let has_other_checks = checks(route) != Default::default() && checks(route) != checks(other);
    let is_above = route.path.starts_with(&format!("{}/", other.path.trim_end_matches('/')));
    has_other_checks
        && is_above
        && route.domain.eq_ignore_ascii_case(&other.domain)
        && !route.path.ends_with('/')
}
