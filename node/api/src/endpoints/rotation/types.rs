//! JSON types of the rotation of keys.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A rotation to begin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RotationRequest {
    /// Needed if the fleet has users: their tokens and certificates stop working over TLS.
    pub confirmed: bool,
    /// Does not wait for nodes that are away, also in a rotation that is under way.
    pub without_absent: bool,
}

/// What the nodes are doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RotationPhase {
    /// They stop trusting the old authorities.
    Closing,
    /// They get the new keys and certificates.
    Distributing,
    /// They begin to encrypt with the new data key.
    Encrypting,
}

/// The last rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RotationView {
    /// Counts the rotations; 0: there was none.
    pub number: u32,
    pub begun_at_ms: u64,
    /// Absent: it has ended.
    pub phase: Option<RotationPhase>,
    /// The nodes that have not confirmed the phase, and those of them that do not respond.
    pub awaited: Vec<String>,
    pub silent: Vec<String>,
    /// The nodes that it does not wait for. They catch up when they return.
    pub absent: Vec<String>,
    /// The fleet's users, and the ids of their access tokens from before it.
    pub users: Vec<String>,
    pub old_tokens: Vec<String>,
    /// The secrets and the registries whose values a holder of the old keys may know.
    pub old_secrets: Vec<String>,
    pub old_registries: Vec<String>,
    /// The same for the URLs of receivers.
    #[serde(default)]
    pub old_receivers: Vec<String>,
    /// The same for the credentials and recovery keys of targets.
    #[serde(default)]
    pub old_targets: Vec<String>,
    /// The same for secrets of compose files, as `PROJECT/NAME`. Absent: it has not ended, or some
    /// projects cannot be read at the moment.
    pub old_project_secrets: Option<Vec<String>>,
}
