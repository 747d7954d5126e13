//! Finds the checks that a change of routes takes away.

use super::names::wildcard_of;
use super::route::{Route, Tls};

/// The route that serves a path of a name.
fn serving<'a>(routes: &'a [Route], domain: &str, path: &str) -> Option<&'a Route> {
    let has_name = routes.iter().any(|route| route.domain == domain);
    let name = if has_name { domain.to_owned() } else { wildcard_of(domain) };
    routes
        .iter()
        .filter(|route| route.domain == name && route.covers(path))
        .max_by_key(|route| route.path.len())
}

/// With an open route for each path that goes to another project.
fn with_delegated<'a>(routes: impl IntoIterator<Item = &'a Route>) -> Vec<Route> {
    let mut all = Vec::new();
    for route in routes {
        let open =
            |path: &String| Route { domain: route.domain.clone(), path: path.clone(), ..Route::default() };
        all.extend(route.options.delegates.keys().map(open));
        all.push(route.clone());
    }
    all
}

fn losses(old: &Route, new: &Route) -> Vec<&'static str> {
    let gate_of =
        |route: &Route| route.forward_auth.clone().map(|gate| (gate.project, gate.service, gate.path));
    let has_logins = new.logins.is_some() || new.forward_auth.is_some();
    let is_wider = new.allow.iter().any(|subnet| !old.allow.contains(subnet));
    let all = [
        (!old.allow.is_empty() && new.allow.is_empty(), "loses its `allow`"),
        (!old.allow.is_empty() && is_wider, "gets other subnets in its `allow`"),
        (old.logins.is_some() && new.logins.is_none(), "loses its `basic_auth`"),
        (old.forward_auth.is_some() && new.forward_auth.is_none(), "loses its `forward_auth`"),
        (
            old.forward_auth.is_some() && new.forward_auth.is_some() && gate_of(old) != gate_of(new),
            "gets another gate",
        ),
        (
            has_logins && new.options.passes_preflights && !old.options.passes_preflights,
            "lets preflights pass",
        ),
        (old.tls != Tls::Off && new.tls == Tls::Off, "is served without HTTPS"),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, what)| what).collect()
}

/// One sentence for each path that is served before and after, with fewer checks afterwards.
pub fn lost_guards<'a>(
    before: impl IntoIterator<Item = &'a Route>,
    after: impl IntoIterator<Item = &'a Route>,
) -> Vec<String> {
    let before = with_delegated(before);
    let after = with_delegated(after);
    let places = before.iter().chain(&after).map(|route| (&route.domain, &route.path));
    let sentence = |(domain, path): (&String, &String)| {
        let old = serving(&before, domain, path)?;
        let new = serving(&after, domain, path).filter(|route| route.redirect.is_none())?;
        let losses = losses(old, new);
        (!losses.is_empty()).then(|| format!("{domain}{path} {}", losses.join(", and ")))
    };
    std::collections::BTreeSet::from_iter(places).into_iter().filter_map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `NAME[/PATH] [SUBNET]`.
    fn lost(before: &[&str], after: &[&str]) -> Vec<String> {
        let route = |text: &&str| {
            let (url, subnet) = text.split_once(' ').unzip();
            let url = url.unwrap_or(text);
            let (domain, path) = url.split_at(url.find('/').unwrap_or(url.len()));
            let allow = Vec::from_iter(subnet.map(str::to_owned));
            Route { domain: domain.into(), path: path.into(), allow, ..Route::default() }
        };
        lost_guards(&Vec::from_iter(before.iter().map(route)), &Vec::from_iter(after.iter().map(route)))
    }

    #[test]
    fn every_way_to_an_open_route_is_named() {
        assert_eq!(lost(&["a.test ::1"], &["a.test"]), ["a.test loses its `allow`"]);
        assert_eq!(lost(&["a.test", "a.test/b ::1"], &["a.test"]), ["a.test/b loses its `allow`"]);
        assert_eq!(lost(&["a.test ::1"], &["a.test ::1", "a.test/b"]), ["a.test/b loses its `allow`"]);
        assert_eq!(lost(&["*.a.test", "b.a.test ::1"], &["*.a.test"]), ["b.a.test loses its `allow`"]);
        assert_eq!(lost(&["a.test ::1"], &["a.test ::/0"]), ["a.test gets other subnets in its `allow`"]);
    }

    #[test]
    fn stricter_and_removed_routes_lose_nothing() {
        assert_eq!(lost(&["a.test", "b.test ::1", "a.test/b"], &["a.test ::1", "a.test/bc ::1"]), [""; 0]);
    }
}
