//! The spans of an operation as a whole: how it was submitted, and its record once it has ended.
//!
//! The leader of the record's group exports the record's spans. If it dies before, its successor
//! does. A collector can so receive a span twice, with the same id.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{FormatLevel, GroupId, Instant, NodeId, Runtime};
use longshore_model::operations::{
    Operation, OperationId, OperationState, SubOperation, SubState, TraceParent,
};
use longshore_raft::transport::Lane;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::service::NodeApi;
use crate::service::views::name_of;
use crate::telemetry::traces::{Kind, RELEASED_MAX, Release, Span, Step, Timer, Trace};
use crate::wire;

/// How long a node keeps an operation that the leader of its group should export. An election takes
/// less.
const KEPT: Duration = Duration::from_secs(15);
/// Size limit of the operations that are kept, as [`Operation::size`] counts.
const KEPT_SIZE_MAX: usize = 4_096;
/// An operation that ended longer ago is not exported: this node has only just read its record.
const RECENT_MS: u64 = 60_000;
const INTERVAL: Duration = Duration::from_secs(1);
/// Most parts of an operation with spans of their own.
const PARTS_MAX: usize = 256;
/// Time limit of a message to the nodes that hold spans.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// An ended operation, and the group of its record.
#[derive(Debug)]
struct Ended {
    group: GroupId,
    read: Instant,
    operation: Operation,
}

/// Operations that other nodes should export. One per node.
#[derive(Debug, Default)]
pub(in crate::service) struct EndedOperations(Mutex<VecDeque<Ended>>);

impl EndedOperations {
    /// Adds operations, and drops the oldest if there are too many.
    fn add(&self, new: impl Iterator<Item = Ended>) {
        let mut all = self.0.lock();
        all.extend(new);
        let mut size: usize = all.iter().map(|ended| ended.operation.size()).sum();
        while size > KEPT_SIZE_MAX
            && let Some(oldest) = all.pop_front()
        {
            size -= oldest.operation.size();
        }
    }

    /// Takes out the operations of these groups, and drops old ones.
    fn take(&self, is_own: impl Fn(GroupId) -> bool) -> Vec<Ended> {
        let mut all = self.0.lock();
        let recent = std::mem::take(&mut *all).into_iter().filter(|ended| ended.read.elapsed() < KEPT);
        let (own, others) = recent.partition::<Vec<Ended>, _>(|ended| is_own(ended.group));
        *all = others.into();
        own
    }
}

/// When a request was received, and when its nodes were chosen.
#[derive(Debug, Clone, Copy)]
pub(super) struct Submitted {
    pub(in crate::service) received: Instant,
    pub(in crate::service) placed: Instant,
}

impl NodeApi {
    /// Records how this node has submitted an operation.
    pub(super) fn trace_submission(&self, id: OperationId, client: Option<&TraceParent>, times: Submitted) {
        let Some(trace) = self.core.tracer.trace(id, client) else { return };
        let (now, timer, unix_ms) = (Instant::now(), Timer::now(), Runtime::unix_time_ms());
        let span = |step, name, start, end| {
            Span::new(trace, step, name, (unix_ms, unix_ms)).between(&timer, start, end)
        };
        let place = span(Step::Place { unix_ms }, "place", times.received, times.placed);
        let commit = span(Step::Commit { unix_ms }, "commit", times.placed, now);
        self.core.tracer.record(vec![place, commit], self.core.tracer.is_slow(now - times.received));
    }

    /// Handles operations of a group that have ended, as this node's replica says.
    pub(crate) fn trace_ended(&self, group: GroupId, operations: &[Operation]) {
        if operations.first().is_none_or(|first| self.core.tracer.trace(first.id, None).is_none()) {
            return;
        }
        let Some(replica) = self.replicas.get(group) else { return };
        let (now, read) = (replica.log_time(), Instant::now());
        let is_recent =
            |operation: &&Operation| operation.ended.is_some_and(|ended| ended.0 + RECENT_MS > now.0);
        let recent = operations.iter().filter(is_recent);
        if self.leads(group) {
            return self.export(recent);
        }
        self.ended.add(recent.map(|operation| Ended { group, read, operation: operation.clone() }));
    }

    /// Exports what a former leader may not have exported, until stopped.
    pub(crate) async fn take_over_traces(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(INTERVAL) => {}
            }
            let own = self.ended.take(|group| self.leads(group));
            self.export(own.iter().map(|ended| &ended.operation));
        }
    }

    fn leads(&self, group: GroupId) -> bool {
        self.replicas.get(group).is_some_and(|replica| replica.is_leader())
    }

    fn export<'a>(&self, operations: impl Iterator<Item = &'a Operation>) {
        let mut released: BTreeMap<NodeId, Vec<OperationId>> = BTreeMap::new();
        for operation in operations {
            let client = operation.submitted_by.trace.as_deref();
            let Some(trace) = self.core.tracer.trace(operation.id, client) else { return };
            let took = operation.ended_unix_ms.unwrap_or(0).saturating_sub(operation.submitted_unix_ms);
            let is_special = had_failures(operation) || self.core.tracer.is_slow(Duration::from_millis(took));
            let spans =
                self.core.group.with_state(|state| spans(trace, operation, &|node| name_of(state, node)));
            self.core.tracer.record(spans, is_special);
            if is_special && !trace.is_sampled {
                let nodes = operation.subs.iter().map(|sub| sub.node).chain([operation.submitted_by.node]);
                for node in nodes {
                    let ids = released.entry(node).or_default();
                    if ids.last() != Some(&operation.id) && ids.len() < RELEASED_MAX {
                        ids.push(operation.id);
                    }
                }
            }
        }
        released.into_iter().for_each(|(node, operations)| self.release(node, operations));
    }

    /// Lets a node export what it has held back. If the message is lost, only spans are missing.
    fn release(&self, node: NodeId, operations: Vec<OperationId>) {
        if node == self.core.me {
            return self.core.tracer.release(&operations);
        }
        if self.core.formats.agreed() < FormatLevel::V0_6 {
            return;
        }
        let message = wire::encode(&Release(operations));
        let sent = self.work.transport.request(node, Lane::Control, message, SEND_TIMEOUT);
        Runtime::run_task("ask for spans", async move {
            if let Err(error) = sent.await {
                tracing::debug!(%node, %error, "cannot ask a node for its spans");
            }
        });
    }
}

/// Whether an attempt has failed or lost its lease. Its node has exported that, and the rest must
/// follow.
fn had_failures(operation: &Operation) -> bool {
    operation.subs.iter().any(|sub| match sub.state {
        SubState::Succeeded { .. } => sub.attempts > 1,
        SubState::Cancelled => sub.attempts > 0,
        _ => true,
    })
}

/// The spans of a record. `name`: the name of a node.
fn spans(trace: Trace, operation: &Operation, name: &dyn Fn(NodeId) -> String) -> Vec<Span> {
    let ended = operation.ended_unix_ms.unwrap_or(operation.submitted_unix_ms);
    let error = match operation.state() {
        OperationState::Failed => Some("failed"),
        OperationState::Partial => Some("partly_failed"),
        _ => None,
    };
    let root_name = format!("op {}", operation.kind.name());
    let root = Span::new(trace, Step::Operation, root_name, (operation.submitted_unix_ms, ended))
        .of_kind(Kind::Server)
        .with("longshore.operation", operation.id.to_string())
        .with("longshore.session", operation.session.as_str())
        .with("longshore.parts", operation.subs.len() as u32)
        .failed(error);
    let part = |(index, sub): (u32, &SubOperation)| {
        let started = sub.started_unix_ms.unwrap_or(operation.submitted_unix_ms);
        let times = (started, sub.ended_unix_ms.unwrap_or(ended));
        let has_failed = matches!(sub.state, SubState::Failed { .. });
        let span = Span::new(trace, Step::Part { index }, "part", times)
            .with("longshore.node", name(sub.node))
            .with("longshore.subject", operation.kind.subject(operation.id, sub.work))
            .with("longshore.attempts", sub.attempts)
            .failed(has_failed.then_some("failed"));
        let images = operation.kind.images_used();
        match images.get(sub.work as usize).or(images.last()) {
            Some(image) => span.with("container.image.name", image.familiar()),
            None => span,
        }
    };
    [root].into_iter().chain((0..).zip(&operation.subs).take(PARTS_MAX).map(part)).collect()
}
