//! What a forecast says about one project: the line at the end of `up`, and the column of `ls`.

use super::words::{at_most, downtime, listed};
use crate::types::*;

/// `forecast`: that of the death of the project's host. `unwritten`: its folders that become data
/// with their first write.
pub fn host_loss(forecast: &Forecast, project: &str, unwritten: &[String]) -> HostLoss {
    let unnoticed = ProjectForecast::default();
    let view = forecast.projects.iter().find(|it| it.name == project).unwrap_or(&unnoticed);
    let host = listed(&forecast.hosts);
    let line = format!(
        "If {host} dies: {project} {}, and {}{}",
        outage(view, &host),
        loss(view, unwritten),
        way_back(forecast, view).map(|command| format!("; then run `{command}`")).unwrap_or_default()
    );
    HostLoss { project: project.to_owned(), host, line, brief: brief(view) }
}

fn outage(view: &ProjectForecast, host: &str) -> String {
    let has_nothing_left = !view.loses_all.is_empty() && view.loss_ms.is_none();
    match view.comeback {
        Comeback::NeverStops => "keeps running".to_owned(),
        Comeback::WhenYouAct if has_nothing_left => format!("is down until {host} returns"),
        Comeback::WhenYouAct => "is down until you act".to_owned(),
        Comeback::ByItself | Comeback::Perhaps => {
            format!("starts on {} after {}", listed(&view.hosts), downtime(view, WhatIfEvent::Dies))
        }
    }
}

fn loss(view: &ProjectForecast, unwritten: &[String]) -> String {
    if !view.loses_all.is_empty() {
        return format!("no other host has a backup of {}", listed(&view.loses_all));
    }
    match (view.loss_max_ms, view.loss_ms) {
        (Some(most_ms), _) => format!("loses at most {} of writes", at_most(most_ms)),
        (None, Some(_)) => "loses all writes since its last backup".to_owned(),
        (None, None) if unwritten.is_empty() => "loses nothing".to_owned(),
        (None, None) => format!("loses nothing; that changes with its first write to {}", listed(unwritten)),
    }
}

/// Without a majority, the fleet's own command comes first, and brings the project along.
fn way_back<'a>(forecast: &'a Forecast, view: &ProjectForecast) -> Option<&'a String> {
    let can_return = view.loses_all.is_empty() || view.loss_ms.is_some();
    let is_about_it = |finding: &&ForecastFinding| {
        finding.kind == FindingKind::NoMajority || finding.project.as_ref() == Some(&view.name)
    };
    let command =
        forecast.findings.iter().filter(is_about_it).find_map(|finding| finding.afterwards.as_ref());
    command.filter(|_| view.comeback == Comeback::WhenYouAct && can_return)
}

fn brief(view: &ProjectForecast) -> String {
    if !view.loses_all.is_empty() {
        return "data lost".to_owned();
    }
    let outage = match view.comeback {
        Comeback::NeverStops => "stays up",
        Comeback::ByItself => "moves",
        Comeback::Perhaps => "may move",
        Comeback::WhenYouAct => "waits",
    };
    match view.loss_max_ms.or(view.loss_ms) {
        Some(ms) => format!("{outage}, loses {}", at_most(ms)),
        None => outage.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(view: ProjectForecast) -> (String, String) {
        let finding = ForecastFinding {
            kind: FindingKind::NoMajority,
            project: None,
            what: String::new(),
            now: None,
            lacks: None,
            afterwards: Some("longshore recover apply --failover".to_owned()),
            allowed: false,
        };
        let forecast = Forecast {
            hosts: vec!["ash".to_owned()],
            projects: vec![ProjectForecast { name: "shop".to_owned(), ..view }],
            findings: vec![finding],
            ..Forecast::default()
        };
        let HostLoss { line, brief, .. } = host_loss(&forecast, "shop", &[]);
        (line, brief)
    }

    #[test]
    fn line_offers_a_command_only_if_it_brings_the_data_back() {
        let waits = || ProjectForecast { comeback: Comeback::WhenYouAct, ..ProjectForecast::default() };
        let (line, brief) = said(ProjectForecast { loss_ms: Some(1), loss_max_ms: Some(602_000), ..waits() });
        assert_eq!(
            line,
            "If ash dies: shop is down until you act, and loses at most 11 min of writes; then run \
             `longshore recover apply --failover`"
        );
        assert_eq!(brief, "waits, loses 11 min");

        let (line, brief) = said(ProjectForecast { loses_all: vec!["volume db".to_owned()], ..waits() });
        assert_eq!(
            line,
            "If ash dies: shop is down until ash returns, and no other host has a backup of volume db"
        );
        assert_eq!(brief, "data lost");
    }
}
