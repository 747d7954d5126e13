//! Selects events for a reader.

use longshore_model::access::{Actor, Permission, Rights, Target};
use longshore_model::audit::{Event, EventKind, Severity, Text};

/// What a reader wants to see, and may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventFilter {
    /// If they are limited to some sessions, all events without a session are hidden.
    pub(crate) rights: Rights,
    /// This severity or a higher one.
    pub(crate) severity: Option<Severity>,
    pub(crate) kind: Option<EventKind>,
    /// The name of a user, `root` or `fleet`.
    pub(crate) actor: Option<String>,
    pub(crate) session: Option<String>,
    /// Events that happened at this time or later, in milliseconds since the Unix epoch.
    pub(crate) since_unix_ms: u64,
}

impl EventFilter {
    /// Selects all events that somebody with these rights may see.
    pub(crate) fn new(rights: Rights) -> Self {
        Self { rights, severity: None, kind: None, actor: None, session: None, since_unix_ms: 0 }
    }

    pub(crate) fn selects(&self, event: &Event) -> bool {
        let details = &event.details;
        let is_actor = |name: &String| match &details.actor {
            Actor::User { name: user, .. } => user == name,
            Actor::Root(_) => name == "root",
            Actor::Fleet => name == "fleet",
        };
        let session = details.session.as_ref().map_or("", Text::as_str);
        let target = Target { session: Some(session), ..Target::default() };
        event.unix_ms >= self.since_unix_ms
            && self.rights.check(Permission::Audit, target).is_ok()
            && self.severity.is_none_or(|least| details.severity >= least)
            && self.kind.is_none_or(|kind| details.kind == kind)
            && self.actor.as_ref().is_none_or(is_actor)
            && self.session.as_deref().is_none_or(|name| name == session)
    }
}
