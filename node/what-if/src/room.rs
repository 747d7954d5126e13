//! Sums what comes to each host, and compares it with what is free there.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_api::types::ForecastRoom;
use longshore_core::NodeId;
use longshore_model::sessions::SPARE_BYTES;

use crate::course::Course;
use crate::fleet::{Application, Fleet, service_of};
use crate::situation::Situation;

/// Moves that are tried for one host.
const MOVES_TRIED: usize = 3;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Need {
    memory_bytes: u64,
    disk_bytes: u64,
    is_unknown: bool,
}

pub(crate) type Needs = BTreeMap<NodeId, Need>;

impl Course<'_> {
    /// Of a service that has not run yet, only the file tells.
    pub(crate) fn needs(&self) -> Needs {
        let mut all = Needs::new();
        for (name, node) in self.arrivals() {
            let declared = self
                .copy
                .runs()
                .find(|run| service_of(run) == name)
                .filter(|_| !self.before.contains_key(&name));
            let bytes = self
                .application
                .memory_bytes
                .get(&name)
                .copied()
                .or(declared.map(|run| run.spec.container.needed_memory_bytes()));
            let need = all.entry(node).or_default();
            need.memory_bytes = need.memory_bytes.saturating_add(bytes.unwrap_or(0));
            need.is_unknown |= bytes.is_none();
        }
        if let Some(node) = self.target {
            all.entry(node).or_default().disk_bytes = self.restored_bytes() + SPARE_BYTES;
        }
        all
    }
}

/// For each application. `None`: it needs none.
pub(crate) fn rooms(fleet: &Fleet, all: &[Needs]) -> Vec<Option<ForecastRoom>> {
    let mut sums = Needs::new();
    for (node, need) in all.iter().flatten() {
        let sum = sums.entry(*node).or_default();
        sum.memory_bytes = sum.memory_bytes.saturating_add(need.memory_bytes);
        (sum.disk_bytes, sum.is_unknown) =
            (sum.disk_bytes + need.disk_bytes, sum.is_unknown || need.is_unknown);
    }
    let room = |(node, own): (&NodeId, &Need)| {
        let (sum, load) =
            (sums[node], fleet.hosts.candidates.iter().find(|it| it.node == *node).and_then(|it| it.load));
        let Some(load) = load.filter(|it| it.memory_bytes > 0) else { return ForecastRoom::Unknown };
        let lacking = |is_disk, needed_bytes, free_bytes| ForecastRoom::Lacking {
            host: fleet.hosts.name(*node),
            is_disk,
            needed_bytes,
            free_bytes,
        };
        match (own.disk_bytes > 0).then(|| load.disk_free()) {
            _ if sum.memory_bytes > load.memory_free_bytes => {
                lacking(false, sum.memory_bytes, load.memory_free_bytes)
            }
            Some(Some(free)) if sum.disk_bytes > free => lacking(true, sum.disk_bytes, free),
            disk if disk == Some(None) || sum.is_unknown => ForecastRoom::Unknown,
            _ => ForecastRoom::Enough,
        }
    };
    all.iter().map(|needs| needs.iter().map(room).max()).collect()
}

/// Commands that free memory on a host, each with the fleet after it. The largest come first.
pub(crate) fn moves_from<'a>(
    situation: &'a Situation<'_>,
    host: &str,
) -> impl Iterator<Item = (String, Fleet)> + use<'a> {
    let fleet = situation.fleet;
    let mut there = Vec::from_iter(fleet.applications.iter().enumerate());
    there.retain(|(_, it)| {
        it.neighbours.is_empty() && it.home().is_some_and(|node| fleet.hosts.name(node) == host)
    });
    there.sort_by_key(|(_, it)| std::cmp::Reverse(it.memory_bytes.values().sum::<u64>()));
    let others = situation.hosts.candidates.iter().filter(|it| it.unable.is_none() && it.name != host);
    let emptiest = others.max_by_key(|it| it.load.map(|load| load.memory_free_bytes));
    there.into_iter().take(MOVES_TRIED).filter_map(move |(at, application)| {
        let (today, to, mut after) = (Situation::of_today(fleet), emptiest?, fleet.clone());
        let mut course = Course::new(&today, application);
        course.restore(course.move_to(to.node));
        let (needs, home) = (course.needs(), application.home());
        let bytes = needs.get(&course.target?)?.memory_bytes;
        (course.down().is_empty() && rooms(fleet, &[needs]) == [Some(ForecastRoom::Enough)]).then_some(())?;
        for (node, load) in
            after.hosts.candidates.iter_mut().filter_map(|it| Some((it.node, it.load.as_mut()?)))
        {
            load.memory_free_bytes += if Some(node) == home { bytes } else { 0 };
            load.memory_free_bytes -= if node == to.node { bytes } else { 0 };
        }
        after.applications[at] =
            Arc::new(Application { copy: course.copy, ..Application::clone(application) });
        Some((format!("longshore project move {} --to {}", application.copy.name, to.name), after))
    })
}
