//! The records of all images, and their commands.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::{Blob, Content, ImageKey, ImageNeed, ImageOrigin, ImageRecord, ImageSource, Platform, Variant};
use crate::image::ImageReference;

/// Every node has all records in memory.
pub const IMAGES_MAX: usize = 4_096;
pub const PLATFORMS_MAX: usize = 8;
const PLATFORM_BYTES_MAX: usize = 64;
const FAILURES_MAX: usize = 3;
const FAILURE_CHARS_MAX: usize = 400;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ImageCommand {
    pub key: ImageKey,
    pub change: ImageChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ImageChange {
    /// `source.node` begins to bring the image. Refused unless the variant is as that node has seen
    /// it: with this claim and this listing.
    Claim {
        platform: Platform,
        source: ImageSource,
        claim: Option<NodeId>,
        listing: Option<Blob>,
    },
    Variant(Platform, VariantChange),
    /// From then on, `source.tag` stands for this image.
    Push {
        source: ImageSource,
        contents: BTreeMap<Platform, Content>,
    },
    /// This pushed tag no longer stands for the image.
    Untag(ImageReference),
    /// A kept run has found the image under this tag.
    Tagged(ImageReference),
    ForPoints {
        node: NodeId,
        is_needed: bool,
    },
    /// What all groups have said.
    Needed(bool),
    /// Refused unless the record still has this number and is unneeded.
    Forget {
        number: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum VariantChange {
    /// Ends the node's claim.
    Publish {
        node: NodeId,
        content: Content,
    },
    /// The same, or says that a holder cannot store its copy.
    Fail {
        node: NodeId,
        why: String,
    },
    Synced {
        node: NodeId,
        listing: Blob,
        is_synced: bool,
    },
    /// Refused unless the holders are still `before`: one of them may have lost its copy.
    Holders {
        before: BTreeMap<NodeId, bool>,
        nodes: BTreeSet<NodeId>,
    },
}

/// A part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct StoredImages {
    records: BTreeMap<ImageKey, ImageRecord>,
    /// The newest push of each tag.
    pushed: BTreeMap<ImageReference, ImageKey>,
    revision: u64,
}

/// The texts are part of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("the image's record has changed")]
    Changed,
    #[error("the fleet has no such image")]
    Unknown,
    #[error("{0}")]
    Invalid(String),
}

fn unchanged(is_so: bool) -> Result<(), ImageError> {
    is_so.then_some(()).ok_or(ImageError::Changed)
}

impl StoredImages {
    /// Counts the changes.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn get(&self, key: &ImageKey) -> Option<&ImageRecord> {
        self.records.get(key)
    }

    pub fn all(&self) -> impl Iterator<Item = (&ImageKey, &ImageRecord)> {
        self.records.iter()
    }

    /// A tag with the digest of its newest push.
    pub fn pushed(&self, tag: &ImageReference) -> Option<ImageReference> {
        tag.with_digest(self.pushed.get(tag)?.image().digest()?).ok()
    }

    /// Each pushed tag, with its newest push.
    pub fn pushes(&self) -> impl Iterator<Item = (&ImageReference, &ImageKey)> {
        self.pushed.iter()
    }

    /// The newest stored image to which a tag has led.
    pub fn last_of(&self, tag: &ImageReference) -> Option<&ImageKey> {
        let stored = self.of_repository(tag).filter(|(_, it)| it.contents().next().is_some());
        let tagged = stored.filter(|(_, it)| it.source.tag.as_ref() == Some(tag));
        tagged.max_by_key(|(_, record)| record.number).map(|(key, _)| key)
    }

    /// The other versions of an image, and itself.
    pub fn of_repository(
        &self,
        image: &ImageReference,
    ) -> impl Iterator<Item = (&ImageKey, &ImageRecord)> + use<'_> {
        let from = ImageKey::of(image);
        let (before, after) = (self.records.range(..&from).rev(), self.records.range(&from..));
        let is_same = move |(key, _): &(&ImageKey, _)| {
            let (other, image) = (key.image(), from.image());
            other.registry() == image.registry() && other.repository() == image.repository()
        };
        before.take_while(is_same.clone()).chain(after.take_while(is_same))
    }

    /// The key of the image that a need stands for. It may have no record.
    pub fn key_for(&self, need: &ImageNeed) -> Option<ImageKey> {
        match need.origin {
            Some(_) => Some(ImageKey::of(&need.image)),
            None => self.pushed.get(&need.image).or_else(|| self.last_of(&need.image)).cloned(),
        }
    }

    /// The images that must stay, given the needs of all groups.
    pub fn needed(&self, needs: &[ImageNeed]) -> BTreeSet<ImageKey> {
        let for_points = self.all().filter(|(_, it)| !it.for_points.is_empty()).map(|(key, _)| key);
        let own = for_points.chain(self.pushed.values()).cloned();
        needs.iter().filter_map(|need| self.key_for(need)).chain(own).collect()
    }

    pub(crate) fn apply(&mut self, command: ImageCommand, now: LogTime) -> Result<(), ImageError> {
        let ImageCommand { key, change } = command;
        match change {
            ImageChange::Claim { platform, source, claim, listing } => {
                let known = self.get(&key).and_then(|it| it.variants.get(&platform));
                let present = known.and_then(|it| Some(it.content.as_ref()?.listing));
                unchanged(known.and_then(|it| it.claim) == claim && present == listing)?;
                let record = self.open(&key, &source, [&platform])?;
                record.variants.entry(platform).or_default().claim = Some(source.node);
            }
            ImageChange::Variant(platform, change) => {
                self.record(&key)?.variants.get_mut(&platform).ok_or(ImageError::Unknown)?.apply(change)?;
            }
            ImageChange::Push { source, contents } => self.push(key, source, contents)?,
            ImageChange::Untag(tag) => self.pushed.retain(|other, newest| (other, &*newest) != (&tag, &key)),
            ImageChange::Tagged(tag) => {
                let (number, record) = (self.revision, self.record(&key)?);
                (record.source.tag, record.number, record.unneeded_since) = (Some(tag), number, None);
            }
            ImageChange::ForPoints { node, is_needed: true } => {
                let record = self.record(&key)?;
                record.for_points.insert(node);
                record.unneeded_since = None;
            }
            ImageChange::ForPoints { node, is_needed: false } => {
                self.record(&key)?.for_points.remove(&node);
            }
            ImageChange::Needed(true) => self.record(&key)?.unneeded_since = None,
            ImageChange::Needed(false) => {
                unchanged(self.pushed.values().all(|newest| *newest != key))?;
                let record = self.record(&key)?;
                unchanged(record.for_points.is_empty())?;
                record.unneeded_since.get_or_insert(now);
            }
            ImageChange::Forget { number } => {
                let record = self.record(&key)?;
                unchanged(record.number == number && record.unneeded_since.is_some())?;
                self.records.remove(&key);
            }
        }
        self.revision += 1;
        Ok(())
    }

    fn record(&mut self, key: &ImageKey) -> Result<&mut ImageRecord, ImageError> {
        self.records.get_mut(key).ok_or(ImageError::Unknown)
    }

    /// The record, which counts as new and needed. Changes nothing if it fails.
    fn open<'a>(
        &mut self,
        key: &ImageKey,
        source: &ImageSource,
        platforms: impl IntoIterator<Item = &'a Platform>,
    ) -> Result<&mut ImageRecord, ImageError> {
        let mut all = BTreeSet::from_iter(platforms.into_iter().cloned());
        all.extend(self.get(key).iter().flat_map(|it| it.variants.keys().cloned()));
        if all.len() > PLATFORMS_MAX || all.iter().any(|it| it.as_str().len() > PLATFORM_BYTES_MAX) {
            let why = format!("an image has at most {PLATFORMS_MAX} platforms of {PLATFORM_BYTES_MAX} bytes");
            return Err(ImageError::Invalid(why));
        }
        if self.records.len() >= IMAGES_MAX && self.get(key).is_none() {
            let why = format!("the fleet stores {IMAGES_MAX} images, its limit; run `longshore image prune`");
            return Err(ImageError::Invalid(why));
        }
        let record = self.records.entry(key.clone()).or_insert_with(|| ImageRecord {
            source: source.clone(),
            number: 0,
            variants: BTreeMap::new(),
            for_points: BTreeSet::new(),
            unneeded_since: None,
        });
        (record.number, record.unneeded_since) = (self.revision, None);
        Ok(record)
    }

    fn push(
        &mut self,
        key: ImageKey,
        source: ImageSource,
        contents: BTreeMap<Platform, Content>,
    ) -> Result<(), ImageError> {
        let (ImageOrigin::Pushed(_), Some(tag)) = (&source.origin, source.tag.clone()) else {
            return Err(ImageError::Invalid("a push needs a tag".to_owned()));
        };
        if self.pushed.len() >= IMAGES_MAX && !self.pushed.contains_key(&tag) {
            let why = format!("the fleet has {IMAGES_MAX} pushed tags, its limit; run `longshore image rm`");
            return Err(ImageError::Invalid(why));
        }
        let record = self.open(&key, &source, contents.keys())?;
        record.source = source;
        for (platform, content) in contents {
            record.variants.entry(platform).or_default().publish(content);
        }
        self.pushed.insert(tag, key);
        Ok(())
    }
}

impl Variant {
    fn publish(&mut self, mut content: Content) {
        if let Some(same) = self.content.take().filter(|it| it.listing == content.listing) {
            content.holders.extend(same.copies().map(|node| (node, true)));
        }
        *self = Self { content: Some(content), ..Self::default() };
    }

    fn apply(&mut self, change: VariantChange) -> Result<(), ImageError> {
        match change {
            VariantChange::Publish { node, content } => {
                unchanged(self.claim == Some(node))?;
                self.publish(content);
            }
            VariantChange::Fail { node, why } => {
                let lacks_its_copy =
                    self.content.as_ref().is_some_and(|it| it.holders.get(&node) == Some(&false));
                unchanged(self.claim.take_if(|it| *it == node).is_some() || lacks_its_copy)?;
                self.failures.retain(|(other, _)| *other != node);
                self.failures.push((node, why.chars().take(FAILURE_CHARS_MAX).collect()));
                self.failures.drain(..self.failures.len().saturating_sub(FAILURES_MAX));
            }
            VariantChange::Synced { node, listing, is_synced } => {
                let content = self.content.as_mut().filter(|it| it.listing == listing);
                *content.and_then(|it| it.holders.get_mut(&node)).ok_or(ImageError::Unknown)? = is_synced;
                self.failures.retain(|(other, _)| *other != node);
            }
            VariantChange::Holders { before, nodes } => {
                let content = self.content.as_mut().ok_or(ImageError::Unknown)?;
                unchanged(content.holders == before)?;
                content.holders = nodes.into_iter().map(|it| (it, before.get(&it) == Some(&true))).collect();
            }
        }
        Ok(())
    }
}
