//! Build options that release 0.3.0 added.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

/// Most secrets of a build, and most bytes of all of them in encrypted form. They are in the
/// group's records until the operation is forgotten.
pub const SECRETS_MAX: usize = 16;
pub const SECRETS_BYTES_MAX: usize = 64 << 10;

/// The builder that the engine uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Builder {
    /// Docker's original builder.
    Classic,
    BuildKit,
}

/// A secret that build steps can read. It appears in no image and no history.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct BuildSecret {
    /// Its id in the Dockerfile.
    pub id: String,
    /// Its bytes, encrypted with the fleet's key.
    pub sealed: Vec<u8>,
}

impl std::fmt::Debug for BuildSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BuildSecret").field("id", &self.id).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ExtraBuildOptions {
    /// Target platform, such as `linux/arm64`. `None`: the host's own.
    pub platform: Option<String>,
    /// `None`: the engine's default.
    pub builder: Option<Builder>,
    pub secrets: Vec<BuildSecret>,
    /// Network of the build steps: `host` or `none`. `None`: the engine's default.
    pub network: Option<String>,
    /// Extra hosts for the build steps, as `NAME:ADDRESS`.
    pub hosts: Vec<String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
}

impl ExtraBuildOptions {
    /// Whether releases before 0.3.0 can read the build.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn secrets_bytes(&self) -> usize {
        self.secrets.iter().map(|secret| secret.id.len() + secret.sealed.len()).sum()
    }

    /// Bytes of all texts and secrets.
    pub(super) fn text_bytes(&self) -> usize {
        let labels = self.labels.iter().map(|(name, value)| name.len() + value.len());
        let texts = [&self.platform, &self.network].into_iter().flatten().chain(&self.hosts);
        texts.map(String::len).chain(labels).sum::<usize>() + self.secrets_bytes()
    }
}
