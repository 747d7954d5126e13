//! Sends queued spans to the collector.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_outgoing::retries::Backoff;
use tokio_util::sync::CancellationToken;

use super::otlp::{self, Resource};
use super::span::Span;
use super::tracer::{SpanOutcome, Tracer};
use crate::ports::{CollectorReply, TraceCollector};
use crate::telemetry::faults::{FaultKind, Faults};

/// Spans are collected for this time before they are sent.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// Most spans in a request: some 200 KB.
const BATCH_MAX: usize = 1_000;
/// Time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the last spans when the node stops.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Spans pile up while a collector's `Retry-After` is obeyed.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often a batch is sent.
const TRIES_MAX: u32 = 5;

/// The loop that sends finished spans to the trace collector. One per node with a collector.
pub(crate) struct Exporter {
    pub(crate) tracer: Arc<Tracer>,
    pub(crate) collector: Arc<dyn TraceCollector>,
    pub(crate) resource: Resource,
    pub(crate) faults: Arc<Faults>,
    pub(crate) stop: CancellationToken,
}

/// What to do with a batch after an attempt to send it.
#[derive(Debug, PartialEq, Eq)]
enum Sent {
    Done {
        rejected: u64,
    },
    /// Why it is not sent again.
    Refused(String),
    /// Why it is sent again, after this time if the collector names one.
    Again(String, Option<Duration>),
}

fn judge(reply: Result<CollectorReply, String>) -> Sent {
    match reply {
        Ok(CollectorReply { status: 200..=299, body, .. }) => Sent::Done { rejected: otlp::rejected(&body) },
        // The specification of OTLP names these.
        Ok(CollectorReply { status: status @ (429 | 502 | 503 | 504), retry_after, .. }) => {
            Sent::Again(format!("status {status}"), retry_after)
        }
        Ok(CollectorReply { status, .. }) => Sent::Refused(format!("status {status}")),
        Err(error) => Sent::Again(error, None),
    }
}

impl Exporter {
    pub(crate) async fn run(self) {
        let mut unsent = Vec::new();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => {}
            () = self.export(&mut unsent) => {}
        }
        unsent.extend(self.tracer.take(BATCH_MAX));
        if !unsent.is_empty() {
            let _ = Runtime::timeout(LAST_TIMEOUT, self.send(&unsent)).await;
        }
    }

    /// Never returns. `unsent`: the batch that is being sent.
    async fn export(&self, unsent: &mut Vec<Span>) {
        loop {
            self.tracer.has_queued.notified().await;
            Runtime::sleep(BATCH_TIME).await;
            loop {
                *unsent = self.tracer.take(BATCH_MAX);
                if unsent.is_empty() {
                    break;
                }
                match self.send_until_done(unsent).await {
                    Ok(()) => self.faults.clear(FaultKind::Traces, ""),
                    Err(reason) => self.note_refusal(&reason),
                }
                unsent.clear();
            }
        }
    }

    fn note_refusal(&self, reason: &str) {
        let what = "the collector does not take traces";
        let remedy = "the node's log says why; check `traces.endpoint`";
        let is_news = self.faults.report(FaultKind::Traces, "", what, remedy);
        if is_news {
            tracing::warn!(%reason, "{what}: see `traces.endpoint`");
        }
    }

    /// # Errors
    /// Why the collector did not take the batch.
    async fn send_until_done(&self, spans: &[Span]) -> Result<(), String> {
        let mut backoff = Backoff::new(FIRST_PAUSE);
        let mut reason = String::new();
        for _ in 0..TRIES_MAX {
            match self.send(spans).await {
                Sent::Done { rejected } if rejected >= spans.len() as u64 => {
                    return Err("it has rejected every span".to_owned());
                }
                Sent::Done { .. } => return Ok(()),
                Sent::Refused(reason) => return Err(reason),
                Sent::Again(why, after) => {
                    reason = why;
                    let asked = after.unwrap_or_default().min(ASKED_PAUSE_MAX);
                    Runtime::sleep(backoff.next_pause(asked)).await;
                }
            }
        }
        self.tracer.count(SpanOutcome::Dropped, spans.len() as u64);
        Err(reason)
    }

    async fn send(&self, spans: &[Span]) -> Sent {
        let request = otlp::encode(&self.resource, spans).into();
        let reply = Runtime::timeout(TIMEOUT, self.collector.export(request)).await;
        let sent = judge(reply.unwrap_or_else(|_| Err("the collector does not reply".to_owned())));
        let count = spans.len() as u64;
        match sent {
            Sent::Done { rejected } => {
                self.tracer.count(SpanOutcome::Exported, count.saturating_sub(rejected));
                self.tracer.count(SpanOutcome::Rejected, rejected.min(count));
            }
            Sent::Refused(_) => self.tracer.count(SpanOutcome::Rejected, count),
            Sent::Again(..) => {}
        }
        sent
    }
}

#[cfg(test)]
mod tests;
