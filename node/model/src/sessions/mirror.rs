//! The mirrored images of a session: which volumes are in which image, and where its copies are.
//! `docs/design/mirror.md` explains the whole. Since release 0.30.0.
//!
//! Only a job puts a volume into an image, and always under the name of a generation. So images
//! need no rules of their own for undo and expiry: an image stays for as long as it has a volume.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;
pub use longshore_mirror::{Change as RecordChange, CopyId as ImageCopyId, Member, Mode, Proposal, Record};

use super::record::Session;
use crate::added::Added;
use crate::operations::Kept;

/// The most that `size` can reserve.
pub const IMAGE_BYTES_MAX: u64 = longshore_mirror::IMAGE_BYTES_MAX;
/// A node that could not keep a copy is not chosen again for this long, if there is another.
const FAULT_COUNTS_MS: u64 = 600_000;
/// The pause after a conversion has failed before it stopped a container.
const CONVERSION_RETRY_MS: u64 = 60_000;
/// The same after one that has stopped containers. A deploy ends both pauses.
const DISRUPTIVE_RETRY_MS: u64 = 24 * 3_600_000;

/// What `mirror:` in a compose file asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct MirrorSetting {
    /// The least size of the image.
    pub size_bytes: u64,
}

/// The part of a session's record that is about mirrored images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Mirroring {
    /// Oldest first.
    pub images: Vec<MirroredImage>,
    /// The copies that their nodes have yet to delete. Nothing else lets a node delete one.
    pub discarded: Vec<DiscardedCopy>,
    /// The last conversion, if it has failed, and no job has replaced the volumes since.
    pub failed_conversion: Option<FailedConversion>,
}

/// An ext4 file system with volumes, and its copies.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct MirroredImage {
    pub record: Record,
    /// The size with which it was created.
    pub size_bytes: u64,
    /// For each volume: its name on the home's engine, and its folder in the image.
    pub volumes: BTreeMap<String, String>,
    /// When the image was created or promoted, or `in_sync` has last changed.
    pub since: LogTime,
    pub since_ms: u64,
    /// What keeps the home from serving its copy, and other nodes from being the mirror.
    pub faults: BTreeMap<NodeId, (CopyFault, LogTime)>,
    /// The fleet has promoted its mirror without a loss, so it expires early.
    pub is_spare: Added<bool, 2>,
    /// Its mirror was promoted, and its host has yet to tell whether it went on alone.
    pub superseded: Option<Superseded>,
}

/// What is wrong with a copy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CopyFault {
    pub kind: CopyFaultKind,
    /// In words.
    pub why: String,
}

/// What can cure a [`CopyFault`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum CopyFaultKind {
    /// The host lacks something, such as FUSE or space.
    Host,
    /// The files of the copy are gone or damaged.
    Lost,
    /// The data may be wrong, so only an operator decides what becomes of it.
    Doubted,
}

/// A promotion, as the image that it has left on the old home remembers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Superseded {
    pub seal: Seal,
    /// The retained generation that has the old volumes.
    pub generation: u32,
    pub switched: LogTime,
    pub switched_ms: u64,
}

/// A mirror that is ready for its promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Seal {
    /// The version of the record in which it takes no more writes.
    pub version: u64,
    /// It has all synced writes until this time of its host's wall clock.
    pub whole_until_ms: u64,
}

/// A copy that no image needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DiscardedCopy {
    pub member: Member,
    /// A copy that knows a later term has data of which this log knows nothing.
    pub term: u64,
}

/// Why the volumes are not where the setting wants them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FailedConversion {
    pub error: String,
    pub ended: LogTime,
    /// It has stopped containers.
    pub was_disruptive: bool,
}

/// What a node tells the log about the image whose home has the copy `image`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum MirrorChange {
    /// From the home. Only a job promotes.
    Propose {
        image: ImageCopyId,
        proposal: Proposal,
    },
    /// A copy knows a later record than the log, which was restored from a catalog or a snapshot.
    Adopt(Record),
    Fault {
        image: ImageCopyId,
        node: NodeId,
        fault: Option<CopyFault>,
    },
    /// From a former home: whether it may have answered syncs that its promoted mirror lacks.
    Settle {
        image: ImageCopyId,
        has_own_writes: bool,
    },
    /// A discarded copy no longer exists.
    Forget(ImageCopyId),
}

impl MirroredImage {
    /// The copy of the home, by which commands name the image.
    pub fn id(&self) -> ImageCopyId {
        self.record.home.copy
    }

    pub fn home(&self) -> NodeId {
        NodeId(self.record.home.node)
    }

    pub fn mirror(&self) -> Option<NodeId> {
        self.record.mirror.map(|mirror| NodeId(mirror.node))
    }

    /// The copy that the record gives to a node.
    pub fn copy_on(&self, node: NodeId) -> Option<ImageCopyId> {
        let mut members = self.record.mirror.iter().chain([&self.record.home]);
        members.find(|member| member.node == node.0).map(|member| member.copy)
    }

    pub fn fault_of(&self, node: NodeId) -> Option<&CopyFault> {
        self.faults.get(&node).map(|(fault, _)| fault)
    }

    /// The node that should get a new copy, as the mirror. `candidates`: the nodes that could run
    /// the session, the best first. `is_given_up`: the present mirror has been of no use for long.
    pub fn next_mirror(&self, candidates: &[NodeId], is_given_up: bool, now: LogTime) -> Option<NodeId> {
        let is_promising = |node: &NodeId| {
            let has_failed = self.faults.get(node).is_some_and(|(_, at)| now.0 < at.0 + FAULT_COUNTS_MS);
            !has_failed && Some(*node) != self.mirror()
        };
        let other = candidates.iter().copied().find(is_promising);
        let Some(present) = self.mirror() else { return other.or(candidates.first().copied()) };

        match self.fault_of(present).map(|fault| fault.kind) {
            // It may be the one with the right data.
            Some(CopyFaultKind::Doubted) => None,
            Some(CopyFaultKind::Lost) => other.or(candidates.contains(&present).then_some(present)),
            Some(CopyFaultKind::Host) => other,
            None if is_given_up => other,
            None => None,
        }
    }
}

impl Session {
    /// `None`: its compose file asks for no mirror.
    pub fn mirror_setting(&self) -> Option<MirrorSetting> {
        *self.backup.settings.mirror
    }

    /// The image that has this volume of that node.
    pub fn image_with(&self, node: NodeId, volume: &str) -> Option<&MirroredImage> {
        self.mirroring.images.iter().find(|image| image.home() == node && image.volumes.contains_key(volume))
    }

    /// Whether an image has a volume of the present generation.
    pub fn uses_image(&self, image: &MirroredImage) -> bool {
        self.home == Some(image.home()) && self.volumes.values().any(|name| image.volumes.contains_key(name))
    }

    /// The image of the present generation. If a restore has left an unused volume in an older
    /// image, the volumes of `runs` decide.
    pub fn present_image(&self, runs: &[&Kept]) -> Option<&MirroredImage> {
        let in_use = self.mirroring.images.iter().filter(|image| self.uses_image(image));
        in_use.max_by_key(|image| {
            runs.iter().flat_map(|run| run.volumes()).filter(|name| image.volumes.contains_key(*name)).count()
        })
    }

    /// The given names of the volumes of `runs` that the present image lacks.
    pub fn volumes_outside_the_image<'a>(&'a self, runs: &[&'a Kept]) -> Vec<&'a str> {
        let image = self.present_image(runs);
        let is_outside = |name: &&str| image.is_none_or(|image| !image.volumes.contains_key(*name));
        let outside = runs.iter().flat_map(|run| run.volumes()).filter(is_outside);
        let mut names = Vec::from_iter(outside.map(|name| self.given_name(name)));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The image that has all volumes of `runs`. Only such a one takes over without a loss.
    pub fn whole_image(&self, runs: &[&Kept]) -> Option<&MirroredImage> {
        let is_whole = !runs.is_empty() && self.volumes_outside_the_image(runs).is_empty();
        if is_whole { self.present_image(runs) } else { None }
    }

    /// Whether a move on the same host must bring volumes into an image, or out of one.
    pub fn needs_conversion(&self, runs: &[&Kept]) -> bool {
        let Some(home) = runs.first().map(|run| run.copies[0].node) else { return false };
        if self.mirror_setting().is_some() {
            return self.whole_image(runs).is_none();
        }
        runs.iter().flat_map(|run| run.volumes()).any(|name| self.image_with(home, name).is_some())
    }

    /// Whether the last conversion has failed too recently for another.
    pub fn conversion_must_pause(&self, now: LogTime) -> bool {
        self.mirroring.failed_conversion.as_ref().is_some_and(|failed| {
            let pause_ms = if failed.was_disruptive { DISRUPTIVE_RETRY_MS } else { CONVERSION_RETRY_MS };
            now.0 < failed.ended.0 + pause_ms
        })
    }

    /// The nodes that may not know yet what the record wants of their copies.
    pub fn nodes_with_mirror_work(&self) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(self.mirroring.discarded.iter().map(|copy| NodeId(copy.member.node)));
        for image in &self.mirroring.images {
            let is_settled = if self.uses_image(image) {
                image.record.in_sync
            } else {
                image.record.mirror.is_none() && image.superseded.is_none()
            };
            if !is_settled {
                nodes.push(image.home());
                nodes.extend(image.mirror());
            }
        }
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}
