//! Lets clients of the cache in, which show an access token once for a connection.

use std::net::IpAddr;

use async_trait::async_trait;
use longshore_api::identity::{Identity, Peer};
use longshore_api::types::{ApiError, ErrorCode};
use longshore_model::access::{Permission, Permissions};
use zeroize::Zeroizing;

use super::proof::{Proof, credential_error};
use crate::cache::{Login, Logins};
use crate::service::{NodeApi, NodeGate};

/// A client that may use keys.
struct KeyAccess {
    service: NodeApi,
    proof: Option<Proof>,
}

#[async_trait]
impl Logins for NodeGate {
    async fn log_in(&self, ip: IpAddr, token: Zeroizing<String>) -> Result<Box<dyn Login>, ApiError> {
        let keys = Permissions::of(&[Permission::Keys]);
        let peer = Peer::Tls { ip, certificate: None };
        let who = Identity { peer, token: Some(token), user_agent: None, trace: None };
        let caller = self.identify(who, keys).await?;
        let (proof, service) = (caller.proof.clone(), self.root().serving(caller));
        service.permit_any(keys).await?;
        Ok(Box::new(KeyAccess { service, proof }))
    }
}

impl Login for KeyAccess {
    fn check(&self, namespace: &str) -> Result<(), ApiError> {
        let Some(proof) = &self.proof else { return Ok(()) };
        match self.service.look_up(proof) {
            Ok((_, rights)) if rights.covers_namespace(namespace) => Ok(()),
            Ok((user, rights)) if rights.has(Permission::Keys) => {
                let message =
                    format!("{user} may not use the namespace {namespace}; the username selects another");
                Err(ApiError::new(ErrorCode::Denied, message))
            }
            Ok(_) => Err(ApiError::new(ErrorCode::Denied, "you may no longer use keys")),
            Err(error) => Err(credential_error(error)),
        }
    }
}
