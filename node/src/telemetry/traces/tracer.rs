//! Decides which spans are exported: those of sampled operations, and of all that failed or were
//! slow. Others are held for a while, because another node may see a failure later.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_api::config::{Share, TracesConfig};
use longshore_core::FleetId;
use longshore_core::measure::Counter;
use longshore_model::operations::{OperationId, TraceParent};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ids::Trace;
use super::span::Span;
use crate::wire::{self, Kind, Message};

/// Size limit of the spans that are held.
const HELD_BYTES_MAX: usize = 256 << 10;
/// Size limit of the spans that wait for the collector.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// Most operations in a message to another node.
pub(crate) const RELEASED_MAX: usize = 1_000;

/// Asks a node to export the spans that it holds of these operations.
#[derive(Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Release(pub(crate) Vec<OperationId>);

impl Message for Release {
    const KIND: Kind = Kind::Traces;

    fn check(&self) -> Result<(), String> {
        wire::at_most(self.0.len(), RELEASED_MAX, "operations")
    }
}

/// What became of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpanOutcome {
    Exported,
    /// There was no room for it.
    Dropped,
    /// The collector did not accept it.
    Rejected,
}

impl SpanOutcome {
    /// In the order of the variants.
    pub(crate) const NAMES: [&'static str; 3] = ["exported", "dropped", "rejected"];
}

/// Spans in order, up to a number of bytes.
#[derive(Debug, Default)]
struct Spans {
    spans: VecDeque<Span>,
    bytes: usize,
}

/// Takes this node's spans, and chooses those to export. One per node.
#[derive(Debug)]
pub(crate) struct Tracer {
    fleet: FleetId,
    /// `None`: there is no collector, and so there are no spans.
    config: Option<(Share, Duration)>,
    held: Mutex<Spans>,
    queued: Mutex<Spans>,
    /// Notified when spans were queued.
    pub(super) has_queued: Notify,
    pub(crate) outcomes: [Counter; SpanOutcome::NAMES.len()],
}

impl Spans {
    /// Returns how many of the oldest were dropped.
    fn push(&mut self, span: Span, bytes_max: usize) -> u64 {
        self.bytes += span.bytes();
        self.spans.push_back(span);
        let mut dropped = 0;
        while self.bytes > bytes_max
            && let Some(oldest) = self.spans.pop_front()
        {
            self.bytes -= oldest.bytes();
            dropped += 1;
        }
        dropped
    }
}

impl Tracer {
    pub(crate) fn new(fleet: FleetId, config: &TracesConfig) -> Self {
        Self {
            fleet,
            config: config.endpoint.is_some().then_some((config.sample, config.slow)),
            held: Mutex::default(),
            queued: Mutex::default(),
            has_queued: Notify::new(),
            outcomes: Default::default(),
        }
    }

    /// The trace of an operation. `None`: there is no collector.
    pub(crate) fn trace(&self, operation: OperationId, client: Option<&TraceParent>) -> Option<Trace> {
        let (sample, _) = self.config?;
        Some(Trace::new(self.fleet, operation, client, sample))
    }

    /// Whether work of this duration counts as slow. Slow work is exported even if it is not
    /// sampled.
    pub(crate) fn is_slow(&self, took: Duration) -> bool {
        self.config.is_some_and(|(_, slow)| took > slow)
    }

    /// Exports the spans of a trace, or holds them. `is_special`: something failed or was slow.
    pub(crate) fn record(&self, spans: Vec<Span>, is_special: bool) {
        let (special, usual): (Vec<Span>, Vec<Span>) =
            spans.into_iter().partition(|span| is_special || span.trace.is_sampled);
        self.queue(special);
        let mut held = self.held.lock();
        for span in usual {
            // Spans that leave here are not counted as dropped: sampling left them out.
            held.push(span, HELD_BYTES_MAX);
        }
    }

    /// Exports what this node holds of these operations, because one of their parts failed
    /// elsewhere, or was slow.
    pub(crate) fn release(&self, operations: &[OperationId]) {
        let operations: BTreeSet<&OperationId> = operations.iter().collect();
        let mut held = self.held.lock();
        let all = std::mem::take(&mut held.spans);
        let (released, kept): (Vec<Span>, _) =
            all.into_iter().partition(|span| operations.contains(&span.trace.operation));
        held.spans = VecDeque::from(kept);
        held.bytes = held.spans.iter().map(Span::bytes).sum();
        drop(held);
        self.queue(released);
    }

    /// Handles a message of another node.
    pub(crate) fn receive(&self, body: &[u8]) -> Result<(), String> {
        let Release(operations) = wire::decode(body)?;
        self.release(&operations);
        Ok(())
    }

    fn queue(&self, spans: Vec<Span>) {
        if spans.is_empty() {
            return;
        }
        let mut queued = self.queued.lock();
        let dropped = spans.into_iter().map(|span| queued.push(span, QUEUED_BYTES_MAX)).sum();
        drop(queued);
        self.count(SpanOutcome::Dropped, dropped);
        self.has_queued.notify_one();
    }

    /// The next spans for the collector, oldest first.
    pub(super) fn take(&self, spans_max: usize) -> Vec<Span> {
        let mut queued = self.queued.lock();
        let count = spans_max.min(queued.spans.len());
        let taken: Vec<Span> = queued.spans.drain(..count).collect();
        queued.bytes -= taken.iter().map(Span::bytes).sum::<usize>();
        taken
    }

    pub(super) fn count(&self, outcome: SpanOutcome, spans: u64) {
        self.outcomes[outcome as usize].add(spans);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::traces::Step;

    fn tracer(sample: u32) -> Tracer {
        let endpoint = longshore_api::config::TraceEndpoint::parse("http://127.0.0.1:4318").ok();
        let config = TracesConfig { endpoint, sample: Share(sample), slow: Duration::from_secs(30) };
        Tracer::new(FleetId([1; 16]), &config)
    }

    fn operation(index: u64) -> OperationId {
        format!("op-7-{index}-0").parse().unwrap()
    }

    fn span(tracer: &Tracer, index: u64) -> Span {
        let trace = tracer.trace(operation(index), None).unwrap();
        Span::new(trace, Step::Operation, "op pull", (index, index + 1))
    }

    fn exported(tracer: &Tracer) -> Vec<u64> {
        tracer.take(usize::MAX).iter().map(|span| span.trace.operation.index).collect()
    }

    #[test]
    fn without_a_collector_there_are_no_traces() {
        let tracer =
            Tracer::new(FleetId([1; 16]), &TracesConfig { endpoint: None, ..TracesConfig::default() });
        assert_eq!(tracer.trace(operation(1), None), None);
        assert!(!tracer.is_slow(Duration::MAX));
    }

    #[test]
    fn spans_that_are_not_sampled_wait_for_news_of_a_failure() {
        let tracer = tracer(0);
        tracer.record(vec![span(&tracer, 1)], false);
        tracer.record(vec![span(&tracer, 2)], false);
        tracer.record(vec![span(&tracer, 3)], true);
        assert_eq!(exported(&tracer), [3]);
        tracer.release(&[operation(2), operation(9)]);
        tracer.release(&[operation(2)]);
        assert_eq!(exported(&tracer), [2], "once");
    }

    #[test]
    fn memory_is_limited_and_the_oldest_spans_go_first() {
        let (some, all) = (tracer(0), tracer(Share::ALL.0));
        for index in 0..100_000 {
            some.record(vec![span(&some, index)], false);
            all.record(vec![span(&all, index)], false);
        }
        assert!(some.held.lock().bytes <= HELD_BYTES_MAX && all.queued.lock().bytes <= QUEUED_BYTES_MAX);
        let dropped = all.outcomes[SpanOutcome::Dropped as usize].get();
        let left = exported(&all);
        assert_eq!((left.first().copied(), left.last().copied()), (Some(dropped), Some(99_999)));
        assert_eq!(some.outcomes[SpanOutcome::Dropped as usize].get(), 0, "sampling left them out");
        assert_eq!(all.queued.lock().bytes, 0);
    }

    #[test]
    fn messages_survive_encoding() {
        wire::tests::survives(&Release(vec![operation(1)]));
    }
}
