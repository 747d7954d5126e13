//! Updates the peers of the transport and the failure detector whenever the applied state changes
//! them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use longshore_core::{FormatLevel, NodeId};
use longshore_raft::transport::TransportRef;
use tokio_util::sync::CancellationToken;

use crate::core::Core;

/// Members with their addresses, and the ids of nodes to refuse: those that are no longer members,
/// and those of the fleet from which this one was restored.
type Peers = (Vec<(NodeId, SocketAddr)>, Vec<NodeId>);

/// All nodes that have a replica of one of this node's groups, itself included. The control group
/// does not count.
pub(super) fn group_partners(core: &Core) -> BTreeSet<NodeId> {
    core.group.with_state(|state| {
        let placements = state.ring.iter().flat_map(|ring| ring.placements());
        let members = placements.map(|(_, placement)| {
            let after = placement.members_after();
            placement.members.values().chain(after.values()).copied().collect::<BTreeSet<NodeId>>()
        });
        members.filter(|members| members.contains(&core.me)).flatten().collect()
    })
}

/// The nodes that this one has to watch in any case. `None` if it has to watch all: the fleet is
/// small, or some nodes do not understand rumours.
fn watched_in_any_case(core: &Core, small_fleet: usize) -> Option<BTreeSet<NodeId>> {
    let is_small = core.group.with_state(|state| state.membership.members().count() <= small_fleet);
    if is_small || core.group.level() < FormatLevel::V0_7 {
        return None;
    }
    let mut watched = group_partners(core);
    let voters = core.group.status().voters;
    if voters.iter().any(|voter| voter.node == core.me) {
        watched.extend(voters.iter().map(|voter| voter.node));
    }
    Some(watched)
}

/// Runs until stopped.
pub(crate) async fn follow_members(
    core: Arc<Core>,
    transport: TransportRef,
    small_fleet: usize,
    stop: CancellationToken,
) {
    let mut seen = 0;
    let mut known: Option<Peers> = None;
    loop {
        let now = core.group.with_state(|state| {
            let members = state.membership.members().filter(|n| n.id != core.me);
            let gone = state.membership.all().filter(|n| !n.standing.is_member());
            let peers: Vec<_> = members.map(|n| (n.id, n.profile.address)).collect();
            let foreign =
                state.recovery.foreign.iter().flat_map(|(first, last)| (first.0..=last.0).map(NodeId));
            // An empty state lacks the members through which this node joined. Keep those until
            // then.
            state.fleet.is_some().then(|| (peers, gone.map(|n| n.id).chain(foreign).collect::<Vec<_>>()))
        });
        if now.is_some() {
            core.monitor.set_partners(watched_in_any_case(&core, small_fleet));
        }
        if now.is_some() && now != known {
            let (peers, gone) = now.clone().expect("checked just above");
            core.monitor.set_peers(peers.iter().map(|(id, _)| *id).collect());
            let peers = core.lineage.update_members(&peers, &gone);
            transport.set_peers(peers, gone);
            known = now;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            version = core.group.changed(seen) => seen = version,
        }
    }
}
