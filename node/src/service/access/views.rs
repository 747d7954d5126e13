//! Converts users, roles and access tokens for the API.

use longshore_api::types::*;
use longshore_core::machine::LogTime;
use longshore_model::access::{AccessToken, Actor, BUILT_IN, Credential, Grant, Permission, Role, User};
use longshore_model::control::AccessControl;

pub(super) fn grant_views(grants: &[Grant]) -> Vec<GrantView> {
    let view = |grant: &Grant| GrantView {
        role: grant.role.clone(),
        sessions: grant.sessions.clone(),
        node_labels: grant.nodes.clone(),
        namespaces: grant.namespaces.clone(),
        domains: grant.domains.clone(),
    };
    grants.iter().map(view).collect()
}

pub(super) fn user_view(name: &str, user: &User) -> UserView {
    UserView {
        name: name.to_owned(),
        uids: user.uids.iter().copied().collect(),
        grants: grant_views(&user.grants),
    }
}

pub(super) fn role_view(name: &str, role: Role) -> RoleView {
    RoleView {
        name: name.to_owned(),
        permissions: role.permissions.iter().map(|permission| permission.to_string()).collect(),
        own_containers: role.own_containers,
        built_in: BUILT_IN.iter().any(|(known, _)| *known == name),
    }
}

pub(in crate::service) fn token_view(id: &str, token: &AccessToken, now: LogTime) -> AccessTokenView {
    AccessTokenView {
        id: id.to_owned(),
        user: token.user.clone(),
        grants: token.grants.as_deref().map(grant_views),
        created_at_ms: token.created_unix_ms,
        expires_in_ms: token.expires.0.saturating_sub(now.0),
    }
}

pub(super) fn caller_view(access: &AccessControl, caller: &Actor) -> CallerView {
    let rights = access.rights(caller);
    let permissions = Permission::ALL.into_iter().filter(|permission| rights.has(*permission));
    let (credential, token) = match caller {
        Actor::Root(_) | Actor::Fleet => (None, None),
        Actor::User { credential, .. } => match credential {
            Credential::Uid(uid) => (Some(format!("uid {uid}")), None),
            Credential::Token(id) => (Some(format!("token {id}")), access.token(id)),
            Credential::Certificate(serial) => (Some(format!("certificate {serial}")), None),
        },
    };
    let user = caller.user().and_then(|name| access.user(name));
    CallerView {
        name: caller.to_string(),
        credential,
        permissions: permissions.map(|permission| permission.to_string()).collect(),
        grants: user.map(|user| grant_views(&user.grants)).unwrap_or_default(),
        token_grants: token.and_then(|token| token.grants.as_deref()).map(grant_views),
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::NodeId;
    use longshore_model::control::AccessChange;

    use super::*;

    #[test]
    fn callers_see_their_own_rights() {
        let mut access = AccessControl::default();
        let ci_only = |role: &str| Grant { sessions: vec!["ci-*".into()], ..Grant::of(role) };
        let (id, user) = ("t1".to_owned(), "ci".to_owned());
        for change in [
            AccessChange::AddUser {
                name: "ci".into(),
                uids: [1002].into(),
                grants: vec![Grant::of("deployer")],
            },
            AccessChange::CreateToken {
                id,
                user,
                secret_hash: [9; 32],
                grants: Some(vec![ci_only("viewer")]),
                ttl_ms: 100,
            },
        ] {
            access.apply(change, LogTime(0), 5).expect("it is valid");
        }
        let root = caller_view(&access, &Actor::Root(NodeId(1)));
        assert_eq!((root.name.as_str(), root.credential), ("root on n1", None));
        assert_eq!(root.permissions.len(), Permission::ALL.len());

        let by_token =
            caller_view(&access, &access.by_token("t1", &[9; 32], LogTime(1)).expect("it is valid"));
        assert_eq!((by_token.name.as_str(), by_token.credential.as_deref()), ("ci", Some("token t1")));
        assert_eq!(by_token.permissions, ["read"]);
        assert_eq!(by_token.grants[0].role, "deployer");
        assert_eq!(by_token.token_grants, Some(grant_views(&[ci_only("viewer")])));

        let by_uid = caller_view(&access, &access.by_uid(1002).expect("it is valid"));
        assert_eq!((by_uid.credential.as_deref(), by_uid.token_grants), (Some("uid 1002"), None));
        let token = access.token("t1").expect("it was created");
        assert_eq!(token_view("t1", token, LogTime(40)).expires_in_ms, 60);
        let roles = [("viewer", true), ("watcher", false)];
        for (name, built_in) in roles {
            let role = access.role("viewer").expect("it is built in");
            assert_eq!(role_view(name, role).built_in, built_in);
        }
    }
}
