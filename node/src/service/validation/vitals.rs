//! What a validation measures on nodes: memory, what their components hold, and times.

use std::sync::Arc;

use futures_util::future::join_all;
use longshore_api::types::*;
use longshore_core::measure::Histogram;
use longshore_core::membership::{EngineReport, NodeRecord};
use longshore_core::{NodeId, Runtime};
use longshore_storage::MinFreeSpace;

use crate::service::NodeApi;

/// A host with less of its memory or disk free gets no load.
const FREE_PERCENT_MIN: u64 = 15;
/// Enough on a host of any size: a validation takes far less.
const AMPLE_BYTES: u64 = 8 << 30;
/// The most that a validation may take of a disk.
const TAKEN_BYTES: u64 = 1 << 30;

/// An operator who has set `limits.disk_floor` has said how much must stay free.
fn needed_bytes(all: u64, floor: MinFreeSpace) -> u64 {
    let usual = AMPLE_BYTES.min(all / 100 * FREE_PERCENT_MIN);
    match floor {
        MinFreeSpace::Bytes(floor) => usual.min(floor + TAKEN_BYTES),
        MinFreeSpace::Usual => usual,
    }
}

fn total(histogram: &Histogram) -> TimeTotal {
    let read = histogram.read();
    TimeTotal { count: read.count(), sum_s: read.sum_s }
}

impl NodeApi {
    pub(super) async fn vitals_of(&self, nodes: Vec<NodeId>) -> Vitals {
        let mut vitals = self.core.group.with_state(|state| Vitals {
            short_of_room: state.membership.members().filter_map(|node| self.shortage(node)).collect(),
            fleet_nodes: state.membership.members().count() as u32,
            ..Vitals::default()
        });
        for reply in join_all(nodes.into_iter().map(|node| self.vitals_at(node))).await {
            match reply {
                Ok(node) => vitals.nodes.push(node),
                Err(missing) => vitals.missing.push(missing),
            }
        }
        vitals
    }

    fn shortage(&self, node: &NodeRecord) -> Option<MissingNode> {
        let load = self.core.loads.of(node.id)?.load;
        let rooms = [
            ("memory", load.memory_free_bytes, load.memory_bytes, MinFreeSpace::Usual),
            ("disk", load.disk_free_bytes, load.disk_bytes, self.work.disk_floor),
        ];
        let (what, free, all, _) =
            rooms.into_iter().find(|(_, free, all, floor)| *free < needed_bytes(*all, *floor))?;
        let why = format!("only {} % of its {what} is free", free / (all / 100));
        Some(MissingNode { node: node.profile.name.clone(), why })
    }

    pub(super) async fn vitals_here(&self) -> NodeVitals {
        let host = Arc::clone(&self.work.host);
        let (facts, process) =
            Runtime::blocking(move || (host.facts(), host.process())).await.unwrap_or_default();
        let (measures, counters) = (self.work.consensus.measures(), &self.core.counters);
        let me = self.core.group.with_state(|state| state.membership.get(self.core.me).cloned());
        let mut vitals = NodeVitals {
            name: self.name(self.core.me),
            version: me.as_ref().map(|me| me.profile.version.clone()).unwrap_or_default(),
            kernel: facts.kernel,
            processors: facts.processors,
            incarnation: self.core.incarnation,
            takes_work: me
                .is_some_and(|me| me.is_available() && matches!(me.engine, EngineReport::Ready { .. })),
            memory_bytes: process.map(|process| process.anonymous_bytes),
            commits: total(&measures.commits),
            log_syncs: total(&measures.log_syncs),
            round_trips: total(&measures.round_trips),
            probes: total(&counters.probes),
            other_work: counters.other_work.read().collect(),
            ..NodeVitals::default()
        };
        self.count_replicas(&mut vitals);
        let counts = [
            ("tasks", Runtime::tasks().running() as u64),
            ("offers of work", self.work.offers.count() as u64),
            ("files and connections", process.map_or(0, |process| process.files)),
        ];
        vitals.counts.extend(counts.map(|(name, count)| (name.to_owned(), count)));
        vitals
    }

    fn count_replicas(&self, vitals: &mut NodeVitals) {
        let mut statuses = vec![self.core.group.status()];
        let (mut operations, mut keys) = (0, 0);
        for (_, replica) in self.replicas.all() {
            statuses.push(replica.status());
            replica.with_state(|state| {
                let stats = state.status().keys;
                (operations, keys) = (operations + state.operations().all().len() as u64, keys + stats.keys);
                vitals.key_bytes += stats.bytes;
            });
        }
        let is_led = |leader: Option<NodeId>| leader.is_some_and(|node| self.core.is_alive(node));
        let without = statuses.iter().filter(|status| !is_led(status.leader.map(|leader| leader.node)));
        vitals.groups_without_leader = without.count() as u32;
        let entries =
            statuses.iter().map(|it| it.last_log.unwrap_or(0).saturating_sub(it.purged.unwrap_or(0)));
        vitals.log_entries = entries.sum();
        let counts = [("replicas", statuses.len() as u64), ("operations", operations), ("keys", keys)];
        vitals.counts.extend(counts.map(|(name, count)| (name.to_owned(), count)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_floor_lets_a_nearly_full_disk_be_tested() {
        assert_eq!(needed_bytes(250 << 30, MinFreeSpace::Usual), AMPLE_BYTES);
        assert_eq!(needed_bytes(250 << 30, MinFreeSpace::Bytes(1 << 30)), 2 << 30);
        assert_eq!(needed_bytes(1_000, MinFreeSpace::Bytes(1 << 30)), 150);
    }
}
