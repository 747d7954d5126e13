//! Stores the trees and the root after the last round.

use std::collections::BTreeSet;

use super::Scanner;
use crate::PointError;
use crate::files::Kind;
use crate::pack::{Pack, cut};
use crate::root::{BLOBS_VOLUME, Root, VolumeSummary};
use crate::tree::{Entry, TREES_BYTES_MAX, Tree, encode};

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
        let encoded = encode(&trees);
        if encoded.len() > TREES_BYTES_MAX {
            return Err(PointError::TooLarge("list of files"));
        }
        let (mut chunks, mut rest) = (Vec::new(), &encoded[..]);
        while !rest.is_empty() {
            let (chunk, after) = rest.split_at(cut(rest));
            chunks.push(self.packer.add(chunk, &mut self.known_trees));
            rest = after;
        }
        self.packer.close();
        let used = trees.iter().flat_map(|tree| tree.chunks()).chain(&chunks).map(|chunk| chunk.pack);
        let used: BTreeSet<u32> = used.collect();
        let summary = |(name, tree): (&str, &Tree)| {
            let files = (tree.entries.len() as u64).saturating_sub(1);
            VolumeSummary { name: name.to_owned(), files, bytes: tree.bytes() }
        };
        let root = Root {
            volumes: names.into_iter().zip(trees).map(summary).collect(),
            trees: chunks,
            packs: self.packer.packs.into_iter().filter(|(number, _)| used.contains(number)).collect(),
            next_pack: self.packer.number,
            payload,
        };
        let stored = root.seal(&mut self.packer.sealer)?;
        Ok((root, stored, self.packer.finished))
    }
}

/// Drops symbolic links that vanished before they were read, in a round with running containers.
fn drop_lost_links(entries: &mut Vec<Entry>) {
    let is_lost =
        |e: &&Entry| e.same_as.is_none() && e.stat.kind == Kind::Symlink && e.details.target.is_empty();
    let lost: BTreeSet<Vec<u8>> = entries.iter().filter(is_lost).map(|entry| entry.path.clone()).collect();
    entries.retain(|entry| !lost.contains(entry.same_as.as_ref().unwrap_or(&entry.path)));
}
