//! Routes from `x-longshore`, and from Traefik's labels.

use super::Folder;
use crate::{Logins, Route};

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
fn nothing_that_could_protect_a_service_is_dropped() {
    for (label, said) in [
        ("routers.a.middlewares=auth@file", "auth@file"),
        ("middlewares.m.digestauth.users=x", "no counterpart"),
        ("routers.b.rule=Host(`a.test`) && ClientIP(`::1`)", "only Host"),
        ("routers.b.rule=!Host(`a.test`)", "only Host"),
        ("routers.b.rule=PathPrefix(`/`)", "needs a Host"),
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
