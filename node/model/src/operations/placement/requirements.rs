//! The requirements of a request for its nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use unicode_normalization::UnicodeNormalization;

use super::super::load::Load;
use super::candidate::{Candidate, Ineligible};

/// Most requirements of each kind in one request.
pub const REQUIREMENTS_MAX: usize = 64;

/// A label that a node must have: `KEY=VALUE`, or `KEY` with any value.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LabelRequirement {
    pub key: String,
    pub value: Option<String>,
}

impl LabelRequirement {
    pub(crate) fn is_met_by(&self, labels: &BTreeMap<String, String>) -> bool {
        let value = labels.get(&self.key);
        // Operating systems encode letters such as `ü` differently, as one or two characters.
        let is_equal = |wanted: &String, value: &String| wanted == value || wanted.nfc().eq(value.nfc());
        value.is_some_and(|value| self.value.as_ref().is_none_or(|wanted| is_equal(wanted, value)))
    }
}

impl FromStr for LabelRequirement {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Some(value.to_owned())),
            None => (text, None),
        };
        match key.is_empty() {
            true => Err(format!("{text:?} is not a label such as disk=ssd, or disk for any value")),
            false => Ok(Self { key: key.to_owned(), value }),
        }
    }
}

impl fmt::Display for LabelRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{}={value}", self.key),
            None => f.write_str(&self.key),
        }
    }
}

/// Requirements and preferences for nodes. Every node meets the default value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Requirements {
    /// The node must have all of these.
    pub labels: Vec<LabelRequirement>,
    /// The node must be in one of these, if any are given.
    pub zones: Vec<String>,
    /// Minimum number of processors, and bytes of memory, of the host.
    pub cpus: u32,
    pub memory_bytes: u64,
    /// Minimum free bytes on the engine's disk.
    pub storage_bytes: u64,
    /// Architecture of the engine in Docker's spelling: `amd64`, `arm64`.
    pub arch: Option<String>,
    /// The engine must have all of these capabilities, such as `runtime:runc`.
    pub capabilities: Vec<String>,
    /// Eligible nodes in this zone are chosen first. Excludes no node.
    pub preferred_zone: Option<String>,
}

impl Requirements {
    /// Whether a requirement concerns the [`Capacity`](super::Capacity) that engines report.
    pub fn ask_for_capacity(&self) -> bool {
        self.cpus > 0 || self.memory_bytes > 0 || self.arch.is_some() || !self.capabilities.is_empty()
    }
}

/// Where work may run. Also applies when it moves because its node died or is drained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct PlacementConstraints {
    /// Only these nodes, if any are given.
    pub on: Vec<NodeId>,
    pub requirements: Requirements,
}

impl Candidate {
    /// Whether work with these constraints can go to the node.
    pub(crate) fn meets(&self, places: &PlacementConstraints) -> bool {
        let is_named = places.on.is_empty() || places.on.contains(&self.node);
        is_named && self.ineligibility(&places.requirements).is_none()
    }

    /// Why the node is not eligible, if so. A requirement that it certainly misses comes before one
    /// whose result is unknown.
    pub(crate) fn ineligibility(&self, wanted: &Requirements) -> Option<Ineligible> {
        let is_in_zone =
            wanted.zones.is_empty() || self.zone.as_ref().is_some_and(|z| wanted.zones.contains(z));
        if let Some(label) = wanted.labels.iter().find(|label| !label.is_met_by(&self.labels)) {
            return Some(Ineligible::Unfit(match self.labels.get(&label.key) {
                Some(value) => format!("has {}={value}", label.key),
                None => format!("has no label {}", label.key),
            }));
        }
        if !is_in_zone {
            return Some(Ineligible::Unfit(match &self.zone {
                Some(zone) => format!("is in zone {zone}"),
                None => "is in no zone".to_owned(),
            }));
        }
        let reasons = [self.unable.clone(), self.missing_capacity(wanted), self.missing_disk_space(wanted)];
        let certain = reasons.iter().flatten().find(|reason| matches!(reason, Ineligible::Unfit(_)));
        certain.or_else(|| reasons.iter().flatten().next()).cloned()
    }

    fn missing_capacity(&self, wanted: &Requirements) -> Option<Ineligible> {
        let Requirements { cpus, memory_bytes, arch, capabilities, .. } = wanted;
        if !wanted.ask_for_capacity() {
            return None;
        }
        let Some(has) = &self.capacity else {
            return Some(Ineligible::Untold("has not reported its capacity yet".to_owned()));
        };
        if has.cpus < *cpus {
            return Some(Ineligible::Unfit(format!("has {} processors", has.cpus)));
        }
        if has.memory_bytes < *memory_bytes {
            return Some(Ineligible::Unfit(format!("has {} MiB of memory", has.memory_bytes >> 20)));
        }
        if arch.as_ref().is_some_and(|arch| arch_of_go(arch) != arch_of_go(&has.arch)) {
            return Some(Ineligible::Unfit(format!("is {}", has.arch)));
        }
        let missing = capabilities.iter().find(|name| !has.capabilities.contains(*name))?;
        Some(Ineligible::Unfit(format!("lacks {missing}")))
    }

    fn missing_disk_space(&self, wanted: &Requirements) -> Option<Ineligible> {
        if wanted.storage_bytes == 0 {
            return None;
        }
        match self.load.as_ref().and_then(Load::disk_free) {
            None => Some(Ineligible::Untold("has not reported its free disk space yet".to_owned())),
            Some(free) if free < wanted.storage_bytes => {
                Some(Ineligible::Unfit(format!("has {} MiB of its disk free", free >> 20)))
            }
            Some(_) => None,
        }
    }
}

/// Converts an architecture to Go's spelling, which Docker's registries use. Some engines report
/// the kernel's spelling.
pub fn arch_of_go(arch: &str) -> &str {
    match arch {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i686" => "386",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_match_in_any_unicode_normal_form() {
        let labels = BTreeMap::from([("ort".to_owned(), "Z\u{fc}rich".to_owned())]);
        for (text, is_met) in
            [("ort=Zu\u{308}rich", true), ("ort=Z\u{fc}rich", true), ("ort", true), ("ort=Zurich", false)]
        {
            let wanted: LabelRequirement = text.parse().unwrap();
            assert_eq!(wanted.is_met_by(&labels), is_met, "{text}");
        }
    }
}
