//! Measures the load of runs: the leader asks the nodes of their copies.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use longshore_core::machine::LogTime;
use longshore_core::{NodeId, Runtime};
use longshore_model::operations::{CopyState, Kept, KeptCopy};
use longshore_model::scaling::{Goal, Hold, Reading, ScalePolicy};

use super::calls::{CONTAINERS_MAX, Usages};
use super::{Scaler, policy_of};

/// Between two counts of processor time. A shorter time is too noisy, a longer one is not now.
const INTERVAL_MS: RangeInclusive<u64> = 2_000..=45_000;
/// Time limit for the engine, which is asked only if the host's files do not tell.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(2);
const ENGINE_CALLS_AT_ONCE: usize = 16;
/// A copy that is overdue by so much has no node: the rescheduler looks twice a second.
const NO_ROOM_AFTER_MS: u64 = 10_000;
/// A copy that has failed so often in a row no longer holds up its run.
const FAILURES_MAX: u32 = 3;

#[derive(Debug, Clone, Copy)]
struct Count {
    incarnation: u64,
    at_ms: u64,
    cpu_ns: u64,
    /// In processors, since the count before.
    cpu: Option<f64>,
    memory_bytes: u64,
    /// A second, over the last minute.
    requests: Option<f64>,
}

/// The last count of each container, by its node and id.
#[derive(Debug, Default)]
pub(super) struct Meter(BTreeMap<(NodeId, String), Count>);

fn lacks_room(copy: &KeptCopy, now: LogTime) -> bool {
    matches!(copy.state, CopyState::Down { not_before, .. } if not_before.0 + NO_ROOM_AFTER_MS < now.0)
}

/// What keeps the number of a run's copies from changing, whatever its load.
pub(super) fn hindrance(kept: &Kept, now: LogTime) -> Option<Hold> {
    let is_starting = |copy: &KeptCopy| {
        matches!(copy.state, CopyState::Starting | CopyState::Down { .. })
            && copy.failures < FAILURES_MAX
            && !lacks_room(copy, now)
    };
    match () {
        () if kept.stopped => Some(Hold::Stopped),
        () if kept.copies.iter().any(is_starting) => Some(Hold::Starting),
        () => kept.copies.iter().any(|copy| lacks_room(copy, now)).then_some(Hold::NoRoom),
    }
}

impl Meter {
    /// Replaces all counts. Those of a node that does not answer are then unknown.
    pub(super) async fn count(&mut self, scaler: &Scaler, runs: Vec<&Kept>) {
        let is_measured =
            |kept: &&Kept| policy_of(kept).is_some_and(|it| !matches!(it.goal, Goal::Reported(_)));
        let needs_requests =
            runs.iter().filter_map(|it| policy_of(it)).any(|it| matches!(it.goal, Goal::Requests(_)));
        let mut by_node: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
        for copy in
            runs.into_iter().filter(is_measured).filter(|kept| !kept.stopped).flat_map(|kept| &kept.copies)
        {
            if let CopyState::Up { container, .. } = &copy.state {
                by_node.entry(copy.node).or_default().push(container.clone());
            }
        }
        by_node.retain(|node, _| scaler.parts.core.is_alive(*node));
        let asked = by_node.into_iter().map(|(node, mut ids)| async move {
            ids.truncate(CONTAINERS_MAX);
            let usages = scaler.usage_at(node, ids.clone()).await?;
            let requests = if needs_requests { scaler.requests_at(node, ids.clone()).await } else { None };
            Some((node, ids, usages, requests.unwrap_or_default()))
        });
        let before = std::mem::take(&mut self.0);
        for (node, ids, Usages { incarnation, at_ms, used }, requests) in
            join_all(asked).await.into_iter().flatten()
        {
            let rates = BTreeMap::from_iter(
                ids.iter().cloned().zip(requests.into_iter().map(|count| f64::from(count) / 60.0)),
            );
            for (id, (cpu_ns, memory_bytes)) in
                ids.into_iter().zip(used).filter_map(|(id, it)| Some((id, it?)))
            {
                let (requests, key) = (rates.get(&id).copied(), (node, id));
                let cpu = before.get(&key).filter(|last| last.incarnation == incarnation).and_then(|last| {
                    let ms = at_ms.checked_sub(last.at_ms).filter(|ms| INTERVAL_MS.contains(ms))?;
                    Some(cpu_ns.checked_sub(last.cpu_ns)? as f64 / 1e6 / ms as f64)
                });
                self.0.insert(key, Count { incarnation, at_ms, cpu_ns, cpu, memory_bytes, requests });
            }
        }
    }

    /// `reported`: the load according to the user.
    pub(super) fn reading(
        &self,
        kept: &Kept,
        policy: &ScalePolicy,
        reported: Option<f64>,
        now: LogTime,
    ) -> Reading {
        let may_run = |copy: &&KeptCopy| copy.state != CopyState::Completed && !lacks_room(copy, now);
        let copies = || kept.wanted().map(|(_, copy)| copy).filter(may_run);
        let load_of = |copy: &KeptCopy| {
            let CopyState::Up { container, since, .. } = &copy.state else { return None };
            let count = self
                .0
                .get(&(copy.node, container.clone()))
                .filter(|_| since.0 + policy.warmup_ms <= now.0)?;
            match policy.goal {
                Goal::Memory(_) => Some(count.memory_bytes as f64 / 1_048_576.0),
                Goal::Requests(_) => count.requests,
                Goal::Cpu(_) | Goal::Reported(_) => count.cpu,
            }
        };
        let running = copies().count() as u16;
        let (load, measured) = match policy.goal {
            Goal::Reported(_) => reported.map_or((0.0, 0), |load| (load, running)),
            Goal::Cpu(_) | Goal::Memory(_) | Goal::Requests(_) => {
                copies().filter_map(load_of).fold((0.0, 0), |(sum, count), load| (sum + load, count + 1))
            }
        };
        Reading { load, measured, unknown: running - measured }
    }
}

impl Scaler {
    pub(super) async fn usage_here(&self, containers: Vec<String>) -> Usages {
        let (host, ids, core) = (Arc::clone(&self.parts.host), containers.clone(), &self.parts.core);
        let read = move || ids.iter().map(|id| host.container(id)).collect::<Vec<_>>();
        let shown = Runtime::blocking(read).await.unwrap_or_default();
        let at_ms = self.now_ms();
        let mut used: Vec<_> =
            shown.iter().map(|usage| usage.map(|it| (it.cpu_ns, it.memory_bytes))).collect();
        let missing: Vec<(usize, String)> =
            containers.into_iter().enumerate().filter(|(at, _)| used.get(*at) == Some(&None)).collect();
        let asked = missing.into_iter().map(|(at, id)| async move {
            let usage = core.engine.as_ref()?.usage(&id).await.ok()?;
            // The engine answers with zeros for a container that does not run.
            (usage.cpu_ns > 0).then_some((at, (usage.cpu_ns, usage.memory_bytes)))
        });
        let answers = stream::iter(asked.collect::<Vec<_>>()).buffer_unordered(ENGINE_CALLS_AT_ONCE);
        let answers: Vec<_> = answers.take_until(Runtime::sleep(ENGINE_TIMEOUT)).collect().await;
        answers.into_iter().flatten().for_each(|(at, usage)| used[at] = Some(usage));
        Usages { incarnation: core.incarnation, at_ms, used }
    }
}
