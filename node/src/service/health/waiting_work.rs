//! Work that waits for a long time, for example because its node has too much else to do.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_model::operations::{Operation, OperationId, SubState};

use super::problems::{Code, Problem};
use crate::service::NodeApi;

/// Work that has waited for longer is a problem. Five pulls of large images take less.
const WAITS_MAX: Duration = Duration::from_secs(10 * 60);

/// The longest time that a part has waited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Waiting {
    ms: u64,
    operation: OperationId,
}

/// Adds the part that has waited the longest on each node. A part that failed waits from the moment
/// at which its next attempt may begin.
fn add<'a>(
    longest: &mut BTreeMap<NodeId, Waiting>,
    operations: impl Iterator<Item = &'a Operation>,
    now: LogTime,
) {
    for operation in operations {
        for sub in &operation.subs {
            let SubState::Assigned { not_before } = &sub.state else { continue };
            let waiting = Waiting { ms: now.0.saturating_sub(not_before.0), operation: operation.id };
            let known = longest.entry(sub.node).or_insert(waiting);
            *known = waiting.max(*known);
        }
    }
}

impl NodeApi {
    /// Nodes with work that waits, as far as this node's replicas know.
    pub(in crate::service) fn waiting_work(&self) -> Vec<Problem> {
        let mut longest = BTreeMap::new();
        for (_, replica) in self.replicas.all() {
            let now = replica.log_time();
            replica.with_state(|machine| add(&mut longest, machine.operations().active(), now));
        }
        longest.iter().filter_map(problem).collect()
    }
}

fn problem((node, waiting): (&NodeId, &Waiting)) -> Option<Problem> {
    let waited = Duration::from_millis(waiting.ms);
    (waited > WAITS_MAX).then(|| {
        let (id, minutes) = (waiting.operation, waited.as_secs() / 60);
        let what = format!("a part of the operation {id} has waited for {minutes} min");
        let remedy = format!("`longshore op inspect {id}` says why; `longshore op cancel {id}` ends it");
        Problem::new(Code::WorkWaits, what, remedy).of([*node])
    })
}

#[cfg(test)]
mod tests {
    use longshore_model::operations::{
        Failure, FailureKind, OperationKind, Operations, Part, SessionId, Strategy, SubOperationId,
        Submission,
    };

    use super::*;

    #[test]
    fn work_that_waits_for_too_long_is_a_problem_until_it_starts() {
        const MINUTE_MS: u64 = 60_000;
        let session: SessionId = "ci".parse().unwrap();
        let id = OperationId { index: 1, position: 0, partition: session.partition() };
        let submission = Submission {
            session,
            kind: OperationKind::Pull { images: vec!["busybox".parse().unwrap()] },
            strategy: Strategy::Local,
            places: Default::default(),
            parts: vec![Part { node: NodeId(2), work: 0, why: None }],
            left_out: Vec::new(),
            timeout_ms: 30 * MINUTE_MS,
            submitted_by: NodeId(1).into(),
            unix_ms: 5,
            retry_of: None,
            asked: [0; 32],
            key: None,
        };
        let mut operations = Operations::default();
        operations.submit(id, LogTime(MINUTE_MS), submission).unwrap();
        let found = |operations: &Operations, minute: u64| {
            let mut longest = BTreeMap::new();
            add(&mut longest, operations.active(), LogTime(minute * MINUTE_MS));
            longest.iter().find_map(problem)
        };
        assert_eq!(found(&operations, 11), None);
        let late = found(&operations, 13).unwrap();
        assert!(late.what.contains("has waited for 12 min") && late.nodes == [NodeId(2)], "{late:?}");
        let part = SubOperationId { operation: id, index: 0 };
        operations.claim(part, NodeId(2), 1, LogTime(13 * MINUTE_MS), 6);
        assert_eq!(found(&operations, 30), None);
        let failure = Failure { error: "the registry is away".to_owned(), kind: FailureKind::Transient };
        operations.finish(part, 1, Err(failure), LogTime(30 * MINUTE_MS), 7);
        assert_eq!(found(&operations, 31), None, "it has only waited for its next attempt");
    }
}
