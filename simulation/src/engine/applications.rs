//! Databases that keep a ledger, and what people do to an engine behind its node's back.

use std::time::Duration;

use longshore_node::docker::{ContainerEngine, NewContainer};

use super::HostEngine;
use super::projects::Made;
use super::volumes::Writer;
use crate::observation::applications::*;
use crate::observation::{EngineCondition, Seen};
use crate::plan::PullBehaviour;
use crate::runtime::{sleep_global, spawn_in};

/// The file with the last entry.
pub(super) const LEDGER: &str = "ledger";
const FOREIGN_WRITER_RUNS: Duration = Duration::from_secs(8);
/// The exit code after SIGTERM.
const TERMINATED: i64 = 143;

/// The entry with which a ledger ends.
pub(super) fn entry_in(ledger: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(*ledger.first_chunk()?))
}

impl Writer<'_> {
    /// Writes an entry of the ledger, and returns the one before it.
    pub(super) fn append(&self, entry: u64) -> Option<u64> {
        let parent = self.volume.get(LEDGER).and_then(|bytes| entry_in(&bytes));
        self.volume.put(LEDGER, entry.to_le_bytes().to_vec());
        parent
    }
}

impl HostEngine {
    /// From now on, every database reads the last entry in its volume, and writes one that names it.
    pub fn run_ledgers(&self) {
        self.run_writers(Self::write_entry);
    }

    fn write_entry(&self, writer: &Writer<'_>) {
        let labels = self.shared.fake.labels_of(&writer.user.id);
        let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
        let (host, entry, is_first) = (self.shared.host, self.serial(), writer.is_first);
        let parent = writer.append(entry);
        let service = (label(PROJECT_LABEL), label(SERVICE_LABEL));
        (self.shared.on_seen)(Seen::App(AppEvent::Wrote { host, service, entry, parent, is_first }));
    }

    /// Whether it is up, and carries out calls and pulls.
    pub fn is_well(&self) -> bool {
        let chance = self.shared.chance.lock();
        let is_up = !self.shared.fake.is_down();
        is_up && chance.condition == EngineCondition::Well && chance.pulls == PullBehaviour::Works
    }

    /// Lets a running container exit.
    pub fn end_container(&self, id: &str, code: i64) {
        self.shared.context.enter(|| self.shared.fake.exit(id, code)).expect("the container runs");
    }

    /// Like `docker rm -f`.
    pub fn remove_by_hand(&self, id: String) {
        let fake = self.shared.fake.clone();
        drop(spawn_in(&self.shared.context, async move { fake.remove(&id, true).await }));
    }

    /// Stops a container, and prunes containers and volumes.
    pub fn stop_and_prune(&self, id: &str) {
        self.end_container(id, TERMINATED);
        self.prune();
    }

    /// Like `docker system prune --volumes`.
    pub fn prune(&self) {
        self.shared.context.enter(|| self.shared.fake.prune());
        self.prune_volumes();
        self.shared.made.lock().retain(|made| !matches!(made, Made::Volume(name) if !self.has(name)));
    }

    /// Stops a container, and runs one like it for a while, without the fleet's labels.
    pub fn replace_by_hand(&self, id: &str, like: NewContainer) {
        self.end_container(id, TERMINATED);
        let labels = [(FOREIGN_LABEL.to_owned(), String::new())].into();
        let (new, fake) =
            (NewContainer { name: format!("by-hand-{id}"), labels, ..like }, self.shared.fake.clone());
        drop(spawn_in(&self.shared.context, async move {
            let id = fake.create(&new).await?;
            let started = fake.start(&id).await;
            sleep_global(FOREIGN_WRITER_RUNS).await;
            while fake.remove(&id, true).await.is_err() {
                sleep_global(Duration::from_secs(1)).await;
            }
            started
        }));
    }
}
