//! Says in a sentence what does not end well for an application, and what it lacks for that.

use std::collections::BTreeSet;

use longshore_api::overview::words::in_words;
use longshore_api::types::{Comeback, FindingKind, ForecastFinding, WhatIfEvent};
use longshore_api::what_if::words::{at_most, listed};
use longshore_model::comeback::{Lack, LackKind, Waiver};
use longshore_model::projects::Project;
use longshore_model::sessions::{FAILOVERS_MAX, FAILOVERS_WITHIN_MS, Stays};

use crate::course::Course;
use crate::outcome::{Obstacle, Outcome};

const ANOTHER_HOST: &str = "another host that can run it";

/// What the operator accepts.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub max_down_ms: Option<u64>,
    pub max_loss_ms: Option<u64>,
    pub allowed: BTreeSet<String>,
}

pub(crate) fn finding(
    kind: FindingKind,
    project: Option<&str>,
    what: String,
    lacks: &str,
) -> ForecastFinding {
    let (project, lacks) = (project.map(str::to_owned), Some(lacks.to_owned()).filter(|it| !it.is_empty()));
    ForecastFinding { kind, project, what, now: None, lacks, afterwards: None, allowed: false }
}

/// What the project needs, so that it has this lack no more.
fn remedy(lack: &Lack) -> &'static str {
    match lack.kind {
        LackKind::UnsavedPaths(_) | LackKind::DisposablePaths(_) => {
            "`x-longshore: {backup: true}` at that mount, or `false` if it is disposable"
        }
        LackKind::MissingPath { .. } => {
            "that path on another host, or `x-longshore: {backup: true}` at its mount"
        }
        LackKind::MissingNetwork { .. } => "that network on another host",
        LackKind::LocalData(_) => {
            "one container for that data; or `x-longshore: {scratch: true}`, if it is disposable"
        }
        LackKind::IdleData(_) | LackKind::ReplicatedVolumes => {
            "one container for that data, which may be stopped"
        }
        LackKind::ForeignVolumes(_) | LackKind::UnreadableVolumes(_) => "another backup of those volumes",
        LackKind::TooLarge(_) => "fewer settings or volumes",
        LackKind::UnmetConstraints { .. } | LackKind::Constraints(_) => ANOTHER_HOST,
    }
}

impl Outcome<'_> {
    pub(crate) fn findings(&self, limits: &Limits) -> Vec<ForecastFinding> {
        let (view, mut all) = (&self.view, Vec::new());
        let mut add = |kind, (what, lacks): (String, &str)| {
            all.push(finding(kind, Some(&view.name), format!("{} {what}.", view.name), lacks))
        };
        if !view.loses_all.is_empty() {
            add(
                FindingKind::LosesAll,
                (format!("has no other copy of {}", listed(&view.loses_all)), self.lack_of_a_copy()),
            );
        }
        match view.comeback {
            Comeback::WhenYouAct => add(FindingKind::StaysDown, self.cause()),
            Comeback::Perhaps => {
                let what =
                    "fails over only shortly after a recovery point; later its --max-loss forbids that";
                let lacks = "recovery points that keep their schedule, and clocks that agree";
                add(FindingKind::MayStayDown, (what.to_owned(), lacks));
            }
            _ if self.course.situation.kind == WhatIfEvent::Drain && !self.left_behind().is_empty() => {
                let lacks = self.obstacle_to_a_move().as_ref().map_or(ANOTHER_HOST, remedy);
                add(
                    FindingKind::StaysBehind,
                    (format!("keeps {} on the drained host", listed(&self.left_behind())), lacks),
                );
            }
            Comeback::NeverStops | Comeback::ByItself => {}
        }
        if let Some(limit) = limits
            .max_loss_ms
            .filter(|it| view.loss_ms.is_some() && view.loss_max_ms.is_none_or(|ms| ms > *it))
        {
            add(
                FindingKind::LosesTooMuch,
                (format!("can lose more than {}", in_words(limit)), "a database that replicates itself"),
            );
        }
        if let Some([_, most]) =
            view.down_ms.filter(|[_, most]| limits.max_down_ms.is_some_and(|it| *most > it))
        {
            let what = format!("can be down for {}, longer than --max-down", at_most(most));
            add(
                FindingKind::TooSlow,
                (what, &format!("replicas of {} on other hosts", listed(&view.stopped))),
            );
        }
        all
    }

    /// Why no host that is left can become its home.
    fn obstacle_to_a_move(&self) -> Option<Lack> {
        let Course { situation, application, .. } = self.course;
        let home = application.home().or_else(|| application.copy.project()?.home)?;
        if situation.is_left(home) && !situation.taken.contains(&home) {
            return None;
        }
        self.course.comeback(None).obstacles(Waiver::None).first().copied().cloned()
    }

    /// A lack that loses data in spite of recovery points.
    fn loss_outside_points(&self) -> Option<Lack> {
        let project = self.course.application.copy.project()?;
        let mut lacks = self.course.comeback(None).lacks.into_iter();
        lacks.find(|lack| !self.lost_data(project, lack).is_empty())
    }

    fn lack_of_a_copy(&self) -> &'static str {
        match self.loss_outside_points() {
            _ if self.course.situation.kind == WhatIfEvent::Deploy => "",
            Some(lack) => remedy(&lack),
            None => "recovery points on a host that is left, or outside the fleet (`longshore target add`)",
        }
    }

    /// The rest of a sentence that begins with its name, and what it lacks.
    fn cause(&self) -> (String, &'static str) {
        let Course { situation, application, waits, refusal, .. } = &self.course;
        let plain = |what: &str, lacks| (what.to_owned(), lacks);
        match &self.obstacle {
            Some(Obstacle::NoLease) => plain("is frozen: no majority renews its lease", ""),
            Some(Obstacle::Cache(name)) => (format!("has no cache {name}: its group has no majority"), ""),
            Some(Obstacle::Supply(what)) => {
                (format!("cannot start without {what}"), "a copy on a host that is left")
            }
            None if !situation.has_majority(application.group) => {
                plain("cannot move: its group has no majority", "")
            }
            None if let Some(lack) = self.obstacle_to_a_move() => {
                (format!("waits for its host: {lack}"), remedy(&lack))
            }
            None if let Some(why) = refusal => (format!("stays down: {why}"), ""),
            None if let Some(cause) = self.why_its_volumes_stay() => cause,
            None if application.copy.project().is_some_and(Project::is_exclusive) => {
                if self.course.target.is_some() {
                    let what =
                        "has services without data that wait for its host, so that they never run twice";
                    plain(what, "a file without `failover: {without_data: manual}`")
                } else {
                    plain(
                        "waits for its host, so that it never runs twice",
                        "a file without `failover: manual`",
                    )
                }
            }
            None => {
                let why = self
                    .course
                    .down()
                    .into_iter()
                    .find_map(|name| Some(format!(": {name} {}", waits.get(&name)?)));
                (format!("stays down{}", why.unwrap_or_default()), ANOTHER_HOST)
            }
        }
    }

    fn why_its_volumes_stay(&self) -> Option<(String, &'static str)> {
        let Course { situation, application, target, .. } = self.course;
        let (fleet, copy) = (situation.fleet, &application.copy);
        let home = application.home().filter(|it| target.is_none() && !situation.is_left(*it))?;
        let lacks = match () {
            () if !fleet.can_fail_over => "three hosts, and three replicas of each group",
            () if fleet.silent.contains(&home) => "its host, or your word that it is off",
            () if fleet.unguarded.contains(&home) => "a guard on its host: `systemctl start longshore-guard`",
            () => "another host that holds its recovery points, and can run it",
        };
        let Some((session, auto)) = copy.session().and_then(|it| Some((it, it.failover.as_ref()?))) else {
            return Some(("does not fail over by itself".to_owned(), lacks));
        };
        if auto.allows_no_loss() && self.course.surviving_mirror().is_none() {
            let what = "does not fail over: no host that is left has a mirror in sync";
            return Some((what.to_owned(), "a mirror in sync; see `longshore status`"));
        }
        let why = match session.failover_point_from(&self.course, &copy.stateful(), home, copy.at.time) {
            _ if session.epoch_at(home).is_none() => {
                "automatic failover is suspended; see `longshore status`".to_owned()
            }
            _ if auto.allows_no_loss() => "its mirror's host cannot run it".to_owned(),
            Err(Stays::NoPoint) => "its present data has no recovery point".to_owned(),
            Err(Stays::LosesMoreThan(ms)) => format!("more than {} would be lost", in_words(ms)),
            Err(Stays::TooOften) => {
                format!("it has done so {FAILOVERS_MAX} times within {}", in_words(FAILOVERS_WITHIN_MS))
            }
            Ok(point) if self.surviving_point() != Some(point) => {
                "no holder of its newest recovery point is left".to_owned()
            }
            Ok(_) => "no host that is left can run it".to_owned(),
        };
        Some((format!("does not fail over: {why}"), lacks))
    }
}
