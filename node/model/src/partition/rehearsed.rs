//! What a [`Rehearsal`](crate::rehearsal::Rehearsal) does to its state without a log.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::{PartitionRange, PartitionState};
use crate::operations::{CopyId, Kept, Occasion};
use crate::projects::{Project, Projects};
use crate::sessions::Session;

impl PartitionState {
    /// A group that has nothing but one application.
    pub(crate) fn of_one(session: Session, project: Option<Project>, runs: Vec<Kept>, now: LogTime) -> Self {
        let partition = session.name.partition().0;
        let mut state = Self::new(PartitionRange::new(partition..=partition).expect("it is not empty"));
        state.projects = Projects::of_one(project);
        runs.into_iter().for_each(|run| state.operations.revive(run, now));
        if session.version > 0 {
            state.sessions.revive(session);
        }
        state
    }

    /// A copy that is refused stays as it is.
    pub(crate) fn place(&mut self, copy: CopyId, node: NodeId, occasion: Occasion) {
        let _ = self.operations.place_copy(copy, (node, String::new()), occasion);
    }
}
