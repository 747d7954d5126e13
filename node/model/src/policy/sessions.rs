//! What the policy gives to the confined containers and the limited users of some sessions.

use std::ops::RangeInclusive;

use super::index::PatternIndex;
use super::pattern::{ImagePattern, canonical};
use crate::access::matches_any;
use crate::container::Resource;
use crate::image::ImageReference;

/// The node's own ports, unless its settings name others.
const OWN_PORTS: [u16; 5] = [7400, 7401, 7402, 7403, 7443];
/// Lower ports are those of the hosts' own services.
const FREE_PORT_MIN: u16 = 1_024;

/// One `[[confine.session]]`. Since release 0.17.0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionRule {
    /// Patterns for the names of sessions and projects.
    pub sessions: Vec<String>,
    pub ports: Vec<RangeInclusive<u16>>,
    /// Patterns for shared networks and volumes. Their owners are not checked.
    pub networks: Vec<String>,
    pub volumes: Vec<String>,
    /// The names that they may give to images, and take from them.
    pub tags: Vec<ImagePattern>,
    /// Their projects may build images, and run these without a rule for images.
    pub builds: bool,
}

impl SessionRule {
    pub fn shares(&self, resource: Resource, name: &str) -> bool {
        matches_any(if resource == Resource::Volume { &self.volumes } else { &self.networks }, name)
    }

    pub fn allows_tag(&self, image: &ImageReference) -> bool {
        PatternIndex::new([&*self.tags].into_iter()).find(&canonical(image)).is_some()
    }

    fn has_port(&self, port: u16) -> bool {
        self.ports.iter().any(|range| range.contains(&port))
    }
}

/// All rules that match a session count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionRules(pub Vec<SessionRule>);

impl SessionRules {
    pub fn of<'a>(&'a self, session: &'a str) -> impl Iterator<Item = &'a SessionRule> {
        self.0.iter().filter(move |rule| matches_any(&rule.sessions, session))
    }

    pub fn may_build(&self, session: &str) -> bool {
        self.of(session).any(|rule| rule.builds)
    }

    /// A project with ranges may publish only those. Others get what is left.
    pub fn may_publish(&self, session: &str, port: u16) -> bool {
        if self.of(session).any(|rule| !rule.ports.is_empty()) {
            return self.of(session).any(|rule| rule.has_port(port));
        }
        let is_reserved = OWN_PORTS.contains(&port) || self.0.iter().any(|rule| rule.has_port(port));
        port >= FREE_PORT_MIN && !is_reserved
    }
}

pub(super) fn port_range(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("write a port or a range, such as \"443\" or \"8000-8099\""),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::policy::Policy;

    fn rules(keys: &str) -> Result<SessionRules, String> {
        let parsed = Policy::parse(format!("format = 1\n[[confine.session]]\n{keys}").as_bytes());
        parsed.map(|policy| policy.sessions).map_err(|error| error.to_string())
    }

    #[test]
    fn ranges_belong_to_their_sessions_and_others_get_the_rest() {
        let rules = rules("match = ['ci-*']\nports = ['80', '8000-8099']\ntags = ['acme/**']").unwrap();
        let allowed = |session| [22, 80, 7443, 8099, 8100].map(|port| rules.may_publish(session, port));
        assert_eq!(allowed("ci-7"), [false, true, false, true, false]);
        assert_eq!(allowed("blog"), [false, false, false, false, true]);
        let tags = ["acme/web:2", "nginx"].map(|name| rules.0[0].allows_tag(&name.parse().unwrap()));
        assert_eq!(tags, [true, false]);
    }

    #[test]
    fn mistakes_are_named() {
        for (keys, said) in [
            ("ports = ['80']", "needs a `match`"),
            ("match = ['ci *']", "neither a name nor a pattern"),
            ("match = ['a']\nports = ['90-80']", "write a port or a range"),
            ("match = ['a']\nports = [80]", "must be in quotes"),
            ("match = ['a']\nnetwork = ['proxy']", "did you mean `networks`"),
        ] {
            let error = rules(keys).unwrap_err();
            assert!(error.contains(said), "{keys}: {error}");
        }
    }

    proptest! {
        #[test]
        fn range_is_refused_or_has_ports(text in "[0-9 +-]{0,12}") {
            prop_assert!(port_range(&text).into_iter().all(|range| !range.is_empty() && !range.contains(&0)));
        }
    }
}
