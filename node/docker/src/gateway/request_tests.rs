//! Tests of routes and URIs.

use longshore_model::access::Permission;
use proptest::prelude::*;
use proptest::sample::Index;

use super::super::recorded::{Recorded, parse};
use super::super::routes::{Payload, Reply};
use super::*;

/// A URI of a route, with names for its placeholders.
fn example(route: &Route) -> String {
    let path = route.path.replace("{image}", "ghcr.io/team/web:1").replace("{exec}", "4f46a1");
    ["{container}", "{network}", "{volume}"].iter().fold(path, |path, kind| path.replace(kind, "web-1"))
}

fn permission(method: &str, uri: &str) -> Permission {
    parse(method, uri).unwrap().route.permission
}

#[test]
fn each_route_can_be_reached() {
    assert!(ROUTES.len() >= 60);
    for route in ROUTES {
        let request = parse(route.method, &example(route)).unwrap();
        // `attach` has two routes, and the first accepts fewer parameters.
        assert_eq!((request.route.method, request.route.path), (route.method, route.path));
        assert_ne!(request.route.permission, Permission::Engine);
        assert_eq!(request.object.is_some(), route.path.contains('{'), "{}", route.path);
        let again = parse(route.method, request.uri()).unwrap();
        assert_eq!(again.uri(), request.uri(), "the rebuilt URI has one spelling only");
    }
}

#[test]
fn requests_of_real_clients_are_known() {
    for recorded in Recorded::all() {
        let request = recorded.request();
        assert_ne!(
            request.route.permission,
            Permission::Engine,
            "{}: {}",
            recorded.name(),
            request.unchecked("a")
        );
        if let (Some(body), Payload::None) = (&recorded.body, request.route.payload) {
            assert_eq!(body.to_string(), "{}", "{}: the gateway drops this body", recorded.name());
        }
    }
}

#[test]
fn objects_and_parameters_are_found() {
    let object = |method, uri| parse(method, uri).unwrap().object.unwrap();
    assert_eq!(
        object("GET", "/images/a.io:5000/b/c%40sha256:d/json"),
        (ObjectKind::Image, "a.io:5000/b/c@sha256:d".into())
    );
    assert_eq!(object("POST", "/commit?container=web&repo=x"), (ObjectKind::Container, "web".into()));
    assert_eq!(object("DELETE", "/containers/json"), (ObjectKind::Container, "json".into()));
    let pull = parse("POST", "/v1.45/images/create?tag=1&fromImage=a.io%2Fb&platform=").unwrap();
    assert_eq!(pull.object, Some((ObjectKind::Image, "a.io/b".into())));
    assert_eq!((pull.parameter("tag"), pull.parameter("repo")), (Some("1"), None));
    assert_eq!(pull.uri(), "/v1.45/images/create?tag=1&fromImage=a.io%2Fb&platform=");
    let events = parse("GET", "/events?filters=%7B%22a%22%3A+1%7D").unwrap();
    assert_eq!(
        (events.uri(), events.route.reply),
        ("/v1.55/events?filters=%7B%22a%22%3A%201%7D", Reply::Stream)
    );
}

#[test]
fn viewers_read_neither_files_nor_output() {
    use Permission::*;
    for (method, uri, needed) in [
        ("GET", "/containers/web/archive?path=/", Exec),
        ("GET", "/containers/web/export", Exec),
        ("POST", "/commit?container=web", Exec),
        ("GET", "/containers/web/logs", Logs),
        ("POST", "/containers/web/attach?stdout=1&stream=1", Logs),
        ("POST", "/containers/web/attach?logs=1&stdin=0", Logs),
        ("POST", "/containers/web/attach?stream=1&stdin=1", Exec),
        ("GET", "/images/web/get", Pull),
        ("GET", "/containers/web/json", Read),
    ] {
        assert_eq!(permission(method, uri), needed, "{method} {uri}");
    }
}

#[test]
fn requests_that_cannot_be_checked_need_the_permission_engine() {
    for (method, uri, summary) in [
        ("POST", "/session", "POST /session"),
        ("POST", "/v1.45/plugins/pull?remote=x", "POST /plugins/pull"),
        ("GET", "/containers/web/attach/ws", "GET /containers/web/attach/ws"),
        ("POST", "/swarm/init", "POST /swarm/init"),
        ("get", "/containers/json", "get /containers/json"),
        ("GET", "/V1.45/containers/json", "GET /V1.45/containers/json"),
        (
            "POST",
            "/containers/web/start?checkpoint-dir=/",
            "POST /containers/web/start with \"checkpoint-dir\"",
        ),
        ("POST", "/images/create?fromSrc=http://a/b&repo=c", "POST /images/create with \"fromSrc\""),
        ("POST", "/commit", "POST /commit"),
        ("POST", "/build?version=2&t=a", "POST /build with \"version\""),
        ("POST", "/build?networkmode=host", "POST /build with \"networkmode\""),
        ("POST", "/build?remote=http://a/b", "POST /build with \"remote\""),
    ] {
        let request = parse(method, uri).unwrap();
        assert_eq!(
            (request.route.permission, request.route.payload),
            (Permission::Engine, Payload::Any),
            "{uri}"
        );
        let Refusal::Unchecked { request, .. } = request.unchecked("alice") else { panic!("{uri}") };
        assert_eq!(request, summary);
    }
}

#[test]
fn ambiguous_uris_are_refused() {
    for uri in [
        "",
        "containers/json",
        "/",
        "//containers/json",
        "/containers//json",
        "/containers/json/",
        "/containers/./json",
        "/containers/web/../json",
        "/images/a/../../containers/json",
        "/images/a%2Fb/json",
        "/%63ontainers/json",
        "/containers/%2e%2e/json",
        "/v%31.45/containers/json",
        "/containers/web%00/json",
        "/containers/web%/json",
        "/containers/wéb/json",
        "/containers/a\\b/json",
        "/v1.45",
        "/v1.045/containers/json",
        "/v1.45.0/containers/json",
        "/v01.45/containers/json",
        "/v2.0/containers/json",
        "/containers/json?all=1;limit=2",
        "/containers/json?all=1&all=0",
        "/containers/json?all=%zz",
        "/containers/json?all=%ff",
        "/containers/json?all=%4",
        "/commit?container=../web",
        "/commit?container=a&container=b",
    ] {
        for method in ["GET", "POST"] {
            let refused = parse(method, uri);
            let is_other_route =
                method == "GET" && uri.starts_with("/commit") || method == "POST" && uri.contains("=1&all=0");
            assert!(is_other_route || matches!(refused, Err(Refusal::Uri(_))), "{method} {uri}: {refused:?}");
        }
    }
    let long = format!("/containers/json?filters={}", "a".repeat(URI_BYTES_MAX));
    assert_eq!(parse("GET", &long).unwrap_err().status(), 414);
    let many = format!("/containers/json?{}", "a&".repeat(300));
    assert!(parse("GET", &many).unwrap_err().to_string().contains("more than 256 parameters"));
}

#[test]
fn only_supported_versions_are_accepted() {
    let version = |uri: &str, newest: &str| {
        Request::parse("GET", uri, None, ApiVersion::parse(newest).unwrap())
            .map(|request| request.version.to_string())
    };
    assert_eq!(version("/v1.41/info", "1.45"), Ok("1.41".to_owned()));
    assert_eq!(version("/info", "1.45"), Ok("1.45".to_owned()));
    let old = version("/v1.40/info", "1.45").unwrap_err();
    assert_eq!(old.to_string(), "API version 1.40 is not supported: the oldest supported version is 1.41");
    assert!(matches!(version("/v1.46/info", "1.45"), Err(Refusal::VersionTooNew { .. })));
    let announced = |engine| ApiVersion::announced(ApiVersion::parse(engine).unwrap()).to_string();
    assert_eq!((announced("1.41"), announced("1.99")), ("1.41".to_owned(), ApiVersion::NEWEST.to_string()));
    for text in ["", "1", "1.", "1.045", "1.-1", "1.4x", "2.41", "1.99999"] {
        assert_eq!(ApiVersion::parse(text), None, "{text}");
    }
}

/// A way to write the same path differently.
#[derive(Debug, Clone)]
enum Respelling {
    Escape,
    EscapeLower,
    EscapeTwice,
    DoubleSlash,
    Dot,
    Parent,
    Backslash,
    OtherCase,
    TrailingSlash,
    Zero,
    Parameter,
}

fn respelling() -> impl Strategy<Value = Respelling> {
    use Respelling::*;
    prop::sample::select(vec![
        Escape,
        EscapeLower,
        EscapeTwice,
        DoubleSlash,
        Dot,
        Parent,
        Backslash,
        OtherCase,
        TrailingSlash,
        Zero,
        Parameter,
    ])
}

fn respell(uri: &str, how: &Respelling, at: &Index) -> String {
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let mut path = path.to_owned();
    let at_byte = at.index(path.len());
    let byte = path.as_bytes()[at_byte];
    let slashes: Vec<usize> = path.match_indices('/').map(|(slash, _)| slash).collect();
    let Some(&slash) = slashes.get(at.index(slashes.len().max(1))) else { return uri.to_owned() };
    match how {
        Respelling::Escape => path.replace_range(at_byte..=at_byte, &format!("%{byte:02X}")),
        Respelling::EscapeLower => path.replace_range(at_byte..=at_byte, &format!("%{byte:02x}")),
        Respelling::EscapeTwice => path.replace_range(at_byte..=at_byte, &format!("%25{byte:02X}")),
        Respelling::DoubleSlash => path.insert(slash, '/'),
        Respelling::Dot => path.insert_str(slash, "/."),
        Respelling::Parent => path.insert_str(slash, "/x/.."),
        Respelling::Backslash => path.replace_range(slash..=slash, "\\"),
        Respelling::OtherCase if byte.is_ascii_lowercase() => {
            path.replace_range(at_byte..=at_byte, &char::from(byte).to_ascii_uppercase().to_string());
        }
        Respelling::OtherCase => {}
        Respelling::TrailingSlash => path.push('/'),
        Respelling::Zero => path = path.replacen("/v1.", "/v1.0", 1),
        Respelling::Parameter => {
            return format!("{path}?{query}{}x=", if query.is_empty() { "" } else { "&" });
        }
    }
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, ..ProptestConfig::default() })]

    /// The engine gets the rebuilt URI, so an equal one means an equal request.
    #[test]
    fn respelled_paths_are_refused_or_mean_the_same(
        route in any::<Index>(),
        has_version in any::<bool>(),
        changes in prop::collection::vec((respelling(), any::<Index>()), 1..4),
    ) {
        let route = &ROUTES[route.index(ROUTES.len())];
        let plain = format!("{}{}", if has_version { "/v1.45" } else { "" }, example(route));
        let expected = parse(route.method, &plain).unwrap();
        let respelled = changes.iter().fold(plain, |uri, (how, at)| respell(&uri, how, at));
        if let Ok(request) = parse(route.method, &respelled) {
            // Other letters can name another object, but must not lead to another route.
            let uri = request.uri().trim_end_matches("x=").trim_end_matches(['?', '&']);
            let is_same = request.route.path == route.path && uri.eq_ignore_ascii_case(expected.uri());
            prop_assert!(
                is_same || request.route.permission == Permission::Engine,
                "{respelled} became {}", request.uri()
            );
        }
    }

    #[test]
    fn no_uri_panics(method in "[A-Z]{0,5}", uri in "(/|%2[eF]|v1\\.45|containers|json|[.?&=;%]|\\PC){0,9}") {
        if let Ok(request) = parse(&method, &uri) {
            let again = parse(&method, request.uri()).unwrap();
            prop_assert_eq!(again.uri(), request.uri());
        }
    }
}

#[test]
fn container_that_was_checked_is_the_one_that_the_engine_uses() {
    let resolved = |method: &str, uri: &str| {
        let mut request = parse(method, uri).unwrap();
        request.resolve_container("4f46");
        request.uri().to_owned()
    };
    assert_eq!(
        resolved("POST", "/v1.41/containers/web/start?detachKeys=a"),
        "/v1.41/containers/4f46/start?detachKeys=a"
    );
    assert_eq!(
        resolved("POST", "/v1.41/commit?container=web&repo=web"),
        "/v1.41/commit?container=4f46&repo=web"
    );
    assert_eq!(resolved("GET", "/v1.41/images/web/json"), "/v1.41/images/web/json");
}
