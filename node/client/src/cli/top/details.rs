//! All details of a row, as text.

use crate::cli::{node, op_view, output, ring};
use longshore_api::overview::{GroupRow, NodeRow, OperationRow};

pub(super) fn details_of_node(row: &NodeRow) -> String {
    let count = |number: Option<u32>| number.map_or(output::NONE.to_owned(), |number| number.to_string());
    let load = row.load.map_or(output::NONE.to_owned(), |load| load.to_string());
    let ring = output::fields(&[
        ("leads", format!("{} groups, about {load} commands a second", count(row.leads))),
        ("replicas", count(row.replicas)),
    ]);
    // First what no other command shows: on a small screen the rest needs scrolling.
    format!("{ring}\n{}", node::render(&row.view))
}

pub(super) fn details_of_group(row: &GroupRow) -> String {
    let group = &row.view;
    let names = |names: &[String]| if names.is_empty() { output::NONE.to_owned() } else { names.join(", ") };
    let mut pairs = vec![
        ("group", group.group.clone()),
        ("partitions", format!("{} to {}", group.partitions.first, group.partitions.last)),
        ("problem", row.what.0.clone()),
        ("leader", group.leader.clone().unwrap_or_else(|| "none known".to_owned())),
        ("members", names(&group.members)),
        ("should be on", names(&group.target)),
        ("load", format!("about {} commands a second", group.load)),
    ];
    if let Some(change) = &group.change {
        pairs.push(("change", format!("{}\nit waits for {}", ring::change(group).0, change.waits_for)));
    }
    if let Some(failure) = &group.failure {
        pairs.push(("here", format!("not open: {failure}")));
    }
    format!("{}\nMore: longshore group inspect {}\n", output::fields(&pairs), group.group)
}

pub(super) fn details_of_operation(row: &OperationRow) -> String {
    op_view::render(&row.view, false)
}
