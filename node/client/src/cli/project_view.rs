//! Projects, their changes and their containers as text.

use std::collections::BTreeMap;

use comfy_table::Color;
use longshore_core::Runtime;

use super::images::shortened;
use super::output::{self, NONE, Text, printable};
use longshore_api::types::*;

/// Shortens the digests of local builds. One that the user has written stays as it is.
fn brief(text: &str) -> String {
    let mark = format!(":{LOCAL_BUILD_TAG}@");
    let words =
        text.split(' ').map(|word| if word.contains(&mark) { shortened(word) } else { word.to_owned() });
    Vec::from_iter(words).join(" ")
}

pub(super) fn or_none(text: String) -> Text {
    if text.is_empty() { NONE.into() } else { printable(&text).into() }
}

pub(super) fn changes(view: &DeployView, colour: bool) -> String {
    let row = |it: &ServiceChangeView| {
        let (word, color) = match it.change {
            ServiceChange::Added => ("add", Some(Color::Green)),
            ServiceChange::Updated => ("update", Some(Color::Yellow)),
            ServiceChange::Adjusted => ("adjust", Some(Color::Yellow)),
            ServiceChange::Unchanged => ("none", None),
            ServiceChange::Removed => ("remove", Some(Color::Red)),
            ServiceChange::Kept => ("keep", None),
        };
        vec![
            it.service.as_str().into(),
            Text(word.to_owned(), color),
            Vec::from_iter(it.details.iter().map(|text| brief(text))).join(", ").into(),
        ]
    };
    output::table(&["SERVICE", "CHANGE", ""], view.changes.iter().map(row).collect(), colour)
}

pub(super) fn not_waited(view: &DeployView, is_dry: bool) -> String {
    let DeployView { project, revision, .. } = view;
    match is_dry {
        true => format!("dry run: {project} was not changed\n"),
        false => format!("deploy {revision} of {project} has begun; see `longshore ls {project}`\n"),
    }
}

/// A project is only as well as its containers are now, however its last deploy has ended.
pub(super) fn state(view: &ProjectView) -> Text {
    let is_stopped = view.services.iter().any(|it| it.stopped);
    let some_run = view
        .services
        .iter()
        .filter(|it| !it.stopped)
        .flat_map(|it| &it.containers)
        .any(|it| it.state != "completed");
    let is_whole =
        view.services.iter().all(|it| it.stopped || it.ready >= it.wanted) && view.unserved_ports.is_empty();
    let serves = |service: &ServiceView| {
        service.containers.iter().any(|it| ["running", "healthy", "unhealthy"].contains(&it.state.as_str()))
    };
    let is_down = view.services.iter().any(|it| !it.stopped && it.ready < it.wanted)
        && !view.services.iter().any(serves);
    let (word, color) = match view.state {
        _ if view.stale && view.revision == 0 => ("unknown", Color::Yellow),
        ProjectState::Deploying => ("deploying", Color::Yellow),
        ProjectState::RollingBack => ("rolling back", Color::Yellow),
        _ if is_stopped && is_whole => (if some_run { "partly stopped" } else { "stopped" }, Color::DarkGrey),
        ProjectState::Removed if view.revision == 0 => ("not deployed", Color::Yellow),
        ProjectState::Deployed | ProjectState::Incomplete if is_whole => ("running", Color::Green),
        ProjectState::Deployed if is_down => ("down", Color::Red),
        ProjectState::Deployed => ("degraded", Color::Red),
        ProjectState::RolledBack if is_whole => ("rolled back", Color::Yellow),
        ProjectState::RolledBack if is_down => ("rolled back, down", Color::Red),
        ProjectState::RolledBack => ("rolled back, degraded", Color::Red),
        ProjectState::Incomplete => ("incomplete", Color::Red),
        ProjectState::Removing => ("removing", Color::Yellow),
        ProjectState::Removed => ("removed", Color::DarkGrey),
    };
    Text(word.to_owned(), Some(color))
}

fn data(view: &ProjectView) -> String {
    view.data.iter().map(|(what, node)| format!("{what} on {node}")).collect::<Vec<_>>().join(", ")
}

/// Where the relative paths, the anonymous volumes and the routes of a project are, a line for
/// each.
pub(super) fn whereabouts(view: &ProjectView) -> String {
    let line = |store: &StoreView| {
        let StoreView { mount, node, location, .. } = store;
        let place = if location.is_empty() { node.clone() } else { format!("{node}:{location}") };
        let text = match (store.is_volume, store.is_data, store.in_place) {
            (true, ..) => format!(
                "{mount} of {} has data, in the volume {location} on {node}; if it is disposable, give the service \
                 `x-longshore: {{scratch: [{mount}]}}`",
                store.writers.join(", ")
            ),
            (_, true, true) if mount.starts_with('/') => format!("recovery points have {mount} of {node}"),
            (_, true, true) => {
                format!("{mount} has data, in place at {place}; if only you change it, mount it with :ro")
            }
            (_, true, false) => format!("{mount} has data, at {place}"),
            (_, false, true) => format!("{mount} is used in place, at {place}"),
            (_, false, false) => format!("{mount} is a copy, at {place}"),
        };
        printable(&text) + "\n"
    };
    let urls =
        view.services.iter().flat_map(|it| it.urls.iter().map(|url| format!("{} is at {url}\n", it.name)));
    view.stores.iter().map(line).chain(urls).collect()
}

pub(super) fn warnings(view: &ProjectView) -> String {
    view.problems.iter().map(|problem| format!("warning: {}\n", printable(problem))).collect()
}

pub(super) fn readiness(view: &ProjectView, colour: bool) -> String {
    let row = |it: &ServiceView| {
        let nodes: std::collections::BTreeSet<&str> =
            it.containers.iter().map(|it| it.node.as_str()).collect();
        let hosts =
            if nodes.len() > 5 { format!("{} hosts", nodes.len()) } else { Vec::from_iter(nodes).join(", ") };
        let ready =
            if it.cache.is_some() { "cache".to_owned() } else { format!("{}/{}", it.ready, it.wanted) };
        let ready = Text(ready, (it.ready < it.wanted).then_some(Color::Red));
        vec![
            it.name.as_str().into(),
            if it.stopped { "stopped".into() } else { ready },
            or_none(hosts),
            or_none(it.ports.join(", ")),
            brief(&it.image).into(),
        ]
    };
    output::table(
        &["SERVICE", "READY", "ON", "PORTS", "IMAGE"],
        view.services.iter().map(row).collect(),
        colour,
    )
}

/// The result of a deploy.
pub(super) fn services(view: &ProjectView, colour: bool) -> String {
    let table = readiness(view, colour);
    let end = format!("deploy {} of {} is done\n", view.revision, view.name);
    table
        + &whereabouts(view)
        + &warnings(view)
        + if view.state == ProjectState::Deployed { &end } else { "" }
}

/// What a project waits for, and why its last deploy has failed.
fn remarks(view: &ProjectView) -> String {
    let waits = view
        .services
        .iter()
        .chain(&view.jobs)
        .filter_map(|it| Some(format!("{} {}", it.name, it.waiting.as_ref()?)));
    let verb = if view.state == ProjectState::Deployed { "lacks an optional service" } else { "failed" };
    let failure = view.failure.iter().map(|it| format!("deploy {} {verb}: {}", view.revision, it.why));
    let data = (view.state == ProjectState::Removed && view.revision > 0)
        .then(|| format!("its data stays: {}", data(view)));
    let all = waits.chain(failure).chain(view.problems.iter().cloned()).chain(data);
    all.map(|remark| format!("{}: {}\n", view.name, printable(&remark))).collect()
}

/// Such as `3/4`. Services that have completed do not count.
pub(super) fn ready_containers(view: &ProjectView) -> String {
    let has_work =
        |it: &&ServiceView| it.ready < it.wanted || it.containers.iter().any(|it| it.state != "completed");
    let sum = |of: fn(&ServiceView) -> u32| view.services.iter().filter(has_work).map(of).sum::<u32>();
    format!("{}/{}", sum(|it| it.ready.min(it.wanted)), sum(|it| it.wanted))
}

pub(super) fn published_ports(view: &ProjectView) -> Text {
    let ports = view.services.iter().flat_map(|it| &it.ports).filter_map(|it| it.split("->").next());
    or_none(Vec::from_iter(ports).join(", "))
}

/// `losses`: by project, what the death of its host would do.
pub(super) fn projects(views: &[ProjectView], losses: &BTreeMap<String, String>, colour: bool) -> String {
    let row = |view: &ProjectView| {
        let known = |text: String| or_none(if view.revision == 0 { String::new() } else { text });
        let pinned = if view.data.is_empty() { "" } else { " (pinned)" };
        vec![
            view.name.as_str().into(),
            state(view),
            ready_containers(view).into(),
            or_none(view.host.as_ref().map(|host| format!("{host}{pinned}")).unwrap_or_default()),
            published_ports(view),
            known(view.revision.to_string()),
            known(output::ago(Runtime::unix_time_ms().saturating_sub(view.deployed_at_ms))),
            or_none(losses.get(&view.name).cloned().unwrap_or_default()),
        ]
    };
    let head = ["PROJECT", "STATE", "READY", "HOST", "PORTS", "DEPLOY", "WHEN", "IF HOST DIES"];
    output::table(&head, views.iter().map(row).collect(), colour)
        + &views.iter().map(remarks).collect::<String>()
}

pub(super) fn containers(view: &ProjectView, colour: bool) -> String {
    let fields = [
        ("State", state(view).0),
        (
            "Deploy",
            format!(
                "{}, at {} from {}",
                view.revision,
                output::time(view.deployed_at_ms),
                printable(&view.origin)
            ),
        ),
        ("Host", or_none(view.host.clone().unwrap_or_default()).0),
        ("Standby", or_none(view.standby.clone().unwrap_or_default()).0),
        ("Data", or_none(data(view)).0),
    ];
    let caches = view
        .services
        .iter()
        .filter_map(|it| Some(("Cache", format!("{}, in the namespace {}", it.name, it.cache.as_ref()?))));
    let fields = Vec::from_iter(fields.into_iter().chain(caches));
    format!(
        "{}\n{}{}{}",
        output::fields(&fields),
        container_table(view, colour),
        whereabouts(view),
        remarks(view)
    )
}

pub(super) fn container_table(view: &ProjectView, colour: bool) -> String {
    let rows = view.services.iter().flat_map(|service| {
        service.containers.iter().map(|it| {
            let image = if it.current { &brief(&service.image) } else { "another version" };
            let age = it
                .created_at_ms
                .map(|ms| output::ago(Runtime::unix_time_ms().saturating_sub(ms)))
                .unwrap_or_default();
            let [restarts, exit] = [it.restarts.map(i64::from), it.exit_code]
                .map(|it| it.map(|it| it.to_string()).unwrap_or_default());
            let texts = [
                &service.name,
                &it.name,
                &it.node,
                &it.state,
                &age,
                &restarts,
                &exit,
                image,
                &service.ports.join(", "),
            ];
            texts.map(|text| or_none(text.to_owned())).to_vec()
        })
    });
    output::table(
        &["SERVICE", "CONTAINER", "ON", "STATE", "CREATED", "RESTARTS", "EXIT", "IMAGE", "PORTS"],
        rows.collect(),
        colour,
    )
}
