//! Draws a run. On the page, times count from the beginning of the faults, as in the plan.

use std::collections::BTreeMap;

use longshore_api::what_if::timeline::*;

use super::words::seconds;
use super::{OPEN, Story};
use crate::plan::{HostId, Plan};

const MARGIN_MS: i64 = 4_000;

pub(crate) fn timeline(story: &Story, plan: &Plan, broken_at: Option<i64>, end: i64) -> Timeline {
    let (began, mut marks) = (story.began.unwrap_or(0), story.marks.clone());
    marks.extend(broken_at.map(|at| Mark {
        kind: MarkKind::Violation,
        at,
        text: "the promise is broken".to_owned(),
    }));
    let mut lanes = Vec::from_iter((1..).zip(&plan.fleet.hosts).map(|(host, it)| Lane {
        name: format!("h{host}"),
        zone: it.zone.clone(),
        rows: story.rows_of(host),
    }));
    lanes.sort_by(|a, b| a.zone.cmp(&b.zone));
    let rows = Vec::from_iter(story.projects().into_iter().map(|name| story.project_row(name, end)));
    lanes.splice(..0, (!rows.is_empty()).then(|| Lane { name: "Projects".to_owned(), zone: None, rows }));
    for bar in lanes.iter_mut().flat_map(|it| &mut it.rows).flat_map(|it| &mut it.bars) {
        // The run ends with its violation, so a start that is one would have no width.
        let is_culprit = bar.kind == BarKind::Container && Some(bar.from) == broken_at;
        let to = if is_culprit { bar.from + MARGIN_MS } else { bar.to.min(end) };
        (bar.from, bar.to) = (bar.from - began, to - began);
    }
    marks.iter_mut().for_each(|it| it.at -= began);
    let first = story.losses.iter().map(|it| it.from - began).fold(0, i64::min);
    // What follows the last event of a run is only waiting.
    let last =
        marks.iter().map(|it| it.at).chain(story.stays.values().map(|it| it.from - began)).fold(0, i64::max);
    Timeline { from: first - MARGIN_MS / 2, to: last + MARGIN_MS, lanes, marks }
}

impl Story {
    fn project_row(&self, name: &str, end: i64) -> Row {
        let down = self.outages(name).into_iter().map(|(from, to)| {
            BarKind::Down.bar(from, to, format!("down {}", seconds(to.min(end).abs_diff(from))))
        });
        let first = self.stays_of(name).map(|it| it.from).min();
        Row {
            label: name.to_owned(),
            bars: first.map(|at| BarKind::Serves.bar(at, OPEN, "")).into_iter().chain(down).collect(),
        }
    }

    /// Containers of a service that run at the same time get a row each.
    fn rows_of(&self, host: HostId) -> Vec<Row> {
        let (mut rows, mut services) = (BTreeMap::<_, Vec<Bar>>::new(), BTreeMap::new());
        for it in self.stays.values().filter(|it| it.host == host && Some(it.to) > self.began) {
            let text = if it.version == "0" { String::new() } else { format!("deploy {}", it.version) };
            let is_taken = |number: &usize| {
                rows.get(&(&it.service, *number))
                    .and_then(|bars| bars.last())
                    .is_some_and(|bar| bar.to > it.from)
            };
            let number = (0..).take_while(is_taken).count();
            rows.entry((&it.service, number)).or_default().push(BarKind::Container.bar(it.from, it.to, text));
            services.insert(&it.name, &it.service);
        }
        for it in self.losses.iter().filter(|it| it.host == host) {
            rows.entry((&it.service, 0)).or_default().push(BarKind::Lost.bar(
                it.from,
                it.to,
                format!("{} writes lost", it.writes),
            ));
        }
        for (service, at) in self
            .points
            .iter()
            .filter(|it| it.0 == host)
            .filter_map(|(_, name, at)| Some((*services.get(name)?, *at)))
        {
            rows.entry((service, 0)).or_default().push(BarKind::Point.bar(at, at, ""));
        }
        let led =
            self.leaders.values().filter(|it| it.0 == host).map(|(_, at)| BarKind::Leader.bar(*at, *at, ""));
        let node = Row {
            label: "node".to_owned(),
            bars: self.nodes.get(&host).into_iter().flatten().cloned().chain(led).collect(),
        };
        [node]
            .into_iter()
            .chain(
                rows.into_iter().map(|(((project, service), _), bars)| Row {
                    label: format!("{project}/{service}"),
                    bars,
                }),
            )
            .collect()
    }
}
