//! Decides which copies of a run must stay on their node because a named volume there may have
//! their data.
//!
//! A named volume exists on one engine only: another host would create an empty volume with the
//! same name. Outside projects, anonymous volumes are removed with their container. Host folders
//! (bind mounts) are assumed to be the same on all hosts. So neither ties a copy to its node.
//!
//! Must never: be used by `apply`, because replicas of different releases would diverge. Only a
//! node that proposes a move or a replacement uses these rules.

use super::id::SubOperationId;
use super::kept::{CopyState, Kept};
use super::kind::OperationKind;
use super::record::{Operation, SubOperation, SubState};
use super::table::Operations;

impl Kept {
    /// Names of the named volumes of each copy. A one-off container only borrows its own.
    pub fn volumes(&self) -> Vec<&str> {
        if self.is_one_off() { Vec::new() } else { self.spec.container.named_volumes() }
    }
}

impl Operation {
    /// Whether a part must stay on its node: its container has named volumes and may have run
    /// there.
    pub fn stays(&self, sub: &SubOperation) -> bool {
        let OperationKind::Run(run) = &self.kind else { return false };
        !run.container.named_volumes().is_empty() && (self.is_tied_to(sub) || self.may_have_run(sub))
    }

    /// A replacement that is restricted to this node: an earlier container of the copy has run
    /// there.
    fn is_tied_to(&self, sub: &SubOperation) -> bool {
        self.places.on == [sub.node]
    }

    /// Whether an attempt at this part may have started its container.
    fn may_have_run(&self, sub: &SubOperation) -> bool {
        // If the only attempt reported a final failure, the container did not start; for example, a
        // port was in use. After several attempts, the result of the earlier ones is unknown.
        let timed_out = self.ended.is_some_and(|ended| ended >= self.deadline);
        match sub.state {
            _ if sub.attempts == 0 => false,
            SubState::Failed { .. } => sub.attempts > 1 || timed_out,
            _ => true,
        }
    }
}

impl Operations {
    /// Whether a copy may only run on its current node, even after it went down.
    pub fn copy_stays(&self, kept: &Kept, copy: usize) -> bool {
        let copy = &kept.copies[copy];
        if kept.volumes().is_empty() {
            return false;
        }
        longshore_core::mutant!("move-without-the-volume" => return false);
        // Without a record, assume that the copy has run.
        let may_have_run = |SubOperationId { operation, index }| {
            let operation = self.get(operation)?;
            Some(operation.stays(operation.subs.get(index as usize)?))
        };
        matches!(copy.state, CopyState::Up { .. }) || may_have_run(copy.part).unwrap_or(true)
    }
}

#[cfg(test)]
#[path = "volumes_tests.rs"]
mod tests;
