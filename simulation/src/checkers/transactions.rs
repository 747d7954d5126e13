//! Checks that transactions and scripts are strictly serializable: all calls agree on one chain of
//! writes, each is in it at most once and as a whole, and no call misses what had ended before it
//! began.

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::cache::{ChainCall, ChainOutcome};
use crate::observation::{Checker, Observation, Seen, Serial, Verified, Violation};

const NAME: &str = "transactions";

#[derive(Debug, Default)]
pub struct Transactions {
    chain: BTreeMap<u64, Serial>,
    /// `None`: its client was told that it had no effect.
    places: BTreeMap<Serial, Option<u64>>,
    /// By the end of a call: the longest chain that was seen until then.
    lengths: BTreeMap<u64, u64>,
}

impl Transactions {
    fn place(&mut self, serial: Serial, place: Option<u64>) -> Result<(), String> {
        if let Some(other) = self.places.insert(serial, place).filter(|it| *it != place) {
            return Err(format!("write {serial} is at place {place:?}, and also at {other:?}"));
        }
        match place.and_then(|it| self.chain.insert(it, serial)).filter(|it| *it != serial) {
            Some(other) => Err(format!("writes {other} and {serial} are both at place {place:?}")),
            None => Ok(()),
        }
    }

    fn length_before(&self, moment: u64) -> u64 {
        self.lengths.range(..moment).next_back().map_or(0, |(_, length)| *length)
    }

    fn check(&mut self, call: &ChainCall) -> Result<(), String> {
        let known = self.length_before(call.began);
        match call.outcome {
            ChainOutcome::Found { count, members, .. } if count != members => {
                Err(format!("the chain counts {count} writes, and has {members} different ones"))
            }
            ChainOutcome::Found { count, .. } if count < known => {
                Err(format!("a call sees {count} writes, after another one has seen {known}"))
            }
            ChainOutcome::Found { count, last, .. } => {
                let length = self.length_before(call.ended).max(count + u64::from(call.appends.is_some()));
                self.lengths.insert(call.ended, length);
                self.place(last, Some(count))?;
                call.appends.map_or(Ok(()), |serial| self.place(serial, Some(count + 1)))
            }
            ChainOutcome::NoEffect => call.appends.map_or(Ok(()), |serial| self.place(serial, None)),
            ChainOutcome::Unknown => Ok(()),
            ChainOutcome::Wrong(ref what) => Err(what.clone()),
        }
    }
}

impl Checker for Transactions {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Chain(call) = &observation.seen else { return Ok(()) };
        self.check(call)
            .map_err(|what| unsafe_at(NAME, observation.at_ns, format!("on host {}: {what}", call.host)))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let events = self.lengths.len() as u64;
        let claim = format!("{events} transactions and scripts were strictly serializable");
        Ok(Verified { checker: NAME.into(), claim, events, undecided: 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_doubled_torn_and_refused_writes_are_found() {
        let found = |count, last, members| ChainOutcome::Found { count, last, members };
        let after_a_write = |began, appends, outcome| {
            let mut checker = Transactions::default();
            checker.check(&ChainCall {
                host: 1,
                appends: Some(7),
                outcome: found(0, 0, 0),
                began: 1,
                ended: 3,
            })?;
            checker.check(&ChainCall { host: 2, appends, outcome, began, ended: 5 })
        };
        assert_eq!(after_a_write(4, Some(8), found(1, 7, 1)), Ok(()));
        assert_eq!(after_a_write(2, None, found(0, 0, 0)), Ok(()));
        for (began, appends, outcome) in [
            (4, None, found(0, 0, 0)),
            (2, Some(8), found(0, 0, 0)),
            (4, None, found(2, 7, 2)),
            (4, None, found(2, 8, 1)),
            (4, Some(7), ChainOutcome::NoEffect),
        ] {
            assert!(after_a_write(began, appends, outcome.clone()).is_err(), "{outcome:?}");
        }
    }
}
