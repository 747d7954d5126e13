//! Calls for recovery.

use std::time::Duration;

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;

/// Time limit for all nodes to examine their replicas.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    pub async fn recovery(&self) -> Result<RecoveryView, ClientError> {
        self.get("/v1/recovery").await
    }

    pub async fn plan_recovery(&self) -> Result<RecoveryPlanView, ClientError> {
        self.clone().with_reply_timeout(SURVEY_TIMEOUT).get("/v1/recovery/plan").await
    }

    pub async fn recover(&self, request: &RecoverRequest) -> Result<RecoveryStartedView, ClientError> {
        let client = self.clone().with_reply_timeout(SURVEY_TIMEOUT);
        client.call(Method::POST, "/v1/recovery", Some(body(request)), None).await
    }
}
