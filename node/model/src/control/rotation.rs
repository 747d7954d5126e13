//! Replaces the fleet's keys, in steps that every member confirms. Since release 0.17.0.
//!
//! The key of each authority for nodes is also a *data key*, from which those of secrets, cached
//! values and points derive. `docs/design/keys.md` has the reasons.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::membership::Membership;

use super::authority::AuthorityRecord;
use super::reply::{Refusal, RefusalKind};

/// Each leaves a key of 1 KiB on every node.
const ROTATIONS_MAX: usize = 4_096;

/// What the members do before they confirm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum RotationStep {
    /// They refuse all that only the old authorities vouch for. So no thief gets the new keys.
    Close,
    /// They take the new authorities, and can read what the new data key encrypts.
    Distribute,
    /// They encrypt with the new data key.
    Encrypt,
}

/// Something that the control group keeps encrypted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum SealedItem {
    Secret(String),
    Registry(String),
    /// Its URL. Since release 0.18.0.
    Receiver(String),
    /// Its credentials and its recovery key. Since release 0.21.0.
    Target(String),
}

/// A rotation, counted from 1, and its step.
pub type Stage = (u32, RotationStep);

/// Those with a [`Stage`] do nothing at another one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RotationCommand {
    /// `absent`: the members that it does not wait for.
    Begin {
        number: u32,
        absent: BTreeSet<NodeId>,
        unix_ms: u64,
    },
    /// A rotation that is under way no longer waits for these members.
    Excuse {
        number: u32,
        absent: BTreeSet<NodeId>,
    },
    Confirm {
        stage: Stage,
        node: NodeId,
    },
    /// Ends the first step. `users`: `None` if the fleet has no such authority.
    Install {
        number: u32,
        nodes: AuthorityRecord,
        users: Option<AuthorityRecord>,
    },
    /// Ends a later step.
    Advance(Stage),
    /// The same value under the new key, unless it has changed.
    Reseal {
        item: SealedItem,
        old: Vec<u8>,
        new: Vec<u8>,
    },
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Rotation {
    /// Oldest first. They stay, since the fleet cannot know which exported points need them.
    pub(super) retired: Vec<AuthorityRecord>,
    /// Of the last rotation that has begun, and the wall clock then.
    pub number: u32,
    pub unix_ms: u64,
    step: Option<RotationStep>,
    confirmed: BTreeSet<NodeId>,
    pub absent: BTreeSet<NodeId>,
    /// Their values are from before the last rotation.
    pub exposed: BTreeSet<SealedItem>,
    /// The ids of the access tokens that name an older authority.
    pub old_tokens: Vec<String>,
}

impl Rotation {
    /// `None`: no rotation is under way.
    pub fn stage(&self) -> Option<Stage> {
        self.step.map(|step| (self.number, step))
    }

    pub fn is_at(&self, step: RotationStep) -> bool {
        self.step == Some(step)
    }

    pub fn has_confirmed(&self, node: NodeId) -> bool {
        self.confirmed.contains(&node)
    }

    /// The members that keep the present step from ending.
    pub fn awaited<'a>(&'a self, membership: &'a Membership) -> impl Iterator<Item = NodeId> + 'a {
        let members = membership.members().map(|node| node.id).take_while(|_| self.step.is_some());
        members.filter(|node| !self.has_confirmed(*node) && !self.absent.contains(node))
    }

    /// A new node could not connect to members that still have the old authority.
    pub(super) fn check_open(&self) -> Result<(), Refusal> {
        let message = "the fleet is rotating its keys; `longshore rotate --status` shows what it waits for";
        if self.step.is_some() { Err(Refusal::new(RefusalKind::Busy, message)) } else { Ok(()) }
    }

    pub(super) fn begin(
        &mut self,
        number: u32,
        absent: BTreeSet<NodeId>,
        unix_ms: u64,
    ) -> Result<(), Refusal> {
        if self.step.is_some() || number != self.number + 1 {
            return Err(Refusal::new(RefusalKind::Conflict, "another rotation has begun"));
        }
        if self.retired.len() >= ROTATIONS_MAX {
            return Err(Refusal::new(RefusalKind::Conflict, "the fleet has had 4,096 rotations, its limit"));
        }
        (self.number, self.absent, self.unix_ms) = (number, absent, unix_ms);
        self.step = Some(RotationStep::Close);
        Ok(())
    }

    pub(super) fn confirm(&mut self, stage: Stage, node: NodeId) {
        if self.stage() == Some(stage) {
            self.confirmed.insert(node);
            self.absent.remove(&node);
        }
    }

    /// Returns whether that step has ended by this call.
    pub(super) fn advance(&mut self, stage: Stage, membership: &Membership) -> bool {
        let is_due = self.stage() == Some(stage) && self.awaited(membership).next().is_none();
        if is_due {
            self.confirmed.clear();
            self.step = match stage.1 {
                RotationStep::Close => Some(RotationStep::Distribute),
                RotationStep::Distribute => Some(RotationStep::Encrypt),
                RotationStep::Encrypt => None,
            };
        }
        is_due
    }
}
