//! The promises of `strong` and `session` reads, of eviction and of expiry.

use std::collections::{BTreeMap, BTreeSet};

use super::{Course, check_sum};
use crate::checkers::calls::Moment;
use crate::checkers::linearizability::{self, Action, Operation};
use crate::observation::cache::{Answer, CacheCall, LARGE_BYTES, Op, SHARE_BYTES};

/// Followers of a group with three replicas.
const FOLLOWERS: u64 = 2;
/// Longer than log time may stop in a healed fleet.
const SLACK_NS: u64 = 3_000_000_000;
/// Monotonic clocks differ by less than this part, and log time counts whole milliseconds.
const DRIFT_PART: u64 = 200;

pub(super) fn linearizable(calls: &[CacheCall], _: &Course) -> Result<bool, String> {
    let moment = |(step, at_ns): (u64, u64)| Moment { step: 2 * step, at_ns };
    let operation = |call: &CacheCall| {
        let action = match (call.op, &call.answer) {
            (Op::Set(serial), Answer::Ok | Answer::Unknown) => Action::Write(serial),
            (Op::Del, Answer::Number(0)) => Action::Read(None),
            (Op::Del, Answer::Number(_)) => Action::Delete,
            (Op::Del, Answer::Unknown) => Action::MayDelete,
            (Op::Get | Op::LastGet, _) => Action::Read(call.found()?),
            _ => return None,
        };
        let (began, ended) = (moment(call.began), call.is_done().then(|| moment(call.ended)));
        Some(Operation { client: call.host, call: call.began.0, action, began, ended })
    };
    let operations: Vec<Operation> = calls.iter().filter_map(operation).collect();
    linearizability::judge(&operations).map_err(|(_, what)| format!("strong/{}: {what}", calls[0].key))
}

/// The keys are counters, so a later state has a higher value.
pub(super) fn sessions(calls: &[CacheCall], _: &Course) -> Result<bool, String> {
    let (mut latest, mut sums, mut waits) =
        (BTreeMap::<u64, (u64, &CacheCall)>::new(), BTreeSet::new(), Vec::new());
    for call in calls {
        if let Op::Wait(sum) = call.op {
            waits.extend((call.answer == Answer::Number(FOLLOWERS)).then_some((sum, call)));
            continue;
        }
        let Some(value) = call.found().map(|found| found.unwrap_or(0)) else { continue };
        if let Some((_, earlier)) =
            latest.insert(call.session, (value, call)).filter(|(seen, _)| *seen > value)
        {
            return Err(format!("a session went back in time: {earlier}, then {call}"));
        }
        if let Some((_, wait)) = waits.iter().find(|(sum, wait)| *sum > value && wait.precedes(call)) {
            return Err(format!("a host lacks a write that all replicas had: {wait}, then {call}"));
        }
        if call.op == Op::Incr && !sums.insert(value) {
            return Err(format!("{call}, which an earlier increment had returned too"));
        }
        if call.op == Op::LastGet {
            check_sum(calls, call, value)?;
        }
    }
    Ok(true)
}

/// That no write is refused, and no value is damaged, holds for all namespaces.
pub(super) fn within_limit(calls: &[CacheCall], _: &Course) -> Result<bool, String> {
    let most = SHARE_BYTES / LARGE_BYTES as u64;
    match calls.iter().find(|call| call.op == Op::Count && call.found().flatten() > Some(most)) {
        Some(call) => Err(format!("{call}, but the limit has room for {most} keys")),
        None => Ok(true),
    }
}

/// Log time may stop during faults, but it never runs ahead.
pub(super) fn expired_on_time(calls: &[CacheCall], course: &Course) -> Result<bool, String> {
    let ttl_ns = |call: &CacheCall| if let Op::SetBrief(ms) = call.op { Some(ms * 1_000_000) } else { None };
    let Some((write, ttl_ns)) = calls.iter().find_map(|call| Some((call, ttl_ns(call)?))) else {
        return Ok(true);
    };
    let (earliest, healed) =
        (write.began.1 + ttl_ns - ttl_ns / DRIFT_PART, course.healed_ns.unwrap_or(u64::MAX));
    let latest = write.ended.1.max(healed).saturating_add(ttl_ns + SLACK_NS);
    for read in calls.iter().filter(|read| write.precedes(read)) {
        match read.found() {
            Some(None) if read.ended.1 < earliest => {
                return Err(format!("a key expired early: {write}, then {read}"));
            }
            Some(Some(_)) if read.began.1 > latest => {
                return Err(format!("a key did not expire: {write}, then {read}"));
            }
            _ => {}
        }
    }
    Ok(true)
}
