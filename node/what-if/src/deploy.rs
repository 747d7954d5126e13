//! What a deploy would do, if its containers start and are healthy.

use std::collections::BTreeSet;

use longshore_api::types::*;
use longshore_api::what_if::words::listed;
use longshore_model::projects::{Deployment, Phase, Project, ProjectChange, ProjectError};

use crate::answer::{Draft, answer_for_each, report};
use crate::course::Course;
use crate::findings::{Limits, finding};
use crate::fleet::{Application, Fleet, containers, service_of};
use crate::outcome::Outcome;
use crate::situation::Situation;

/// `blank`: the project, in case the fleet does not have it.
///
/// # Errors
/// If the log would refuse the deploy.
pub fn answer_for_deploy(
    fleet: &Fleet,
    blank: &Application,
    deployment: Deployment,
    limits: &Limits,
) -> Result<WhatIfReport, ProjectError> {
    let (name, today, abandons_data) = (blank.name(), Situation::of_today(fleet), deployment.abandons_data);
    let application =
        fleet.applications.iter().find(|it| it.copy.name == blank.copy.name).map_or(blank, |it| it);
    let mut course = Course::new(&today, application);
    course.copy.change(ProjectChange::Deploy(Box::new(deployment)))?;
    course.run();
    let (mut outcome, after) = (Outcome::after(course.clone()), deployed(fleet, course));
    let pins = |project: Option<&Project>| {
        BTreeSet::from_iter(project.iter().flat_map(|it| it.pins()).map(|(pin, _)| pin.to_string()))
    };
    let (old, new) = (pins(application.copy.project()), pins(outcome.course.copy.project()));
    let running = containers(&outcome.course.copy);
    outcome.view.hosts = fleet.names(running.values().flatten().copied());
    outcome.view.loses_all = old.iter().filter(|_| abandons_data).cloned().collect();
    let removed = outcome
        .course
        .before
        .keys()
        .filter(|it| !running.contains_key(*it) && !outcome.view.stopped.contains(it));
    let lists = [
        ("Stopped before the new version starts", Vec::from_iter(&outcome.view.stopped)),
        ("Removed", removed.collect()),
        ("No longer used, and left on its host", old.difference(&new).collect()),
    ];
    let notes = lists
        .iter()
        .filter(|(_, all)| !all.is_empty())
        .map(|(what, all)| format!("{what}: {}.", listed(all)))
        .collect();
    let mut findings = outcome.findings(limits);
    if outcome.view.comeback != Comeback::WhenYouAct
        && outcome.course.copy.project().is_some_and(|it| it.phase != Phase::Deployed)
    {
        let waits = outcome.course.waits.iter().map(|(service, why)| format!("{service} {why}"));
        let why = outcome.course.refusal.clone().unwrap_or_else(|| Vec::from_iter(waits).join("; "));
        findings.push(finding(
            FindingKind::StaysDown,
            Some(name),
            format!("The deploy of {name} does not end: {why}."),
            "",
        ));
    }
    let mut draft = Draft::of(Forecast {
        event: WhatIfEvent::Deploy,
        title: format!("you deploy {name}"),
        notes,
        ..Forecast::default()
    });
    draft.add(outcome, findings, limits);
    Ok(report(
        fleet,
        [draft.finish(&after, limits, &|_| None)].into_iter().chain(worse(fleet, &after, limits)).collect(),
    ))
}

/// The fleet after the deploy has spread its images, and has ended with a point.
fn deployed(fleet: &Fleet, mut course: Course<'_>) -> Fleet {
    if course.copy.session().is_some_and(|it| it.policy.is_some()) {
        // It is refused if the project has no data.
        let _ = course.take_point();
    }
    let (mut after, mut new) = (
        fleet.clone(),
        Application { copy: course.copy, supplies: Vec::new(), ..course.application.clone() },
    );
    new.copy.runs().for_each(|run| {
        _ = new.memory_bytes.entry(service_of(run)).or_insert(run.spec.container.needed_memory_bytes())
    });
    let others = fleet.applications.iter().filter(|it| it.copy.name != course.application.copy.name);
    after.set_applications(others.map(|it| Application::clone(it)).chain([new]).collect());
    after
}

/// The failures with new findings, and only those findings.
fn worse(before: &Fleet, after: &Fleet, limits: &Limits) -> Vec<Forecast> {
    let known = answer_for_each(before, limits, false).forecasts;
    let mut all = answer_for_each(after, limits, true).forecasts;
    for (new, old) in
        all.iter_mut().filter_map(|new| known.iter().find(|old| old.title == new.title).map(|old| (new, old)))
    {
        let is_same = |a: &ForecastFinding, b: &ForecastFinding| {
            (a.kind, &a.project) == (b.kind, &b.project)
                && (a.kind != FindingKind::LosesAll || a.what == b.what)
        };
        new.findings.retain(|it| !it.allowed && !old.findings.iter().any(|other| is_same(it, other)));
        new.projects
            .retain(|project| new.findings.iter().any(|it| it.project.as_ref() == Some(&project.name)));
        new.notes.clear();
    }
    all.retain(|it| !it.findings.is_empty());
    all
}
