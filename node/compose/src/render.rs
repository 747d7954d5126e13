//! Writes the merged files as YAML.

use std::collections::BTreeMap;

use crate::jobs::is_job;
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

/// With the variables of its `env_file` in `environment`.
fn resolved(node: &Node, service: &Service) -> Node {
    let variable = |value| Node { value, path: ".environment".into(), ..Node::default() };
    let set =
        service.environment.iter().map(|(name, text)| (name.clone(), variable(Value::Text(text.clone()))));
    let all = BTreeMap::from_iter(
        set.chain(service.unset.iter().map(|name| (name.clone(), variable(Value::Null)))),
    );
    let others = node
        .entries()
        .filter(|(key, it)| !it.is_null() && !["env_file", "environment"].contains(&key.as_str()));
    let environment = (!all.is_empty()).then(|| ("environment".to_owned(), variable(Value::Map(all))));
    node.with(Value::Map(others.map(|(key, it)| (key.clone(), it.clone())).chain(environment).collect()))
}

pub(crate) fn render(project: &Project, model: &Node, shows_values: bool) -> String {
    let active = model
        .map("services")
        .filter_map(|(name, node)| Some((name.clone(), resolved(node, project.services.get(name)?))));
    let (jobs, services) = active.partition(|(_, node)| is_job(node));
    let (services, jobs) = (model.with(Value::Map(services)), model.with(Value::Map(jobs)));
    let others =
        model.entries().filter(|(key, _)| *key != "services").map(|(key, node)| (key.as_str(), node));
    let sections = [("services", &services), ("jobs", &jobs)].into_iter().chain(others);
    let sections = sections.filter(|(_, node)| node.children().next().is_some());
    let body: String =
        sections.flat_map(|(key, node)| entry(key, node, shows_values)).map(|line| line + "\n").collect();
    format!("name: {}\n{body}", scalar(&project.name))
}
