//! Draws forecasts. Their event is at the time 0.

use super::timeline::{Bar, BarKind, Lane, Mark, MarkKind, Page, Row, Section, Timeline};
use super::words;
use crate::types::*;

/// Of many events, only the worst are drawn.
const DRAWN_MAX: usize = 12;
/// In a larger fleet, only the hosts that the event concerns have a lane.
const SMALL_FLEET: usize = 12;
const AFTERMATH_MIN_MS: u64 = 12_000;
const EVER: i64 = i64::MAX;

/// `is_for_each`: it begins with a table of all events.
pub fn page(report: &WhatIfReport, is_for_each: bool) -> Page {
    let title = "What if a host dies?".to_owned();
    let all = is_for_each.then(|| Section { title, table: words::events(report), ..Section::default() });
    let each = report.forecasts.iter().take(DRAWN_MAX).map(|it| Section {
        title: format!("What if {}?", it.title),
        is_bad: it.verdict != WhatIfVerdict::Safe,
        sentences: vec![it.summary.clone()],
        table: words::projects(it),
        advice: words::advice(std::slice::from_ref(it)),
        timeline: Some(timeline(it, &report.hosts)),
        notes: it.notes.iter().cloned().chain([words::ABOUT_TIMES.to_owned()]).collect(),
    });
    let mut sections = Vec::from_iter(all.into_iter().chain(each));
    if let Some(first) = sections.first_mut() {
        first.sentences.extend(report.unknown.iter().map(|it| format!("Unknown: {it}")));
    }
    Page { sections }
}

fn timeline(forecast: &Forecast, hosts: &[ForecastHost]) -> Timeline {
    let to = forecast.projects.iter().filter_map(|it| Some(it.down_ms?[1])).fold(AFTERMATH_MIN_MS, u64::max)
        as i64
        * 3
        / 2;
    let is_concerned =
        |name| forecast.hosts.contains(name) || forecast.projects.iter().any(|it| it.hosts.contains(name));
    let shown = hosts.iter().filter(|it| hosts.len() <= SMALL_FLEET || is_concerned(&it.name));
    let mut lanes = Vec::from_iter(shown.map(|it| lane(forecast, it)));
    lanes.sort_by(|a, b| (&a.zone, &a.name).cmp(&(&b.zone, &b.name)));
    let rows = Vec::from_iter(
        forecast.projects.iter().map(|it| Row { label: it.name.clone(), bars: service(it, forecast.event) }),
    );
    lanes.splice(..0, (!rows.is_empty()).then(|| Lane { name: "Projects".to_owned(), zone: None, rows }));
    let kind = if matches!(forecast.event, WhatIfEvent::Dies | WhatIfEvent::Cut) {
        MarkKind::Fault
    } else {
        MarkKind::Command
    };
    Timeline { from: -to / 2, to, lanes, marks: vec![Mark { kind, at: 0, text: forecast.title.clone() }] }
}

/// The earliest and the latest start of its new containers.
fn start(it: &ProjectForecast) -> [i64; 2] {
    match (it.comeback, it.down_ms.unwrap_or_default().map(|ms| ms as i64)) {
        (Comeback::WhenYouAct, _) => [EVER; 2],
        (Comeback::Perhaps, [least, _]) => [least, EVER],
        (_, range) => range,
    }
}

fn service(it: &ProjectForecast, event: WhatIfEvent) -> Vec<Bar> {
    let ([least, most], text) = (start(it), words::downtime(it, event));
    let mut bars = vec![BarKind::Serves.bar(-EVER, EVER, "")];
    match it.comeback {
        Comeback::NeverStops => {}
        Comeback::WhenYouAct => bars.push(BarKind::Down.bar(0, EVER, format!("down {text}"))),
        _ => bars.extend([
            BarKind::Down.bar(0, least, "down"),
            BarKind::Uncertain.bar(least, most, format!("back after {text}")),
        ]),
    }
    bars
}

fn lane(forecast: &Forecast, host: &ForecastHost) -> Lane {
    let is_taken = forecast.hosts.contains(&host.name);
    let away = match forecast.event {
        _ if !host.responds => Some(BarKind::Away.bar(-EVER, EVER, "does not respond")),
        WhatIfEvent::Dies if is_taken => Some(BarKind::Away.bar(0, EVER, "dead")),
        WhatIfEvent::Cut if is_taken => Some(BarKind::Away.bar(0, EVER, "cut off")),
        _ => None,
    };
    let mut rows = vec![Row {
        label: "node".to_owned(),
        bars: [BarKind::Node.bar(-EVER, EVER, "")].into_iter().chain(away).collect(),
    }];
    for name in &host.projects {
        let project = forecast.projects.iter().find(|it| it.name == *name);
        let stays = forecast
            .findings
            .iter()
            .any(|it| it.kind == FindingKind::StaysBehind && it.project.as_ref() == Some(name));
        let mut bars = vec![BarKind::Container.bar(-EVER, if is_taken && !stays { 0 } else { EVER }, "")];
        if let Some(it) = project.filter(|it| is_taken && (it.loss_ms.is_some() || !it.loses_all.is_empty()))
        {
            let from = it
                .loss_max_ms
                .or(it.loss_ms)
                .filter(|_| it.loses_all.is_empty())
                .map_or(-EVER, |ms| -(ms as i64));
            bars.push(BarKind::Lost.bar(from, 0, format!("loses {}", words::loss(it))));
        }
        rows.push(Row { label: name.clone(), bars });
    }
    for it in forecast.projects.iter().filter(|it| it.hosts.contains(&host.name)) {
        let ([least, most], label) = (start(it), format!("{} (new)", it.name));
        rows.push(Row {
            label,
            bars: vec![
                BarKind::Container.bar(least, EVER, ""),
                BarKind::Uncertain.bar(least, most, "starts"),
            ],
        });
    }
    Lane { name: host.name.clone(), zone: host.zone.clone(), rows }
}
