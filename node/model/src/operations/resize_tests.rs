//! Runs that grow and shrink.

use super::*;
use crate::operations::{ScaleChange, Site};
use crate::scaling::{Decision, Goal, ScaleError, ScalePolicy};

fn scale(t: &mut Operations, index: u64, change: ScaleChange, now: u64) -> Result<Vec<NodeId>, ScaleError> {
    t.scale(id(1), &change, id(index), (LogTime(now), 0))
}

fn resize(t: &mut Operations, index: u64, to: u16, release: &[u32]) -> Result<Vec<NodeId>, ScaleError> {
    scale(t, index, ScaleChange::Resize { to, release: release.to_vec() }, 0)
}

fn names(t: &Operations) -> Vec<String> {
    let kept = t.kept_run(id(1)).unwrap();
    kept.wanted().map(|(copy, _)| kept.spec.container_name(kept.run, copy as u32)).collect()
}

/// Begins the operation that creates a copy.
fn place(t: &mut Operations, index: u64, copy: u32, node: NodeId) {
    let sub = t.kept_run(id(1)).unwrap().copies[copy as usize].part;
    let of = Origin { sub, token: 0, kept: Some(CopyId { run: id(1), copy }) };
    assert_eq!(repair(t, index, &of, node, 0), Some(Ok(id(index))));
}

#[test]
fn copies_keep_their_names_and_fill_free_numbers() {
    let mut t = Operations::default();
    t.submit(id(1), LogTime(0), run(&[A], Upkeep::Keep)).unwrap();
    resize(&mut t, 2, 4, &[]).unwrap();
    assert_eq!(names(&t), ["web", "web.2", "web.3", "web.4"]);
    resize(&mut t, 3, 2, &[1, 1, 99, 2]).unwrap();
    assert_eq!(names(&t), ["web", "web.4"]);
    assert_eq!(through_a_snapshot(&t), t);
    resize(&mut t, 4, 3, &[]).unwrap();
    assert_eq!(names(&t), ["web", "web.2", "web.4"]);
    assert!(t.kept_run(id(1)).unwrap().is_due(1, LogTime(0)));
}

#[test]
fn released_container_is_never_wanted_again() {
    let (mut t, [first, second]) = two_up();
    assert_eq!(resize(&mut t, 2, 1, &[0]), Ok(vec![A]));
    assert_eq!((t.verdict(&first, A), t.verdict(&second, B)), (Verdict::Remove, Verdict::Keep));
    resize(&mut t, 3, 2, &[]).unwrap();
    assert_eq!(repair(&mut t, 4, &first, A, 0), None, "that repair was for the released copy");
    place(&mut t, 5, 0, A);
    assert_eq!(t.verdict(&first, A), Verdict::Remove);
    resize(&mut t, 6, 1, &[0]).unwrap();
    assert_eq!(t.get(id(5)).unwrap().state(), OperationState::Cancelled);
}

#[test]
fn least_useful_copies_go_first() {
    let mut t = Operations::default();
    t.submit(id(1), LogTime(0), run(&[A, A, A, B, C, B], Upkeep::Keep)).unwrap();
    for (part, node, now) in [(0, A, 9), (1, A, 0), (2, A, 5), (3, B, 0), (4, C, 0)] {
        start(&mut t, key(1, part), node, now);
    }
    resize(&mut t, 2, 7, &[]).unwrap();
    let site_of = |node| Site { is_leaving: node == C, zone: None };
    assert_eq!(t.kept_run(id(1)).unwrap().to_release(2, site_of), [6, 5, 4, 0, 2]);
}

#[test]
fn decision_counts_once_and_only_while_it_is_fresh() {
    let (mut t, _) = two_up();
    let set = |goal, is_paused| ScaleChange::SetPolicy { policy: Some(ScalePolicy::new(5, goal)), is_paused };
    assert_eq!(scale(&mut t, 2, set(Goal::Cpu(700), false), 0), Err(ScaleError::NoCpus));
    scale(&mut t, 3, set(Goal::Reported(1), false), 0).unwrap();
    assert_eq!(resize(&mut t, 4, 3, &[]), Err(ScaleError::HasPolicy));
    let decide = |to| ScaleChange::Decide {
        revision: 1,
        decision: Decision::by_hand(2, to, LogTime(0), 0),
        release: vec![],
    };
    assert_eq!(scale(&mut t, 5, decide(6), 0), Err(ScaleError::Outdated));
    assert_eq!(scale(&mut t, 6, decide(4), 31_000), Err(ScaleError::Outdated));
    assert_eq!(scale(&mut t, 7, decide(4), 1_000), Ok(vec![]));
    assert_eq!(scale(&mut t, 8, decide(4), 1_000), Err(ScaleError::Outdated));
    let restored = through_a_snapshot(&t);
    assert_eq!(restored.kept_run(id(1)).unwrap().scaling.as_ref().unwrap().last_up, Some(LogTime(1_000)));
    scale(&mut t, 9, set(Goal::Reported(1), true), 0).unwrap();
    assert_eq!(
        (resize(&mut t, 10, 0, &[]), resize(&mut t, 11, 9, &[])),
        (Err(ScaleError::Copies), Ok(vec![]))
    );
}
