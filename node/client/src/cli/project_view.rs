//! Projects, their changes and their containers as text.

use std::collections::{BTreeMap, BTreeSet};

use comfy_table::Color;
use longshore_core::Runtime;

use super::images::shortened;
use super::output::{self, NONE, Text, printable};
use longshore_api::types::*;

/// Most hosts that the row of a service names. More are only counted.
const HOSTS_NAMED_MAX: usize = 5;

/// Shortens the digests of local builds. A digest that the user has written stays as it is.
fn brief(text: &str) -> String {
    let mark = format!(":{LOCAL_BUILD_TAG}@");
    let words =
        text.split(' ').map(|word| if word.contains(&mark) { shortened(word) } else { word.to_owned() });
    Vec::from_iter(words).join(" ")
}

/// Such as `5m ago`.
fn age(unix_ms: u64) -> String {
    output::ago(Runtime::unix_time_ms().saturating_sub(unix_ms))
}

/// A cell of a table, with a placeholder for an empty text.
pub(super) fn or_none(text: String) -> Text {
    if text.is_empty() { NONE.into() } else { printable(&text).into() }
}

/// The table of what a deploy does to each service.
pub(super) fn changes(view: &DeployView, colour: bool) -> String {
    let row = |change: &ServiceChangeView| {
        let (word, color) = match change.change {
            ServiceChange::Added => ("add", Some(Color::Green)),
            ServiceChange::Updated => ("update", Some(Color::Yellow)),
            ServiceChange::Adjusted => ("adjust", Some(Color::Yellow)),
            ServiceChange::Unchanged => ("none", None),
            ServiceChange::Removed => ("remove", Some(Color::Red)),
            ServiceChange::Kept => ("keep", None),
        };
        vec![
            change.service.as_str().into(),
            Text(word.to_owned(), color),
            Vec::from_iter(change.details.iter().map(|text| brief(text))).join(", ").into(),
        ]
    };
    output::table(&["SERVICE", "CHANGE", ""], view.changes.iter().map(row).collect(), colour)
}

/// Whether all services that the user has not stopped are ready, and all ports are served.
fn is_whole(view: &ProjectView) -> bool {
    let are_ready = view.services.iter().all(|service| service.stopped || service.ready >= service.wanted);
    are_ready && view.unserved_ports.is_empty()
}

/// Whether containers are missing, and no other container runs.
fn is_down(view: &ProjectView) -> bool {
    let lacks_containers =
        view.services.iter().any(|service| !service.stopped && service.ready < service.wanted);
    let mut containers = view.services.iter().flat_map(|service| &service.containers);
    let runs = |container: &ServiceContainerView| {
        ["running", "healthy", "unhealthy"].contains(&container.state.as_str())
    };
    lacks_containers && !containers.any(runs)
}

fn has_unfinished_containers(service: &ServiceView) -> bool {
    service.containers.iter().any(|container| container.state != "completed")
}

/// The state of a project in a word or two. A project is only as well as its containers are now,
/// however its last deploy has ended.
pub(super) fn state(view: &ProjectView) -> Text {
    let some_are_stopped = view.services.iter().any(|service| service.stopped);
    let some_run = view.services.iter().any(|service| !service.stopped && has_unfinished_containers(service));
    let is_whole = is_whole(view);
    let is_down = is_down(view);

    let (word, color) = match view.state {
        _ if view.stale && view.revision == 0 => ("unknown", Color::Yellow),
        ProjectState::Deploying => ("deploying", Color::Yellow),
        ProjectState::RollingBack => ("rolling back", Color::Yellow),
        _ if some_are_stopped && is_whole && some_run => ("partly stopped", Color::DarkGrey),
        _ if some_are_stopped && is_whole => ("stopped", Color::DarkGrey),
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

fn data_places(view: &ProjectView) -> String {
    view.data.iter().map(|(what, node)| format!("{what} on {node}")).collect::<Vec<_>>().join(", ")
}

/// Where the relative paths, the anonymous volumes and the routes of a project are, a line for
/// each.
pub(super) fn whereabouts(view: &ProjectView) -> String {
    let mut text = String::new();
    for store in &view.stores {
        text += &format!("{}\n", printable(&describe_store(store)));
    }
    for service in &view.services {
        for url in &service.urls {
            text += &format!("{} is at {url}\n", service.name);
        }
    }
    text
}

/// Says where a relative path or an anonymous volume is, and whether it counts as data.
fn describe_store(store: &StoreView) -> String {
    let StoreView { mount, node, location, .. } = store;
    let place = if location.is_empty() { node.clone() } else { format!("{node}:{location}") };

    if store.is_volume {
        format!(
            "{mount} of {} has data, in the volume {location} on {node}; if it is disposable, give the service \
             `x-longshore: {{scratch: [{mount}]}}`",
            store.writers.join(", ")
        )
    } else if store.is_data && store.in_place && mount.starts_with('/') {
        format!("recovery points have {mount} of {node}")
    } else if store.is_data && store.in_place {
        format!("{mount} has data, in place at {place}; if only you change it, mount it with :ro")
    } else if store.is_data {
        format!("{mount} has data, at {place}")
    } else if store.in_place {
        format!("{mount} is used in place, at {place}")
    } else {
        format!("{mount} is a copy, at {place}")
    }
}

pub(super) fn warnings(view: &ProjectView) -> String {
    view.problems.iter().map(|problem| format!("warning: {}\n", printable(problem))).collect()
}

/// The table of services, with the number of their ready containers.
pub(super) fn readiness(view: &ProjectView, colour: bool) -> String {
    let rows = view.services.iter().map(readiness_row).collect();
    output::table(&["SERVICE", "READY", "ON", "PORTS", "IMAGE"], rows, colour)
}

fn readiness_row(service: &ServiceView) -> Vec<Text> {
    let nodes = BTreeSet::from_iter(service.containers.iter().map(|container| container.node.as_str()));
    let hosts = if nodes.len() > HOSTS_NAMED_MAX {
        format!("{} hosts", nodes.len())
    } else {
        Vec::from_iter(nodes).join(", ")
    };

    let color = (service.ready < service.wanted).then_some(Color::Red);
    let ready = if service.stopped {
        "stopped".into()
    } else if service.cache.is_some() {
        Text("cache".to_owned(), color)
    } else {
        Text(format!("{}/{}", service.ready, service.wanted), color)
    };

    vec![
        service.name.as_str().into(),
        ready,
        or_none(hosts),
        or_none(service.ports.join(", ")),
        brief(&service.image).into(),
    ]
}

/// The result of a deploy.
pub(super) fn services(view: &ProjectView, colour: bool) -> String {
    let mut text = readiness(view, colour) + &whereabouts(view) + &warnings(view);
    if view.state == ProjectState::Deployed {
        text += &format!("deploy {} of {} is done\n", view.revision, view.name);
    }
    text
}

/// What a project waits for, and why its last deploy has failed.
fn remarks(view: &ProjectView) -> String {
    let mut remarks = Vec::new();
    for service in view.services.iter().chain(&view.jobs) {
        if let Some(waiting) = &service.waiting {
            remarks.push(format!("{} {waiting}", service.name));
        }
    }
    if let Some(failure) = &view.failure {
        let verb = if view.state == ProjectState::Deployed { "lacks an optional service" } else { "failed" };
        remarks.push(format!("deploy {} {verb}: {}", view.revision, failure.why));
    }
    remarks.extend_from_slice(&view.problems);
    if view.state == ProjectState::Removed && view.revision > 0 {
        remarks.push(format!("its data stays: {}", data_places(view)));
    }

    remarks.iter().map(|remark| format!("{}: {}\n", view.name, printable(remark))).collect()
}

/// Such as `3/4`. Services that have completed do not count.
pub(super) fn ready_containers(view: &ProjectView) -> String {
    let mut ready = 0;
    let mut wanted = 0;
    for service in &view.services {
        if service.ready < service.wanted || has_unfinished_containers(service) {
            ready += service.ready.min(service.wanted);
            wanted += service.wanted;
        }
    }
    format!("{ready}/{wanted}")
}

pub(super) fn published_ports(view: &ProjectView) -> Text {
    let ports =
        view.services.iter().flat_map(|service| &service.ports).filter_map(|port| port.split("->").next());
    or_none(Vec::from_iter(ports).join(", "))
}

/// The table of `longshore ls`. `losses`: by project, what the death of its host would do.
pub(super) fn projects(views: &[ProjectView], losses: &BTreeMap<String, String>, colour: bool) -> String {
    let row = |view: &ProjectView| {
        let if_deployed = |text: String| or_none(if view.revision == 0 { String::new() } else { text });
        let pinned = if view.data.is_empty() { "" } else { " (pinned)" };
        vec![
            view.name.as_str().into(),
            state(view),
            ready_containers(view).into(),
            or_none(view.host.as_ref().map(|host| format!("{host}{pinned}")).unwrap_or_default()),
            published_ports(view),
            if_deployed(view.revision.to_string()),
            if_deployed(age(view.deployed_at_ms)),
            or_none(losses.get(&view.name).cloned().unwrap_or_default()),
        ]
    };
    let head = ["PROJECT", "STATE", "READY", "HOST", "PORTS", "DEPLOY", "WHEN", "IF HOST DIES"];
    output::table(&head, views.iter().map(row).collect(), colour)
        + &views.iter().map(remarks).collect::<String>()
}

/// The page of `longshore ls PROJECT`: facts about the project, and then its containers.
pub(super) fn containers(view: &ProjectView, colour: bool) -> String {
    let plain = |Text(text, _color): Text| text;
    let deployed_at = output::time(view.deployed_at_ms);
    let mut fields = vec![
        ("State", plain(state(view))),
        ("Deploy", format!("{}, at {deployed_at} from {}", view.revision, printable(&view.origin))),
        ("Host", plain(or_none(view.host.clone().unwrap_or_default()))),
        ("Standby", plain(or_none(view.standby.clone().unwrap_or_default()))),
        ("Data", plain(or_none(data_places(view)))),
    ];
    for service in &view.services {
        if let Some(namespace) = &service.cache {
            fields.push(("Cache", format!("{}, in the namespace {namespace}", service.name)));
        }
    }

    output::fields(&fields) + "\n" + &container_table(view, colour) + &whereabouts(view) + &remarks(view)
}

pub(super) fn container_table(view: &ProjectView, colour: bool) -> String {
    let mut rows = Vec::new();
    for service in &view.services {
        rows.extend(service.containers.iter().map(|container| container_row(service, container)));
    }
    let head = ["SERVICE", "CONTAINER", "ON", "STATE", "CREATED", "RESTARTS", "EXIT", "IMAGE", "PORTS"];
    output::table(&head, rows, colour)
}

fn container_row(service: &ServiceView, container: &ServiceContainerView) -> Vec<Text> {
    let image = if container.current { brief(&service.image) } else { "another version".to_owned() };
    let cells = [
        service.name.clone(),
        container.name.clone(),
        container.node.clone(),
        container.state.clone(),
        container.created_at_ms.map(age).unwrap_or_default(),
        container.restarts.map(|count| count.to_string()).unwrap_or_default(),
        container.exit_code.map(|code| code.to_string()).unwrap_or_default(),
        image,
        service.ports.join(", "),
    ];
    cells.map(or_none).to_vec()
}
