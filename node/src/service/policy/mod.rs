//! The policy, as admins change it and users see it.

pub(super) mod checks;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use longshore_api::service::{EngineService, PolicyService};
use longshore_api::types::*;
use longshore_core::{FormatLevel, Runtime};
use longshore_macros::service;
use longshore_model::access::{Permission, Target};
use longshore_model::authorization::authorize;
use longshore_model::control::{Command, PolicyChange, PolicyCommand, PolicyRecord, Reply};
use longshore_model::image::ImageReference;
use longshore_model::operations::{Operation, OperationFilter, OperationKind, Upkeep};
use longshore_model::policy::{
    CompiledPolicy, FORMAT, ImageAction, Policy, PolicyError, decide, suggest, suggest_sessions,
};

use super::NodeApi;
use crate::core::credentials::allowed;

/// Most operations that a replay checks.
const REPLAYED_MAX: u32 = 5_000;
/// How long a registry may take to say which digest a tag has.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Most different reasons in the result of a replay.
const REASONS_MAX: usize = 100;

fn invalid(error: impl ToString) -> ApiError {
    ApiError::new(ErrorCode::Invalid, error.to_string())
}

fn view(record: &PolicyRecord) -> PolicyView {
    let PolicyRecord { revision, format: _, toml, by, unix_ms, note } = record.clone();
    PolicyView { revision, document: toml, set_by: by.to_string(), set_at_ms: unix_ms, note }
}

#[service]
impl PolicyService for NodeApi {
    async fn policy(&self, revision: Option<u64>) -> Result<PolicyView, ApiError> {
        self.linearize().await?;
        self.core.group.with_state(|state| match revision {
            None => Ok(state.policy.current().map_or_else(
                || PolicyView {
                    revision: state.policy.revision(),
                    document: String::new(),
                    set_by: String::new(),
                    set_at_ms: 0,
                    note: String::new(),
                },
                view,
            )),
            Some(revision) => state.policy.get(revision).map(view).ok_or_else(|| {
                let message = format!("revision {revision} of the policy is not on record");
                ApiError::new(ErrorCode::NotFound, message).hint("`longshore policy log` lists the revisions")
            }),
        })
    }

    async fn list_policy_revisions(&self) -> Result<Vec<PolicyRevisionView>, ApiError> {
        self.linearize().await?;
        let view = |record: &PolicyRecord| PolicyRevisionView {
            revision: record.revision,
            set_by: record.by.to_string(),
            set_at_ms: record.unix_ms,
            note: record.note.clone(),
        };
        Ok(self.core.group.with_state(|state| state.policy.all().rev().map(view).collect()))
    }

    async fn set_policy(&self, update: PolicyUpdate) -> Result<PolicyView, ApiError> {
        let PolicyUpdate { document, if_revision, note } = update;
        // An older node could not read it, and would refuse all changes.
        if !self.parse_policy(&document).await?.sessions.0.is_empty() {
            self.require_format(FormatLevel::V0_17).await?;
        }
        let change = PolicyChange::Set { format: FORMAT as u32, toml: document };
        self.change_policy(change, if_revision, note).await
    }

    async fn roll_policy_back(&self, rollback: PolicyRollback) -> Result<PolicyView, ApiError> {
        let PolicyRollback { revision, if_revision, note } = rollback;
        self.change_policy(PolicyChange::Rollback { revision }, if_revision, note).await
    }

    async fn test_policy(&self, query: PolicyQuery) -> Result<PolicyDecisionView, ApiError> {
        let PolicyQuery { image, action, user } = query;
        let image: ImageReference = image.trim().parse().map_err(invalid)?;
        let action = action.as_deref().map_or(Ok(ImageAction::Run), parse_action)?;
        self.linearize().await?;
        let denial = match &user {
            None => None,
            Some(user) => {
                let rights = self.core.group.with_state(|state| state.access.rights_of(user));
                let rights = rights.ok_or_else(|| {
                    ApiError::new(ErrorCode::NotFound, format!("there is no user {user}"))
                        .hint("`longshore access user ls` lists the users")
                })?;
                rights.check(action.permission(), Target::default()).err()
            }
        };
        let policy =
            self.core.policy().map_err(|error| ApiError::new(ErrorCode::Conflict, error.to_string()))?;
        let decision = decide(&policy.rules, &image, action);
        let pins = decision.needs.pin;
        Ok(PolicyDecisionView {
            digest: if pins { self.digest_now(&image).await } else { None },
            pins,
            allowed: decision.allow && denial.is_none(),
            would_refuse: decision.allow && decision.refusal.is_some(),
            reason: denial.map_or_else(|| decision.reason(), |denial| denial.to_string()),
            rule: decision.rule,
            revision: policy.revision,
            image: image.to_string(),
            warnings: decision.warnings.iter().map(ToString::to_string).collect(),
        })
    }

    async fn replay_policy(&self, replay: PolicyReplay) -> Result<PolicyReplayView, ApiError> {
        let PolicyReplay { document, since_ms } = replay;
        let policy = CompiledPolicy::new(self.parse_policy(&document).await?);
        let filter =
            OperationFilter { since_unix_ms: since_ms, limit: REPLAYED_MAX, ..OperationFilter::default() };
        let operations = self.operations_matching(filter).await?;
        Ok(replayed(&policy, &operations))
    }

    async fn suggest_policy(&self) -> Result<PolicySuggestion, ApiError> {
        let containers = self.list_containers(EngineQuery { on: None }).await?;
        let kept = self.kept().await?;
        // Some containers have only the id of their image. Their engine lost the name.
        let running = containers
            .containers
            .iter()
            .filter_map(|container| container.image.parse::<ImageReference>().ok());
        let images = running.chain(kept.iter().map(|kept| kept.spec.container.image.clone()));
        let limited: BTreeSet<String> = self.core.group.with_state(|state| {
            let grants = state.access.users().flat_map(|(_, user)| &user.grants);
            let grants = grants.filter(|it| {
                state.access.role(&it.role).is_some_and(|it| it.permissions.has(Permission::Run))
            });
            grants.flat_map(|grant| grant.sessions.clone()).collect()
        });
        let mut document = suggest(images);
        if !limited.is_empty() && self.core.formats.agreed() >= FormatLevel::V0_17 {
            document += &suggest_sessions(&limited);
        }
        Ok(PolicySuggestion { document, missing: containers.missing })
    }
}

impl NodeApi {
    /// The digest that a tag has at this moment, for a client that may pull.
    async fn digest_now(&self, image: &ImageReference) -> Option<String> {
        let engine = self.core.engine.as_ref()?;
        self.caller.rights.check(Permission::Pull, Target::default()).ok()?;
        let engine = allowed(&self.core, engine, image);
        Runtime::timeout(DIGEST_TIMEOUT, engine.digest_of(image)).await.ok()?.ok()
    }

    /// Checks a document of a client.
    async fn parse_policy(&self, document: &str) -> Result<Policy, ApiError> {
        let policy = self.core.policies.parse(document).await.map_err(|error| match error {
            PolicyError::TooLarge { .. } => ApiError::new(ErrorCode::TooLarge, error.to_string()),
            error => invalid(error),
        })?;
        match policy.unsupported() {
            Some(reason) => Err(invalid(reason)),
            None => Ok(policy),
        }
    }

    async fn change_policy(
        &self,
        change: PolicyChange,
        if_revision: Option<u64>,
        note: String,
    ) -> Result<PolicyView, ApiError> {
        self.require_format(FormatLevel::V0_5).await?;
        let (by, unix_ms) = (self.caller.actor.clone(), Runtime::unix_time_ms());
        let command = PolicyCommand { by, unix_ms, note, if_revision, change };
        let proposed = self.propose(Command::Policy(Box::new(command))).await;
        let reply = proposed.map_err(|error| match (error.code, if_revision) {
            (ErrorCode::Conflict, Some(revision)) => {
                error.hint(format!("`longshore policy diff {revision}` shows what has changed since"))
            }
            (ErrorCode::NotFound, _) => error.hint("`longshore policy log` lists the revisions"),
            _ => error,
        })?;
        let Reply::PolicySet { revision } = reply else {
            return Err(ApiError::new(
                ErrorCode::Internal,
                format!("unexpected reply to a policy: {reply:?}"),
            ));
        };
        self.until_shown().await?;
        self.core.group.with_state(|state| state.policy.get(revision).map(view)).ok_or_else(|| {
            let message =
                format!("the policy was saved as revision {revision}, but later changes have replaced it");
            ApiError::new(ErrorCode::Conflict, message).hint("see `longshore policy log`")
        })
    }
}

fn parse_action(name: &str) -> Result<ImageAction, ApiError> {
    let found = ImageAction::ALL.into_iter().find(|action| action.to_string() == name);
    found.ok_or_else(|| invalid(format!("{name:?} is not pull, run, push or tag")))
}

/// What the policy would have refused. `operations`: newest first.
fn replayed(policy: &CompiledPolicy, operations: &[Operation]) -> PolicyReplayView {
    let mut reasons: BTreeMap<String, PolicyRefusalView> = BTreeMap::new();
    let (mut checked, mut refused) = (0, 0);
    for operation in operations {
        // Nobody requested the replacement of a container.
        if matches!(&operation.kind, OperationKind::Run(run) if matches!(run.upkeep, Upkeep::Replaces(_))) {
            continue;
        }
        checked += 1;
        let Some(refusal) = authorize(policy, &operation.requested_kind()).refusal else { continue };
        refused += 1;
        let reason = refusal.to_string();
        let new =
            || PolicyRefusalView { reason: reason.clone(), count: 0, operation: operation.id.to_string() };
        reasons.entry(reason.clone()).or_insert_with(new).count += 1;
    }
    let mut reasons: Vec<PolicyRefusalView> = reasons.into_values().collect();
    reasons.sort_by_key(|reason| std::cmp::Reverse(reason.count));
    reasons.truncate(REASONS_MAX);
    let truncated = operations.len() >= REPLAYED_MAX as usize;
    PolicyReplayView { operations: checked, refused, reasons, truncated }
}

#[cfg(test)]
mod tests {
    use longshore_core::NodeId;
    use longshore_core::machine::LogTime;
    use longshore_model::operations::{
        OperationId, Operations, Part, SessionId, Strategy as Placement, Submission,
    };

    use super::*;

    fn pulled(images: &[&str]) -> Vec<Operation> {
        let mut operations = Operations::default();
        let session: SessionId = "ci".parse().unwrap();
        for (index, image) in (1..).zip(images) {
            let submission = Submission {
                session: session.clone(),
                kind: OperationKind::Pull { images: vec![image.parse().unwrap()] },
                strategy: Placement::Local,
                places: Default::default(),
                parts: vec![Part { node: NodeId(1), work: 0, why: None }],
                left_out: Vec::new(),
                timeout_ms: 1,
                submitted_by: NodeId(1).into(),
                unix_ms: 0,
                retry_of: None,
                asked: [0; 32],
                key: None,
            };
            let id = OperationId { index, position: 0, partition: session.partition() };
            operations.submit(id, LogTime(0), submission).unwrap();
        }
        operations.all().rev().cloned().collect()
    }

    #[test]
    fn replay_counts_refusals_by_reason() {
        let document = "format = 1\n[images]\ndefault = \"deny\"\n[[images.rule]]\nname = \"base\"\n\
                        match = [\"docker.io/library/**\"]";
        let policy = CompiledPolicy::new(Policy::parse(document.as_bytes()).unwrap());
        let result = replayed(&policy, &pulled(&["a/b", "nginx", "c/d", "c/d"]));
        assert_eq!((result.operations, result.refused, result.truncated), (4, 3, false));
        let first = &result.reasons[0];
        assert_eq!(
            (first.count, first.reason.as_str()),
            (2, "cannot pull docker.io/c/d:latest: no policy rule allows it")
        );
        assert!(first.operation.ends_with("-4-0"), "{first:?}");
    }
}
