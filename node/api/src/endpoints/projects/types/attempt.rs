//! A deploy with all its options, which may stop before it changes data.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::projects::{DeployRequest, DeployView};
use super::settings::ProjectSettings;
use super::web::RouteOptions;

/// A request, with what its own fields cannot say.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DeployOrder {
    pub request: DeployRequest,
    /// By service, in the order of its routes.
    pub routes: BTreeMap<String, Vec<RouteOptions>>,
    /// Nothing is changed if the deploy would leave data behind or return to older data.
    pub stops_at_data_notes: bool,
    /// If a service with data would get a newer image of its tag, only a recovery point begins.
    pub point_first: bool,
    /// All that the file has, also if that is nothing. `null` leaves every setting as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<ProjectSettings>,
}

impl DeployOrder {
    pub fn new(request: DeployRequest) -> Self {
        Self { request, ..Self::default() }
    }
}

/// The reply to an attempt to deploy or to roll back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct DeployAttempt {
    pub deploy: DeployView,
    /// The notes about data that the deploy leaves behind or returns to. If there are any, nothing
    /// was changed, and `deploy` has the revision of the last deploy.
    pub data_notes: Vec<String>,
    /// The job that `point_first` has begun instead of the deploy. After its end, order the deploy
    /// again without that.
    #[serde(default)]
    pub point_job: Option<String>,
    /// Why that job could not begin. Nothing was deployed then either.
    #[serde(default)]
    pub point_error: Option<String>,
}

impl DeployAttempt {
    pub fn new(deploy: DeployView, data_notes: Vec<String>) -> Self {
        Self { deploy, data_notes, point_job: None, point_error: None }
    }
}
