//! A deploy that stops before it changes which data the services have.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::projects::DeployView;

/// The reply to an attempt to deploy or to roll back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DeployAttempt {
    pub deploy: DeployView,
    /// The notes about data that the deploy leaves behind or returns to. If there are any, nothing
    /// was changed, and `deploy` has the revision of the last deploy.
    pub data_notes: Vec<String>,
}

impl DeployAttempt {
    pub fn new(deploy: DeployView, data_notes: Vec<String>) -> Self {
        Self { deploy, data_notes }
    }
}
