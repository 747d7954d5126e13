//! What the containers on this host use: processor time and memory, per run and per container.
//!
//! It is read from the host's files, and only asked of the engine if there are none: 100 questions
//! take an engine a tenth of a second.
//! Must never: keep more than a fixed number of names, since clients choose them.

mod history;
mod tally;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_api::config::ContainerMetrics;
use longshore_core::Runtime;
use longshore_model::container::{PROJECT_LABEL, SESSION_LABEL};
use longshore_model::operations::{OperationId, Origin};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::docker::Container;
use crate::host::inventory::Inventory;
use crate::ports::{ContainerUsage, HostProbe};
pub(crate) use history::{Span, StepMean};
use tally::Measured;
pub(crate) use tally::{RUNS_MAX, Tally, Used};

const INTERVAL: Duration = Duration::from_secs(15);
/// A younger container was created since the last round.
const NEW_S: u64 = 2 * INTERVAL.as_secs();
/// Time limit for the engine's answers of one round.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit of the containers of one round: some ten thousand.
const LISTED_BYTES_MAX: usize = 16 << 20;

/// The requests that the container with this id has answered in the last minute.
pub(crate) type RequestCount = Box<dyn Fn(&str) -> u32 + Send + Sync>;

/// Measures the processor time and memory of this host's containers. One per node with an engine.
pub(crate) struct UsageSampler {
    pub(crate) inventory: Arc<Inventory>,
    /// The names of kept runs, as far as this node has their records.
    pub(crate) run_names: Box<dyn Fn() -> BTreeMap<OperationId, String> + Send + Sync>,
    pub(crate) requests_a_minute: RequestCount,
    pub(crate) host: Arc<dyn HostProbe>,
    pub(crate) fleet: String,
    /// What is measured.
    pub(crate) what: ContainerMetrics,
    pub(crate) tally: Arc<Mutex<Tally>>,
    pub(crate) stop: CancellationToken,
}

impl UsageSampler {
    pub(crate) async fn run(self) {
        loop {
            let next = async {
                if self.what != ContainerMetrics::None {
                    self.sample().await;
                }
                Runtime::sleep(INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                () = next => {}
            }
        }
    }

    async fn sample(&self) {
        let Some(seen) = self.inventory.last_seen::<Container>(LISTED_BYTES_MAX).await else { return };
        let up = seen.rows.items.into_iter().filter(|container| container.state.is_up());
        let names = (self.run_names)();
        let with_run = up.map(|container| (run_of(&container, &self.fleet, &names), container));
        let wanted: Vec<(Option<String>, Container)> =
            with_run.filter(|(run, _)| run.is_some() || self.what == ContainerMetrics::All).collect();
        let (ids, host) = (
            wanted.iter().map(|(_, container)| container.id.clone()).collect::<Vec<_>>(),
            Arc::clone(&self.host),
        );
        let read = move || ids.iter().map(|id| host.container(id)).collect::<Vec<_>>();
        let Ok(mut used) = Runtime::blocking(read).await else { return };
        let _ = Runtime::timeout(ENGINE_TIMEOUT, self.ask_engine(&wanted, &mut used)).await;
        let now_ms = Runtime::unix_time_ms();
        let now_s = now_ms / 1_000;
        let measured = wanted.into_iter().zip(used).map(|((run, container), usage)| {
            let is_new = now_s.saturating_sub(container.created_unix_s) <= NEW_S;
            let project = project_of(&container.labels).filter(|_| run.is_some());
            let requests_a_minute = (self.requests_a_minute)(&container.id);
            Measured {
                id: container.id,
                name: container.name,
                run,
                project,
                is_new,
                usage,
                requests_a_minute,
            }
        });
        let measured = measured.collect();
        let mut tally = self.tally.lock();
        let projects = tally.add(measured, self.what == ContainerMetrics::All);
        tally.history.add(now_ms, &projects);
    }

    /// Adds what the host does not show.
    async fn ask_engine(&self, wanted: &[(Option<String>, Container)], used: &mut [Option<ContainerUsage>]) {
        let engine = self.inventory.engine();
        for ((_, container), used) in wanted.iter().zip(used).filter(|(_, used)| used.is_none()) {
            let usage = engine.usage(&container.id).await.ok();
            *used =
                usage.map(|usage| ContainerUsage { cpu_ns: usage.cpu_ns, memory_bytes: usage.memory_bytes });
        }
    }
}

/// An image can have any project's label, but the fleet sets that of the session.
fn project_of(labels: &BTreeMap<String, String>) -> Option<String> {
    let project = labels.get(PROJECT_LABEL)?;
    (labels.get(SESSION_LABEL) == Some(project)).then(|| project.clone())
}

/// The run that the fleet keeps this container for, under the name that the run's other metrics
/// have.
fn run_of(container: &Container, fleet: &str, names: &BTreeMap<OperationId, String>) -> Option<String> {
    let kept = Origin::of(&container.labels, &container.name, fleet)?.kept?;
    if let Some(name) = names.get(&kept.run) {
        return Some(name.clone());
    }
    // See `RunSpec::container_name`.
    let number = format!(".{}", kept.copy + 1);
    let base = container.name.strip_suffix(&number).unwrap_or(&container.name);
    let unnamed = format!("longshore-{}", kept.run);
    Some(if base == unnamed { kept.run.to_string() } else { base.to_owned() })
}

#[cfg(test)]
mod tests;
