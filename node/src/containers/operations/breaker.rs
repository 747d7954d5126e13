//! A circuit breaker in front of this node's engine. While the engine is down, work waits for it
//! instead of failing.
//!
//! The breaker is closed until several attempts in a row find no engine. Then it is open for a
//! while, and no attempt begins. Then it is half open, and a trial checks whether the engine
//! answers. The trial is a short request, since an attempt may take hours. Source: M. Nygard,
//! Release It!, "Circuit Breaker".
//! Must never: count a failure that the request itself caused.

use std::time::Duration;

use longshore_core::backoff::next_pause;

/// Number of attempts in a row without an engine after which the breaker opens.
const FAILURES_MAX: u32 = 3;
/// How long the breaker is open the first time. Each failed trial doubles it, up to the maximum.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Decides whether work may call the engine, or must wait until it is back. `I`: a moment in time.
#[derive(Debug, Clone)]
pub(super) struct Breaker<I> {
    failures: u32,
    /// The end of the open state, and its length.
    open: Option<(I, Duration)>,
    /// Whether a trial is running.
    trial: bool,
}

/// Whether attempts may begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate<I> {
    Open,
    /// The engine may answer again: call [`Breaker::begin_trial`] and check it.
    Trial,
    /// No attempt before this moment, or, if `None`, before the end of the running trial.
    Closed(Option<I>),
}

impl<I: Copy + PartialOrd + std::ops::Add<Duration, Output = I>> Breaker<I> {
    pub(super) fn new() -> Self {
        Self { failures: 0, open: None, trial: false }
    }

    pub(super) fn gate(&self, now: I) -> Gate<I> {
        match self.open {
            None => Gate::Open,
            Some(_) if self.trial => Gate::Closed(None),
            Some((until, _)) if now < until => Gate::Closed(Some(until)),
            Some(_) => Gate::Trial,
        }
    }

    pub(super) fn begin_trial(&mut self) {
        self.trial = true;
    }

    /// The trial found no engine.
    pub(super) fn trial_failed(&mut self, now: I) {
        if let Some((_, pause)) = self.open {
            let pause = next_pause(pause, PAUSE_MAX);
            self.open = Some((now + pause, pause));
        }
        self.trial = false;
    }

    /// An attempt found no engine. An attempt that began before the breaker opened has no effect.
    pub(super) fn failed(&mut self, now: I) {
        self.failures = self.failures.saturating_add(1);
        if self.open.is_none() && self.failures >= FAILURES_MAX {
            self.open = Some((now + PAUSE, PAUSE));
        }
    }

    /// An attempt or a trial found an engine that answers, with whatever result.
    pub(super) fn answered(&mut self) {
        *self = Self::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(s: u64) -> Duration {
        Duration::from_secs(s)
    }

    #[test]
    fn breaker_opens_after_failures_in_a_row_and_tries_once_after_each_pause() {
        let mut breaker = Breaker::new();
        breaker.failed(at(0));
        breaker.failed(at(0));
        breaker.answered();
        breaker.failed(at(0));
        breaker.failed(at(0));
        assert_eq!(breaker.gate(at(0)), Gate::Open, "not three in a row");
        breaker.failed(at(0));
        let mut now = 0;
        for pause in [1, 2, 4, 8, 10, 10] {
            assert_eq!(breaker.gate(at(now)), Gate::Closed(Some(at(now + pause))), "{pause}");
            // Attempts that were already running have no effect.
            breaker.failed(at(now));
            now += pause;
            assert_eq!(breaker.gate(at(now)), Gate::Trial);
            breaker.begin_trial();
            breaker.failed(at(now));
            assert_eq!(breaker.gate(at(now)), Gate::Closed(None), "one at a time");
            breaker.trial_failed(at(now));
        }
        assert_eq!(breaker.gate(at(now + 10)), Gate::Trial);
        breaker.begin_trial();
        breaker.answered();
        assert_eq!(breaker.gate(at(now + 10)), Gate::Open);
    }
}
