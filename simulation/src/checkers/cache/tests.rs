//! Each rule accepts a right history, and objects to a wrong one.

use super::*;
use crate::observation::cache::Answer::{Nil, Number, Ok as Done, Unavailable, Unknown};
use crate::observation::cache::Op::{self, *};

/// Calls one after another, two seconds apart. Each host has a session of its own.
fn judge(rule: Rule, calls: &[(HostId, Op, Answer)]) -> Result<bool, String> {
    let call = |(at, (host, op, answer)): (u64, &(HostId, Op, Answer))| {
        let (began, ended) = ((2 * at, at * 2_000_000_000), (2 * at + 1, at * 2_000_000_000 + 1));
        let (host, session, answer) = (*host, u64::from(*host), answer.clone());
        CacheCall { session, host, space: Space::Strong, key: 1, op: *op, answer, began, ended }
    };
    let course = Course { healed_ns: Some(0), has_one_partition: true, ends: Vec::new() };
    rule(&(1..).zip(calls).map(call).collect::<Vec<_>>(), &course)
}

/// `before`, then a last call of which the first answer is right and the second one wrong.
fn check(rule: Rule, before: &[(HostId, Op, Answer)], (host, op): (HostId, Op), [right, wrong]: [Answer; 2]) {
    let with = |answer| judge(rule, &[before, &[(host, op, answer)]].concat());
    assert_eq!(with(right), Ok(true), "{before:?}");
    assert!(with(wrong).is_err(), "{before:?}");
}

#[test]
fn stale_reads_are_found() {
    check(rules::linearizable, &[(1, Set(1), Done), (2, Set(2), Done)], (3, Get), [Number(2), Number(1)]);
    check(
        rules::linearizable,
        &[(1, Set(1), Unknown), (2, Set(2), Unavailable)],
        (3, Get),
        [Number(1), Number(2)],
    );
    check(rules::sessions, &[(1, Incr, Number(1)), (2, Get, Nil)], (1, Get), [Number(1), Nil]);
    check(rules::sessions, &[(1, Incr, Number(1)), (1, Wait(1), Number(2))], (2, Get), [Number(1), Nil]);
    check(rules::sessions, &[(1, Incr, Number(1))], (2, Incr), [Number(2), Number(1)]);
}

#[test]
fn wrong_merges_are_found() {
    let rule = convergence::converged;
    check(rule, &[(1, Set(1), Done), (2, Del, Number(1))], (3, LastGet), [Nil, Number(1)]);
    check(rule, &[(1, Set(1), Unknown), (2, Set(2), Done)], (3, LastGet), [Number(1), Nil]);
    check(rule, &[(1, Set(1), Unknown), (1, LastGet, Nil)], (2, LastGet), [Nil, Number(1)]);
    check(rule, &[(1, Incr, Number(1)), (2, Incr, Number(1))], (3, LastGet), [Number(2), Number(1)]);
    check(rule, &[(1, Incr, Unknown)], (3, LastGet), [Number(1), Number(2)]);
}

#[test]
fn overfull_namespaces_and_wrong_expiries_are_found() {
    check(rules::within_limit, &[], (1, Count), [Number(20), Number(21)]);
    check(rules::expired_on_time, &[(1, SetBrief(3_000), Done)], (2, Get), [Number(1), Nil]);
    let early = [(1, SetBrief(500), Done), (1, Get, Unknown)];
    check(rules::expired_on_time, &early, (2, Get), [Nil, Number(1)]);
}
