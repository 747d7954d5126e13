//! Patterns for the names of sessions, projects and namespaces, such as `ci-*`.

/// Most patterns in a list, and most bytes of one.
const PATTERNS_MAX: usize = 64;
const BYTES_MAX: usize = 64;

pub(super) fn is_pattern(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_:*".contains(c);
    (1..=BYTES_MAX).contains(&text.len()) && text.chars().all(is_allowed)
}

/// # Errors
/// A sentence for the user. State machines store it, so it must never change.
pub fn check_patterns(patterns: &[String]) -> Result<(), String> {
    match patterns.iter().find(|text| !is_pattern(text)) {
        Some(text) => Err(format!(
            "{:?} is neither a name nor a pattern such as ci-*",
            &text[..text.floor_char_boundary(2 * BYTES_MAX)]
        )),
        None if patterns.len() > PATTERNS_MAX => Err(format!("there can be at most {PATTERNS_MAX} patterns")),
        None => Ok(()),
    }
}

pub fn matches_any(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, text))
}

/// Whether the whole text matches a pattern in which `*` stands for any text.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}
