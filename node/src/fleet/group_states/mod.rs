//! Group images: the serialized states of Raft groups, for snapshots of the fleet. An image comes
//! from this node's replica or from another node that has one.

mod calls;
mod fetching;
mod holder;
#[cfg(test)]
mod recorded_tests;

pub(crate) use fetching::{GroupImageError, GroupImageFetcher, SavedGroup};
pub(crate) use holder::GroupStates;
