//! The mean load of every five minutes, for forecasts and plots.

use std::collections::{BTreeMap, VecDeque};

use bincode::{Decode, Encode};

use super::{DAY_S, KEPT_DAYS};

/// The time that one mean covers.
pub const STEP_S: u32 = 300;
/// Most means of a run.
pub const MEANS_MAX: usize = (KEPT_DAYS * DAY_S / STEP_S) as usize + 1;

/// Five minutes of a run.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct Mean {
    /// Their beginning, in seconds since the Unix epoch.
    pub at_s: u32,
    pub load: f32,
    /// At their end.
    pub copies: u16,
}

/// The means of four weeks. Steps without a sample are missing.
#[derive(Debug, Clone, Default)]
pub struct Means {
    closed: VecDeque<Mean>,
    /// The present step, and the number of its samples.
    open: Option<(Mean, u32)>,
}

impl Means {
    /// Oldest first.
    pub fn closed(&self) -> &VecDeque<Mean> {
        &self.closed
    }

    /// Also the step that has not ended.
    pub fn all(&self) -> impl Iterator<Item = Mean> {
        self.closed.iter().copied().chain(self.open.map(|(mean, _)| mean))
    }

    /// Returns the mean of the step that this sample ends, if any.
    pub fn add(&mut self, unix_s: u32, load: f32, copies: u16) -> Option<Mean> {
        let at_s = unix_s - unix_s % STEP_S;
        if let Some((mean, count)) = self.open.as_mut().filter(|(mean, _)| mean.at_s == at_s) {
            *count += 1;
            (mean.load, mean.copies) = (mean.load + (load - mean.load) / *count as f32, copies);
            return None;
        }
        let (ended, _) = self.open.replace((Mean { at_s, load, copies }, 1))?;
        // They are from a clock that was wrong, and would keep out all that follow.
        self.closed.truncate(self.closed.partition_point(|mean| mean.at_s <= at_s.saturating_add(DAY_S)));
        if ended.at_s > at_s || self.closed.back().is_some_and(|last| last.at_s >= ended.at_s) {
            return None;
        }
        self.closed.push_back(ended);
        self.forget_old();
        Some(ended)
    }

    /// Adds the steps that are missing here. Returns whether there were any.
    pub fn merge(&mut self, others: &[Mean]) -> bool {
        let is_valid = |mean: &&Mean| mean.at_s.is_multiple_of(STEP_S) && mean.load.is_finite();
        let all = others.iter().filter(is_valid).chain(&self.closed);
        let all: BTreeMap<u32, Mean> = all.map(|mean| (mean.at_s, *mean)).collect();
        let before = std::mem::replace(&mut self.closed, all.into_values().collect());
        self.forget_old();
        self.closed != before
    }

    fn forget_old(&mut self) {
        let first_s = self.closed.back().map_or(0, |last| last.at_s.saturating_sub(KEPT_DAYS * DAY_S));
        self.closed.drain(..self.closed.partition_point(|mean| mean.at_s < first_s));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(seconds: impl Iterator<Item = u32>) -> Means {
        let mut means = Means::default();
        seconds.for_each(|s| _ = means.add(s, (s % STEP_S) as f32, 2));
        means
    }

    #[test]
    fn steps_are_averaged_and_limited() {
        let means = of((0..40 * DAY_S).step_by(100));
        assert_eq!(means.closed().len(), MEANS_MAX);
        assert!(means.all().all(|mean| mean.load == 100.0));
    }

    #[test]
    fn merging_fills_gaps() {
        let whole = of((0..9_000).step_by(100));
        let mut gapped = of((0..900).chain(6_000..9_000).step_by(100));
        let others: Vec<Mean> = whole.closed().iter().copied().collect();
        assert!(gapped.merge(&others) && !gapped.merge(&others));
        assert_eq!(gapped.closed(), whole.closed());
    }

    #[test]
    fn clock_that_was_years_ahead_does_not_end_the_record() {
        let ahead = 900 * DAY_S;
        let means = of((ahead..ahead + 900).chain(0..900).step_by(100));
        assert_eq!(means.all().map(|mean| mean.at_s).collect::<Vec<_>>(), [0, 300, 600]);
    }
}
