//! Resource usage of containers, from the real engine.

use bollard::models::{ContainerBlkioStats, ContainerMemoryStats, ContainerStatsResponse};
use bollard::query_parameters::StatsOptionsBuilder;
use futures_util::StreamExt;
use longshore_core::Runtime;

use super::super::classify::Subject;
use super::super::{EngineError, Usage};
use super::BollardEngine;
use super::containers::checked;

/// Names of the page cache that the kernel can reclaim: in cgroup v2 and v1.
const RECLAIMABLE: [&str; 2] = ["inactive_file", "total_inactive_file"];

/// Memory in use, computed as `docker stats` does.
fn memory(stats: &ContainerMemoryStats) -> u64 {
    let usage = stats.usage.unwrap_or_default();
    let details = stats.stats.as_ref();
    let cached = RECLAIMABLE.iter().find_map(|name| details?.get(*name)).copied().unwrap_or_default();
    usage.checked_sub(cached).unwrap_or(usage)
}

fn transferred(stats: &ContainerBlkioStats, operation: &str) -> u64 {
    let entries = stats.io_service_bytes_recursive.iter().flatten();
    let matching =
        entries.filter(|entry| entry.op.as_deref().is_some_and(|op| op.eq_ignore_ascii_case(operation)));
    matching.filter_map(|entry| entry.value).sum()
}

fn usage(stats: ContainerStatsResponse, now_ms: u64) -> Usage {
    let memory_stats = stats.memory_stats.unwrap_or_default();
    let disks = stats.blkio_stats.unwrap_or_default();
    let networks = stats.networks.unwrap_or_default();
    let used = stats.cpu_stats.and_then(|cpu| cpu.cpu_usage?.total_usage);
    Usage {
        sampled_unix_ms: now_ms,
        cpu_ns: used.unwrap_or_default(),
        memory_bytes: memory(&memory_stats),
        memory_bytes_max: memory_stats.limit.unwrap_or_default(),
        received_bytes: networks.values().filter_map(|network| network.rx_bytes).sum(),
        sent_bytes: networks.values().filter_map(|network| network.tx_bytes).sum(),
        read_bytes: transferred(&disks, "read"),
        written_bytes: transferred(&disks, "write"),
        processes: stats.pids_stats.and_then(|pids| pids.current).unwrap_or_default(),
    }
}

impl BollardEngine {
    pub(super) async fn container_usage(&self, key: &str) -> Result<Usage, EngineError> {
        let connection = self.connect().await?;
        let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
        let mut replies = Box::pin(connection.docker.stats(checked(key)?, Some(options)));
        let first = async { replies.next().await.unwrap_or_else(|| Ok(ContainerStatsResponse::default())) };
        let stats = self.request(Subject::of(key), self.limits.reply, first).await?;
        Ok(usage(stats, Runtime::unix_time_ms()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `GET /containers/{id}/stats` from engines with cgroup v2 and v1; see moby's
    /// `api/swagger.yaml`.
    #[test]
    fn usage_is_read_with_cgroup_v1_and_v2() {
        for (cached, read, write) in
            [("inactive_file", "read", "write"), ("total_inactive_file", "Read", "Write")]
        {
            let reply = json!({
                "cpu_stats": { "cpu_usage": { "total_usage": 100_093_996 } },
                "memory_stats": { "usage": 6_537_216, "stats": { cached: 6_216 }, "limit": 67_108_864 },
                "networks": { "eth0": { "rx_bytes": 5, "tx_bytes": 1 }, "eth1": { "rx_bytes": 2, "tx_bytes": 3 } },
                "blkio_stats": { "io_service_bytes_recursive": [
                    { "major": 8, "minor": 0, "op": read, "value": 7 }, { "major": 8, "minor": 0, "op": write, "value": 9 },
                ] },
                "pids_stats": { "current": 3 },
            });
            let expected = Usage {
                sampled_unix_ms: 4,
                cpu_ns: 100_093_996,
                memory_bytes: 6_531_000,
                memory_bytes_max: 67_108_864,
                received_bytes: 7,
                sent_bytes: 4,
                read_bytes: 7,
                written_bytes: 9,
                processes: 3,
            };
            assert_eq!(usage(serde_json::from_value(reply).unwrap(), 4), expected);
        }
        assert_eq!(usage(ContainerStatsResponse::default(), 0), Usage::default());
    }
}
