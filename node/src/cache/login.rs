//! How clients show that they may use keys. The node's service implements it.

use std::net::IpAddr;

use async_trait::async_trait;
use longshore_api::types::ApiError;
use zeroize::Zeroizing;

/// Checks access tokens.
#[async_trait]
pub(crate) trait Logins: Send + Sync {
    /// Lets a client in that has this access token.
    ///
    /// # Errors
    /// If the token is not valid, or its user may not use keys.
    async fn log_in(&self, ip: IpAddr, token: Zeroizing<String>) -> Result<Box<dyn Login>, ApiError>;
}

/// A client that has logged in.
pub(crate) trait Login: Send + Sync {
    /// Whether the client may use this namespace, according to this node's copy of the users.
    fn check(&self, namespace: &str) -> Result<(), ApiError>;
}
