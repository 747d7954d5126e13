//! Makes the copies of runs follow their load. See `docs/design/scaling.md`.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`meter`] | the leader of a group | asks nodes what copies use |
//! | [`round`] | the same | applies the rule, proposes changes, and tells the other members |
//! | [`track`] | each member of the group | remembers the load of a run |
//! | [`store`] | the same | keeps it over a restart |
//! | [`peers`] | all nodes | the requests between them |
//!
//! Must never: write to a log, or wake a group, unless the number of copies changes.

mod calls;
mod meter;
mod peers;
mod round;
mod store;
mod track;

#[cfg(test)]
mod recorded_tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::detector::PeerState;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::{Kept, OperationCommand, OperationId, OperationReply, ScaleChange, Site};
use longshore_model::scaling::{ScaleError, ScalePolicy};
use longshore_raft::transport::TransportRef;
use longshore_storage::Disk;
use parking_lot::Mutex;

pub(crate) use calls::{Seen, Status};

use crate::containers::engines::ExpectedContainers;
use crate::core::Core;
use crate::fleet::history::History;
use crate::fleet::ring::{PartitionReplica, PartitionRouter, PartitionRouterError, Replicas};
use crate::ports::HostProbe;
use track::Track;

/// Samples from other nodes can be older than this process.
const CLOCK_START_MS: u64 = 1 << 32;

/// The parts of the node that the scaler uses.
pub(crate) struct ScalerParts {
    pub(crate) core: Arc<Core>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) transport: TransportRef,
    pub(crate) expected: Arc<ExpectedContainers>,
    pub(crate) history: Arc<History>,
    pub(crate) host: Arc<dyn HostProbe>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) hosting: Arc<crate::containers::projects::Hosting>,
}

/// The autoscaler, which adapts the number of containers to their load. One per node.
pub(crate) struct Scaler {
    parts: ScalerParts,
    router: PartitionRouter,
    /// The runs with a policy in the groups of which this node is a member.
    tracks: Mutex<BTreeMap<OperationId, Track>>,
}

fn policy_of(kept: &Kept) -> Option<ScalePolicy> {
    kept.scaling.as_ref()?.policy
}

/// The runs and the services with a policy.
fn scaled_in(replica: &PartitionReplica) -> Vec<Kept> {
    let mut all = replica.with_state(|state| state.projects().scaled_runs(state.operations()));
    all.retain(|it| policy_of(it).is_some());
    all
}

impl Scaler {
    pub(crate) fn new(parts: ScalerParts) -> Arc<Self> {
        let router = PartitionRouter::new(Arc::clone(&parts.core), Arc::clone(&parts.replicas));
        Arc::new(Self { parts, router, tracks: Mutex::default() })
    }

    /// This node's monotonic clock.
    fn now_ms(&self) -> u64 {
        CLOCK_START_MS + self.parts.core.started.elapsed().as_millis() as u64
    }

    /// The nodes with a replica of the run's group that may answer.
    fn members_for(&self, run: OperationId) -> Vec<NodeId> {
        let mut members: Vec<NodeId> = self.parts.core.group.with_state(|state| {
            let placement =
                state.ring.as_ref().and_then(|ring| ring.placement(ring.groups().group_of(run.partition)));
            placement.iter().flat_map(|placement| placement.members.values().copied()).collect()
        });
        members.retain(|node| self.parts.core.is_alive(*node));
        members
    }

    /// The copies that should go so that `to` remain.
    pub(crate) fn to_release(&self, kept: &Kept, to: u16) -> Vec<u32> {
        let core = &self.parts.core;
        core.group.with_state(|state| {
            kept.to_release(to, |node| {
                state.membership.get(node).map_or_else(Site::default, |record| Site {
                    is_leaving: record.is_draining() || core.peer_state(node) != PeerState::Alive,
                    zone: record.zone().map(str::to_owned),
                })
            })
        })
    }

    /// Proposes a change. The caller must know that the fleet has agreed on the format.
    pub(crate) async fn change(
        &self,
        run: OperationId,
        change: ScaleChange,
    ) -> Result<Result<(), ScaleError>, PartitionRouterError> {
        let command = OperationCommand::Scale { run, change, unix_ms: Runtime::unix_time_ms() };
        let OperationReply::Scaled(scaled) = self.router.operate(run.partition, command).await? else {
            return Err(PartitionRouterError::Nonsense {
                group: self.router.groups()?.group_of(run.partition),
            });
        };
        let ScalerParts { core, expected, transport, .. } = &self.parts;
        Ok(scaled.map(|nodes| {
            nodes.into_iter().for_each(|node| expected.tell(transport, core.me, node, Vec::new()))
        }))
    }

    /// The runs that this node scales, and whether too much of their load is unknown.
    pub(crate) fn blindness(&self) -> BTreeMap<String, bool> {
        let mut all = BTreeMap::new();
        for (_, replica) in self.parts.replicas.led() {
            let is_scaled =
                |kept: &&Kept| !kept.stopped && kept.scaling.as_ref().is_some_and(|it| it.active().is_some());
            let runs = Vec::from_iter(
                scaled_in(&replica).iter().filter(is_scaled).map(|kept| (kept.run, kept.name())),
            );
            let tracks = self.tracks.lock();
            for (run, name) in runs {
                *all.entry(name).or_default() |= tracks.get(&run).is_none_or(Track::is_blind);
            }
        }
        all
    }
}
