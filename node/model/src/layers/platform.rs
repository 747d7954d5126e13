//! Platforms of images and hosts, in one spelling.

use std::fmt;

use bincode::{Decode, Encode};
use longshore_core::membership::NodeRecord;

use crate::operations::placement::arch_of_go;

/// `OS/ARCH[/VARIANT]`, without the variant that an architecture has by default.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Platform(String);

impl Platform {
    /// From the value of `--platform`, or from an architecture alone.
    pub fn new(text: &str) -> Self {
        let text = text.trim_end_matches('/').to_ascii_lowercase();
        let (os, rest) = text.split_once('/').unwrap_or(("linux", &text));
        let (arch, variant) = rest.split_once('/').unwrap_or((rest, ""));
        match (arch_of_go(arch), variant) {
            (arch, "") | (arch @ "arm64", "v8") | (arch @ "arm", "v7") | (arch @ "amd64", "v1") => {
                Self(format!("{os}/{arch}"))
            }
            (arch, variant) => Self(format!("{os}/{arch}/{variant}")),
        }
    }

    /// `None`: its engine has never reported.
    pub fn of(node: &NodeRecord) -> Option<Self> {
        node.engine_facts().map(|facts| Self::new(&facts.arch))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn arch(&self) -> &str {
        self.0.split('/').nth(1).unwrap_or_default()
    }

    /// Engines report no variant, so a host takes any of its architecture.
    pub fn runs_on(&self, host: &Self) -> bool {
        self.0.strip_prefix(&host.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
