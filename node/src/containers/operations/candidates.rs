//! Describes the nodes, as this one knows them, for the placement rules in `longshore_model`.

use std::collections::BTreeMap;

use longshore_core::NodeId;
use longshore_core::detector::PeerState;
use longshore_core::membership::{EngineFacts, EngineReport, MemberStatus, NodeRecord, WEIGHT_MAX};
use longshore_model::operations::OperationKind;
use longshore_model::operations::placement::{Candidate, Capacity, Ineligible};

use crate::core::Core;
use crate::fleet::ring::Replicas;
use crate::host::load::ImageNameHash;

/// A node as a candidate that could do any work. `open`: number of open parts on each node.
/// `images`: those that its engine should have already.
pub(crate) fn candidate(
    core: &Core,
    record: &NodeRecord,
    open: &BTreeMap<NodeId, u32>,
    images: &[ImageNameHash],
) -> Candidate {
    Candidate {
        node: record.id,
        name: record.profile.name.clone(),
        zone: record.zone().map(str::to_owned),
        labels: record.profile.labels.clone(),
        capacity: record.engine_facts().map(|facts| capacity(facts).bounded()),
        load: core.loads.of(record.id).map(|seen| seen.load),
        has: core.loads.has(record.id, images),
        weight: record.weight().min(WEIGHT_MAX),
        open: open.get(&record.id).copied().unwrap_or(0),
        placed: 0,
        is_suspect: core.peer_state(record.id) == PeerState::Suspect,
        unable: None,
    }
}

fn capacity(facts: &EngineFacts) -> Capacity {
    let EngineFacts { arch, cpus, memory_bytes, capabilities } = facts.clone();
    Capacity { cpus, memory_bytes, arch, capabilities }
}

/// The images that an operation needs on its engines, in the order of its work.
pub(crate) fn images_of(kind: &OperationKind) -> Vec<ImageNameHash> {
    kind.images_used().into_iter().map(ImageNameHash::of).collect()
}

/// Number of open parts on each node, according to the groups with a replica here. If the node
/// reports more running attempts, that number counts.
pub(crate) fn open_parts(core: &Core, replicas: &Replicas) -> BTreeMap<NodeId, u32> {
    let mut open: BTreeMap<NodeId, u32> = BTreeMap::new();
    for (_, replica) in replicas.all() {
        replica.with_state(|machine| {
            for (_, sub) in machine.operations().open_subs() {
                *open.entry(sub.node).or_default() += 1;
            }
        });
    }
    let members = core.group.with_state(|s| s.membership.members().map(|node| node.id).collect::<Vec<_>>());
    for node in members {
        if let Some(running) =
            core.loads.of(node).map(|seen| seen.load.running).filter(|running| *running > 0)
        {
            let known: &mut u32 = open.entry(node).or_default();
            *known = running.max(*known);
        }
    }
    open
}

/// Why a node gets no work, unless the work names it. Work for all nodes also goes to a node whose
/// engine does not answer at the moment: it is retried for a while.
pub(crate) fn unable(peer: PeerState, node: &NodeRecord, is_for_all: bool) -> Option<Ineligible> {
    let unfit = |why: &str| Some(Ineligible::Unfit(why.to_owned()));
    let away = |why: &str| Some(Ineligible::Away(why.to_owned()));
    match &node.engine {
        _ if node.standing != MemberStatus::Active => unfit("is leaving"),
        _ if !node.is_available() => unfit(&format!("is {}", node.availability.in_words())),
        _ if peer == PeerState::Failed => away("is dead"),
        EngineReport::NotConfigured => unfit("has no Docker engine"),
        EngineReport::Unavailable { .. } if !is_for_all => away("has a Docker engine that does not answer"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use longshore_core::membership::NodeProfile;
    use longshore_model::control::ControlState;

    use super::*;

    #[test]
    fn work_goes_to_answering_engines_unless_it_is_for_all_nodes() {
        let node = |engine| {
            let mut state = ControlState::default();
            let profile = NodeProfile {
                name: "alder".into(),
                address: ([127, 0, 0, 1], 7400).into(),
                zone: None,
                region: None,
                labels: Default::default(),
                version: "0.1.0".into(),
                weight: 1024,
            };
            state.membership.admit([1; 32], profile, 0).unwrap();
            NodeRecord { engine, ..state.membership.get(NodeId(1)).unwrap().clone() }
        };
        let down = node(EngineReport::Unavailable { reason: "no socket".into() });
        let able = |peer, node: &NodeRecord, is_for_all| unable(peer, node, is_for_all).is_none();
        assert!(able(PeerState::Suspect, &node(EngineReport::Unknown), false));
        assert!(!able(PeerState::Failed, &node(EngineReport::Unknown), true));
        assert!(!able(PeerState::Alive, &node(EngineReport::NotConfigured), true));
        assert!(able(PeerState::Alive, &down, true));
        assert!(!able(PeerState::Alive, &down, false));
        let leaving = NodeRecord { standing: MemberStatus::Leaving, ..down };
        assert!(!able(PeerState::Alive, &leaving, true));
    }
}
