//! Reads the course of an application: what stops, what is lost, and what holds it up.

use std::collections::BTreeSet;

use longshore_api::types::{Comeback, ProjectForecast, WhatIfEvent};
use longshore_api::what_if::words::listed;
use longshore_core::{GroupId, NodeId};
use longshore_model::comeback::{Lack, LackKind};
use longshore_model::container::Protocol;
use longshore_model::operations::Kept;
use longshore_model::projects::{Pin, Project};
use longshore_model::sessions::{Point, WAIT_MS, WAIT_USUAL_MS};

use crate::course::Course;
use crate::fleet::{Application, Source, containers, ends_by_itself, service_of};
use crate::situation::Situation;
use crate::timing::NOTICE_MS;

const OTHER_HOSTS_MAX: usize = 8;

/// Why an application stays down although its plan would not say so.
pub(crate) enum Obstacle {
    /// The guard freezes its containers.
    NoLease,
    Cache(String),
    /// No host that is left has this.
    Supply(String),
}

pub(crate) struct Outcome<'a> {
    pub(crate) course: Course<'a>,
    pub(crate) view: ProjectForecast,
    pub(crate) obstacle: Option<Obstacle>,
    /// The pulls and builds that its return waits for.
    pub(crate) untimed: BTreeSet<String>,
}

impl<'a> Outcome<'a> {
    pub(crate) fn of(situation: &'a Situation<'a>, application: &'a Application) -> Self {
        let mut course = Course::new(situation, application);
        // With a schedule, the event may come right after a point. `may_be_too_old` has the other
        // end.
        let newest = application
            .copy
            .session()
            .and_then(|it| it.newest())
            .filter(|_| application.point_age_max_ms().is_none());
        course.point_age_ms = newest.map_or(0, |it| application.age_ms(it.taken, it.unix_ms));
        course.run();
        Self::after(course)
    }

    pub(crate) fn after(course: Course<'a>) -> Self {
        let view =
            ProjectForecast { name: course.application.name().to_owned(), ..ProjectForecast::default() };
        let mut it = Self { course, view, obstacle: None, untimed: BTreeSet::new() };
        it.check_supplies();
        it.check_majorities();
        it.view.stopped = it.course.stopped.iter().cloned().collect();
        it.view.comeback = match () {
            () if it.course.stopped.is_empty() => Comeback::NeverStops,
            () if it.obstacle.is_some() || !it.course.down().is_empty() => Comeback::WhenYouAct,
            () if it.may_be_too_old() => Comeback::Perhaps,
            () => Comeback::ByItself,
        };
        it.view.down_ms =
            matches!(it.view.comeback, Comeback::ByItself | Comeback::Perhaps).then(|| it.course.down_ms());
        it.view.hosts = it.course.situation.fleet.names(it.hosts());
        it.find_losses();
        it
    }

    fn check_supplies(&mut self) {
        let Course { situation, application, stopped, .. } = &self.course;
        let is_held = |holders: &BTreeSet<NodeId>| holders.iter().any(|node| situation.can_serve(*node));
        let moved = BTreeSet::from_iter(self.course.arrivals().into_iter().map(|(name, _)| name));
        let needed = application
            .supplies
            .iter()
            .filter(|it| stopped.contains(&it.service) && moved.contains(&it.service));
        for it in needed.filter(|it| !is_held(&it.holders)) {
            match &it.source {
                Source::Registry => _ = self.untimed.insert(format!("pull {}", it.what)),
                Source::Build(context) if is_held(context) => {
                    _ = self.untimed.insert(format!("build {}", it.what))
                }
                Source::Build(_) | Source::User => self.obstacle = Some(Obstacle::Supply(it.what.clone())),
            }
        }
    }

    fn check_majorities(&mut self) {
        let Course { situation, application, stopped, before, .. } = &mut self.course;
        for (name, _) in application.caches.iter().filter(|(_, group)| !situation.has_majority(**group)) {
            stopped.insert(name.clone());
            self.obstacle = Some(Obstacle::Cache(name.clone()));
        }
        // With a majority in the application's own group, its host gives the lease up in time.
        let groups = [GroupId::CONTROL, application.group];
        if has_lease(application) && !groups.into_iter().any(|group| situation.has_majority(group)) {
            stopped.extend(
                application.copy.stateful().into_iter().map(service_of).filter(|it| before.contains_key(it)),
            );
            self.obstacle = Some(Obstacle::NoLease);
        }
    }

    /// Whether the fleet has failed over to a mirror that has every synced write.
    fn is_lossless(&self) -> bool {
        let copy = &self.course.application.copy;
        let mirror = copy.session().and_then(|session| session.lossless_mirror(&copy.stateful()));
        mirror.is_some() && self.course.has_promoted()
    }

    /// Whether the event can come so late after a point that `--max-loss` forbids the failover.
    fn may_be_too_old(&self) -> bool {
        if self.is_lossless() {
            return false;
        }
        let Course { situation, application, target, .. } = self.course;
        let home = application.home().filter(|it| target.is_some() && !situation.is_left(*it));
        let home = home.filter(|it| !situation.fleet.silent.contains(it));
        let Some((session, home)) = application.copy.session().zip(home) else { return false };
        application.point_age_max_ms().is_none_or(|ms| {
            let late = Course { point_age_ms: ms + NOTICE_MS, ..self.course.clone() };
            session
                .failover_point_from(&late, &application.copy.stateful(), home, application.copy.at.time)
                .is_err()
        })
    }

    /// Where the stopped services return; or if none stops, where containers are added.
    fn hosts(&self) -> BTreeSet<NodeId> {
        let (course, stopped) = (&self.course, &self.course.stopped);
        match self.view.comeback {
            Comeback::WhenYouAct => BTreeSet::new(),
            Comeback::NeverStops => course.arrivals().into_iter().map(|(_, node)| node).collect(),
            Comeback::ByItself | Comeback::Perhaps => {
                let returned =
                    containers(&course.copy).into_iter().filter(|(name, _)| stopped.contains(name));
                returned.flat_map(|(_, nodes)| nodes).filter(|it| course.situation.is_left(*it)).collect()
            }
        }
    }

    /// Asks the rules again while the hosts that they have chosen so far are the busiest.
    pub(crate) fn find_other_hosts(&mut self) {
        let (likely, mut situation) = (self.hosts(), self.course.situation.clone());
        let mut all = likely.clone();
        while !all.is_empty() && all.len() < likely.len() + OTHER_HOSTS_MAX {
            situation.burden(&all);
            let next = Outcome::of(&situation, self.course.application).hosts();
            if next.is_subset(&all) {
                break;
            }
            all.extend(next);
        }
        self.view.other_hosts = situation.fleet.names(all.difference(&likely).copied().take(OTHER_HOSTS_MAX));
    }

    pub(crate) fn surviving_point(&self) -> Option<&'a Point> {
        self.course.application.copy.session()?.point_on(|node| self.course.situation.can_serve(node))
    }

    fn find_losses(&mut self) {
        let Course { situation, application, target, .. } = self.course;
        let later_ms = match (situation.kind, application.copy.session().zip(application.home())) {
            (WhatIfEvent::Dies, _) => 0,
            // The old containers write until their lease ends.
            (WhatIfEvent::Cut, Some((session, home))) if target.is_some() && !self.is_lossless() => {
                situation.fleet.term(session, home).stop_ms()
            }
            _ => return,
        };
        let (copy, point, is_lost) =
            (&application.copy, self.surviving_point(), |node: &NodeId| !situation.is_left(*node));
        let offsite = copy.session().and_then(|it| it.backup.copy.as_ref()).filter(|it| it.has_data);
        let saved = point.map(|it| (it.taken, it.unix_ms)).or(offsite.map(|it| (it.taken, it.unix_ms)));
        let (mut all, mut in_points) = (BTreeSet::new(), BTreeSet::new());
        // A failover that passes the mirror over loses what the point lacks.
        let is_mirrored = situation.kind == WhatIfEvent::Dies
            && self.course.surviving_mirror().is_some()
            && (target.is_none() || self.course.has_promoted());
        let is_lost_run = |run: &&Kept| !is_mirrored && run.wanted().any(|(_, it)| is_lost(&it.node));
        for run in copy.stateful().into_iter().filter(is_lost_run) {
            for name in
                run.volumes().into_iter().map(|name| copy.session().map_or(name, |it| it.given_name(name)))
            {
                let is_saved = copy
                    .session()
                    .zip(saved)
                    .is_some_and(|(session, (taken, _))| session.covers(taken, name));
                if is_saved { &mut in_points } else { &mut all }.insert(Pin::of_volume(name).to_string());
            }
        }
        if let Some(project) = copy.project().filter(|_| situation.kind == WhatIfEvent::Dies) {
            let lacks = self.course.comeback(None).lacks;
            all.extend(lacks.iter().flat_map(|lack| self.lost_data(project, lack)));
            let caches = application
                .caches
                .iter()
                .filter(|(_, group)| situation.fleet.groups[group].voters.iter().all(is_lost));
            if saved.is_some() { &mut in_points } else { &mut all }
                .extend(caches.map(|(name, _)| format!("cache {name}")));
        }
        self.view.loses_all = all.into_iter().collect();
        if let Some((taken, unix_ms)) = saved.filter(|_| !in_points.is_empty()) {
            let is_newest = point.is_some() && point == copy.session().and_then(|it| it.newest());
            self.view.loss_ms = Some(application.age_ms(taken, unix_ms) + later_ms);
            self.view.loss_max_ms =
                application.point_age_max_ms().filter(|_| is_newest).map(|ms| ms + later_ms);
        }
    }

    /// What of the data outside recovery points is only on hosts that die.
    pub(crate) fn lost_data(&self, project: &Project, lack: &Lack) -> Vec<String> {
        let is_lost = |node: &NodeId| !self.course.situation.is_left(*node);
        let loses_home = project.intended_home().iter().any(is_lost);
        let loses_a_container = self.course.before.get(&lack.owner).into_iter().flatten().any(is_lost);
        let is_pinned = project.service(&lack.owner).is_some_and(|it| !project.data_of(it).is_empty());
        let was_only_there = |path: &String| {
            project
                .survey
                .paths
                .get(path)
                .is_some_and(|it| !it.hosts.is_empty() && it.hosts.iter().all(is_lost))
        };
        match &lack.kind {
            LackKind::UnsavedPaths(paths) if loses_home && is_pinned => {
                paths.iter().map(|path| format!("folder {path}")).collect()
            }
            LackKind::IdleData(pins) => pins
                .iter()
                .filter(|pin| project.data.get(pin).is_some_and(is_lost))
                .map(Pin::to_string)
                .collect(),
            LackKind::ForeignVolumes(names) if loses_home => {
                names.iter().map(|name| format!("volume {name}")).collect()
            }
            LackKind::LocalData(data) if loses_a_container => data.clone(),
            LackKind::MissingPath { path, .. } if was_only_there(path) => vec![format!("folder {path}")],
            _ => Vec::new(),
        }
    }

    /// The services that have a container on the hosts of the event in the end.
    pub(crate) fn left_behind(&self) -> Vec<String> {
        let (taken, all) = (&self.course.situation.taken, containers(&self.course.copy));
        all.into_iter()
            .filter(|(_, nodes)| nodes.iter().any(|it| taken.contains(it)))
            .map(|(name, _)| name)
            .collect()
    }

    pub(crate) fn is_noticed(&self) -> bool {
        let (view, taken) = (&self.view, &self.course.situation.taken);
        let loses = view.loss_ms.is_some() || !view.loses_all.is_empty();
        loses
            || !view.stopped.is_empty()
            || self.course.before.values().flatten().any(|it| taken.contains(it))
    }

    /// What else its users would notice.
    pub(crate) fn notes(&self) -> Vec<String> {
        let (Course { situation, application, stopped, .. }, name) = (&self.course, &self.view.name);
        let (mut notes, copy) = (Vec::new(), &application.copy);
        let mut note = |all: Vec<String>, text: &str| {
            notes.extend((!all.is_empty()).then(|| format!("{name}{}.", text.replace("{}", &listed(&all)))))
        };
        note(self.untimed.iter().cloned().collect(), " must {} first, which is not timed");
        let restored = self.surviving_point().filter(|_| self.view.loss_ms.is_some());
        let later = copy.project().filter(|it| restored.is_some_and(|point| point.taken < it.began));
        note(
            Vec::from_iter(later.map(|it| it.revision.to_string())),
            " may stop once more after its failover, to repeat deploy {}, which is newer than its recovery point",
        );
        let is_only_offsite = self.view.loss_ms.is_some() && self.surviving_point().is_none();
        let target = copy
            .session()
            .and_then(|it| Some(it.backup.copy.as_ref()?.target.clone()))
            .filter(|_| is_only_offsite);
        note(Vec::from_iter(target), " has no recovery point left but those in the target {}");
        let services = || copy.project().into_iter().flat_map(|it| &it.services);
        let names = services().filter(|it| stopped.contains(&it.name)).flat_map(|it| &it.web.routes);
        note(
            BTreeSet::from_iter(names.map(|it| it.domain.clone())).into_iter().collect(),
            " does not answer for {} meanwhile",
        );
        let arrivals = self.course.arrivals();
        let moved = services().filter(|service| arrivals.iter().any(|(name, _)| *name == service.name));
        let with_udp =
            moved.filter(|service| service.container.ports.iter().any(|port| port.protocol == Protocol::Udp));
        note(
            with_udp.map(|service| service.name.clone()).collect(),
            " gets another address for the UDP ports of {}, which are only open on the container's host",
        );
        let is_stuck =
            self.view.comeback == Comeback::WhenYouAct || !situation.has_majority(application.group);
        let jobs = services()
            .filter(|it| is_stuck && it.routine.job.as_ref().is_some_and(|job| !job.schedules.is_empty()));
        note(jobs.map(|it| it.name.clone()).collect(), " misses the scheduled runs of {}");
        let at_work = copy
            .runs()
            .filter(|run| run.wanted().any(|(at, it)| run.is_up(at) && !situation.is_left(it.node)));
        note(
            at_work.filter(|run| ends_by_itself(copy, run)).map(|run| run.name()).collect(),
            " never learns the result of {}, which is at work there",
        );
        let is_short = self.view.comeback == Comeback::NeverStops && situation.kind != WhatIfEvent::Drain;
        note(if is_short { self.left_behind() } else { Vec::new() }, " goes on with fewer containers of {}");
        if situation.kind == WhatIfEvent::Cut {
            let leased = Vec::from_iter(
                copy.stateful().into_iter().filter(|_| has_lease(application)).map(service_of),
            );
            let apart = self.course.before.iter().filter(|(it, nodes)| {
                !leased.contains(it) && nodes.iter().any(|node| situation.taken.contains(node))
            });
            let behind = self.left_behind();
            let (only, twice) = apart.map(|(it, _)| it.clone()).partition(|it| behind.contains(it));
            note(twice, " runs {} on both sides until the link is back");
            note(only, " keeps running {} behind the cut, without new recovery points");
        }
        notes.extend(self.prices_of_the_wait());
        notes
    }

    /// What its wait costs in this event, and what the other end of the range would.
    fn prices_of_the_wait(&self) -> Option<String> {
        let Course { situation, application, target, .. } = self.course;
        let home = application.home().filter(|it| target.is_some() && !situation.is_left(*it))?;
        let term = situation.fleet.term(application.copy.session()?, home);
        let wait_ms = term.wait_ms;
        let name = &self.view.name;
        if self.is_lossless() {
            return Some(format!(
                "{name} waits {} s for its host, and then starts on its mirror with every synced write.",
                wait_ms / 1_000
            ));
        }
        let mut waits = format!(
            "{name} waits {} s for its host, so only a longer trouble loses writes.",
            wait_ms / 1_000
        );
        if term.is_cut_short() {
            waits +=
                &format!(" Its --max-loss freezes it after {} s without a majority.", term.lease_ms / 1_000);
        }
        let (other_ms, price) = if wait_ms < WAIT_USUAL_MS {
            (WAIT_USUAL_MS, "longer, and a reboot or a minute without a network would lose none")
        } else {
            (*WAIT_MS.start(), "less, and a pause or a cut of 10 s would lose writes")
        };
        Some(format!(
            "{waits} With `longshore project set {name} --wait {}s` it would be down for {} s {price}.",
            other_ms / 1_000,
            other_ms.abs_diff(wait_ms) / 1_000
        ))
    }
}

fn has_lease(application: &Application) -> bool {
    application
        .copy
        .session()
        .zip(application.home())
        .is_some_and(|(session, home)| session.epoch_at(home).is_some())
}
