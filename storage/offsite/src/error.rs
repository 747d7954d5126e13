//! Why a request to a target failed.

/// Longest text of a server that an error quotes, in characters.
const QUOTE_MAX: usize = 300;

pub(crate) type Result<T, E = TargetError> = std::result::Result<T, E>;

/// The cause of a [`TargetError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The object does not exist.
    Missing,
    /// The object has other bytes than were written.
    Damaged,
    /// The object is in a storage class such as Glacier, and cannot be read until it is restored.
    Archived,
    /// The server cannot be reached, is busy, or contradicts itself.
    Unavailable,
    /// A request made no progress for a minute.
    Stalled,
    /// Wrong credentials, no permission, no room, no such bucket, or a feature that it lacks.
    Refused,
    /// The clocks of this node and the server differ.
    Clock,
    /// The target has no marker of this fleet.
    Unmarked,
    /// The target belongs to another fleet.
    OtherFleet,
    /// A newer version has written the target.
    Newer,
    /// An argument is wrong, or something is over its limit.
    Invalid,
}

impl ErrorKind {
    /// An error of this kind.
    pub fn because(self, text: impl Into<String>) -> TargetError {
        TargetError {
            text: text.into(),
            may_pass: matches!(self, Self::Unavailable | Self::Stalled),
            kind: self,
        }
    }
}

/// The error of a request to a backup target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct TargetError {
    pub text: String,
    /// Whether a later attempt may succeed without an operator.
    pub may_pass: bool,
    pub kind: ErrorKind,
}

impl TargetError {
    /// Whether an older version of the object may help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self.kind, ErrorKind::Missing | ErrorKind::Damaged)
    }

    pub(crate) fn during(self, action: &str, key: &str) -> Self {
        let key = if key.is_empty() { "the target" } else { key };
        Self { text: format!("cannot {action} {key}: {}", self.text), ..self }
    }
}

/// `Runtime::blocking` has failed.
pub(crate) fn interrupted(error: std::io::Error) -> TargetError {
    ErrorKind::Unavailable.because(error.to_string())
}

/// Makes a stranger's text safe for a terminal.
pub(crate) fn clipped(text: &str) -> String {
    let text = text.split_whitespace().flat_map(|word| word.chars().chain([' ']));
    let is_shown =
        |c: &char| !c.is_control() && !matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.filter(is_shown).take(QUOTE_MAX).collect::<String>().trim_end().to_owned()
}
