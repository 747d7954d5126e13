//! Enforces the policy for requests of clients: decides, records refusals, and registers sessions.
//!
//! Call [`NodeApi::authorize`] after `linearize`: then a policy counts from the moment at which the
//! request that set it has returned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::types::{ApiError, ErrorCode};
use longshore_core::{FormatLevel, Instant, Runtime};
use longshore_model::access::Permission;
use longshore_model::audit::{EventDetails, EventId, Text};
use longshore_model::authorization::{Authorization, Objection, authorize};
use longshore_model::operations::{OperationKind, PolicyResult, Requester, SessionId};
use longshore_model::partition::{SESSION_RENEWED_MS, SessionOpening};
use longshore_model::policy::{LimitReached, Place, check_texts};
use parking_lot::Mutex;

use crate::core::policy::{ActivePolicy, UnusablePolicy};
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// How often a request is decided again because the policy has changed in the meantime.
pub(in crate::service) const POLICY_RETRIES: u32 = 3;
/// Requests whose warnings are recorded at the same time.
pub(in crate::service) const WARNING_REPORTS_MAX: usize = 64;
/// Most sessions that a node remembers. It registers the others again, which does no harm.
const REMEMBERED_MAX: usize = 10_000;

/// Sessions of users that this node has registered a moment ago.
#[derive(Debug, Default)]
pub(in crate::service) struct OpenSessions(Mutex<BTreeMap<(String, SessionId), Instant>>);

impl OpenSessions {
    fn is_registered(&self, user: &str, session: &SessionId, now: Instant) -> bool {
        let renewed = Duration::from_millis(SESSION_RENEWED_MS);
        let registered = self.0.lock().get(&(user.to_owned(), session.clone())).copied();
        registered.is_some_and(|at| now < at + renewed)
    }

    fn remember(&self, user: &str, session: &SessionId, at: Instant) {
        let mut sessions = self.0.lock();
        if sessions.len() >= REMEMBERED_MAX {
            let renewed = Duration::from_millis(SESSION_RENEWED_MS);
            sessions.retain(|_, registered| at < *registered + renewed);
        }
        if sessions.len() < REMEMBERED_MAX {
            sessions.insert((user.to_owned(), session.clone()), at);
        }
    }
}

/// The error for a client that has reached a limit.
pub(in crate::service) fn limit_reached(reached: &LimitReached) -> ApiError {
    let event = reached.event.map(|(group, seq)| EventId { group, seq });
    let event = event.map_or_else(String::new, |event| format!(" (audit event {event})"));
    ApiError::new(ErrorCode::Denied, format!("{reached}{event}"))
        .hint("`longshore policy show` has the limits")
}

/// The name of a session for an audit event. `None`: it contains a credential.
pub(in crate::service) fn shown_session(name: &str) -> Option<Text> {
    let text = longshore_model::policy::Text { place: Place::Name, name, value: "" };
    let has_secret = check_texts(&Default::default(), std::iter::once(text)).refusal.is_some();
    SessionId::existing(name).ok().filter(|_| !has_secret).map(|session| Text::from(&session))
}

pub(in crate::service) fn unusable_policy(error: UnusablePolicy) -> ApiError {
    ApiError::new(ErrorCode::Conflict, error.to_string())
        .hint("install the version of longshore that the other nodes run, or use another node")
}

pub(in crate::service) fn policy_keeps_changing() -> ApiError {
    ApiError::new(ErrorCode::Busy, "the policy keeps changing, and nothing was done; try again")
}

impl NodeApi {
    fn is_admin(&self) -> bool {
        self.caller.rights.has(Permission::Admin)
    }

    /// Decides whether the policy allows an operation of the client, and returns what the log must
    /// know about the decision. A refusal becomes an audit event.
    ///
    /// # Errors
    /// The refusal, which names the rule, the revision and the event.
    pub(in crate::service) async fn authorize(
        &self,
        kind: &OperationKind,
        session: &SessionId,
    ) -> Result<PolicyResult, ApiError> {
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return Ok(PolicyResult::default());
        }
        let policy = self.core.policy().map_err(unusable_policy)?;
        let is_admin = self.is_admin();
        let mut result = policy.result(!is_admin);
        result.may_lack_event |= matches!(kind, OperationKind::Stop { .. });
        if is_admin && !policy.is_set {
            return Ok(result);
        }
        let decided = authorize(&policy.rules, kind).with_name(&policy.rules, session.as_str());
        let Authorization { allowed, rule, pins, refusal, warnings } = decided;
        match refusal {
            Some(refusal) if !allowed => {
                return Err(self.refuse_by_policy(&policy, &refusal, session).await);
            }
            refusal => {
                let tolerated = refusal.iter().chain(&warnings);
                let events =
                    tolerated.map(|objection| self.objection_event(&policy, objection, session).tolerated());
                self.report_later(events.collect());
            }
        }
        (result.rule, result.pins) = (rule, pins);
        Ok(result)
    }

    async fn refuse_by_policy(
        &self,
        policy: &ActivePolicy,
        refusal: &Objection,
        session: &SessionId,
    ) -> ApiError {
        let event = self.audit.report(self.objection_event(policy, refusal, session)).await;
        let revision = policy.is_set.then(|| format!("policy revision {}", policy.revision));
        let sources: Vec<String> =
            revision.into_iter().chain(event.map(|event| format!("audit event {event}"))).collect();
        let sources = if sources.is_empty() { String::new() } else { format!(" ({})", sources.join(", ")) };
        ApiError::new(ErrorCode::Denied, format!("{refusal}{sources}")).hint(refusal.hint())
    }

    fn objection_event(
        &self,
        policy: &ActivePolicy,
        objection: &Objection,
        session: &SessionId,
    ) -> EventDetails {
        EventDetails {
            session: shown_session(session.as_str()),
            policy_revision: policy.revision,
            rule: objection.rule().map(Text::rule),
            ..self.event(objection.event_kind()).about(objection.subject())
        }
    }

    /// Records events of requests that go on. They must not wait for it.
    fn report_later(&self, events: Vec<EventDetails>) {
        if events.is_empty() {
            return;
        }
        let Ok(permit) = Arc::clone(&self.warning_reports).try_acquire_owned() else {
            tracing::warn!(left_out = events.len(), "too many warnings of the policy to record all");
            return;
        };
        let audit = Arc::clone(&self.audit);
        Runtime::run_task("report warnings of the policy", async move {
            for event in events {
                audit.report(event).await;
            }
            drop(permit);
        });
    }

    /// Registers the session of a user who has limits, unless this node did it a moment ago.
    /// Otherwise new sessions would evade the limits of each.
    pub(in crate::service) async fn open_session(
        &self,
        session: &SessionId,
        requester: &Requester,
    ) -> Result<(), ApiError> {
        let by = requester.client.as_ref().filter(|client| client.policy.limits.is_some());
        let (Some(by), Some(user)) = (by, self.caller.actor.user()) else { return Ok(()) };
        let own = SessionId::of_user(user);
        let own = own.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
        let now = Instant::now();
        if *session == own || self.open_sessions.is_registered(user, session, now) {
            return Ok(());
        }
        let opening =
            SessionOpening { session: session.clone(), by: (**by).clone(), unix_ms: Runtime::unix_time_ms() };
        let opened = self.router.open_session(own.partition(), opening).await;
        opened.map_err(router_error)?.map_err(|reached| limit_reached(&reached))?;
        self.open_sessions.remember(user, session, now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_registered_again_after_a_minute() {
        let (sessions, start) = (OpenSessions::default(), Instant::now());
        let session: SessionId = "ci-1".parse().unwrap();
        let is_registered =
            |user, ms| sessions.is_registered(user, &session, start + Duration::from_millis(ms));
        assert!(!is_registered("ci", 0));
        sessions.remember("ci", &session, start);
        assert!(is_registered("ci", SESSION_RENEWED_MS - 1) && !is_registered("alice", 0));
        assert!(!is_registered("ci", SESSION_RENEWED_MS));
    }

    #[test]
    fn reached_limit_names_the_event_and_when_to_try_again() {
        let limit = longshore_model::policy::Limit::Sessions(16);
        let event = Some((longshore_core::GroupId(17), 8_812));
        let error = limit_reached(&LimitReached { limit, retry_ms: Some(1_500), event });
        assert_eq!(
            (error.code, error.message.as_str()),
            (
                ErrorCode::Denied,
                "the user has reached the limit of 16 open sessions; try again in 2 s (audit event \
                 e-17-8812)"
            )
        );
    }
}
