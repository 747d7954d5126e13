//! Checks rotations of the keys. The rules:
//!
//! - A node that has confirmed a step never again accepts a stranger of an older authority, nor
//!   another key for a member. That holds across restarts.
//! - No node encrypts with a key that a present member lacks.
//! - After a rotation, nodes encrypt with its key.
//! - A rotation replaces no container, nor does the next deploy.
//! - Liveness: after the faults a rotation ends, with all members.

use std::collections::BTreeMap;

use super::unsafe_at;
use crate::observation::rotation::{Keys, RotationEvent};
use crate::observation::{Checker, Observation, Property, Seen, Verified, Violation};

const NAME: &str = "rotation";

/// Checks key rotations against the rules at the top of this file.
#[derive(Debug, Default)]
pub struct Rotations {
    /// The highest that each node has ever shown.
    confirmed: BTreeMap<u64, u32>,
    newest: BTreeMap<u64, u32>,
    in_use: u32,
    looks: u64,
}

fn raise(highest: &mut BTreeMap<u64, u32>, node: u64, value: u32) -> u32 {
    *highest.entry(node).and_modify(|it| *it = value.max(*it)).or_insert(value)
}

impl Rotations {
    fn check(&mut self, keys: &Keys) -> Result<(), String> {
        let (node, used) = (keys.node, keys.encrypts_with);
        let confirmed = raise(&mut self.confirmed, node, keys.confirmed);
        raise(&mut self.newest, node, keys.newest);
        self.looks += 1;
        if let Some(key) = keys.admits_strangers_of.filter(|key| *key < confirmed) {
            return Err(format!("n{node} trusts authority {key}, and has confirmed rotation {confirmed}"));
        }
        if keys.admits_impostor && confirmed > 0 {
            return Err(format!("n{node} accepts another key for a member"));
        }
        if let Some(ended) = keys.ended.filter(|ended| *ended != used) {
            return Err(format!("n{node} encrypts with key {used} after rotation {ended}"));
        }
        if used > self.in_use {
            self.in_use = used;
            if let Some(other) = keys.present.iter().find(|it| self.newest.get(it) < Some(&used)) {
                return Err(format!("n{node} encrypts with key {used}, which n{other} lacks"));
            }
        }
        Ok(())
    }
}

impl Checker for Rotations {
    fn name(&self) -> &'static str {
        NAME
    }

    fn see(&mut self, observation: &Observation) -> Result<(), Violation> {
        let Seen::Rotation(event) = &observation.seen else { return Ok(()) };
        let is_unsafe = |what: String| unsafe_at(NAME, observation.at_ns, what);
        match event {
            RotationEvent::Looked(keys) => self.check(keys).map_err(is_unsafe),
            RotationEvent::Redeployed { before, after } if before != after || before.is_empty() => {
                Err(is_unsafe(format!("{before:?} ran before a rotation, and {after:?} after it")))
            }
            RotationEvent::Redeployed { .. } => Ok(()),
            RotationEvent::Stuck(what) => {
                Err(Violation { promise: Property::Liveness, ..is_unsafe(what.clone()) })
            }
        }
    }

    fn finish(&mut self) -> Result<Verified, Violation> {
        let claim = format!("{} rotations have locked out the keys before them", self.in_use);
        Ok(Verified { checker: NAME.into(), claim, events: self.looks, undecided: 0 })
    }
}
