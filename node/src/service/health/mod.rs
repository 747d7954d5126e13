//! Health of the fleet, computed from what this node knows. It asks no other node, and wakes no
//! group.

mod disks;
mod events;
mod faults;
mod incident;
pub(super) mod last_hour;
pub(super) mod led_groups;
mod metrics;
mod mutes;
pub(super) mod overview;
pub(super) mod problems;
mod status;
mod troubles;
mod waiting_work;

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::NodeId;
use longshore_core::detector::PeerState;

use self::problems::Problem;

/// A member of the fleet.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) peer: PeerState,
}

/// The score of each component that has a problem which is not muted.
pub(crate) fn scores<'a>(problems: impl Iterator<Item = &'a Problem>) -> BTreeMap<Component, u8> {
    let (mut scores, mut has_counted_one) = (BTreeMap::new(), false);
    let mut one_copy = None;
    for problem in problems.filter(|problem| !problem.is_muted && problem.code != problems::Code::BackupsOff)
    {
        if problem.code == problems::Code::OneCopy {
            one_copy = Some(problem.code);
            continue;
        }
        // Three failed jobs of three teams do not make the fleet unhealthy.
        let is_of_an_application =
            problem.code.is_of_a_project() || problem.code == problems::Code::ServiceRestarts;
        if is_of_an_application && std::mem::replace(&mut has_counted_one, true) {
            continue;
        }
        let score = scores.entry(problem.code.component()).or_insert(100_u8);
        *score = score.saturating_sub(problem.code.severity().cost());
    }
    // Nothing is broken, so it must not add up with other problems to an unhealthy fleet.
    if let Some(code) = one_copy {
        scores.entry(code.component()).or_insert(100 - code.severity().cost());
    }
    scores
}

fn lowest(scores: &BTreeMap<Component, u8>) -> u8 {
    scores.values().copied().min().unwrap_or(100)
}

/// Rates the fleet and its members.
pub(super) fn rate(members: &[Member], mut problems: Vec<Problem>, mutes: Vec<MuteView>) -> FleetHealth {
    let nodes: Vec<NodeHealth> = members.iter().map(|member| rate_member(member, &problems)).collect();
    // A problem lowers the fleet's score as much as that of its worst node, however many nodes have
    // it. Nodes that do not respond, or have left, have no score, so their problems count here.
    let is_rated =
        |id: &NodeId| members.iter().any(|member| member.id == *id && member.peer != PeerState::Failed);
    let of_fleet = scores(problems.iter().filter(|problem| !problem.nodes.iter().any(is_rated)));
    let score = nodes.iter().filter_map(|node| node.score).chain([lowest(&of_fleet)]).min().unwrap_or(100);
    problems
        .sort_by_key(|problem| (problem.is_muted, std::cmp::Reverse(problem.code.severity()), problem.code));
    let name = |id: &NodeId| {
        let member = members.iter().find(|member| member.id == *id);
        member.map_or_else(|| id.to_string(), |member| member.name.clone())
    };
    let view = |problem: Problem| ProblemView {
        code: problem.code.name().to_owned(),
        component: problem.code.component(),
        severity: problem.code.severity(),
        nodes: problem.nodes.iter().map(name).collect(),
        what: problem.what,
        remedy: problem.remedy,
        muted: problem.is_muted,
    };
    FleetHealth {
        state: HealthState::of(score),
        score,
        problems: problems.into_iter().map(view).collect(),
        nodes,
        mutes,
    }
}

fn rate_member(member: &Member, problems: &[Problem]) -> NodeHealth {
    let own = problems.iter().filter(|problem| problem.nodes.contains(&member.id));
    let mut components = scores(own);
    if member.peer == PeerState::Failed {
        components.entry(Component::Peers).or_insert(0);
    }
    let score = (member.peer != PeerState::Failed).then(|| lowest(&components));
    NodeHealth {
        name: member.name.clone(),
        state: score.map_or(HealthState::Unknown, HealthState::of),
        score,
        components,
    }
}

#[cfg(test)]
mod tests {
    use super::problems::Code;
    use super::*;

    fn members(states: &[PeerState]) -> Vec<Member> {
        let member =
            |(id, peer): (u64, &PeerState)| Member { id: NodeId(id), name: format!("p{id}"), peer: *peer };
        (1..).zip(states).map(member).collect()
    }

    fn problem(code: Code, nodes: &[u64]) -> Problem {
        Problem::new(code, "it is broken", "repair it").of(nodes.iter().map(|id| NodeId(*id)))
    }

    #[test]
    fn fleet_is_as_healthy_as_its_worst_part() {
        let alive = members(&[PeerState::Alive; 3]);
        let healthy = rate(&alive, vec![], vec![]);
        assert_eq!((healthy.state, healthy.score), (HealthState::Healthy, 100));

        let fleet =
            rate(&alive, vec![problem(Code::DiskLow, &[1, 2]), problem(Code::EngineAway, &[2])], vec![]);
        let scores: Vec<Option<u8>> = fleet.nodes.iter().map(|node| node.score).collect();
        assert_eq!((fleet.score, &scores[..]), (60, &[Some(85), Some(60), Some(100)][..]));
        assert_eq!(fleet.problems[0].code, "engine-away", "the most serious first");
        assert_eq!(fleet.problems[1].nodes, ["p1", "p2"]);

        let mute = rate(&alive, vec![problem(Code::NoLeader, &[])], vec![]);
        assert_eq!((mute.state, mute.nodes[0].state), (HealthState::Unhealthy, HealthState::Healthy));
    }

    #[test]
    fn unreachable_node_is_unknown_and_the_fleet_not_healthy() {
        let some = members(&[PeerState::Alive, PeerState::Suspect, PeerState::Failed]);
        let fleet = rate(&some, vec![problem(Code::NodesAway, &[3])], vec![]);
        let states: Vec<HealthState> = fleet.nodes.iter().map(|node| node.state).collect();
        assert_eq!(states, [HealthState::Healthy, HealthState::Healthy, HealthState::Unknown]);
        assert_eq!((fleet.nodes[2].score, fleet.state), (None, HealthState::Degraded));
        let alone = rate(&some, vec![problem(Code::AllPeersAway, &[])], vec![]);
        assert!(alone.nodes[2].components.contains_key(&Component::Peers), "the reason is always shown");
    }

    #[test]
    fn problems_of_nodes_that_are_gone_count_for_the_fleet() {
        let some = members(&[PeerState::Alive, PeerState::Failed]);
        for gone in [2, 9] {
            let fleet = rate(&some, vec![problem(Code::VolumeLost, &[gone])], vec![]);
            assert_eq!((fleet.score, fleet.nodes[0].score), (60, Some(100)), "{gone}");
        }
    }

    #[test]
    fn muted_problems_stay_visible_and_cost_nothing() {
        let muted = Problem { is_muted: true, ..problem(Code::EngineAway, &[1]) };
        let fleet = rate(&members(&[PeerState::Alive; 2]), vec![muted, problem(Code::DiskLow, &[2])], vec![]);
        assert_eq!((fleet.score, fleet.nodes[0].score), (85, Some(100)));
        let shown: Vec<(&str, bool)> = fleet.problems.iter().map(|p| (p.code.as_str(), p.muted)).collect();
        assert_eq!(shown, [("disk-low", false), ("engine-away", true)], "muted ones come last");
    }

    #[test]
    fn data_with_one_copy_degrades_a_fleet_but_never_makes_it_unhealthy() {
        let score = |codes: &[Code]| {
            let problems = codes.iter().map(|code| problem(*code, &[])).collect();
            rate(&members(&[PeerState::Alive]), problems, vec![]).score
        };
        assert_eq!([score(&[Code::OneCopy]), score(&[Code::BackupsOff])], [85, 100]);
        assert_eq!(score(&[Code::OneCopy, Code::ImageAtRisk, Code::ServicesShort]), 70);
    }

    #[test]
    fn scores_do_not_fall_below_zero() {
        let many = [problem(Code::ReplicaStopped, &[1]), problem(Code::NoLeader, &[1])];
        assert_eq!(scores(many.iter()), BTreeMap::from([(Component::Consensus, 0)]));
    }
}
