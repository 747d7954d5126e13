//! What the API over TLS needs: its certificate.

use std::net::IpAddr;

use longshore_raft::transport::user_pki::{ServerCertificate, UserAuthority};

use super::user_authority;
use crate::service::NodeApi;

impl NodeApi {
    /// The authority of the fleet's users, and a new certificate for the API of the node with this
    /// name and address.
    ///
    /// # Errors
    /// With the reason, for an operator.
    pub(crate) async fn issue_certificate(
        &self,
        name: &str,
        address: IpAddr,
    ) -> Result<(UserAuthority, ServerCertificate), String> {
        let authority = self.user_authority().await.map_err(|error| error.message)?;
        user_authority::issue_server(&authority, name, address).map_err(|error| error.message)
    }
}
