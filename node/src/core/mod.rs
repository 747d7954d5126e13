//! What all parts of a running node share.

pub(crate) mod credentials;
pub(crate) mod derived;
pub(crate) mod lineage;
pub(crate) mod node_store;
pub(crate) mod observed_replica;
pub(crate) mod packing;
pub(crate) mod planning;
pub(crate) mod policy;
pub(crate) mod stored;
pub(crate) mod turns;

use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::machine::GroupStatus;
use longshore_core::membership::MemberStatus;
use longshore_core::voters::Candidate;
use longshore_core::{FleetId, FormatLevel, Instant, NodeId};
use longshore_model::control::ControlState;
use longshore_model::image::ImageReference;
use longshore_model::policy::recheck;
use longshore_raft::consensus::formats::Formats;
use longshore_raft::consensus::group::Group;
use longshore_raft::consensus::monitor::Monitor;
use longshore_raft::transport::relay::Relay;
use longshore_raft::transport::validity::ValidFrom;
use tokio_util::sync::CancellationToken;

use self::derived::Derived;
use self::lineage::Lineage;
use self::packing::Packers;
use self::planning::PlanningBasis;
use self::policy::{ActivePolicy, PolicyCache, UnusablePolicy};
use crate::docker::ContainerEngine;
use crate::host::load::Loads;
use crate::ports::GatewayHost;
use crate::telemetry::counters::Counters;
use crate::telemetry::faults::Faults;
use crate::telemetry::traces::Tracer;

/// Log entries that a member may lag behind and still get a vote.
const CAUGHT_UP_ENTRIES: u64 = 64;

/// The control group, the failure detector and the node's identity. None of them is replaced while
/// the node runs.
pub(crate) struct Core {
    pub(crate) fleet: FleetId,
    pub(crate) me: NodeId,
    /// Number of this start of the process, counted in the data folder.
    pub(crate) incarnation: u64,
    /// Keeps processes that run on a copy of a data folder out of the fleet.
    pub(crate) lineage: Arc<Lineage>,
    pub(crate) group: Arc<Group<ControlState>>,
    pub(crate) monitor: Arc<Monitor>,
    /// Knows the peers to which the direct link is broken.
    pub(crate) relay: Arc<Relay>,
    /// The format level that the fleet has agreed on. Check it before writing any format that
    /// release 0.1.0 did not have.
    pub(crate) formats: Arc<Formats>,
    pub(crate) engine: Option<Arc<dyn ContainerEngine>>,
    /// What containers could reach on this host. `None`: there is no real engine.
    pub(crate) engine_host: Option<Arc<dyn GatewayHost>>,
    /// The load of each node, as last reported.
    pub(crate) loads: Arc<Loads>,
    /// Cancelled when a peer says that this node was removed.
    pub(crate) removed: CancellationToken,
    pub(crate) started: Instant,
    /// Start of the validity of this node's certificate.
    pub(crate) valid_from: ValidFrom,
    pub(crate) policies: PolicyCache,
    /// Caches [`Self::planning_basis`].
    pub(crate) planning: Derived<(u64, FormatLevel), PlanningBasis>,
    pub(crate) packers: Packers,
    pub(crate) counters: Arc<Counters>,
    pub(crate) faults: Arc<Faults>,
    pub(crate) tracer: Arc<Tracer>,
}

impl Core {
    /// The failure detector's state of a node. This node itself is always alive.
    pub(crate) fn peer_state(&self, node: NodeId) -> PeerState {
        if node == self.me { PeerState::Alive } else { self.monitor.state(node) }
    }

    /// Whether most voters of a group are alive. To a leader that is cut off, all others seem gone.
    pub(crate) fn hears_a_majority(&self, group: &GroupStatus) -> bool {
        let heard = group.voters.iter().filter(|voter| self.peer_state(voter.node) == PeerState::Alive);
        2 * heard.count() > group.voters.len()
    }

    /// How far the wall clock of `node` is ahead of this node's. `None` if it was not measured yet.
    pub(crate) fn clock_skew_ms(&self, node: NodeId) -> Option<i64> {
        self.monitor.clock_skew_ms(node).or_else(|| self.loads.clock_skew_ms(node))
    }

    /// For how long the disk with the Docker volumes of a node has taken no write. `None`: for less
    /// than 8 s, or the node has not said so within 5 s. It is never more than the true time.
    pub(crate) fn volumes_stalled_for(&self, node: NodeId) -> Option<Duration> {
        self.loads.disk_stalls(node).volumes_ms.map(Duration::from_millis)
    }

    /// The active members as candidates for a vote; leaving members are left out. A member that has
    /// sent no heartbeat since this node started counts as alive until the failure detector times
    /// out. A suspect voter keeps its vote, but a suspect member does not get a new one.
    pub(crate) fn candidates(&self, status: &GroupStatus) -> Vec<Candidate> {
        let last = status.last_log.unwrap_or(0);
        self.group.with_state(|state| {
            let active = state.membership.members().filter(|n| n.standing == MemberStatus::Active);
            let candidate = |n: &longshore_core::membership::NodeRecord| {
                let matched =
                    status.matched.iter().find(|(r, _)| *r == n.replica).and_then(|(_, index)| *index);
                let is_voter = status.voters.iter().any(|m| m.replica == n.replica);
                let peer = self.peer_state(n.id);
                let takes_over = |other: &longshore_core::membership::NodeRecord| {
                    other.id > n.id && other.profile.address == n.profile.address
                };
                let replaced = n.id != self.me && state.membership.members().any(takes_over);
                Candidate {
                    node: n.id,
                    replica: n.replica,
                    zone: n.zone().map(str::to_owned),
                    is_voter,
                    is_leader: status.leader.is_some_and(|l| l.replica == n.replica),
                    alive: peer != PeerState::Failed && !replaced,
                    replaced,
                    draining: n.is_draining(),
                    caught_up: (is_voter || peer == PeerState::Alive)
                        && matched.is_some_and(|index| index + CAUGHT_UP_ENTRIES >= last),
                }
            };
            active.map(candidate).collect()
        })
    }

    /// The current policy, as this node's copy of the control state has it.
    ///
    /// # Errors
    /// If this node cannot read it. Changes must then be refused.
    pub(crate) fn policy(&self) -> Result<Arc<ActivePolicy>, UnusablePolicy> {
        let revision = self.group.with_state(|state| state.policy.revision());
        self.policies.get(revision).unwrap_or_else(|| {
            let (revision, record) =
                self.group.with_state(|state| (state.policy.revision(), state.policy.current().cloned()));
            self.policies.compile(revision, record.as_ref())
        })
    }

    /// Why an image must not be used, although it was allowed earlier: `blocked by policy 8`.
    pub(crate) fn blocks(&self, image: &ImageReference) -> Option<String> {
        match self.policy() {
            Ok(policy) if recheck(&policy.rules, image).allow => None,
            Ok(policy) => Some(format!("blocked by policy {}", policy.revision)),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Whether the failure detector does not consider the node failed.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        self.peer_state(node) != PeerState::Failed
    }

    /// The name of a node, also of one that has left; else its id.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let name = self.group.with_state(|state| Some(state.membership.get(node)?.profile.name.clone()));
        name.unwrap_or_else(|| node.to_string())
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.group.is_leader()
    }
}
