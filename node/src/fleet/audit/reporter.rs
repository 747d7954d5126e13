//! Records events that no other command contains, such as refusals.
//!
//! The first refusal is recorded at once, because the reply contains the event's id. Equal ones are
//! counted on this node for [`MERGE_MS`](longshore_model::audit::merge::MERGE_MS), and then
//! recorded as one event. So a flood of refusals adds few entries to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, Instant, Runtime};
use longshore_model::audit::merge::{REFUSALS_MAX, RepeatedRefusal};
use longshore_model::audit::{AuditCommand, AuditReply, EventDetails, EventId, RefusalMerger};
use longshore_model::control::{Command, Reply};
use longshore_model::operations::SessionId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::core::Core;
use crate::fleet::ring::PartitionRouter;

/// Pause before counts are recorded again that no group could take.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The id of the event for the first of several refusals, once it is recorded.
type FirstEvent = Shared<BoxFuture<'static, Option<EventId>>>;

/// Where events are recorded. A trait, so that tests need no groups.
pub(super) trait EventLog: Send + Sync + 'static {
    /// Whether all nodes of the fleet know audit logs.
    fn is_known(&self) -> bool;
    /// Records an event that happened `count` times. Returns its id, or `None` if the group had no
    /// room and only counts it.
    fn record(&self, details: EventDetails, unix_ms: u64, count: u32) -> BoxFuture<'static, Recording>;
}

pub(super) type Recording = Result<Option<EventId>, NotRecorded>;

/// The event may be in no log. The reason was logged. A refusal is then recorded again: after an
/// outage, it is better counted twice than missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct NotRecorded;

/// Puts this node's own events into the audit log. One per node.
pub(crate) struct AuditReporter {
    log: Arc<dyn EventLog>,
    started: Instant,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    merger: RefusalMerger,
    /// The first event of each refusal that the merger counts, by the number that it was given.
    firsts: BTreeMap<u64, FirstEvent>,
    last_number: u64,
    /// Counts that no group could take yet.
    unrecorded: Vec<RepeatedRefusal>,
    /// A task records the counts. It ends when there are none.
    is_recording: bool,
}

impl AuditReporter {
    pub(crate) fn new(core: Arc<Core>, router: PartitionRouter) -> Arc<Self> {
        Self::with_log(Arc::new(GroupLogs { core, router }))
    }

    pub(super) fn with_log(log: Arc<dyn EventLog>) -> Arc<Self> {
        Arc::new(Self { log, started: Instant::now(), counts: Mutex::default() })
    }

    /// Records an event in the group of its session, or in the control group if it has none.
    /// Returns its id, for the client: of an equal refusal a moment ago, the id of that event.
    /// `None` if it could not be recorded, which this node logs, or if the fleet has a node that
    /// does not know the audit log.
    pub(crate) async fn report(self: &Arc<Self>, details: EventDetails) -> Option<EventId> {
        match details.refused {
            _ if !self.log.is_known() => None,
            true => self.count(details).await,
            false => self.log.record(details, Runtime::unix_time_ms(), 1).await.ok().flatten(),
        }
    }

    /// Records all counts at once, because the process is stopping.
    pub(crate) async fn finish(self: &Arc<Self>) {
        join_all(self.take_ended(LogTime(u64::MAX)).into_iter().map(|ended| self.record_count(ended))).await;
    }

    /// Milliseconds on the clock of the merger.
    fn now(&self) -> LogTime {
        LogTime(self.started.elapsed().as_millis() as u64)
    }

    fn count(self: &Arc<Self>, mut details: EventDetails) -> FirstEvent {
        let (now, unix_ms) = (self.now(), Runtime::unix_time_ms());
        let mut counts = self.counts.lock();
        if let Some(number) = counts.merger.count(now, unix_ms, 1, &mut details)
            && let Some(first) = counts.firsts.get(&number)
        {
            return first.clone();
        }
        counts.last_number += 1;
        let number = counts.last_number;
        let first = self.record_first(details.clone(), unix_ms);
        counts.firsts.insert(number, first.clone());
        if let Some(oldest) = counts.merger.start(now, details, number) {
            counts.unrecorded.push(oldest);
        }
        self.start_recording(&mut counts);
        first
    }

    fn start_recording(self: &Arc<Self>, counts: &mut Counts) {
        if !std::mem::replace(&mut counts.is_recording, true) {
            Runtime::run_task("audit counts", Arc::clone(self).record_counts());
        }
    }

    /// Records the first of several refusals, even if its client does not wait.
    fn record_first(self: &Arc<Self>, details: EventDetails, unix_ms: u64) -> FirstEvent {
        let (recorded, wait) = oneshot::channel();
        let this = Arc::clone(self);
        Runtime::run_task("audit event", async move {
            let event = this.log.record(details.clone(), unix_ms, 1).await;
            if event.is_err() {
                let now = this.now();
                this.keep(RepeatedRefusal { details, first: 0, ends: now, repeats: 1, unix_ms });
                this.start_recording(&mut this.counts.lock());
            }
            let _ = recorded.send(event.ok().flatten());
        });
        async move { wait.await.ok().flatten() }.boxed().shared()
    }

    /// Records the counts of repeated refusals when their time is over, until there are none.
    async fn record_counts(self: Arc<Self>) {
        loop {
            let pause = {
                let mut counts = self.counts.lock();
                let next = counts.merger.counted().next().map(|(_, ends)| ends);
                match next {
                    None if counts.unrecorded.is_empty() => {
                        counts.is_recording = false;
                        return;
                    }
                    Some(ends) if counts.unrecorded.is_empty() => {
                        Duration::from_millis(ends.0.saturating_sub(self.now().0).max(1))
                    }
                    _ => RETRY_PAUSE,
                }
            };
            Runtime::sleep(pause).await;

            // Each count has its own task, so that a group without a quorum delays no other group.
            for ended in self.take_ended(self.now()) {
                let this = Arc::clone(&self);
                Runtime::run_task("audit count", async move { this.record_count(ended).await });
            }
        }
    }

    /// Records a count whose time is over, or keeps it for another attempt.
    async fn record_count(self: &Arc<Self>, ended: RepeatedRefusal) {
        longshore_core::mutant!("forget-repeated-refusals" => return);
        let RepeatedRefusal { details, unix_ms, repeats, .. } = ended.clone();
        if self.log.record(details, unix_ms, repeats).await.is_err() {
            self.keep(ended);
            self.start_recording(&mut self.counts.lock());
        }
    }

    /// Removes the counts whose time is over at `until`, and those that wait for another attempt.
    fn take_ended(&self, until: LogTime) -> Vec<RepeatedRefusal> {
        let mut counts = self.counts.lock();
        let mut ended = std::mem::take(&mut counts.unrecorded);
        while let Some(next) = counts.merger.next_ended(until) {
            ended.push(next);
        }
        let counted: BTreeSet<u64> = counts.merger.counted().map(|(number, _)| number).collect();
        counts.firsts.retain(|number, _| counted.contains(number));
        ended
    }

    /// Keeps a count for the next attempt. If there are too many, keeps only their sum by actor and
    /// kind.
    fn keep(&self, count: RepeatedRefusal) {
        let mut counts = self.counts.lock();
        let is_full = counts.unrecorded.len() >= REFUSALS_MAX;
        let reduced = |details: &EventDetails| if is_full { details.summary() } else { details.clone() };
        let details = reduced(&count.details);
        match counts.unrecorded.iter_mut().find(|known| reduced(&known.details) == details) {
            Some(known) => {
                known.repeats = known.repeats.saturating_add(count.repeats);
                known.details = details;
            }
            None if is_full => tracing::error!(?count, "cannot record an audit event"),
            None => counts.unrecorded.push(count),
        }
    }
}

/// Records events in the logs of groups.
struct GroupLogs {
    core: Arc<Core>,
    router: PartitionRouter,
}

impl EventLog for GroupLogs {
    fn is_known(&self) -> bool {
        self.core.formats.agreed() >= FormatLevel::V0_5
    }

    fn record(&self, details: EventDetails, unix_ms: u64, count: u32) -> BoxFuture<'static, Recording> {
        let (core, router) = (Arc::clone(&self.core), self.router.clone());
        async move {
            let kind = details.kind;
            let session = details.session.as_ref().and_then(|name| SessionId::existing(name.as_str()).ok());
            let command = AuditCommand::Record { details: Box::new(details), unix_ms, count };
            let recorded = match session {
                Some(session) => {
                    router.audit(session.partition(), command).await.map_err(|error| error.to_string())
                }
                None => match core.group.propose(Command::Audit(command)).await {
                    Ok(Reply::Audit(reply)) => Ok((GroupId::CONTROL, reply)),
                    Ok(other) => Err(format!("unexpected reply: {other:?}")),
                    Err(error) => Err(error.to_string()),
                },
            };
            match recorded {
                Ok((group, AuditReply::Recorded(recorded))) => {
                    Ok(recorded.seq().map(|seq| EventId { group, seq }))
                }
                Ok((_, reply)) => {
                    tracing::error!(?reply, %kind, "unexpected reply to an audit event");
                    Err(NotRecorded)
                }
                Err(error) => {
                    tracing::warn!(%error, %kind, "cannot record an audit event");
                    Err(NotRecorded)
                }
            }
        }
        .boxed()
    }
}

#[cfg(test)]
#[path = "reporter_tests.rs"]
mod tests;
