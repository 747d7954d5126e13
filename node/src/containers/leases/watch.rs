//! Runs on the leader of the control group: doubts the lease of a silent node, and closes it once
//! the node's guard must have frozen the containers, or the host was turned off.
//!
//! The time is measured on this node's monotonic clock, from when it has seen the doubt. That is
//! later than the doubt was committed, whatever happens to the leadership or to log time. Its own
//! stalls, and the time before a lost majority has returned, do not count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};
use longshore_model::control::{LeaseCommand, LeaseState, NodeLease, closing_ms};

use super::{Leases, propose};
use crate::core::Core;
use crate::fleet::presence::Watched;
use crate::ports::Fence;
use crate::telemetry::faults::FaultKind;

/// Between two looks at the leases; and the same on a node that has none to watch.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A host whose sessions have a wait is turned off this long before its lease ends.
const FENCE_AHEAD_MS: u64 = 4_000;

/// A doubt that this node has seen.
struct Doubt {
    epoch: u64,
    since: Watched,
    /// The host is being turned off.
    is_fenced: bool,
}

/// The control leader's loop that doubts and closes the leases of silent nodes. One per node.
pub(crate) struct LeaseWatch {
    core: Arc<Core>,
    leases: Arc<Leases>,
    /// By node, and by the index of the doubt in the log.
    doubts: BTreeMap<(NodeId, u64), Doubt>,
}

impl Leases {
    /// How long after a doubt a host is turned off. Not at once: its node may only be restarting.
    pub(super) fn fence_after(&self, lease_ms: u64) -> Duration {
        let has_a_wait = lease_ms > self.own_timing().node_lease_ms;
        Duration::from_millis(if has_a_wait { lease_ms - FENCE_AHEAD_MS } else { lease_ms / 2 })
    }
}

impl LeaseWatch {
    pub(crate) fn new(leases: Arc<Leases>) -> Self {
        Self { core: Arc::clone(&leases.core), leases, doubts: BTreeMap::new() }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        loop {
            let leases: Vec<_> = self.core.group.with_state(|state| state.leases.current().collect());
            self.doubts.retain(|(node, index), doubt| {
                // The rest of a longer wait counts from now.
                self.leases.closing(*node, doubt.epoch);
                leases
                    .iter()
                    .any(|(other, lease)| other == node && lease.state == LeaseState::Doubted(*index))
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
            let is_silent =
                peer != PeerState::Alive || !is_member || self.core.volumes_stalled_for(node).is_some();
            return (is_leader && is_silent).then_some(LeaseCommand::Doubt { node, epoch });
        };
        let presence = &self.leases.presence;
        let new = Doubt { epoch, since: presence.now(), is_fenced: false };
        let Doubt { since, is_fenced, .. } = self.doubts.entry((node, doubt)).or_insert(new);
        let waited = presence.waited_since(*since);
        let close = LeaseCommand::Close { node, epoch, doubt: Some(doubt) };
        let is_dead = peer != PeerState::Alive && waited > self.leases.fence_after(ms);
        if let Some(fence) = self.leases.fence.as_ref().filter(|_| is_leader && is_member && is_dead)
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
            return (is_leader && waited > Duration::from_millis(ms / 4)).then_some(close);
        });
        (is_leader && waited > Duration::from_millis(closing_ms(ms))).then_some(close)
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
    if let Err(why) = fence.turn_off(name.clone(), address).await {
        let what = format!("`fence.command` has failed to turn off the host {name}");
        let remedy = format!("the log of {} says why; repair the command", core.name_of(core.me));
        core.faults.report(FaultKind::Fence, &name, &what, &remedy);
        return Err(why);
    }
    core.faults.clear(FaultKind::Fence, &name);
    let close = LeaseCommand::Close { node, epoch, doubt: Some(doubt) };
    propose(core, close).await.map(drop).map_err(|error| error.to_string())
}
