//! Users, roles, access tokens and certificates.

pub(super) mod types;

use super::prelude::*;

endpoints! {
    /// Users, what they may do, and their credentials. No reply but that of `create_access_token`
    /// contains a secret.
    trait AccessService, tag "access" {
        /// Lists the users.
        GET "/v1/access/users", ACCESS;
        fn list_users() -> Vec<UserView>;

        /// Returns a user.
        GET "/v1/access/users/{user}", ACCESS;
        fn inspect_user(user: Path) -> Json<UserView>;

        /// Adds a user.
        POST "/v1/access/users", ACCESS;
        fn add_user(request: Json<UserCreate>) -> Created<UserView>;

        /// Removes a user, and revokes its tokens and certificates.
        ///
        /// Returns it as it was.
        DELETE "/v1/access/users/{user}", ACCESS;
        fn remove_user(user: Path) -> Json<UserView>;

        /// Grants a role to a user, within limits.
        ///
        /// Replaces the limits if the user has the role already.
        PUT "/v1/access/users/{user}/roles/{role}", ACCESS;
        fn grant_role(user: Path, role: Path, limits: Json<GrantLimits>) -> Json<UserView>;

        /// Takes a role away from a user.
        DELETE "/v1/access/users/{user}/roles/{role}", ACCESS;
        fn revoke_role(user: Path, role: Path) -> Json<UserView>;

        /// Lists the roles.
        GET "/v1/access/roles", ACCESS;
        fn list_roles() -> Vec<RoleView>;

        /// Defines a role, or changes its permissions.
        ///
        /// Built-in roles cannot be changed.
        PUT "/v1/access/roles/{role}", ACCESS;
        fn set_role(role: Path, update: Json<RoleUpdate>) -> Json<RoleView>;

        /// Removes an unused role.
        ///
        /// Returns it as it was.
        DELETE "/v1/access/roles/{role}", ACCESS;
        fn remove_role(role: Path) -> Json<RoleView>;

        /// Lists access tokens, without their secrets.
        ///
        /// Includes expired ones.
        GET "/v1/access/tokens", ACCESS;
        fn list_access_tokens() -> Vec<AccessTokenView>;

        /// Creates an access token for a user.
        ///
        /// Only this reply contains its secret.
        POST "/v1/access/tokens", ACCESS;
        fn create_access_token(request: Json<AccessTokenCreate>) -> Created<AccessTokenCreated>;

        /// Revokes an access token.
        ///
        /// Returns it as it was.
        DELETE "/v1/access/tokens/{id}", ACCESS;
        fn revoke_access_token(id: Path) -> Json<AccessTokenView>;

        /// Signs a certificate for a user.
        ///
        /// The client keeps the private key, and sends only a signing request.
        POST "/v1/access/certificates", ACCESS;
        fn create_certificate(request: Json<CertificateCreate>) -> Created<CertificateView>;

        /// Revokes a certificate by its serial number.
        ///
        /// It need not be known: the fleet has no list of them.
        DELETE "/v1/access/certificates/{serial}", ACCESS;
        fn revoke_certificate(serial: Path) -> Json<CertificateRevoked>;

        /// Answers whether a user may do something, and if not, why.
        ///
        /// Without a session, node or owner, limits of that kind do not matter.
        GET "/v1/access/can", ACCESS_FOR_OTHERS;
        fn check_access(query: Query<AccessQuery>) -> Json<AccessDecision>;

        /// Returns who made this request, and what it may do.
        GET "/v1/access/me", KNOWN;
        fn show_caller() -> Json<CallerView>, own_client(call_show_caller);
    }
}

impl Client {
    /// Who this client is for the node, and what it may do.
    pub async fn caller(&self) -> Result<CallerView, ClientError> {
        self.call_show_caller().await
    }
}
