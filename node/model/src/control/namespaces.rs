//! Settings of namespaces: how their keys are read, and what happens when they are full.
//!
//! A namespace without settings has no limit of its own, and its keys stay until they are deleted.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::reply::{Refusal, RefusalKind};
use crate::keys::limits::{GROUP_BYTES_MAX, check_namespace, check_ttl};

/// Most namespaces with settings.
pub const NAMESPACES_MAX: usize = 1_000;
/// Least memory that a namespace has in each group. The largest value takes half of it.
pub const SHARE_BYTES_MIN: u64 = 2 << 20;

/// What a read sees, unless its connection asks for something else.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Consistency {
    /// Every write that was acknowledged to anybody.
    Strong,
    /// The writes of its own session, and never an earlier state than before.
    #[default]
    Session,
    /// What the nearest replica has. Since release 0.9.0.
    Eventual,
}

/// Which keys are removed when a namespace is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Eviction {
    /// None: writes are refused.
    Never,
    /// Those that were not read for the longest time.
    Lru,
    /// Those that are read least often.
    #[default]
    Lfu,
    /// Those that expire first. Keys that never expire stay.
    Ttl,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NamespaceSettings {
    /// Fixed when the namespace is created.
    pub consistency: Consistency,
    pub eviction: Eviction,
    /// Memory for one copy of the keys, split evenly over the groups.
    pub bytes_max: u64,
    /// The life of keys that are written without one. `None`: forever.
    pub ttl_ms: Option<u64>,
}

/// `None`: the setting stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct NamespaceChange {
    pub eviction: Option<Eviction>,
    pub bytes_max: Option<u64>,
    pub ttl_ms: Option<Option<u64>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum NamespaceCommand {
    Create {
        name: String,
        settings: NamespaceSettings,
    },
    Update {
        name: String,
        change: NamespaceChange,
    },
    /// Removes the settings. The keys stay.
    Remove {
        name: String,
    },
}

impl NamespaceCommand {
    /// The namespace that it changes.
    pub fn name(&self) -> &str {
        match self {
            Self::Create { name, .. } | Self::Update { name, .. } | Self::Remove { name } => name,
        }
    }
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Namespaces(BTreeMap<String, NamespaceSettings>);

impl Namespaces {
    /// `groups`: those among which the memory is split.
    pub(super) fn apply(&mut self, command: NamespaceCommand, groups: u64) -> Result<(), Refusal> {
        let unknown =
            |name: &str| Refusal::new(RefusalKind::NotFound, format!("namespace {name} has no settings"));
        match command {
            NamespaceCommand::Create { name, settings } => {
                check_namespace(&name).map_err(|error| invalid(error.to_string()))?;
                check(&settings, groups)?;
                if self.0.contains_key(&name) {
                    let message = format!("namespace {name} has settings already");
                    return Err(Refusal::new(RefusalKind::Conflict, message));
                }
                if self.0.len() >= NAMESPACES_MAX {
                    let message = format!("{NAMESPACES_MAX} namespaces have settings, the most there can be");
                    return Err(Refusal::new(RefusalKind::Busy, message));
                }
                self.0.insert(name, settings);
            }
            NamespaceCommand::Update { name, change } => {
                let NamespaceChange { eviction, bytes_max, ttl_ms } = change;
                let settings = self.0.get_mut(&name).ok_or_else(|| unknown(&name))?;
                let changed = NamespaceSettings {
                    consistency: settings.consistency,
                    eviction: eviction.unwrap_or(settings.eviction),
                    bytes_max: bytes_max.unwrap_or(settings.bytes_max),
                    ttl_ms: ttl_ms.unwrap_or(settings.ttl_ms),
                };
                check(&changed, groups)?;
                *settings = changed;
            }
            NamespaceCommand::Remove { name } => {
                self.0.remove(&name).ok_or_else(|| unknown(&name))?;
            }
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&NamespaceSettings> {
        self.0.get(name)
    }

    /// All namespaces with settings, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &NamespaceSettings)> {
        self.0.iter().map(|(name, settings)| (name.as_str(), settings))
    }
}

pub(super) fn invalid(message: String) -> Refusal {
    Refusal::new(RefusalKind::Invalid, message)
}

fn check(settings: &NamespaceSettings, groups: u64) -> Result<(), Refusal> {
    let (least, most) = (groups * SHARE_BYTES_MIN, groups * GROUP_BYTES_MAX);
    if !(least..=most).contains(&settings.bytes_max) {
        let (least, most) = (least >> 20, most >> 20);
        return Err(invalid(format!(
            "the memory of a namespace is {least} to {most} MiB in this fleet, which has {groups} groups"
        )));
    }
    settings.ttl_ms.map_or(Ok(()), check_ttl).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUPS: u64 = 8;

    fn settings(mib: u64) -> NamespaceSettings {
        let (consistency, eviction) = (Consistency::Session, Eviction::Lfu);
        NamespaceSettings { consistency, eviction, bytes_max: mib << 20, ttl_ms: None }
    }

    fn create(name: &str, settings: NamespaceSettings) -> NamespaceCommand {
        NamespaceCommand::Create { name: name.into(), settings }
    }

    #[test]
    fn settings_are_created_changed_and_removed() {
        let mut namespaces = Namespaces::default();
        namespaces.apply(create("carts", settings(16)), GROUPS).unwrap();
        let again = namespaces.apply(create("carts", settings(16)), GROUPS).unwrap_err();
        assert_eq!(again.kind, RefusalKind::Conflict);
        let change = NamespaceChange { ttl_ms: Some(Some(5)), ..NamespaceChange::default() };
        let update = |name: &str| NamespaceCommand::Update { name: name.into(), change: change.clone() };
        namespaces.apply(update("carts"), GROUPS).unwrap();
        let expected = NamespaceSettings { ttl_ms: Some(5), ..settings(16) };
        assert_eq!(namespaces.get("carts"), Some(&expected));
        assert_eq!(namespaces.apply(update("none"), GROUPS).unwrap_err().kind, RefusalKind::NotFound);
        let remove = || NamespaceCommand::Remove { name: "carts".into() };
        namespaces.apply(remove(), GROUPS).unwrap();
        assert_eq!(namespaces.apply(remove(), GROUPS).unwrap_err().kind, RefusalKind::NotFound);
    }

    #[test]
    fn invalid_settings_are_refused() {
        let mut namespaces = Namespaces::default();
        for (name, settings) in [
            ("Carts", settings(16)),
            ("carts", settings(15)),
            ("carts", settings(8 * 256 + 1)),
            ("carts", NamespaceSettings { ttl_ms: Some(0), ..settings(16) }),
        ] {
            assert_eq!(
                namespaces.apply(create(name, settings), GROUPS).unwrap_err().kind,
                RefusalKind::Invalid
            );
        }
        for n in 0..NAMESPACES_MAX {
            namespaces.apply(create(&n.to_string(), settings(16)), GROUPS).unwrap();
        }
        assert_eq!(
            namespaces.apply(create("more", settings(16)), GROUPS).unwrap_err().kind,
            RefusalKind::Busy
        );
    }
}
