//! Stores the trees and the root after the last round.

use std::collections::BTreeSet;

use super::Scanner;
use crate::PointError;
use crate::files::Kind;
use crate::pack::Pack;
use crate::root::{BLOBS_VOLUME, Root};
use crate::tree::{Entry, Tree};

impl Scanner {
    /// Stores the trees after the last round, whose jobs must all be absorbed. Returns the root, its
    /// stored form, and the last packs.
    ///
    /// # Errors
    /// [`PointError::TooLarge`], or [`PointError::Tar`] if a tar has not ended.
    pub fn finish(mut self, payload: Vec<u8>) -> Result<(Root, Pack, Vec<Pack>), PointError> {
        assert!(self.unread().next().is_none(), "the last round is not complete");
        for volume in &mut self.volumes {
            drop_lost_links(&mut volume.tree.entries);
            volume.insert_tars()?;
        }
        let blobs = self.take_blobs();
        let volumes = self.volumes.iter().map(|volume| (volume.name.as_str(), &volume.tree));
        let (names, trees): (Vec<&str>, Vec<&Tree>) =
            volumes.chain(blobs.iter().map(|tree| (BLOBS_VOLUME, tree))).unzip();
        Root::complete(self.packer, &mut self.known_trees, names, trees, payload)
    }
}

/// Drops symbolic links that vanished before they were read, in a round with running containers.
fn drop_lost_links(entries: &mut Vec<Entry>) {
    let is_lost =
        |e: &&Entry| e.same_as.is_none() && e.stat.kind == Kind::Symlink && e.details.target.is_empty();
    let lost: BTreeSet<Vec<u8>> = entries.iter().filter(is_lost).map(|entry| entry.path.clone()).collect();
    entries.retain(|entry| !lost.contains(entry.same_as.as_ref().unwrap_or(&entry.path)));
}
