//! Plans of the ring: what a change of the fleet would move, and commands to the control group.
//!
//! Must never: give up a dead node sooner than the control leader does, or compute what a change
//! would move while the state is locked.

use std::collections::{BTreeMap, BTreeSet};

use longshore_api::service::RingPlanService;
use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::ring::schedule::gather_on;
use longshore_core::ring::show::{Move, figures, moves, what_if};
use longshore_core::ring::{NodeSpec, Ring, RingError};
use longshore_macros::service;
use longshore_model::control::{Command, ControlState, Refusal, RingCommand, node_spec};

use super::{no_ring, spread};
use crate::fleet::ring::voter_of_two;
use crate::service::views::name_of;
use crate::service::{NodeApi, refused};

/// Most nodes that a plan can add. The computation takes longer with each node, and blocks the node
/// that does it.
const PLAN_NODES_MAX: usize = 64;
/// How often a new plan is made, if the target changes in the meantime.
const REBALANCE_TRIES: u32 = 3;

#[service]
impl RingPlanService for NodeApi {
    async fn plan_ring(&self, query: RingPlanQuery) -> Result<RingPlanView, ApiError> {
        if query.add.len() > PLAN_NODES_MAX {
            let message = format!("a plan adds at most {PLAN_NODES_MAX} nodes");
            return Err(ApiError::new(ErrorCode::Invalid, message));
        }
        self.linearize_briefly().await;
        let leader = self.core.group.status().leader.map(|leader| leader.node);
        // Compute on a copy, since the state is locked while it is read.
        let (ring, fleet) = self.core.group.with_state(|state| {
            let ring = state.ring.clone().ok_or_else(no_ring)?;
            Ok::<_, ApiError>((ring, Fleet::of(state, &query, leader)?))
        })?;
        plan_view(&ring, &fleet, &query)
    }

    async fn pause_ring(&self, paused: bool) -> Result<RingPauseView, ApiError> {
        self.propose(Command::Ring(RingCommand::SetPaused { paused })).await?;
        self.until_shown().await?;
        self.with_ring(|observed| {
            let under_way = observed.ring.placements().filter(|(_, p)| p.change.is_some()).count();
            Ok(RingPauseView { paused: observed.ring.is_paused(), changes_under_way: under_way as u32 })
        })
    }

    async fn rebalance_ring(&self) -> Result<RebalanceView, ApiError> {
        let mut changed = false;
        for attempt in 1.. {
            self.linearize().await?;
            let voter = voter_of_two(&self.core);
            let plan = self.core.group.with_state(|state| {
                let ring = state.ring.as_ref().ok_or_else(no_ring)?;
                let mut nodes = current_nodes(state, ring);
                if let Some(voter) = voter {
                    gather_on(voter, &mut nodes);
                }
                let plan = ring.plan(&nodes).map_err(ring_error)?;
                Ok::<_, ApiError>(ring.is_news(&plan).then_some(plan))
            })?;
            let Some(plan) = plan else { break };
            match self.propose(Command::Ring(RingCommand::Retarget(plan))).await {
                Ok(_) => changed = true,
                // The control leader has planned at the same moment.
                Err(error) if error.code == ErrorCode::Conflict && attempt < REBALANCE_TRIES => continue,
                Err(error) => return Err(error),
            }
            self.until_shown().await?;
            break;
        }
        self.with_ring(|observed| {
            let figures = figures(observed.ring, &observed.leaders);
            let name = |node| name_of(observed.state, node);
            let moves = moves(&observed.ring.actual(), observed.ring.target());
            Ok(RebalanceView {
                changed,
                target_epoch: figures.target_epoch,
                copies: figures.to_copy,
                moves: moves.iter().map(|one| move_view(one, name)).collect(),
                paused: figures.paused,
            })
        })
    }
}

fn ring_error(error: RingError) -> ApiError {
    refused(Refusal::from(error))
}

/// The nodes to plan for now: the members as they describe themselves, without those that the
/// control leader has given up. It does that after a pause, which a request cannot shorten.
fn current_nodes(state: &ControlState, ring: &Ring) -> Vec<NodeSpec> {
    let planned: BTreeMap<NodeId, &NodeSpec> = ring.nodes().map(|spec| (spec.node, spec)).collect();
    let members = state.membership.members();
    members
        .map(|member| {
            let now = node_spec(member);
            let given_up = planned.get(&member.id).is_some_and(|spec| !spec.usable);
            NodeSpec { usable: now.usable && !given_up, ..now }
        })
        .collect()
}

/// The nodes of a plan, with their names.
struct Fleet {
    names: BTreeMap<NodeId, String>,
    /// Those that stay, and the added ones.
    nodes: Vec<NodeSpec>,
    remove: Vec<NodeId>,
}

impl Fleet {
    /// `leader`: that of the control group.
    fn of(state: &ControlState, query: &RingPlanQuery, leader: Option<NodeId>) -> Result<Self, ApiError> {
        let ring = state.ring.as_ref().ok_or_else(no_ring)?;
        let mut names: BTreeMap<NodeId, String> =
            state.membership.all().map(|node| (node.id, node.profile.name.clone())).collect();
        let mut remove = Vec::new();
        for text in &query.remove {
            let node = state.membership.resolve(text).map_err(crate::service::nodes::no_such_node)?;
            if !ring.nodes().any(|spec| spec.node == node.id) {
                let message = format!("node {} is not in the ring", node.profile.name);
                return Err(ApiError::new(ErrorCode::Conflict, message)
                    .hint("`longshore ring show` lists the nodes of the ring"));
            }
            if !remove.contains(&node.id) {
                remove.push(node.id);
            }
        }
        let mut nodes = current_nodes(state, ring);
        let weights: Vec<u64> =
            nodes.iter().filter(|spec| spec.is_eligible()).map(|spec| u64::from(spec.weight)).collect();
        let mean = weights.iter().sum::<u64>() / (weights.len() as u64).max(1);
        let mean = u32::try_from(mean.max(1)).expect("a mean is not above the largest");
        let unused = names.keys().next_back().map_or(1, |last| last.0 + 1)..;
        let mut taken: BTreeSet<String> =
            state.membership.members().map(|node| node.profile.name.clone()).collect();
        nodes.retain(|spec| !remove.contains(&spec.node));
        for (id, node) in unused.map(NodeId).zip(&query.add) {
            if !taken.insert(node.name.clone()) {
                let message = format!("node {} already exists", node.name);
                return Err(ApiError::new(ErrorCode::Conflict, message));
            }
            names.insert(id, node.name.clone());
            nodes.push(NodeSpec::new(id, node.weight.unwrap_or(mean), node.zone.as_deref()));
        }

        // Of two nodes, the leader keeps the vote. If it goes, the older one gets it.
        let may_vote = |node: &NodeId| state.membership.get(*node).is_none_or(|it| node_spec(it).usable);
        if let [older, newer] = Vec::from_iter(nodes.iter().map(|spec| spec.node).filter(may_vote))[..] {
            gather_on(if leader == Some(newer) { newer } else { older }, &mut nodes);
        }
        Ok(Self { names, nodes, remove })
    }

    fn name(&self, node: NodeId) -> String {
        self.names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }
}

fn plan_view(ring: &Ring, fleet: &Fleet, query: &RingPlanQuery) -> Result<RingPlanView, ApiError> {
    if query.add.is_empty() && query.remove.is_empty() {
        let hint = "give --add NAME[:WEIGHT[:ZONE]] or --remove NAME";
        return Err(ApiError::new(ErrorCode::Invalid, "the request has nothing to plan").hint(hint));
    }
    let what = what_if(ring, &fleet.nodes, &fleet.remove).map_err(ring_error)?;
    let now = figures(ring, &BTreeMap::new());
    let node = |(id, (before, after)): (&NodeId, &(u32, u32))| PlanNodeView {
        name: fleet.name(*id),
        before: *before,
        after: *after,
    };
    Ok(RingPlanView {
        moves: what.moves.iter().map(|one| move_view(one, |node| fleet.name(node))).collect(),
        copies: what.copies,
        copies_anyway: what.copies_anyway,
        replicas_before: ring.target_replicas() as u32,
        replicas_after: u32::from(what.replicas),
        nodes: what.nodes.iter().map(node).collect(),
        balance_before: spread(now.replicas),
        balance_after: spread(what.balance),
        pairs_in_one_zone_before: now.pairs_in_one_zone,
        pairs_in_one_zone_after: what.pairs_in_one_zone,
    })
}

fn move_view(one: &Move, name: impl Fn(NodeId) -> String) -> MoveView {
    MoveView { group: one.group.to_string(), from: one.from.map(&name), to: one.to.map(&name) }
}

#[cfg(test)]
mod tests {
    use longshore_core::membership::{MemberStatus, NodeProfile};
    use longshore_core::ring::GroupCount;

    use super::*;
    use crate::service::ring::plan_is_current;

    /// A fleet of these nodes, by name; the ring is on the first.
    fn fleet(names: &[&str]) -> ControlState {
        let mut state = ControlState::default();
        for (index, name) in names.iter().enumerate() {
            let profile = NodeProfile {
                name: (*name).into(),
                address: ([127, 0, 0, 1], 7400).into(),
                zone: None,
                region: None,
                labels: BTreeMap::new(),
                version: "0.1.0".into(),
                weight: 1000,
            };
            state.membership.admit([index as u8 + 1; 32], profile, 0).unwrap();
        }
        let mut ring = Ring::new(GroupCount::G32, 3).unwrap();
        let first = node_spec(state.membership.get(NodeId(1)).unwrap());
        ring.found(first, || state.membership.allocate_replica()).unwrap();
        state.ring = Some(ring);
        state
    }

    fn retarget(state: &mut ControlState) -> bool {
        let mut ring = state.ring.take().unwrap();
        let plan = ring.plan(&current_nodes(state, &ring)).unwrap();
        let is_new = ring.is_news(&plan);
        ring.retarget(plan).unwrap();
        state.ring = Some(ring);
        is_new
    }

    #[test]
    fn target_is_current_until_the_members_change() {
        let current = |state: &ControlState| plan_is_current(state, state.ring.as_ref().unwrap());
        assert!(current(&fleet(&["a"])));
        let mut state = fleet(&["a", "b", "c"]);
        assert!(!current(&state), "it lacks two new nodes");
        assert!(retarget(&mut state) && current(&state));
        assert!(!retarget(&mut state), "and nothing is new");
        state.membership.set_standing(NodeId(2), MemberStatus::Leaving).unwrap();
        assert!(!current(&state));
        assert!(retarget(&mut state) && current(&state));
        state.membership.set_standing(NodeId(2), MemberStatus::Left).unwrap();
        assert!(current(&state), "the node that left holds nothing");
    }

    #[test]
    fn node_without_a_vote_has_its_weight_again_with_a_third() {
        let mut state = fleet(&["a", "b"]);
        let mut ring = state.ring.take().unwrap();
        let mut nodes = current_nodes(&state, &ring);
        gather_on(NodeId(1), &mut nodes);
        ring.retarget(ring.plan(&nodes).unwrap()).unwrap();
        assert!(plan_is_current(&state, &ring));

        state.ring = Some(ring.clone());
        let query = RingPlanQuery { add: vec![PlanNode::parse("c").unwrap()], remove: Vec::new() };
        let grown = plan_view(&ring, &Fleet::of(&state, &query, Some(NodeId(1))).unwrap(), &query).unwrap();
        assert_eq!(Vec::from_iter(grown.nodes.iter().map(|node| node.after)), [32, 32, 32]);
    }

    #[test]
    fn plan_can_add_future_nodes() {
        let state = fleet(&["a"]);
        let ring = state.ring.as_ref().unwrap();
        let node = |text: &str| PlanNode::parse(text).unwrap();
        let query = |add: &[&str], remove: &[&str]| RingPlanQuery {
            add: add.iter().map(|text| node(text)).collect(),
            remove: remove.iter().map(|name| (*name).to_owned()).collect(),
        };
        let plan = |query: &RingPlanQuery| plan_view(ring, &Fleet::of(&state, query, None)?, query);
        let grown = plan(&query(&["b", "c:3000:east"], &[])).unwrap();
        assert_eq!((grown.replicas_before, grown.replicas_after, grown.copies), (1, 3, 64));
        assert_eq!(grown.nodes[2], PlanNodeView { name: "c".into(), before: 0, after: 32 });
        assert!(grown.moves.iter().all(|one| one.from.is_none() && one.to != Some("a".into())));
        assert_eq!(plan(&query(&["b"], &[])).unwrap().moves, [], "the voter of two keeps all groups");
        let replaced = plan(&query(&["b"], &["a"])).unwrap();
        assert_eq!((replaced.moves.len(), replaced.moves[0].from.as_deref()), (32, Some("a")));
        for (wrong, code, words) in [
            (query(&[], &[]), ErrorCode::Invalid, "nothing to plan"),
            (query(&["a"], &[]), ErrorCode::Conflict, "node a already exists"),
            (query(&["b", "b"], &[]), ErrorCode::Conflict, "node b already exists"),
            (query(&[], &["nobody"]), ErrorCode::NotFound, "nobody"),
            (query(&[], &["a"]), ErrorCode::Conflict, "no node can hold data"),
        ] {
            let error = plan(&wrong).unwrap_err();
            assert!(error.code == code && error.message.contains(words), "{error:?}");
        }
        let mut state = fleet(&["a"]);
        state.ring = None;
        assert_eq!(Fleet::of(&state, &query(&["b"], &[]), None).err().unwrap().code, ErrorCode::Busy);
    }
}
