//! Puts the outcomes of all applications together, and judges them.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use longshore_api::types::*;
use longshore_api::what_if::words::summary;
use longshore_api::what_if::{ProjectFacts, host_loss};
use longshore_core::NodeId;
use longshore_model::container::{Spot, written_path};
use longshore_model::projects::{Neighbour, Project, Service, spot_of};

use crate::findings::{Limits, finding};
use crate::fleet::{Application, Fleet, containers};
use crate::outcome::Outcome;
use crate::room::{Needs, moves_from, rooms};
use crate::situation::{Event, Situation};

/// How much work an answer gets.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Depth {
    Findings,
    Fixes,
    OtherHosts,
}

/// What one event would do.
pub fn answer(fleet: &Fleet, event: &Event, limits: &Limits) -> WhatIfReport {
    report(fleet, vec![forecast(fleet, event, limits, Depth::OtherHosts)])
}

/// What the death of each host, and of each zone, would do.
pub fn answer_for_each(fleet: &Fleet, limits: &Limits, with_fixes: bool) -> WhatIfReport {
    let mut zones: BTreeMap<&String, BTreeSet<NodeId>> = BTreeMap::new();
    for it in &fleet.hosts.candidates {
        it.zone.iter().for_each(|zone| _ = zones.entry(zone).or_default().insert(it.node));
    }
    // That would be the whole fleet, or say what its host says.
    zones.retain(|_, nodes| (2..fleet.hosts.candidates.len()).contains(&nodes.len()));
    let hosts = fleet.hosts.candidates.iter().map(|it| (None, [it.node].into()));
    let all = hosts.chain(zones.into_iter().map(|(zone, nodes)| (Some(zone.clone()), nodes)));
    let depth = if with_fixes { Depth::Fixes } else { Depth::Findings };
    let mut all = Vec::from_iter(all.map(|(zone, nodes)| {
        forecast(fleet, &Event { kind: WhatIfEvent::Dies, nodes, zone }, limits, depth)
    }));
    all.sort_by_key(|it| {
        let stopped = it.projects.iter().filter(|it| !it.stopped.is_empty()).count();
        (Reverse(it.verdict), it.findings.first().map(|it| it.kind), Reverse((it.findings.len(), stopped)))
    });
    report(fleet, all)
}

/// What the death of its host would do to each project, or to `only` one.
pub fn host_losses(fleet: &Fleet, only: Option<&str>) -> Vec<HostLoss> {
    let mut by_host: BTreeMap<NodeId, Vec<(&Application, &Project)>> = BTreeMap::new();
    for application in fleet.applications.iter().filter(|it| only.is_none_or(|name| name == it.name())) {
        let Some(project) = application.copy.project().filter(|it| !it.services.is_empty()) else { continue };
        let host = application.home().or(project.home).or_else(|| application.nodes().next());
        if let Some(host) = host.filter(|host| fleet.hosts.states.contains_key(host)) {
            by_host.entry(host).or_default().push((application, project));
        }
    }

    let depth = if only.is_some() { Depth::Fixes } else { Depth::Findings };
    let mut all = Vec::new();
    for (host, projects) in by_host {
        let event = Event { kind: WhatIfEvent::Dies, nodes: [host].into(), zone: None };
        let mut forecast = forecast(fleet, &event, &Limits::default(), depth);
        // Hosts that are silent already count as dead too, but the sentence is about this one.
        forecast.hosts = fleet.names([host]);
        let silent_hosts = fleet.names(fleet.silent.iter().copied().filter(|node| *node != host));
        for (application, project) in projects {
            let mut facts = facts_of(application, project);
            facts.silent_hosts.clone_from(&silent_hosts);
            all.push(host_loss(&forecast, project.name.as_str(), &facts));
        }
    }
    all
}

fn facts_of(application: &Application, project: &Project) -> ProjectFacts {
    let (copy, running) = (&application.copy, containers(&application.copy));
    let should_run = |service: &&Service| {
        let has_ended = project.is_job(&service.name) || project.has_completed(service, copy.runs());
        service.has_replicas() && service.cache.is_none() && !has_ended
    };
    let mut facts = ProjectFacts::default();
    facts.is_deploying = project.phase.is_rolling();
    facts.lacks_containers =
        project.services.iter().filter(should_run).any(|service| !running.contains_key(&service.name));
    facts.unwritten = unwritten_folders(project);
    facts.max_loss_ms = copy.session().and_then(|session| Some(session.failover.as_ref()?.max_loss_ms));
    let image = copy.session().and_then(|session| session.whole_image(&copy.stateful()));
    facts.is_mirrored = image.is_some_and(|image| image.mirror_in_sync().is_some());
    facts
}

/// The relative paths that its containers can write to, and have not yet.
fn unwritten_folders(project: &Project) -> Vec<String> {
    let mut paths = BTreeSet::new();
    for setup in project.services.iter().map(|service| service.setup()) {
        for source in setup.data.sources.iter().filter(|source| !source.is_file) {
            let spot = Spot::Folder(source.path.clone());
            if setup.writes_to(&spot) && !project.stores.written.contains_key(&spot_of("", &spot)) {
                paths.insert(written_path(&source.path));
            }
        }
    }
    paths.into_iter().collect()
}

pub(crate) fn report(fleet: &Fleet, forecasts: Vec<Forecast>) -> WhatIfReport {
    let mut projects: BTreeMap<NodeId, BTreeSet<String>> = BTreeMap::new();
    for it in &fleet.applications {
        containers(&it.copy)
            .into_values()
            .flatten()
            .for_each(|node| _ = projects.entry(node).or_default().insert(it.name().to_owned()));
    }
    let hosts = fleet.hosts.candidates.iter().map(|it| ForecastHost {
        name: it.name.clone(),
        zone: it.zone.clone(),
        responds: !fleet.silent.contains(&it.node),
        projects: projects.remove(&it.node).into_iter().flatten().collect(),
    });
    let verdict = forecasts.iter().map(|it| it.verdict).max().unwrap_or_default();
    WhatIfReport { verdict, forecasts, unknown: fleet.unknown.clone(), hosts: hosts.collect() }
}

fn forecast(fleet: &Fleet, event: &Event, limits: &Limits, depth: Depth) -> Forecast {
    let (situation, today) = (Situation::after(fleet, event), Situation::of_today(fleet));
    let (title, hosts, zone) = (event.title(fleet), fleet.names(situation.taken.clone()), event.zone.clone());
    let mut draft = Draft::of(Forecast { event: event.kind, title, hosts, zone, ..Forecast::default() });
    let mut moved = BTreeMap::new();
    let mut failovers: BTreeMap<String, (NodeId, [u64; 2])> = BTreeMap::new();
    for application in fleet.applications.iter().filter(|it| situation.may_concern(it)) {
        let mut application = Cow::Borrowed(&**application);
        for at in 0..application.neighbours.len() {
            if let Some(now) = moved.get(&application.neighbours[at].name).cloned() {
                application.to_mut().neighbours[at] = now;
            }
            // The first that arrives on a host brings those without data along.
            if let Some(&(host, down_ms)) = failovers.get(&application.neighbours[at].name) {
                let first = application.to_mut().neighbours_down_ms.entry(host).or_insert(down_ms);
                *first = down_ms.min(*first);
            }
        }
        let mut outcome = Outcome::of(&situation, &application);
        moved.extend(
            outcome.course.copy.project().and_then(Project::neighbour).map(|it| (it.name.clone(), it)),
        );
        if let Some(failover) = outcome.course.target.zip(outcome.view.down_ms) {
            failovers.insert(outcome.view.name.clone(), failover);
        }
        let mut findings = outcome.findings(limits);
        if depth >= Depth::Fixes && !findings.is_empty() {
            outcome.add_fixes(&mut findings, &today, limits);
        }
        if depth >= Depth::OtherHosts {
            outcome.find_other_hosts();
        }
        draft.forecast.notes.extend(outcome.notes());
        if outcome.is_noticed() {
            draft.add(outcome, findings, limits);
        }
    }
    draft.forecast.notes.extend(parted_projects(&situation, moved));
    situation.describe_majorities(&mut draft.forecast);
    situation.describe_front(&mut draft.forecast);
    if event.is_one_link() {
        draft.forecast.notes.push(match draft.forecast.hosts.first() {
            Some(name) => {
                format!("No third host can pass messages on. This is the view of the side without {name}.")
            }
            None => {
                "Nodes and proxies go through a third host within a second. Recovery points go on.".to_owned()
            }
        });
    }
    let makes_room = |after: &Fleet| {
        forecast(after, event, limits, Depth::Findings)
            .findings
            .iter()
            .all(|it| it.kind != FindingKind::NoRoom)
    };
    let free_memory = |host: &str| {
        (depth >= Depth::Fixes)
            .then(|| moves_from(&situation, host))?
            .find(|(_, after)| makes_room(after))
            .map(|it| it.0)
    };
    draft.finish(fleet, limits, &free_memory)
}

/// Names the projects on one network that end on different hosts, as when their mirrors differ.
fn parted_projects(situation: &Situation<'_>, moved: BTreeMap<String, Neighbour>) -> Vec<String> {
    let mut all = Vec::from_iter(moved.into_values());
    all.retain(|it| it.home.is_some_and(|home| situation.is_left(home) && !situation.taken.contains(&home)));
    let with_host = |it: &Neighbour| format!("{} on {}", it.name, situation.fleet.names(it.home).concat());

    let mut notes = Vec::new();
    for (at, own) in all.iter().enumerate() {
        for (other, network) in own.apart(&all[at + 1..]) {
            notes.push(format!(
                "{} and {} are then apart, although they share the network {network}.",
                with_host(own),
                with_host(other)
            ));
        }
    }
    notes
}

/// A forecast that lacks what only all applications together decide.
pub(crate) struct Draft {
    pub(crate) forecast: Forecast,
    needs: Vec<Needs>,
    is_unsure: bool,
}

impl Draft {
    pub(crate) fn of(forecast: Forecast) -> Self {
        Self { forecast, needs: Vec::new(), is_unsure: false }
    }

    pub(crate) fn add(&mut self, outcome: Outcome<'_>, findings: Vec<ForecastFinding>, limits: &Limits) {
        self.is_unsure |= limits.max_down_ms.is_some() && !outcome.untimed.is_empty();
        self.needs.push(outcome.course.needs());
        self.forecast.projects.push(outcome.view);
        self.forecast.findings.extend(findings);
    }

    /// `free_memory`: the command that makes room on a host.
    pub(crate) fn finish(
        self,
        fleet: &Fleet,
        limits: &Limits,
        free_memory: &dyn Fn(&str) -> Option<String>,
    ) -> Forecast {
        let (Self { mut forecast, needs, mut is_unsure }, mut commands) = (self, BTreeMap::new());
        for (it, room) in forecast.projects.iter_mut().zip(rooms(fleet, &needs)) {
            is_unsure |= room == Some(ForecastRoom::Unknown);
            if let Some(ForecastRoom::Lacking { host, is_disk, .. }) = &room {
                let what = format!(
                    "{host} has too little {} for {}.",
                    if *is_disk { "disk space" } else { "memory" },
                    it.name
                );
                let now = commands.entry(host.clone()).or_insert_with(|| free_memory(host)).clone();
                let lacks = if now.is_some() { "" } else { "a larger host, or a further one" };
                forecast.findings.push(ForecastFinding {
                    now,
                    ..finding(FindingKind::NoRoom, Some(&it.name), what, lacks)
                });
            }
            it.room = room;
        }
        forecast.projects.sort_by_key(|it| {
            Reverse((!it.loses_all.is_empty(), it.comeback, it.loss_ms.is_some(), it.down_ms))
        });
        forecast.findings.iter_mut().for_each(|it| {
            it.allowed = it.project.as_ref().is_some_and(|name| limits.allowed.contains(name))
        });
        let place = |name: &String| forecast.projects.iter().position(|it| it.name == *name);
        forecast.findings.sort_by_cached_key(|it| (it.allowed, it.project.as_ref().map(place), it.kind));
        forecast.verdict = match () {
            () if forecast.findings.iter().any(|it| !it.allowed) => WhatIfVerdict::Findings,
            () if is_unsure || !fleet.unknown.is_empty() => WhatIfVerdict::Unknown,
            () => WhatIfVerdict::Safe,
        };
        forecast.summary = summary(&forecast, fleet.applications.len(), !fleet.unknown.is_empty());
        forecast
    }
}
