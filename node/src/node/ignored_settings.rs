//! Warnings about settings that the user gave and that have no effect, because the fleet has
//! another value. Each says what to do instead.

use std::collections::BTreeSet;

use longshore_api::config::{ProfileConfig, RingConfig};
use longshore_core::membership::NodeRecord;
use longshore_core::ring::Ring;

use crate::core::Core;
use crate::ports::NodeOptions;

/// The settings given at this start, for comparison with the values in the fleet's record.
pub(super) struct GivenSettings {
    names: BTreeSet<&'static str>,
    profile: ProfileConfig,
    ring: RingConfig,
}

impl GivenSettings {
    pub(super) fn of(options: &NodeOptions) -> Self {
        Self { names: options.given.clone(), profile: options.profile.clone(), ring: options.ring.clone() }
    }

    /// One warning for each setting without effect.
    pub(super) fn warnings(&self, core: &Core) -> Vec<String> {
        core.group.with_state(|state| {
            let me = state.membership.get(core.me);
            me.map(|me| self.ignored(me, state.ring.as_ref())).unwrap_or_default()
        })
    }

    fn ignored(&self, node: &NodeRecord, ring: Option<&Ring>) -> Vec<String> {
        let ring_warnings =
            ring.map(|ring| self.ring_settings(ring.groups().get().into(), ring.replication().into()));
        let warnings = [self.name(node), self.labels(node)].into_iter().chain(self.overridden(node));
        warnings.chain(ring_warnings.into_iter().flatten()).flatten().collect()
    }

    fn name(&self, node: &NodeRecord) -> Option<String> {
        let (given, kept) = (&self.profile.name, &node.profile.name);
        (self.names.contains("name") && given != kept).then(|| {
            format!(
                "the name {given} is ignored: this node is called {kept}, and a node's name cannot change"
            )
        })
    }

    fn labels(&self, node: &NodeRecord) -> Option<String> {
        let missing =
            self.profile.labels.iter().filter(|(key, value)| node.profile.labels.get(*key) != Some(*value));
        let missing: Vec<String> = missing.map(|(key, value)| format!("--label-add {key}={value}")).collect();
        (self.names.contains("labels") && !missing.is_empty()).then(|| {
            let command = format!("longshore node update {} {}", node.profile.name, missing.join(" "));
            format!("labels are ignored after a node's first start; set them with `{command}`")
        })
    }

    /// A value set with `longshore node update` wins over the one that the node announces.
    fn overridden(&self, node: &NodeRecord) -> [Option<String>; 3] {
        let name = &node.profile.name;
        let warning = |setting: &'static str, given: String, set: Option<String>, undo: &str| {
            let set = set.filter(|set| self.names.contains(setting) && *set != given)?;
            Some(format!(
                "the {setting} {given} is ignored: `longshore node update` has set it to {set}; \
                 undo that with `longshore node update {name} --{setting} {undo}`"
            ))
        };
        let (profile, set) = (&self.profile, &node.overrides);
        [
            warning("zone", profile.zone.clone().unwrap_or_default(), set.zone.clone(), "''"),
            warning("region", profile.region.clone().unwrap_or_default(), set.region.clone(), "''"),
            warning(
                "weight",
                profile.weight.to_string(),
                set.weight.map(|weight| weight.to_string()),
                "auto",
            ),
        ]
    }

    fn ring_settings(&self, groups: u64, replication: u64) -> [Option<String>; 2] {
        let warning = |setting: &'static str, given: u64, fixed: u64| {
            (self.names.contains(setting) && given != fixed).then(|| {
                format!(
                    "{setting} = {given} is ignored: the fleet was founded with {fixed}, which cannot change"
                )
            })
        };
        [
            warning("ring.groups", self.ring.groups.get().into(), groups),
            warning("ring.replication", self.ring.replication.into(), replication),
        ]
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::membership::{Membership, NodeProfile};
    use longshore_core::ring::GroupCount;

    use super::*;

    fn record() -> NodeRecord {
        let profile = NodeProfile {
            name: "c".into(),
            address: "192.0.2.1:7400".parse().unwrap(),
            zone: Some("a".into()),
            region: None,
            labels: [("disk".into(), "ssd".into())].into(),
            version: "1".into(),
            weight: 5,
        };
        Membership::default().admit([0; 32], profile, 0).unwrap().clone()
    }

    fn given(names: &[&'static str]) -> GivenSettings {
        let labels = [("disk", "ssd"), ("tier", "1")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let (name, zone) = ("other".to_owned(), Some("a".to_owned()));
        let profile = ProfileConfig { name, zone, region: None, weight: 5, labels: labels.into() };
        let ring = RingConfig { groups: GroupCount::new(64).unwrap(), ..RingConfig::default() };
        GivenSettings { names: names.iter().copied().collect(), profile, ring }
    }

    #[test]
    fn ignored_settings_are_reported_with_the_command_to_use() {
        let ring = Ring::new(GroupCount::new(32).unwrap(), 3).unwrap();
        let mut node = record();
        let every = given(&["name", "labels", "zone", "weight", "ring.groups", "ring.replication"]);
        let expect = [
            "the name other is ignored: this node is called c, and a node's name cannot change",
            "labels are ignored after a node's first start; \
             set them with `longshore node update c --label-add tier=1`",
            "ring.groups = 64 is ignored: the fleet was founded with 32, which cannot change",
        ];
        assert_eq!(every.ignored(&node, Some(&ring)), expect);
        node.overrides.zone = Some("b".into());
        assert_eq!(
            every.ignored(&node, None)[2],
            "the zone a is ignored: `longshore node update` has set it to b; \
             undo that with `longshore node update c --zone ''`"
        );
        assert_eq!(given(&[]).ignored(&node, Some(&ring)), [""; 0], "defaults cause no warning");
    }
}
