//! Checks that replicas start a new term only if a majority would vote for them.
//!
//! Pre-vote ensures this (Raft dissertation, section 9.6). Without it, a replica that is cut off
//! from the leader increases its term with each attempt, and deposes a healthy leader whenever a
//! message gets through. The rule: terms are at most [`WASTED_MAX`] ahead of the last term with a
//! leader. Some terms without a leader are normal: votes are split, and candidates crash or lose
//! messages between the pre-vote and the vote. Nothing is checked if the plan makes disks too slow
//! to sync a vote while the candidate waits for it, since every term fails until the disks recover.

use std::collections::BTreeMap;

use crate::observation::applications::AppEvent;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::{Fault, Plan, ScheduledFault};

const NAME: &str = "terms";
/// Most consecutive terms without a leader. Runs without a bug have had at most 2. If every other
/// term elected a leader, 16 failures in a row would happen once in 65,000 times.
const WASTED_MAX: u64 = 16;

/// How long a candidate waits for a vote: the shortest election timeout of the control group.
const VOTE_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct Terms {
    /// At times, disks are too slow to sync a vote.
    disks_too_slow: bool,
    /// Groups are restarted after a loss, and continue in a much higher term.
    recovers: bool,
    groups: BTreeMap<u32, GroupTerms>,
    events: u64,
}

/// Terms of one group.
#[derive(Debug, Default)]
struct GroupTerms {
    /// The highest term that had a leader.
    led: u64,
    highest: u64,
}

impl Terms {
    pub fn new(plan: &Plan) -> Self {
        let slow = |scheduled: &ScheduledFault| match &scheduled.fault {
            Fault::SlowDisk { sync, .. } => sync.max_us + sync.tail_us >= VOTE_US,
            _ => false,
        };
        let recovers = plan.faults.iter().any(|s| matches!(s.fault, Fault::Recover { .. }));
        Self { disks_too_slow: plan.faults.iter().any(slow), recovers, ..Self::default() }
    }
}

impl Checker for Terms {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        self.recovers |= matches!(observation.seen, Seen::App(AppEvent::Recovering));
        let Seen::Status { host, status } = &observation.seen else { return Ok(()) };
        self.events += 1;
        let reached = self.groups.entry(status.group).or_default();
        if status.is_leader {
            reached.led = reached.led.max(status.term);
        }
        if status.term <= reached.highest {
            return Ok(());
        }
        // The only voter of a restarted group.
        if self.recovers && status.voters == [status.replica] {
            reached.led = status.term;
        }
        reached.highest = status.term;
        if self.disks_too_slow || status.term <= reached.led + WASTED_MAX {
            return Ok(());
        }
        let what = format!(
            "replica {} of group {} on host {host} is in term {}, but the last term with a leader was {}: it \
             campaigns although no majority would elect it",
            status.replica, status.group, status.term, reached.led
        );
        Err(Violation { promise: Property::Liveness, checker: NAME.into(), at_ns: observation.at_ns, what })
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = match self.disks_too_slow {
            true => "nothing: at times, disks were too slow to sync a vote".into(),
            false => "replicas started new terms only when a leader could be elected".into(),
        };
        Ok(Verified { checker: NAME.into(), claim, events: self.events, undecided: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::plan;
    use crate::observation::ReplicaStatus;
    use crate::plan::Latency;

    fn status(term: u64, is_leader: bool) -> Observation {
        let status = ReplicaStatus {
            group: 0,
            node: 3,
            replica: 3,
            term,
            is_leader,
            leader: None,
            last_log: None,
            committed: None,
            applied: None,
            voters: vec![1, 2, 3],
            epoch: None,
        };
        Observation { at_ns: term, seen: Seen::Status { host: 3, status } }
    }

    fn run(terms: impl IntoIterator<Item = (u64, bool)>) -> Result<(), Violation> {
        run_under(&[], terms)
    }

    fn run_under(faults: &[Fault], terms: impl IntoIterator<Item = (u64, bool)>) -> Result<(), Violation> {
        let mut checker = Terms::new(&plan(faults));
        terms.into_iter().try_for_each(|(term, is_leader)| checker.see(&status(term, is_leader)))
    }

    #[test]
    fn some_terms_without_a_leader_are_allowed() {
        assert_eq!(run((1..200).map(|term| (term, term % WASTED_MAX == 0))), Ok(()));
        assert_eq!(run([(5, true), (5 + WASTED_MAX, false), (3, false)]), Ok(()));
        assert_eq!(run([(9, false), (9, true), (9 + WASTED_MAX, false)]), Ok(()));
    }

    #[test]
    fn replica_that_campaigns_without_a_chance_is_a_violation() {
        let caught = run([(5, true), (6, false), (6 + WASTED_MAX, false)]).unwrap_err();
        assert_eq!((caught.promise, caught.checker.as_str()), (Property::Liveness, NAME));
        assert!(caught.what.contains("in term 22, but the last term with a leader was 5"), "{}", caught.what);
        assert!(run((1..).map(|term| (term, false)).take(20)).is_err());
    }

    #[test]
    fn nothing_is_checked_if_disks_are_too_slow_for_votes() {
        let slow = |us| [Fault::SlowDisk { host: 1, sync: Latency::even(us, us) }];
        let in_vain = || (1..).map(|term| (term, false)).take(20);
        assert_eq!(run_under(&slow(VOTE_US), in_vain()), Ok(()));
        assert!(run_under(&slow(VOTE_US - 1), in_vain()).is_err());
    }
}
