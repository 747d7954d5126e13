//! Builds: a node's engine builds an image from a folder that a client has sent to a node.
//!
//! The folder, called the *context*, is too large for the log. The record has its digest, and the
//! node that holds it.

mod buildkit;
mod encoding;
mod more;

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;

pub use buildkit::{BuildKit, LEVELS};
pub use more::{BuildSecret, Builder, ExtraBuildOptions, SECRETS_BYTES_MAX, SECRETS_MAX};

use crate::image::ImageReference;

/// Most names of the new image.
pub const TAGS_MAX: usize = 16;
/// Most arguments of a build.
pub const BUILD_ARGS_MAX: usize = 64;
/// Most bytes of all texts of a build: arguments, path of the Dockerfile, target.
pub const BUILD_TEXT_BYTES_MAX: usize = 32 << 10;

/// A build context that was sent to a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BuildContext {
    /// blake3 of its bytes.
    pub digest: [u8; 32],
    pub bytes: u64,
    /// The node that received it.
    pub holder: NodeId,
}

/// An argument of a Dockerfile. Its value appears in the image's history, so it must not be a
/// secret.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BuildArg {
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildSpec {
    pub context: BuildContext,
    /// Names of the image; at least one.
    pub tags: Vec<ImageReference>,
    /// Path within the context, separated by `/`.
    pub dockerfile: String,
    pub args: Vec<BuildArg>,
    /// The stage to build. `None`: the last one.
    pub target: Option<String>,
    /// Run every step again, without the cache.
    pub no_cache: bool,
    /// Pull base images even if the engine has them.
    pub pull: bool,
    pub more: ExtraBuildOptions,
}

/// Why a build is invalid. Users see the text. State machines check builds and store these texts,
/// so they must never change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    #[error("the image of a build needs a name: give one with -t")]
    NoTag,
    #[error("an image can be given {TAGS_MAX} names at most")]
    TooManyTags,
    #[error("{0:?} names a digest: what an image is to be called has a tag, or nothing")]
    Digest(String),
    #[error("{0:?} is not the path of a Dockerfile in its folder")]
    Dockerfile(String),
    #[error("{0:?} is not an argument such as VERSION=3")]
    Arg(String),
    #[error("argument {0} is given twice")]
    Twice(String),
    #[error("a build can have {BUILD_ARGS_MAX} arguments at most")]
    TooManyArgs,
    #[error(
        "the texts of a build (arguments, Dockerfile, target) can have {BUILD_TEXT_BYTES_MAX} bytes at most"
    )]
    TooLong,
    #[error("a build needs a folder, and this one has no bytes")]
    Empty,
    #[error("{0:?} is not the name of a secret, or another has it")]
    Secret(String),
    #[error("a build can have {SECRETS_MAX} secrets at most, with {} KiB", SECRETS_BYTES_MAX >> 10)]
    TooManySecrets,
    #[error("{0:?} is not a platform such as linux/arm64")]
    Platform(String),
    #[error("the classic builder has no secrets: BuildKit does")]
    ClassicSecrets,
}

impl BuildSpec {
    /// Checks the limits, and what every engine would refuse.
    pub fn check(&self) -> Result<(), BuildError> {
        match self.tags.len() {
            0 => return Err(BuildError::NoTag),
            1..=TAGS_MAX => {}
            _ => return Err(BuildError::TooManyTags),
        }
        if let Some(tag) = self.tags.iter().find(|tag| tag.digest().is_some()) {
            return Err(BuildError::Digest(tag.familiar()));
        }
        if self.context.bytes == 0 {
            return Err(BuildError::Empty);
        }
        let is_allowed = |part: &str| !matches!(part, "" | "." | "..");
        if self.dockerfile.contains(|c: char| c.is_control()) || !self.dockerfile.split('/').all(is_allowed) {
            return Err(BuildError::Dockerfile(self.dockerfile.clone()));
        }
        if self.args.len() > BUILD_ARGS_MAX {
            return Err(BuildError::TooManyArgs);
        }
        let mut names = BTreeSet::new();
        for arg in &self.args {
            if arg.name.is_empty() || arg.name.contains(|c: char| c.is_control() || c.is_whitespace()) {
                return Err(BuildError::Arg(format!("{}={}", arg.name, arg.value)));
            }
            if !names.insert(arg.name.as_str()) {
                return Err(BuildError::Twice(arg.name.clone()));
            }
        }
        self.check_more()?;
        match self.text_bytes() - self.more.secrets_bytes() > BUILD_TEXT_BYTES_MAX {
            true => Err(BuildError::TooLong),
            false => Ok(()),
        }
    }

    fn check_more(&self) -> Result<(), BuildError> {
        let ExtraBuildOptions { platform, builder, secrets, .. } = &self.more;
        if let Some(platform) = platform {
            let is_word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric());
            if !platform.split('/').all(is_word) || !(1..=3).contains(&platform.split('/').count()) {
                return Err(BuildError::Platform(platform.clone()));
            }
        }
        if !secrets.is_empty() && *builder == Some(Builder::Classic) {
            return Err(BuildError::ClassicSecrets);
        }
        if secrets.len() > SECRETS_MAX || self.more.secrets_bytes() > SECRETS_BYTES_MAX {
            return Err(BuildError::TooManySecrets);
        }
        let mut ids = BTreeSet::new();
        let is_invalid =
            |id: &str| id.is_empty() || id.contains(|c: char| c.is_control() || c.is_whitespace());
        match secrets.iter().find(|secret| is_invalid(&secret.id) || !ids.insert(secret.id.as_str())) {
            Some(secret) => Err(BuildError::Secret(secret.id.clone())),
            None => Ok(()),
        }
    }

    /// Bytes of all texts and secrets, without the tags.
    pub fn text_bytes(&self) -> usize {
        let args: usize = self.args.iter().map(|arg| arg.name.len() + arg.value.len()).sum();
        args + self.dockerfile.len() + self.target.as_ref().map_or(0, String::len) + self.more.text_bytes()
    }

    /// The first name of the image, for people.
    pub fn subject(&self) -> String {
        self.tags.first().map_or_else(String::new, ImageReference::familiar)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> BuildSpec {
        BuildSpec {
            context: BuildContext { digest: [1; 32], bytes: 7, holder: NodeId(1) },
            tags: vec!["app:3".parse().unwrap()],
            dockerfile: "Dockerfile".into(),
            args: vec![BuildArg { name: "VERSION".into(), value: "3".into() }],
            target: None,
            no_cache: false,
            pull: false,
            more: ExtraBuildOptions::default(),
        }
    }

    fn with_more(secrets: &[&str], platform: &str, builder: Option<Builder>) -> BuildSpec {
        let secret = |id: &&str| BuildSecret { id: (*id).into(), sealed: vec![1] };
        let secrets = secrets.iter().map(secret).collect();
        BuildSpec {
            more: ExtraBuildOptions {
                secrets,
                platform: Some(platform.into()),
                builder,
                ..ExtraBuildOptions::default()
            },
            ..spec()
        }
    }

    #[test]
    fn invalid_builds_are_refused() {
        assert_eq!(spec().check(), Ok(()));
        assert_eq!(BuildSpec { dockerfile: "a/b.Dockerfile".into(), ..spec() }.check(), Ok(()));
        assert_eq!(with_more(&["pw", "other"], "linux/arm/v7", Some(Builder::BuildKit)).check(), Ok(()));
        let tag: ImageReference = "app:3".parse().unwrap();
        let pinned: ImageReference = format!("app@sha256:{}", "0".repeat(64)).parse().unwrap();
        let arg = |name: &str, value: &str| BuildArg { name: name.into(), value: value.into() };
        let cases = [
            (BuildSpec { tags: Vec::new(), ..spec() }, BuildError::NoTag),
            (BuildSpec { tags: vec![tag; TAGS_MAX + 1], ..spec() }, BuildError::TooManyTags),
            (BuildSpec { tags: vec![pinned.clone()], ..spec() }, BuildError::Digest(pinned.familiar())),
            (BuildSpec { context: BuildContext { bytes: 0, ..spec().context }, ..spec() }, BuildError::Empty),
            (BuildSpec { args: vec![arg("", "3")], ..spec() }, BuildError::Arg("=3".into())),
            (BuildSpec { args: vec![arg("A", "1"), arg("A", "2")], ..spec() }, BuildError::Twice("A".into())),
            (BuildSpec { args: vec![arg("A", "1"); BUILD_ARGS_MAX + 1], ..spec() }, BuildError::TooManyArgs),
            (BuildSpec { target: Some("x".repeat(BUILD_TEXT_BYTES_MAX + 1)), ..spec() }, BuildError::TooLong),
            (with_more(&["pw", "pw"], "linux/arm64", None), BuildError::Secret("pw".into())),
            (with_more(&["a b"], "linux/arm64", None), BuildError::Secret("a b".into())),
            (with_more(&["pw"], "linux/arm/v7/x", None), BuildError::Platform("linux/arm/v7/x".into())),
            (with_more(&["pw"], "linux//x", None), BuildError::Platform("linux//x".into())),
            (with_more(&["pw"], "linux", Some(Builder::Classic)), BuildError::ClassicSecrets),
            (with_more(&["x"; SECRETS_MAX + 1], "linux", None), BuildError::TooManySecrets),
        ];
        for (spec, error) in cases {
            assert_eq!(spec.check(), Err(error));
        }
        for bad in ["", "/etc/passwd", "../Dockerfile", "a/../../b", "a//b", "./Dockerfile", "a\n"] {
            let refused = BuildSpec { dockerfile: bad.into(), ..spec() }.check();
            assert_eq!(refused, Err(BuildError::Dockerfile(bad.into())));
        }
    }
}
