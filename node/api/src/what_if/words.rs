//! The sentences and tables of a forecast, for the terminal and for the page.

use crate::overview::words::{NONE, bytes, in_words};
use crate::types::*;

const LISTED_MAX: usize = 8;
/// It follows every table with a time.
pub const ABOUT_TIMES: &str =
    "Times end when the containers start. They leave out the applications' own start.";

/// Texts in rows, below their headings.
#[derive(Debug, Clone, Default)]
pub struct Table {
    pub head: Vec<&'static str>,
    pub rows: Vec<Vec<String>>,
}

/// Some sentences, and the commands for them with their labels.
#[derive(Debug, Clone, PartialEq)]
pub struct Advice {
    pub what: String,
    pub steps: Vec<(&'static str, String)>,
}

fn joined(all: &[impl AsRef<str>], word: &str) -> String {
    let mut all = Vec::from_iter(all.iter().map(AsRef::as_ref));
    let more = format!("{} more", all.len().saturating_sub(LISTED_MAX - 1));
    if all.len() > LISTED_MAX {
        all.splice(LISTED_MAX - 1.., [more.as_str()]);
    }
    match &all[..] {
        [first @ .., last] if !first.is_empty() => format!("{} {word} {last}", first.join(", ")),
        _ => all.concat(),
    }
}

/// `a, b and c`. A long list ends with a number.
pub fn listed(all: &[impl AsRef<str>]) -> String {
    joined(all, "and")
}

/// A bound, which is rounded up.
pub fn at_most(ms: u64) -> String {
    let unit_s =
        [(119, 1), (7_140, 60), (169_200, 3_600)].into_iter().find(|(last_s, _)| ms <= last_s * 1_000);
    in_words(ms.next_multiple_of(unit_s.map_or(86_400, |it| it.1) * 1_000))
}

/// `is_partial`: something is unknown.
pub fn summary(forecast: &Forecast, projects: usize, is_partial: bool) -> String {
    let count = |comeback| forecast.projects.iter().filter(|it| it.comeback == comeback).count();
    let stopped = forecast.projects.len() - count(Comeback::NeverStops);
    let stops = match (stopped, projects) {
        (0, _) => "no project stops".to_owned(),
        (_, 1) => "the only project stops".to_owned(),
        _ => format!("{stopped} of {projects} projects stop{}", if stopped == 1 { "s" } else { "" }),
    };
    let returns = match (stopped, count(Comeback::ByItself)) {
        (0, _) => String::new(),
        (1, 0) if count(Comeback::Perhaps) == 1 => " It may not come back by itself.".to_owned(),
        (1, 0) => " It does not come back by itself.".to_owned(),
        (1, _) => " It comes back by itself.".to_owned(),
        (_, 0) => " None is sure to come back by itself.".to_owned(),
        (_, 1) => " 1 comes back by itself.".to_owned(),
        (_, back) => format!(" {back} come back by themselves."),
    };
    let groups = match forecast.lost_groups.len() {
        0 if matches!(forecast.event, WhatIfEvent::Drain | WhatIfEvent::Deploy) => String::new(),
        0 => " All groups keep their majority.".to_owned(),
        1 => " 1 group has no majority.".to_owned(),
        lost => format!(" {lost} groups have no majority."),
    };
    format!(
        "If {}, {stops}{}.{returns}{groups}",
        forecast.title,
        if is_partial { ", as far as is known" } else { "" }
    )
}

pub(super) fn downtime(it: &ProjectForecast, event: WhatIfEvent) -> String {
    let until = if event == WhatIfEvent::Cut { "until the link is back" } else { "until you act" };
    let range = it.down_ms.map(|[least, most]| match most < 120_000 {
        true => format!("{} to {}", least / 1_000, at_most(most)),
        false => format!("{} to {}", in_words(least), at_most(most)),
    });
    match (it.comeback, range) {
        (Comeback::NeverStops, _) => "does not stop".to_owned(),
        (Comeback::Perhaps, Some(range)) => format!("{range}, or {until}"),
        (_, range) => range.unwrap_or_else(|| until.to_owned()),
    }
}

pub(super) fn loss(it: &ProjectForecast) -> String {
    let all = (!it.loses_all.is_empty()).then(|| format!("all of {}", listed(&it.loses_all)));
    let bound = it.loss_max_ms.map_or("more later".to_owned(), |ms| format!("at most {}", at_most(ms)));
    let parts =
        Vec::from_iter(all.into_iter().chain(it.loss_ms.map(|ms| format!("{} now, {bound}", in_words(ms)))));
    if parts.is_empty() { "nothing".to_owned() } else { parts.join("; ") }
}

fn room(room: Option<&ForecastRoom>) -> String {
    match room {
        None => NONE.to_owned(),
        Some(ForecastRoom::Enough) => "yes".to_owned(),
        Some(ForecastRoom::Unknown) => "unknown".to_owned(),
        Some(ForecastRoom::Lacking { needed_bytes, free_bytes, .. }) => {
            format!("no: needs {}, {} is free", bytes(*needed_bytes), bytes(*free_bytes))
        }
    }
}

/// A row for each project.
pub fn projects(forecast: &Forecast) -> Table {
    let row = |it: &ProjectForecast| {
        let hosts = if it.hosts.is_empty() {
            NONE.to_owned()
        } else {
            joined(&[&[listed(&it.hosts)], &it.other_hosts[..]].concat(), "or")
        };
        vec![it.name.clone(), downtime(it, forecast.event), hosts, loss(it), room(it.room.as_ref())]
    };
    let place = if forecast.event == WhatIfEvent::Deploy { "RUNS ON" } else { "COMES BACK ON" };
    Table {
        head: vec!["PROJECT", "STOPS FOR", place, "LOSES", "ROOM"],
        rows: forecast.projects.iter().map(row).collect(),
    }
}

/// A row for each event, with the worst of its projects.
pub fn events(report: &WhatIfReport) -> Table {
    let row = |it: &Forecast| {
        let stopped = Vec::from_iter(it.projects.iter().filter(|it| !it.stopped.is_empty()));
        let slowest = stopped.iter().max_by_key(|it| (it.comeback, it.down_ms.map(|[_, most]| most)));
        let dearest = it
            .projects
            .iter()
            .max_by_key(|it| (it.loses_all.len(), it.loss_ms.map(|_| it.loss_max_ms.unwrap_or(u64::MAX))));
        vec![
            it.title.clone(),
            stopped.len().to_string(),
            slowest.map_or(NONE.to_owned(), |project| downtime(project, it.event)),
            dearest.map_or("nothing".to_owned(), loss),
            if it.lost_groups.is_empty() { "kept" } else { "lost" }.to_owned(),
            match it.verdict {
                WhatIfVerdict::Safe => "none".to_owned(),
                WhatIfVerdict::Unknown => "unknown".to_owned(),
                WhatIfVerdict::Findings => it.findings.iter().filter(|it| !it.allowed).count().to_string(),
            },
        ]
    };
    Table {
        head: vec!["IF", "STOP", "LONGEST", "GREATEST LOSS", "MAJORITY", "FINDINGS"],
        rows: report.forecasts.iter().map(row).collect(),
    }
}

/// Findings of one project that one command removes stand together. None stands twice.
pub fn advice(forecasts: &[Forecast]) -> Vec<Advice> {
    let mut all = Vec::new();
    for forecast in forecasts {
        for some in
            forecast.findings.chunk_by(|a, b| a.now.is_some() && (&a.project, &a.now) == (&b.project, &b.now))
        {
            let (first, what) = (&some[0], Vec::from_iter(some.iter().map(|it| it.what.as_str())).join(" "));
            let what = match () {
                () if first.allowed => format!("Allowed: {what}"),
                () if first.project.is_none() && forecasts.len() > 1 => {
                    format!("If {}: {what}", forecast.title)
                }
                () => what,
            };
            let steps = [
                ("now", first.now.clone()),
                ("needs", first.lacks.clone()),
                ("afterwards", some.iter().find_map(|it| it.afterwards.clone())),
            ];
            let advice = Advice {
                what,
                steps: steps.into_iter().filter_map(|(label, text)| Some((label, text?))).collect(),
            };
            if !all.contains(&advice) {
                all.push(advice);
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_never_rounded_down() {
        assert_eq!(
            [1, 119_001, 900_000, 902_000, 7_199_000].map(at_most),
            ["1 s", "2 min", "15 min", "16 min", "2 h"]
        );
    }
}
