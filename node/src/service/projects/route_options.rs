//! Reads and checks what a route says beyond its domain and who may use it: paths, redirects,
//! headers, timeouts, and paths that it delegates to other projects.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hyper::header::HeaderName;
use longshore_api::types as api;
use longshore_model::ingress::{Route, RouteOptions, domain_name};
use longshore_model::operations::SessionId;

const HEADERS_MAX: usize = 64;
const HEADER_BYTES_MAX: usize = 8 << 10;
const PATH_BYTES_MAX: usize = 200;
const COOKIE_NAME_BYTES_MAX: usize = 200;
/// The proxy looks for stalled clients every 5 s.
const STALL_MS: RangeInclusive<u64> = 5_000..=86_400_000;
const ANSWER_MS: RangeInclusive<u64> = 100..=86_400_000;
/// The headers that only the proxy may set. They say where a message ends, or where it goes.
const OF_THE_PROXY: [&str; 8] =
    ["connection", "content-length", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];

/// Brings a route's path into the form `/a/b`, without a slash or `/*` at its end. The root is the
/// empty text. Refuses `.` and `..`, and characters that would need escaping.
pub(super) fn plain_path(given: &str) -> Result<String, String> {
    let path = given.trim().trim_end_matches("/*").trim_matches('/');
    let is_segment = |segment: &str| {
        !segment.trim_matches('.').is_empty()
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~@:+=,".contains(&byte))
    };
    match path {
        "" => Ok(String::new()),
        _ if path.len() <= PATH_BYTES_MAX && path.split('/').all(is_segment) => Ok(format!("/{path}")),
        _ => Err(format!("{given:.80} is not a plain path such as /api")),
    }
}

/// Makes a route redirect to `NAME`, `/PATH` or `NAME/PATH`. The route must have its domain
/// already.
pub(super) fn set_redirect(route: &mut Route, given: &str) -> Result<(), String> {
    let target = given.trim().trim_start_matches("https://");
    if target.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/')) {
        return Err(format!("{} can only redirect to HTTPS; write NAME, /PATH or both", route.domain));
    }
    let (name, path) = target.split_at(target.find('/').unwrap_or(target.len()));
    let is_only_a_path = name.is_empty() && !path.is_empty();
    let name = if is_only_a_path { route.domain.clone() } else { domain_name(name)? };
    let is_to_wildcard = !is_only_a_path && name.starts_with('*');
    let is_to_itself = name == route.domain && path.is_empty();
    if is_to_wildcard || is_to_itself {
        return Err(format!("{} can only redirect to one other name, or to a path", route.domain));
    }

    if !path.is_empty() {
        let end = if path.ends_with('/') { "/" } else { "" };
        route.options.redirect_path = Some(plain_path(path)? + end);
    }
    route.redirect = Some(name);
    Ok(())
}

/// Whether a redirect sends clients to a path that the same route would answer again. `all` are the
/// routes of its project.
pub(super) fn redirects_to_itself<'a>(route: &Route, mut all: impl Iterator<Item = &'a Route>) -> bool {
    let Some(target) = route.options.redirect_path.as_deref() else { return false };
    // A route with a longer path wins, and so does a path that is delegated to another project.
    let takes_target = |other: &Route| {
        let is_longer = other.path.len() > route.path.len() && other.covers(target);
        other.domain == route.domain && (is_longer || other.delegate_of(target).is_some())
    };
    route.redirect.as_ref() == Some(&route.domain) && route.covers(target) && !all.any(takes_target)
}

/// Checks the headers that a route sets, under `key` in the file. Returns them with lower-case
/// names. An empty value becomes `None`, which makes the proxy remove that header.
fn header_rules(
    key: &str,
    given: &BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, Option<String>>, String> {
    if given.len() > HEADERS_MAX {
        return Err(format!("`{key}` has {HEADERS_MAX} headers at most"));
    }
    let mut rules = BTreeMap::new();
    for (name, value) in given {
        let parsed = HeaderName::try_from(name);
        let parsed = parsed
            .map_err(|_| format!("`{key}`: {:?} is not the name of a header", format!("{name:.80}")))?;
        // A block of YAML ends with a line break.
        let value = value.as_deref().map(str::trim).filter(|text| !text.is_empty());
        let text = value.unwrap_or_default();

        let mistake = if OF_THE_PROXY.contains(&parsed.as_str()) {
            "is set by the proxy itself"
        } else if text.contains(char::is_control) {
            "has a line break or another control character; write it in one line, or as a block with `>-`"
        } else if text.len() > HEADER_BYTES_MAX {
            "has more than 8 KiB"
        } else if rules.insert(parsed.to_string(), value.map(str::to_owned)).is_some() {
            "is given twice"
        } else {
            continue;
        };
        return Err(format!("`{key}`: {name:.80} {mistake}"));
    }
    Ok(rules)
}

/// Checks the paths below a route that other projects may serve. Returns each with its project.
fn delegates(route: &Route, given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, String> {
    let read = |(path, project): (&String, &String)| {
        let path = plain_path(path)?;
        if path == route.path || !route.covers(&path) {
            return Err(format!("`delegate` takes paths below {}{}/", route.domain, route.path));
        }
        let project = project.parse::<SessionId>();
        let project = project.map_err(|_| format!("`delegate` needs the name of a project for {path}"))?;
        Ok((path, project.to_string()))
    };
    given.iter().map(read).collect()
}

/// Checks the options of a route, and gives them to it.
pub(super) fn add(route: &mut Route, given: &api::RouteOptions) -> Result<(), String> {
    if given.stall_ms.is_some_and(|ms| !STALL_MS.contains(&ms)) {
        return Err("`timeouts.stall` is 5s to 24h".to_owned());
    }
    if given.response_ms.is_some_and(|ms| !ANSWER_MS.contains(&ms)) {
        return Err("`timeouts.response` is 100ms to 24h".to_owned());
    }
    // The names of cookies and of headers allow the same characters.
    let is_cookie =
        |name: &&String| name.len() <= COOKIE_NAME_BYTES_MAX && HeaderName::try_from(*name).is_ok();
    if let Some(name) = given.forward_auth_cookies.iter().find(|name| !is_cookie(name)) {
        return Err(format!("{:?} is not the name of a cookie", format!("{name:.80}")));
    }

    *route.options = RouteOptions {
        is_sticky: given.sticky,
        compresses: given.compress,
        passes_preflights: given.preflights,
        request_headers: header_rules("request_headers", &given.request_headers)?,
        response_headers: header_rules("response_headers", &given.response_headers)?,
        stall_ms: given.stall_ms,
        answer_ms: given.response_ms,
        gate_cookies: given.forward_auth_cookies.clone(),
        delegates: delegates(route, &given.delegate)?,
        // `set_redirect` has set this already.
        redirect_path: route.options.redirect_path.take(),
        // `mark_borrowed` sets this later, if another project has delegated the path to this one.
        lender: None,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn redirecting(path: &str, to: &str) -> Result<Route, String> {
        let mut route = Route { domain: "a.test".into(), path: path.into(), ..Route::default() };
        set_redirect(&mut route, to).map(|()| route)
    }

    #[test]
    fn redirect_has_a_name_a_path_or_both() {
        for (given, name, path) in [
            ("b.test", "b.test", None),
            ("/dav/", "a.test", Some("/dav/")),
            ("https://b.test/x", "b.test", Some("/x")),
        ] {
            let route = redirecting("/old", given).unwrap();
            assert_eq!(
                (route.redirect.as_deref(), route.options.redirect_path.as_deref()),
                (Some(name), path)
            );
        }
        for wrong in ["", "a.test", "*.b.test", "/a b", "/a/../b", "http://b.test", "/a\r\nSet-Cookie: x"] {
            assert!(redirecting("/old", wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn redirect_below_itself_needs_another_route_there() {
        let route = redirecting("", "/app").unwrap();
        let app = Route { domain: "a.test".into(), path: "/app".into(), ..Route::default() };
        assert!(redirects_to_itself(&route, [&route].into_iter()));
        assert!(!redirects_to_itself(&route, [&route, &app].into_iter()));
    }

    proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(78),
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn accepted_header_is_one_valid_line(name in "(X-a|Host|[ :é\n]){0,2}", value in "[a é\t\r\n\0\u{85}]{0,5}") {
            for (name, value) in header_rules("k", &[(name, Some(value))].into()).unwrap_or_default() {
                prop_assert!(name.starts_with("x-a") || name.starts_with("host") && name != "host");
                prop_assert!(value.is_none_or(|text| HeaderValue::try_from(text).is_ok()));
            }
        }
    }
}
