//! The promises of `docs/guarantees.md`. Each holds during the faults, not only after them.

mod data;
mod grants;
mod hints;
mod names;
mod once;
mod picture;
mod plain;
mod routines;
#[cfg(test)]
mod tests;
mod truth;
mod uptime;
mod writers;

use self::grants::Grants;
use self::picture::{Ended, Picture, Start};
use crate::observation::applications::AppEvent;
use crate::observation::exemptions::Excused;
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};
use crate::plan::Plan;

/// A promise, which judges the events of a simulated run.
///
/// Each method gets the picture as it was just before the event. It returns whether it has checked
/// something, for the count in the report, or an error that says how the promise is broken.
trait Promise: Default + Send + 'static {
    const NAME: &'static str;
    const PROPERTY: Property;
    /// What the checked events are, for the report.
    const CHECKED: &'static str;

    /// A container has started.
    fn started(&mut self, _: &Picture, _: &Start) -> Result<bool, String> {
        Ok(false)
    }

    /// A running container has ended with this exit code.
    fn ended(&mut self, _: &Picture, _: &Start, _code: i64) -> Result<bool, String> {
        Ok(false)
    }

    /// The guard has frozen a container.
    fn frozen(&mut self, _: &Picture, _: &Start) -> Result<bool, String> {
        Ok(false)
    }

    /// A frozen container runs again.
    fn thawed(&mut self, _: &Picture, _: &Start) -> Result<bool, String> {
        Ok(false)
    }

    /// A frozen container has ended for good.
    fn killed(&mut self, picture: &Picture, start: &Start, code: i64) -> Result<bool, String> {
        self.ended(picture, start, code)
    }

    /// Anything else has happened to the projects.
    fn event(&mut self, _: &Picture, _: &AppEvent) -> Result<bool, String> {
        Ok(false)
    }
}

/// Checks one promise. Each has a picture of its own, so that the report can say which promise has
/// used which exemption.
struct PromiseChecker<P> {
    picture: Picture,
    grants: Grants,
    promise: P,
    checked: u64,
}

/// The checkers of all promises.
pub fn all(plan: &Plan) -> Vec<Box<dyn Checker>> {
    fn of<P: Promise>(plan: &Plan) -> Box<dyn Checker> {
        Box::new(PromiseChecker {
            picture: Picture::new(plan),
            grants: Grants::default(),
            promise: P::default(),
            checked: 0,
        })
    }
    let all = [
        of::<writers::OneWriter>,
        of::<data::Data>,
        of::<once::Once>,
        of::<truth::Truth>,
        of::<uptime::Uptime>,
        of::<plain::Plain>,
        of::<hints::Hints>,
        of::<routines::DueTimes>,
        of::<routines::Results>,
        of::<routines::Commits>,
        of::<routines::Messages>,
        of::<names::Orders>,
        of::<names::Certificates>,
        of::<names::FloatingAddress>,
        of::<names::Rollouts>,
    ];
    all.into_iter().map(|of| of(plan)).collect()
}

impl<P: Promise> Checker for PromiseChecker<P> {
    fn name(&self) -> &'static str {
        P::NAME
    }

    /// Lets the promise judge one observation. Then updates the picture (what has really happened
    /// so far) and the exemptions from the promise.
    fn see(&mut self, Observation { at_ns, seen }: &Observation) -> Result<(), Violation> {
        let Self { picture, grants, promise, .. } = self;
        picture.now = at_ns / 1_000_000;
        // In each arm, the promise judges the event before the picture records it. `Ok(false)`
        // means that the promise had nothing to check.
        let outcome = match seen {
            Seen::ContainerStarted { host, start, name, labels } => {
                let Some(new) = picture.describe(*host, name, labels) else { return Ok(()) };
                let outcome = promise.started(picture, &new);
                picture.running.insert(*start, new);
                outcome
            }
            Seen::ContainerFrozen { start, is_frozen: true, .. } => {
                let Some(old) = picture.running.remove(start) else { return Ok(()) };
                let outcome = promise.frozen(picture, &old);
                picture.ended.push(Ended { start: old.clone(), at: picture.now });
                picture.frozen.insert(*start, old);
                outcome
            }
            Seen::ContainerFrozen { start, is_frozen: false, .. } => {
                let Some(old) = picture.frozen.remove(start) else { return Ok(()) };
                let outcome = promise.thawed(picture, &old);
                picture.running.insert(*start, old);
                outcome
            }
            // A frozen container was added to `picture.ended` when it froze.
            Seen::ContainerEnded { start, code, .. } if let Some(old) = picture.frozen.remove(start) => {
                promise.killed(picture, &old, *code)
            }
            Seen::ContainerEnded { start, code, .. } => {
                let Some(old) = picture.running.remove(start) else { return Ok(()) };
                let outcome = promise.ended(picture, &old, *code);
                picture.ended.push(Ended { start: old, at: picture.now });
                outcome
            }
            Seen::App(event) => promise.event(picture, event).inspect(|_| picture.note(event)),
            _ => Ok(false),
        };

        // `grants` opens and closes the exemptions.
        grants.see(picture, seen);
        let violation =
            |what| Violation { promise: P::PROPERTY, checker: P::NAME.to_owned(), at_ns: *at_ns, what };
        let has_checked = outcome.map_err(violation)?;
        self.checked += u64::from(has_checked);
        Ok(())
    }

    fn excused(&self) -> Vec<Excused> {
        self.picture.exemptions.used_by(P::NAME)
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!("{} {}", self.checked, P::CHECKED);
        Ok(Verified { checker: P::NAME.into(), claim, events: self.checked, undecided: 0 })
    }
}
