//! Calls for users, roles, access tokens and certificates.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

fn user_path(user: &str) -> String {
    format!("/v1/access/users/{}", encode(user))
}

fn role_path(role: &str) -> String {
    format!("/v1/access/roles/{}", encode(role))
}

impl Client {
    pub async fn list_users(&self) -> Result<Vec<UserView>, ClientError> {
        self.get("/v1/access/users").await
    }

    pub async fn inspect_user(&self, user: &str) -> Result<UserView, ClientError> {
        self.get(&user_path(user)).await
    }

    pub async fn add_user(&self, request: &UserCreate) -> Result<UserView, ClientError> {
        self.call(Method::POST, "/v1/access/users", Some(body(request)), None).await
    }

    pub async fn remove_user(&self, user: &str) -> Result<UserView, ClientError> {
        self.call(Method::DELETE, &user_path(user), None, None).await
    }

    /// Grants a role, or replaces the limits of the grant.
    pub async fn grant_role(
        &self,
        user: &str,
        role: &str,
        limits: &GrantLimits,
    ) -> Result<UserView, ClientError> {
        let path = format!("{}/roles/{}", user_path(user), encode(role));
        self.call(Method::PUT, &path, Some(body(limits)), None).await
    }

    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<UserView, ClientError> {
        let path = format!("{}/roles/{}", user_path(user), encode(role));
        self.call(Method::DELETE, &path, None, None).await
    }

    pub async fn list_roles(&self) -> Result<Vec<RoleView>, ClientError> {
        self.get("/v1/access/roles").await
    }

    pub async fn set_role(&self, role: &str, update: &RoleUpdate) -> Result<RoleView, ClientError> {
        self.call(Method::PUT, &role_path(role), Some(body(update)), None).await
    }

    pub async fn remove_role(&self, role: &str) -> Result<RoleView, ClientError> {
        self.call(Method::DELETE, &role_path(role), None, None).await
    }

    pub async fn list_access_tokens(&self) -> Result<Vec<AccessTokenView>, ClientError> {
        self.get("/v1/access/tokens").await
    }

    pub async fn create_access_token(
        &self,
        request: &AccessTokenCreate,
    ) -> Result<AccessTokenCreated, ClientError> {
        self.call(Method::POST, "/v1/access/tokens", Some(body(request)), None).await
    }

    pub async fn revoke_access_token(&self, id: &str) -> Result<AccessTokenView, ClientError> {
        self.call(Method::DELETE, &format!("/v1/access/tokens/{}", encode(id)), None, None).await
    }

    pub async fn create_certificate(
        &self,
        request: &CertificateCreate,
    ) -> Result<CertificateView, ClientError> {
        self.call(Method::POST, "/v1/access/certificates", Some(body(request)), None).await
    }

    pub async fn revoke_certificate(&self, serial: &str) -> Result<CertificateRevoked, ClientError> {
        let path = format!("/v1/access/certificates/{}", encode(serial));
        self.call(Method::DELETE, &path, None, None).await
    }

    /// Whether a user may do something, and if not, why.
    pub async fn check_access(&self, query: &AccessQuery) -> Result<AccessDecision, ClientError> {
        let AccessQuery { user, action, session, node, owner } = query;
        let mut path = format!("/v1/access/can?user={}&action={}", encode(user), encode(action));
        for (name, value) in [("session", session), ("node", node), ("owner", owner)] {
            if let Some(value) = value {
                path.push_str(&format!("&{name}={}", encode(value)));
            }
        }
        self.get(&path).await
    }

    /// Who this client is for the node, and what it may do.
    pub async fn caller(&self) -> Result<CallerView, ClientError> {
        self.get("/v1/access/me").await
    }
}
