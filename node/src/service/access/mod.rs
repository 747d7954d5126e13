//! Users, what they may do, and their credentials.
//!
//! Must never: return or log a secret, except a new access token or pass to the client that asked.

pub(super) mod caller;
pub(super) mod control_contact;
mod dashboard;
mod delegation;
pub(super) mod gate;
mod image_owners;
mod key_access;
mod leftovers;
mod owners;
pub(super) mod passes;
mod proof;
mod refused_logins;
pub(super) mod request_rights;
mod secure_api;
mod user_authority;
mod views;

use std::collections::BTreeSet;

use longshore_api::service::AccessService;
use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_core::access_token::AccessToken;
use longshore_macros::service;
use longshore_model::access::{BUILT_IN, CertificateSerial, Grant, Permission, Permissions, Role, Target};
use longshore_model::audit::{AccessEdit, EventKind, Subject};
use longshore_model::control::{AccessChange, AccessCommand, AccessControl, AuthorityRecord, Command};
use longshore_raft::transport::user_pki::USER_VALIDITY;
use zeroize::Zeroizing;

use self::views::{caller_view, grant_views, role_view, token_view, user_view};
use super::NodeApi;

const DAY_MS: u64 = 24 * 3_600_000;
/// Lifetime of an access token if the request has none.
const TOKEN_TTL_DEFAULT_MS: u64 = 90 * DAY_MS;

fn invalid(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

fn no_such_user(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no user {name}"))
        .hint("`longshore access user ls` lists the users")
}

fn no_such_role(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no role {name}"))
        .hint("`longshore access role ls` lists the roles")
}

#[service]
impl AccessService for NodeApi {
    async fn list_users(&self) -> Result<Vec<UserView>, ApiError> {
        self.linearize().await?;
        Ok(self.access(|access| access.users().map(|(name, user)| user_view(name, user)).collect()))
    }

    async fn inspect_user(&self, user: String) -> Result<UserView, ApiError> {
        self.linearize().await?;
        let view = self.access(|access| access.user(&user).map(|found| user_view(&user, found)));
        view.ok_or_else(|| no_such_user(&user))
    }

    async fn add_user(&self, request: UserCreate) -> Result<UserView, ApiError> {
        let UserCreate { name, uids, roles, limits } = request;
        if roles.is_empty() && limits != GrantLimits::default() {
            return Err(invalid("the limits are those of a role, and the request has none"));
        }
        let uids = uids.into_iter().collect();
        let change = AccessChange::AddUser { name: name.clone(), uids, grants: grants_of(roles, &limits) };
        self.change_access(change).await?;
        self.changed_user(&name).await
    }

    async fn remove_user(&self, user: String) -> Result<UserView, ApiError> {
        let before = self.inspect_user(user.clone()).await?;
        self.change_access(AccessChange::RemoveUser { name: user }).await?;
        Ok(before)
    }

    async fn grant_role(
        &self,
        user: String,
        role: String,
        limits: GrantLimits,
    ) -> Result<UserView, ApiError> {
        let grant = grants_of(vec![role], &limits).remove(0);
        self.change_access(AccessChange::Grant { user: user.clone(), grant }).await?;
        self.changed_user(&user).await
    }

    async fn revoke_role(&self, user: String, role: String) -> Result<UserView, ApiError> {
        self.change_access(AccessChange::RevokeGrant { user: user.clone(), role }).await?;
        self.changed_user(&user).await
    }

    async fn list_roles(&self) -> Result<Vec<RoleView>, ApiError> {
        self.linearize().await?;
        let built_in = BUILT_IN.into_iter().map(|(name, role)| role_view(name, role));
        Ok(self.access(|access| {
            let custom = access.custom_roles().map(|(name, role)| role_view(name, *role));
            built_in.chain(custom).collect()
        }))
    }

    async fn set_role(&self, role: String, update: RoleUpdate) -> Result<RoleView, ApiError> {
        let RoleUpdate { permissions, own_containers } = update;
        let permissions = permissions.iter().map(|name| name.parse::<Permission>());
        let permissions = permissions.collect::<Result<Permissions, _>>().map_err(invalid)?;
        let set = Role { permissions, own_containers };
        self.change_access(AccessChange::SetRole { name: role.clone(), role: set }).await?;
        Ok(role_view(&role, set))
    }

    async fn remove_role(&self, role: String) -> Result<RoleView, ApiError> {
        self.linearize().await?;
        let before = self.access(|access| access.role(&role).map(|found| role_view(&role, found)));
        let before = before.ok_or_else(|| no_such_role(&role))?;
        let removed = self.change_access(AccessChange::RemoveRole { name: role.clone() }).await;
        removed.map_err(|error| match self.access(|access| revoking_command(access, &role)) {
            Some(command) if error.code == ErrorCode::Conflict && !before.built_in => error.hint(command),
            _ => error,
        })?;
        Ok(before)
    }

    async fn list_access_tokens(&self) -> Result<Vec<AccessTokenView>, ApiError> {
        self.linearize().await?;
        let now = self.core.group.log_time();
        Ok(self.access(|access| access.tokens().map(|(id, token)| token_view(id, token, now)).collect()))
    }

    async fn create_access_token(&self, request: AccessTokenCreate) -> Result<AccessTokenCreated, ApiError> {
        let AccessTokenCreate { user, ttl_ms, roles, limits } = request;
        let ttl_ms = ttl_ms.unwrap_or(TOKEN_TTL_DEFAULT_MS);
        self.linearize().await?;
        let grants = self.access(|access| token_grants(access, &user, roles, &limits))?;
        let authority = user_authority::fingerprint(&self.user_authority().await?)?;
        let (mut id, mut secret) = ([0; 5], Zeroizing::new([0u8; 32]));
        Runtime::entropy(&mut id);
        Runtime::entropy(&mut secret[..]);
        let token = AccessToken::new(authority, id, secret);
        let (id, secret_hash) = (token.id.to_string(), token.secret_hash());
        let change = AccessChange::CreateToken {
            id: id.clone(),
            user: user.clone(),
            secret_hash,
            grants: grants.clone(),
            ttl_ms,
        };
        let created_at_ms = self.change_access(change).await?;
        // Not read from the state: if that failed, nobody would ever see the secret.
        let grants = grants.as_deref().map(grant_views);
        let info = AccessTokenView { id, user, grants, created_at_ms, expires_in_ms: ttl_ms };
        Ok(AccessTokenCreated { token: token.reveal().to_string(), info })
    }

    async fn revoke_access_token(&self, id: String) -> Result<AccessTokenView, ApiError> {
        self.linearize().await?;
        let now = self.core.group.log_time();
        let before = self.access(|access| access.token(&id).map(|token| token_view(&id, token, now)));
        let before = before.ok_or_else(|| {
            ApiError::new(ErrorCode::NotFound, format!("there is no access token {id}"))
                .hint("`longshore access token ls` lists the tokens")
        })?;
        self.change_access(AccessChange::RevokeToken { id }).await?;
        Ok(before)
    }

    async fn create_certificate(&self, request: CertificateCreate) -> Result<CertificateView, ApiError> {
        let CertificateCreate { user, signing_request } = request;
        self.linearize().await?;
        let number = self.access(|access| access.user(&user).map(|found| found.number));
        let number = number.ok_or_else(|| no_such_user(&user))?;
        let authority = self.user_authority().await?;
        let (certificate, content) =
            user_authority::sign(&authority, &signing_request, &user, number, USER_VALIDITY)?;
        let authority = String::from_utf8_lossy(&authority.certificate_pem).into_owned();
        let (serial, expires_at_ms) = (CertificateSerial(content.serial), content.expires_unix_ms);
        let subject = Subject::access(AccessEdit::CreateCertificate, &serial.to_string(), &user);
        self.audit.report(self.event(EventKind::AccessChanged).about(subject)).await;
        Ok(CertificateView { serial: serial.to_string(), certificate, authority, expires_at_ms, user })
    }

    async fn revoke_certificate(&self, serial: String) -> Result<CertificateRevoked, ApiError> {
        let serial: CertificateSerial = serial.parse().map_err(invalid)?;
        // The fleet has no list of certificates, so this one may have been signed just now.
        let change = AccessChange::RevokeCertificate { serial, valid_ms: USER_VALIDITY.as_millis() as u64 };
        self.change_access(change).await?;
        Ok(CertificateRevoked { serial: serial.to_string() })
    }

    async fn check_access(&self, query: AccessQuery) -> Result<AccessDecision, ApiError> {
        let AccessQuery { user, action, session, node, owner } = query;
        let permission: Permission = action.parse().map_err(invalid)?;
        self.linearize().await?;
        let node = node.map(|node| self.resolve(&node)).transpose()?;
        self.core.group.with_state(|state| {
            let rights = state.access.rights_of(&user).ok_or_else(|| no_such_user(&user))?;
            let node = node.and_then(|node| state.membership.get(node));
            let target = Target {
                session: session.as_deref(),
                node: node.map(|node| &node.profile.labels),
                owner: owner.as_deref(),
            };
            let reason = rights.check(permission, target).err().map(|denial| denial.to_string());
            Ok(AccessDecision { allowed: reason.is_none(), reason })
        })
    }

    async fn show_caller(&self) -> Result<CallerView, ApiError> {
        self.linearize().await?;
        Ok(self.access(|access| caller_view(access, &self.caller.actor)))
    }
}

impl NodeApi {
    fn access<T>(&self, read: impl FnOnce(&AccessControl) -> T) -> T {
        self.core.group.with_state(|state| read(&state.access))
    }

    /// Proposes a change, and returns the time in its record.
    async fn change_access(&self, change: AccessChange) -> Result<u64, ApiError> {
        self.require_format(change.level()).await?;
        let unix_ms = Runtime::unix_time_ms();
        let command = AccessCommand { by: self.caller.actor.clone(), unix_ms, change };
        self.propose(Command::Access(Box::new(command))).await?;
        Ok(unix_ms)
    }

    /// The user after a change that this node has just committed.
    async fn changed_user(&self, name: &str) -> Result<UserView, ApiError> {
        self.until_shown().await?;
        let view = self.access(|access| access.user(name).map(|user| user_view(name, user)));
        view.ok_or_else(|| {
            ApiError::new(ErrorCode::Conflict, format!("the user {name} was removed at the same time"))
        })
    }

    /// The authority for users. The first request that needs it creates it.
    pub(super) async fn user_authority(&self) -> Result<AuthorityRecord, ApiError> {
        let known = || self.access(|access| access.authority().cloned());
        if let Some(authority) = known() {
            return Ok(authority);
        }
        let created = user_authority::create(self.core.fleet)?;
        self.change_access(AccessChange::SetAuthority(created)).await?;
        self.until_shown().await?;
        known().ok_or_else(|| ApiError::new(ErrorCode::Internal, "the fleet has no authority for users"))
    }
}

/// One grant for each role, all with these limits.
fn grants_of(roles: Vec<String>, limits: &GrantLimits) -> Vec<Grant> {
    let GrantLimits { sessions, node_labels, namespaces, domains } = limits;
    let roles: BTreeSet<String> = roles.into_iter().collect();
    let grant = |role| Grant {
        role,
        sessions: sessions.clone(),
        nodes: node_labels.clone(),
        namespaces: namespaces.clone(),
        domains: domains.iter().map(|it| it.to_ascii_lowercase()).collect(),
    };
    roles.into_iter().map(grant).collect()
}

/// The most that a new token allows. Without roles in the request, those that the user has at the
/// moment; without limits, too, all that the user may do at any time.
fn token_grants(
    access: &AccessControl,
    user: &str,
    roles: Vec<String>,
    limits: &GrantLimits,
) -> Result<Option<Vec<Grant>>, ApiError> {
    let own = &access.user(user).ok_or_else(|| no_such_user(user))?.grants;
    if !roles.is_empty() {
        return Ok(Some(grants_of(roles, limits)));
    }
    if *limits == GrantLimits::default() {
        return Ok(None);
    }
    if own.is_empty() {
        return Err(ApiError::new(ErrorCode::Conflict, format!("{user} has no role that can be limited"))
            .hint(format!("longshore access user grant {user} --role ROLE")));
    }
    Ok(Some(grants_of(own.iter().map(|grant| grant.role.clone()).collect(), limits)))
}

/// The command that takes a role away from somebody who has it.
fn revoking_command(access: &AccessControl, role: &str) -> Option<String> {
    let has_role = |grants: &[Grant]| grants.iter().any(|grant| grant.role == role);
    let user = access.users().find(|(_, user)| has_role(&user.grants));
    let token = || access.tokens().find(|(_, token)| token.grants.as_deref().is_some_and(has_role));
    user.map(|(name, _)| format!("longshore access user revoke-grant {name} --role {role}"))
        .or_else(|| token().map(|(id, _)| format!("longshore access token revoke {id}")))
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;

    use super::*;

    fn access() -> AccessControl {
        let mut access = AccessControl::default();
        let add =
            |name: &str, grants| AccessChange::AddUser { name: name.into(), uids: BTreeSet::new(), grants };
        let role = Role { permissions: Permissions::of(&[Permission::Audit]), own_containers: false };
        for change in [
            AccessChange::SetRole { name: "watcher".into(), role },
            add("alice", vec![Grant::of("developer"), Grant::of("watcher")]),
            add("bob", Vec::new()),
        ] {
            access.apply(change, LogTime(0), 0).expect("it is valid");
        }
        access
    }

    fn shown(user: &str, roles: &[&str], limits: &GrantLimits) -> Result<Option<String>, String> {
        let roles = roles.iter().map(ToString::to_string).collect();
        let grants = token_grants(&access(), user, roles, limits).map_err(|error| error.message)?;
        let text = |grant: &Grant| format!("{} in {}", grant.role, grant.sessions.join(" "));
        Ok(grants.map(|grants| grants.iter().map(text).collect::<Vec<_>>().join(", ")))
    }

    #[test]
    fn limits_of_a_token_apply_to_the_roles_of_its_user() {
        let none = GrantLimits::default();
        let in_ci = GrantLimits { sessions: vec!["ci-*".into()], ..GrantLimits::default() };
        let some = |text: &str| Ok(Some(text.to_owned()));
        assert_eq!(shown("alice", &[], &none), Ok(None));
        assert_eq!(shown("alice", &[], &in_ci), some("developer in ci-*, watcher in ci-*"));
        assert_eq!(shown("alice", &["viewer", "viewer"], &in_ci), some("viewer in ci-*"));
        assert_eq!(shown("bob", &[], &none), Ok(None));
        assert_eq!(shown("bob", &[], &in_ci), Err("bob has no role that can be limited".to_owned()));
        assert_eq!(shown("carol", &[], &none), Err("there is no user carol".to_owned()));
    }

    #[test]
    fn hint_says_how_to_free_a_role() {
        let mut access = access();
        let way = |access: &AccessControl| revoking_command(access, "watcher");
        assert_eq!(way(&access).unwrap(), "longshore access user revoke-grant alice --role watcher");
        let token = AccessChange::CreateToken {
            id: "t1".into(),
            user: "bob".into(),
            secret_hash: [0; 32],
            grants: Some(vec![Grant::of("watcher")]),
            ttl_ms: 5,
        };
        access.apply(token, LogTime(0), 0).expect("it is valid");
        access.apply(AccessChange::RemoveUser { name: "alice".into() }, LogTime(0), 0).expect("she exists");
        assert_eq!(way(&access).unwrap(), "longshore access token revoke t1");
        assert_eq!(revoking_command(&access, "viewer"), None);
    }
}
