//! Asks other nodes about the load of runs, and answers them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bincode::Decode;
use bytes::Bytes;
use futures_util::future::join_all;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::OperationId;
use longshore_model::scaling::Goal;
use longshore_raft::transport::Lane;

use super::calls::{Call, Extent, Seen, Status, Usages};
use super::track::Track;
use super::{Scaler, policy_of, scaled_in};
use crate::wire::{self, Answer, Responder};

/// A round waits for the slowest node.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Runs whose memories a leader exchanges with one member in one round. Each has up to 100 KB.
const EXCHANGES_MAX: usize = 16;
/// Runs in one request. Releases before 0.23.0 refuse more.
const LOOKS_MAX: usize = 256;

impl Responder for Scaler {
    type Call = Call;
    const TASK: &'static str = "load of runs for another node";

    fn answer(self: Arc<Self>, call: Call) -> Answer {
        Box::pin(async move { Ok(self.answer_here(call).await) })
    }
}

impl Scaler {
    /// Asks any node, also this one. `None`: it does not answer in time.
    async fn ask<T: Decode<()>>(&self, node: NodeId, call: Call) -> Option<T> {
        let lane = if matches!(call, Call::Exchange(..)) { Lane::Bulk } else { Lane::Control };
        let reply = match node == self.parts.core.me {
            true => Runtime::timeout(CALL_TIMEOUT, self.answer_here(call)).await.ok()?,
            false => {
                self.parts.transport.request(node, lane, wire::encode(&call), CALL_TIMEOUT).await.ok()?
            }
        };
        wire::decode_reply(&reply).ok()
    }

    pub(super) async fn usage_at(&self, node: NodeId, containers: Vec<String>) -> Option<Usages> {
        self.ask(node, Call::Usage(containers)).await
    }

    /// The bytes of memory that these containers use. `None`: it is unknown.
    pub(crate) async fn memory_at(&self, node: NodeId, containers: Vec<String>) -> Option<Vec<Option<u64>>> {
        Some(self.usage_at(node, containers).await?.used.into_iter().map(|it| Some(it?.1)).collect())
    }

    pub(super) async fn requests_at(&self, node: NodeId, containers: Vec<String>) -> Option<Vec<u32>> {
        self.ask(node, Call::Requests(containers)).await
    }

    async fn answer_here(&self, call: Call) -> Bytes {
        let now_ms = self.now_ms();
        match call {
            Call::Usage(containers) => wire::encode_reply(&self.usage_here(containers).await),
            Call::Requests(ids) => wire::encode_reply(&Vec::from_iter(
                ids.iter().map(|id| self.parts.hosting.requests_of(id).answered),
            )),
            Call::Report { run, load } => wire::encode_reply(&self.hear(run, load).is_some()),
            Call::Share(runs) => {
                let mut tracks = self.tracks.lock();
                let differing = runs.into_iter().filter_map(|(run, status, extent)| {
                    let track = tracks.get_mut(&run)?;
                    track.analysis = None;
                    track.record(status, now_ms);
                    track.differs_from(extent).then_some(run)
                });
                wire::encode_reply(&differing.collect::<Vec<_>>())
            }
            Call::Exchange(run, memory) => {
                wire::encode_reply(&self.tracks.lock().get_mut(&run).map(|track| {
                    track.merge(&memory, now_ms);
                    track.memory(now_ms)
                }))
            }
            Call::Look { runs, since_s } => {
                let tracks = self.tracks.lock();
                let seen = runs.iter().map(|run| tracks.get(run)?.seen(since_s, now_ms));
                wire::encode_reply(&seen.collect::<Vec<_>>())
            }
        }
    }

    /// It looks into the replica, so that a report right after a new policy counts.
    fn hear(&self, run: OperationId, load: f64) -> Option<()> {
        let replica = self.router.replica(self.router.groups().ok()?.group_of(run.partition))?;
        let policy = scaled_in(&replica).iter().find(|it| it.run == run).and_then(policy_of);
        let policy = policy.filter(|policy| matches!(policy.goal, Goal::Reported(_)))?;
        let mut tracks = self.tracks.lock();
        let track = tracks.entry(run).or_insert_with(|| Track::new(policy));
        track.follow(policy);
        track.hear(load, self.now_ms());
        Some(())
    }

    /// Gives a user's load to all members of the run's group, so that the next leader has it too.
    /// Returns whether one of them needs it. `None`: none answers.
    pub(crate) async fn report(&self, run: OperationId, load: f64) -> Option<bool> {
        let asked =
            self.members_for(run).into_iter().map(|node| self.ask::<bool>(node, Call::Report { run, load }));
        join_all(asked).await.into_iter().flatten().max()
    }

    /// The last round of each run that any member knows. `since_s`: for one run, also its load.
    pub(crate) async fn look(
        &self,
        runs: &[OperationId],
        since_s: Option<u32>,
    ) -> BTreeMap<OperationId, Seen> {
        let mut by_node: BTreeMap<NodeId, Vec<OperationId>> = BTreeMap::new();
        for run in runs {
            self.members_for(*run).into_iter().for_each(|node| by_node.entry(node).or_default().push(*run));
        }
        let calls =
            by_node.iter().flat_map(|(node, runs)| runs.chunks(LOOKS_MAX).map(|runs| (*node, runs.to_vec())));
        let calls: Vec<(NodeId, Vec<OperationId>)> = calls.collect();
        let asked = calls.into_iter().map(|(node, runs)| async move {
            let seen: Option<Vec<Option<Seen>>> =
                self.ask(node, Call::Look { runs: runs.clone(), since_s }).await;
            runs.into_iter().zip(seen.unwrap_or_default())
        });
        let all = join_all(asked).await.into_iter().flatten().filter_map(|(run, seen)| Some((run, seen?)));
        let mut all: Vec<(OperationId, Seen)> = all.collect();
        // The last one of each run stays.
        all.sort_by_key(|(_, seen)| std::cmp::Reverse(seen.age_ms));
        all.into_iter().collect()
    }

    /// Tells a member about a round, and evens out what both remember.
    pub(super) async fn share(&self, node: NodeId, runs: Vec<(OperationId, Status, Extent)>) -> Option<()> {
        let differing: Vec<OperationId> = self.ask(node, Call::Share(runs)).await?;
        for run in differing.into_iter().take(EXCHANGES_MAX) {
            let own = self.tracks.lock().get(&run)?.memory(self.now_ms());
            let other = self.ask::<Option<_>>(node, Call::Exchange(run, own)).await??;
            self.tracks.lock().get_mut(&run)?.merge(&other, self.now_ms());
        }
        Some(())
    }
}
