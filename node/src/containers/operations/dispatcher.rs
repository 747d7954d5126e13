//! Runs on the leader of each group: offers nodes the work of the group's operations, and applies
//! what becomes due with time.
//!
//! Level-triggered: everything is read from the group's state, so the next leader continues where
//! this one stopped.
//! Must never: change an operation except through the group's log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::machine::LogTime;
use longshore_core::{GroupId, NodeId, ReplicaId, Runtime};
use longshore_model::operations::{Operations, SubState};
use longshore_model::partition::Command;
use longshore_raft::transport::TransportRef;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::offers::{OFFERED_MAX, Offer, Offers};
use super::pools::Pool;
use crate::core::Core;
use crate::fleet::ring::{PartitionReplica, Replicas};

/// Interval of the passes. An offer that was not taken is repeated after it.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// How long an ended operation may stay beyond its day before a group at rest wakes to delete it.
const DELETE_DELAY_MS: u64 = 10 * 60_000;

/// The loop in which a group's leader offers open work to nodes. One per node.
pub(crate) struct Dispatcher {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    offers: Arc<Offers>,
    transport: TransportRef,
    /// Groups with a running sweep.
    sweeping: Arc<Mutex<BTreeSet<GroupId>>>,
    /// Groups without anything to do: for which replica and version of its state this was found,
    /// and until when it holds.
    idle: BTreeMap<GroupId, ((ReplicaId, u64), LogTime)>,
}

impl Dispatcher {
    pub(crate) fn new(
        core: Arc<Core>,
        replicas: Arc<Replicas>,
        offers: Arc<Offers>,
        transport: TransportRef,
    ) -> Self {
        let (sweeping, idle) = (Arc::default(), BTreeMap::new());
        Self { core, replicas, offers, transport, sweeping, idle }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = Runtime::sleep(PASS_INTERVAL) => {}
            }
            for (group, replica) in self.replicas.led() {
                self.handle_group(group, replica);
            }
        }
    }

    /// Waits for nothing, so that a group without a quorum does not hold up the others.
    fn handle_group(&mut self, group: GroupId, replica: PartitionReplica) {
        // Read before the state, so that the next pass notices any later change.
        let (version, now) = ((replica.replica(), replica.version()), replica.log_time());
        if self.idle.get(&group).is_some_and(|(seen, until)| *seen == version && now < *until) {
            return;
        }
        let (offers, is_due, next) = replica.with_state(|machine| {
            let operations = machine.operations();
            (offers_of(operations, now), is_due(operations, now), operations.next_forgotten())
        });
        if offers.is_empty() && !is_due {
            let until = next.map_or(u64::MAX, |at| at.0 + DELETE_DELAY_MS);
            self.idle.insert(group, (version, LogTime(until)));
            return;
        }
        self.idle.remove(&group);
        let gone = self.gone(offers.keys());
        for (node, offers) in offers {
            if self.core.is_alive(node) {
                self.offers.send(&self.transport, node, offers);
            }
        }
        if is_due || !gone.is_empty() {
            self.sweep(group, replica, gone);
        }
    }

    fn sweep(&self, group: GroupId, replica: PartitionReplica, gone: Vec<NodeId>) {
        if !self.sweeping.lock().insert(group) {
            return;
        }
        let sweeping = Arc::clone(&self.sweeping);
        Runtime::run_task("sweep operations", async move {
            let command = Command::SweepOperations { gone, unix_ms: Runtime::unix_time_ms() };
            if let Err(error) = replica.propose(command).await {
                tracing::debug!(%group, %error, "cannot sweep operations; retrying");
            }
            sweeping.lock().remove(&group);
        });
    }

    /// Those of `nodes` that are no longer members. A node that is not known here yet is not gone.
    fn gone<'a>(&self, nodes: impl Iterator<Item = &'a NodeId>) -> Vec<NodeId> {
        self.core.group.with_state(|state| {
            let gone = |node: &&NodeId| {
                state.membership.get(**node).is_some_and(|record| !record.standing.is_member())
            };
            nodes.filter(gone).copied().collect()
        })
    }
}

fn is_due(operations: &Operations, now: LogTime) -> bool {
    operations.next_deadline().is_some_and(|at| at <= now)
        || operations.next_forgotten().is_some_and(|at| at.0 + DELETE_DELAY_MS <= now.0)
}

/// The offers for each node. Running parts are offered too: a node that has restarted does not know
/// them.
fn offers_of(operations: &Operations, now: LogTime) -> BTreeMap<NodeId, Vec<Offer>> {
    let mut offers: BTreeMap<NodeId, Vec<Offer>> = BTreeMap::new();
    for (sub, record) in operations.open_subs() {
        let wait_ms = match &record.state {
            SubState::Assigned { not_before } => not_before.0.saturating_sub(now.0),
            _ => 0,
        };
        let offered = offers.entry(record.node).or_default();
        if offered.len() < OFFERED_MAX {
            offered.push(Offer { sub, wait_ms, pool: Pool::in_record(operations, sub) });
        }
    }
    offers
}
