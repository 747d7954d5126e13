//! Kept runs: how many copies there should be, where each one is, and which containers may still
//! run.
//!
//! A part of an operation creates each copy: either a part of the run's own operation, or the part
//! of a later operation that replaces the copy. So every replacement is an ordinary operation with
//! its own record. The run's record names the current part of each copy. Any other container of the
//! run is a leftover on a host that was believed dead.
//!
//! An unfinished part moves like other work, under its lease. A finished part has no lease. So if a
//! host is unreachable, its old container may keep running beside the replacement, until the host
//! asks for a verdict.
//!
//! Invariants: a copy's part belongs to its run, or to an operation that replaces this copy; a
//! stopped run has no open part.

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::id::{OperationId, SubOperationId};
use super::kept::{
    CopyState, HEALTH_FAILURES_FORGOTTEN_MS, HealthFailures, KEPT_COPIES_MAX, KEPT_MAX, Kept, KeptCopy,
    PreviousContainer,
};
use super::kind::{OperationKind, RunSpec, Upkeep};
use super::origin::{CopyId, Origin};
use super::record::*;
use super::table::{Operations, Submission, SubmitError, clip, clip_why};

/// A user's change of a kept run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum UpkeepChange {
    Stop,
    Start,
    /// Ends the upkeep and removes the containers.
    Release,
}

/// A node's report about a copy's container.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CopyNews {
    /// The container is gone, or cannot be started again.
    Lost { why: String },
    /// The container has exited with code 0.
    Completed,
    /// The container runs, but its health check fails.
    Unhealthy,
    /// The health check succeeds, for the first time since the last start.
    Healthy,
    /// The container has failed, and must not be restarted. Since release 0.14.0.
    Exited { code: i64 },
    /// A container outside a project listens on this published TCP port. Since release 0.26.0.
    Listens { port: u16 },
}

/// What a node must do with a container, decided from its labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Verdict {
    /// Its attempt is still running according to the log. That attempt decides.
    Wait,
    /// Do nothing: the user manages the container, it has completed, or it awaits its replacement.
    Leave,
    /// It is the current container of a copy and should run.
    Keep,
    /// It is the current container of a copy, but its run is stopped.
    Stop,
    /// It has been replaced, or nobody needs it any more.
    Remove,
}

/// The reassignment of a part to another node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Move {
    pub sub: SubOperationId,
    pub from: NodeId,
    pub to: NodeId,
    pub why: String,
}

/// The copy that an operation replaces, and the copy's part at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Replaced {
    pub copy: CopyId,
    pub part: SubOperationId,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum UpkeepError {
    #[error("there is no kept run {0}")]
    Unknown(OperationId),
    /// The policy has changed since the receiving node looked. It must decide again.
    #[error("the policy has changed to revision {current}")]
    PolicyChanged { current: u64 },
    /// A limit, or the audit log has no room.
    #[error("{0}")]
    Refused(Box<SubmitError>),
}

/// Why the copies of a run are down that a user has just started.
const STARTED: &str = "it is started again";

impl KeptCopy {
    pub(crate) fn was_started(&self) -> bool {
        matches!(&self.state, CopyState::Down { why, .. } if why == STARTED)
    }
}

impl Operations {
    /// Fails if the group cannot keep another run of this size.
    pub(super) fn check_room_for(&self, run: &RunSpec) -> Result<(), SubmitError> {
        let copies: usize = self.kept.values().map(|kept| kept.copies.len()).sum();
        let full = self.kept.len() >= self.limit(KEPT_MAX) || copies + run.copies as usize > KEPT_COPIES_MAX;
        if run.upkeep == Upkeep::Keep && full { Err(self.full()) } else { Ok(()) }
    }

    /// Adds the record of a kept run for a new operation, if it asks for one.
    pub(super) fn begin_upkeep(&mut self, id: OperationId) {
        let operation = &self.records[&id];
        let OperationKind::Run(spec) = &operation.kind else { return };
        if spec.upkeep != Upkeep::Keep {
            return;
        }
        let mut copies: Vec<Option<KeptCopy>> = vec![None; spec.copies as usize];
        for (index, sub) in operation.subs.iter().enumerate() {
            let part = SubOperationId { operation: id, index: index as u32 };
            copies[sub.work as usize] = Some(KeptCopy {
                part,
                node: sub.node,
                state: CopyState::Starting,
                failures: 0,
                previous: None,
                health_failures: None,
            });
        }
        let kept = Kept {
            run: id,
            session: operation.session.clone(),
            spec: (**spec).clone(),
            places: operation.places.clone(),
            timeout_ms: operation.timeout_ms,
            stopped: false,
            copies: copies
                .into_iter()
                .map(|copy| copy.expect("a kept run has a part for each copy"))
                .collect(),
            scaling: None,
        };
        self.kept.insert(id, kept);
    }

    /// Updates the copies of a kept run from the states of an operation's parts.
    pub(super) fn update_copies(&mut self, id: OperationId, now: LogTime) {
        let Self { records, kept, .. } = self;
        let Some(operation) = records.get(&id) else { return };
        let OperationKind::Run(spec) = &operation.kind else { return };
        if spec.upkeep == Upkeep::None {
            return;
        }
        for (index, sub) in operation.subs.iter().enumerate() {
            let Some(CopyId { run, copy }) = spec.copy_of(id, sub.work) else { continue };
            let part = SubOperationId { operation: id, index: index as u32 };
            let copy = kept.get_mut(&run).and_then(|kept| kept.copies.get_mut(copy as usize));
            let Some(copy) = copy.filter(|c| c.part == part && c.state == CopyState::Starting) else {
                continue;
            };
            copy.node = sub.node;
            match &sub.state {
                SubState::Assigned { .. } | SubState::Running(_) => {}
                SubState::Succeeded { result } => {
                    copy.previous.take_if(|previous| !previous.serves_alone);
                    copy.state = CopyState::Up { token: sub.attempts, container: result.clone(), since: now };
                }
                SubState::Failed { error } => copy.go_down(error.clone(), now),
                SubState::Cancelled => copy.go_down("it was cancelled".to_owned(), now),
            }
        }
    }

    /// Applies a node's report about the container of this attempt. Returns whether the record has
    /// changed. For an unhealthy copy, that means that the node may restart it now.
    pub fn copy_news(&mut self, origin: &Origin, node: NodeId, news: CopyNews, now: LogTime) -> bool {
        let Some(CopyId { run, copy }) = origin.kept else { return false };
        let Some(kept) = self.kept.get_mut(&run) else { return false };
        let others = kept.copies.iter().enumerate().filter(|(other, _)| *other != copy as usize);
        let is_one_off = kept.is_one_off();
        let another_is_recovering = others.into_iter().any(|(_, other)| other.is_recovering(now))
            || kept.copies.iter().any(|copy| copy.was_restarted_recently(now));
        let copy = kept.copies.get_mut(copy as usize);
        let is_current = |c: &&mut KeptCopy| {
            c.part == origin.sub
                && c.node == node
                && matches!(c.state, CopyState::Up { token, .. } if token == origin.token)
        };
        let Some(copy) = copy.filter(is_current) else { return false };
        match news {
            CopyNews::Lost { .. } if is_one_off => drop(self.kept.remove(&run)),
            CopyNews::Lost { why } => copy.go_down(clip(why), now),
            CopyNews::Completed => copy.state = CopyState::Completed,
            CopyNews::Exited { code } => copy.state = CopyState::Exited { code },
            CopyNews::Listens { port } => return kept.note_listener(port),
            CopyNews::Unhealthy => {
                longshore_core::mutant!("restart-all-at-once" => {
                    copy.health_failures =
                        Some(HealthFailures { last_restart: now, count: 1, recovering: true });
                    return true;
                });
                if another_is_recovering {
                    return false;
                }
                let recent = copy
                    .health_failures
                    .filter(|failures| now.0 < failures.last_restart.0 + HEALTH_FAILURES_FORGOTTEN_MS);
                let count = recent.map_or(1, |failures| failures.count.saturating_add(1));
                copy.health_failures = Some(HealthFailures { last_restart: now, count, recovering: true });
            }
            CopyNews::Healthy => match &mut copy.health_failures {
                Some(failures) if failures.recovering => failures.recovering = false,
                _ => return false,
            },
        }
        true
    }

    /// Stops, starts or releases a kept run.
    pub fn change_upkeep(
        &mut self,
        run: OperationId,
        change: UpkeepChange,
        now: LogTime,
        unix_ms: u64,
    ) -> Result<(), UpkeepError> {
        let kept = self.kept.get_mut(&run).ok_or(UpkeepError::Unknown(run))?;
        match change {
            UpkeepChange::Start if kept.is_one_off() => return Ok(()),
            UpkeepChange::Start => {
                // Start all copies again, including completed ones: a container that exited with
                // code 0 because it was stopped also counts as completed.
                let to_restart = kept.copies.iter_mut().filter(|copy| match copy.state {
                    CopyState::Completed | CopyState::Exited { .. } => true,
                    CopyState::Up { .. } => kept.stopped,
                    CopyState::Starting | CopyState::Down { .. } | CopyState::Released => false,
                });
                for copy in to_restart {
                    copy.previous = None;
                    copy.state = CopyState::Down { why: STARTED.to_owned(), not_before: now };
                }
                kept.stopped = false;
                return Ok(());
            }
            UpkeepChange::Stop => kept.stopped = true,
            UpkeepChange::Release => {}
        }
        let parts = kept.copies.iter().map(|copy| copy.part).collect();
        self.cancel_parts(parts, now, unix_ms);
        if change == UpkeepChange::Release {
            self.kept.remove(&run);
        }
        Ok(())
    }

    /// Cancels those that have not ended.
    pub(super) fn cancel_parts(&mut self, parts: Vec<SubOperationId>, now: LogTime, unix_ms: u64) {
        for part in parts {
            if let Some(sub) = self.sub_mut(part).filter(|sub| !sub.state.is_terminal()) {
                sub.state = SubState::Cancelled;
                sub.ended_unix_ms = Some(unix_ms);
                self.end_if_done(part.operation, now, unix_ms);
            }
        }
    }

    /// Adds an operation that replaces a copy. `None` if the copy has another part by now, or its
    /// part is unfinished.
    pub fn repair(
        &mut self,
        id: OperationId,
        now: LogTime,
        submission: Submission,
        replaced: Replaced,
    ) -> Option<Result<OperationId, SubmitError>> {
        let CopyId { run, copy } = replaced.copy;
        let is_replacement = matches!(&submission.kind, OperationKind::Run(spec)
            if spec.upkeep == Upkeep::Replaces(replaced.copy)
                && spec.copies == 1
                && submission.parts.len() == 1);
        let kept = self
            .kept
            .get(&run)
            .filter(|kept| !kept.stopped && is_replacement && kept.session == submission.session)?;
        let known = kept.copies.get(copy as usize).filter(|known| {
            known.part == replaced.part
                && matches!(known.state, CopyState::Up { .. } | CopyState::Down { .. })
        })?;
        let (failures, old) = (known.failures, known.part);
        let health_failures =
            known.health_failures.map(|_| HealthFailures { last_restart: now, count: 0, recovering: true });
        let previous = match known.state {
            CopyState::Up { token, .. } if !known.is_relocating() => {
                Some(PreviousContainer { part: known.part, token, node: known.node, serves_alone: false })
            }
            _ => known.previous,
        };
        // Forget the previous replacement if it failed. Otherwise a copy that keeps failing would
        // displace all other operations from the record.
        let failed = |operation: &Operation| operation.state() == OperationState::Failed;
        if old.operation != run && self.records.get(&old.operation).is_some_and(failed) {
            self.records.remove(&old.operation);
        }
        let submitted = self.submit(id, now, submission);
        if submitted == Ok(id) {
            let node = self.records[&id].subs[0].node;
            let copy = &mut self.kept.get_mut(&run).expect("checked above").copies[copy as usize];
            let part = SubOperationId { operation: id, index: 0 };
            *copy = KeptCopy { part, node, state: CopyState::Starting, failures, previous, health_failures };
        }
        Some(submitted)
    }

    /// Assigns open parts to other nodes, and returns how many. Skips parts that must not move. A
    /// part that must not run twice moves only after its lease and the grace period have ended.
    pub fn relocate(&mut self, moves: &[Move], now: LogTime) -> u32 {
        let mut moved = 0;
        for Move { sub: key, from, to, why } in moves {
            let Some(operation) = self.records.get_mut(&key.operation) else { continue };
            let (may_run_twice, may_move) = (operation.kind.may_run_twice(), operation.kind.may_move());
            let Some(sub) = operation.subs.get(key.index as usize) else { continue };
            let (is_free, work) = (sub.is_free(may_run_twice, now), sub.work);
            // The new node must not already do the same piece of work for another part.
            let is_duplicate = operation.subs.iter().any(|other| other.work == work && other.node == *to);
            let sub = &mut operation.subs[key.index as usize];
            if !may_move || !is_free || is_duplicate || sub.node != *from {
                continue;
            }
            sub.node = *to;
            sub.incarnation = 0;
            sub.why = Some(clip_why(why.clone()));
            sub.state = SubState::Assigned { not_before: now };
            sub.progress = Progress::default();
            moved += 1;
            self.update_copies(key.operation, now);
        }
        moved
    }

    /// Ends parts whose nodes are dead, if no attempt is under way. Returns how many.
    pub fn give_up(&mut self, parts: &[SubOperationId], now: LogTime, unix_ms: u64) -> u32 {
        let mut ended = 0;
        for key in parts {
            let Some(sub) = self.sub_mut(*key).filter(|sub| sub.is_free(false, now)) else { continue };
            sub.state = SubState::Failed { error: "its node does not respond".to_owned() };
            sub.last_error = None;
            sub.ended_unix_ms = Some(unix_ms);
            ended += 1;
            self.end_if_done(key.operation, now, unix_ms);
        }
        ended
    }

    /// Whether this run is kept.
    pub fn keeps(&self, run: OperationId) -> bool {
        self.kept.contains_key(&run)
    }

    /// What `node` must do with a container that has these labels.
    pub fn verdict(&self, origin: &Origin, node: NodeId) -> Verdict {
        let is_last_attempt = |sub: &SubOperation| sub.attempts == origin.token;
        let record = self.records.get(&origin.sub.operation);
        let sub = record.and_then(|operation| operation.subs.get(origin.sub.index as usize));
        let Some(CopyId { run, copy }) = origin.kept else {
            // Without a record, there is no reason to remove the container.
            return match sub {
                None => Verdict::Leave,
                // Only a later attempt makes the container a leftover. Another node id does not:
                // the node may have rejoined under a new id.
                Some(sub) if !is_last_attempt(sub) => Verdict::Remove,
                Some(sub) => match sub.state {
                    SubState::Running(_) => Verdict::Wait,
                    SubState::Succeeded { .. } => Verdict::Leave,
                    SubState::Assigned { .. } | SubState::Failed { .. } | SubState::Cancelled => {
                        Verdict::Remove
                    }
                },
            };
        };
        let kept = self.kept.get(&run);
        longshore_core::mutant!("keep-released-copies" => if kept.is_some_and(|it| copy >= it.count().into()) {
            return Verdict::Leave;
        });
        let Some((kept, copy)) = kept.and_then(|kept| Some((kept, kept.copies.get(copy as usize)?))) else {
            return Verdict::Remove;
        };
        if copy.part != origin.sub || copy.node != node {
            let awaits_replacement = copy.previous.is_some_and(|p| {
                (p.part, p.token, p.node) == (origin.sub, origin.token, node)
                    && p.node != copy.node
                    && !kept.stopped
            });
            return if awaits_replacement { Verdict::Leave } else { Verdict::Remove };
        }
        match &copy.state {
            CopyState::Up { token, .. } if *token == origin.token && !kept.stopped => Verdict::Keep,
            CopyState::Up { token, .. } if *token == origin.token => Verdict::Stop,
            CopyState::Starting
                if sub.is_some_and(|s| {
                    s.node == node && is_last_attempt(s) && matches!(s.state, SubState::Running(_))
                }) =>
            {
                Verdict::Wait
            }
            CopyState::Completed | CopyState::Exited { .. } => Verdict::Leave,
            _ => Verdict::Remove,
        }
    }

    /// Whether a part has failed.
    pub fn has_failed(&self, part: SubOperationId) -> bool {
        let sub = self.records.get(&part.operation).and_then(|of| of.subs.get(part.index as usize));
        sub.is_some_and(|sub| matches!(sub.state, SubState::Failed { .. }))
    }

    /// Kept runs, oldest first.
    pub fn kept(&self) -> impl ExactSizeIterator<Item = &Kept> {
        self.kept.values()
    }

    pub fn kept_run(&self, run: OperationId) -> Option<&Kept> {
        self.kept.get(&run)
    }

    /// Adds a kept run from a snapshot. Fails if it breaks an invariant.
    pub(super) fn load_kept(&mut self, kept: Kept) -> Result<(), String> {
        let run = kept.run;
        let has_its_copies = match kept.scaling {
            None if kept.spec.container.service.is_some() => kept.count() > 0,
            Some(_) => kept.count() > 0,
            None => kept.copies.len() == kept.spec.copies as usize,
        };
        if kept.session.partition() != run.partition || !has_its_copies {
            return Err(format!(
                "run {run} is in the wrong partition for its session, or has the wrong number of copies"
            ));
        }
        match self.kept.insert(run, kept) {
            None => Ok(()),
            Some(_) => Err(format!("run {run} occurs twice")),
        }
    }
}

#[cfg(test)]
#[path = "upkeep_tests.rs"]
mod tests;
