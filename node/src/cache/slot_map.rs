//! Which node serves which slots for the clients of Redis Cluster at one port.
//!
//! That is the leader of a group, if it lives and these clients can reach it. Otherwise it is this
//! node, which forwards. So a client on a loopback port of one of many hosts sees a cluster of one.
//!
//! Must never: name a loopback address to a client of another host.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use longshore_core::detector::PeerState;
use longshore_core::ring::{GroupCount, PartitionId};
use longshore_core::{FleetId, GroupId, NodeId};
use longshore_model::control::{ClusterAddress, ControlState};

/// Slots of a partition.
const SLOTS: u16 = 64;

/// A node of the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Owner {
    pub(super) node: NodeId,
    pub(super) address: SocketAddr,
}

/// Assigns each Redis Cluster slot to the node that clients should ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SlotMap {
    pub(super) fleet: FleetId,
    pub(super) me: Owner,
    pub(super) groups: GroupCount,
    /// For each group, in order.
    pub(super) owners: Vec<Owner>,
    /// Whether clients may be sent to other nodes at some time.
    pub(super) is_shared: bool,
}

impl SlotMap {
    /// The map of node `me` at its port `here`. `None` until the node knows the ring.
    pub(super) fn new(
        state: &ControlState,
        me: NodeId,
        here: ClusterAddress,
        state_of: impl Fn(NodeId) -> PeerState,
    ) -> Option<Self> {
        let (fleet, groups) = (state.fleet.as_ref()?.id, state.ring.as_ref()?.groups());
        let here = as_announced(state, me, here);
        let (me, addresses) = (Owner { node: me, address: here.address }, state.cache.addresses());
        // Ports without TLS are announced only if all nodes are on one machine.
        let is_reachable =
            |node: NodeId, there: &ClusterAddress| node != me.node && there.has_tls == here.has_tls;
        let owner = |group| {
            let node = state.led.by_group().get(&group)?.node;
            let there = addresses.get(&node).filter(|there| is_reachable(node, there))?;
            (state_of(node) == PeerState::Alive).then_some(Owner { node, address: there.address })
        };
        let owners = groups.groups().map(|group| owner(group).unwrap_or(me)).collect();
        let is_shared = addresses.iter().any(|(node, there)| is_reachable(*node, there));
        Some(Self { fleet, me, groups, owners, is_shared })
    }

    pub(super) fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Where clients are sent for a group. `None`: this node serves it.
    pub(super) fn other_owner(&self, group: GroupId) -> Option<Owner> {
        self.owners.get((group.0 as usize).checked_sub(1)?).copied().filter(|owner| *owner != self.me)
    }

    pub(super) fn group_of(&self, slot: u16) -> GroupId {
        self.groups.group_of(PartitionId((slot / SLOTS) as u8))
    }

    /// All slots, in order.
    pub(super) fn ranges(&self) -> Vec<(RangeInclusive<u16>, Owner)> {
        let mut ranges: Vec<(RangeInclusive<u16>, Owner)> = Vec::new();
        let partitions = self.groups.groups().filter_map(|group| self.groups.partitions_of(group));
        for (partitions, owner) in partitions.zip(&self.owners) {
            let (first, last) =
                (u16::from(*partitions.start()) * SLOTS, u16::from(*partitions.end()) * SLOTS + SLOTS - 1);
            match ranges.last_mut() {
                Some((range, same)) if same == owner => *range = *range.start()..=last,
                _ => ranges.push((first..=last, *owner)),
            }
        }
        ranges
    }

    /// 40 hexadecimal digits, as in Redis.
    pub(super) fn id_of(&self, owner: Owner) -> String {
        blake3::hash(format!("{}/{}", self.fleet, owner.node).as_bytes()).to_hex()[..40].to_owned()
    }
}

/// A port on all addresses of a host is announced with the one that other nodes use.
pub(super) fn as_announced(state: &ControlState, me: NodeId, mut port: ClusterAddress) -> ClusterAddress {
    if let Some(me) = state.membership.get(me).filter(|_| port.address.ip().is_unspecified()) {
        port.address.set_ip(me.profile.address.ip());
    }
    port
}
