//! The members of the fleet: their names, addresses and status. Part of the control group's state.
//!
//! Invariants:
//! - a node id or replica id is allocated once and never reused;
//! - the names of members are unique;
//! - the record of a removed node is kept, so that its certificate is refused forever.
//!
//! Must never: decide who is alive. Nodes see that differently, so the failure detector decides it
//! locally, outside the replicated state.

mod availability;
mod engine;
mod update;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bincode::{Decode, Encode};

use super::ids::{NodeId, ReplicaId};
pub use availability::{Availability, AvailabilityNote, AvailabilityOrder, MESSAGE_BYTES_MAX};
pub use engine::{CAPABILITIES_MAX, CAPABILITY_BYTES_MAX, EngineFacts, EngineReport};
pub use update::{NodeChange, Override, Overrides, PLACE_BYTES_MAX, WEIGHT_MAX};

/// Most node records, removed nodes included. A record takes about 300 bytes, and every snapshot
/// contains all of them.
pub const NODES_MAX: usize = 10_000;
/// Most replica ids that a lost part of the fleet may have allocated.
const REPLICAS_LOST_MAX: u64 = 1 << 32;
/// Most labels of one node.
pub const LABELS_MAX: usize = 64;
/// Most bytes of a label's key, and of its value.
pub const LABEL_BYTES_MAX: usize = 253;
/// Most bytes of a node's name: a DNS label (RFC 1035, section 2.3.1).
pub const NAME_BYTES_MAX: usize = 63;

/// Whether a node is a member of the fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum MemberStatus {
    /// A full member.
    Active,
    /// Is leaving: gets no new work and no vote, but still replicates data.
    Leaving,
    /// Has left for good.
    Left,
    /// Was removed for good by an operator.
    Removed,
}

impl MemberStatus {
    pub fn is_member(self) -> bool {
        matches!(self, Self::Active | Self::Leaving)
    }
}

/// What a node reports about itself when it joins. [`Announcement`] updates most of it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NodeProfile {
    pub name: String,
    /// Where peers can probably reach it. An address never identifies a node.
    pub address: SocketAddr,
    /// The failure domain, such as a rack or a data center.
    pub zone: Option<String>,
    /// The location, for people only.
    pub region: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// The version of `longshore` that it runs.
    pub version: String,
    /// Its share of the ring relative to other nodes, usually its MiB of memory. A node with
    /// weight 0 holds no groups.
    pub weight: u32,
}

/// What a node reports about itself regularly; see [`NodeProfile`] for the fields.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Announcement {
    pub address: SocketAddr,
    pub zone: Option<String>,
    pub region: Option<String>,
    pub version: String,
    pub weight: u32,
    pub engine: EngineReport,
}

/// The record of a node. It is kept after the node has left.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct NodeRecord {
    pub id: NodeId,
    /// Its replica of the control group.
    pub replica: ReplicaId,
    /// BLAKE3 hash of its public key. A repeated join with the same key is the same node.
    pub key_hash: [u8; 32],
    /// What the node reported. Operators can override parts of it: read [`NodeRecord::weight`],
    /// [`NodeRecord::zone`] and [`NodeRecord::region`] instead.
    pub profile: NodeProfile,
    pub overrides: Overrides,
    pub engine: EngineReport,
    /// The last facts of an engine that is unavailable; see [`NodeRecord::engine_facts`].
    pub engine_before: Option<EngineFacts>,
    pub standing: MemberStatus,
    pub availability: Availability,
    /// Who last changed the availability, and why.
    pub availability_note: Option<AvailabilityNote>,
    /// Wall clock of the node that accepted the join, for people only.
    pub joined_unix_ms: u64,
}

/// Why a change of membership was refused. Operators see the text.
///
/// The text is part of replicated replies, so all releases must produce the same bytes: do not
/// change it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Encode, Decode)]
pub enum MembershipError {
    #[error("the name {0:?} is taken by another node of the fleet")]
    NameTaken(String),
    #[error(
        "{0:?} is not a valid name: 1 to 63 of a-z, 0-9 and '-', starting and ending with a letter or digit"
    )]
    NameInvalid(String),
    #[error("there is no node {0:?}")]
    UnknownNode(String),
    #[error("node {0} is no longer in the fleet")]
    NotAMember(String),
    #[error("this key belongs to node {0}, which is no longer in the fleet")]
    KeyRetired(String),
    #[error("the fleet has {0} nodes on record, the most it can have")]
    Full(usize),
    #[error("a node can have {LABELS_MAX} labels of {LABEL_BYTES_MAX} bytes at most; {0}")]
    Labels(String),
    /// A value that is out of bounds.
    #[error("{0}")]
    Update(String),
    /// No node would be left that takes new work. The text says why the others take none, and what
    /// to do.
    #[error("{0}")]
    LastAvailable(String),
}

/// The records of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Membership {
    nodes: BTreeMap<NodeId, NodeRecord>,
    /// The highest ids allocated so far.
    last_node: u64,
    last_replica: u64,
}

/// Whether a node may have this name; [`MembershipError::NameInvalid`] states the rule.
pub fn is_valid_name(name: &str) -> bool {
    let is_alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let (Some(first), Some(last)) = (name.bytes().next(), name.bytes().last()) else { return false };
    let is_dns_label = name.len() <= NAME_BYTES_MAX
        && is_alphanumeric(first)
        && is_alphanumeric(last)
        && name.bytes().all(|b| is_alphanumeric(b) || b == b'-');
    // In commands, `self` is the node itself, and `3` and `n3` are node ids.
    let digits = name.strip_prefix('n').unwrap_or(name);
    is_dns_label && name != "self" && (digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()))
}

fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), MembershipError> {
    if labels.len() > LABELS_MAX {
        return Err(MembershipError::Labels(format!("{} were given", labels.len())));
    }
    for (key, value) in labels {
        if key.is_empty() || key.len() > LABEL_BYTES_MAX || value.len() > LABEL_BYTES_MAX {
            return Err(MembershipError::Labels(format!("{key:?} is empty or too long")));
        }
    }
    Ok(())
}

impl Membership {
    /// Adds a node. If a member with this key exists, returns that member, so that a join can be
    /// retried.
    pub fn admit(
        &mut self,
        key_hash: [u8; 32],
        profile: NodeProfile,
        joined_unix_ms: u64,
    ) -> Result<&NodeRecord, MembershipError> {
        if let Some(known) = self.nodes.values().find(|n| n.key_hash == key_hash) {
            let id = known.id;
            if !known.standing.is_member() {
                return Err(MembershipError::KeyRetired(known.profile.name.clone()));
            }
            return Ok(&self.nodes[&id]);
        }
        self.check_name_free(&profile.name)?;
        check_labels(&profile.labels)?;
        if self.nodes.len() >= NODES_MAX {
            return Err(MembershipError::Full(NODES_MAX));
        }
        self.last_node += 1;
        let id = NodeId(self.last_node);
        let record = NodeRecord {
            id,
            replica: self.allocate_replica(),
            key_hash,
            profile,
            overrides: Overrides::default(),
            engine: EngineReport::Unknown,
            engine_before: None,
            standing: MemberStatus::Active,
            availability: Availability::Active,
            availability_note: None,
            joined_unix_ms,
        };
        let previous = self.nodes.insert(id, record);
        assert!(previous.is_none(), "node id {id} was allocated twice");
        Ok(&self.nodes[&id])
    }

    /// Allocates a replica id. Ids are never reused.
    pub fn allocate_replica(&mut self) -> ReplicaId {
        self.last_replica += 1;
        ReplicaId(self.last_replica)
    }

    /// Records a node's new replica of the control group, after that group was restarted to recover
    /// from a lost majority.
    pub fn replace_replica(&mut self, id: NodeId, replica: ReplicaId) -> Result<(), MembershipError> {
        self.member_mut(id)?.replica = replica;
        Ok(())
    }

    /// Skips the ids that a lost part of the fleet may have allocated. Returns the first and the
    /// last skipped node id.
    pub fn skip_lost_ids(&mut self) -> (NodeId, NodeId) {
        let first = self.last_node + 1;
        self.last_node += NODES_MAX as u64;
        self.last_replica += 2 * REPLICAS_LOST_MAX;
        (NodeId(first), NodeId(self.last_node))
    }

    /// A replica id for the restarted control group. Neither the lost part of the fleet nor
    /// [`Membership::allocate_replica`] after [`Membership::skip_lost_ids`] can allocate it.
    pub fn replica_after_loss(&self) -> ReplicaId {
        ReplicaId(self.last_replica + REPLICAS_LOST_MAX)
    }

    /// Checks that the name is valid and that no member has it.
    pub fn check_name_free(&self, name: &str) -> Result<(), MembershipError> {
        if !is_valid_name(name) {
            return Err(MembershipError::NameInvalid(name.to_owned()));
        }
        match self.members().find(|n| n.profile.name == name) {
            Some(_) => Err(MembershipError::NameTaken(name.to_owned())),
            None => Ok(()),
        }
    }

    /// Updates a node's record with what the node reports. Its name and labels change only by other
    /// commands.
    pub fn announce(&mut self, id: NodeId, announcement: Announcement) -> Result<(), MembershipError> {
        let Announcement { address, zone, region, version, weight, engine } = announcement;
        engine.check()?;
        let node = self.member_mut(id)?;
        node.profile.address = address;
        node.profile.zone = zone;
        node.profile.region = region;
        node.profile.version = version;
        node.profile.weight = weight;
        node.take_engine(engine);
        Ok(())
    }

    /// Changes a member's status. Fails for a node that has left, since it cannot return.
    pub fn set_standing(&mut self, id: NodeId, standing: MemberStatus) -> Result<(), MembershipError> {
        self.member_mut(id)?.standing = standing;
        Ok(())
    }

    fn member_mut(&mut self, id: NodeId) -> Result<&mut NodeRecord, MembershipError> {
        match self.nodes.get_mut(&id) {
            None => Err(MembershipError::UnknownNode(id.to_string())),
            Some(node) if !node.standing.is_member() => {
                Err(MembershipError::NotAMember(node.profile.name.clone()))
            }
            Some(node) => Ok(node),
        }
    }

    pub fn get(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// Finds a node by name, or by id such as `n3` or `3`. Tries the names of members first, then
    /// ids, then the names of nodes that have left.
    pub fn resolve(&self, text: &str) -> Result<&NodeRecord, MembershipError> {
        let by_name = |members: bool| {
            self.nodes.values().rev().find(|n| n.profile.name == text && n.standing.is_member() == members)
        };
        let by_id =
            || text.strip_prefix('n').unwrap_or(text).parse().ok().and_then(|id| self.get(NodeId(id)));
        by_name(true)
            .or_else(by_id)
            .or_else(|| by_name(false))
            .ok_or_else(|| MembershipError::UnknownNode(text.to_owned()))
    }

    /// All node records, ordered by id.
    pub fn all(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// The nodes that have neither left nor been removed, ordered by id.
    pub fn members(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values().filter(|n| n.standing.is_member())
    }
}

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(super) fn profile(name: &str) -> NodeProfile {
        NodeProfile {
            name: name.into(),
            address: ([127, 0, 0, 1], 7400).into(),
            zone: None,
            region: None,
            labels: BTreeMap::new(),
            version: "0.1.0".into(),
            weight: 1024,
        }
    }

    #[test]
    fn node_names_are_dns_labels_that_are_not_ids() {
        for good in ["a", "n", "7a", "node-1", "a--b", "n7-x", &"x".repeat(63)] {
            assert!(is_valid_name(good), "{good:?}");
        }
        for bad in ["", "self", "7", "n7", "-", "-a", "a-", "A", "a.b", "a_b", "é", "a b", &"x".repeat(64)] {
            assert!(!is_valid_name(bad), "{bad:?}");
        }
    }

    #[test]
    fn repeated_join_returns_the_same_node_and_retired_key_is_refused() {
        let mut m = Membership::default();
        let first = m.admit([1; 32], profile("a"), 0).unwrap().id;
        assert_eq!(m.admit([1; 32], profile("a"), 9).unwrap().id, first);
        assert_eq!(m.admit([2; 32], profile("a"), 0), Err(MembershipError::NameTaken("a".into())));
        m.set_standing(first, MemberStatus::Left).unwrap();
        assert_eq!(m.admit([1; 32], profile("a"), 0), Err(MembershipError::KeyRetired("a".into())));
        assert_eq!(m.set_standing(first, MemberStatus::Active), Err(MembershipError::NotAMember("a".into())));
        let again = m.admit([3; 32], profile("a"), 0).unwrap().id;
        assert_ne!(again, first, "a host that rejoins is a new node");
        assert_eq!(m.resolve("a").unwrap().id, again, "members are found before nodes that left");
        assert_eq!(m.resolve("n1").unwrap().id, first);
    }

    #[test]
    fn ring_and_control_group_share_one_sequence_of_replica_ids() {
        let mut m = Membership::default();
        let first = m.admit([1; 32], profile("a"), 0).unwrap().replica;
        let (second, third) = (m.allocate_replica(), m.allocate_replica());
        let fourth = m.admit([2; 32], profile("b"), 0).unwrap().replica;
        assert_eq!([first, second, third, fourth], [1, 2, 3, 4].map(ReplicaId));
    }

    proptest! {
        /// For any sequence of joins and leaves, ids are never reused and names of members are
        /// unique.
        #[test]
        fn ids_are_never_reused(steps in prop::collection::vec((any::<bool>(), 0u8..8, 0u8..12), 1..80)) {
            let mut m = Membership::default();
            let mut seen = std::collections::BTreeSet::new();
            for (join, name, key) in steps {
                if join {
                    let before = m.all().count();
                    if let Ok(node) = m.admit([key; 32], profile(&format!("host{name}")), 0).cloned()
                        && m.all().count() > before
                    {
                        prop_assert!(seen.insert(node.id), "node id {} reused", node.id);
                    }
                } else if let Ok(id) = m.resolve(&format!("host{name}")).map(|n| n.id) {
                    let _ = m.set_standing(id, MemberStatus::Removed);
                }
                let names: Vec<_> = m.members().map(|n| n.profile.name.clone()).collect();
                let unique: std::collections::BTreeSet<_> = names.iter().collect();
                prop_assert_eq!(unique.len(), names.len());
                let replicas: std::collections::BTreeSet<_> = m.all().map(|n| n.replica).collect();
                prop_assert_eq!(replicas.len(), m.all().count());
            }
        }
    }
}
