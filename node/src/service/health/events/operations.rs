//! Sentences about operations that have ended. Successful ones are no news, unless the fleet moved
//! their work or started them itself.

use longshore_core::NodeId;
use longshore_model::messages::part_reason::{self, PartReason};
use longshore_model::operations::{Operation, OperationKind, OperationState, SubOperation, SubState, Upkeep};

use crate::fleet::history::Event;

/// `name`: the name of a node.
pub(super) fn news(operation: &Operation, name: &dyn Fn(NodeId) -> String) -> Option<Event> {
    let what = match operation.state() {
        OperationState::Failed | OperationState::Partial => failure(operation, name)?,
        OperationState::Succeeded => move_of_work(operation, name)?,
        OperationState::Planned | OperationState::Running | OperationState::Cancelled => return None,
    };
    Some(Event::new(operation.ended_unix_ms?, format!("{what} ({})", operation.id)))
}

fn subject(operation: &Operation, sub: &SubOperation) -> String {
    format!("{} {}", operation.kind.name(), operation.kind.subject(operation.id, sub.work))
}

/// Names the first part that failed, and how many did.
fn failure(operation: &Operation, name: &dyn Fn(NodeId) -> String) -> Option<String> {
    let error = |sub: &SubOperation| match &sub.state {
        SubState::Failed { error } => Some(error.clone()),
        _ => None,
    };
    let mut failed = operation.subs.iter().filter_map(|sub| Some((sub, error(sub)?)));
    let (first, error) = failed.next()?;
    let (more, all) = (failed.count(), operation.subs.len());
    let of = if all > 1 { format!(" ({} of {all} parts failed)", more + 1) } else { String::new() };
    Some(format!("{} failed on {}: {error}{of}", subject(operation, first), name(first.node)))
}

/// What the fleet moved to another host, and why.
fn move_of_work(operation: &Operation, name: &dyn Fn(NodeId) -> String) -> Option<String> {
    if let OperationKind::Run(run) = &operation.kind
        && matches!(run.upkeep, Upkeep::Replaces(_))
    {
        let (sub, subject) = (operation.subs.first()?, operation.kind.subject(operation.id, 0));
        // `longshore jobs` lists these, and a frequent job would displace all other events.
        let why = sub.why.as_deref().filter(|_| !run.container.is_one_off())?;
        return Some(format!("{subject} runs on {}{}", name(sub.node), part_reason::as_clause(why)));
    }
    let moved = |sub: &&SubOperation| sub.why.as_deref().map(PartReason::of) == Some(PartReason::Moved);
    let sub = operation.subs.iter().find(moved)?;
    let (subject, node) = (subject(operation, sub), name(sub.node));
    Some(format!("{subject} ended on {node}; it was {}", sub.why.as_deref()?))
}

#[cfg(test)]
mod tests {
    use longshore_core::machine::LogTime;
    use longshore_model::operations::{OperationId, Operations, Part, SessionId, SubOperationId, Submission};

    use super::*;

    /// The event of a pull whose parts ended with these results, without the operation's id.
    fn told(results: &[Result<&str, &str>], why: Option<&str>) -> Option<String> {
        let session: SessionId = "ci".parse().unwrap();
        let id = OperationId { index: 1, position: 0, partition: session.partition() };
        let mut operations = Operations::default();
        let part = |node| Part { node: NodeId(node), work: 0, why: why.map(str::to_owned) };
        let submission = Submission {
            session,
            kind: OperationKind::Pull { images: vec!["busybox".parse().unwrap()] },
            strategy: longshore_model::operations::Strategy::Replicated,
            places: Default::default(),
            parts: (1..=results.len() as u64).map(part).collect(),
            left_out: Vec::new(),
            timeout_ms: 60_000,
            submitted_by: NodeId(1).into(),
            unix_ms: 5,
            retry_of: None,
            asked: [0; 32],
            key: None,
        };
        operations.submit(id, LogTime(1), submission).unwrap();
        for (index, result) in (0..).zip(results) {
            let key = SubOperationId { operation: id, index };
            operations.claim(key, NodeId(u64::from(index) + 1), 1, LogTime(1), 5);
            let failure = |error: &str| longshore_model::operations::Failure {
                error: error.to_owned(),
                kind: longshore_model::operations::FailureKind::Final,
            };
            operations.finish(key, 1, result.map(str::to_owned).map_err(failure), LogTime(2), 6);
        }
        let event = news(operations.get(id).unwrap(), &|node| format!("p{}", node.0))?;
        Some(event.what.strip_suffix(&format!(" ({id})")).expect("it names the operation").to_owned())
    }

    #[test]
    fn failures_and_moves_are_told_and_other_successes_are_not() {
        let why = "moved from p9: has the image";
        for (results, why, expected) in [
            (&[Ok("id")][..], None, None),
            (
                &[Ok("id")],
                Some(why),
                Some("pull busybox:latest ended on p1; it was moved from p9: has the image"),
            ),
            (&[Err("no such image")], None, Some("pull busybox:latest failed on p1: no such image")),
            (
                &[Ok("id"), Err("denied"), Err("denied")],
                None,
                Some("pull busybox:latest failed on p2: denied (2 of 3 parts failed)"),
            ),
        ] {
            assert_eq!(told(results, why).as_deref(), expected);
        }
    }
}
