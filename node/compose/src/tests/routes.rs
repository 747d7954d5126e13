//! Routes from `x-longshore`, and from Traefik's labels.

use super::Folder;
use crate::{Logins, Route, RouteOptions};

fn from_labels(labels: &[&str]) -> Result<Vec<Route>, String> {
    let labels = Vec::from_iter(labels.iter().map(|it| format!("traefik.http.{it}")));
    let mut folder = Folder::with_web(&format!("labels: {labels:?}"), "");
    folder.input.routes_from_labels = true;
    folder.load().map(|it| it.services["web"].web.routes.clone()).map_err(|error| error.to_string())
}

#[test]
fn labels_become_routes() {
    let routes = from_labels(&[
        "routers.a.rule=(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/api`)",
        "routers.a.tls.certresolver=le",
        "routers.a.middlewares=Lan@docker, cut,staff,sso,small",
        "services.a.loadbalancer.server.port=9000",
        "middlewares.lan.ipAllowList.sourceRange=10.0.0.0/8, ::1",
        "middlewares.cut.stripprefix.prefixes=/api",
        "middlewares.staff.basicauth.users=a:$$1,b:$$2",
        "middlewares.sso.forwardauth.address=http://gate",
        "middlewares.sso.forwardauth.authResponseHeaders=User",
        "middlewares.small.buffering.maxRequestBodyBytes=7",
    ]);
    let route = |domain: &str| Route {
        domain: domain.into(),
        path: "/api".into(),
        strips: true,
        port: Some(9000),
        body_bytes_max: Some(7),
        allow: vec!["10.0.0.0/8".into(), "::1".into()],
        logins: Some(Logins::Lines("a:$1\nb:$2".into())),
        forward_auth: Some(("http://gate".into(), vec!["User".into()])),
        ..Route::default()
    };
    assert_eq!(routes.unwrap(), ["a.test", "b.test"].map(route));
}

#[test]
fn keys_and_labels_give_the_same_options() {
    let hsts = "max-age=31536000; includeSubDomains".to_owned();
    let expected = RouteOptions {
        is_sticky: true,
        compresses: true,
        request_headers: [("authorization".into(), None), ("x-a".into(), Some("1".into()))].into(),
        response_headers: [("server".into(), None), ("strict-transport-security".into(), Some(hsts))].into(),
        gate_cookies: vec!["session".into()],
        ..RouteOptions::default()
    };
    let keys = "x-longshore: {sticky: true, hsts: {subdomains: true}, routes: [{domain: a.test, compress: yes, \
                request_headers: {authorization: , x-a: 1}, response_headers: {server: ''}, \
                forward_auth: {url: 'http://gate', cookies: session}}]}";
    assert_eq!(Folder::with_web(keys, "").load().unwrap().services["web"].web.routes[0].options, expected);

    let routes = from_labels(&[
        "routers.a.rule=Host(`a.test`)",
        "routers.a.middlewares=all",
        "services.a.loadbalancer.sticky.cookie.name=server",
        "middlewares.all.compress=true",
        "middlewares.all.basicauth.removeHeader=true",
        "middlewares.all.headers.customRequestHeaders.X-A=1",
        "middlewares.all.headers.customResponseHeaders.Server=",
        "middlewares.all.headers.stsSeconds=31536000",
        "middlewares.all.headers.stsIncludeSubdomains=true",
        "middlewares.all.forwardauth.addAuthCookiesToResponse=session",
    ]);
    assert_eq!(routes.unwrap()[0].options, expected);
}

#[test]
fn guard_in_the_wrong_place_is_named() {
    let error = Folder::with_web("x-longshore: {domain: a.test, basic_auth: staff}", "").load().unwrap_err();
    assert!(error.to_string().ends_with("belongs in an item of a service's `x-longshore.routes`"), "{error}");

    let error = from_labels(&["routers.a.rule=Host(`a.test`)", "routers.a.middleware=lan"]).unwrap_err();
    assert!(error.ends_with("did you mean middlewares?"), "{error}");

    let mut folder =
        Folder::with_web("labels: [traefik.http.middlewares.lan.ipallowlist.sourcerange=::1]", "");
    folder.input.routes_from_labels = true;
    let notes = folder.load().unwrap().notes;
    assert!(notes.iter().any(|note| note.contains("no router uses the middleware lan")), "{notes:?}");
}

#[test]
fn keys_of_delegate_are_paths() {
    let keys = "x-longshore: {routes: [{domain: a.test, delegate: {/sso/v1.0: login}}]}";
    let project = Folder::with_web(keys, "").load().unwrap();
    assert_eq!(project.services["web"].web.routes[0].options.delegates["/sso/v1.0"], "login");
}

#[test]
fn usual_redirects_become_routes_or_nothing() {
    let with_pattern = |pattern: &str| {
        from_labels(&[
            "routers.a-http.rule=Host(`a.test`)",
            "routers.a-http.middlewares=secure",
            "routers.b.rule=Host(`a.test`)",
            "routers.b.middlewares=dav,lan",
            "middlewares.secure.redirectscheme.scheme=https",
            "middlewares.lan.ipallowlist.sourcerange=::1",
            &format!("middlewares.dav.redirectregex.regex={pattern}"),
            "middlewares.dav.redirectregex.permanent=true",
            "middlewares.dav.redirectregex.replacement=https://$${1}/dav",
        ])
    };
    let routes = with_pattern("https://(.*)/.well-known/(?:card|cal)dav").unwrap();
    assert_eq!(
        Vec::from_iter(routes.iter().map(|it| (&*it.path, it.redirect.as_deref(), it.allow.len()))),
        [("/.well-known/carddav", Some("/dav"), 0), ("/.well-known/caldav", Some("/dav"), 0), ("", None, 1)]
    );
    assert!(with_pattern("https://(.*)/old/(.*)").unwrap_err().contains("`redirect`"));
}

#[test]
fn router_that_redirects_to_https_and_also_serves_is_kept() {
    let routes = from_labels(&[
        "routers.site.rule=Host(`a.test`)",
        "routers.admin.rule=Host(`a.test`) && PathPrefix(`/admin/`)",
        "routers.admin.middlewares=secure,lan",
        "routers.api.rule=Host(`a.test`) && PathPrefix(`/api`)",
        "routers.api.middlewares=secure",
        "routers.api.tls=true",
        "middlewares.secure.redirectscheme.scheme=https",
        "middlewares.lan.ipallowlist.sourcerange=::1",
    ]);

    assert_eq!(
        Vec::from_iter(routes.unwrap().iter().map(|it| (&*it.path, it.allow.len()))),
        [("/admin/", 1), ("/api", 0), ("", 0)]
    );
}

#[test]
fn nothing_that_could_protect_a_service_is_dropped() {
    for (label, said) in [
        ("routers.a.middlewares=auth@file", "auth@file"),
        ("middlewares.m.digestauth.users=x", "no counterpart"),
        ("routers.b.rule=Host(`a.test`) && ClientIP(`::1`)", "only Host"),
        ("routers.b.rule=!Host(`a.test`)", "only Host"),
        ("routers.b.rule=PathPrefix(`/`)", "needs a Host"),
        ("routers.a.tls.options=client-certs@file", "certificates of clients"),
        ("routers.a.entrypoints=websecure,vpn", "entry point vpn"),
        ("routers.a.tlsx=true", "no counterpart"),
    ] {
        let error = from_labels(&["routers.a.rule=Host(`a.test`)", label]).unwrap_err();
        assert!(error.starts_with("compose.yaml:2: ") && error.contains(said), "{error}");
    }
    for check in [
        "allow: '${UNSET}'",
        "allow: []",
        "allow: ",
        "basic_auth: ''",
        "basic_auth: ",
        "forward_auth: {}",
        "alow: ['::1']",
    ] {
        let loaded =
            Folder::with_web(&format!("x-longshore: {{routes: [{{domain: a.test, {check}}}]}}"), "").load();
        assert!(loaded.is_err(), "{check}");
    }
}

#[test]
fn guarded_prefix_does_not_leave_longer_names_to_an_open_route() {
    let with_prefix = |prefix: &str| {
        from_labels(&[
            "routers.open.rule=Host(`a.test`)",
            &format!("routers.login.rule=Host(`a.test`) && PathPrefix(`{prefix}`)"),
            "routers.login.middlewares=lan",
            "middlewares.lan.ipAllowList.sourceRange=10.0.0.0/8",
        ])
    };
    assert!(with_prefix("/wp-login").unwrap_err().contains("such as /wp-login.php"));
    assert_eq!(with_prefix("/admin/").unwrap().len(), 2);
}

proptest::proptest! {
    #![proptest_config(super::parsers::seeded())]

    #[test]
    fn any_rule_gives_named_routes_or_names_its_line(rule in r"(Host\(`a`\)|PathPrefix\(`/é`\)|&&|\|\||[()` ,]){0,7}") {
        match from_labels(&[&format!("routers.a.rule={rule}")]) {
            Ok(routes) => assert!(!routes.is_empty() && routes.iter().all(|it| it.domain == "a")),
            Err(error) => assert!(error.starts_with("compose.yaml:2: "), "{error}"),
        }
    }
}
