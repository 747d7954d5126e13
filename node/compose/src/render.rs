//! Writes the merged files as YAML.

use std::collections::BTreeMap;
use std::path::Path;

use crate::jobs::is_job;
use crate::paths::{is_remote, relative};
use crate::project::{Project, Service};
use crate::tree::{Node, Value};

/// The ends of the paths whose values are often passwords, also when they are written out.
const PRIVATE: [&str; 4] = [".environment", ".args", ".content", ".driver_opts"];
const HIDDEN: &str = "<hidden>";

/// In quotes, unless YAML reads it as the same text without.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|it: char| it.is_ascii_alphabetic() || it == '/')
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "._/-:@=".contains(it));
    let is_keyword =
        ["null", "true", "false", "yes", "no", "on", "off", "y", "n"].contains(&&*text.to_lowercase());
    if is_word && !is_keyword && !text.ends_with(':') {
        return text.to_owned();
    }
    let escape = |it: char| match it {
        '"' | '\\' => format!("\\{it}"),
        '\n' => "\\n".to_owned(),
        _ if it.is_control()
            || matches!(it, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') =>
        {
            format!("\\u{:04x}", it as u32)
        }
        _ => it.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

/// The lines of a node, without indentation.
fn lines(node: &Node, shows_values: bool) -> Vec<String> {
    let is_private = !shows_values && PRIVATE.iter().any(|end| node.path.ends_with(end));
    let mut all = Vec::new();
    match (&node.value, node.written.as_deref().filter(|_| !shows_values)) {
        (Value::Null, _) => all.push("null".to_owned()),
        (Value::Text(_), _) if is_private => all.push(HIDDEN.to_owned()),
        (Value::Text(_), Some(written)) => all.push(scalar(written)),
        (Value::Text(text), None) => all.push(scalar(&text.replace('$', "$$"))),
        (Value::List(items), _) if items.is_empty() => all.push("[]".to_owned()),
        (Value::Map(map), _) if map.is_empty() => all.push("{}".to_owned()),
        (Value::List(items), _) => {
            for item in items {
                let marks = ["- "].into_iter().chain(std::iter::repeat("  "));
                all.extend(marks.zip(lines(item, shows_values)).map(|(mark, line)| format!("{mark}{line}")));
            }
        }
        (Value::Map(map), _) => {
            map.iter().for_each(|(key, value)| all.extend(entry(key, value, shows_values)))
        }
    }
    all
}

fn entry(key: &str, value: &Node, shows_values: bool) -> Vec<String> {
    let (key, lines) = (scalar(key), lines(value, shows_values));
    match value.children().next() {
        None => vec![format!("{key}: {}", lines.concat())],
        Some(_) => {
            [format!("{key}:")].into_iter().chain(lines.iter().map(|line| format!("  {line}"))).collect()
        }
    }
}

/// Whether null is a value here: a name without settings, or a variable without a value. Elsewhere
/// it stands for a key without effect, and Compose refuses it.
fn may_be_null(map: &Node, value: &Node) -> bool {
    let is_pair = map.path.rsplit('.').next() == value.path.rsplit('.').next();
    is_pair || map.path.ends_with("networks") || &*map.path == "volumes"
}

/// Whether a scalar is a path, or a mount, that begins at the folder of its file.
fn is_relative(node: &Node) -> bool {
    let text = node.text();
    let is_below = |ends: &[&str]| ends.iter().any(|end| node.path.ends_with(end));
    if is_below(&[".volumes", ".volumes.source", ".additional_contexts"]) {
        return text.starts_with('.');
    }
    let is_path = is_below(&[".build.context", ".label_file", ".file"]);
    is_path && node.is_text() && !text.starts_with(['/', '~']) && !is_remote(text)
}

/// Removes the keys without effect, and lets the paths of `include` and `extends` begin at `folder`.
fn tidy(node: &mut Node, folder: &Path) {
    if node.place.origin.base != folder && is_relative(node) {
        let way = relative(&node.place.origin.base, folder);
        let rebased = |path: &str| format!("./{way}/{}", path.trim_start_matches("./"));
        node.written = node.written.as_deref().map(|written| rebased(written).into());
        node.value = Value::Text(rebased(node.text()));
    }
    let parent = node.with(Value::Null);
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(|item| tidy(item, folder)),
        Value::Map(map) => {
            if parent.path.ends_with(".build") && parent.place.origin.base != folder {
                let path = format!("{}.context", parent.path).into();
                let own_folder = Node { path, ..parent.with(Value::Text(".".to_owned())) };
                map.entry("context".to_owned()).or_insert(own_folder);
            }
            map.retain(|_, value| !value.is_null() || may_be_null(&parent, value));
            map.values_mut().for_each(|value| tidy(value, folder));
        }
        Value::Null | Value::Text(_) => {}
    }
}

/// Compose wants a condition for each dependency, and none on a service that is left out.
fn dependencies(node: &Node, project: &Project) -> Node {
    let mut all = BTreeMap::new();
    for (name, dependency) in node.entries().filter(|(name, _)| project.services.contains_key(*name)) {
        let given = dependency.entries().filter(|(_, value)| !value.is_null());
        let mut keys = BTreeMap::from_iter(given.map(|(key, value)| (key.clone(), value.clone())));
        let started = Node { value: Value::Text("service_started".to_owned()), ..Node::default() };
        keys.entry("condition".to_owned()).or_insert(started);
        all.insert(name.clone(), dependency.with(Value::Map(keys)));
    }
    node.with(Value::Map(all))
}

/// With the variables of its `env_file` in `environment`.
fn resolved(node: &Node, service: &Service, project: &Project) -> Node {
    let variable = |value| Node { value, path: ".environment".into(), ..Node::default() };
    let set =
        service.environment.iter().map(|(name, text)| (name.clone(), variable(Value::Text(text.clone()))));
    let all = BTreeMap::from_iter(
        set.chain(service.unset.iter().map(|name| (name.clone(), variable(Value::Null)))),
    );
    let mut keys = BTreeMap::from_iter(node.entries().map(|(key, value)| (key.clone(), value.clone())));
    keys.remove("env_file");
    keys.remove("environment");
    keys.extend((!all.is_empty()).then(|| ("environment".to_owned(), variable(Value::Map(all)))));
    keys.extend(node.get("depends_on").map(|given| ("depends_on".to_owned(), dependencies(given, project))));
    node.with(Value::Map(keys))
}

pub(crate) fn render(project: &Project, model: &Node, shows_values: bool) -> String {
    let active = model.map("services").filter_map(|(name, node)| {
        Some((name.clone(), resolved(node, project.services.get(name)?, project)))
    });
    let (jobs, services) = active.partition(|(_, node)| is_job(node));
    let (services, jobs) = (model.with(Value::Map(services)), model.with(Value::Map(jobs)));
    let others =
        model.entries().filter(|(key, _)| *key != "services").map(|(key, node)| (key.as_str(), node));
    let sections = [("services", &services), ("jobs", &jobs)].into_iter().chain(others);

    let mut text = format!("name: {}\n", scalar(&project.name));
    for (key, node) in sections.filter(|(_, node)| node.children().next().is_some()) {
        let mut section = node.clone();
        tidy(&mut section, &project.folder);
        text.extend(entry(key, &section, shows_values).into_iter().map(|line| line + "\n"));
    }
    text
}
