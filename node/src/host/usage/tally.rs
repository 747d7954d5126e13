//! Sums of what containers use. Clients choose the names of runs and containers, so their number is
//! limited.

use std::collections::BTreeMap;

use super::history::{Round, UsageHistory};
use crate::ports::ContainerUsage;

/// Most runs with a sum of their own. The others are summed together.
pub(crate) const RUNS_MAX: usize = 200;
/// Most containers with values of their own. The others are left out.
const CONTAINERS_MAX: usize = 500;
/// A name without containers is forgotten after this many rounds. Until then, a run that moves away
/// and back keeps its sum.
const KEPT_ROUNDS: u32 = 20;

/// A container in one round.
#[derive(Debug, Clone)]
pub(crate) struct Measured {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) run: Option<String>,
    pub(crate) project: Option<String>,
    pub(crate) requests_a_minute: u32,
    /// It was created since the last round, so all that it has used counts.
    pub(crate) is_new: bool,
    /// `None`: neither the host nor the engine told it this time.
    pub(crate) usage: Option<ContainerUsage>,
}

/// Processor time since this node started, and memory at this moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Used {
    pub(crate) cpu_ns: u64,
    pub(crate) memory_bytes: u64,
}

#[derive(Debug, Default)]
struct Entry {
    used: Used,
    /// Rounds since the name last had a container.
    idle: u32,
}

/// A limited number of names with their sums.
#[derive(Debug, Default)]
struct Sums(BTreeMap<String, Entry>);

/// The usage of containers, summed under a limited number of names. One per node.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The last known processor time of each container, by id.
    last: BTreeMap<String, u64>,
    runs: Sums,
    /// All runs beyond [`RUNS_MAX`].
    others: Option<Used>,
    containers: Sums,
    /// Values that were left out, counted in every round.
    dropped: u64,
    pub(crate) history: UsageHistory,
}

impl Used {
    fn add(&mut self, cpu_ns: u64, memory_bytes: u64) {
        self.cpu_ns += cpu_ns;
        self.memory_bytes += memory_bytes;
    }
}

impl Sums {
    fn begin_round(&mut self) {
        self.0.retain(|_, entry| {
            entry.used.memory_bytes = 0;
            entry.idle += 1;
            entry.idle <= KEPT_ROUNDS
        });
    }

    /// `None`: the name is new, and there is no room.
    fn entry(&mut self, name: &str, names_max: usize) -> Option<&mut Used> {
        if !self.0.contains_key(name) {
            if self.0.len() >= names_max {
                return None;
            }
            self.0.insert(name.to_owned(), Entry::default());
        }
        let entry = self.0.get_mut(name)?;
        entry.idle = 0;
        Some(&mut entry.used)
    }

    fn all(&self) -> impl Iterator<Item = (&str, Used)> {
        self.0.iter().map(|(name, entry)| (name.as_str(), entry.used))
    }
}

impl Tally {
    /// Adds a round. Sums increases, because a sum of the containers' own counters would fall when
    /// one ends. Returns what each project has used in this round.
    pub(crate) fn add(&mut self, measured: Vec<Measured>, by_container: bool) -> BTreeMap<String, Round> {
        let mut projects: BTreeMap<String, Round> = BTreeMap::new();
        self.runs.begin_round();
        self.containers.begin_round();
        if let Some(others) = &mut self.others {
            others.memory_bytes = 0;
        }
        let mut last = std::mem::take(&mut self.last);
        for Measured { id, name, run, project, requests_a_minute, is_new, usage } in measured {
            let before = last.remove(&id);
            let Some(usage) = usage else {
                self.last.extend(before.map(|before| (id, before)));
                continue;
            };
            let cpu_ns = match before {
                Some(before) if before <= usage.cpu_ns => usage.cpu_ns - before,
                // It was restarted, and counts from 0 again.
                Some(_) => usage.cpu_ns,
                None if is_new => usage.cpu_ns,
                // What it used before this node measured it does not count.
                None => 0,
            };
            self.last.insert(id, usage.cpu_ns);
            if let Some(project) = project {
                let requests_a_minute = requests_a_minute.into();
                let round = Round { cpu_ns, memory_bytes: usage.memory_bytes, requests_a_minute };
                projects.entry(project).or_default().add(round);
            }
            if let Some(run) = run {
                let used = match self.runs.entry(&run, RUNS_MAX) {
                    Some(used) => used,
                    None => self.others.get_or_insert_default(),
                };
                used.add(cpu_ns, usage.memory_bytes);
            }
            if by_container {
                match self.containers.entry(&name, CONTAINERS_MAX) {
                    Some(used) => used.add(cpu_ns, usage.memory_bytes),
                    None => self.dropped += 1,
                }
            }
        }
        projects
    }

    /// Each run that has a sum of its own.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (&str, Used)> {
        self.runs.all()
    }

    /// The sum of all other runs, if there ever were any.
    pub(crate) fn other_runs(&self) -> Option<Used> {
        self.others
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = (&str, Used)> {
        self.containers.all()
    }

    /// How often the values of a container were left out.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(id: &str, run: &str, cpu_ns: u64) -> Measured {
        Measured {
            id: id.to_owned(),
            name: format!("{run}.{id}"),
            run: Some(run.to_owned()),
            project: None,
            requests_a_minute: 0,
            is_new: false,
            usage: Some(ContainerUsage { cpu_ns, memory_bytes: 10 }),
        }
    }

    fn cpu(tally: &Tally, run: &str) -> Option<u64> {
        tally.runs().find(|(name, _)| *name == run).map(|(_, used)| used.cpu_ns)
    }

    #[test]
    fn processor_time_only_grows() {
        let mut tally = Tally::default();
        tally.add(vec![one("a", "web", 1_000), one("b", "web", 500)], false);
        assert_eq!(cpu(&tally, "web"), Some(0), "it was used before this node started");
        tally.add(vec![one("a", "web", 1_010), one("b", "web", 505)], false);
        assert_eq!(cpu(&tally, "web"), Some(15));
        let new = Measured { is_new: true, ..one("c", "web", 4) };
        tally.add(vec![one("b", "web", 3), new, one("d", "web", 9_000)], false);
        assert_eq!(cpu(&tally, "web"), Some(22), "a ended, b was restarted, c is new, and d was unpaused");
        assert_eq!(tally.runs().next().unwrap().1.memory_bytes, 30);
    }

    #[test]
    fn container_that_was_not_measured_once_keeps_its_count() {
        let mut tally = Tally::default();
        tally.add(vec![one("a", "web", 1_000)], false);
        tally.add(vec![Measured { usage: None, ..one("a", "web", 0) }], false);
        tally.add(vec![one("a", "web", 1_007)], false);
        assert_eq!(cpu(&tally, "web"), Some(7));
    }

    #[test]
    fn run_that_left_is_forgotten_after_a_while() {
        let mut tally = Tally::default();
        tally.add(vec![Measured { is_new: true, ..one("a", "web", 7) }], false);
        for _ in 0..KEPT_ROUNDS {
            tally.add(vec![], false);
            assert_eq!(tally.runs().next(), Some(("web", Used { cpu_ns: 7, memory_bytes: 0 })));
        }
        tally.add(vec![], false);
        assert_eq!(tally.runs().next(), None);
    }

    #[test]
    fn number_of_names_is_limited() {
        let mut tally = Tally::default();
        let round = |round: u64| {
            (0..10_000).map(|run| one(&run.to_string(), &format!("r{round}-{run}"), round)).collect()
        };
        tally.add(round(0), true);
        tally.add(round(1), true);
        assert_eq!((tally.runs().count(), tally.containers().count()), (RUNS_MAX, CONTAINERS_MAX));
        let expected = Used { cpu_ns: 10_000, memory_bytes: 100_000 };
        assert_eq!(tally.other_runs(), Some(expected), "the names of the first round take all the room");
        assert_eq!(tally.dropped(), 2 * 10_000 - CONTAINERS_MAX as u64);
    }
}
