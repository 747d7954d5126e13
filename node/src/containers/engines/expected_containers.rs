//! Hints for a node's container reconciler: that something may have changed, and which containers
//! the fleet expects on this node.
//!
//! Hints may be wrong or get lost. The reconciler always checks them against the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::operations::Origin;
use longshore_raft::transport::{Lane, TransportRef};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::docker::Changed;
use crate::docker::EngineEvent;
use crate::wire::{self, Kind, Message};

/// Most containers in one message, and most remembered.
pub(crate) const EXPECTED_MAX: usize = 4_096;
/// Interval at which each leader tells nodes which copies they should have.
pub(crate) const EXPECTED_INTERVAL: Duration = Duration::from_secs(10);
/// Short, since nobody waits for the reply.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The containers that a node should have.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
struct Copies(Vec<Origin>);

impl Message for Copies {
    const KIND: Kind = Kind::ExpectedContainers;

    fn check(&self) -> Result<(), String> {
        wire::at_most(self.0.len(), EXPECTED_MAX, "copies")
    }
}

/// Tells the container reconciler when to look, and what it should find. One per node.
#[derive(Debug, Default)]
pub(crate) struct ExpectedContainers {
    expected: Mutex<BTreeSet<Origin>>,
    /// What the reconciler's last listing has found.
    listed: Mutex<BTreeSet<Origin>>,
    /// Containers stopped because their lease could not be confirmed in time. The value tells
    /// whether the stop is complete.
    fenced: Mutex<BTreeMap<String, bool>>,
    /// Running containers, with the event session in which they were last seen running.
    up: Mutex<BTreeMap<String, u64>>,
    event_session: AtomicU64,
    /// Containers that some task is changing, each with whether another task was turned away.
    reserved: Mutex<BTreeMap<String, bool>>,
    /// Requested restarts by container: the time of the request, and its minimum age.
    restarts: Mutex<BTreeMap<String, (Instant, Duration)>>,
    changed: Notify,
    /// The earliest call of [`Self::look_after`] that still waits.
    next_look: Mutex<Option<Instant>>,
}

/// The right to start and stop a container, until this is dropped.
pub(crate) struct Reserved(Arc<ExpectedContainers>, String);

impl Drop for Reserved {
    fn drop(&mut self) {
        // The other task may have seen an exit, and no further event would follow.
        if self.0.reserved.lock().remove(&self.1) == Some(true) {
            self.0.look();
        }
    }
}

impl ExpectedContainers {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Makes the reconciler run: something may have changed.
    pub(crate) fn look(&self) {
        self.changed.notify_one();
    }

    /// The same after a pause, unless it runs before then anyway. Each run asks for its pauses
    /// anew, so their timers would multiply.
    pub(super) async fn look_after(&self, pause: Duration) {
        let (now, due) = (Instant::now(), Instant::now() + pause);
        {
            let mut next = self.next_look.lock();
            if next.is_some_and(|next| now < next && next <= due) {
                return;
            }
            *next = Some(due);
        }
        Runtime::sleep_until(due).await;
        self.look();
    }

    /// `None`: another task has reserved the container.
    pub(crate) fn reserve(self: &Arc<Self>, container: &str) -> Option<Reserved> {
        let is_taken =
            *self.reserved.lock().entry(container.to_owned()).and_modify(|it| *it = true).or_default();
        (!is_taken).then(|| Reserved(Arc::clone(self), container.to_owned()))
    }

    pub(super) fn set_listed(&self, existing: BTreeSet<Origin>) {
        *self.listed.lock() = existing;
    }

    fn expect(&self, copies: Vec<Origin>) {
        // Otherwise the engine would list all containers once for each leader in the fleet.
        if !copies.is_empty() && copies.iter().all(|it| self.listed.lock().contains(it)) {
            return;
        }
        let mut expected = self.expected.lock();
        let room = EXPECTED_MAX.saturating_sub(expected.len());
        expected.extend(copies.into_iter().take(room));
        drop(expected);
        self.look();
    }

    /// Records that a container is stopped only because its lease could not be confirmed in time.
    /// The reconciler starts it again once the replicated state allows it.
    pub(crate) fn fence(&self, container: String) {
        self.fenced.lock().insert(container, false);
    }

    /// Records that the container is stopped.
    pub(crate) fn fence_done(&self, container: &str) {
        if let Some(done) = self.fenced.lock().get_mut(container) {
            *done = true;
        }
        self.look();
    }

    /// `Some` if [`Self::fence`] was called for the container, with whether the stop is complete.
    pub(crate) fn fenced(&self, container: &str) -> Option<bool> {
        self.fenced.lock().get(container).copied()
    }

    /// Asks for the restart of a container, if it has run for longer than `age`. So a repeated or
    /// late request does not restart it twice.
    pub(crate) fn ask_for_restart(&self, container: String, age: Duration) {
        let mut restarts = self.restarts.lock();
        if restarts.len() < EXPECTED_MAX && restarts.insert(container, (Instant::now(), age)).is_none() {
            self.look();
        }
    }

    /// The age from which a container should restart, if that was asked.
    pub(super) fn restart_age(&self, container: &str) -> Option<Duration> {
        self.restarts.lock().get(container).map(|(asked, age)| age.saturating_add(asked.elapsed()))
    }

    pub(super) fn forget_restart(&self, container: &str) {
        self.restarts.lock().remove(container);
    }

    /// Handles an event of the engine.
    pub(crate) fn hear(&self, event: &EngineEvent) {
        match event {
            EngineEvent::Changed(Changed::Everything | Changed::Container(_)) => self.look(),
            EngineEvent::Changed(Changed::Image(_) | Changed::Volume(_)) => {}
            // The engine may have gone down and ended its containers. So exits from here on do not
            // count as exits by themselves.
            EngineEvent::BrokeOff => drop(self.event_session.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// Records that a container runs.
    pub(crate) fn is_up(&self, container: &str) {
        self.up.lock().insert(container.to_owned(), self.event_session.load(Ordering::Relaxed));
    }

    /// Records that a container was stopped on request.
    pub(crate) fn was_stopped(&self, container: &str) {
        self.up.lock().remove(container);
    }

    /// Whether a container probably exited by itself: the event subscription has not broken since
    /// the container was seen running.
    pub(super) fn exited_by_itself(&self, container: &str) -> bool {
        self.up.lock().get(container) == Some(&self.event_session.load(Ordering::Relaxed))
    }

    /// Forgets containers that no longer exist.
    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.up.lock().retain(|id, _| exists(id));
        self.restarts.lock().retain(|id, _| exists(id));
    }

    pub(crate) fn unfence(&self, container: &str) {
        self.fenced.lock().remove(container);
    }

    /// Returns the containers announced since the last call.
    pub(crate) fn take(&self) -> BTreeSet<Origin> {
        std::mem::take(&mut *self.expected.lock())
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Tells a node, which may be this one (`me`), to reconcile, and which containers it should
    /// have. Returns at once.
    pub(crate) fn tell(&self, transport: &TransportRef, me: NodeId, to: NodeId, mut copies: Vec<Origin>) {
        copies.truncate(EXPECTED_MAX);
        if to == me {
            return self.expect(copies);
        }
        let sent = transport.request(to, Lane::Control, wire::encode(&Copies(copies)), SEND_TIMEOUT);
        Runtime::run_task("announce expected containers", async move {
            if let Err(error) = sent.await {
                tracing::debug!(%to, %error, "cannot announce expected containers to a node; retrying later");
            }
        });
    }

    /// Handles a message from another node, including its tag.
    pub(crate) fn receive(&self, body: &[u8]) -> Result<(), String> {
        let Copies(copies) = wire::decode(body)?;
        self.expect(copies);
        Ok(())
    }
}

#[cfg(test)]
mod recorded_tests;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::recorded_tests::origin;
    use super::*;

    #[test]
    fn reminder_of_containers_that_exist_starts_no_reconciliation() {
        let (hints, known, missing) =
            (ExpectedContainers::new(), origin(), Origin { kept: None, ..origin() });
        hints.set_listed([known].into());
        let looks = [vec![known], vec![known, missing], vec![]].map(|copies| {
            hints.expect(copies);
            hints.changed().now_or_never().is_some()
        });
        assert_eq!(looks, [false, true, true]);
        assert!(hints.take().contains(&missing));
    }
}
