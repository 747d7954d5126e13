//! How often the containers of projects were restarted, and which of them keep failing.
//!
//! The engine counts only its own restarts, and forgets an exit code at the next start. The counts
//! are on disk, so that a restart of the node gives `on-failure:N` no further attempts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bincode::{Decode, Encode};
use longshore_core::Instant;
use parking_lot::Mutex;

use super::{Hosting, PROJECT_LABEL, SERVICE_LABEL, ServiceNames};
use crate::core::stored::Stored;
use crate::docker::{Container, ContainerState};

/// Each has the id of its container as its name.
const FILES: Stored = Stored { dir: "exits", magic: b"longshore exits 1\n", bytes_max: 256 };
/// So many failures within this time are a crash loop.
const LOOP_FAILURES: usize = 3;
const LOOP_WINDOW: Duration = Duration::from_secs(600);
/// Longer than any pause before a restart.
const QUIET_MIN: Duration = Duration::from_secs(75);

/// Those of one container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ExitCounts {
    pub(crate) restarts: u32,
    /// The restarts after it had failed by itself.
    pub(crate) failures: u32,
    pub(crate) last_code: Option<i64>,
}

/// The last failures of a container.
#[derive(Debug, Default)]
struct Crashes(VecDeque<Instant>);

impl Crashes {
    fn add(&mut self, now: Instant) {
        self.0.push_back(now);
        self.0.drain(..self.0.len().saturating_sub(LOOP_FAILURES));
    }

    /// A loop is over when the container has been quiet for much longer than between its failures.
    fn is_loop(&self, now: Instant) -> bool {
        let Some((&first, &last)) = self.0.front().zip(self.0.get(LOOP_FAILURES - 1)) else { return false };
        last - first <= LOOP_WINDOW && now - last < ((last - first) * 2).clamp(QUIET_MIN, LOOP_WINDOW)
    }
}

/// By the ids of containers.
#[derive(Default)]
pub(super) struct Exits {
    counts: Mutex<BTreeMap<String, ExitCounts>>,
    crashes: Mutex<BTreeMap<String, Crashes>>,
}

impl Hosting {
    pub(crate) async fn load_exits(&self) {
        let stored = FILES.read_all(&self.parts.disk).await;
        self.exits.counts.lock().extend(stored);
    }

    pub(crate) fn exit_counts(&self, id: &str) -> ExitCounts {
        self.exits.counts.lock().get(id).copied().unwrap_or_default()
    }

    /// Call it before a container starts again.
    pub(crate) fn note_exit(&self, container: &Container) {
        if let ContainerState::Exited { code } = container.state
            && container.labels.contains_key(PROJECT_LABEL)
        {
            self.exits.counts.lock().entry(container.id.clone()).or_default().last_code = Some(code);
        }
    }

    /// Call it after that start.
    pub(crate) async fn count_restart(&self, id: &str, has_failed: bool) {
        let before = self.exit_counts(id);
        let counts = ExitCounts {
            restarts: before.restarts + 1,
            failures: before.failures + u32::from(has_failed),
            ..before
        };
        self.exits.counts.lock().insert(id.to_owned(), counts);
        if has_failed {
            self.exits.crashes.lock().entry(id.to_owned()).or_default().add(Instant::now());
        }
        self.store_exits(id.to_owned(), Some(counts)).await;
    }

    /// During a deploy the health gate judges exits: many containers fail until their database is up.
    pub(crate) fn excuse_crashes(&self, id: &str) {
        self.exits.crashes.lock().remove(id);
    }

    pub(crate) async fn keep_exits_of(&self, ids: &BTreeSet<&str>) {
        let gone =
            Vec::from_iter(self.exits.counts.lock().extract_if(.., |id, _| !ids.contains(id.as_str())));
        for (id, _) in gone {
            self.excuse_crashes(&id);
            self.store_exits(id, None).await;
        }
    }

    async fn store_exits(&self, id: String, counts: Option<ExitCounts>) {
        if let Err(error) = FILES.write(&self.parts.disk, id, counts).await {
            tracing::debug!(%error, "cannot record the restarts of a container");
        }
    }

    /// The services with a container here that is in a crash loop.
    pub(crate) fn looping_services(&self) -> ServiceNames {
        let (hosted, crashes, now) = (self.last_hosted(), self.exits.crashes.lock(), Instant::now());
        let looping =
            hosted.iter().filter(|it| crashes.get(&it.container.id).is_some_and(|it| it.is_loop(now)));
        looping.map(|it| (it.label(PROJECT_LABEL).to_owned(), it.label(SERVICE_LABEL).to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn three_failures_in_ten_minutes_are_a_loop_until_it_is_quiet() {
        let start = Instant::now();
        let is_loop = |failures: &[u64], now| {
            let mut crashes = Crashes::default();
            failures.iter().for_each(|s| crashes.add(start + Duration::from_secs(*s)));
            crashes.is_loop(start + Duration::from_secs(now))
        };
        assert!(!is_loop(&[0, 2], 3) && !is_loop(&[0, 301, 602], 603));
        assert!(is_loop(&[0, 2, 6], 70) && !is_loop(&[0, 2, 6], 90));
        assert!(is_loop(&[0, 290, 580, 870], 1_160), "a slow loop must not end between its failures");
    }
}
