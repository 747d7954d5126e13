//! The checkers of the profile `mirror`. They judge by what the application has seen, and by what
//! the disks hold.

mod data;
mod equality;
mod history;
mod stalls;
mod status;

use std::collections::BTreeSet;

use longshore_mirror::CopyId;

use crate::observation::mirror::MirrorEvent;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};

pub fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(RuleChecker::<data::Data>::default()),
        Box::new(RuleChecker::<equality::Equality>::default()),
        Box::new(RuleChecker::<stalls::Stalls>::default()),
        Box::new(RuleChecker::<status::TrueStatus>::default()),
    ]
}

/// One promise about a mirrored image.
trait Rule: Default + Send {
    const NAME: &'static str;
    const CLAIM: &'static str;

    /// Returns whether the event has put the promise to a test.
    fn check(&mut self, event: &MirrorEvent, now_ms: u64) -> Result<bool, String>;

    /// What should have happened by the end of the run, and has not.
    fn missing(&self) -> Option<String> {
        None
    }
}

#[derive(Default)]
struct RuleChecker<R> {
    rule: R,
    events: u64,
    last_ns: u64,
}

impl<R: Rule> RuleChecker<R> {
    fn violation(&self, promise: Property, what: String) -> Violation {
        Violation { promise, checker: R::NAME.into(), at_ns: self.last_ns, what }
    }
}

impl<R: Rule> Checker for RuleChecker<R> {
    fn name(&self) -> &'static str {
        R::NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Mirror(event) = &observation.seen else { return Ok(()) };
        self.last_ns = observation.at_ns;
        let checked = self.rule.check(event, observation.at_ns / 1_000_000);
        self.events += u64::from(checked.map_err(|what| self.violation(Property::Safety, what))?);
        Ok(())
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        if let Some(what) = self.rule.missing() {
            return Err(self.violation(Property::Liveness, what));
        }
        Ok(Verified { checker: R::NAME.into(), claim: R::CLAIM.into(), events: self.events, undecided: 0 })
    }
}

/// The copies that another program has changed. A replica notices that late, so its status may be
/// wrong. They must still not be mounted or promoted with wrong data.
#[derive(Default)]
struct TamperedCopies(BTreeSet<CopyId>);

impl TamperedCopies {
    fn see(&mut self, event: &MirrorEvent) {
        if let MirrorEvent::Tampered { copy } = event {
            self.0.insert(*copy);
        } else if let MirrorEvent::Repaired { copy } = event {
            self.0.remove(copy);
        }
    }

    fn contains(&self, copy: CopyId) -> bool {
        self.0.contains(&copy)
    }
}
