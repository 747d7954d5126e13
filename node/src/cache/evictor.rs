//! Keeps namespaces from getting full, in the groups that this node leads.
//!
//! Only the leader decides, by what was read lately, and the log has what it decided. A key is
//! deleted only if it is still the same.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{GroupId, Runtime};
use longshore_model::control::{Eviction, NamespaceSettings};
use longshore_model::keys::limits::{BATCH_KEYS_MAX, GROUP_BYTES_MAX};
use longshore_model::keys::{Choice, Condition, KeyCommand, Victim};
use tokio_util::sync::CancellationToken;

use super::runner::Runner;
use crate::fleet::ring::{PartitionReplica, sweep};

/// Interval of the checks while there are namespaces that evict.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Keys are deleted above the first share of a namespace's memory, until it is at the second one.
const HIGH_PERCENT: u64 = 95;
const LOW_PERCENT: u64 = 90;

/// The loop that removes keys from namespaces that are nearly full. One per node.
pub(crate) struct Evictor {
    pub(crate) runner: Arc<Runner>,
}

impl Evictor {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut seen = 0;
        loop {
            let evicting = self.evicting();
            for (group, replica) in
                self.runner.router.all_replicas().into_iter().filter(|_| !evicting.is_empty())
            {
                self.count_evictions_by_writes(&replica, &evicting);
                if replica.is_leader() {
                    self.relieve_group(group, &replica, &evicting).await;
                }
            }
            let next = async {
                match evicting.is_empty() {
                    // Wait until a namespace gets settings.
                    true => seen = self.runner.core.group.changed(seen).await,
                    false => Runtime::sleep(CHECK_INTERVAL).await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = next => {}
            }
        }
    }

    fn evicting(&self) -> Vec<(String, NamespaceSettings)> {
        self.runner.core.group.with_state(|state| {
            let evicting =
                state.namespaces.iter().filter(|(_, settings)| settings.eviction != Eviction::Never);
            evicting.map(|(name, settings)| (name.to_owned(), settings.clone())).collect()
        })
    }

    /// Every replica has made them, and the leader counts.
    fn count_evictions_by_writes(
        &self,
        replica: &PartitionReplica,
        evicting: &[(String, NamespaceSettings)],
    ) {
        for (name, _) in evicting {
            let evicted = replica.with_state(|state| state.keys().take_evicted(name));
            if evicted > 0 && replica.is_leader() {
                self.runner.usage.of(name).evicted(evicted);
            }
        }
    }

    /// Deletes keys of every namespace that is nearly full in this group. If the whole group is,
    /// the largest of them makes room for all others.
    async fn relieve_group(
        &self,
        group: GroupId,
        replica: &PartitionReplica,
        evicting: &[(String, NamespaceSettings)],
    ) {
        let Ok(groups) = self.runner.router.groups() else { return };
        let used = |name: &str| replica.with_state(|state| state.namespace_bytes(name));
        let all = || replica.with_state(|state| state.status().keys.bytes);
        let share = |settings: &NamespaceSettings| settings.bytes_max / u64::from(groups.get());
        let is_full = |used: u64, most: u64| used * 100 > most * HIGH_PERCENT;
        let is_group_full = is_full(all(), GROUP_BYTES_MAX);
        if !is_group_full && !evicting.iter().any(|(name, settings)| is_full(used(name), share(settings))) {
            return;
        }
        // Keys that have expired make room first.
        sweep(group, replica).await;
        for (name, settings) in evicting {
            if is_full(used(name), share(settings)) {
                self.relieve(replica, name, settings, share(settings) * LOW_PERCENT / 100).await;
            }
        }
        let largest = evicting.iter().max_by_key(|(name, _)| used(name));
        let excess = all().saturating_sub(GROUP_BYTES_MAX * LOW_PERCENT / 100);
        if let Some((name, settings)) = largest.filter(|_| is_full(all(), GROUP_BYTES_MAX)) {
            self.relieve(replica, name, settings, used(name).saturating_sub(excess)).await;
        }
    }

    /// Deletes keys of a namespace until it uses this much of the group.
    async fn relieve(
        &self,
        replica: &PartitionReplica,
        namespace: &str,
        settings: &NamespaceSettings,
        bytes: u64,
    ) {
        let used = || replica.with_state(|state| state.namespace_bytes(namespace));
        let choice = match settings.eviction {
            Eviction::Lru => Choice::Recency,
            Eviction::Ttl => Choice::Expiry,
            Eviction::Lfu | Eviction::Never => Choice::Frequency,
        };
        loop {
            let excess = used().saturating_sub(bytes);
            let now = replica.log_time();
            let victims = replica.with_state(|state| state.victims(now, namespace, choice, excess));
            if excess == 0 || victims.is_empty() || !replica.is_leader() {
                return;
            }
            for some in victims.chunks(BATCH_KEYS_MAX) {
                let deletions = some.iter().map(|victim| deletion(namespace, victim)).collect();
                match self.runner.router.evict(deletions).await {
                    Ok((_, replies)) => {
                        self.runner.usage.of(namespace).evicted(replies.iter().flatten().count() as u64)
                    }
                    Err(error) => {
                        tracing::debug!(namespace, %error, "cannot remove keys from a full namespace; retrying");
                        return;
                    }
                }
            }
        }
    }
}

/// Deletes a key if it is still the same.
pub(super) fn deletion(namespace: &str, (version, key): &Victim) -> KeyCommand {
    let (namespace, condition) = (namespace.to_owned(), Condition::IfVersion(*version));
    KeyCommand::Delete { namespace, key: key.to_vec(), condition }
}
