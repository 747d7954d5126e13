//! The cache's work in the background. Each step compares a state with what it should be, so one
//! that fails is simply taken again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use longshore_core::{Blob, FormatLevel, GroupId, NodeId, Runtime};
use longshore_model::control::{CacheCommand, Command, Consistency, Eviction};
use longshore_model::partition;

use super::peers::KEYS_MAX;
use super::runner::Runner;
use crate::fleet::ring::PartitionReplica;

/// Pause between two rounds if some namespace has settings, and otherwise.
const PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// Time limit of each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

impl Runner {
    /// Never returns. `has_clients`: this node has a port for them.
    pub(crate) async fn keep_up(self: Arc<Self>, has_clients: bool) {
        loop {
            let (has_settings, has_eventual) = self.core.group.with_state(|state| {
                let is_eventual = |(_, of): (_, &longshore_model::control::NamespaceSettings)| {
                    of.consistency == Consistency::Eventual
                };
                (
                    state.namespaces.iter().next().is_some() || !state.wholes.is_empty(),
                    state.namespaces.iter().any(is_eventual),
                )
            });
            Runtime::sleep(if has_settings { PAUSE } else { IDLE_PAUSE }).await;
            self.wholes.keep_up().await;
            let replicas = self.router.all_replicas();
            let steps = replicas.iter().map(|(group, replica)| async {
                // Reads without a quorum need a replica that was up to date once, and `eventual`
                // ones need to know when. This does not wake a group at rest.
                let must_check = has_eventual || (has_clients && replica.age().is_none());
                if must_check && self.router.may_have_quorum(*group) {
                    let _ = Runtime::timeout(STEP_TIMEOUT, replica.read_barrier()).await;
                }
                let _ = Runtime::timeout(STEP_TIMEOUT, self.forget_histories(*group, replica)).await;
            });
            join(join_all(steps), join(self.report_hits(), self.add_dictionaries())).await;
        }
    }

    /// As the leader: lets the group forget the histories of keys that all replicas have confirmed.
    async fn forget_histories(&self, group: GroupId, replica: &PartitionReplica) -> Option<()> {
        let has_history_until = |index| replica.with_state(|state| state.keys().has_history_until(index));
        if !replica.is_leader() || !has_history_until(u64::MAX) {
            return None;
        }
        let status = replica.status();
        let asked = status.voters.iter().map(|member| self.confirm_at(member.node, group, STEP_TIMEOUT / 2));
        let confirmed = join_all(asked).await;
        // `None` is less than any index.
        let index = confirmed.into_iter().min()?.filter(|index| has_history_until(*index))?;
        replica.propose(partition::Command::ForgetHistories { index }).await.ok().map(drop)
    }

    /// Tells the leaders which of their keys were read here, since they choose what to evict.
    async fn report_hits(&self) {
        let mut calls = Vec::new();
        for (namespace, usage) in self.usage.all() {
            let hits = usage.take_hits();
            let eviction =
                self.core.group.with_state(|state| Some(state.namespaces.get(&namespace)?.eviction));
            if !matches!(eviction, Some(Eviction::Lru | Eviction::Lfu))
                || !self.router.knows(FormatLevel::V0_9)
            {
                continue;
            }
            let mut by_leader: BTreeMap<NodeId, Vec<Blob>> = BTreeMap::new();
            for key in hits {
                let leader =
                    self.router.group_of(&key).ok().and_then(|group| self.router.reported_leader(group));
                if let Some(leader) = leader.filter(|leader| *leader != self.core.me) {
                    by_leader.entry(leader).or_default().push(key);
                }
            }
            for (leader, keys) in by_leader {
                let call =
                    |keys: &[Blob]| self.tell_hits(leader, namespace.clone(), keys.to_vec(), STEP_TIMEOUT);
                calls.extend(keys.chunks(KEYS_MAX).map(call));
            }
        }
        join_all(calls).await;
    }

    /// Gives a dictionary to each namespace of which this node has written enough values.
    async fn add_dictionaries(&self) {
        for (name, packer) in self.core.packers.with_samples() {
            if !self.core.group.with_state(|state| state.cache.wants_dictionary(&name)) {
                continue;
            }
            let encrypts = self.router.rules(&name).options.encrypts;
            let Ok(Some(dictionary)) = Runtime::blocking(move || packer.train(encrypts)).await else {
                continue;
            };
            let command = Command::Cache(Box::new(CacheCommand::AddDictionary { name, dictionary }));
            // It is refused if another node was faster.
            let _ = Runtime::timeout(STEP_TIMEOUT, self.core.group.propose(command)).await;
        }
    }
}
