//! Checks a document against the schema, interpolates its values, and gives each key one form, so
//! that documents can be merged.

use std::collections::BTreeMap;
use std::mem::take;
use std::rc::Rc;

use crate::context::Context;
use crate::error::{Error, Result, quoted, suggestion};
use crate::extension::{BACKUP, FAILOVER, ROUTE};
use crate::interpolate::interpolate;
use crate::limits::ENTRY_BYTES;
use crate::scalars::is_name;
use crate::schema::SERVICE;
use crate::shape::{Shape, Table};
use crate::tree::{Merge, Node, Remark, Value};

const EXTENSION: &str = "x-longshore";

/// Normalizes a node whose `path` is set.
pub(crate) fn normalize(context: &Context, node: &mut Node, shape: Shape) -> Result<()> {
    if node.merge == Merge::Remove {
        node.value = Value::Null;
        return Ok(());
    }
    match (shape, &node.value) {
        (Shape::About(_, inner), _) => return normalize(context, node, *inner),
        (Shape::Whole(inner), _) => {
            node.merge = Merge::Replace;
            return normalize(context, node, *inner);
        }
        (_, Value::Null) => return Ok(()),
        (Shape::Unused, _) => node.value = Value::Null,
        (Shape::NoEffect(why), _) => remark(node, Remark::NoEffect(why)),
        (Shape::Refused(why), _) => remark(node, Remark::Refused(why)),
        (Shape::Text | Shape::TextOr(_), Value::Text(_)) => expand(context, node)?,
        (Shape::Short(key, inner), Value::Text(_)) => {
            let value = node.with(Value::Text(node.text().to_owned()));
            node.value = Value::Map([(key.to_owned(), value)].into());
            normalize(context, node, *inner)?;
        }
        (Shape::TextOr(inner) | Shape::Short(_, inner), _) => normalize(context, node, *inner)?,
        (Shape::OneOrList(inner), Value::Text(_)) => {
            node.value = Value::List(vec![node.with(Value::Text(node.text().to_owned()))]);
            items(context, node, *inner)?;
        }
        (Shape::List(inner) | Shape::OneOrList(inner), Value::List(_)) => items(context, node, *inner)?,
        (Shape::Keys(table), Value::Map(_)) => keys(context, node, table)?,
        (Shape::Named(inner) | Shape::NamedOrList(inner), Value::Map(_)) => named(context, node, *inner)?,
        (Shape::NamedOrList(_), Value::List(_)) => names(context, node)?,
        (Shape::Pairs, Value::List(_) | Value::Map(_)) => pairs(context, node)?,
        (Shape::Hosts, Value::List(_)) => items(context, node, Shape::Text)?,
        (Shape::Hosts, Value::Map(_)) => hosts(context, node)?,
        _ => return Err(wrong_shape(node, shape)),
    }
    Ok(())
}

fn wrong_shape(node: &Node, shape: Shape) -> Error {
    let found = match node.value {
        Value::Map(_) => "a map",
        Value::List(_) => "a list",
        _ => "a single value",
    };
    let wanted = match shape {
        Shape::Text => "a single value, in quotes if it has `: ` or begins with `[` or `{`",
        Shape::List(_) | Shape::OneOrList(_) => "a list, with `- ` before each item",
        Shape::Keys(_) | Shape::Named(_) => "a map, with lines such as `key: value`",
        _ => "a list or a map",
    };
    node.error(format!("found {found}; write {wanted}"))
}

/// A value that asks for nothing needs no remark.
fn remark(node: &mut Node, remark: Remark) {
    let is_idle = node.children().next().is_none() && matches!(node.text(), "" | "false" | "default");
    node.remark = (!is_idle).then_some(remark);
    (node.value, node.merge) = (Value::Null, Merge::Replace);
}

fn expand(context: &Context, node: &mut Node) -> Result<()> {
    if !node.text().contains('$') {
        return Ok(());
    }
    let lookup = |name: &str| node.place.origin.variables.get(name).map(String::as_str);
    let expansion = interpolate(node.text(), &lookup).map_err(|why| node.error(why))?;
    context.spend(expansion.text.len() + expansion.unset.len() * ENTRY_BYTES, &node.place)?;
    for name in expansion.unset {
        context.note(&node.place, format!("the variable {name} is not set, so it is empty"));
    }
    (node.written, node.is_plain) = (Some(node.text().into()), false);
    node.value = Value::Text(expansion.text);
    Ok(())
}

fn take_entries(node: &mut Node) -> BTreeMap<String, Node> {
    if let Value::Map(map) = take(&mut node.value) { map } else { BTreeMap::new() }
}

fn child_path(context: &Context, parent: &Node, key: &str) -> Result<Rc<str>> {
    context.spend(parent.path.len() + key.len(), &parent.place)?;
    Ok(if parent.path.is_empty() { key.into() } else { format!("{}.{key}", parent.path).into() })
}

fn items(context: &Context, node: &mut Node, shape: Shape) -> Result<()> {
    let Value::List(items) = &mut node.value else { return Ok(()) };
    items.retain(|item| item.merge != Merge::Remove);
    items.iter_mut().try_for_each(|item| {
        item.path = node.path.clone();
        match item.is_null() {
            true => Err(item.error("an item of the list is empty; remove it, or write \"\"")),
            false => normalize(context, item, shape),
        }
    })
}

fn keys(context: &Context, node: &mut Node, table: Table) -> Result<()> {
    let mut kept = BTreeMap::new();
    for (key, mut value) in take_entries(node) {
        value.path = child_path(context, node, &key)?;
        match table.iter().find(|(known, _)| *known == key) {
            _ if context.ignores(&value.path) => value.note(context, "ignored, as --ignore asks"),
            Some((_, shape)) => {
                normalize(context, &mut value, *shape)?;
                kept.insert(key, value);
            }
            None if key.starts_with("x-") && key != EXTENSION => {
                if let Some(remedy) = near_miss(&key) {
                    value.note(context, format!("this key has no effect; {remedy}"));
                }
            }
            None => return Err(unknown_key(node, &key, &value, table)),
        }
    }
    node.value = Value::Map(kept);
    Ok(())
}

/// What to write, if a key of an extension looks like a misspelt `x-longshore`. Compose accepts any
/// such key, and files name their anchors so, as in `x-longshore-defaults`.
fn near_miss(key: &str) -> Option<String> {
    const TYPOS_MAX: usize = 2;
    let (name, inner) = key.split_once(['.', ':']).unwrap_or((key, ""));
    let is_near = name.len() <= EXTENSION.len() + TYPOS_MAX
        && strsim::damerau_levenshtein(&name.to_lowercase(), EXTENSION) <= TYPOS_MAX;
    is_near.then(|| match inner {
        "" => format!("did you mean `{EXTENSION}`?"),
        _ => format!("write `{EXTENSION}:`, and {} below it", quoted(inner)),
    })
}

/// Where a key about backups or failover belongs that was found in the map at `path`.
fn place_of_protection(path: &str, key: &str) -> Option<String> {
    if key == "backup" && path.ends_with(".volumes") {
        return Some("in the mount's `x-longshore`".to_owned());
    }
    // In a health check, say, such a word means something else.
    let is_outer = !path.contains(EXTENSION) && path.split('.').count() <= 2;
    let is_near =
        [EXTENSION, "x-longshore.backup", "x-longshore.failover"].iter().any(|it| path.ends_with(it));
    let has_key = |table: Table| table.iter().any(|(known, _)| *known == key);
    let example = match key {
        _ if !is_outer && !is_near => return None,
        "backup" | "failover" | "mirror" => format!("{key}: ..."),
        _ if has_key(BACKUP) => format!("backup: {{{key}: ...}}"),
        _ if has_key(FAILOVER) => format!("failover: {{{key}: ...}}"),
        _ => return None,
    };
    Some(format!("in the `x-longshore` at the top level, as in `x-longshore: {{{example}}}`"))
}

fn unknown_key(parent: &Node, key: &str, value: &Node, table: Table) -> Error {
    let is_service = value.get("image").or(value.get("build")).is_some();
    if let Some(place) = place_of_protection(&parent.path, key).filter(|_| !is_service) {
        return value.place.error(format!("{} belongs {place}", quoted(key)));
    }
    // It may be a guard, so ignoring it is no remedy.
    if parent.path.ends_with("x-longshore") && ROUTE.iter().any(|(known, _)| *known == key) {
        return value
            .place
            .error(format!("{} belongs in an item of a service's `x-longshore.routes`", quoted(key)));
    }

    let hint = match key {
        "x-longshore" => {
            " (it belongs at the top level, a service, a port, a mount, a volume or a service's secret)"
                .to_owned()
        }
        _ if parent.path.contains(EXTENSION) => suggestion(key, table.iter().map(|(known, _)| *known)),
        _ if is_service => " (a service belongs directly under `services`)".to_owned(),
        _ if SERVICE.iter().any(|(known, _)| *known == key) => {
            " (it belongs directly in a service)".to_owned()
        }
        _ => suggestion(key, table.iter().map(|(known, _)| *known)),
    };
    let within =
        if parent.path.is_empty() { "at the top level".to_owned() } else { format!("in {}", parent.path) };
    let name = quoted(key);
    value.place.error(format!("unknown key {name} {within}{hint}; correct it, or pass `--ignore {key}`"))
}

fn named(context: &Context, node: &mut Node, shape: Shape) -> Result<()> {
    let mut map = take_entries(node);
    for (name, value) in &mut map {
        if !is_name(name) {
            let (name, path) = (quoted(name), &node.path);
            let hint = "use letters, digits, `.`, `_` and `-`; variables are not replaced in keys";
            return Err(value.place.error(format!("{path}: {name} is not a valid name; {hint}")));
        }
        value.path = child_path(context, node, name)?;
        normalize(context, value, shape)?;
    }
    node.value = Value::Map(map);
    Ok(())
}

fn names(context: &Context, node: &mut Node) -> Result<()> {
    items(context, node, Shape::Text)?;
    // A listed dependency means `service_started`, whatever an earlier file said.
    let merge = if node.path.ends_with(".depends_on") { Merge::Replace } else { Merge::Combine };
    let entry = |item: &Node| (item.text().to_owned(), Node { merge, ..item.with(Value::Null) });
    node.value = Value::Map(node.items().iter().map(entry).collect());
    Ok(())
}

fn pairs(context: &Context, node: &mut Node) -> Result<()> {
    let mut map = BTreeMap::new();
    items(context, node, Shape::Text)?;
    for item in node.items().iter().filter(|item| !item.text().is_empty()) {
        let (key, value) = match item.text().split_once('=') {
            Some((key, value)) => (key, Value::Text(value.to_owned())),
            None => (item.text(), Value::Null),
        };
        let written = item.written.as_deref().map(|all| all.split_once('=').map_or(all, |(_, value)| value));
        let written = written.map(Rc::from);
        map.insert(key.to_owned(), Node { merge: Merge::Replace, written, ..item.with(value) });
    }
    for (key, mut value) in take_entries(node) {
        value.path = node.path.clone();
        normalize(context, &mut value, Shape::Whole(&Shape::Text))?;
        map.insert(key, value);
    }
    if let Some(nameless) = map.get("") {
        return Err(nameless.error("an entry has no name; write NAME=value"));
    }
    node.value = Value::Map(map);
    Ok(())
}

fn hosts(context: &Context, node: &mut Node) -> Result<()> {
    let mut list = Vec::new();
    for (host, mut addresses) in take_entries(node) {
        addresses.path = node.path.clone();
        normalize(context, &mut addresses, Shape::OneOrList(&Shape::Text))?;
        for address in addresses.items() {
            context.spend(host.len(), &address.place)?;
            let written = address.written.as_ref().map(|written| format!("{host}={written}").into());
            list.push(Node { written, ..address.with(Value::Text(format!("{host}={}", address.text()))) });
        }
    }
    node.value = Value::List(list);
    Ok(())
}
