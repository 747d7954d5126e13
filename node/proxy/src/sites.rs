//! Finds the route of a request. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use hyper::StatusCode;

use crate::routes::Routes;
use crate::subnet::Subnet;
use crate::traffic::Meter;
use crate::web::{Ingress, Route, Traffic};

/// A route with its service.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) project: String,
    pub(crate) service: String,
    pub(crate) route: Route,
    /// The routes of a service with the same name share it.
    pub(crate) meter: Arc<Meter>,
    allow: Vec<Subnet>,
}

#[derive(Debug, Default)]
pub(crate) struct Sites {
    pub(crate) ingress: Ingress,
    trusted: Vec<Subnet>,
    /// Longest path first.
    by_domain: BTreeMap<String, Vec<Arc<Site>>>,
    /// By project, service and name.
    meters: BTreeMap<[String; 3], Arc<Meter>>,
}

fn subnets(texts: &[String]) -> Vec<Subnet> {
    texts.iter().filter_map(|it| Subnet::parse(it)).collect()
}

/// How servers may read a path: decoded, and then also without `.` and `..`.
fn readings(path: &str) -> [String; 2] {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    // Windows takes a backslash for a slash, and Java drops what follows a semicolon.
    let segments =
        decoded.split(['/', '\\']).filter_map(|it| it.split(';').next()).filter(|it| !it.is_empty());
    let mut resolved = Vec::new();
    for segment in segments.clone().filter(|it| *it != ".") {
        if segment == ".." {
            resolved.pop();
        } else {
            resolved.push(segment);
        }
    }
    [segments.collect(), resolved].map(|all| format!("/{}", all.join("/")))
}

impl Site {
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.route.allow.is_empty() || self.allow.iter().any(|it| it.contains(client))
    }

    fn has(&self, path: &str) -> bool {
        path.strip_prefix(&self.route.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl Sites {
    /// It goes on with the meters of `before`.
    pub(crate) fn new(routes: &Routes, before: &Self) -> Self {
        let mut sites = Self {
            ingress: routes.ingress.clone(),
            trusted: subnets(&routes.ingress.trusted),
            ..Self::default()
        };
        for (of, route) in
            routes.services.iter().flat_map(|it| it.routes.iter().map(move |route| (it, route)))
        {
            let meter = sites.meters.entry([&of.project, &of.name, &route.domain].map(String::clone));
            let meter =
                meter.or_insert_with_key(|key| before.meters.get(key).cloned().unwrap_or_default()).clone();
            let (project, service, allow) = (of.project.clone(), of.name.clone(), subnets(&route.allow));
            sites.by_domain.entry(route.domain.clone()).or_default().push(Arc::new(Site {
                project,
                service,
                route: route.clone(),
                meter,
                allow,
            }));
        }
        sites
            .by_domain
            .values_mut()
            .for_each(|all| all.sort_by_key(|it| std::cmp::Reverse(it.route.path.len())));
        sites
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Site>> {
        self.by_domain.values().flatten()
    }

    pub(crate) fn trusts(&self, client: IpAddr) -> bool {
        self.trusted.iter().any(|it| it.contains(client))
    }

    /// Refuses a path that a server could read as that of another route, which may have other
    /// checks.
    pub(crate) fn find(&self, host: &str, path: &str) -> Result<&Arc<Site>, StatusCode> {
        let wildcard =
            || self.by_domain.get(&format!("*.{}", host.split_once('.').filter(|it| !it.0.is_empty())?.1));
        let all = self.by_domain.get(host).or_else(wildcard).ok_or(StatusCode::NOT_FOUND)?;
        let position = |path: &str| all.iter().position(|site| site.has(path));
        let found = position(path).ok_or(StatusCode::NOT_FOUND)?;
        let is_clear =
            all[0].route.path.is_empty() || readings(path).iter().all(|it| position(it) == Some(found));
        if is_clear { Ok(&all[found]) } else { Err(StatusCode::BAD_REQUEST) }
    }

    pub(crate) fn traffic(&self) -> Vec<Traffic> {
        let used = self.meters.iter().filter(|(_, meter)| meter.was_used());
        used.map(|(key, meter)| {
            let [project, service, domain] = key.clone();
            Traffic { project, service, domain, ..meter.read() }
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::ServiceRoutes;

    fn find(host: &str, path: &str) -> String {
        let route = |(domain, path): (&str, &str)| Route {
            domain: domain.into(),
            path: path.into(),
            ..Route::default()
        };
        let routes =
            [("a.test", ""), ("a.test", "/admin"), ("*.a.test", ""), ("b.a.test", "/api")].map(route).into();
        let routes = Routes {
            services: vec![ServiceRoutes { routes, ..Default::default() }.into()],
            ..Routes::default()
        };
        Sites::new(&routes, &Sites::default())
            .find(host, path)
            .map_or_else(|status| status.as_str().to_owned(), |it| it.route.domain.clone() + &it.route.path)
    }

    #[test]
    fn exact_name_and_longest_path_win() {
        for (host, path, found) in [
            ("a.test", "/admin/", "a.test/admin"),
            ("a.test", "/administrator", "a.test"),
            ("a.test", "/a%2Fb", "a.test"),
            ("c.a.test", "/admin", "*.a.test"),
            ("d.c.a.test", "/", "404"),
            ("b.a.test", "/", "404"),
            ("b.a.test", "/api/../secret", "400"),
            ("a.test", "/%61dmin/..%2Fx", "400"),
        ] {
            assert_eq!(find(host, path), found, "{host}{path}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::test_cases::seeded())]

        #[test]
        fn no_spelling_of_a_path_gets_past_its_route(
            path in r"/(/|\./|x/\.\./|x/%2e%2E/|%2F|\\|x/\.\.;/|\.\./){0,4}(a|%61)dmin(|/|/é|;a|%2fx)",
        ) {
            assert_ne!(find("a.test", &path), "a.test");
        }
    }
}
