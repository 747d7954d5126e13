//! The policy.

pub(super) mod types;

use super::prelude::*;

// Reading needs no more than `read`, so that who is refused something can look up why.
endpoints! {
    /// The policy: which images the fleet may use, and how much a session may do.
    trait PolicyService, tag "policy" {
        /// Sets the policy.
        ///
        /// The new policy counts for every operation that is submitted after the reply.
        PUT "/v1/policy", POLICY;
        fn set_policy(update: Json<PolicyUpdate>) -> Json<PolicyView>;

        /// Lists the last revisions of the policy, newest first.
        GET "/v1/policy/revisions", READ;
        fn list_policy_revisions() -> Vec<PolicyRevisionView>;

        /// Sets an earlier revision of the policy again, as a new revision.
        POST "/v1/policy/rollback", POLICY;
        fn roll_policy_back(rollback: Json<PolicyRollback>) -> Json<PolicyView>;

        /// Says whether the policy allows an image.
        GET "/v1/policy/test", READ;
        fn test_policy(query: Query<PolicyQuery>) -> Json<PolicyDecisionView>;

        /// Says which past operations a policy would have refused.
        POST "/v1/policy/replay", POLICY;
        fn replay_policy(replay: Json<PolicyReplay>) -> Json<PolicyReplayView>;

        /// Suggests a policy that allows the images that the fleet runs.
        GET "/v1/policy/suggestion", POLICY;
        fn suggest_policy() -> Json<PolicySuggestion>;
    }
    handlers {
        /// Returns the current policy.
        GET "/v1/policy", READ => show_policy {
            responses((status = 200, body = PolicyView))
        }

        /// Returns a revision of the policy.
        GET "/v1/policy/revisions/{revision}", READ => show_policy_revision {
            params(("revision" = u64, Path)),
            responses((status = 200, body = PolicyView))
        }
    }
    methods {
        /// The current policy, or an earlier revision. Revision 0: there is no policy.
        async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ApiError>;
    }
}

async fn show_policy(api: FleetAccess) -> Result<Json<PolicyView>, ApiError> {
    api.service.policy(None).await.map(Json)
}

async fn show_policy_revision(
    api: FleetAccess,
    PathSegment(revision): PathSegment,
) -> Result<Json<PolicyView>, ApiError> {
    let revision: u64 = revision.parse().map_err(|_| {
        ApiError::new(ErrorCode::Invalid, format!("{revision:?} is not the number of a revision"))
    })?;
    api.service.policy(Some(revision)).await.map(Json)
}

impl Client {
    /// The current policy, or an earlier revision.
    pub async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ClientError> {
        match revision {
            None => self.get("/v1/policy").await,
            Some(revision) => self.get(&format!("/v1/policy/revisions/{revision}")).await,
        }
    }
}
