//! Turns the proposals at this replica into entries. All proposals that wait at one time become one
//! entry (on the leader) or one forwarded message (elsewhere).
//!
//! Invariants: a forwarded item is never forwarded again. Every item is answered, and the answer
//! says whether it may take effect.
//! Must never: retry. The caller retries, with the same command id.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::machine::{LogTime, Member};
use longshore_core::{Instant, Runtime};
use openraft::error::{ClientWriteError, ForwardReason};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::mpsc;

use super::core::Core;
use super::queue::{self, Item, Outcome, answer, unzip};
use super::types::{Batch, Op, Types};
use crate::transport::BoxFuture;

/// Maximum entries and forwarded messages in flight.
pub(crate) const IN_FLIGHT_MAX: usize = 32;
/// While a batch is in flight, the next one collects items for at most this long. Batches are then
/// large under load, and still follow each other closely on a link with high latency.
const SPACING: Duration = Duration::from_millis(5);
/// How long an entry may wait for a quorum before its callers are told to try again. Otherwise the
/// entries of a leader that was cut off would fill its queue.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Log time as a leader stamps it: the log time when it became leader plus the monotonic time
/// since.
struct Clock {
    term: u64,
    base: LogTime,
    since: Instant,
    last: LogTime,
}

impl Clock {
    /// `seen` is the log time according to this replica's state.
    fn stamp(&mut self, term: u64, seen: LogTime) -> LogTime {
        if term != self.term {
            // A stamp of an earlier term may never have been committed, and be ahead of the log.
            *self = Clock { term, base: seen, since: Instant::now(), last: seen };
        }
        let elapsed = self.since.elapsed().as_millis() as u64;
        // Entries of the previous leader that were not applied when this one became leader may
        // carry later stamps.
        self.last = self.last.max(seen).max(LogTime(self.base.0 + elapsed));
        self.last
    }
}

/// The task that empties a replica's queue.
pub(crate) struct Proposer {
    core: Arc<Core>,
    queue: mpsc::Receiver<Item>,
    in_flight: FuturesUnordered<BoxFuture<()>>,
    clock: Clock,
    /// When the last batch was made.
    last_at: Instant,
    /// Log time of the last search for idle clients.
    idle_checked_at: LogTime,
}

impl Proposer {
    pub(crate) fn new(core: Arc<Core>, queue: mpsc::Receiver<Item>) -> Self {
        let clock = Clock { term: 0, base: LogTime(0), since: Instant::now(), last: LogTime(0) };
        Self {
            core,
            queue,
            in_flight: FuturesUnordered::new(),
            clock,
            last_at: Instant::now(),
            idle_checked_at: LogTime(0),
        }
    }

    /// Runs until the replica stops. Items that are still queued are then dropped, which tells
    /// their callers.
    pub(crate) async fn run(mut self) {
        let core = self.core.clone();
        let mut stopped = std::pin::pin!(core.until_stopped());
        // The first item of the next batch.
        let mut next: Option<Item> = None;
        loop {
            let due = self.last_at + SPACING;
            let has_room = self.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                () = &mut stopped => break,
                Some(()) = self.in_flight.next() => {}
                Some(item) = self.queue.recv(), if next.is_none() => next = Some(item),
                () = Runtime::sleep_until(due), if next.is_some() && has_room => {}
                else => break,
            }
            let may_go = self.in_flight.is_empty() || (has_room && Instant::now() >= due);
            if let Some(first) = next.take_if(|_| may_go) {
                self.last_at = Instant::now();
                self.handle_batch(first).await;
            }
        }
    }

    async fn handle_batch(&mut self, first: Item) {
        let items = queue::take_batch(first, &mut self.queue);
        if items.is_empty() {
            return;
        }
        match self.core.leading_term() {
            Some(term) => self.propose(term, items).await,
            None => self.forward(items),
        }
    }

    async fn propose(&mut self, term: u64, items: Vec<Item>) {
        let guard = self.core.quiescence.begin_request();
        if !self.core.has_quorum().await {
            return answer(unzip(items).1, Outcome::NoQuorum("this leader has no quorum".into()));
        }
        let (now, unseen_since) = self.find_idle_clients();
        let time = self.clock.stamp(term, now);
        let (mut ops, waiters) = unzip(items);
        // Last, so that it does not expire a client that has a command in this batch.
        ops.extend(unseen_since.map(|unseen_since| Op::ExpireClients { unseen_since }));
        let (responder, result) = OneshotResponder::<Types, ClientWriteResult<Types>>::new_pair();
        let sent = self.core.raft.client_write_ff(Batch { time, ops }, Some(responder)).await;
        if let Err(fatal) = sent {
            return answer(waiters, Outcome::NoQuorum(fatal.to_string()));
        }
        let core = self.core.clone();
        self.in_flight.push(Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                result = result => match result {
                    Ok(result) => core.write_outcome(result),
                    Err(_) => Outcome::Unknown("the replica stopped".into()),
                },
                // A leader that was cut off would hold these until it is reconnected. Another
                // leader may answer sooner.
                () = core.until_not_leading(term) => Outcome::Unknown("leadership was lost".into()),
                () = Runtime::sleep(COMMIT_TIMEOUT) => {
                    Outcome::Unknown("no quorum acknowledged the entry in time".into())
                }
            };
            answer(waiters, outcome);
            drop(guard);
        }));
    }

    /// The current log time. Also, if there are clients to expire, the time since when they were
    /// not seen.
    fn find_idle_clients(&mut self) -> (LogTime, Option<LogTime>) {
        let applied = self.core.state.applied.read();
        let now = applied.now();
        let idle_ms = self.core.timings.client_idle.as_millis() as u64;
        // Checking every client for every batch would be expensive. Once per sixteenth of the idle
        // time is precise enough.
        if now.0.saturating_sub(self.idle_checked_at.0) < idle_ms / 16 {
            return (now, None);
        }
        self.idle_checked_at = now;
        let unseen_since = LogTime(now.0.saturating_sub(idle_ms));
        (now, applied.clients.any_unseen_since(unseen_since).then_some(unseen_since))
    }

    fn forward(&mut self, items: Vec<Item>) {
        let leader = self.core.leader();
        let (foreign, items): (Vec<Item>, Vec<Item>) = items.into_iter().partition(|item| item.forwarded);
        answer(unzip(foreign).1, Outcome::NotLeader(leader));
        if items.is_empty() {
            return;
        }
        match self.core.target() {
            Some(target) => {
                let successor = self.core.clone().until_succeeded(target);
                self.in_flight.push(self.core.route.forward(target, items, successor));
            }
            None => answer(unzip(items).1, Outcome::NoQuorum("no leader is known".into())),
        }
    }
}

impl Core {
    /// In openraft, `ForwardToLeader` means that nothing was appended. An entry that was appended
    /// and lost is `LogEntryDiscarded`.
    /// Exactly-once does not depend on this, since a retry carries the same command id.
    fn write_outcome(&self, result: ClientWriteResult<Types>) -> Outcome {
        match result {
            Ok(response) => Outcome::Applied(response.data),
            Err(ClientWriteError::ForwardToLeader(forward)) => match forward.reason {
                ForwardReason::LeaseExpired => Outcome::NoQuorum("the leader has no quorum".into()),
                ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                    let leader = forward.leader_id.zip(forward.leader_node);
                    Outcome::NotLeader(leader.map(|(replica, node)| Member { replica, node }))
                }
            },
            Err(e) => Outcome::Unknown(e.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn new_term_forgets_stamps_that_the_log_does_not_have() {
        let mut clock = Clock { term: 0, base: LogTime(0), since: Instant::now(), last: LogTime(0) };
        assert_eq!(clock.stamp(1, LogTime(9_000)), LogTime(9_000));
        assert_eq!(clock.stamp(1, LogTime(8_000)), LogTime(9_000));
        assert_eq!(clock.stamp(3, LogTime(5_000)), LogTime(5_000));
    }
}
