//! The record of an image: where it comes from, and which nodes have it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::{Blob, Platform};
use crate::access::Actor;
use crate::image::ImageReference;

/// A name that always stands for the same image: `NAME@DIGEST`, or the `NAME:HASH` that a deploy
/// gives to a build.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct ImageKey(ImageReference);

impl ImageKey {
    /// Drops the tag of a reference with a digest.
    pub fn of(image: &ImageReference) -> Self {
        Self(image.without_tag().unwrap_or_else(|| image.clone()))
    }

    pub fn image(&self) -> &ImageReference {
        &self.0
    }
}

impl fmt::Display for ImageKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.familiar())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ImageOrigin {
    /// The digest is its registry's.
    Pulled,
    Built,
    Pushed(Actor),
    /// A deploy has found it on a host, and in no registry. The digest is its id there.
    Found,
}

/// How an image has come into the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ImageSource {
    pub origin: ImageOrigin,
    /// The tag that has led to it.
    pub tag: Option<ImageReference>,
    pub node: NodeId,
    /// For people only.
    pub unix_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ImageRecord {
    pub source: ImageSource,
    /// A newer record has a higher one.
    pub number: u64,
    pub variants: BTreeMap<Platform, Variant>,
    /// The nodes whose recovery points have containers of it.
    pub for_points: BTreeSet<NodeId>,
    pub unneeded_since: Option<LogTime>,
}

/// An image on one platform.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Variant {
    /// The node that pulls, builds or exports it.
    pub claim: Option<NodeId>,
    /// The last nodes that could not bring or copy it, with their reasons; the oldest first.
    pub failures: Vec<(NodeId, String)>,
    pub content: Option<Content>,
}

/// The blobs of a variant.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Content {
    pub listing: Blob,
    /// Of all its layers, as they are stored.
    pub bytes: u64,
    /// The nodes that must keep them, and whether each has synced them all.
    pub holders: BTreeMap<NodeId, bool>,
}

impl Content {
    /// The holders that have synced all blobs.
    pub fn copies(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.holders.iter().filter(|(_, is_synced)| **is_synced).map(|(node, _)| *node)
    }
}

impl ImageRecord {
    pub fn is_pushed(&self) -> bool {
        matches!(self.source.origin, ImageOrigin::Pushed(_))
    }

    /// The variant for a host, or for the value of `--platform`.
    pub fn variant_for(&self, platform: &Platform) -> Option<&Variant> {
        let mut alike = self.variants.iter().filter(|(it, _)| self.is_pushed() && it.runs_on(platform));
        self.variants.get(platform).or_else(|| Some(alike.next()?.1))
    }

    pub fn contents(&self) -> impl Iterator<Item = (&Platform, &Content)> {
        self.variants.iter().filter_map(|(platform, it)| Some((platform, it.content.as_ref()?)))
    }
}
