//! Live view of the ring's changes.
//!
//! Must never: keep groups of the ring awake, or wake up while the ring has settled and nothing
//! changes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use longshore_api::service::ApiStream;
use longshore_api::types::*;
use longshore_core::{Instant, Runtime};

use super::{ObservedRing, with_ring};
use crate::core::Core;
use crate::fleet::ring::Replicas;

/// Shortest time between two items, so that a busy log does not flood a client.
const PAUSE: Duration = Duration::from_millis(200);
/// Interval of the checks while changes are under way and the record stays the same. The stages of
/// the changes are in the groups' own logs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The ring's changes and their progress, until the ring has settled, or without an end if
/// `forever`.
pub(in crate::service) fn watch(
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    forever: bool,
) -> ApiStream<RingProgressView> {
    let start = RingWatch {
        core,
        replicas,
        forever,
        seen: 0,
        shown: None,
        copies: Copies::default(),
        started: Instant::now(),
        ended: false,
    };
    Box::pin(stream::unfold(start, RingWatch::next))
}

struct RingWatch {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    forever: bool,
    seen: u64,
    shown: Option<RingProgressView>,
    copies: Copies,
    started: Instant,
    ended: bool,
}

impl RingWatch {
    async fn next(mut self) -> Option<(Result<RingProgressView, ApiError>, Self)> {
        if self.ended {
            return None;
        }
        if self.shown.is_some() {
            Runtime::sleep(PAUSE).await;
        }
        loop {
            let now = match self.progress() {
                Ok(now) => now,
                Err(error) => {
                    self.ended = true;
                    return Some((Err(error), self));
                }
            };
            let settled = now.settled;
            if self.shown.as_ref().is_none_or(|shown| differs(shown, &now)) {
                self.ended = settled && !self.forever;
                self.shown = Some(now.clone());
                return Some((Ok(now), self));
            }
            if settled {
                self.seen = self.core.group.changed(self.seen).await;
                continue;
            }
            tokio::select! {
                biased;
                version = self.core.group.changed(self.seen) => self.seen = version,
                () = Runtime::sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    fn progress(&mut self) -> Result<RingProgressView, ApiError> {
        let Self { core, replicas, copies, started, .. } = self;
        let elapsed = started.elapsed();
        with_ring(core, replicas, |observed: &ObservedRing<'_>| {
            let figures = observed.figures();
            let done = copies.count(figures.target_epoch, figures.to_copy);
            let change = |(group, placement): (_, &_)| {
                let change = observed.change(group, placement)?;
                Some(RingChangeView { group: group.to_string(), change })
            };
            Ok(RingProgressView {
                epoch: figures.epoch,
                target_epoch: figures.target_epoch,
                paused: figures.paused,
                settled: observed.is_settled(),
                changes: observed.ring.placements().filter_map(change).collect(),
                copies_done: done,
                copies_left: figures.to_copy,
                copies_per_s: rate(done, elapsed),
                elapsed_ms: elapsed.as_millis() as u64,
            })
        })
    }
}

/// Compares everything but the times.
fn differs(shown: &RingProgressView, now: &RingProgressView) -> bool {
    let timeless =
        |view: &RingProgressView| RingProgressView { copies_per_s: 0.0, elapsed_ms: 0, ..view.clone() };
    timeless(shown) != timeless(now)
}

fn rate(copies: u32, elapsed: Duration) -> f64 {
    if copies == 0 { 0.0 } else { f64::from(copies) / elapsed.as_secs_f64().max(0.001) }
}

/// Counts finished copies. A new target changes how many are left, but finishes none.
#[derive(Debug, Default)]
struct Copies {
    done: u32,
    /// Epoch of the target, and copies left, at the previous call.
    last: Option<(u64, u32)>,
}

impl Copies {
    fn count(&mut self, target_epoch: u64, left: u32) -> u32 {
        if let Some((epoch, before)) = self.last.filter(|(epoch, _)| *epoch == target_epoch) {
            debug_assert_eq!(epoch, target_epoch);
            self.done += before.saturating_sub(left);
        }
        self.last = Some((target_epoch, left));
        self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_counted_across_targets() {
        let mut copies = Copies::default();
        let counted: Vec<u32> = [(1, 10), (1, 8), (1, 8), (2, 30), (2, 27), (2, 28), (2, 0)]
            .into_iter()
            .map(|(epoch, left)| copies.count(epoch, left))
            .collect();
        assert_eq!(counted, [0, 2, 2, 2, 5, 5, 33]);
        assert_eq!(rate(0, Duration::ZERO), 0.0);
        assert_eq!(rate(30, Duration::from_secs(10)), 3.0);
    }
}
