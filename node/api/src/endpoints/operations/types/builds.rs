//! JSON types of builds and their contexts.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

fn default_dockerfile() -> String {
    "Dockerfile".to_owned()
}

/// An image to build. Its context must have been sent to the same node before, with
/// `POST /v1/contexts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BuildRequest {
    /// Digest of the build context.
    pub context: String,
    /// Names of the new image; at least one.
    pub tags: Vec<String>,
    /// Path of the Dockerfile in the context; default `Dockerfile`.
    #[serde(default = "default_dockerfile")]
    pub dockerfile: String,
    /// Build arguments as `NAME=VALUE`. Not for secrets: the fleet's records and the image's
    /// history contain them.
    #[serde(default)]
    pub args: Vec<String>,
    /// The stage of the Dockerfile to build; default: the last one.
    #[serde(default)]
    pub target: Option<String>,
    /// Builds without the cache.
    #[serde(default)]
    pub no_cache: bool,
    /// Pulls newer versions of the base images, even if the engine has them.
    #[serde(default)]
    pub pull: bool,
    /// Platform of the image, such as `linux/arm64`; default: that of the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<String>,
    /// The builder to use; default: that of the engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub builder: Option<BuilderName>,
    /// Secrets for `RUN --mount=type=secret`: at most 16, with 64 KiB in total. The fleet stores
    /// them encrypted, and no image contains them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretValue>,
    /// Network of the `RUN` steps: `host` or `none`; default: that of the engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Host-to-IP mappings for the `RUN` steps, as `NAME:ADDRESS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Labels of the image, as `NAME=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_labels: Vec<String>,
}

impl Default for BuildRequest {
    fn default() -> Self {
        Self::new(String::new(), Vec::new())
    }
}

impl BuildRequest {
    /// A build of the context with this digest, with default options.
    pub fn new(context: String, tags: Vec<String>) -> Self {
        Self {
            context,
            tags,
            dockerfile: default_dockerfile(),
            args: Vec::new(),
            target: None,
            no_cache: false,
            pull: false,
            platform: None,
            builder: None,
            secrets: Vec::new(),
            network: None,
            hosts: Vec::new(),
            image_labels: Vec::new(),
        }
    }
}

/// A builder of the Docker Engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum BuilderName {
    Classic,
    BuildKit,
}

/// A secret that the steps of a build can read.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretValue {
    /// The `id` of the secret in the Dockerfile.
    pub id: String,
    /// The secret in base64.
    pub value: String,
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretValue").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The context and options of a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BuildView {
    /// Digest of the build context.
    pub context: String,
    /// Size of the build context.
    pub context_bytes: u64,
    /// Name of the node that received the build context.
    pub holder: String,
    pub dockerfile: String,
    /// Names of the build arguments, without their values.
    pub args: Vec<String>,
    /// The stage that is built, if not the last one.
    pub target: Option<String>,
}

/// A build context on this node: a folder as a tar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContextView {
    /// BLAKE3 hash of the tar, as 64 hexadecimal digits.
    pub digest: String,
    /// Size of the tar.
    pub bytes: u64,
}

/// The build contexts on this node, and its limits.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ContextList {
    pub contexts: Vec<ContextView>,
    /// Maximum size of one build context.
    pub context_max_bytes: u64,
    /// Maximum size of all build contexts together.
    pub kept_max_bytes: u64,
}
