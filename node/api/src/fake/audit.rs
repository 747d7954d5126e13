//! The fake fleet's audit log: a real chain of one group, so that exports can be checked.

use async_trait::async_trait;
use longshore_core::GroupId;
use longshore_core::machine::LogTime;
use longshore_model::access::{Actor, Credential};
use longshore_model::audit::{
    AuditChain, ChainPart, Event, EventDetails, EventId, Exporter, Positions, Segment,
};

use super::FakeFleet;
use crate::service::{ApiStream, AuditService};
use crate::types::*;

/// Time of the first event. The others follow each second.
pub const FIRST_MS: u64 = 1_700_000_000_000;

#[derive(Debug, Default)]
pub(super) struct FakeAudit {
    chain: AuditChain,
    verification: AuditVerification,
}

impl FakeFleet {
    /// Adds an event of a user.
    pub fn record(&self, user: &str, details: impl FnOnce(Actor) -> EventDetails) {
        let actor = Actor::User { name: user.to_owned(), credential: Credential::Uid(1001) };
        let mut state = self.state.lock();
        let chain = &mut state.audit.chain;
        let at = FIRST_MS + chain.head().seq * 1_000;
        chain.record(LogTime(at), at, 1, details(actor));
    }

    /// Sets the result of the next verifications.
    pub fn set_verification(&self, verification: AuditVerification) {
        self.state.lock().audit.verification = verification;
    }

    /// The open segment, and its events after this one.
    fn events_after(&self, seq: u64) -> (Vec<u8>, Vec<Event>) {
        let ChainPart::Held(segment) = self.state.lock().audit.chain.part_after(seq) else {
            return (Vec::new(), Vec::new());
        };
        let events = Segment::read(&segment).expect("it is a segment").events();
        let events = events.map(|event| event.expect("it is undamaged")).filter(|event| event.seq > seq);
        (segment.to_vec(), events.collect())
    }
}

/// The number in a position such as `0.812`.
fn number(after: Option<&str>) -> u64 {
    let positions: Positions = after.unwrap_or_default().parse().expect("valid positions");
    positions.0.get(&GroupId::CONTROL).copied().unwrap_or(0)
}

fn view(event: &Event) -> AuditEventView {
    let details = &event.details;
    AuditEventView {
        id: EventId { group: GroupId::CONTROL, seq: event.seq }.to_string(),
        at_ms: event.unix_ms,
        severity: details.severity.to_string(),
        kind: details.kind.to_string(),
        actor: details.actor.to_string(),
        text: event.to_string(),
        refused: details.refused,
        count: event.count,
        session: details.session.as_ref().map(ToString::to_string),
        operation: None,
        policy_revision: details.policy_revision,
        rule: None,
        ip: None,
        user_agent: None,
    }
}

#[async_trait]
impl AuditService for FakeFleet {
    /// Ignores all filters but `limit` and `after`.
    async fn list_events(&self, query: AuditQuery) -> Result<AuditPage, ApiError> {
        let AuditQuery { limit, severity, kind, user, session, since_ms, after } = query;
        let filters = format!("{limit:?} {severity:?} {kind:?} {user:?} {session:?} {}", since_ms.is_some());
        self.enter("list_events", &format!("{filters} {after:?}")).await?;
        let (_, mut events) = self.events_after(0);
        let latest = events.last().map_or(0, |event| event.seq);
        if after.is_some() {
            events.retain(|event| event.seq <= number(after.as_deref()));
        }
        let rest = events.len().saturating_sub(limit.unwrap_or(100) as usize);
        Ok(AuditPage {
            events: events[rest..].iter().rev().map(view).collect(),
            next: (rest > 0).then(|| format!("0.{rest}")),
            latest: format!("0.{latest}"),
            unread: Vec::new(),
        })
    }

    /// Ends after the present events, as if the node had stopped.
    async fn watch_events(&self, query: AuditQuery) -> Result<ApiStream<AuditEventView>, ApiError> {
        self.enter("watch_events", &format!("{:?}", query.after)).await?;
        let (_, events) = self.events_after(number(query.after.as_deref()));
        let views: Vec<_> = events.iter().map(|event| Ok(view(event))).collect();
        Ok(Box::pin(futures_util::stream::iter(views)))
    }

    async fn verify_events(&self) -> Result<AuditVerification, ApiError> {
        self.enter("verify_events", "").await?;
        Ok(self.state.lock().audit.verification.clone())
    }

    /// Sends one batch, and ends, as if the node had stopped.
    async fn export_events(&self, query: AuditExportQuery) -> Result<ApiStream<String>, ApiError> {
        self.enter("export_events", &format!("{:?} {}", query.after, query.follow)).await?;
        let after = number(query.after.as_deref());
        let (segment, events) = self.events_after(after);
        let batch = (!events.is_empty()).then(|| {
            let batch = Exporter::default().batch(GroupId::CONTROL, &segment, after);
            Ok(batch.expect("it is undamaged"))
        });
        Ok(Box::pin(futures_util::stream::iter(batch)))
    }
}
