//! The audit events of operations. The command that has an effect also records its event, so
//! neither exists without the other.

use longshore_core::machine::LogTime;

use super::command::EngineRequest;
use crate::audit::{Action, EventDetails, EventKind, Subject, Text};
use crate::operations::{
    Client, Kept, Operation, OperationState, Requester, SessionId, Submission, UpkeepChange,
};
use crate::policy::Limit;

/// An operation that is still unfinished after this time gets an event.
pub(super) const LONG_RUNNING_MS: u64 = 30 * 60_000;

/// An event of this kind that a client caused.
fn by(client: &Client, kind: EventKind) -> EventDetails {
    EventDetails {
        ip: client.ip,
        user_agent: client.user_agent.as_deref().and_then(Text::user_agent),
        policy_revision: client.policy.revision,
        rule: client.policy.rule.as_deref().map(Text::rule),
        ..EventDetails::new(kind, client.actor.clone())
    }
}

/// The group accepts a submission. Its operation is not known yet. `None`: the client is not known.
pub(super) fn accepted(submission: &Submission) -> Option<EventDetails> {
    let client = submission.submitted_by.client.as_deref()?;
    let session = Some(Text::from(&submission.session));
    let details = by(client, EventKind::OperationValidated).about(Subject::operation(&submission.kind));
    Some(EventDetails { session, ..details })
}

/// A client has changed something in a session that is no operation.
pub(super) fn changed(client: &Client, session: &SessionId, subject: Subject) -> EventDetails {
    EventDetails { session: Some(session.into()), ..by(client, EventKind::OperationValidated).about(subject) }
}

/// An engine is about to get a request.
pub(super) fn forwarded(request: &EngineRequest) -> EventDetails {
    let details = by(&request.by, request.kind).about(request.subject.clone());
    EventDetails { session: Some((&request.session).into()), ..details }
}

/// A limit refuses to let a client use a session.
pub(super) fn limited(client: &Client, session: &SessionId, limit: Limit, subject: Subject) -> EventDetails {
    let kind = match limit {
        Limit::Operations(_) | Limit::Sessions(_) => EventKind::RateLimitExceeded,
        Limit::Tags(_) => EventKind::TagBombingDetected,
    };
    let details = EventDetails { session: Some(session.into()), ..by(client, kind).about(subject) };
    if client.policy.observes { details.tolerated() } else { details }
}

/// An operation has ended, or runs for a long time. Not for operations of older releases.
pub(super) fn about(operation: &Operation, kind: EventKind) -> Option<EventDetails> {
    let cancelled_by = operation.cancelled_by.as_ref().filter(|_| kind == EventKind::OperationFailed);
    let actor = cancelled_by.and_then(Requester::actor).or(operation.submitted_by.actor())?;
    let details = EventDetails::new(kind, actor.clone()).about(Subject::operation(&operation.kind));
    Some(EventDetails {
        session: Some((&operation.session).into()),
        operation: Some(operation.id),
        ..details
    })
}

/// The kind of the event for the end of an operation.
pub(super) fn end_of(operation: &Operation) -> EventKind {
    match operation.state() {
        OperationState::Succeeded => EventKind::OperationSuccess,
        _ => EventKind::OperationFailed,
    }
}

/// A client stops, starts or removes a kept run.
pub(super) fn run_changed(run: &Kept, change: UpkeepChange, requester: &Requester) -> Option<EventDetails> {
    let action = match change {
        UpkeepChange::Stop => Action::Stop,
        UpkeepChange::Start => Action::Start,
        UpkeepChange::Release => Action::Remove,
    };
    let name = run.spec.name.clone().unwrap_or_else(|| run.run.to_string());
    let (images, objects) = (vec![Text::from(&run.spec.container.image)], vec![Text::word(&name)]);
    let subject = Subject::Action { action, images, objects, left_out: 0 };
    let details = by(requester.client.as_deref()?, EventKind::OperationValidated).about(subject);
    Some(EventDetails { session: Some((&run.session).into()), operation: Some(run.run), ..details })
}

/// Whether an unfinished operation became a long one after `checked`, and before or at `now`.
pub(super) fn has_become_long(operation: &Operation, checked: LogTime, now: LogTime) -> bool {
    (checked.0 + 1..=now.0).contains(&long_from(operation).0)
}

/// From when on an unfinished operation counts as long.
pub(super) fn long_from(operation: &Operation) -> LogTime {
    let submitted = operation.deadline.0.saturating_sub(operation.timeout_ms);
    LogTime(submitted.saturating_add(LONG_RUNNING_MS))
}
