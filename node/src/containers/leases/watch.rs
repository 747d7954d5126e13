//! Runs on the leader of the control group: doubts the lease of a silent node, and closes it once
//! the node's guard must have killed the containers, or the host was turned off.
//!
//! The time is measured on this node's monotonic clock, from when it has seen the doubt. That is
//! later than the doubt was committed, whatever happens to the leadership or to log time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::{Instant, NodeId, Runtime};
use longshore_model::control::{LeaseCommand, LeaseState, NodeLease};

use super::propose;
use crate::core::Core;
use crate::ports::Fence;

/// Between two looks at the leases; and the same on a node that has none to watch.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The fleet waits longer than the lease lasts: for the kill, and because clocks differ in speed.
const MARGIN_MIN_MS: u64 = 1_000;
const MARGIN_PART: u64 = 8;

/// How long after a doubt a lease of this length is closed.
pub(super) fn closing_time(ms: u64) -> Duration {
    Duration::from_millis(ms + MARGIN_MIN_MS.max(ms / MARGIN_PART))
}

/// See the module's docs. One per node.
pub(crate) struct LeaseWatch {
    core: Arc<Core>,
    fence: Option<Arc<dyn Fence>>,
    /// For each doubt: when it was first seen, and whether the host is being turned off.
    doubts: BTreeMap<(NodeId, u64), (Instant, bool)>,
}

impl LeaseWatch {
    pub(crate) fn new(core: Arc<Core>, fence: Option<Arc<dyn Fence>>) -> Self {
        Self { core, fence, doubts: BTreeMap::new() }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        loop {
            let leases: Vec<_> = self.core.group.with_state(|state| state.leases.current().collect());
            self.doubts.retain(|(node, doubt), _| {
                leases
                    .iter()
                    .any(|(other, lease)| other == node && lease.state == LeaseState::Doubted(*doubt))
            });
            let commands: Vec<_> = leases.iter().filter_map(|(node, it)| self.next(*node, *it)).collect();
            // The next pass sees what has become of them.
            futures_util::future::join_all(commands.iter().map(|it| propose(&self.core, *it))).await;
            let group = &self.core.group;
            match (leases.is_empty(), self.core.is_leader() || !self.doubts.is_empty()) {
                (true, _) => Runtime::sleep(IDLE_INTERVAL).await,
                (false, true) => Runtime::sleep(PASS_INTERVAL).await,
                // A node that becomes the leader must not wait.
                (false, false) => drop(Runtime::timeout(IDLE_INTERVAL, group.changed(group.version())).await),
            }
        }
    }

    fn next(&mut self, node: NodeId, NodeLease { epoch, ms, state }: NodeLease) -> Option<LeaseCommand> {
        let (is_leader, peer) = (self.core.is_leader(), self.core.peer_state(node));
        let is_member = self
            .core
            .group
            .with_state(|state| state.membership.get(node).is_some_and(|it| it.standing.is_member()));
        let LeaseState::Doubted(doubt) = state else {
            let is_silent = peer != PeerState::Alive || !is_member;
            return (is_leader && is_silent).then_some(LeaseCommand::Doubt { node, epoch });
        };
        let (since, is_fenced) = self.doubts.entry((node, doubt)).or_insert((Instant::now(), false));
        let close = LeaseCommand::Close { node, epoch, doubt: Some(doubt) };
        // Not at once: the node may only be restarting.
        let is_dead = peer != PeerState::Alive && since.elapsed() > Duration::from_millis(ms / 2);
        if let Some(fence) = self.fence.as_ref().filter(|_| is_leader && is_member && is_dead)
            && !std::mem::replace(is_fenced, true)
        {
            let (core, fence) = (Arc::clone(&self.core), Arc::clone(fence));
            Runtime::run_task("turn a host off", async move {
                if let Err(why) = turn_off(&core, &*fence, node, (epoch, doubt)).await {
                    tracing::warn!(%node, why, "cannot turn a host off; waiting for the end of its lease");
                }
            });
        }
        longshore_core::mutant!("close-before-the-lease-ends" => {
            return (is_leader && since.elapsed() > Duration::from_millis(ms / 4)).then_some(close);
        });
        (is_leader && since.elapsed() > closing_time(ms)).then_some(close)
    }
}

async fn turn_off(
    core: &Core,
    fence: &dyn Fence,
    node: NodeId,
    (epoch, doubt): (u64, u64),
) -> Result<(), String> {
    // To a leader that is cut off itself, all others look dead.
    core.group.read_barrier().await.map_err(|error| error.to_string())?;
    let host = core.group.with_state(|state| {
        let profile = &state.membership.get(node)?.profile;
        let stands = state.leases.state(node, epoch) == LeaseState::Doubted(doubt);
        stands.then(|| (profile.name.clone(), profile.address.ip()))
    });
    let Some((name, address)) = host else { return Ok(()) };
    tracing::warn!(node = name, "turning off a host that does not respond");
    fence.turn_off(name, address).await?;
    let close = LeaseCommand::Close { node, epoch, doubt: Some(doubt) };
    propose(core, close).await.map(drop).map_err(|error| error.to_string())
}
