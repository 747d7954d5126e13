//! What each project has used on this host, for the dashboard's charts. Only in memory: Prometheus
//! keeps more.

use std::collections::{BTreeMap, VecDeque};

use bincode::{Decode, Encode};

use super::{INTERVAL, RUNS_MAX};

const INTERVAL_MS: u64 = INTERVAL.as_millis() as u64;

/// How far back a timeline goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Span {
    Hour,
    Day,
}

impl Span {
    /// At least two rounds, so that no step is without one.
    pub(crate) fn step_ms(self) -> u64 {
        match self {
            Self::Hour => 30_000,
            Self::Day => 600_000,
        }
    }

    pub(crate) fn steps(self) -> u64 {
        match self {
            Self::Hour => 120,
            Self::Day => 144,
        }
    }
}

/// What the containers of a project have used since the last round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) cpu_ns: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) requests_a_minute: u64,
}

/// The means of one step. Nodes exchange them since release 0.29.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StepMean {
    /// 0: the present step. Not a time, so that wrong clocks do not matter.
    pub(crate) steps_ago: u64,
    pub(crate) cpu_us_a_second: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) requests_an_hour: u64,
}

#[derive(Debug, Default)]
struct Step {
    /// Counted from the Unix epoch.
    number: u64,
    /// Also those without a project, so that one that moves does not count twice.
    rounds: u64,
    measured_ms: u64,
    /// At most [`RUNS_MAX`].
    sums: BTreeMap<String, Round>,
}

/// The steps of the last hour and of the last day, oldest first.
#[derive(Debug, Default)]
pub(crate) struct UsageHistory {
    last_round_ms: Option<u64>,
    hour: VecDeque<Step>,
    day: VecDeque<Step>,
}

impl Round {
    pub(super) fn add(&mut self, other: Self) {
        self.cpu_ns += other.cpu_ns;
        self.memory_bytes += other.memory_bytes;
        self.requests_a_minute += other.requests_a_minute;
    }
}

impl Step {
    fn add(&mut self, projects: &BTreeMap<String, Round>, measured_ms: u64) {
        self.rounds += 1;
        self.measured_ms += measured_ms;
        for (name, round) in projects {
            if self.sums.len() < RUNS_MAX || self.sums.contains_key(name) {
                self.sums.entry(name.clone()).or_default().add(*round);
            }
        }
    }

    fn mean(&self, project: &str, present: u64) -> Option<StepMean> {
        let sum = self.sums.get(project)?;
        Some(StepMean {
            steps_ago: present.checked_sub(self.number)?,
            cpu_us_a_second: sum.cpu_ns / self.measured_ms,
            memory_bytes: sum.memory_bytes / self.rounds,
            requests_an_hour: sum.requests_a_minute * 60 / self.rounds,
        })
    }
}

impl UsageHistory {
    pub(super) fn add(&mut self, unix_ms: u64, projects: &BTreeMap<String, Round>) {
        // The first round knows no processor time.
        let Some(last_ms) = self.last_round_ms.replace(unix_ms) else { return };
        let measured_ms = unix_ms.saturating_sub(last_ms).max(INTERVAL_MS);
        for (span, steps) in [(Span::Hour, &mut self.hour), (Span::Day, &mut self.day)] {
            let number = unix_ms / span.step_ms();
            // Later steps exist if the clock was set back.
            steps.retain(|step| step.number <= number && number - step.number < span.steps());
            if steps.back().is_none_or(|step| step.number != number) {
                steps.push_back(Step { number, ..Step::default() });
            }
            if let Some(step) = steps.back_mut() {
                step.add(projects, measured_ms);
            }
        }
    }

    pub(crate) fn of(&self, project: &str, span: Span, unix_ms: u64) -> Vec<StepMean> {
        let steps = match span {
            Span::Hour => &self.hour,
            Span::Day => &self.day,
        };
        let present = unix_ms / span.step_ms();
        let all = steps.iter().filter_map(|step| step.mean(project, present));
        let mut means = Vec::from_iter(all.filter(|mean| mean.steps_ago < span.steps()));
        // Hosts measure at different moments. The fleet's sum would dip until each has had its round.
        let awaits_a_round = steps.back().is_some_and(|step| step.number + 1 == present);
        if let Some(last) = means.last().copied().filter(|mean| awaits_a_round && mean.steps_ago == 1) {
            means.push(StepMean { steps_ago: 0, ..last });
        }
        means
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Round = Round { cpu_ns: 7_500_000_000, memory_bytes: 1_000, requests_a_minute: 2 };

    fn only(name: &str) -> BTreeMap<String, Round> {
        BTreeMap::from([(name.to_owned(), ROUND)])
    }

    #[test]
    fn project_gets_its_own_means_up_to_the_present_step() {
        let mut history = UsageHistory::default();
        for round in 1..4 {
            history.add(round * INTERVAL_MS, &only("shop"));
        }
        let mean = |steps_ago| StepMean {
            steps_ago,
            cpu_us_a_second: 500_000,
            memory_bytes: 1_000,
            requests_an_hour: 120,
        };
        assert_eq!(history.of("shop", Span::Hour, 50_000), [mean(0)]);
        assert_eq!(history.of("shop", Span::Hour, 61_000), [mean(1), mean(0)]);
        assert_eq!(history.of("shop", Span::Hour, 200_000), [mean(5)]);
        assert_eq!(history.of("shop-2", Span::Hour, 50_000), []);
    }

    #[test]
    fn project_that_left_counts_only_for_its_time_here() {
        let mut history = UsageHistory::default();
        for (round, name) in (0..).zip(["shop", "shop", "blog", "blog", "blog"]) {
            history.add(round * INTERVAL_MS, &only(name));
        }
        assert_eq!(history.of("shop", Span::Day, 60_000)[0].memory_bytes, 250);
    }

    #[test]
    fn history_is_bounded_whatever_the_names_and_the_clock() {
        let mut history = UsageHistory::default();
        let many = BTreeMap::from_iter((0..RUNS_MAX + 50).map(|number| (number.to_string(), ROUND)));
        for round in 0..8_000 {
            history.add(round * INTERVAL_MS, &only(&format!("ci-{round}")));
        }
        history.add(8_000 * INTERVAL_MS - 1, &many);
        assert_eq!((history.hour.len(), history.day.len()), (120, 144));
        assert_eq!(history.day.back().unwrap().sums.len(), RUNS_MAX);
        history.add(0, &only("shop"));
        assert_eq!((history.hour.len(), history.of("shop", Span::Hour, 0).len()), (1, 1));
    }
}
