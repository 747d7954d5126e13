//! Checks that a project's name and its built images stay with the user who first had them.

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::owners::{OwnerEvent, Possession};
use crate::observation::{Checker, Observation, Seen, Verified, Violation};

const NAME: &str = "owners";

#[derive(Debug, Default)]
pub struct Owners {
    owners: BTreeMap<Possession, String>,
    refusals: u64,
}

impl Owners {
    fn check(&mut self, event: &OwnerEvent) -> Result<(), String> {
        match event {
            OwnerEvent::Used { user, possession } => {
                let owner = self.owners.entry(possession.clone()).or_insert_with(|| user.clone());
                if owner != user {
                    return Err(format!("{user} has deployed with {possession:?}, which belongs to {owner}"));
                }
            }
            OwnerEvent::Denied { user, possession, why } => {
                if self.owners.get(possession).is_none_or(|owner| owner == user) {
                    return Err(format!("{user} is denied {possession:?}, which no other user has: {why}"));
                }
                self.refusals += 1;
            }
        }
        Ok(())
    }
}

impl Checker for Owners {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Owner(event) = &observation.seen else { return Ok(()) };
        self.check(event).map_err(|what| unsafe_at(NAME, observation.at_ns, what))
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!("{} names and images stayed with their owners", self.owners.len());
        Ok(Verified { checker: NAME.into(), claim, events: self.refusals, undecided: 0 })
    }
}
