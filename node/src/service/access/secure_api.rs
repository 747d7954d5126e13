//! What the API over TLS needs: its certificate, and a place to report why it is closed.

use std::net::IpAddr;

use longshore_model::control::ControlState;
use longshore_raft::transport::user_pki::{ServerCertificate, UserAuthority};

use super::user_authority;
use crate::service::Service;
use crate::service::health::problems::{Code, Problem};

impl Service {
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

    /// Reports why the API over TLS is closed, or that it is open.
    pub(crate) fn report_secure_api(&self, problem: Option<String>) {
        let mut known = self.secure_api_problem.lock();
        // It is tried again every few seconds, usually with the same result.
        if let Some(problem) = problem.as_ref().filter(|problem| known.as_ref() != Some(*problem)) {
            tracing::warn!("{problem}");
        }
        *known = problem;
    }

    pub(in crate::service) fn secure_api_problem(&self, state: &ControlState) -> Option<Problem> {
        let what = self.secure_api_problem.lock().clone().filter(|_| state.access.is_in_use())?;
        Some(Problem::new(Code::ApiClosed, what, "").of([self.core.me]))
    }
}
