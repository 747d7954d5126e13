//! What a project would lack when it comes back, in words for its user.

use std::fmt;

use crate::projects::Pin;
use crate::sessions::Excess;

/// Most names in one sentence. It counts the others.
const NAMED_MAX: usize = 8;

/// One thing that a project would lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    /// The service or container that it concerns, or else the project.
    pub owner: String,
    pub kind: LackKind,
}

/// What is lacking.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LackKind {
    /// Writable paths of the host without a mark. They pin the project.
    UnsavedPaths(Vec<String>),
    /// Writable paths with `backup: false`.
    DisposablePaths(Vec<String>),
    /// Data of which each container or host has its own.
    LocalData(Vec<String>),
    /// Data that pins the project while no container has it, as with `--scale db=0`.
    IdleData(Vec<Pin>),
    /// Volumes of containers that the project has started through the engine's socket.
    ForeignVolumes(Vec<String>),
    /// Volumes with a driver or with options. Every point fails.
    UnreadableVolumes(Vec<String>),
    /// Several containers of one service have volumes. Every point fails.
    ReplicatedVolumes,
    TooLarge(Excess),
    /// These hosts lack a path that the service reads. `hosts` is empty for a new fleet.
    MissingPath {
        path: String,
        hosts: Vec<String>,
    },
    /// These hosts lack an external network that no project creates.
    MissingNetwork {
        network: String,
        hosts: Vec<String>,
    },
    /// No host meets the constraints. `host` is one of them, and lacks the `labels`.
    UnmetConstraints {
        host: String,
        why: String,
        labels: Vec<String>,
    },
    /// What a host of a new fleet must have.
    Constraints(Vec<String>),
}

fn listed(all: &[impl ToString]) -> String {
    let mut names = Vec::from_iter(all.iter().take(NAMED_MAX).map(ToString::to_string));
    if all.len() > NAMED_MAX {
        names.push(format!("{} more", all.len() - NAMED_MAX));
    }
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

fn volumes(names: &[String]) -> String {
    format!("the volume{} {}", if names.len() == 1 { "" } else { "s" }, listed(names))
}

impl fmt::Display for Lack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.owner)?;
        match &self.kind {
            LackKind::UnsavedPaths(paths) => {
                write!(f, "no recovery point can have {} of its host", listed(paths))
            }
            LackKind::DisposablePaths(paths) => write!(f, "`backup: false` leaves out {}", listed(paths)),
            LackKind::LocalData(data) => {
                write!(
                    f,
                    "no recovery point can have {}, of which each container or host has its own",
                    listed(data)
                )
            }
            LackKind::IdleData(pins) => {
                write!(f, "new recovery points lack the {}, since no container has it", listed(pins))
            }
            LackKind::ForeignVolumes(names) => {
                write!(f, "no recovery point has {} of containers that it may have started", volumes(names))
            }
            LackKind::UnreadableVolumes(names) => {
                write!(f, "recovery points fail because of the driver or the options of {}", volumes(names))
            }
            LackKind::ReplicatedVolumes => {
                f.write_str("recovery points fail because its replicas share data")
            }
            LackKind::TooLarge(excess) => write!(f, "it cannot be restored: {excess}"),
            LackKind::MissingPath { path, hosts } => match &hosts[..] {
                [] => write!(f, "a new host needs {path}, which is in no recovery point"),
                [host] => write!(f, "{host} lacks {path}, so it cannot run there"),
                hosts => write!(f, "{} lack {path}, so it cannot run there", listed(hosts)),
            },
            LackKind::MissingNetwork { network, hosts } => {
                let verb = if hosts.len() == 1 { "lacks" } else { "lack" };
                write!(f, "{} {verb} the external network {network}, so it cannot run there", listed(hosts))
            }
            LackKind::UnmetConstraints { host, why, .. } => {
                write!(f, "no host that could take over meets its constraints: {host} {why}")
            }
            LackKind::Constraints(needs) => write!(f, "a new host needs {}", listed(needs)),
        }
    }
}

impl Lack {
    /// What the user can do about it. `None`: the user has asked for it.
    pub fn hint(&self) -> Option<String> {
        let hint = match &self.kind {
            LackKind::DisposablePaths(_) | LackKind::Constraints(_) => return None,
            LackKind::UnmetConstraints { host, labels, .. } => {
                let verb = if labels.is_empty() { "inspect" } else { "update" };
                let options = labels.iter().map(|label| format!(" --label-add {label}"));
                return Some(format!("longshore node {verb} {host}{}", String::from_iter(options)));
            }
            LackKind::MissingNetwork { network, .. } => {
                return Some(format!("run `docker network create {network}` there, with the same options"));
            }
            LackKind::MissingPath { hosts, .. } if !hosts.is_empty() => {
                "copy the path there; or give the mount `x-longshore: {backup: true}`, or `false` if any content will do"
            }
            LackKind::UnsavedPaths(_) | LackKind::MissingPath { .. } => {
                "give the mount `x-longshore: {backup: true}`, or `false` if it needs no backup"
            }
            LackKind::LocalData(_) => {
                "keep data in a service with one container; `x-longshore: {scratch: true}` makes anonymous volumes \
                 disposable"
            }
            LackKind::IdleData(_) => {
                "deploy the service with one replica; a stopped service stays in recovery points"
            }
            LackKind::ForeignVolumes(_) => {
                "back them up in another way, and give the mount of docker.sock `x-longshore: {backup: false}`"
            }
            LackKind::UnreadableVolumes(_) => {
                "use a plain volume; or `x-longshore: {shared: true}`, if all hosts reach the same data"
            }
            LackKind::ReplicatedVolumes => "keep data in a service with one container",
            LackKind::TooLarge(Excess::Retained) => "longshore volume ls --retained",
            LackKind::TooLarge(_) => "split it into several projects",
        };
        Some(hint.to_owned())
    }

    /// The hint as a part of a sentence.
    pub fn advice(&self) -> String {
        let hint = self.hint().unwrap_or_default();
        let is_bare_command =
            matches!(self.kind, LackKind::UnmetConstraints { .. } | LackKind::TooLarge(Excess::Retained));
        if is_bare_command { format!("run `{hint}`") } else { hint }
    }

    /// What stays behind when the project goes to another host in spite of it.
    pub fn loss(&self) -> Option<String> {
        let owner = &self.owner;
        Some(match &self.kind {
            LackKind::UnsavedPaths(paths) | LackKind::DisposablePaths(paths) => {
                format!(
                    "the content of {}; {owner} finds it empty, or as the new host has it",
                    paths.join(", ")
                )
            }
            LackKind::MissingPath { path, hosts } => {
                format!("the content of {path} for {owner} on {}", listed(hosts))
            }
            LackKind::MissingNetwork { network, hosts } => {
                format!("the service {owner}, until {} has the external network {network}", listed(hosts))
            }
            LackKind::LocalData(data) => format!("what {owner} has on the old host in {}", data.join(", ")),
            LackKind::IdleData(pins) => {
                format!("the {} of {owner}, which stays on the old host", listed(pins))
            }
            LackKind::ForeignVolumes(names) => {
                format!("{} of other containers on the old host", volumes(names))
            }
            LackKind::UnmetConstraints { host, why, .. } => {
                format!("the service {owner}, until a host meets its constraints: {host} {why}")
            }
            LackKind::UnreadableVolumes(_)
            | LackKind::ReplicatedVolumes
            | LackKind::TooLarge(_)
            | LackKind::Constraints(_) => return None,
        })
    }
}
