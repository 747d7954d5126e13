//! The table of operations and its transitions. An invalid request returns an error and never
//! panics.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionRange;

use super::id::{OperationId, SessionId, SubOperationId};
use super::kept::{CopyState, KEPT_COPIES_MAX, KEPT_MAX, Kept, KeptCopy};
use super::kind::{OperationKind, Upkeep, Work};
use super::placement::{Part, PlacementConstraints, SkippedNode};
use super::record::*;
use super::requester::Requester;
use super::trace::TraceParent;
use crate::container::SpecError;
use crate::policy::LimitReached;

/// Most unfinished operations of a group. Each is in every snapshot, and is offered to its nodes.
pub const ACTIVE_MAX: usize = 1_000;
/// Most parts of all unfinished operations of a group: enough for 16 operations of the largest
/// size.
pub const ACTIVE_SUBS_MAX: usize = 65_536;
/// Limits for the ended operations that a group keeps: their number, the number of their parts, and
/// their age in log time.
pub const ENDED_MAX: usize = 1_000;
pub const ENDED_SUBS_MAX: usize = 65_536;
pub const ENDED_KEPT_MS: u64 = 24 * 3_600_000;
/// Probes have such limits of their own, so that they displace no other operation. They stay only
/// until their submitters have seen their ends.
pub const PROBE_KEPT_MS: u64 = 15_000;
/// Most bytes of the reason why a node was chosen.
pub const WHY_BYTES_MAX: usize = 160;
/// Most parts of one operation.
pub const SUBS_MAX: usize = 4_096;
/// Longest timeout of an operation.
pub const TIMEOUT_MAX_MS: u64 = 24 * 3_600_000;

/// A request for an operation. The nodes have already been chosen.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Submission {
    pub session: SessionId,
    pub kind: OperationKind,
    pub strategy: Strategy,
    pub places: PlacementConstraints,
    /// The pieces of work and their nodes.
    pub parts: Vec<Part>,
    /// See [`Operation::left_out`]. Only the first [`LEFT_OUT_MAX`] are kept.
    pub left_out: Vec<SkippedNode>,
    pub timeout_ms: u64,
    pub submitted_by: Requester,
    pub unix_ms: u64,
    pub retry_of: Option<OperationId>,
    /// blake3 of the whole request except its timeout. Two requests with the same idempotency key
    /// must have the same hash.
    pub asked: [u8; 32],
    /// blake3 of the session and the client's idempotency key. A second submission with the same
    /// key returns the first operation.
    pub key: Option<[u8; 32]>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum SubmitError {
    #[error("an operation needs at least one image or container, and one node")]
    Empty,
    #[error(
        "an operation of this kind can have at most {0} images or containers, and {SUBS_MAX} sub-operations"
    )]
    TooManySubs(u32),
    #[error("{0}")]
    Container(String),
    #[error("{0}")]
    Build(String),
    #[error(
        "the session's group already keeps 256 runs or {KEPT_COPIES_MAX} copies, its limit: \
         choose another one with `--session`"
    )]
    KeptFull,
    #[error("the timeout must be between 1 ms and 24 h")]
    Timeout,
    #[error(
        "the session's group has {ACTIVE_MAX} unfinished operations or {ACTIVE_SUBS_MAX} unfinished \
         sub-operations, its limit: wait until some end"
    )]
    Busy,
    #[error("a sub-operation refers to work that the operation does not have: report this bug")]
    Part,
    #[error("session {0:?} belongs to another partition: report this bug")]
    Session(String),
    #[error("this idempotency key was used for another request, {0}")]
    KeyReused(OperationId),
    /// The audit log has no room for an event.
    #[error("{0}")]
    AuditFull(String),
    #[error("{0}")]
    Limit(LimitReached),
    /// The policy has changed since the receiving node looked. It must decide again.
    #[error("the policy has changed to revision {current}")]
    PolicyChanged { current: u64 },
    /// In place of `KeptFull` since release 0.23.0. Records have these texts, which must stay.
    #[error(
        "the session's group already keeps {KEPT_MAX} runs or {KEPT_COPIES_MAX} copies, its limit: \
         choose another one with `--session`"
    )]
    GroupFull,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum CancelError {
    #[error("there is no such operation")]
    Unknown,
    #[error("the operation has ended already")]
    Ended,
}

/// Reply to a node that requests the lease of a part.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ClaimReply {
    /// The node has the lease for this work, for [`LEASE_MS`] from before it sent the claim.
    Granted { token: u32, work: Box<Work> },
    /// Claim again after this time.
    NotYet { wait_ms: u64 },
    /// There is nothing to do: the part has ended, is no longer on record, or belongs to another
    /// node.
    Gone,
    /// Like `Granted`, for an image of which all nodes must use the same digest. If it has none
    /// yet, the node must ask the registry, and propose the answer with
    /// [`OperationCommand::Pin`](super::OperationCommand::Pin).
    GrantedPinned { token: u32, work: Box<Work> },
    /// Like `Granted` or `GrantedPinned`, for an operation that belongs to the trace of its client.
    GrantedTraced { token: u32, work: Box<Work>, is_pinned: bool, trace: TraceParent },
}

/// The effect of an attempt's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finished {
    Ended,
    /// The attempt failed, and another one may start.
    Again {
        after_ms: u64,
    },
    /// The node no longer held the lease, so the result was ignored.
    LeaseLost,
}

#[derive(Debug, Clone, Default)]
pub struct Operations {
    pub(super) records: BTreeMap<OperationId, Operation>,
    by_key: BTreeMap<[u8; 32], OperationId>,
    /// Kept runs, by the operation that started them.
    pub(super) kept: BTreeMap<OperationId, Kept>,
    /// Operations that the current command has ended. Not part of the state.
    just_ended: Vec<OperationId>,
    /// The current command is from before release 0.23.0. Not part of the state.
    pub(crate) has_old_limits: bool,
}

impl PartialEq for Operations {
    fn eq(&self, other: &Self) -> bool {
        let Self { records, by_key, kept, just_ended: _, has_old_limits: _ } = self;
        (records, by_key, kept) == (&other.records, &other.by_key, &other.kept)
    }
}

impl Eq for Operations {}

fn kept_until(operation: &Operation) -> Option<LogTime> {
    Some(LogTime(operation.ended?.0 + if operation.is_probe() { PROBE_KEPT_MS } else { ENDED_KEPT_MS }))
}

pub(super) fn clip_why(why: String) -> String {
    clip_to(why, WHY_BYTES_MAX)
}

pub(super) fn clip(text: String) -> String {
    clip_to(text, TEXT_BYTES_MAX)
}

fn clip_to(mut text: String, bytes_max: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes_max));
    text
}

impl Operations {
    /// A limit on runs or projects. A release before 0.23.0 allows a quarter, and every replica
    /// must refuse the same commands.
    pub(crate) fn limit(&self, present: usize) -> usize {
        if self.has_old_limits { present / 4 } else { present }
    }

    pub(crate) fn full(&self) -> SubmitError {
        if self.has_old_limits { SubmitError::KeptFull } else { SubmitError::GroupFull }
    }

    /// Adds an operation, or returns the one that was submitted with the same idempotency key.
    pub fn submit(
        &mut self,
        id: OperationId,
        now: LogTime,
        submission: Submission,
    ) -> Result<OperationId, SubmitError> {
        if let Some(known) = self.repeated(&submission) {
            return known;
        }
        if !submission.session.is_valid() || submission.session.partition() != id.partition {
            return Err(SubmitError::Session(submission.session.to_string()));
        }
        let (works, subs_wanted) = (submission.kind.works(), submission.parts.len());
        match subs_wanted {
            0 => return Err(SubmitError::Empty),
            _ if works > submission.kind.works_max() || subs_wanted > SUBS_MAX => {
                return Err(SubmitError::TooManySubs(submission.kind.works_max() as u32));
            }
            _ if submission.timeout_ms == 0 || submission.timeout_ms > TIMEOUT_MAX_MS => {
                return Err(SubmitError::Timeout);
            }
            _ if self.active().count() >= ACTIVE_MAX => return Err(SubmitError::Busy),
            _ if self.active().map(Operation::size).sum::<usize>() + subs_wanted > ACTIVE_SUBS_MAX => {
                return Err(SubmitError::Busy);
            }
            _ => {}
        }
        if let OperationKind::Build(build) = &submission.kind {
            build.check().map_err(|error| SubmitError::Build(error.to_string()))?;
        }
        if let OperationKind::Run(run) = &submission.kind {
            run.check().map_err(|error: SpecError| SubmitError::Container(error.to_string()))?;
            self.check_room_for(run)?;
            // Each copy is a separate container. A retry may have only some of the copies, but a
            // kept run needs all of them.
            let copies: BTreeSet<u32> = submission.parts.iter().map(|part| part.work).collect();
            if copies.len() != subs_wanted || (run.upkeep != Upkeep::None && subs_wanted != works) {
                return Err(SubmitError::Part);
            }
        }
        let sub = |part: Part| {
            ((part.work as usize) < works).then(|| SubOperation {
                node: part.node,
                work: part.work,
                why: part.why.map(clip_why),
                state: SubState::Assigned { not_before: now },
                attempts: 0,
                waited: 0,
                incarnation: 0,
                progress: Progress::default(),
                last_error: None,
                started_unix_ms: None,
                ended_unix_ms: None,
            })
        };
        let subs: Option<Vec<_>> = submission.parts.into_iter().map(sub).collect();
        let subs = subs.ok_or(SubmitError::Part)?;
        let left_out = submission.left_out.into_iter().take(LEFT_OUT_MAX);
        let left_out = left_out.map(|left_out| SkippedNode { why: clip_why(left_out.why), ..left_out });
        let record = Operation {
            id,
            session: submission.session,
            subs,
            kind: submission.kind,
            strategy: submission.strategy,
            places: submission.places,
            submitted_by: submission.submitted_by.on_record(),
            submitted_unix_ms: submission.unix_ms,
            retry_of: submission.retry_of,
            asked: submission.asked,
            timeout_ms: submission.timeout_ms,
            cancelled_by: None,
            deadline: LogTime(now.0 + submission.timeout_ms),
            ended: None,
            ended_unix_ms: None,
            left_out: left_out.collect(),
        };
        self.forget_old(now);
        longshore_core::mutant!("lose-an-operation-in-a-crowd" => if self.active().count() == 32 { return Ok(id) });
        let previous = self.records.insert(id, record);
        assert!(previous.is_none(), "operation id {id} was assigned twice");
        if let Some(key) = submission.key {
            self.by_key.insert(key, id);
        }
        self.begin_upkeep(id);
        Ok(id)
    }

    /// The operations and runs of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let is_here = |id: &OperationId| range.contains(id.partition);
        let records = self.records.iter().filter(|(id, _)| is_here(id));
        let kept = self.kept.iter().filter(|(run, _)| is_here(run));
        Self {
            records: records.map(|(id, operation)| (*id, operation.clone())).collect(),
            by_key: self.by_key.iter().filter(|(_, id)| is_here(id)).map(|(key, id)| (*key, *id)).collect(),
            kept: kept.map(|(run, kept)| (*run, kept.clone())).collect(),
            just_ended: Vec::new(),
            has_old_limits: false,
        }
    }

    /// The result of an earlier submission with the same idempotency key.
    pub fn repeated(&self, submission: &Submission) -> Option<Result<OperationId, SubmitError>> {
        let known = *self.by_key.get(&submission.key?)?;
        let same = self.records.get(&known).is_some_and(|o| o.asked == submission.asked);
        Some(if same { Ok(known) } else { Err(SubmitError::KeyReused(known)) })
    }

    /// The operations that have ended since the last call.
    pub fn take_just_ended(&mut self) -> Vec<OperationId> {
        std::mem::take(&mut self.just_ended)
    }

    pub(super) fn sub_mut(&mut self, key: SubOperationId) -> Option<&mut SubOperation> {
        self.records.get_mut(&key.operation)?.subs.get_mut(key.index as usize)
    }

    /// Handles a node's request for the lease of one of its parts.
    pub fn claim(
        &mut self,
        key: SubOperationId,
        node: NodeId,
        incarnation: u64,
        now: LogTime,
        unix_ms: u64,
    ) -> ClaimReply {
        let Some(operation) = self.records.get_mut(&key.operation) else { return ClaimReply::Gone };
        let Operation { kind, subs, submitted_by, .. } = operation;
        let Some(sub) = subs.get_mut(key.index as usize).filter(|s| s.node == node) else {
            return ClaimReply::Gone;
        };
        longshore_core::mutant!("cancel-is-forgotten" => if sub.state == SubState::Cancelled {
            sub.state = SubState::Assigned { not_before: now };
        });
        if incarnation < sub.incarnation {
            return ClaimReply::Gone;
        }
        let wait_ms = match &sub.state {
            SubState::Assigned { not_before } => not_before.0.saturating_sub(now.0),
            SubState::Running(lease) if incarnation > lease.incarnation => 0,
            SubState::Running(lease) => (lease.expires.0 + GRACE_MS).saturating_sub(now.0),
            SubState::Succeeded { .. } | SubState::Failed { .. } | SubState::Cancelled => {
                return ClaimReply::Gone;
            }
        };
        if wait_ms > 0 {
            return ClaimReply::NotYet { wait_ms };
        }
        let work = kind.work(key.operation, sub.work).expect("every part refers to existing work");
        sub.attempts += 1;
        sub.incarnation = incarnation;
        let lease = Lease { token: sub.attempts, incarnation, expires: LogTime(now.0 + LEASE_MS) };
        sub.state = SubState::Running(lease);
        sub.progress = Progress::default();
        sub.started_unix_ms.get_or_insert(unix_ms);
        let (token, work) = (lease.token, Box::new(work));
        let is_pinned = submitted_by.pinned().contains(&kind.image_of(sub.work));
        match &submitted_by.trace {
            Some(trace) => ClaimReply::GrantedTraced { token, work, is_pinned, trace: **trace },
            None if is_pinned => ClaimReply::GrantedPinned { token, work },
            None => ClaimReply::Granted { token, work },
        }
    }

    /// Records the progress of running attempts and renews their leases. Returns the parts whose
    /// lease the node no longer holds: their work must stop.
    pub fn report(
        &mut self,
        reports: &[(SubOperationId, u32, Progress)],
        now: LogTime,
    ) -> Vec<SubOperationId> {
        let mut lost = Vec::new();
        for (key, token, progress) in reports {
            match self.sub_mut(*key) {
                Some(SubOperation { state: SubState::Running(lease), progress: kept, .. })
                    if lease.token == *token =>
                {
                    lease.expires = LogTime(now.0 + LEASE_MS);
                    *kept = *progress;
                }
                _ => lost.push(*key),
            }
        }
        lost
    }

    /// Records the end of an attempt. After a transient failure, the part is retried while attempts
    /// are left. A part that waits for something is retried until the operation's deadline.
    pub fn finish(
        &mut self,
        key: SubOperationId,
        token: u32,
        outcome: Result<String, Failure>,
        now: LogTime,
        unix_ms: u64,
    ) -> Finished {
        let has_few_parts =
            self.records.get(&key.operation).is_some_and(|o| o.subs.len() <= LONG_TEXT_PARTS_MAX);
        let error_max = if has_few_parts { LONG_TEXT_BYTES_MAX } else { TEXT_BYTES_MAX };
        let Some(sub) = self.sub_mut(key) else { return Finished::LeaseLost };
        if !matches!(&sub.state, SubState::Running(lease) if lease.token == token) {
            return Finished::LeaseLost;
        }
        match outcome {
            Ok(result) => {
                sub.state = SubState::Succeeded { result: clip(result) };
                sub.last_error = None;
                sub.progress.layers_done = sub.progress.layers_total;
                sub.progress.current_bytes = sub.progress.total_bytes;
            }
            Err(Failure { error, kind })
                if kind == FailureKind::Waiting
                    || kind == FailureKind::Transient
                        && sub.attempts.saturating_sub(sub.waited) < ATTEMPTS_MAX =>
            {
                sub.waited += u32::from(kind == FailureKind::Waiting);
                let again_ms = backoff_ms(sub.attempts);
                sub.last_error = Some(clip_to(error, error_max));
                sub.state = SubState::Assigned { not_before: LogTime(now.0 + again_ms) };
                return Finished::Again { after_ms: again_ms };
            }
            Err(Failure { error, .. }) => {
                sub.state = SubState::Failed { error: clip_to(error, error_max) };
                sub.last_error = None;
            }
        }
        sub.ended_unix_ms = Some(unix_ms);
        self.end_if_done(key.operation, now, unix_ms);
        Finished::Ended
    }

    /// Cancels all unfinished parts. Nodes that work on them learn that their lease is lost.
    pub fn cancel(
        &mut self,
        id: OperationId,
        by: Requester,
        now: LogTime,
        unix_ms: u64,
    ) -> Result<(), CancelError> {
        let operation = self.records.get_mut(&id).ok_or(CancelError::Unknown)?;
        if operation.ended.is_some() {
            let was_cancelled = operation.cancelled_by.is_some();
            return was_cancelled.then_some(()).ok_or(CancelError::Ended);
        }
        operation.cancelled_by = Some(by.on_record());
        for sub in operation.subs.iter_mut().filter(|s| !s.state.is_terminal()) {
            sub.state = SubState::Cancelled;
            sub.ended_unix_ms = Some(unix_ms);
        }
        self.end_if_done(id, now, unix_ms);
        // A run without any finished copy is not kept. If some copies exist, the others are tried
        // again: to end the run, a user must remove it.
        let exists = |copy: &KeptCopy| {
            matches!(copy.state, CopyState::Up { .. } | CopyState::Completed) || copy.part.operation != id
        };
        if self.kept.get(&id).is_some_and(|kept| !kept.copies.iter().any(exists)) {
            self.kept.remove(&id);
        }
        Ok(())
    }

    pub(super) fn end_if_done(&mut self, id: OperationId, now: LogTime, unix_ms: u64) {
        self.update_copies(id, now);
        let Some(operation) = self.records.get_mut(&id) else { return };
        if operation.ended.is_none() && operation.subs.iter().all(|s| s.state.is_terminal()) {
            operation.ended = Some(now);
            operation.ended_unix_ms = Some(unix_ms);
            self.just_ended.push(id);
        }
    }

    /// Ends expired leases, fails overdue operations and removes old records. The leader proposes
    /// it when [`Self::next_deadline`] has passed, or when a node with unfinished parts has left
    /// the fleet. `gone` has those nodes. They never come back, because node ids are not reused.
    pub fn sweep(&mut self, now: LogTime, unix_ms: u64, gone: &[NodeId]) {
        let active: Vec<OperationId> = self.active().map(|o| o.id).collect();
        for id in active {
            let operation = self.records.get_mut(&id).expect("active operations are on record");
            let (late, may_move) = (now >= operation.deadline, operation.kind.may_move());
            for sub in operation.subs.iter_mut().filter(|s| !s.state.is_terminal()) {
                let failure = match &sub.state {
                    // If the fleet chose the node, it chooses another one for the part.
                    _ if gone.contains(&sub.node) && !(may_move && sub.why.is_some()) => {
                        Some("its node has left the fleet".to_owned())
                    }
                    _ if late => Some(match &sub.last_error {
                        Some(error) => format!("timed out; the last attempt said: {error}"),
                        None => "timed out".to_owned(),
                    }),
                    SubState::Running(lease) if lease.is_over(now) => {
                        sub.last_error = Some("its node did not renew the lease".to_owned());
                        sub.state = SubState::Assigned { not_before: now };
                        None
                    }
                    _ => None,
                };
                if let Some(error) = failure {
                    sub.state = SubState::Failed { error: clip(error) };
                    sub.last_error = None;
                    sub.ended_unix_ms = Some(unix_ms);
                }
            }
            self.end_if_done(id, now, unix_ms);
        }
        self.forget_old(now);
    }

    /// Removes ended operations when their time is over, and the oldest ones if there are too many.
    fn forget_old(&mut self, now: LogTime) {
        let ended = |o: &Operation| Some((kept_until(o)?, o.id, o.size(), o.is_probe()));
        let mut ended: Vec<_> = self.records.values().filter_map(ended).collect();
        ended.sort_unstable();
        let mut seen = [(0, 0); 2];
        for (until, id, size, is_probe) in ended.into_iter().rev() {
            let (count, subs) = &mut seen[usize::from(is_probe)];
            (*count, *subs) = (*count + 1, *subs + size);
            if *count > ENDED_MAX || *subs > ENDED_SUBS_MAX || now >= until {
                self.records.remove(&id);
            }
        }
        let Self { records, by_key, .. } = self;
        by_key.retain(|_, id| records.contains_key(id));
    }

    /// When [`Self::sweep`] next ends a lease or an operation, in log time.
    pub fn next_deadline(&self) -> Option<LogTime> {
        let leases = self.open_subs().filter_map(|(_, sub)| match &sub.state {
            SubState::Running(lease) => Some(LogTime(lease.expires.0 + GRACE_MS)),
            _ => None,
        });
        leases.chain(self.active().map(|o| o.deadline)).min()
    }

    /// When [`Self::sweep`] next removes an ended operation, in log time.
    pub fn next_forgotten(&self) -> Option<LogTime> {
        self.records.values().filter_map(kept_until).min()
    }

    /// The idempotency key of each operation that has one.
    pub(super) fn keys_by_id(&self) -> BTreeMap<OperationId, [u8; 32]> {
        self.by_key.iter().map(|(key, id)| (*id, *key)).collect()
    }

    /// Adds an operation from a snapshot. Fails if it breaks an invariant.
    pub(super) fn load(&mut self, operation: Operation, key: Option<[u8; 32]>) -> Result<(), String> {
        let id = operation.id;
        if operation.subs.is_empty()
            || !operation.session.is_valid()
            || operation.session.partition() != id.partition
        {
            return Err(format!("{id} has no parts, or is in the wrong partition for its session"));
        }
        if operation.subs.iter().any(|sub| sub.work as usize >= operation.kind.works()) {
            return Err(format!("{id} has a part that refers to missing work"));
        }
        if operation.ended.is_some() != operation.subs.iter().all(|sub| sub.state.is_terminal()) {
            return Err(format!("{id} and its parts disagree on whether it has ended"));
        }
        if key.is_some_and(|key| self.by_key.insert(key, id).is_some()) {
            return Err(format!("{id} has the same idempotency key as another operation"));
        }
        match self.records.insert(id, operation) {
            None => Ok(()),
            Some(_) => Err(format!("{id} occurs twice")),
        }
    }

    pub fn get(&self, id: OperationId) -> Option<&Operation> {
        self.records.get(&id)
    }

    /// Oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Operation> + ExactSizeIterator {
        self.records.values()
    }

    /// Unfinished operations.
    pub fn active(&self) -> impl Iterator<Item = &Operation> {
        self.records.values().filter(|o| o.ended.is_none())
    }

    /// Unfinished parts, those of the oldest operation first.
    pub fn open_subs(&self) -> impl Iterator<Item = (SubOperationId, &SubOperation)> {
        self.active().flat_map(|o| {
            let open = o.subs.iter().enumerate().filter(|(_, sub)| !sub.state.is_terminal());
            open.map(|(i, sub)| (SubOperationId { operation: o.id, index: i as u32 }, sub))
        })
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
