//! What an operator and a thief see of rotations.

use std::collections::BTreeSet;

use serde::Serialize;

/// The keys of one node. They are numbered as the rotations that made them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Keys {
    pub node: u64,
    /// The last rotation of which it has told the fleet that it has taken a step.
    pub confirmed: u32,
    /// The last rotation, if that has ended.
    pub ended: Option<u32>,
    pub newest: u32,
    pub encrypts_with: u32,
    /// The members that the last rotation did not leave out.
    pub present: BTreeSet<u64>,
    /// The oldest key that can sign a certificate for a new node, which this one accepts.
    pub admits_strangers_of: Option<u32>,
    /// Whether it accepts another key for a member, which its own authority has signed.
    pub admits_impostor: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum RotationEvent {
    Looked(Keys),
    /// After the faults: the containers of a project with a secret, before a rotation and after the
    /// same deploy once more.
    Redeployed {
        before: Vec<String>,
        after: Vec<String>,
    },
    /// What the operator could not do after the faults.
    Stuck(String),
}
