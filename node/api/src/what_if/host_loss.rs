//! What a forecast says about one project: the line at the end of `up`, and the column of `ls`.

use super::words::{at_most, downtime, listed};
use crate::overview::words::in_words;
use crate::types::*;

/// What a forecast does not tell about a project. It only follows the containers that run, and the
/// data that was noticed.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProjectFacts {
    pub is_deploying: bool,
    /// A service that should run has no container.
    pub lacks_containers: bool,
    /// Its folders that become data with their first write.
    pub unwritten: Vec<String>,
    pub max_loss_ms: Option<u64>,
    /// Its mirror is in sync.
    pub is_mirrored: bool,
    /// The other hosts that do not respond now. The forecast counts them as dead.
    pub silent_hosts: Vec<String>,
}

/// `forecast`: that of the death of the project's host.
pub fn host_loss(forecast: &Forecast, project: &str, facts: &ProjectFacts) -> HostLoss {
    let unnoticed = ProjectForecast::default();
    let view = forecast.projects.iter().find(|it| it.name == project).unwrap_or(&unnoticed);
    let host = listed(&forecast.hosts);
    if facts.is_deploying && view.loses_all.is_empty() {
        let line = format!("If {host} dies: not known until the deploy of {project} has ended");
        return HostLoss { project: project.to_owned(), host, line, brief: "not known yet".to_owned() };
    }

    // The command cannot be undone, so the return of a silent host comes before it.
    let advice = match (silence(&facts.silent_hosts), way_back(forecast, view)) {
        (None, None) => String::new(),
        (None, Some(command)) => format!("; then run `{command}`"),
        (Some(silence), None) => format!(". {silence}"),
        (Some(silence), Some(command)) => {
            format!(". {silence}. If {host} dies before that, then run `{command}`")
        }
    };
    let line = format!(
        "If {host} dies: {project} {}, and {}{advice}",
        outage(view, &host, facts),
        loss(view, facts)
    );
    HostLoss { project: project.to_owned(), host, line, brief: brief(view, facts) }
}

fn outage(view: &ProjectForecast, host: &str, facts: &ProjectFacts) -> String {
    let has_nothing_left = !view.loses_all.is_empty() && view.loss_ms.is_none();
    let start = || {
        let sure = ProjectForecast { comeback: Comeback::ByItself, ..view.clone() };
        format!("starts on {} after {}", listed(&view.hosts), downtime(&sure, WhatIfEvent::Dies))
    };
    match view.comeback {
        Comeback::NeverStops if facts.lacks_containers => "is not fully up even before that".to_owned(),
        Comeback::NeverStops => "keeps running".to_owned(),
        Comeback::WhenYouAct if has_nothing_left => format!("is down until {host} returns"),
        Comeback::WhenYouAct => "is down until you act".to_owned(),
        Comeback::ByItself => start(),
        Comeback::Perhaps => {
            let limit = facts.max_loss_ms.map(|ms| format!(" of {}", in_words(ms))).unwrap_or_default();
            format!("{} (or waits for you, if it would lose more than its max_loss{limit})", start())
        }
    }
}

fn loss(view: &ProjectForecast, facts: &ProjectFacts) -> String {
    let unwritten = &facts.unwritten;
    let nothing = if facts.is_mirrored { "no synced write" } else { "nothing" };
    if !view.loses_all.is_empty() {
        return format!("no other host has a backup of {}", listed(&view.loses_all));
    }
    match (view.loss_max_ms, view.loss_ms) {
        (Some(most_ms), _) => format!("loses at most {} of writes", at_most(most_ms)),
        (None, Some(ms)) => format!("loses all writes since its last backup, which is {} old", at_most(ms)),
        (None, None) if unwritten.is_empty() => format!("loses {nothing}"),
        (None, None) => {
            format!("loses {nothing}; that changes with its first write to {}", listed(unwritten))
        }
    }
}

/// Names the hosts without which the outcome may be worse than usual.
fn silence(hosts: &[String]) -> Option<String> {
    match hosts {
        [] => None,
        [host] => Some(format!("{host} does not respond, and counts as dead here; bring {host} back")),
        _ => Some(format!("{} do not respond, and count as dead here; bring them back", listed(hosts))),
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

fn brief(view: &ProjectForecast, facts: &ProjectFacts) -> String {
    if !view.loses_all.is_empty() {
        return "data lost".to_owned();
    }
    let outage = match view.comeback {
        Comeback::NeverStops if facts.lacks_containers => "not up",
        Comeback::NeverStops => "stays up",
        Comeback::ByItself => "moves",
        Comeback::Perhaps => "may move",
        Comeback::WhenYouAct => "waits",
    };
    match (view.loss_max_ms, view.loss_ms) {
        (Some(most_ms), _) => format!("{outage}, loses {}", at_most(most_ms)),
        (None, Some(ms)) => format!("{outage}, loses {} or more", at_most(ms)),
        (None, None) if facts.unwritten.is_empty() => outage.to_owned(),
        (None, None) => format!("{outage}, may lose writes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(view: ProjectForecast) -> (String, String) {
        said_with(view, &ProjectFacts::default())
    }

    fn said_with(view: ProjectForecast, facts: &ProjectFacts) -> (String, String) {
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
        let HostLoss { line, brief, .. } = host_loss(&forecast, "shop", facts);
        (line, brief)
    }

    #[test]
    fn only_a_project_that_runs_and_has_no_data_is_said_to_stay_up() {
        let brief = |loss_ms, facts| said_with(ProjectForecast { loss_ms, ..Default::default() }, &facts).1;
        let usual = ProjectFacts::default;
        assert_eq!(brief(None, usual()), "stays up");
        assert_eq!(brief(None, ProjectFacts { is_deploying: true, ..usual() }), "not known yet");
        let idle = ProjectFacts { lacks_containers: true, ..usual() };
        assert_eq!(brief(Some(42_000), idle), "not up, loses 42 s or more");
        let with_folder = ProjectFacts { unwritten: vec!["./data".to_owned()], ..usual() };
        assert_eq!(brief(None, with_folder), "stays up, may lose writes");
    }

    #[test]
    fn failover_that_may_be_refused_names_its_limit() {
        let view = ProjectForecast {
            comeback: Comeback::Perhaps,
            hosts: vec!["birch".to_owned()],
            down_ms: Some([87_000, 97_000]),
            loss_ms: Some(180_000),
            ..ProjectForecast::default()
        };
        assert_eq!(
            said_with(view, &ProjectFacts { max_loss_ms: Some(600_000), ..ProjectFacts::default() }).0,
            "If ash dies: shop starts on birch after 87 to 97 s (or waits for you, if it would lose more than \
             its max_loss of 10 min), and loses all writes since its last backup, which is 3 min old"
        );
    }

    #[test]
    fn return_of_a_silent_host_is_advised_before_a_recovery() {
        let view = ProjectForecast { comeback: Comeback::WhenYouAct, ..ProjectForecast::default() };
        let facts = ProjectFacts { silent_hosts: vec!["birch".to_owned()], ..ProjectFacts::default() };
        assert_eq!(
            said_with(view, &facts).0,
            "If ash dies: shop is down until you act, and loses nothing. birch does not respond, and counts \
             as dead here; bring birch back. If ash dies before that, then run \
             `longshore recover apply --failover`"
        );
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
