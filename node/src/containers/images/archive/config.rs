//! Reads the configuration of an image. Pure.

use longshore_model::layers::{CONFIG_BYTES_MAX, LAYERS_MAX, Platform, Sha256};
use serde::Deserialize;

use super::{ArchiveError, quoted};

/// Longest part of a platform, which goes into the image's record.
const WORD_BYTES_MAX: usize = 20;

/// The part of a configuration that the fleet needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ImageConfig {
    pub platform: Platform,
    /// The lowest layer first.
    pub diff_ids: Vec<Sha256>,
}

#[derive(Deserialize)]
struct Document {
    os: String,
    architecture: String,
    variant: Option<String>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<String>>,
}

impl ImageConfig {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, ArchiveError> {
        let invalid = |why: String| ArchiveError::Invalid(format!("the image's configuration {why}"));
        if json.len() > CONFIG_BYTES_MAX {
            return Err(invalid(format!("has more than {CONFIG_BYTES_MAX} bytes")));
        }
        let Document { os, architecture, variant, rootfs } = serde_json::from_slice(json)
            .map_err(|error| invalid(format!("is not valid: {}", quoted(&error.to_string()))))?;
        let parts: Vec<String> =
            [os, architecture].into_iter().chain(variant.filter(|it| !it.is_empty())).collect();
        let platform = parts.join("/");
        if !parts.iter().all(|part| is_word(part)) {
            return Err(invalid(format!("has the invalid platform {}", quoted(&platform))));
        }
        let layers = rootfs.diff_ids.unwrap_or_default();
        if layers.len() > LAYERS_MAX {
            return Err(invalid(format!("has {} layers; at most {LAYERS_MAX} are allowed", layers.len())));
        }
        let diff_ids = layers.iter().map(|layer| {
            layer
                .parse::<Sha256>()
                .map_err(|why| invalid(format!("names the layer {}: {why}", quoted(layer))))
        });
        Ok(Self { platform: Platform::new(&platform), diff_ids: diff_ids.collect::<Result<_, _>>()? })
    }
}

fn is_word(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=WORD_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}
