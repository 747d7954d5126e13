//! Checks `doctor` and `validate`. The rules:
//!
//! - Two validations never put load on the fleet at once.
//! - `doctor` answers within 10 s, whichever hosts are away.
//! - Liveness: after the faults, all probes of the stress phase end, and none runs twice.
//! - A validation that is killed leaves no key and no probe.

use super::unsafe_at;
use crate::observation::validation::ValidationEvent;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};

const NAME: &str = "validation";
const DOCTOR_MAX_MS: u64 = 10_000;

/// Checks `doctor` and `validate` against the rules at the top of this file.
#[derive(Debug, Default)]
pub struct Validations {
    holder: Option<u32>,
    begun: u64,
    slowest_ms: u64,
}

impl Checker for Validations {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Validation(event) = &observation.seen else { return Ok(()) };
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        let is_stuck = |what| Violation { promise: Property::Liveness, ..is_unsafe(what) };
        match *event {
            ValidationEvent::Examined { took_ms } if took_ms > DOCTOR_MAX_MS => {
                return Err(is_stuck(format!("doctor took {took_ms} ms")));
            }
            ValidationEvent::Examined { took_ms } => self.slowest_ms = self.slowest_ms.max(took_ms),
            ValidationEvent::Began { client } => match self.holder.replace(client) {
                Some(other) => return Err(is_unsafe(format!("v{client} validates while v{other} does"))),
                None => self.begun += 1,
            },
            ValidationEvent::Ended { client } => self.holder = self.holder.filter(|holder| *holder != client),
            ValidationEvent::Stressed { has_passed: false, ref summary } => {
                return Err(is_stuck(format!("the stress phase does not pass after the faults: {summary}")));
            }
            ValidationEvent::Left { keys, probes } if keys + probes > 0 => {
                return Err(is_stuck(format!("validations have left {keys} keys and {probes} probes")));
            }
            ValidationEvent::Stressed { .. } | ValidationEvent::Left { .. } => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!(
            "{} validations ran one at a time; doctor took at most {} ms",
            self.begun, self.slowest_ms
        );
        Ok(Verified { checker: NAME.into(), claim, events: self.begun, undecided: 0 })
    }
}
