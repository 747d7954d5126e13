//! Calls for the policy.

use hyper::Method;

use super::{Client, ClientError, body};
use crate::types::*;
use crate::uri::encode;

impl Client {
    /// The current policy, or an earlier revision.
    pub async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ClientError> {
        match revision {
            None => self.get("/v1/policy").await,
            Some(revision) => self.get(&format!("/v1/policy/revisions/{revision}")).await,
        }
    }

    pub async fn list_policy_revisions(&self) -> Result<Vec<PolicyRevisionView>, ClientError> {
        self.get("/v1/policy/revisions").await
    }

    pub async fn set_policy(&self, update: &PolicyUpdate) -> Result<PolicyView, ClientError> {
        self.call(Method::PUT, "/v1/policy", Some(body(update)), None).await
    }

    pub async fn roll_policy_back(&self, rollback: &PolicyRollback) -> Result<PolicyView, ClientError> {
        self.call(Method::POST, "/v1/policy/rollback", Some(body(rollback)), None).await
    }

    pub async fn test_policy(&self, query: &PolicyQuery) -> Result<PolicyDecisionView, ClientError> {
        let PolicyQuery { image, action, user } = query;
        let mut path = format!("/v1/policy/test?image={}", encode(image));
        for (name, value) in [("action", action), ("user", user)] {
            if let Some(value) = value {
                path.push_str(&format!("&{name}={}", encode(value)));
            }
        }
        self.get(&path).await
    }

    pub async fn replay_policy(&self, replay: &PolicyReplay) -> Result<PolicyReplayView, ClientError> {
        self.call(Method::POST, "/v1/policy/replay", Some(body(replay)), None).await
    }

    pub async fn suggest_policy(&self) -> Result<PolicySuggestion, ClientError> {
        self.get("/v1/policy/suggestion").await
    }
}
