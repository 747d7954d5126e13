//! Tests of the routes of users, roles, access tokens and certificates.

use super::*;

fn limits() -> GrantLimits {
    GrantLimits {
        namespaces: vec!["carts".into()],
        domains: vec!["*.example.com".into()],
        sessions: vec!["ci-*".into()],
        node_labels: [("env".into(), "test".into())].into(),
    }
}

fn user(roles: &[&str]) -> UserCreate {
    let roles = roles.iter().map(ToString::to_string).collect();
    UserCreate { name: "alice".into(), uids: vec![1001], roles, limits: limits() }
}

#[tokio::test]
async fn every_call_of_users_and_roles_works() {
    let api = Api::full();
    let client = api.client();
    let alice = client.add_user(&user(&["developer"])).await.unwrap();
    let GrantLimits { sessions, node_labels, namespaces, domains } = limits();
    assert_eq!(
        alice.grants,
        [GrantView { role: "developer".into(), sessions, node_labels, namespaces, domains }]
    );
    assert_eq!(client.list_users().await.unwrap(), std::slice::from_ref(&alice));
    assert_eq!(client.inspect_user("alice").await.unwrap(), alice);
    let role = "on call/2";
    let both = client.grant_role("alice", role, &GrantLimits::default()).await.unwrap();
    assert_eq!((both.grants.len(), both.grants[1].role.as_str()), (2, role));
    assert_eq!(client.revoke_role("alice", "developer").await.unwrap().grants.len(), 1);
    assert_eq!(client.remove_user("alice").await.unwrap().uids, [1001]);
    let update = RoleUpdate { permissions: vec!["read".into(), "logs".into()], own_containers: true };
    let set = client.set_role("watcher", &update).await.unwrap();
    assert_eq!((&set.permissions, set.own_containers, set.built_in), (&update.permissions, true, false));
    assert_eq!(client.list_roles().await.unwrap().len(), 2);
    assert_eq!(client.remove_role("watcher").await.unwrap(), set);
    for error in [
        client.inspect_user("alice").await.unwrap_err(),
        client.remove_user("alice").await.unwrap_err(),
        client.grant_role("alice", "viewer", &limits()).await.unwrap_err(),
        client.remove_role("watcher").await.unwrap_err(),
    ] {
        assert_eq!(api_error(error).code, ErrorCode::NotFound);
    }
}

#[tokio::test]
async fn every_call_of_credentials_and_rights_works() {
    let api = Api::full();
    let client = api.client();
    let request = AccessTokenCreate { user: "ci".into(), ttl_ms: Some(5), ..AccessTokenCreate::default() };
    let created = client.create_access_token(&request).await.unwrap();
    assert_eq!((created.token.as_str(), created.info.grants.as_ref()), ("LSA1-secret", None));
    assert!(!format!("{created:?}").contains("LSA1-secret"), "{created:?}");
    assert_eq!(client.list_access_tokens().await.unwrap(), std::slice::from_ref(&created.info));
    assert_eq!(client.revoke_access_token("a1").await.unwrap(), created.info);
    let gone = client.revoke_access_token("a1").await.unwrap_err();
    assert_eq!(api_error(gone).code, ErrorCode::NotFound);
    let request = CertificateCreate { user: "ci".into(), signing_request: "a request".into() };
    let certificate = client.create_certificate(&request).await.unwrap();
    assert_eq!(client.revoke_certificate(&certificate.serial).await.unwrap().serial, certificate.serial);
    let query = AccessQuery {
        user: "alice".into(),
        action: "exec".into(),
        session: Some("a&b=c".into()),
        node: None,
        owner: Some(String::new()),
    };
    assert!(!client.check_access(&query).await.unwrap().allowed);
    let expected = "check_access alice exec Some(\"a&b=c\") None Some(\"\")";
    assert_eq!(api.fleet.calls().last().map(String::as_str), Some(expected));
    let allowed = client.check_access(&AccessQuery { owner: None, ..query }).await.unwrap();
    assert_eq!(allowed, AccessDecision { allowed: true, reason: None });
    assert_eq!(client.caller().await.unwrap().name, "root on n1");
}

#[tokio::test]
async fn requests_with_mistakes_grant_nothing() {
    let api = Api::full();
    let cases: &[(&str, &str, &str, &str)] = &[
        // A misspelt limit must not give a grant without limits.
        ("PUT", "/v1/access/users/a/roles/b", r#"{"session": ["ci-*"]}"#, "unknown field `session`"),
        ("POST", "/v1/access/users", r#"{"name": "a", "limits": {"node": {}}}"#, "unknown field `node`"),
        ("POST", "/v1/access/tokens", r#"{"user": "a", "role": ["viewer"]}"#, "unknown field `role`"),
        ("POST", "/v1/access/tokens", "{}", "missing field `user`"),
        ("PUT", "/v1/access/roles/a", "{}", "missing field `permissions`"),
        ("PUT", "/v1/access/users/%ff/roles/b", "{}", "the path is invalid"),
        ("GET", "/v1/access/can?user=a", "", "missing field `action`"),
        ("GET", "/v1/access/can?user=a&action=run&sesion=x", "", "unknown field `sesion`"),
    ];
    for (method, path, body, message) in cases {
        let (status, error) = api.refused(method, path, JSON, body).await;
        assert_eq!((status, error.code), (400, ErrorCode::Invalid), "{method} {path}: {error:?}");
        assert!(error.message.contains(message), "{method} {path}: {error:?}");
    }
    // The server asks who the client is, because it may ask about itself without a permission.
    assert!(api.fleet.calls().iter().all(|call| call == "show_caller"), "{:?}", api.fleet.calls());
}

#[tokio::test]
async fn read_only_listener_does_not_show_users() {
    let api = start(FakeFleet::new(), READ_ONLY, ApiLimits::default());
    for (method, path) in routes() {
        if method == "GET" && path.starts_with("/v1/access") {
            let (status, error) = api.refused("GET", path, "", "").await;
            assert_eq!((status, error.code), (403, ErrorCode::Denied), "{path}");
        }
    }
    assert_eq!(api.fleet.calls(), Vec::<String>::new());
}
