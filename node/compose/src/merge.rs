//! Merges normalized trees by Compose's rules: maps by key, lists by appending. The readers of
//! lists drop the items that later ones replace, such as mounts with the same target.

use std::collections::btree_map::Entry;

use crate::tree::{Merge, Node, Value};

/// Nodes with `!reset` stay in the result: after `extends`, they also apply to earlier files.
pub(crate) fn merge(base: &mut Node, later: Node) {
    if later.merge != Merge::Combine || base.is_null() || changes_log_driver(base, &later) {
        *base = later;
        return;
    }
    match (&mut base.value, later.value) {
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => items.extend(more),
        (Value::Map(map), Value::Map(more)) => {
            for (key, node) in more {
                match map.entry(key) {
                    Entry::Occupied(entry) => merge(entry.into_mut(), node),
                    Entry::Vacant(entry) => drop(entry.insert(node)),
                }
            }
        }
        (_, value) => *base = Node { value, ..later },
    }
}

/// The options of one logging driver mean nothing to another.
fn changes_log_driver(base: &Node, later: &Node) -> bool {
    let drivers = base.get("driver").zip(later.get("driver"));
    let is_logging = later.path.starts_with("services.") && later.path.ends_with(".logging");
    is_logging && drivers.is_some_and(|(a, b)| a.text() != b.text())
}

/// Removes the keys with `!reset`, when there is nothing more to merge.
pub(crate) fn drop_resets(node: &mut Node) {
    match &mut node.value {
        Value::Map(map) => {
            map.retain(|_, node| node.merge != Merge::Remove);
            map.values_mut().for_each(drop_resets);
        }
        Value::List(items) => items.iter_mut().for_each(drop_resets),
        _ => {}
    }
}
