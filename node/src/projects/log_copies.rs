//! Sends the new output of this host's containers to another host, so that users can still read it
//! if this host dies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::detector::PeerState;
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};

use super::Projects;
use super::calls::LOG_COPIES_MAX;
use crate::containers::projects::ContainerLog;

/// Lines that are 10 s old must have arrived, also after a slow round.
const INTERVAL: Duration = Duration::from_secs(6);
const PAUSE_MIN: Duration = Duration::from_secs(2);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// How much of a container's output another host has.
struct LogCopy {
    holder: NodeId,
    /// The time of the last line there.
    last_line_ns: u64,
}

/// By the id of the container.
type Sent = BTreeMap<String, LogCopy>;

impl Projects {
    /// Copies new output in rounds, and lets the copies of other hosts expire. Never returns.
    pub(crate) async fn copy_logs(self: Arc<Self>) {
        let mut sent = Sent::new();
        let mut round_began = Instant::now();
        let mut last_expiry = Instant::now();
        loop {
            Runtime::sleep(INTERVAL.saturating_sub(round_began.elapsed()).max(PAUSE_MIN)).await;
            round_began = Instant::now();
            if self.parts.core.formats.agreed() >= FormatLevel::V0_18 {
                self.copy_new_lines(&mut sent).await;
            }

            if last_expiry.elapsed() > EXPIRY_INTERVAL {
                last_expiry = round_began;
                // Storing no logs still removes the old ones.
                self.parts.hosting.take_log_copies(Vec::new()).await;
            }
        }
    }

    /// Sends the output that is new since the last round to each container's *holder*: the other
    /// host that stores a copy of its log. Updates `sent` with what the holders have confirmed.
    async fn copy_new_lines(&self, sent: &mut Sent) {
        let core = &self.parts.core;
        let mut others = BTreeSet::from_iter(self.member_ids());
        others.retain(|node| *node != core.me && core.peer_state(*node) == PeerState::Alive);
        // The member with the next higher id, or the first one.
        let Some(&successor) = others.range(core.me..).next().or(others.first()) else { return };

        // If a holder is away, another host gets the container's output from the beginning.
        sent.retain(|_, copy| others.contains(&copy.holder));
        let last_lines = sent.iter().map(|(id, copy)| (id.clone(), copy.last_line_ns)).collect();
        let mut logs = self.parts.hosting.unsent_logs(&last_lines).await;
        let containers = BTreeSet::from_iter(logs.iter().map(|log| &log.id));
        // `logs` has an entry for each container here, also without new lines. The others are gone.
        sent.retain(|id, _| containers.contains(id));
        logs.retain(|log| !log.lines.is_empty());

        // A container keeps its holder. A new one gets its project's standby host, if that is
        // alive.
        let mut by_holder: BTreeMap<NodeId, Vec<ContainerLog>> = BTreeMap::new();
        for log in logs {
            let holder = match sent.get(&log.id) {
                Some(copy) => copy.holder,
                None => self.standby_of(&log).filter(|standby| others.contains(standby)).unwrap_or(successor),
            };
            by_holder.entry(holder).or_default().push(log);
        }

        for (holder, logs) in by_holder {
            for batch in logs.chunks(LOG_COPIES_MAX) {
                let is_stored = self.send_logs(holder, batch.to_vec()).await;
                if !is_stored {
                    continue;
                }
                for log in batch {
                    if let Some(last_line) = log.lines.last() {
                        sent.insert(log.id.clone(), LogCopy { holder, last_line_ns: last_line.unix_ns });
                    }
                }
            }
        }
    }

    /// The standby host of the project that a log belongs to.
    fn standby_of(&self, log: &ContainerLog) -> Option<NodeId> {
        let neighbours = self.neighbours();
        let project = neighbours.all().iter().find(|project| project.name == log.project)?;
        project.standby
    }
}
