//! Decides about the ring on the control group's leader: over which nodes it is spread, and which
//! change begins next.
//!
//! It only proposes. The leader of each group carries the change out. All input is in the record,
//! except which nodes are dead and since when, which each node watches.
//! Must never: hold state that the next leader would miss.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::{DetectorConfig, PeerState};
use longshore_core::ring::schedule::{MemberView, ScheduleLimits, gather_on, next_changes, nodes_to_plan};
use longshore_core::voters::plan_voters;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::control::{Command, ControlState, Reply, RingCommand, node_spec};
use tokio_util::sync::CancellationToken;

use crate::core::Core;
use crate::fleet::presence::Presence;

/// Interval of the leader's checks while the log does not change: nodes die without a log entry.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new leader waits before it decides, so that the failure detector knows who is alive.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// In a fleet of two, the node that has the only vote or is about to get it.
pub(crate) fn voter_of_two(core: &Core) -> Option<NodeId> {
    let candidates = core.candidates(&core.group.status());
    if candidates.len() != 2 {
        return None;
    }
    let voters = plan_voters(&candidates);
    candidates.iter().find(|it| voters.contains(&it.replica)).map(|it| it.node)
}

/// The loop that chooses the next change of the ring. One per node; it acts only on the control
/// group's leader.
pub(crate) struct RingPlanner {
    core: Arc<Core>,
    presence: Arc<Presence>,
    limits: ScheduleLimits,
    /// How long a node must be dead before its replicas are replaced on other nodes.
    death_pause: Duration,
}

impl RingPlanner {
    pub(crate) fn new(core: Arc<Core>, presence: Arc<Presence>, death_pause: Duration) -> Self {
        Self { core, presence, limits: ScheduleLimits::default(), death_pause }
    }

    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut seen = 0;
        let mut leading_since: Option<Instant> = None;
        loop {
            let now = Instant::now();
            let leading = self.core.is_leader();
            leading_since = leading.then(|| leading_since.unwrap_or(now));
            let pause = if leading { CHECK_INTERVAL } else { Duration::from_secs(3600) };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                version = self.core.group.changed(seen) => seen = version,
                () = Runtime::sleep(pause) => {}
            }
            if leading_since.is_none_or(|since| since.elapsed() < SETTLE_TIME) {
                continue;
            }
            for command in self.decide() {
                match self.core.group.propose(Command::Ring(command)).await {
                    Ok(Reply::Refused(refusal)) => {
                        tracing::info!(%refusal, "the control group refused an outdated ring command")
                    }
                    Ok(_) => {}
                    Err(error) => {
                        tracing::info!(%error, "cannot commit a ring command; retrying");
                        break;
                    }
                }
            }
        }
    }

    /// For how long a node has counted as failed.
    fn dead_for(&self, node: NodeId) -> Option<Duration> {
        let failed_after = Duration::from_millis(DetectorConfig::default().failed_ms);
        let silence = self.presence.silent_for(node).unwrap_or_default();
        (self.core.peer_state(node) == PeerState::Failed).then(|| silence.saturating_sub(failed_after))
    }

    /// A new target if one is due, else the changes to begin.
    fn decide(&self) -> Vec<RingCommand> {
        let now_ms = u64::MAX / 2;
        let voter = voter_of_two(&self.core);
        self.core.group.with_state(|state: &ControlState| {
            let Some(ring) = &state.ring else { return Vec::new() };
            let ids = state.membership.members().map(|node| node.id);
            let mut dead: BTreeSet<NodeId> = ids.filter(|node| self.dead_for(*node).is_some()).collect();
            // A removed node counts as dead. Otherwise a change that needs it would hold up all
            // others.
            let holders = ring.placements().flat_map(|(_, placement)| placement.nodes());
            let is_member =
                |node: &NodeId| state.membership.get(*node).is_some_and(|n| n.standing.is_member());
            dead.extend(holders.filter(|node| !is_member(node)));
            let members: Vec<MemberView> = state
                .membership
                .members()
                .map(|node| MemberView {
                    spec: node_spec(node),
                    dead_since_ms: self.dead_for(node.id).map(|time| now_ms - time.as_millis() as u64),
                })
                .collect();
            let pause_ms = self.death_pause.as_millis() as u64;
            let mut nodes = nodes_to_plan(&members, now_ms, pause_ms, ring.replication());
            if let Some(voter) = voter {
                gather_on(voter, &mut nodes);
            }
            let same = ring.nodes().eq(nodes.iter());
            if !same {
                match ring.plan(&nodes) {
                    Ok(plan) if ring.is_news(&plan) => return vec![RingCommand::Retarget(plan)],
                    Ok(_) => {}
                    Err(error) => tracing::warn!(%error, "cannot plan the ring"),
                }
            }
            next_changes(ring, &dead, &state.led.leaders(), &self.limits)
                .into_iter()
                .filter(|begin| !state.recovery.is_starting(begin.group))
                .map(|begin| RingCommand::Begin { group: begin.group, step: begin.step })
                .collect()
        })
    }
}
