//! The state, `apply` and reads.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_core::ring::ChangeId;
use longshore_core::{FormatLevel, NodeId};

use super::audited::group_with;
use super::command::{Command, Envelope, PartitionCommand, Reply};
use super::limits::LimitState;
use super::{PartitionId, PartitionRange, events};
use crate::audit::{AuditChain, AuditCommand, EventDetails};
use crate::blocks::{BlockReader, BlockWriter};
use crate::keys::{KeyStats, Keys};
use crate::operations::table::Finished;
use crate::operations::{CopyId, OperationCommand, OperationId, OperationReply, Operations, Origin, Verdict};
use crate::projects::Projects;
use crate::sessions::Sessions;
use crate::whole::WholeKeys;

/// Version of the encoded state in release 0.1.0. Each format level increases it.
const STATE_VERSION: u16 = 7;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
    pub(super) range: PartitionRange,
    /// The highest epoch that the control group is known to have recorded for this group.
    pub(super) epoch: u64,
    /// The last membership change that was abandoned.
    pub(super) forbidden: ChangeId,
    /// Log time of the last command.
    pub(super) time: LogTime,
    pub(super) operations: Operations,
    pub(super) keys: Keys,
    /// The group was restarted after this log index, and may have lost entries before it. 0: never.
    pub(super) restarted_after: u64,
    /// The runs from before that restart whose records have survived it. Since release 0.16.0.
    pub(super) survivors: BTreeSet<OperationId>,
    /// Encoded since release 0.5.0. Older releases leave it empty.
    pub(super) audit: AuditChain,
    /// Until when long operations have their events.
    pub(super) long_checked: LogTime,
    /// The newest revision of the policy that the group knows.
    pub(super) policy_revision: u64,
    pub(super) limits: LimitState,
    /// Encoded since release 0.10.0.
    pub(super) sessions: Sessions,
    /// Encoded since release 0.14.0.
    pub(super) projects: Projects,
    /// Encoded since release 0.22.0.
    pub(super) wholes: WholeKeys,
    pub(super) last_work: LastWork,
}

/// See [`PartitionState::work_version`].
pub type WorkVersion = (LogTime, u64);

/// No part of the state, so all are equal.
#[derive(Debug, Clone, Eq)]
pub(super) struct LastWork(WorkVersion);

impl PartialEq for LastWork {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

fn changes_only_keys(command: &Command) -> bool {
    use PartitionCommand::{Key, Keys, Merge, StampedKeys, Whole};
    match command {
        Command::Request(it) => {
            matches!(it.command, Key(_) | Keys(_) | StampedKeys(_) | Merge { .. } | Whole(_))
        }
        other => matches!(other, Command::Sweep { .. }),
    }
}

/// A summary of a group's state.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartitionStatus {
    pub range: PartitionRange,
    pub epoch: u64,
    pub time: LogTime,
    /// When the next key expires. Until then a [`Command::Sweep`] has nothing to do.
    pub next_expiry: Option<LogTime>,
    pub keys: KeyStats,
}

/// First record of a snapshot.
#[derive(Debug, Encode, Decode)]
struct SnapshotHeader {
    range: PartitionRange,
    epoch: u64,
    forbidden: ChangeId,
    time: LogTime,
}

impl PartitionState {
    /// The initial state, identical on all replicas of the group.
    pub fn new(range: PartitionRange) -> Self {
        Self {
            range,
            epoch: 0,
            forbidden: ChangeId(0),
            time: LogTime(0),
            operations: Operations::default(),
            keys: Keys::new(range),
            restarted_after: 0,
            survivors: BTreeSet::new(),
            audit: AuditChain::new(group_with(range)),
            long_checked: LogTime(0),
            policy_revision: 0,
            limits: LimitState::default(),
            sessions: Sessions::default(),
            projects: Projects::default(),
            wholes: WholeKeys::default(),
            last_work: LastWork((LogTime(0), 0)),
        }
    }

    /// Changes with projects, runs and sessions, but not with keys. Replicas may differ in it.
    pub fn work_version(&self) -> WorkVersion {
        self.last_work.0
    }

    pub fn range(&self) -> PartitionRange {
        self.range
    }

    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The last membership change that must not continue. The same holds for all earlier ones.
    pub fn forbidden(&self) -> ChangeId {
        self.forbidden
    }

    /// Checks the epoch and partition of a request or read. The error is the reply to send. An
    /// epoch above the group's is accepted: the control group has recorded a change that this group
    /// does not know yet, and a group's partitions do not depend on it. The group does not adopt
    /// that epoch, because a single faulty node could then lock out all others.
    pub fn admit(&self, epoch: u64, partition: PartitionId) -> Result<(), Reply> {
        if !self.range.contains(partition) {
            return Err(Reply::WrongPartition { carried: self.range });
        }
        if epoch < self.epoch {
            return Err(Reply::WrongEpoch { current: self.epoch });
        }
        Ok(())
    }

    /// What `node` must do with a container that has these labels. If a restart of the group may
    /// have lost the record of its run, nobody knows whether the run was removed, so the container
    /// stays.
    pub fn verdict(&self, origin: &Origin, node: NodeId) -> Verdict {
        let is_old = origin.sub.operation.index <= self.restarted_after;
        let is_known = |run: OperationId| self.operations.keeps(run) || self.survivors.contains(&run);
        match origin.kept {
            Some(copy) if is_old && !is_known(copy.run) => Verdict::Leave,
            _ => match self.operations.verdict(origin, node) {
                Verdict::Keep if self.is_held(origin.kept) => Verdict::Wait,
                verdict => verdict,
            },
        }
    }

    fn note_survivors(&mut self) {
        let runs: Vec<OperationId> = self.operations.kept().map(|kept| kept.run).collect();
        runs.into_iter().for_each(|run| self.note_survivor(run));
    }

    pub(super) fn note_survivor(&mut self, run: OperationId) {
        longshore_core::mutant!("keep-containers-from-before-a-recovery" => return);
        if run.index <= self.restarted_after && self.operations.keeps(run) {
            self.survivors.insert(run);
        }
    }

    /// Whether a job of its session keeps a copy stopped.
    fn is_held(&self, copy: Option<CopyId>) -> bool {
        copy.and_then(|copy| self.operations.kept_run(copy.run)).is_some_and(|run| self.sessions.holds(run))
    }

    /// As of the last command.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// As of the last command.
    pub fn operations(&self) -> &Operations {
        &self.operations
    }

    /// When the next key expires. Until then a [`Command::Sweep`] has nothing to do.
    pub fn next_expiry(&self) -> Option<LogTime> {
        self.keys.next_expiry()
    }

    pub fn audit(&self) -> &AuditChain {
        &self.audit
    }

    /// The newest revision of the policy that the group knows. It refuses what an older one
    /// allowed.
    pub fn policy_revision(&self) -> u64 {
        self.policy_revision
    }

    #[cfg(test)]
    pub(super) fn limits(&self) -> &LimitState {
        &self.limits
    }

    /// When [`AuditCommand::Sweep`] next has something to do. `keep_ms`: how long events are kept.
    pub fn next_audit_sweep(&self, keep_ms: u64) -> Option<LogTime> {
        let long = self.operations.active().map(events::long_from).filter(|from| *from > self.long_checked);
        long.chain(self.audit.next_sweep(keep_ms)).min()
    }

    /// O(partitions).
    pub fn status(&self) -> PartitionStatus {
        PartitionStatus {
            range: self.range,
            epoch: self.epoch,
            time: self.time,
            next_expiry: self.next_expiry(),
            keys: self.keys.stats(),
        }
    }

    fn request(&mut self, at: ApplyContext, request: Envelope) -> Reply {
        if let Err(refusal) = self.admit(request.epoch, request.partition) {
            return refusal;
        }
        match request.command {
            PartitionCommand::Key(command) => {
                Reply::Key(self.keys.apply(at.time, request.partition, command))
            }
            PartitionCommand::Operation(command) => {
                let id = OperationId { index: at.index, position: at.position, partition: request.partition };
                let unix_ms = command.unix_ms();
                let reply = self.apply_operation_command(at.time, id, command);
                self.record_ended(at.time, unix_ms);
                Reply::Operation(reply)
            }
            PartitionCommand::Audit(command) => {
                if let AuditCommand::Sweep { unix_ms, .. } = command {
                    self.record_long(at.time, unix_ms);
                }
                Reply::Audit(self.audit.apply(at.time, command))
            }
            PartitionCommand::OpenSession(opening) => {
                Reply::SessionOpened(self.open_session(at.time, *opening))
            }
            PartitionCommand::EngineRequest(request) => {
                Reply::EngineRequest(self.engine_request(at.time, &request))
            }
            PartitionCommand::Keys(batch) => self.change_keys(at, batch, false),
            PartitionCommand::StampedKeys(batch) => self.change_keys(at, batch, true),
            PartitionCommand::Merge { writes, share } => self.merge(at, writes, share),
            PartitionCommand::Session(command) => {
                Reply::Session(self.change_session(at, request.partition, *command))
            }
            PartitionCommand::Rebuild(entry) => Reply::Session(self.rebuild(at, request.partition, *entry)),
            PartitionCommand::Whole(command) => Reply::Whole(self.wholes.apply(request.partition, *command)),
            PartitionCommand::Revive(entry) => {
                self.revive(request.partition, *entry);
                Reply::Revived
            }
            PartitionCommand::Project(command) => {
                Reply::Project(self.change_project(at, request.partition, *command))
            }
        }
    }

    /// `id` is the id of an operation that this command creates.
    fn apply_operation_command(
        &mut self,
        now: LogTime,
        id: OperationId,
        command: OperationCommand,
    ) -> OperationReply {
        match command {
            OperationCommand::Submit(submission) => {
                OperationReply::Submitted(self.submit(id, now, *submission))
            }
            OperationCommand::Claim { sub, node, incarnation, unix_ms } => {
                OperationReply::Claimed(self.operations.claim(sub, node, incarnation, now, unix_ms))
            }
            OperationCommand::Report { reports } => {
                OperationReply::Reported { lost: self.operations.report(&reports, now) }
            }
            OperationCommand::Cancel { operation, by, unix_ms } => {
                OperationReply::Cancelled(self.operations.cancel(operation, by, now, unix_ms))
            }
            OperationCommand::Relocate { moves } => {
                OperationReply::Relocated(self.operations.relocate(&moves, now))
            }
            OperationCommand::Repair { replaced, .. } if self.is_held(Some(replaced.copy)) => {
                OperationReply::Repaired(None)
            }
            OperationCommand::CopyNews { origin, .. } if self.is_held(origin.kept) => {
                OperationReply::Noted(false)
            }
            OperationCommand::Repair { submission, replaced } => {
                let (unix_ms, event) = (submission.unix_ms, events::accepted(&submission));
                let repaired = self.operations.repair(id, now, *submission, replaced);
                if repaired == Some(Ok(id)) {
                    self.record(
                        now,
                        unix_ms,
                        event.map(|event| EventDetails { operation: Some(id), ..event }),
                    );
                }
                OperationReply::Repaired(repaired)
            }
            OperationCommand::CopyNews { origin, node, news } => {
                OperationReply::Noted(self.operations.copy_news(&origin, node, news, now))
            }
            OperationCommand::Upkeep { run, change, unix_ms } => {
                OperationReply::Upkept(self.operations.change_upkeep(run, change, now, unix_ms))
            }
            OperationCommand::ChangeRun { run, change, by, unix_ms } => {
                OperationReply::Upkept(self.change_run(now, run, change, by, unix_ms))
            }
            OperationCommand::GiveUp { parts, unix_ms } => {
                OperationReply::Relocated(self.operations.give_up(&parts, now, unix_ms))
            }
            OperationCommand::Scale { run, change, unix_ms } => {
                let of_service = self.projects.scale(&self.operations, run, &change, now, unix_ms);
                OperationReply::Scaled(
                    of_service.unwrap_or_else(|| self.operations.scale(run, &change, id, (now, unix_ms))),
                )
            }
            OperationCommand::Pin { sub, token, digest } => {
                OperationReply::Pinned(self.operations.pin(sub, token, &digest))
            }
            OperationCommand::Finish { sub, token, progress, outcome, unix_ms } => {
                self.operations.report(&[(sub, token, progress)], now);
                let finished = self.operations.finish(sub, token, outcome, now, unix_ms);
                OperationReply::Finished {
                    counted: finished != Finished::LeaseLost,
                    again_ms: match finished {
                        Finished::Again { after_ms } => Some(after_ms),
                        Finished::Ended | Finished::LeaseLost => None,
                    },
                }
            }
        }
    }
}

impl StateMachine for PartitionState {
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Reply {
        assert!(at.time >= self.time, "log time went back from {:?} to {:?}", self.time, at.time);
        self.time = at.time;
        self.operations.has_old_limits = at.level < FormatLevel::V0_23;
        if !changes_only_keys(&command) {
            self.last_work.0 = (at.time, at.index);
        }
        match command {
            Command::Request(envelope) => self.request(at, envelope),
            Command::Sweep { keys_max } => {
                let removed = self.keys.sweep(at.time, keys_max);
                Reply::Swept { removed, next: self.keys.next_expiry() }
            }
            Command::SweepOperations { gone, unix_ms } => {
                self.operations.sweep(at.time, unix_ms, &gone);
                self.limits.forget_old(at.time);
                self.record_ended(at.time, unix_ms);
                Reply::OperationsSwept
            }
            Command::SetEpoch { epoch } => {
                self.epoch = self.epoch.max(epoch);
                Reply::Epoch { current: self.epoch }
            }
            Command::Forbid { change } => {
                self.forbidden = self.forbidden.max(change);
                Reply::Forbidden
            }
            Command::SetPolicyRevision { revision } => {
                self.policy_revision = self.policy_revision.max(revision);
                Reply::PolicyRevision { current: self.policy_revision }
            }
            Command::ForgetHistories { index } => {
                self.keys.forget_histories(index);
                Reply::HistoriesForgotten
            }
        }
    }

    fn level_of(command: &Command) -> FormatLevel {
        let envelope = match command {
            Command::Request(envelope) => envelope,
            Command::SetPolicyRevision { .. } => return FormatLevel::V0_5,
            Command::ForgetHistories { .. } => return FormatLevel::V0_9,
            _ => return FormatLevel::V0_1,
        };
        match &envelope.command {
            PartitionCommand::Key(command) => command.level(),
            PartitionCommand::Keys(batch) => batch.level(),
            PartitionCommand::StampedKeys(batch) => batch.level().max(FormatLevel::V0_9),
            PartitionCommand::Merge { .. } => FormatLevel::V0_9,
            PartitionCommand::Session(command) => command.change.level(),
            PartitionCommand::Project(command) => command.change.level(),
            PartitionCommand::Revive(_) => FormatLevel::V0_16,
            PartitionCommand::Rebuild(_) => FormatLevel::V0_21,
            PartitionCommand::Whole(_) => FormatLevel::V0_22,
            PartitionCommand::Operation(command) => command.level(),
            PartitionCommand::Audit(_)
            | PartitionCommand::OpenSession(_)
            | PartitionCommand::EngineRequest(_) => FormatLevel::V0_5,
        }
    }

    fn restarted(&mut self, index: u64) {
        self.restarted_after = index;
        self.last_work.0 = (self.time, u64::MAX);
        self.note_survivors();
        self.audit.restarted();
    }

    fn copy_for_snapshot(&self) -> Option<Self> {
        Some(Self {
            keys: self.keys.copy_for_snapshot(),
            operations: self.operations.clone(),
            survivors: self.survivors.clone(),
            audit: self.audit.clone(),
            limits: self.limits.clone(),
            sessions: self.sessions.clone(),
            projects: self.projects.clone(),
            wholes: self.wholes.clone(),
            last_work: self.last_work.clone(),
            ..*self
        })
    }

    fn snapshot(&self, level: FormatLevel) -> Vec<u8> {
        let mut blocks = BlockWriter::new(&level.version_after(STATE_VERSION).to_le_bytes());
        blocks.record(&SnapshotHeader {
            range: self.range,
            epoch: self.epoch,
            forbidden: self.forbidden,
            time: self.time,
        });
        self.operations.write(&mut blocks);
        self.keys.write(&mut blocks);
        if level >= FormatLevel::V0_2 {
            blocks.record(&self.restarted_after);
        }
        if level >= FormatLevel::V0_5 {
            blocks.record(&self.long_checked);
            self.audit.write(&mut blocks);
            blocks.record(&self.policy_revision);
            self.limits.write(&mut blocks);
        }
        if level >= FormatLevel::V0_9 {
            self.keys.write_histories(&mut blocks);
        }
        if level >= FormatLevel::V0_10 {
            self.sessions.write(&mut blocks);
        }
        if level >= FormatLevel::V0_14 {
            self.projects.write(&mut blocks);
        }
        if level >= FormatLevel::V0_16 {
            blocks.record(&(self.survivors.len() as u64));
            self.survivors.iter().for_each(|run| blocks.record(run));
        }
        if level >= FormatLevel::V0_18 {
            self.projects.write_releases(&mut blocks);
        }
        if level >= FormatLevel::V0_22 {
            self.wholes.write(&mut blocks);
        }
        if level >= FormatLevel::V0_26 {
            self.projects.write_saved(&mut blocks);
        }
        blocks.finish()
    }

    fn restore(bytes: &[u8]) -> Result<Self, String> {
        let Some((version, rest)) = bytes.split_first_chunk::<2>() else {
            return Err("the state is truncated".into());
        };
        let level = FormatLevel::of_version(STATE_VERSION, u16::from_le_bytes(*version))?;
        let mut blocks = BlockReader::new(version, rest);
        let header = blocks.record::<SnapshotHeader>().map_err(|e| e.to_string())?;
        let Some(SnapshotHeader { range, epoch, forbidden, time }) = header.filter(|h| h.range.is_valid())
        else {
            return Err("the state has no valid header".into());
        };
        let operations = Operations::read(range, &mut blocks).map_err(|e| e.to_string())?;
        let keys = Keys::read(range, &mut blocks).map_err(|e| e.to_string())?;
        let restarted_after = match level >= FormatLevel::V0_2 {
            true => blocks.record::<u64>().map_err(|e| e.to_string())?.ok_or("the state is truncated")?,
            false => 0,
        };
        let mut state =
            Self { epoch, forbidden, time, operations, keys, restarted_after, ..Self::new(range) };
        state.last_work.0 = (time, 0);
        if level >= FormatLevel::V0_5 {
            let checked = blocks.record::<LogTime>().map_err(|e| e.to_string())?;
            state.long_checked = checked.ok_or("the state is truncated")?;
            state.audit = AuditChain::read(&mut blocks).map_err(|e| e.to_string())?;
            let revision = blocks.record::<u64>().map_err(|e| e.to_string())?;
            state.policy_revision = revision.ok_or("the state is truncated")?;
            state.limits = LimitState::read(&mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_9 {
            state.keys.read_histories(&mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_10 {
            state.sessions = Sessions::read(range, &mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_14 {
            state.projects = Projects::read(range, &mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_16 {
            let count = blocks.record::<u64>().map_err(|e| e.to_string())?;
            for _ in 0..count.ok_or("the state is truncated")? {
                let run = blocks.record().map_err(|e| e.to_string())?;
                state.survivors.insert(run.ok_or("the state is truncated")?);
            }
        } else if restarted_after > 0 {
            state.note_survivors();
        }
        if level >= FormatLevel::V0_18 {
            state.projects.read_releases(&mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_22 {
            state.wholes = WholeKeys::read(range, &mut blocks).map_err(|e| e.to_string())?;
        }
        if level >= FormatLevel::V0_26 {
            state.projects.read_saved(&mut blocks).map_err(|e| e.to_string())?;
        }
        match blocks.record::<u8>() {
            Ok(None) => Ok(state),
            Ok(Some(_)) => Err("unexpected records follow the end of the state".into()),
            Err(error) => Err(error.to_string()),
        }
    }
}
