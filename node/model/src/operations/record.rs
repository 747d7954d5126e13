//! The records of operations and their parts, and the state derived from them.

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::id::{OperationId, SessionId};
use super::kind::OperationKind;
use super::placement::{PlacementConstraints, SkippedNode};
use super::requester::Requester;

/// Length of a lease without renewal, in log time. Long enough for an election and a few lost
/// reports, short enough that the work of a dead node is soon reassigned.
pub const LEASE_MS: u64 = 15_000;
/// Time between the end of a lease and the next attempt. Covers the node's reaction time and the
/// drift between two monotonic clocks.
pub const GRACE_MS: u64 = 5_000;
/// Most attempts at a part that fail with transient errors. With [`backoff_ms`] they take about
/// half a minute.
pub const ATTEMPTS_MAX: u32 = 6;
/// Most bytes of an error or result on record. The largest operation must fit into one message (4
/// MiB) with all of them.
pub const TEXT_BYTES_MAX: usize = 384;
/// The same for errors of an operation with few parts, for the output of a failed build step.
pub const LONG_TEXT_BYTES_MAX: usize = 2_560;
/// Most parts of such an operation. The texts take no more space than those of an operation with a
/// hundred parts.
pub const LONG_TEXT_PARTS_MAX: usize = 16;

/// Most skipped nodes on record for one operation.
pub const LEFT_OUT_MAX: usize = 64;

/// Pause before attempt `attempts + 1`, after `attempts` failures: 1, 2, 4, 8, 16 s.
pub fn backoff_ms(attempts: u32) -> u64 {
    1_000 << attempts.saturating_sub(1).min(4)
}

/// How the work is distributed over nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Strategy {
    /// One node does all the work.
    Local,
    /// Each of several nodes does all the work.
    Replicated,
    /// Each piece of work goes to one of the nodes.
    Distributed,
}

/// Progress of an attempt: layers and bytes as reported by the engine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Progress {
    pub layers_done: u32,
    pub layers_total: u32,
    pub current_bytes: u64,
    pub total_bytes: u64,
}

/// The right of a node to make one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Lease {
    /// Number of the attempt, from 1. Reports and results with another token are refused.
    pub token: u32,
    /// Number of the node's process start, counted in its data folder. A higher number proves that
    /// the earlier processes have ended.
    pub incarnation: u64,
    pub expires: LogTime,
}

impl Lease {
    /// Whether any node may start another attempt.
    pub fn is_over(&self, now: LogTime) -> bool {
        now.0 >= self.expires.0 + GRACE_MS
    }
}

/// How an attempt failed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Failure {
    pub error: String,
    pub kind: FailureKind,
}

/// Whether another attempt makes sense.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum FailureKind {
    /// No: it would fail again.
    Final,
    /// Yes, up to [`ATTEMPTS_MAX`].
    Transient,
    /// Yes, until the operation's deadline: something that the attempt needs is unavailable, so no
    /// real attempt was made.
    Waiting,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SubState {
    /// Waits for its node, which may start it at `not_before`.
    Assigned {
        not_before: LogTime,
    },
    Running(Lease),
    Succeeded {
        result: String,
    },
    Failed {
        error: String,
    },
    /// Cancelled by a user. A running attempt loses its lease.
    Cancelled,
}

impl SubState {
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Succeeded { .. } | Self::Failed { .. } | Self::Cancelled)
    }
}

/// One piece of work on one node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SubOperation {
    pub node: NodeId,
    /// The index of the piece of work; see [`OperationKind::work`].
    pub work: u32,
    /// Why this node was chosen; see [`Part::why`].
    pub why: Option<String>,
    pub state: SubState,
    /// Number of attempts.
    pub attempts: u32,
    /// Number of attempts that ended with [`FailureKind::Waiting`].
    pub waited: u32,
    /// The latest incarnation that has claimed the part. A claim of an earlier one arrives late,
    /// from a process that has ended.
    pub incarnation: u64,
    pub progress: Progress,
    /// Error of the last attempt, if another one follows.
    pub last_error: Option<String>,
    /// Wall clock of the node that reported it, for people only.
    pub started_unix_ms: Option<u64>,
    pub ended_unix_ms: Option<u64>,
}

impl SubOperation {
    /// Whether the part can be assigned to another node: no attempt holds the lease, or the work
    /// may run on two nodes at once (`may_run_twice`).
    pub fn is_free(&self, may_run_twice: bool, now: LogTime) -> bool {
        longshore_core::mutant!("move-before-the-lease-ended" => return !self.state.is_terminal());
        match &self.state {
            SubState::Assigned { .. } => true,
            SubState::Running(lease) => may_run_twice || lease.is_over(now),
            SubState::Succeeded { .. } | SubState::Failed { .. } | SubState::Cancelled => false,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum OperationState {
    Planned,
    Running,
    Succeeded,
    Partial,
    Failed,
    /// Cancelled before all parts had ended. Parts that had ended keep their result.
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Operation {
    pub id: OperationId,
    pub session: SessionId,
    pub kind: OperationKind,
    pub strategy: Strategy,
    pub places: PlacementConstraints,
    pub submitted_by: Requester,
    pub submitted_unix_ms: u64,
    /// The operation whose failed parts this one retries.
    pub retry_of: Option<OperationId>,
    /// See [`super::Submission::asked`].
    pub asked: [u8; 32],
    pub timeout_ms: u64,
    pub cancelled_by: Option<Requester>,
    /// Parts that have not ended by then fail.
    pub deadline: LogTime,
    /// Set when the last sub-operation ended.
    pub ended: Option<LogTime>,
    pub ended_unix_ms: Option<u64>,
    /// For an operation on all nodes: nodes that were unavailable, or whose capacity was unknown,
    /// when it was submitted. At most [`LEFT_OUT_MAX`].
    pub left_out: Vec<SkippedNode>,
    pub subs: Vec<SubOperation>,
}

impl SubOperation {
    /// Bytes of its error beyond [`TEXT_BYTES_MAX`].
    fn long_text_bytes(&self) -> usize {
        let text = match &self.state {
            SubState::Failed { error } => Some(error),
            _ => self.last_error.as_ref(),
        };
        text.map_or(0, |text| text.len().saturating_sub(TEXT_BYTES_MAX))
    }
}

impl Operation {
    /// A copy without the parts.
    pub(super) fn without_subs(&self) -> Self {
        let Self {
            id,
            session,
            kind,
            strategy,
            places,
            submitted_by,
            submitted_unix_ms,
            retry_of,
            asked,
            timeout_ms,
            cancelled_by,
            deadline,
            ended,
            ended_unix_ms,
            left_out,
            subs: _,
        } = self;
        Self {
            id: *id,
            session: session.clone(),
            kind: kind.clone(),
            strategy: *strategy,
            places: places.clone(),
            submitted_by: submitted_by.clone(),
            submitted_unix_ms: *submitted_unix_ms,
            retry_of: *retry_of,
            asked: *asked,
            timeout_ms: *timeout_ms,
            cancelled_by: cancelled_by.clone(),
            deadline: *deadline,
            ended: *ended,
            ended_unix_ms: *ended_unix_ms,
            left_out: left_out.clone(),
            subs: Vec::new(),
        }
    }

    pub fn is_probe(&self) -> bool {
        matches!(self.kind, OperationKind::Probe)
    }

    /// Approximate size in memory and in messages, in KiB.
    pub fn size(&self) -> usize {
        let texts: usize = self.subs.iter().map(SubOperation::long_text_bytes).sum();
        let left_out: usize = self.left_out.iter().map(|left_out| left_out.why.len()).sum();
        self.subs.len() + (self.kind.text_bytes() + texts + left_out) / 1_024
    }

    pub fn state(&self) -> OperationState {
        let count = |f: fn(&SubState) -> bool| self.subs.iter().filter(|s| f(&s.state)).count();
        let succeeded = count(|s| matches!(s, SubState::Succeeded { .. }));
        let failed = count(|s| matches!(s, SubState::Failed { .. }));
        let cancelled = count(|s| matches!(s, SubState::Cancelled));
        if succeeded + failed + cancelled < self.subs.len() {
            let not_started = self.subs.iter().all(|s| s.attempts == 0 && !s.state.is_terminal());
            return if not_started { OperationState::Planned } else { OperationState::Running };
        }
        match (succeeded, failed) {
            _ if cancelled > 0 => OperationState::Cancelled,
            (_, 0) => OperationState::Succeeded,
            (0, _) => OperationState::Failed,
            _ => OperationState::Partial,
        }
    }
}
