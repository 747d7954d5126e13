//! Turns the options of one of Traefik's middlewares into those of a route.

use std::collections::BTreeMap;

use crate::scalars::boolean;
use crate::web::{HSTS_HEADER, Logins, Route, hsts_value};

/// The options that have a counterpart, in lower case. One that ends with a dot is a prefix.
pub(super) const KNOWN: &[&str] = &[
    "basicauth.removeheader",
    "basicauth.users",
    "buffering.maxrequestbodybytes",
    "compress",
    "forwardauth.addauthcookiestoresponse",
    "forwardauth.address",
    "forwardauth.authresponseheaders",
    "forwardauth.trustforwardheader",
    "headers.browserxssfilter",
    "headers.contentsecuritypolicy",
    "headers.contenttypenosniff",
    "headers.customframeoptionsvalue",
    "headers.customrequestheaders.",
    "headers.customresponseheaders.",
    "headers.forcestsheader",
    "headers.framedeny",
    "headers.permissionspolicy",
    "headers.referrerpolicy",
    "headers.stsincludesubdomains",
    "headers.stspreload",
    "headers.stsseconds",
    "ipallowlist.sourcerange",
    "ipwhitelist.sourcerange",
    "redirectregex.permanent",
    "redirectregex.regex",
    "redirectregex.replacement",
    "redirectscheme.permanent",
    "redirectscheme.scheme",
    "stripprefix.prefixes",
];

/// The options that are switches for a header of the answer.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("headers.browserxssfilter", "x-xss-protection", "1; mode=block"),
    ("headers.contenttypenosniff", "x-content-type-options", "nosniff"),
    ("headers.framedeny", "x-frame-options", "DENY"),
];
/// Those whose value is that of such a header.
const TEXTS: [(&str, &str); 4] = [
    ("headers.contentsecuritypolicy", "content-security-policy"),
    ("headers.customframeoptionsvalue", "x-frame-options"),
    ("headers.permissionspolicy", "permissions-policy"),
    ("headers.referrerpolicy", "referrer-policy"),
];
/// How the patterns of `redirectregex` say "any name".
const ANY_NAME: [&str; 4] = ["(.*)", "(.+)", "([^/]*)", "([^/]+)"];
const PLAIN_REDIRECTS: &str = "is not a redirect from one path to another; write a route with `path` and `redirect` in `x-longshore.routes`";

pub(super) type Options = BTreeMap<String, String>;

pub(super) fn items(list: &str) -> impl Iterator<Item = String> {
    list.split(',').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

fn is_on(options: &Options, name: &str) -> bool {
    options.get(name).is_some_and(|value| boolean(value) == Ok(true))
}

/// Returns whether the option is about a header.
fn apply_header(options: &Options, option: &str, route: &mut Route) -> Result<bool, &'static str> {
    let value = &options[option];
    let text = Some(value.clone()).filter(|text| !text.is_empty());
    let (request, response) = (&mut route.options.request_headers, &mut route.options.response_headers);
    if let Some(name) = option.strip_prefix("headers.customrequestheaders.") {
        request.insert(name.to_owned(), text);
    } else if let Some(name) = option.strip_prefix("headers.customresponseheaders.") {
        response.insert(name.to_owned(), text);
    } else if let Some((_, name)) = TEXTS.iter().find(|(known, _)| *known == option) {
        response.insert((*name).to_owned(), text);
    } else if let Some((_, name, text)) = SWITCHES.iter().find(|(known, ..)| *known == option) {
        if boolean(value)? {
            response.entry((*name).to_owned()).or_insert(Some((*text).to_owned()));
        }
    } else if option == "headers.stsseconds" {
        let seconds = value.parse().map_err(|_| "is not a number")?;
        let hsts = hsts_value(
            seconds,
            is_on(options, "headers.stsincludesubdomains"),
            is_on(options, "headers.stspreload"),
        );
        response.extend((seconds > 0).then(|| (HSTS_HEADER.to_owned(), Some(hsts))));
    } else if option == "basicauth.removeheader" {
        request.extend(boolean(value)?.then(|| ("authorization".to_owned(), None)));
    } else {
        return Ok(option.starts_with("headers."));
    }
    Ok(true)
}

pub(super) fn apply(options: &Options, option: &str, route: &mut Route) -> Result<(), &'static str> {
    if apply_header(options, option, route)? {
        return Ok(());
    }
    let value = options[option].as_str();
    let is_second = match option {
        _ if items(value).next().is_none() => return Err("is empty"),
        "basicauth.users" => route.logins.replace(Logins::Lines(value.replace(',', "\n"))).is_some(),
        "forwardauth.address" => route.forward_auth.replace((value.to_owned(), Vec::new())).is_some(),
        "forwardauth.authresponseheaders" => {
            route.forward_auth.as_mut().ok_or("lacks its address")?.1.extend(items(value));
            false
        }
        "forwardauth.addauthcookiestoresponse" => {
            route.options.gate_cookies.extend(items(value));
            false
        }
        "buffering.maxrequestbodybytes" => {
            let bytes: u64 = value.parse().map_err(|_| "is not a number")?;
            bytes > 0 && route.body_bytes_max.replace(bytes).is_some()
        }
        "compress" => {
            route.options.compresses |= boolean(value)?;
            false
        }
        "stripprefix.prefixes" => {
            if items(value).all(|it| it.trim_end_matches('/') != route.path.trim_end_matches('/')) {
                return Err("is not the PathPrefix of the rule");
            }
            std::mem::replace(&mut route.strips, true)
        }
        "ipallowlist.sourcerange" | "ipwhitelist.sourcerange" => {
            !std::mem::replace(&mut route.allow, items(value).collect()).is_empty()
        }
        "redirectscheme.scheme" if value != "https" => return Err("is not https"),
        // `redirects` reads some, and the others are what routes do anyway.
        _ => false,
    };
    if is_second { Err("follows another one of its kind") } else { Ok(()) }
}

/// The paths that a pattern such as `https://(.*)/.well-known/(?:card|cal)dav` stands for.
fn paths_of(pattern: &str) -> Option<Vec<String>> {
    let pattern = pattern.replace("\\.", ".").replace("\\/", "/");
    let rest = pattern.trim_start_matches('^').trim_end_matches('$');
    let rest = ["https://", "https?://"].iter().find_map(|scheme| rest.strip_prefix(scheme))?;
    let path = ANY_NAME.iter().find_map(|name| rest.strip_prefix(name))?;
    let paths = match path.split_once('(') {
        None => vec![path.to_owned()],
        Some((start, rest)) => {
            let (choices, end) = rest.trim_start_matches("?:").split_once(')')?;
            choices.split('|').map(|choice| format!("{start}{choice}{end}")).collect()
        }
    };
    let is_plain = |path: &String| {
        path.len() > 1 && path.starts_with('/') && !path.contains(|c| "\\()[]{}*+?|$^".contains(c))
    };
    paths.iter().all(is_plain).then_some(paths)
}

/// The routes that a `redirectregex` adds below `route`.
pub(super) fn redirects(options: &Options, route: &Route) -> Result<Vec<Route>, &'static str> {
    let Some(pattern) = options.get("redirectregex.regex") else { return Ok(Vec::new()) };
    let replacement = options.get("redirectregex.replacement").ok_or("lacks its replacement")?;
    let target = ["https://${1}", "https://$1"].iter().find_map(|start| replacement.strip_prefix(start));
    let target = target.filter(|path| path.starts_with('/') && !path.contains('$')).ok_or(PLAIN_REDIRECTS)?;

    let redirect = |path| Route {
        domain: route.domain.clone(),
        path,
        redirect: Some(target.to_owned()),
        ..Route::default()
    };
    let paths = paths_of(pattern).ok_or(PLAIN_REDIRECTS)?;
    if !options.get("redirectregex.permanent").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(
            "is temporary, and browsers remember the redirect of a route; if that is right, add `permanent=true`",
        );
    }
    Ok(paths.into_iter().filter(|path| path.starts_with(&route.path)).map(redirect).collect())
}
