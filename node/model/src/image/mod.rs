//! Image references by the distribution grammar (github.com/distribution/reference), normalised the
//! way Docker does it.
//!
//! Must never: touch the network, or guess what the user meant.
//!
//! Invariants of an [`ImageReference`]: every part satisfies the grammar; it has a tag, a digest or
//! both; its full and its familiar spelling parse to the same reference.

mod parse;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use bincode::de::{BorrowDecode, BorrowDecoder, Decode, Decoder};
use bincode::enc::write::Writer;
use bincode::enc::{Encode, Encoder};
use bincode::error::{DecodeError, EncodeError};
use serde::{Deserialize, Serialize};

/// See [`ImageReference::loaded_name`].
const LOADED_PREFIX: &str = "longshore-";
/// The registry of a reference that names none.
pub const DEFAULT_REGISTRY: &str = "docker.io";
/// The name of `docker.io` in old references. Parsing replaces it.
const LEGACY_DEFAULT_REGISTRY: &str = "index.docker.io";
/// The default registry keeps repositories with a one-word name under this path.
const OFFICIAL_PREFIX: &str = "library/";
/// The tag of a reference without tag and digest.
pub const DEFAULT_TAG: &str = "latest";
/// Longest repository name with its registry, without tag and digest. The shortest spelling counts,
/// so a name that is valid as `nginx` stays valid as `docker.io/library/nginx`.
pub const MAX_NAME_LENGTH: usize = 255;
/// Longest reference, with tag and digest, that releases before 0.3.0 accept.
const OLD_MAX_LENGTH: usize = 255;
/// Longest tag. Source: the grammar, `[\w][\w.-]{0,127}`.
pub const MAX_TAG_LENGTH: usize = 128;

/// A valid, normalised reference. It always has a registry, and a tag, a digest or both.
///
/// `Display` and serde write the full spelling (`docker.io/library/nginx:latest`),
/// [`familiar`](Self::familiar) writes the short one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ImageReference {
    registry: String,
    repository: String,
    tag: Option<String>,
    digest: Option<String>,
}

impl ImageReference {
    /// The registry's host with its port, if any: `docker.io`, `localhost:5000`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// The path below the registry, such as `library/nginx`.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// `algorithm:hex`, such as `sha256:6c3c...`.
    pub fn digest(&self) -> Option<&str> {
        self.digest.as_deref()
    }

    /// Whether it was written as `sha256:ID`, which names a local image and no repository.
    pub fn is_id(&self) -> bool {
        let is_hex = |tag: &str| tag.bytes().all(|it| it.is_ascii_hexdigit());
        self.familiar_name() == "sha256" && self.digest.is_none() && self.tag().is_some_and(is_hex)
    }

    /// Registry and repository without tag or digest: `docker.io/library/nginx`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    /// The same reference with another digest, such as the one that its tag has at the moment.
    ///
    /// # Errors
    /// If the text is not a digest.
    pub fn with_digest(&self, digest: &str) -> Result<Self, ReferenceError> {
        let named = Self { digest: None, ..self.clone() };
        let name = if self.tag.is_some() { named.to_string() } else { self.name() };
        format!("{name}@{digest}").parse()
    }

    /// The reference without its digest. `None`: it has no tag.
    pub fn without_digest(&self) -> Option<Self> {
        self.tag.is_some().then(|| Self { digest: None, ..self.clone() })
    }

    /// The reference without its tag. `None`: it has no digest.
    pub fn without_tag(&self) -> Option<Self> {
        self.digest.is_some().then(|| Self { tag: None, ..self.clone() })
    }

    /// The tag under which an engine has this digest after a load, which loses digests.
    pub fn loaded_name(&self) -> Option<Self> {
        let hex = self.digest()?.strip_prefix("sha256:")?;
        Some(Self { tag: Some(format!("{LOADED_PREFIX}{hex}")), digest: None, ..self.clone() })
    }

    /// The inverse of [`Self::loaded_name`]. Users must not set a tag for which this is `Some`.
    pub fn loaded_digest(&self) -> Option<Self> {
        let hex = self.tag()?.strip_prefix(LOADED_PREFIX)?;
        self.with_digest(&format!("sha256:{hex}")).ok()?.without_tag()
    }

    /// The short spelling that Docker shows: `nginx:latest`, `a/b:1`, `localhost:5000/x:latest`.
    /// Parses to the same reference.
    pub fn familiar(&self) -> String {
        let mut text = self.familiar_name();
        self.push_tag_and_digest(&mut text);
        text
    }

    fn familiar_name(&self) -> String {
        if self.registry != DEFAULT_REGISTRY {
            return self.name();
        }
        if let Some(official) = self.repository.strip_prefix(OFFICIAL_PREFIX)
            && !official.contains('/')
        {
            return official.to_owned();
        }
        // For docker.io/a.b/c: without the registry, `a.b` would be read as one.
        match self.repository.split_once('/') {
            Some((first, _)) if parse::names_a_registry(first) => self.name(),
            _ => self.repository.clone(),
        }
    }

    /// The parts of the full spelling, in order.
    fn full_spelling(&self) -> impl Iterator<Item = &str> {
        let tag = self.tag.as_deref().into_iter().flat_map(|tag| [":", tag]);
        let digest = self.digest.as_deref().into_iter().flat_map(|digest| ["@", digest]);
        [&*self.registry, "/", &*self.repository].into_iter().chain(tag).chain(digest)
    }

    fn push_tag_and_digest(&self, text: &mut String) {
        if let Some(tag) = &self.tag {
            text.push(':');
            text.push_str(tag);
        }
        if let Some(digest) = &self.digest {
            text.push('@');
            text.push_str(digest);
        }
    }

    /// Whether releases before 0.3.0 reject this reference as too long.
    pub fn exceeds_old_limit(&self) -> bool {
        let familiar = self.familiar().len();
        let implied = self.digest.is_none() && self.tag.as_deref() == Some(DEFAULT_TAG);
        let shortest = if implied { familiar - (1 + DEFAULT_TAG.len()) } else { familiar };
        shortest > OLD_MAX_LENGTH
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.width().is_none() && f.precision().is_none() {
            return self.full_spelling().try_for_each(|piece| f.write_str(piece));
        }
        f.pad(&self.full_spelling().collect::<String>())
    }
}

impl FromStr for ImageReference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, ReferenceError> {
        parse::reference(text)
    }
}

impl TryFrom<String> for ImageReference {
    type Error = ReferenceError;

    fn try_from(text: String) -> Result<Self, ReferenceError> {
        text.parse()
    }
}

impl From<ImageReference> for String {
    fn from(reference: ImageReference) -> String {
        reference.to_string()
    }
}

/// Encodes the text of `Display` without building the string: a snapshot holds tens of thousands of
/// references.
impl Encode for ImageReference {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let len: usize = self.full_spelling().map(str::len).sum();
        (len as u64).encode(encoder)?;
        self.full_spelling().try_for_each(|piece| encoder.writer().write(piece.as_bytes()))
    }
}

/// Parses the text again, so that bytes from a peer or a disk cannot produce a reference that
/// breaks the invariants.
impl<Context> Decode<Context> for ImageReference {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let text = String::decode(decoder)?;
        text.parse().map_err(|error: ReferenceError| DecodeError::OtherString(error.to_string()))
    }
}

impl<'de, Context> BorrowDecode<'de, Context> for ImageReference {
    fn borrow_decode<D: BorrowDecoder<'de, Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::decode(decoder)
    }
}

/// Why a text is not an image reference. `at` counts characters from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("the image reference is empty; write one such as nginx:latest")]
    Empty,
    #[error("the image name has {length} characters; at most {MAX_NAME_LENGTH} are allowed")]
    TooLong { length: usize },
    #[error("image reference {reference:?}: invalid character {found:?} at position {at}")]
    Character { reference: String, at: usize, found: char },
    #[error("image reference {reference:?} looks like a URL; leave out {scheme:?}")]
    Scheme { reference: String, scheme: String },
    #[error(
        "{reference:?} is an image id, not a name; write the repository, and add @sha256:... to pin \
         the contents"
    )]
    Identifier { reference: String },
    #[error(
        "image reference {reference:?}: the repository must be in lower case; did you mean {suggestion:?}?"
    )]
    Uppercase { reference: String, suggestion: String },
    #[error("image reference {reference:?}: {part} is invalid at position {at}: {reason}")]
    Part { reference: String, part: Part, at: usize, reason: &'static str },
}

/// The parts of a reference, left to right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Registry,
    Repository,
    Tag,
    Digest,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Registry => "the registry",
            Self::Repository => "the repository",
            Self::Tag => "the tag",
            Self::Digest => "the digest",
        })
    }
}
