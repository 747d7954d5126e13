//! Problems that only one node can see, such as a port that is in use on its host. It puts them on
//! record, so that `health` shows them on every node. Since release 0.16.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::membership::Membership;

/// Most troubles of a node, and most bytes of each of their texts. With them, 1,000 nodes stay
/// below 20 MiB.
pub const TROUBLES_MAX: usize = 12;
const TEXT_BYTES_MAX: usize = 500;

/// A problem of `health`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Trouble {
    pub code: String,
    pub what: String,
    pub remedy: String,
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Troubles(BTreeMap<NodeId, Vec<Trouble>>);

impl Troubles {
    /// What the record keeps of a list.
    pub fn clipped(mut all: Vec<Trouble>) -> Vec<Trouble> {
        all.truncate(TROUBLES_MAX);
        for text in all.iter_mut().flat_map(|it| [&mut it.code, &mut it.what, &mut it.remedy]) {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        all
    }

    pub(super) fn set(&mut self, node: NodeId, all: Vec<Trouble>, membership: &Membership) {
        self.0.insert(node, Self::clipped(all));
        self.0.retain(|node, all| {
            !all.is_empty() && membership.get(*node).is_some_and(|it| it.standing.is_member())
        });
    }

    /// What a node has last reported.
    pub fn of(&self, node: NodeId) -> &[Trouble] {
        self.0.get(&node).map_or(&[], Vec::as_slice)
    }
}
