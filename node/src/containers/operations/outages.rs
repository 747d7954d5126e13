//! Finds the nodes that cannot do their work, and how severe that is.
//!
//! How long a node has been silent is only the view of this node, and no proof.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::membership::{EngineReport, MemberStatus};
use longshore_core::{Instant, NodeId};
use longshore_model::projects::HostState;

use super::shutdown_notices::ShutdownNotices;
use crate::core::Core;

/// A node is silent after this time. Pings from a living node are more frequent.
const SILENT_AFTER: Duration = Duration::from_millis(400);
/// How long a node must be suspect before its open parts move to other nodes.
const MOVE_AFTER: Duration = Duration::from_secs(1);
/// How long an engine may be down before its copies are replaced. It may be restarting, or getting
/// a new version.
const ENGINE_DOWN_MAX: Duration = Duration::from_secs(45);
/// How long a node must be dead before its parts of operations on all nodes end. Until then, it may
/// be restarting. Operations that are submitted later leave it out.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);
/// How long a node that was cut off needs to hear all others again, some through a third host.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

/// Why a node cannot do its work, from the least to the most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeOutage {
    /// Its engine does not answer, so no work begins there.
    Engineless,
    /// It is being drained, or leaves. What runs there continues, and what must stay there can be
    /// started again.
    Leaves,
    /// Its engine has been down for long, or is down while the node is being drained.
    EngineLost,
    /// It is silent, so its open parts must move.
    Silent,
    /// It is gone, so its copies must be replaced, too.
    Gone,
}

impl NodeOutage {
    pub(crate) fn host_state(self) -> HostState {
        match self {
            Self::Gone | Self::EngineLost => HostState::Lost,
            Self::Silent | Self::Engineless => HostState::Silent,
            Self::Leaves => HostState::Leaving,
        }
    }
}

/// Times count from the first call that has noticed an outage, so callers must look regularly.
pub(crate) struct OutageWatch {
    core: Arc<Core>,
    shutdown_notices: Arc<ShutdownNotices>,
    /// How long a node must be suspect before it is gone.
    gone_after: Duration,
    /// Silent nodes, and since when they have been silent without a break.
    suspects: BTreeMap<NodeId, Instant>,
    /// Nodes that have been silent for [`GIVE_UP_AFTER`].
    dead: BTreeSet<NodeId>,
    /// Nodes whose engine does not answer, or that have none, and since when.
    engineless: BTreeMap<NodeId, Instant>,
    /// When this node last heard a peer again after it had heard no majority.
    returned: Option<Instant>,
}

impl OutageWatch {
    pub(crate) fn new(core: Arc<Core>, shutdown_notices: Arc<ShutdownNotices>, gone_after: Duration) -> Self {
        let (suspects, dead, engineless) = Default::default();
        Self { core, shutdown_notices, gone_after, suspects, dead, engineless, returned: None }
    }

    /// As of the last [`Self::find`].
    pub(super) fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains(&node)
    }

    /// For how long a node or its engine has not answered, as of the last [`Self::find`].
    pub(crate) fn away_for(&self, node: NodeId) -> Option<Duration> {
        self.suspects.get(&node).or(self.engineless.get(&node)).map(Instant::elapsed)
    }

    /// Whether this node may just have been cut off itself. The silence of others then proves nothing.
    fn is_reconnecting(&mut self) -> bool {
        let was_cut_off = || {
            self.core.group.with_state(|state| {
                let silent = state.membership.members().filter(|it| self.suspects.contains_key(&it.id));
                2 * silent.count() >= state.membership.members().count()
            })
        };
        let is_back = |node: &NodeId| self.core.peer_state(*node) == PeerState::Alive;
        if self.suspects.keys().any(is_back) && was_cut_off() {
            self.returned = Some(Instant::now());
        }
        self.returned.is_some_and(|at| at.elapsed() < RECONNECT_TIME)
    }

    /// The nodes that cannot do their work.
    pub(crate) fn find(&mut self) -> BTreeMap<NodeId, NodeOutage> {
        let (now, gone_after) = (Instant::now(), self.gone_after);
        let silence_max = if self.is_reconnecting() { MOVE_AFTER } else { Duration::MAX };
        self.dead.clear();
        let (core, shutdown_notices, dead) = (&self.core, &self.shutdown_notices, &mut self.dead);
        let (suspects, engineless) = (&mut self.suspects, &mut self.engineless);
        core.group.with_state(|state| {
            let mut outages = BTreeMap::new();
            for node in state.membership.all() {
                let silent_for = match core.peer_state(node.id) {
                    PeerState::Alive => {
                        if suspects.remove(&node.id).is_some() {
                            shutdown_notices.forget(node.id);
                        }
                        Duration::ZERO
                    }
                    PeerState::Suspect | PeerState::Failed => {
                        let since = suspects.entry(node.id).or_insert(now);
                        let ago = core.monitor.last_heard_ms(node.id).map(Duration::from_millis);
                        // The node was heard, and fell silent again between two passes. So it had
                        // returned, and its old shutdown notice no longer counts.
                        if let Some(heard) = ago.filter(|ago| *ago >= SILENT_AFTER).map(|ago| now - ago)
                            && heard > *since
                        {
                            shutdown_notices.forget(node.id);
                            *since = heard;
                        }
                        (now - *since).min(silence_max)
                    }
                };
                if silent_for >= GIVE_UP_AFTER {
                    dead.insert(node.id);
                }
                let without_for = match &node.engine {
                    EngineReport::Unavailable { .. } | EngineReport::NotConfigured => {
                        Some(now - *engineless.entry(node.id).or_insert(now))
                    }
                    EngineReport::Ready { .. } | EngineReport::Unknown => {
                        engineless.remove(&node.id);
                        None
                    }
                };
                let is_expected_back = || {
                    shutdown_notices.is_expected_back(node.id, core.lineage.last_restart(node.id), gone_after)
                };
                let how = match node.standing {
                    MemberStatus::Left | MemberStatus::Removed => NodeOutage::Gone,
                    _ if silent_for >= gone_after && !is_expected_back() => NodeOutage::Gone,
                    _ if silent_for >= MOVE_AFTER => NodeOutage::Silent,
                    _ if node.is_draining() && without_for.is_none() => NodeOutage::Leaves,
                    _ if node.is_draining() => NodeOutage::EngineLost,
                    MemberStatus::Active if without_for.is_some_and(|time| time >= ENGINE_DOWN_MAX) => {
                        NodeOutage::EngineLost
                    }
                    MemberStatus::Active if without_for.is_some() => NodeOutage::Engineless,
                    MemberStatus::Active | MemberStatus::Leaving => continue,
                };
                outages.insert(node.id, how);
            }
            outages
        })
    }
}
