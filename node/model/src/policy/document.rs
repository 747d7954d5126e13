//! What a policy document says. [`Policy::default`] is the policy of a fleet that has none.

use std::collections::BTreeMap;
use std::fmt;

use super::limits::Limits;
use super::mounts::MountRule;
use super::pattern::ImagePattern;
use super::sessions::SessionRules;
use crate::access::Permission;

/// Largest document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 10;
/// The format of the documents that this version reads.
pub const FORMAT: i64 = 1;

/// A policy document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    pub mode: Mode,
    pub images: ImageSettings,
    pub references: ReferenceChecks,
    pub limits: Limits,
    /// Host paths that containers may mount if their user lacks the permission `host`.
    pub mounts: Vec<MountRule>,
    pub sessions: SessionRules,
    pub audit: AuditSettings,
    /// Public keys for signatures of images, in PEM form, by name.
    pub keys: BTreeMap<String, String>,
}

impl Policy {
    /// What this release cannot enforce. A policy must not promise more than the fleet keeps.
    pub fn unsupported(&self) -> Option<String> {
        let signed = self.images.rules.iter().find(|rule| !rule.signed_by.is_empty())?;
        Some(format!(
            "the rule {:?} has `signed_by`, and this version of longshore cannot verify signatures; remove \
             `signed_by`",
            signed.name
        ))
    }
}

/// What happens to actions that the policy refuses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Enforce,
    /// They are recorded, and go on.
    Observe,
}

/// Which images may be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageSettings {
    /// Whether images that no rule matches are allowed.
    pub default_allow: bool,
    /// Refused before any rule is considered.
    pub deny: Vec<ImagePattern>,
    /// The first rule that matches an image decides.
    pub rules: Vec<ImageRule>,
}

/// A rule for images. Names are unique in a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageRule {
    pub name: String,
    /// The rule matches an image if one of these does.
    pub patterns: Vec<ImagePattern>,
    /// What the rule allows. It refuses everything else.
    pub actions: Vec<ImageAction>,
    /// All nodes use the digest that the tag has at the start of the operation.
    pub pin: bool,
    /// Names of keys in [`Policy::keys`]. The image needs a signature by one of them.
    pub signed_by: Vec<String>,
}

/// What a client does with an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageAction {
    Pull,
    Run,
    Push,
    Tag,
}

impl ImageAction {
    pub const ALL: [Self; 4] = [Self::Pull, Self::Run, Self::Push, Self::Tag];

    /// The permission that a user needs for this action.
    pub const fn permission(self) -> Permission {
        match self {
            Self::Pull => Permission::Pull,
            Self::Run => Permission::Run,
            Self::Push => Permission::Push,
            Self::Tag => Permission::Tag,
        }
    }
}

impl fmt::Display for ImageAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.permission().name())
    }
}

/// What a check does with what it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Allow,
    Warn,
    Deny,
}

/// Checks of names, tags, variables, labels and build arguments, which the log keeps in plain text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReferenceChecks {
    /// Texts in the format of a known kind of token or key.
    pub credentials: Check,
    /// Words such as `password`. Never [`Check::Deny`]: a word does not prove that there is a
    /// secret.
    pub secret_words: Check,
    /// Registries given by an address, a local name or punycode, unless a rule names the host.
    pub literal_hosts: Check,
}

/// How audit events are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditSettings {
    /// In milliseconds of log time.
    pub keep_ms: u64,
    pub when_full: WhenFull,
}

/// What happens if audit events cannot be saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenFull {
    /// Actions that need an event are refused.
    Refuse,
    /// Actions go on without events.
    Drop,
}

/// Allows every image.
impl Default for ImageSettings {
    fn default() -> Self {
        Self { default_allow: true, deny: Vec::new(), rules: Vec::new() }
    }
}

impl Default for ReferenceChecks {
    fn default() -> Self {
        Self { credentials: Check::Deny, secret_words: Check::Warn, literal_hosts: Check::Allow }
    }
}

impl Default for AuditSettings {
    fn default() -> Self {
        Self { keep_ms: 24 * 3_600_000, when_full: WhenFull::Refuse }
    }
}
