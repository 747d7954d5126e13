//! When the controller's next pass comes: after its interval, or early, so that a deploy does not
//! wait for a timer before each step.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use longshore_core::{GroupId, Instant, Runtime};
use longshore_model::partition::{PartitionState, WorkVersion};
use tokio::sync::Notify;

use crate::fleet::ring::Replicas;

/// After a change, a pass plans all projects of that group. So only a few passes in a row come
/// early, and after them one in each `EARLY_INTERVAL`.
const EARLY_IN_A_ROW: u32 = 8;
const EARLY_INTERVAL: Duration = Duration::from_millis(250);
/// Writes of keys change a group too. This pause keeps them from waking the controller all the
/// time.
const KEYS_PAUSE: Duration = Duration::from_millis(25);

/// Limits how many passes come before their interval is over.
#[derive(Default)]
pub(super) struct Pacing {
    /// Notified when a project can go on.
    pub(super) hurry: Arc<Notify>,
    /// From this time on, [`EARLY_IN_A_ROW`] passes may come early again. Each early pass moves it
    /// by [`EARLY_INTERVAL`].
    rested_at: Option<Instant>,
}

impl Pacing {
    /// Waits for `interval`. Returns earlier if a project can go on or `new_work` completes, as far
    /// as the limit on early passes allows.
    pub(super) async fn until_due(&mut self, interval: Duration, new_work: impl Future<Output = ()>) {
        let early = async {
            // Each early pass adds `EARLY_INTERVAL` to a debt, which time has paid off at
            // `rested_at`. While the debt leaves no room for another early pass, wake-ups wait.
            let owed = self.rested_at.map_or(Duration::ZERO, |at| at - Instant::now());
            if let Some(pause) = owed.checked_sub(EARLY_INTERVAL * (EARLY_IN_A_ROW - 1)) {
                Runtime::sleep(pause).await;
            }
            tokio::select! {
                biased;
                () = self.hurry.notified() => {}
                () = new_work => {}
            }
        };

        let is_early = Runtime::timeout(interval, early).await.is_ok();
        if is_early {
            let now = Instant::now();
            let from = self.rested_at.map_or(now, |rested_at| rested_at.max(now));
            self.rested_at = Some(from + EARLY_INTERVAL);
        }
    }
}

/// For each group that this node leads and that has ever had a project: the version of its work,
/// which writes of keys do not change.
pub(super) fn led_work(replicas: &Replicas) -> Vec<(GroupId, WorkVersion)> {
    let version = |state: &PartitionState| state.projects().was_used().then(|| state.work_version());
    replicas
        .led()
        .iter()
        .filter_map(|(group, replica)| Some((*group, replica.with_state(version)?)))
        .collect()
}

/// Waits until [`led_work`] differs from `known`. It watches only the groups that this node leads
/// already, so becoming the leader of another group does not wake it.
pub(super) async fn until_new_work(replicas: &Replicas, known: &[(GroupId, WorkVersion)]) {
    loop {
        let led = replicas.led();
        // Subscribe before the check, or a change in between would be missed.
        let mut changes =
            FuturesUnordered::from_iter(led.iter().map(|(_, replica)| replica.changed(replica.version())));
        if led_work(replicas) != known {
            return;
        }
        if changes.next().await.is_none() {
            // This node leads no group.
            return std::future::pending().await;
        }
        // The change does not concern projects: a client has written to the key-value store, for
        // example. Pause, so that a stream of such writes does not keep this loop busy.
        if led_work(replicas) == known {
            Runtime::sleep(KEYS_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    async fn wait_ms(pacing: &mut Pacing, interval_ms: u64, new_work: impl Future<Output = ()>) -> u128 {
        let began = Instant::now();
        pacing.until_due(Duration::from_millis(interval_ms), new_work).await;
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_or_new_work_ends_the_wait_for_a_pass() {
        let pacing = &mut Pacing::default();
        pacing.hurry.notify_one();
        assert_eq!(wait_ms(pacing, 1_000, pending()).await, 0);
        assert_eq!(wait_ms(pacing, 1_000, pending()).await, 1_000);
        assert_eq!(wait_ms(pacing, 1_000, Runtime::sleep(Duration::from_millis(7))).await, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn endless_work_adds_few_passes_and_delays_none() {
        let pacing = &mut Pacing::default();
        for _ in 0..2 {
            let mut waits = Vec::new();
            for _ in 0..12 {
                waits.push(wait_ms(pacing, 200, ready(())).await);
            }
            assert_eq!(waits, [0, 0, 0, 0, 0, 0, 0, 0, 200, 50, 200, 50]);
            wait_ms(pacing, 60_000, pending()).await;
        }
    }
}
