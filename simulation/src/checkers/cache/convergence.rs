//! After the faults, all hosts show the same value, and it is one that the merge rule allows.

use super::{Course, check_sum};
use crate::observation::cache::{Answer, CacheCall, Op};

/// More than the log times of two replicas differ during one clean partition.
const STAMPS_DIFFER_NS: u64 = 1_000_000_000;

pub(super) fn converged(calls: &[CacheCall], course: &Course) -> Result<bool, String> {
    let mut last = calls.iter().filter(|call| call.op == Op::LastGet);
    let Some((read, value)) = last.next().and_then(|read| Some((read, read.found()?))) else {
        return Ok(false);
    };
    if let Some(other) = last.find(|other| other.answer != read.answer) {
        return Err(format!("the hosts differ in the end: {read}, but {other}"));
    }
    if calls.iter().any(|call| call.op == Op::Incr) {
        return check_sum(calls, read, value.unwrap_or(0)).map(|()| true);
    }
    let writes = || calls.iter().filter(|call| matches!(call.op, Op::Set(_) | Op::Del));
    if value.is_none() && !writes().any(CacheCall::is_done) {
        return Ok(true);
    }
    let wanted = value.map_or(Op::Del, Op::Set);
    let mut why = "no client wrote that".to_owned();
    for write in writes().filter(|write| write.op == wanted && write.answer != Answer::Unavailable) {
        match writes().find(|later| later.is_done() && replaces(later, write, calls, course)) {
            Some(later) => why = format!("{write} was replaced by {later}"),
            None => return Ok(true),
        }
    }
    Err(format!("{read}, but {why}"))
}

/// Whether `later` had certainly seen `write`, or has the higher stamp.
fn replaces(later: &CacheCall, write: &CacheCall, calls: &[CacheCall], course: &Course) -> bool {
    let is_on_its_process = |call: &CacheCall| {
        let has_ended =
            |(at_ns, host): &(u64, u32)| *host == call.host && (call.began.1..=later.ended.1).contains(at_ns);
        call.host == later.host && call.precedes(later) && !course.ends.iter().any(has_ended)
    };
    let has_found = |read: &CacheCall| matches!((read.op, write.op), (Op::Get, Op::Set(serial)) if read.answer == Answer::Number(serial));
    // A host without a replica may have read a write that another host has not merged yet.
    let is_read_back =
        |read: &CacheCall| write.host == read.host && has_found(read) && is_on_its_process(read);
    is_on_its_process(write)
        || calls.iter().any(is_read_back)
        || (course.has_one_partition && write.is_done() && write.ended.1 + STAMPS_DIFFER_NS < later.began.1)
}
