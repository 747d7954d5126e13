//! Which nodes keep the blobs of an image.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::NodeId;

use super::ImageKey;
use crate::operations::placement::lot;

pub const COPIES: usize = 3;
/// With fewer, an image is at risk.
pub const COPIES_MIN: usize = 2;

/// A member of the fleet, as a place for blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Storer {
    pub node: NodeId,
    pub zone: Option<String>,
    /// It answers at this moment.
    pub is_alive: bool,
    /// It has been dead for long, leaves the fleet, or has failed to store this image.
    pub is_unfit: bool,
    /// It holds another version of the image, and so most of its layers.
    pub has_relative: bool,
}

/// The next holders. `present` tells which have synced their copy. An unfit one keeps its copy
/// until the others have theirs, and while no node can take its place.
pub fn choose_holders(
    key: &ImageKey,
    present: &BTreeMap<NodeId, bool>,
    members: &[Storer],
) -> BTreeSet<NodeId> {
    let has_copy = |it: &Storer| present.get(&it.node) == Some(&true);
    // By repository, so that its versions meet on the same nodes.
    let name = key.image().name();
    let mut left = Vec::from_iter(members.iter().filter(|it| present.contains_key(&it.node)));
    if left.iter().filter(|it| !it.is_unfit).count() < COPIES {
        left.extend(members.iter().filter(|it| it.is_alive && !present.contains_key(&it.node)));
    }
    let mut chosen: Vec<&Storer> = Vec::new();
    while chosen.len() < COPIES {
        let rank = |it: &Storer| {
            let shares_zone = chosen.iter().any(|other| other.zone == it.zone);
            let luck = lot(&[name.as_bytes(), &it.node.0.to_le_bytes()]);
            let (is_lost, is_new) = (it.is_unfit && !it.is_alive, !present.contains_key(&it.node));
            (it.is_unfit, is_lost, !has_copy(it), is_new, shares_zone, !it.has_relative, luck)
        };
        let Some(best) = (0..left.len()).min_by_key(|at| rank(left[*at])) else { break };
        chosen.push(left.swap_remove(best));
    }
    longshore_core::mutant!("release-holders-early" => left.clear());
    if !chosen.iter().all(|it| has_copy(it) && it.is_alive) {
        chosen.extend(left.into_iter().filter(|it| has_copy(it)));
    }
    chosen.iter().map(|it| it.node).collect()
}
