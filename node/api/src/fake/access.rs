//! The fake fleet's users, roles and access tokens. It has no users at first, and the built-in role
//! `viewer`.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::AccessService;
use crate::types::*;

fn no_such(what: &str, name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no {what} {name}"))
}

fn grant(role: &str, limits: &GrantLimits) -> GrantView {
    let GrantLimits { sessions, node_labels, namespaces, domains } = limits.clone();
    GrantView { role: role.to_owned(), sessions, node_labels, namespaces, domains }
}

#[async_trait]
impl AccessService for FakeFleet {
    async fn list_users(&self) -> Result<Vec<UserView>, ApiError> {
        self.enter("list_users", "").await?;
        Ok(self.state.lock().users.values().cloned().collect())
    }

    async fn inspect_user(&self, user: String) -> Result<UserView, ApiError> {
        self.enter("inspect_user", &user).await?;
        self.state.lock().users.get(&user).cloned().ok_or_else(|| no_such("user", &user))
    }

    async fn add_user(&self, request: UserCreate) -> Result<UserView, ApiError> {
        let UserCreate { name, uids, roles, limits } = request;
        self.enter("add_user", &format!("{name} {uids:?}")).await?;
        let grants = roles.iter().map(|role| grant(role, &limits)).collect();
        let view = UserView { name: name.clone(), uids, grants };
        self.state.lock().users.insert(name, view.clone());
        Ok(view)
    }

    async fn remove_user(&self, user: String) -> Result<UserView, ApiError> {
        self.enter("remove_user", &user).await?;
        self.state.lock().users.remove(&user).ok_or_else(|| no_such("user", &user))
    }

    async fn grant_role(
        &self,
        user: String,
        role: String,
        limits: GrantLimits,
    ) -> Result<UserView, ApiError> {
        self.enter("grant_role", &format!("{user} {role}")).await?;
        let mut state = self.state.lock();
        let found = state.users.get_mut(&user).ok_or_else(|| no_such("user", &user))?;
        found.grants.retain(|other| other.role != role);
        found.grants.push(grant(&role, &limits));
        Ok(found.clone())
    }

    async fn revoke_role(&self, user: String, role: String) -> Result<UserView, ApiError> {
        self.enter("revoke_role", &format!("{user} {role}")).await?;
        let mut state = self.state.lock();
        let found = state.users.get_mut(&user).ok_or_else(|| no_such("user", &user))?;
        found.grants.retain(|other| other.role != role);
        Ok(found.clone())
    }

    async fn list_roles(&self) -> Result<Vec<RoleView>, ApiError> {
        self.enter("list_roles", "").await?;
        let permissions = vec!["read".to_owned()];
        let viewer = RoleView { name: "viewer".into(), permissions, own_containers: false, built_in: true };
        Ok(std::iter::once(viewer).chain(self.state.lock().roles.values().cloned()).collect())
    }

    async fn set_role(&self, role: String, update: RoleUpdate) -> Result<RoleView, ApiError> {
        self.enter("set_role", &role).await?;
        let RoleUpdate { permissions, own_containers } = update;
        let view = RoleView { name: role.clone(), permissions, own_containers, built_in: false };
        self.state.lock().roles.insert(role, view.clone());
        Ok(view)
    }

    async fn remove_role(&self, role: String) -> Result<RoleView, ApiError> {
        self.enter("remove_role", &role).await?;
        self.state.lock().roles.remove(&role).ok_or_else(|| no_such("role", &role))
    }

    async fn list_access_tokens(&self) -> Result<Vec<AccessTokenView>, ApiError> {
        self.enter("list_access_tokens", "").await?;
        Ok(self.state.lock().access_tokens.clone())
    }

    async fn create_access_token(&self, request: AccessTokenCreate) -> Result<AccessTokenCreated, ApiError> {
        let AccessTokenCreate { user, ttl_ms, roles, limits } = request;
        self.enter("create_access_token", &format!("{user} {ttl_ms:?}")).await?;
        let mut state = self.state.lock();
        let is_limited = !roles.is_empty() || limits != GrantLimits::default();
        let info = AccessTokenView {
            id: format!("a{}", state.access_tokens.len() + 1),
            user,
            grants: is_limited.then(|| roles.iter().map(|role| grant(role, &limits)).collect()),
            created_at_ms: 1_700_000_000_000,
            expires_in_ms: ttl_ms.unwrap_or(3_600_000),
        };
        state.access_tokens.push(info.clone());
        Ok(AccessTokenCreated { token: "LSA1-secret".to_owned(), info })
    }

    async fn revoke_access_token(&self, id: String) -> Result<AccessTokenView, ApiError> {
        self.enter("revoke_access_token", &id).await?;
        let mut state = self.state.lock();
        let found = state.access_tokens.iter().position(|token| token.id == id);
        found.map(|at| state.access_tokens.remove(at)).ok_or_else(|| no_such("access token", &id))
    }

    async fn create_certificate(&self, request: CertificateCreate) -> Result<CertificateView, ApiError> {
        let CertificateCreate { user, signing_request } = request;
        self.enter("create_certificate", &format!("{user} {signing_request}")).await?;
        Ok(CertificateView {
            user,
            serial: "5a".repeat(16),
            certificate: "the certificate\n".into(),
            authority: "the authority\n".into(),
            expires_at_ms: 1_700_000_000_000,
        })
    }

    async fn revoke_certificate(&self, serial: String) -> Result<CertificateRevoked, ApiError> {
        self.enter("revoke_certificate", &serial).await?;
        Ok(CertificateRevoked { serial })
    }

    /// Everybody may do everything, except with containers of others.
    async fn check_access(&self, query: AccessQuery) -> Result<AccessDecision, ApiError> {
        let AccessQuery { user, action, session, node, owner } = query;
        self.enter("check_access", &format!("{user} {action} {session:?} {node:?} {owner:?}")).await?;
        let other = owner.filter(|owner| *owner != user);
        let reason = other.map(|owner| format!("the container belongs to {owner}"));
        Ok(AccessDecision { allowed: reason.is_none(), reason })
    }

    async fn show_caller(&self) -> Result<CallerView, ApiError> {
        self.enter("show_caller", "").await?;
        Ok(CallerView {
            name: "root on n1".into(),
            credential: None,
            permissions: vec!["read".into(), "access".into()],
            grants: Vec::new(),
            token_grants: None,
        })
    }
}
