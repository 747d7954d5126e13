//! Sends the new output of this host's containers to another host, which tells it if this one dies.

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

/// By container: the host with its copy, and the time of the last line there.
type Sent = BTreeMap<String, (NodeId, u64)>;

impl Projects {
    /// Never returns.
    pub(crate) async fn copy_logs(self: Arc<Self>) {
        let (mut sent, mut began, mut expired) = (Sent::new(), Instant::now(), Instant::now());
        loop {
            Runtime::sleep(INTERVAL.saturating_sub(began.elapsed()).max(PAUSE_MIN)).await;
            began = Instant::now();
            if self.parts.core.formats.agreed() >= FormatLevel::V0_18 {
                self.copy_new_lines(&mut sent).await;
            }
            if expired.elapsed() > EXPIRY_INTERVAL {
                expired = began;
                self.parts.hosting.take_log_copies(Vec::new()).await;
            }
        }
    }

    async fn copy_new_lines(&self, sent: &mut Sent) {
        let core = &self.parts.core;
        let mut others =
            core.group.with_state(|state| BTreeSet::from_iter(state.membership.members().map(|it| it.id)));
        others.retain(|node| *node != core.me && core.peer_state(*node) == PeerState::Alive);
        let Some(&next) = others.range(core.me..).next().or(others.first()) else { return };
        sent.retain(|_, (holder, _)| others.contains(holder));
        let times = sent.iter().map(|(id, (_, unix_ns))| (id.clone(), *unix_ns)).collect();
        let mut logs = self.parts.hosting.unsent_logs(&times).await;
        let ids = BTreeSet::from_iter(logs.iter().map(|log| &log.id));
        sent.retain(|id, _| ids.contains(id));
        logs.retain(|log| !log.lines.is_empty());
        let mut by_holder: BTreeMap<NodeId, Vec<ContainerLog>> = BTreeMap::new();
        for log in logs {
            let standby = || {
                self.neighbours()
                    .all()
                    .iter()
                    .find(|it| it.name == log.project)?
                    .standby
                    .filter(|it| others.contains(it))
            };
            let holder = sent.get(&log.id).map(|(holder, _)| *holder).or_else(standby).unwrap_or(next);
            by_holder.entry(holder).or_default().push(log);
        }
        for (holder, logs) in by_holder {
            for some in logs.chunks(LOG_COPIES_MAX) {
                if self.send_logs(holder, some.to_vec()).await {
                    sent.extend(
                        some.iter()
                            .filter_map(|log| Some((log.id.clone(), (holder, log.lines.last()?.unix_ns)))),
                    );
                }
            }
        }
    }
}
