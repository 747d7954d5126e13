//! Counts refused logins, and records them in the audit log: one event a minute, so that guessing
//! cannot fill it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, Runtime};
use longshore_model::access::Actor;
use longshore_model::audit::{AuditCommand, EventDetails, EventKind, Subject};
use longshore_model::control::Command;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::core::Core;

/// Shortest time between two events of this node.
const EVENT_INTERVAL: Duration = Duration::from_secs(60);
/// How long after a failure it is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The refused logins that are counted, but not yet in the audit log. One per node.
pub(crate) struct RefusedLogins {
    core: Arc<Core>,
    waiting: Mutex<Waiting>,
    refused: Notify,
}

/// Logins that no event has yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Waiting {
    count: u32,
    /// The address of all of them. `None`: there are several, or a unix socket was used.
    ip: Option<IpAddr>,
}

impl Waiting {
    fn add(&mut self, more: Self) {
        let is_same = self.count == 0 || self.ip == more.ip;
        *self = Self { count: self.count.saturating_add(more.count), ip: more.ip.filter(|_| is_same) };
    }
}

impl RefusedLogins {
    pub(in crate::service) fn new(core: Arc<Core>) -> Self {
        Self { core, waiting: Mutex::default(), refused: Notify::new() }
    }

    pub(in crate::service) fn add(&self, ip: Option<IpAddr>) {
        self.waiting.lock().add(Waiting { count: 1, ip });
        self.refused.notify_one();
    }

    /// Records the events until `stop` is cancelled.
    pub(crate) async fn report(self: Arc<Self>, stop: CancellationToken) {
        let events = async {
            loop {
                self.refused.notified().await;
                let waiting = std::mem::take(&mut *self.waiting.lock());
                let is_recorded = self.record(waiting).await;
                if !is_recorded {
                    self.waiting.lock().add(waiting);
                    self.refused.notify_one();
                }
                Runtime::sleep(if is_recorded { EVENT_INTERVAL } else { RETRY_INTERVAL }).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = events => {}
        }
    }

    /// Returns false if the event must be recorded later.
    async fn record(&self, Waiting { count, ip }: Waiting) -> bool {
        if count == 0 {
            return true;
        }
        // Not all nodes know such events yet.
        if self.core.formats.agreed() < FormatLevel::V0_5 {
            return false;
        }
        let subject = Subject::Node { node: self.core.me };
        let details =
            EventDetails { ip, ..EventDetails::new(EventKind::AuthFailed, Actor::Fleet).about(subject) };
        let unix_ms = Runtime::unix_time_ms();
        let command = AuditCommand::Record { details: Box::new(details), unix_ms, count };
        match self.core.group.propose(Command::Audit(command)).await {
            Ok(_) => true,
            Err(error) => {
                tracing::warn!(%error, count, "cannot record refused logins in the audit log; retrying");
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_names_the_address_only_if_all_logins_are_from_it() {
        let from = |last: u8| Waiting { count: 1, ip: Some([192, 0, 2, last].into()) };
        let mut waiting = Waiting::default();
        waiting.add(from(1));
        waiting.add(from(1));
        assert_eq!(waiting, Waiting { count: 2, ..from(1) });
        waiting.add(from(2));
        waiting.add(from(2));
        assert_eq!(waiting, Waiting { count: 4, ip: None });
    }
}
