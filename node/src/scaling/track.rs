//! What a member of a group remembers about the load of one run. Times are on its monotonic clock.

use longshore_model::scaling::{Mean, Means, Outlook, ScalePolicy, Trend, Window};

use super::calls::{ANOMALIES_MAX, Extent, Memory, Seen, Status};

/// Longer than a change of the leader takes, with the round in which the new one cannot measure.
const GAP_MAX_MS: u64 = 90_000;
/// A user's report expires after this time.
const REPORT_AGE_MAX_MS: u64 = 60_000;
/// A reporter is stuck if it repeats a load other than 0 for this time.
const STUCK_AFTER_MS: u64 = 600_000;
/// Members that differ by no more have only missed a message, or are between two.
const MEANS_SLACK: u32 = 1;
const SAMPLES_SLACK: u32 = 3;

#[derive(Debug, Clone, Copy)]
struct Report {
    load: f64,
    at_ms: u64,
    same_since_ms: u64,
}

/// Forecasts and anomalies, which only a leader computes.
#[derive(Debug, Default)]
pub(super) struct Analysis {
    pub(super) trend: Trend,
    anomalies: Vec<(u32, f64)>,
    /// With the step for which it was computed.
    outlook: Option<(u32, Outlook)>,
}

#[derive(Debug)]
pub(super) struct Track {
    pub(super) policy: ScalePolicy,
    pub(super) window: Window,
    pub(super) means: Means,
    pub(super) analysis: Option<Analysis>,
    /// Whether the saved means were read.
    pub(super) is_loaded: bool,
    report: Option<Report>,
    last: Option<(u64, Status)>,
}

impl Analysis {
    /// Takes about 10 ms for four weeks.
    pub(super) fn of(means: &[Mean]) -> Self {
        let mut analysis = Self::default();
        means.iter().for_each(|mean| _ = analysis.add(*mean));
        analysis
    }

    /// Returns whether an anomaly begins.
    fn add(&mut self, mean: Mean) -> bool {
        self.outlook = None;
        let Some(score) = self.trend.add(mean.at_s, mean.load) else { return false };
        self.anomalies.drain(..(self.anomalies.len() + 1).saturating_sub(ANOMALIES_MAX));
        self.anomalies.push((mean.at_s, score));
        true
    }

    /// `step_s`: the beginning of the present step.
    pub(super) fn outlook(&mut self, step_s: u32, policy: &ScalePolicy) -> Outlook {
        self.outlook.take_if(|(then_s, _)| *then_s != step_s);
        self.outlook.get_or_insert_with(|| (step_s, self.trend.outlook(step_s, policy))).1
    }

    pub(super) fn anomalies(&self) -> Vec<(u32, f64)> {
        self.anomalies.clone()
    }
}

impl Track {
    pub(super) fn new(policy: ScalePolicy) -> Self {
        let (window, means) = (Window::new(GAP_MAX_MS), Means::default());
        Self { policy, window, means, analysis: None, is_loaded: false, report: None, last: None }
    }

    /// Forgets everything if the policy measures something else now.
    pub(super) fn follow(&mut self, policy: ScalePolicy) {
        if !self.policy.goal.measures_as(policy.goal) {
            *self = Self::new(policy);
        }
        self.policy = policy;
    }

    pub(super) fn hear(&mut self, load: f64, at_ms: u64) {
        let same = self.report.filter(|last| last.load == load && at_ms <= last.at_ms + REPORT_AGE_MAX_MS);
        self.report =
            Some(Report { load, at_ms, same_since_ms: same.map_or(at_ms, |last| last.same_since_ms) });
    }

    /// The load that the user has reported, if it can be believed.
    pub(super) fn reported(&self, now_ms: u64) -> Option<f64> {
        let report = self.report.filter(|report| now_ms <= report.at_ms + REPORT_AGE_MAX_MS)?;
        (report.load == 0.0 || now_ms < report.same_since_ms + STUCK_AFTER_MS).then_some(report.load)
    }

    /// Since when this number has been wanted, if that is not new.
    pub(super) fn wanted_since_ms(&self, wanted: u16) -> Option<u64> {
        let (_, last) = self.last.as_ref()?;
        (last.assessment.wanted == wanted).then_some(last.wanted_since_ms)
    }

    /// Takes a round of the leader. Returns the mean with which an anomaly begins, if any.
    pub(super) fn record(&mut self, status: Status, now_ms: u64) -> Option<Mean> {
        if !self.policy.goal.measures_as(status.goal) {
            return None;
        }
        let (assessment, unix_s) = (status.assessment, (status.unix_ms / 1_000) as u32);
        self.last = Some((now_ms, status));
        let sample = assessment.sample()?;
        self.window.add(now_ms, sample, &self.policy);
        let ended = self.means.add(unix_s, sample.load, assessment.copies)?;
        self.analysis.as_mut()?.add(ended).then_some(ended)
    }

    pub(super) fn is_blind(&self) -> bool {
        self.last.as_ref().is_none_or(|(_, status)| status.assessment.reading.is_blind())
    }

    pub(super) fn extent(&self) -> Extent {
        Extent { means: self.means.closed().len() as u32, samples: self.window.samples(0).len() as u32 }
    }

    pub(super) fn differs_from(&self, other: Extent) -> bool {
        let own = self.extent();
        own.means.abs_diff(other.means) > MEANS_SLACK || own.samples.abs_diff(other.samples) > SAMPLES_SLACK
    }

    pub(super) fn memory(&self, now_ms: u64) -> Memory {
        let means = self.means.closed().iter().copied().collect();
        Memory { goal: self.policy.goal, means, samples: self.window.samples(now_ms).collect() }
    }

    /// Keeps what another node, or an earlier process, remembered and this one does not.
    pub(super) fn merge(&mut self, other: &Memory, now_ms: u64) {
        if !self.policy.goal.measures_as(other.goal) {
            return;
        }
        if self.means.merge(&other.means) {
            self.analysis = None;
        }
        if other.samples.len() <= self.window.samples(now_ms).len() {
            return;
        }
        let newest_ms = other.samples.last().map_or(0, |(age_ms, _)| *age_ms);
        let newer = self.window.samples(now_ms).filter(|(age_ms, _)| *age_ms < newest_ms);
        let mut window = Window::new(GAP_MAX_MS);
        for (age_ms, sample) in other.samples.iter().copied().chain(newer) {
            window.add(now_ms.saturating_sub(age_ms), sample, &self.policy);
        }
        self.window = window;
    }

    pub(super) fn seen(&self, since_s: Option<u32>, now_ms: u64) -> Option<Seen> {
        let (at_ms, status) = self.last.clone()?;
        let since = |since_s| self.means.all().filter(|mean| mean.at_s >= since_s).collect();
        Some(Seen {
            age_ms: now_ms.saturating_sub(at_ms),
            status,
            means: since_s.map(since).unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use longshore_model::scaling::{Goal, Sample};

    use super::*;

    fn track() -> Track {
        Track::new(ScalePolicy::new(9, Goal::Reported(1_000)))
    }

    #[test]
    fn silent_or_stuck_reporter_is_not_believed() {
        for (load, after_ten_minutes) in [(7.0, None), (0.0, Some(0.0))] {
            let mut track = track();
            (0..60).for_each(|round| track.hear(load, round * 10_000));
            assert_eq!((track.reported(599_000), track.reported(600_000)), (Some(load), after_ten_minutes));
            track.hear(8.0, 600_000);
            assert_eq!((track.reported(660_000), track.reported(660_001)), (Some(8.0), None));
        }
    }

    #[test]
    fn new_member_learns_for_how_long_the_load_is_known() {
        let (mut leader, mut member) = (track(), track());
        for round in 0..=90 {
            leader.window.add(round * 10_000, Sample { load: 1.0, wanted: 1 }, &leader.policy);
        }
        assert!(member.differs_from(leader.extent()));
        member.merge(&leader.memory(900_000), 5_000_000);
        assert_eq!((member.window.unbroken_ms(5_000_000), member.extent()), (900_000, leader.extent()));
        member.follow(ScalePolicy::new(9, Goal::Cpu(700)));
        member.merge(&leader.memory(900_000), 5_000_000);
        assert_eq!(member.extent().samples, 0, "these loads have another unit");
    }
}
