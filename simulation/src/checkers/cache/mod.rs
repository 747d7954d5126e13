//! Checks what the Redis clients see. There is a checker for each namespace of the workload, and
//! each judges all its calls at the end.

mod convergence;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::cache::{Answer, CacheCall, Space};
use crate::observation::{Checker, Observation, Seen, Verified, Violation};
use crate::plan::{HostId, Plan};

/// What happened besides the calls.
#[derive(Debug, Default)]
struct Course {
    /// When a process ended, and where.
    ends: Vec<(u64, HostId)>,
    healed_ns: Option<u64>,
    /// The only fault is one partition, so log time is nearly the same on all hosts.
    has_one_partition: bool,
}

/// Judges the calls on one key, in the order of their ends. `Ok(false)`: undecided.
type Rule = fn(&[CacheCall], &Course) -> Result<bool, String>;

/// Checks the calls of Redis clients in one namespace.
struct CacheChecker {
    name: &'static str,
    claim: &'static str,
    space: Space,
    rule: Rule,
    calls: BTreeMap<u64, Vec<CacheCall>>,
    course: Course,
}

/// The checkers of a plan with Redis clients.
pub fn all(plan: &Plan) -> Vec<Box<dyn Checker>> {
    let Some(load) = plan.load.cache else { return Vec::new() };
    let checker = |space| {
        let (name, claim, rule): (_, _, Rule) = match space {
            Space::Strong => ("cache-linearizability", "were linearizable", rules::linearizable),
            Space::Session => ("cache-sessions", "never went back for a session", rules::sessions),
            Space::Merged => ("cache-convergence", "ended as the merge rule says", convergence::converged),
            Space::Full => {
                ("cache-eviction", "stayed within the limit, and none was refused", rules::within_limit)
            }
            Space::Brief => ("cache-expiry", "expired on time on every host", rules::expired_on_time),
        };
        let course = Course { has_one_partition: load.has_one_partition, ..Course::default() };
        Box::new(CacheChecker { name, claim, space, rule, calls: BTreeMap::new(), course }) as _
    };
    Space::ALL.map(checker).into()
}

impl Checker for CacheChecker {
    fn name(&self) -> &'static str {
        self.name
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        match &observation.seen {
            Seen::Cache(call) if call.space == self.space => {
                if matches!(call.answer, Answer::Wrong(_)) {
                    return Err(unsafe_at(self.name, observation.at_ns, call.to_string()));
                }
                self.calls.entry(call.key).or_default().push(call.clone());
            }
            Seen::Ended { host, .. } => self.course.ends.push((observation.at_ns, *host)),
            Seen::Healed => self.course.healed_ns = Some(observation.at_ns),
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let mut undecided = 0;
        for calls in self.calls.values() {
            let last_ns = calls.last().map_or(0, |call| call.ended.1);
            let is_decided =
                (self.rule)(calls, &self.course).map_err(|what| unsafe_at(self.name, last_ns, what))?;
            undecided += u64::from(!is_decided);
        }
        let events = self.calls.values().flatten().filter(|call| call.is_done()).count() as u64;
        let claim = format!("{} keys {}", self.calls.len(), self.claim);
        Ok(Verified { checker: self.name.into(), claim, events, undecided })
    }
}

/// Checks that each INCR which was acknowledged counts once in `value`, and no other twice.
fn check_sum(calls: &[CacheCall], read: &CacheCall, value: u64) -> Result<(), String> {
    let increments = || calls.iter().filter(|call| call.op == crate::observation::cache::Op::Incr);
    let least = increments().filter(|call| call.is_done()).count() as u64;
    let most = least + increments().filter(|call| call.answer == Answer::Unknown).count() as u64;
    match (least..=most).contains(&value) {
        true => Ok(()),
        false => Err(format!("{read}, but {least} increments were acknowledged, and at most {most} made")),
    }
}
