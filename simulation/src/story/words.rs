//! Faults and fates in plain words.

use longshore_api::what_if::words::{Table, listed};

use super::Fate;
use crate::observation::applications::Mishap;
use crate::plan::{Fault, HostId, Hosts, Verdict};

fn names<'a>(hosts: impl IntoIterator<Item = &'a HostId>) -> String {
    listed(&Vec::from_iter(hosts.into_iter().map(|it| format!("h{it}"))))
}

fn side(hosts: &Hosts) -> String {
    match hosts {
        Hosts::All => "all hosts".to_owned(),
        Hosts::Only(some) => names(some),
        Hosts::Except(some) => format!("all but {}", names(some)),
    }
}

pub(crate) fn describe(fault: &Fault) -> String {
    match fault {
        Fault::Kill { host } => format!("the node of h{host} is killed"),
        Fault::Stop { host } => format!("the node of h{host} is stopped"),
        Fault::Pause { host } => format!("the node of h{host} freezes"),
        Fault::Resume { host } => format!("the node of h{host} goes on"),
        Fault::PowerLoss { host, .. } => format!("h{host} loses power"),
        Fault::PowerLossAll => "all hosts lose power".to_owned(),
        Fault::Die { host } => format!("h{host} dies for good"),
        Fault::Start { host } => format!("h{host} starts"),
        Fault::FullDisk { host, full: false } => format!("the disk of h{host} has room again"),
        Fault::AddRule { rule } => {
            let how = match rule.verdict {
                Verdict::Drop => "lost",
                Verdict::Delay { .. } | Verdict::Hold => "delayed",
                Verdict::Duplicate => "doubled",
            };
            let some = if rule.chance_ppm < 1_000_000 { "some " } else { "" };
            format!(
                "{some}messages from {} to {} are {how} ({})",
                side(&rule.from),
                side(&rule.to),
                rule.name
            )
        }
        Fault::RemoveRule { name } => format!("{name} is repaired"),
        Fault::Order { project, order } => {
            format!(
                "the operator's command for {project}: {}",
                serde_json::json!(order).as_str().unwrap_or_default().replace('_', " ")
            )
        }
        Fault::Mishap { project, mishap } => match mishap {
            Mishap::Crash => format!("a container of {project} crashes"),
            Mishap::Removal => format!("a container of {project} is removed by hand"),
            Mishap::Prune => format!("`docker system prune --volumes` hits {project}"),
            Mishap::NewDisk => format!("the host of {project} boots with an empty disk for Docker"),
            Mishap::ForeignWriter => format!("another container writes to the volume of {project}"),
        },
        other => {
            other.host().map(|it| format!("h{it}: ")).unwrap_or_default() + &other.name().replace('_', " ")
        }
    }
}

pub(super) fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1_000.0)
}

pub(crate) fn fates_table(fates: &[Fate]) -> Table {
    let row = |it: &Fate| {
        let end =
            if it.hosts.is_empty() { "down".to_owned() } else { format!("runs on {}", names(&it.hosts)) };
        vec![it.name.clone(), it.outages.to_string(), seconds(it.down_ms), it.lost_writes.to_string(), end]
    };
    Table {
        head: vec!["PROJECT", "OUTAGES", "DOWN FOR", "LOST WRITES", "IN THE END"],
        rows: fates.iter().map(row).collect(),
    }
}
