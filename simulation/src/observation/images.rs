//! What the profile `images` sees of images: on disks, in engines, and on record.
//!
//! Images go by their [`version_of`], so that no name that the fleet gives them is trusted.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::HostId;

/// The copies that a needed image must have.
pub const COPIES: usize = 3;
/// The repository of the images that the operator pulls for their own use.
pub const USER_REPOSITORY: &str = "registry.example/tool";

/// The name that the operator has written into the configuration of an image: the tag that it was
/// published under, or the value of the `LABEL` that ends its build.
pub fn version_of(config: &[u8]) -> String {
    let config: serde_json::Value = serde_json::from_slice(config).expect("a configuration is JSON");
    config["comment"].as_str().and_then(|text| text.rsplit('=').next()).unwrap_or_default().to_owned()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ImageEvent {
    /// From now on, the operator's acknowledged commands certainly need these images.
    Needed(BTreeSet<String>),
    /// The images of which a disk has all blobs intact. `is_fault`: a fault has just damaged some.
    Copies { host: HostId, images: BTreeSet<String>, is_fault: bool },
    /// The holders that the control group has recorded, and whether each has synced. `released`:
    /// members that had synced, and no longer need to keep it.
    Holders { image: String, holders: BTreeMap<HostId, bool>, released: BTreeSet<HostId> },
    /// The control group has dropped its record.
    Forgotten { image: String },
    /// `image`: its name in the request.
    Loaded { host: HostId, image: String, error: Option<String> },
    /// A node has removed it from its engine.
    Removed { host: HostId, image: String },
    /// After the faults: all hosts have got this image by one operation.
    Spread { image: String },
    /// After the faults: something has not happened in time.
    Stuck(String),
}

/// What a host has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holdings {
    pub host: HostId,
    /// As blobs.
    pub stored: BTreeSet<String>,
    /// Blobs of no image that may be needed.
    pub stray_blobs: usize,
    /// In its engine.
    pub loaded: BTreeSet<String>,
}
