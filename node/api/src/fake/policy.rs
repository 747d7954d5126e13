//! The fake fleet's policy. It denies the images whose name contains `evil`, and accepts every
//! document that begins with `format`.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::PolicyService;
use crate::types::*;

impl FakeFleet {
    fn add_policy(
        &self,
        document: String,
        if_revision: Option<u64>,
        note: String,
    ) -> Result<PolicyView, ApiError> {
        let mut state = self.state.lock();
        let current = state.policies.len() as u64;
        if let Some(expected) = if_revision.filter(|expected| *expected != current) {
            let message = format!("the policy has revision {current}, not {expected}");
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        let (revision, set_by, set_at_ms) = (current + 1, "alice".to_owned(), 1_700_000_000_000);
        let view = PolicyView { revision, document, set_by, set_at_ms, note };
        state.policies.push(view.clone());
        Ok(view)
    }
}

#[async_trait]
impl PolicyService for FakeFleet {
    async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ApiError> {
        self.enter("policy", &revision.map_or_else(String::new, |revision| revision.to_string())).await?;
        let state = self.state.lock();
        let unset = PolicyView {
            revision: 0,
            document: String::new(),
            set_by: String::new(),
            set_at_ms: 0,
            note: String::new(),
        };
        match revision {
            None => Ok(state.policies.last().cloned().unwrap_or(unset)),
            Some(revision) => {
                let found = state.policies.iter().find(|policy| policy.revision == revision).cloned();
                let message = format!("revision {revision} of the policy is not on record");
                found.ok_or_else(|| ApiError::new(ErrorCode::NotFound, message))
            }
        }
    }

    async fn list_policy_revisions(&self) -> Result<Vec<PolicyRevisionView>, ApiError> {
        self.enter("list_policy_revisions", "").await?;
        let view = |policy: &PolicyView| PolicyRevisionView {
            revision: policy.revision,
            set_by: policy.set_by.clone(),
            set_at_ms: policy.set_at_ms,
            note: policy.note.clone(),
        };
        Ok(self.state.lock().policies.iter().rev().map(view).collect())
    }

    async fn set_policy(&self, update: PolicyUpdate) -> Result<PolicyView, ApiError> {
        let PolicyUpdate { document, if_revision, note } = update;
        self.enter("set_policy", &format!("{document:?} {if_revision:?} {note}")).await?;
        if !document.starts_with("format") {
            let message = "line 1: the format is missing; begin the policy with format = 1";
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        self.add_policy(document, if_revision, note)
    }

    async fn roll_policy_back(&self, rollback: PolicyRollback) -> Result<PolicyView, ApiError> {
        let PolicyRollback { revision, if_revision, note } = rollback;
        self.enter("roll_policy_back", &revision.to_string()).await?;
        let earlier = self.policy(Some(revision)).await?;
        self.add_policy(earlier.document, if_revision, note)
    }

    async fn test_policy(&self, query: PolicyQuery) -> Result<PolicyDecisionView, ApiError> {
        let PolicyQuery { image, action, user } = query;
        self.enter("test_policy", &format!("{image} {action:?} {user:?}")).await?;
        let allowed = !image.contains("evil");
        let reason = match allowed {
            true => "the policy rule \"ours\" allows it",
            false => "no policy rule allows it",
        };
        let rule = allowed.then(|| "ours".to_owned());
        Ok(PolicyDecisionView {
            allowed,
            would_refuse: false,
            reason: reason.to_owned(),
            rule,
            revision: 7,
            image: format!("docker.io/library/{image}"),
            pins: image.starts_with("pinned"),
            digest: (image == "pinned:1").then(|| "sha256:0a".to_owned()),
            warnings: Vec::new(),
        })
    }

    async fn replay_policy(&self, replay: PolicyReplay) -> Result<PolicyReplayView, ApiError> {
        self.enter("replay_policy", &format!("{:?}", replay.document)).await?;
        let reason = "cannot run docker.io/bitnami/redis:7: no policy rule allows it".to_owned();
        let reasons = vec![PolicyRefusalView { reason, count: 3, operation: "op-171-42-0".to_owned() }];
        Ok(PolicyReplayView { operations: 812, refused: 3, reasons, truncated: false })
    }

    async fn suggest_policy(&self) -> Result<PolicySuggestion, ApiError> {
        self.enter("suggest_policy", "").await?;
        let missing = vec![MissingNode { node: "gamma".to_owned(), why: "it does not respond".to_owned() }];
        Ok(PolicySuggestion { document: "format = 1\n".to_owned(), missing })
    }
}
