//! What the fleet knows of its cache since release 0.9.0: further settings of namespaces, their
//! dictionaries for compression, and where nodes serve clients of Redis Cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bincode::{Decode, Encode};
use longshore_core::{Blob, NodeId};

use super::namespaces::{
    Consistency, NamespaceChange, NamespaceCommand, NamespaceSettings, Namespaces, invalid,
};
use super::reply::{Refusal, RefusalKind};

/// How long a write waits for a quorum by default: shorter than most clients wait.
pub const WRITE_TIMEOUT_MS: u64 = 3_000;
/// Shortest and longest time that a write may wait. An election takes about 400 ms.
pub(super) const WRITE_TIMEOUTS_MS: std::ops::RangeInclusive<u64> = 100..=60_000;
/// Largest dictionary. Larger ones save little more for values of some KiB.
pub const DICTIONARY_BYTES_MAX: usize = 16 << 10;
/// Most dictionaries, since every node holds all. Further namespaces compress without one.
const DICTIONARIES_MAX: usize = 256;

/// The settings of a namespace besides its [`NamespaceSettings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct NamespaceOptions {
    /// Whether a replica accepts writes when its group has no quorum. Fixed.
    pub accepts_alone: bool,
    pub write_timeout_ms: u64,
    /// How old the state may be that an `eventual` read shows. `None`: no limit.
    pub staleness_max_ms: Option<u64>,
    /// Fixed.
    pub encrypts: bool,
    pub compresses: bool,
}

/// Those of namespaces without settings, and of those that release 0.8.0 created.
impl Default for NamespaceOptions {
    fn default() -> Self {
        let write_timeout_ms = WRITE_TIMEOUT_MS;
        Self {
            accepts_alone: false,
            write_timeout_ms,
            staleness_max_ms: None,
            encrypts: false,
            compresses: false,
        }
    }
}

/// `None`: the option stays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct OptionsChange {
    pub write_timeout_ms: Option<u64>,
    pub staleness_max_ms: Option<Option<u64>>,
    pub compresses: Option<bool>,
}

/// A zstd dictionary. It has parts of the values that it was made from.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Dictionary {
    pub bytes: Blob,
    pub is_encrypted: bool,
}

/// Where a node serves clients of Redis Cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ClusterAddress {
    pub address: SocketAddr,
    pub has_tls: bool,
}

/// A change of the [`CacheState`], and of the settings of a namespace with it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CacheCommand {
    Create {
        name: String,
        settings: NamespaceSettings,
        options: NamespaceOptions,
    },
    Update {
        name: String,
        settings: NamespaceChange,
        options: OptionsChange,
    },
    /// Changes nothing if the namespace has one.
    AddDictionary {
        name: String,
        dictionary: Dictionary,
    },
    /// `None`: clients of other nodes cannot reach this one.
    Announce {
        node: NodeId,
        address: Option<ClusterAddress>,
    },
}

impl CacheCommand {
    /// The namespace that it changes.
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::Create { name, .. } | Self::Update { name, .. } | Self::AddDictionary { name, .. } => {
                Some(name)
            }
            Self::Announce { .. } => None,
        }
    }
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct CacheState {
    options: BTreeMap<String, NamespaceOptions>,
    /// They outlive the settings of their namespace, because its keys do.
    dictionaries: BTreeMap<String, Dictionary>,
    addresses: BTreeMap<NodeId, ClusterAddress>,
}

impl CacheState {
    /// `groups`: those among which the memory of a namespace is split.
    pub(super) fn apply(
        &mut self,
        command: CacheCommand,
        namespaces: &mut Namespaces,
        groups: u64,
    ) -> Result<(), Refusal> {
        match command {
            CacheCommand::Create { name, settings, options } => {
                check(&options, settings.consistency)?;
                namespaces.apply(NamespaceCommand::Create { name: name.clone(), settings }, groups)?;
                self.options.insert(name, options);
            }
            CacheCommand::Update { name, settings, options: change } => {
                let mut options = self.options(&name);
                options.write_timeout_ms = change.write_timeout_ms.unwrap_or(options.write_timeout_ms);
                options.staleness_max_ms = change.staleness_max_ms.unwrap_or(options.staleness_max_ms);
                options.compresses = change.compresses.unwrap_or(options.compresses);
                namespaces.get(&name).map_or(Ok(()), |known| check(&options, known.consistency))?;
                namespaces
                    .apply(NamespaceCommand::Update { name: name.clone(), change: settings }, groups)?;
                self.options.insert(name, options);
            }
            CacheCommand::AddDictionary { name, dictionary } => {
                // Encryption adds a header.
                if !self.wants_dictionary(&name) || dictionary.bytes.len() > 2 * DICTIONARY_BYTES_MAX {
                    return Err(Refusal::new(RefusalKind::Conflict, "the namespace takes no dictionary"));
                }
                self.dictionaries.insert(name, dictionary);
            }
            CacheCommand::Announce { node, address: Some(address) } => {
                _ = self.addresses.insert(node, address)
            }
            CacheCommand::Announce { node, address: None } => _ = self.addresses.remove(&node),
        }
        Ok(())
    }

    /// Forgets the options of namespaces without settings, and the addresses of former members.
    pub(super) fn retain(&mut self, namespaces: &Namespaces, is_member: impl Fn(NodeId) -> bool) {
        self.options.retain(|name, _| namespaces.get(name).is_some());
        self.addresses.retain(|node, _| is_member(*node));
    }

    /// The options of any namespace.
    pub fn options(&self, name: &str) -> NamespaceOptions {
        self.options.get(name).copied().unwrap_or_default()
    }

    /// The dictionary of a namespace. It never changes.
    pub fn dictionary(&self, name: &str) -> Option<&Dictionary> {
        self.dictionaries.get(name)
    }

    /// Whether [`CacheCommand::AddDictionary`] would be accepted.
    pub fn wants_dictionary(&self, name: &str) -> bool {
        self.options(name).compresses
            && !self.dictionaries.contains_key(name)
            && self.dictionaries.len() < DICTIONARIES_MAX
    }

    /// The nodes that clients of other nodes can be sent to.
    pub fn addresses(&self) -> &BTreeMap<NodeId, ClusterAddress> {
        &self.addresses
    }
}

fn check(options: &NamespaceOptions, consistency: Consistency) -> Result<(), Refusal> {
    let problem = if !WRITE_TIMEOUTS_MS.contains(&options.write_timeout_ms) {
        "the write timeout is 100ms to 1m"
    } else if consistency != Consistency::Eventual && options.accepts_alone {
        "only a namespace with `--consistency eventual` can accept writes without a quorum"
    } else if consistency != Consistency::Eventual && options.staleness_max_ms.is_some() {
        "only a namespace with `--consistency eventual` has a maximum staleness"
    } else {
        return Ok(());
    };
    Err(invalid(problem.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::super::namespaces::Eviction;
    use super::*;

    fn create(consistency: Consistency, options: NamespaceOptions) -> CacheCommand {
        let settings =
            NamespaceSettings { consistency, eviction: Eviction::Lfu, bytes_max: 1 << 30, ttl_ms: None };
        CacheCommand::Create { name: "a".into(), settings, options }
    }

    #[test]
    fn refused_options_change_nothing() {
        let (mut cache, mut namespaces) = (CacheState::default(), Namespaces::default());
        let usual = NamespaceOptions::default();
        for options in [
            NamespaceOptions { accepts_alone: true, ..usual },
            NamespaceOptions { staleness_max_ms: Some(5), ..usual },
            NamespaceOptions { write_timeout_ms: 0, ..usual },
        ] {
            assert!(cache.apply(create(Consistency::Session, options), &mut namespaces, 8).is_err());
            assert_eq!((&cache, &namespaces), (&CacheState::default(), &Namespaces::default()));
        }
        cache.apply(create(Consistency::Session, usual), &mut namespaces, 8).unwrap();
        let settings = NamespaceChange { bytes_max: Some(1), ..Default::default() };
        let options = OptionsChange { compresses: Some(true), ..Default::default() };
        let update = CacheCommand::Update { name: "a".into(), settings, options };
        assert!(cache.apply(update, &mut namespaces, 8).is_err() && cache.options("a") == usual);
    }

    #[test]
    fn first_dictionary_stays_for_good() {
        let (mut cache, mut namespaces) = (CacheState::default(), Namespaces::default());
        let dictionary = |byte| Dictionary { bytes: vec![byte].into(), is_encrypted: false };
        let add = |byte| CacheCommand::AddDictionary { name: "a".into(), dictionary: dictionary(byte) };
        assert!(cache.apply(add(1), &mut namespaces, 8).is_err(), "it has no settings");
        let options = NamespaceOptions { compresses: true, ..Default::default() };
        cache.apply(create(Consistency::Eventual, options), &mut namespaces, 8).unwrap();
        cache.apply(add(2), &mut namespaces, 8).unwrap();
        assert!(cache.apply(add(3), &mut namespaces, 8).is_err());
        cache.retain(&Namespaces::default(), |_| true);
        assert_eq!((cache.options("a").compresses, cache.dictionary("a")), (false, Some(&dictionary(2))));
    }
}
