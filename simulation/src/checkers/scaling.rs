//! Checks the scaling of runs. The rules:
//!
//! - Each change begins with the number that the last one has ended with.
//! - A policy keeps to its minimum and maximum, and at most doubles or halves the copies.
//! - It makes no step down within its cooldown after any change.
//! - It makes no step down below what the true load needs, whatever reports are lost.
//! - Liveness: after the faults a run has the copies that it needs, and as many containers run.

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::scaling::*;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};

const NAME: &str = "scaling";
/// The rule's tolerance, and the error of a measurement, in percent.
const SLACK_PERCENT: u64 = 115;

/// Checks autoscaling against the rules at the top of this file.
#[derive(Debug, Default)]
pub struct Scaling {
    /// The number of copies after each run's last change, and its log time.
    last: BTreeMap<String, (u16, u64)>,
    ups: u64,
    downs: u64,
}

impl Scaling {
    fn changed(&mut self, run: &str, (from, to): (u16, u16), at_ms: u64, load: u64) -> Result<(), String> {
        let last = self.last.insert(run.to_owned(), (to, at_ms));
        *if to > from { &mut self.ups } else { &mut self.downs } += 1;
        let why = match last {
            Some((copies, _)) if copies != from => format!("the last change had left {copies}"),
            _ if run == BY_HAND => return Ok(()),
            _ if !(COPIES_MIN..=COPIES_MAX).contains(&to) => "that is out of its bounds".to_owned(),
            _ if to > 2 * from || from > 2 * to => "that step is too large".to_owned(),
            _ if to > from => return Ok(()),
            Some((_, then_ms)) if at_ms < then_ms + DOWN_AFTER_MS => {
                format!("the last change was only {} ms earlier", at_ms - then_ms)
            }
            _ if u64::from(to) * LOAD_PER_COPY * SLACK_PERCENT < load * 100 => {
                format!("its load was at least {load}")
            }
            _ => return Ok(()),
        };
        Err(format!("{run} was scaled from {from} to {to} copies, but {why}"))
    }
}

impl Checker for Scaling {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        match &observation.seen {
            Seen::Scaling(ScaleEvent::Changed { run, from, to, log_time_ms, least_load }) => {
                self.changed(run, (*from, *to), *log_time_ms, *least_load).map_err(is_unsafe)
            }
            Seen::Scaling(ScaleEvent::Ended { run, copies, running, needed })
                if running != copies || copies < needed =>
            {
                let what = format!("{run} needs {needed} copies, has {copies}, and {running} containers run");
                Err(Violation { promise: Property::Liveness, ..is_unsafe(what) })
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!("{} steps up and {} down kept bounds and cooldowns", self.ups, self.downs);
        Ok(Verified { checker: NAME.into(), claim, events: self.ups + self.downs, undecided: 0 })
    }
}
