//! The pauses between the starts of a container that keeps exiting.

use std::collections::BTreeMap;
use std::time::Duration;

use longshore_core::Instant;
use longshore_core::backoff::doubled;

const PAUSE_MAX: Duration = Duration::from_secs(60);
/// After exit code 0. Docker restarts a container at once that has run for this long, and loops
/// such as `backup; sleep 30` count on that.
const CLEAN_PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this time without a restart, the pauses start short again.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// By container.
#[derive(Default)]
pub(super) struct Restarts(BTreeMap<String, History>);

struct History {
    count: u32,
    last: Instant,
    /// Of the container's project, at the last start.
    revision: Option<u64>,
}

impl Restarts {
    /// How long to wait before the next start. `None` means now, and counts as a restart. A deploy
    /// ends the pause: it may follow a repair.
    pub(super) fn pause(
        &mut self,
        id: &str,
        is_clean: bool,
        revision: Option<u64>,
        now: Instant,
    ) -> Option<Duration> {
        if let Some(history) = self.0.get_mut(id) {
            if now >= history.last + STABLE_AFTER + PAUSE_MAX || history.revision != revision {
                history.count = 0;
            }
            let longest = if is_clean { CLEAN_PAUSE_MAX } else { PAUSE_MAX };
            let due = history.last + doubled(Duration::from_secs(1), history.count.min(6)).min(longest);
            if history.count > 0 && now < due {
                return Some(due - now);
            }
        }
        self.count(id, revision, now);
        None
    }

    pub(super) fn count(&mut self, id: &str, revision: Option<u64>, now: Instant) {
        let count = self.0.get(id).map_or(0, |history| history.count) + 1;
        self.0.insert(id.to_owned(), History { count, last: now, revision });
    }

    /// That of the last start.
    pub(super) fn revision(&self, id: &str) -> Option<u64> {
        self.0.get(id)?.revision
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.0.contains_key(id)
    }

    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|id, _| exists(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pause_is_short_after_a_clean_exit_and_ends_with_a_deploy() {
        let (mut restarts, now) = (Restarts::default(), Instant::now());
        (0..9).for_each(|_| restarts.count("a", Some(1), now));
        let mut pause = |is_clean, revision| restarts.pause("a", is_clean, Some(revision), now);
        assert_eq!([pause(false, 1), pause(true, 1)], [Some(PAUSE_MAX), Some(CLEAN_PAUSE_MAX)]);
        assert_eq!([pause(false, 2), pause(false, 2)], [None, Some(Duration::from_secs(2))]);
    }
}
