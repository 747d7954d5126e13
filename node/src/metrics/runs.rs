//! Metrics of runs. Users choose the names of runs, so the number of series is limited.

use std::collections::BTreeMap;

use longshore_model::operations::{CopyState, Kept};

use super::encode::{Series, Value};
use super::families as f;
use crate::fleet::ring::Replicas;
use crate::host::usage::RUNS_MAX;

/// The label of the others. No run can have this name.
pub(super) const OTHER: &str = "_other";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Copies {
    wanted: u32,
    running: u32,
}

impl Copies {
    fn of(kept: &Kept) -> Self {
        let count = |is: &dyn Fn(&CopyState) -> bool| {
            kept.copies.iter().filter(|copy| is(&copy.state)).count() as u32
        };
        match kept.stopped {
            true => Self::default(),
            false => Self {
                wanted: count(&|state| !matches!(state, CopyState::Completed | CopyState::Released)),
                running: count(&|state| matches!(state, CopyState::Up { .. })),
            },
        }
    }

    fn add(&mut self, other: Self) {
        self.wanted += other.wanted;
        self.running += other.running;
    }
}

/// The runs of the groups that this node leads.
pub(super) fn gather(replicas: &Replicas) -> [Series; 2] {
    let mut runs: BTreeMap<String, Copies> = BTreeMap::new();
    for (_, replica) in replicas.led() {
        replica.with_state(|machine| {
            for kept in machine.operations().kept() {
                runs.entry(kept.name()).or_default().add(Copies::of(kept));
            }
        });
    }
    series(limited(runs))
}

/// `runs`: those with a policy, and whether their load is unknown.
pub(super) fn blindness(runs: BTreeMap<String, bool>) -> Series {
    let others = runs.values().skip(RUNS_MAX).max().map(|is_blind| (OTHER.to_owned(), *is_blind));
    let one = |(name, is_blind): (String, bool)| (vec![("run", name)], Value::Number(is_blind.into()));
    Series {
        family: &f::RUN_SCALE_BLIND,
        values: runs.into_iter().take(RUNS_MAX).chain(others).map(one).collect(),
    }
}

fn limited(mut runs: BTreeMap<String, Copies>) -> BTreeMap<String, Copies> {
    if runs.len() > RUNS_MAX {
        let first = runs.keys().nth(RUNS_MAX).cloned().unwrap_or_default();
        let mut others = Copies::default();
        runs.split_off(&first).into_values().for_each(|copies| others.add(copies));
        runs.insert(OTHER.to_owned(), others);
    }
    runs
}

fn series(runs: BTreeMap<String, Copies>) -> [Series; 2] {
    let family = |family, number: fn(&Copies) -> u32| Series {
        family,
        values: runs
            .iter()
            .map(|(name, copies)| (vec![("run", name.clone())], Value::Number(f64::from(number(copies)))))
            .collect(),
    };
    [
        family(&f::RUN_COPIES_WANTED, |copies| copies.wanted),
        family(&f::RUN_COPIES_RUNNING, |copies| copies.running),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surplus_runs_are_summed() {
        let one = Copies { wanted: 2, running: 1 };
        let runs = |count: usize| (0..count).map(|run| (format!("run-{run:05}"), one)).collect();
        assert_eq!(limited(runs(RUNS_MAX)), runs(RUNS_MAX));
        let many = limited(runs(10_000));
        assert_eq!(many.len(), RUNS_MAX + 1);
        assert_eq!(many[OTHER], Copies { wanted: 19_600, running: 9_800 });
        assert_eq!(many.values().map(|copies| copies.wanted).sum::<u32>(), 20_000);
    }
}
