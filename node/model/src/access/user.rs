//! Users, and the roles that they are granted.

use std::collections::{BTreeMap, BTreeSet};

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::pattern::{check_patterns, is_pattern, matches_any};

/// Longest name of a user or role, in bytes.
pub const NAME_BYTES_MAX: usize = 32;
/// Most grants of one user or token.
pub const GRANTS_MAX: usize = 16;
/// Most numeric user ids (uids) of one user.
pub const UIDS_MAX: usize = 16;
/// Most session patterns, and most node labels, of one grant.
pub const LIMITS_MAX: usize = 16;
/// Longest label name and label value, in bytes.
const TEXT_BYTES_MAX: usize = 64;

/// Checks the name of a user or role.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    let starts_plain = name.starts_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit());
    if name.len() <= NAME_BYTES_MAX && starts_plain && name.chars().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "{name:?} is not a valid name: use 1 to {NAME_BYTES_MAX} of a-z 0-9 - _ . and begin with a letter or \
         a digit"
    ))
}

/// A role that a user has, within limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    pub role: String,
    /// Operations must be in a session that matches one of these patterns. `*` stands for any text.
    /// Empty: any session.
    pub sessions: Vec<String>,
    /// Work may go only to nodes with all of these labels.
    pub nodes: BTreeMap<String, String>,
    /// Patterns for namespaces of the cache. Empty: those of `sessions`. Since release 0.17.0.
    pub namespaces: Vec<String>,
    /// Patterns for the host names of routes. Empty: any name. Since release 0.19.0.
    pub domains: Vec<String>,
}

/// They mark the other patterns in the stored list of sessions. No valid pattern contains them.
const NAMESPACE_MARK: char = '\u{ffff}';
const DOMAIN_MARK: char = '\u{fffe}';

impl Encode for Grant {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let namespaces = self.namespaces.iter().map(|pattern| format!("{NAMESPACE_MARK}{pattern}"));
        let domains = self.domains.iter().map(|pattern| format!("{DOMAIN_MARK}{pattern}"));
        let patterns: Vec<String> = self.sessions.iter().cloned().chain(namespaces).chain(domains).collect();
        (&self.role, patterns, &self.nodes).encode(encoder)
    }
}

impl<Context> Decode<Context> for Grant {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (role, mut sessions, nodes): (_, Vec<String>, _) = Decode::decode(decoder)?;
        let [namespaces, domains] = [NAMESPACE_MARK, DOMAIN_MARK].map(|mark| {
            let marked = sessions.extract_if(.., |pattern| pattern.starts_with(mark));
            marked.map(|pattern| pattern[mark.len_utf8()..].to_owned()).collect()
        });
        Ok(Self { role, sessions, nodes, namespaces, domains })
    }
}

bincode::impl_borrow_decode!(Grant);

impl Grant {
    /// The role without limits.
    pub fn of(role: impl Into<String>) -> Self {
        Self {
            role: role.into(),
            sessions: Vec::new(),
            nodes: BTreeMap::new(),
            namespaces: Vec::new(),
            domains: Vec::new(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if let Some(pattern) = self.sessions.iter().find(|text| !is_pattern(text)) {
            return Err(format!("{pattern:?} is not a pattern for sessions such as ci-*"));
        }
        check_patterns(&self.namespaces)?;
        check_patterns(&self.domains)?;
        let is_long = |text: &String| text.is_empty() || text.len() > TEXT_BYTES_MAX;
        if self.nodes.iter().any(|(name, value)| is_long(name) || is_long(value)) {
            return Err(format!("labels of a grant have 1 to {TEXT_BYTES_MAX} bytes"));
        }
        if self.sessions.len() > LIMITS_MAX || self.nodes.len() > LIMITS_MAX {
            return Err(format!("a grant has at most {LIMITS_MAX} sessions and {LIMITS_MAX} labels"));
        }
        Ok(())
    }

    /// Whether it has no sessions, labels, namespaces or domains.
    pub fn is_unlimited(&self) -> bool {
        self.nodes.is_empty()
            && [&self.sessions, &self.namespaces, &self.domains].iter().all(|it| it.is_empty())
    }

    /// Whether operations in this session are within the limits.
    pub fn covers_session(&self, session: &str) -> bool {
        self.sessions.is_empty() || matches_any(&self.sessions, session)
    }

    /// Whether keys in this namespace are within the limits.
    pub fn covers_namespace(&self, namespace: &str) -> bool {
        match self.namespaces.is_empty() {
            true => self.covers_session(namespace),
            false => matches_any(&self.namespaces, namespace),
        }
    }

    /// Whether a node with these labels is within the limits.
    pub fn covers_node(&self, labels: &BTreeMap<String, String>) -> bool {
        self.nodes.iter().all(|(name, value)| labels.get(name) == Some(value))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct User {
    /// Distinguishes this user from earlier ones of the same name, whose certificates are invalid.
    pub number: u64,
    /// Processes with these uids act as this user, on every host.
    pub uids: BTreeSet<u32>,
    pub grants: Vec<Grant>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::access::pattern::matches;

    #[test]
    fn names_are_plain() {
        for name in ["alice", "ci-2", "0day", "a.b_c", &"x".repeat(32)] {
            assert_eq!(check_name(name), Ok(()));
        }
        for name in ["", "Alice", "-a", "~ci", "a b", "a/b", "ü", &"x".repeat(33)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn grants_are_limited_to_sessions_and_nodes() {
        let labels = |text: &str| BTreeMap::from([("env".to_owned(), text.to_owned())]);
        let grant = Grant {
            namespaces: Vec::new(),
            domains: Vec::new(),
            role: "developer".into(),
            sessions: vec!["ci-*".into(), "a*b*c".into()],
            nodes: labels("test"),
        };
        assert_eq!(grant.check(), Ok(()));
        for (session, covered) in
            [("ci-1", true), ("ci-", true), ("ci", false), ("aXbYc", true), ("abc", true), ("ac", false)]
        {
            assert_eq!(grant.covers_session(session), covered, "{session}");
        }
        assert!(grant.covers_node(&labels("test")) && !grant.covers_node(&labels("live")));
        assert!(Grant::of("viewer").covers_session("any") && Grant::of("viewer").covers_node(&labels("x")));
        let wrong = Grant { sessions: vec!["a b".into()], ..grant };
        assert!(wrong.check().unwrap_err().contains("is not a pattern"));
    }

    /// A slow reference: tries every split of the text.
    fn slow_match(pattern: &[u8], text: &[u8]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some((b'*', rest)) => (0..=text.len()).any(|at| slow_match(rest, &text[at..])),
            Some((c, rest)) => text.first() == Some(c) && slow_match(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn patterns_match_as_the_reference(pattern in "[ab*]{0,7}", text in "[ab]{0,9}") {
            prop_assert_eq!(matches(&pattern, &text), slow_match(pattern.as_bytes(), text.as_bytes()));
        }
    }
}
