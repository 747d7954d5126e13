//! Why a policy document is refused.

use super::document::{DOCUMENT_BYTES_MAX, FORMAT};

/// Most characters that an error repeats of a text from the document.
const QUOTED_MAX: usize = 80;

/// Why a text is not a policy. For people: the wording can change between releases, so a replicated
/// state machine must not store it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("the policy has {length} bytes; at most {DOCUMENT_BYTES_MAX} are allowed")]
    TooLarge { length: usize },
    #[error("the policy is UTF-16; save it as UTF-8")]
    Utf16,
    #[error("line {line}: this is not valid UTF-8; save the policy as UTF-8")]
    NotUtf8 { line: usize },
    #[error(
        "line {line}: the policy has format {found}, and this version of longshore reads only format {FORMAT}"
    )]
    UnknownFormat { line: usize, found: i64 },
    /// The first mistakes, by line. Never empty.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Mistakes(Vec<Mistake>),
}

/// A mistake in a policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct Mistake {
    /// Counts from 1.
    pub line: usize,
    pub message: String,
}

/// The text in quotes, without control characters, and shortened if it is long.
pub(super) fn quoted(text: &str) -> String {
    crate::messages::quoted_up_to(text, QUOTED_MAX)
}
