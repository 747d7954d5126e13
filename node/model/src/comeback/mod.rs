//! Says whether a project can come back from a recovery point, on which hosts, and what it would
//! lack.
//!
//! `up`, `status`, `what-if`, drills, rebuilds, restores, moves and failovers all ask
//! [`comeback()`]. So none of them promises what another one refuses.

mod data;
mod hosts;
mod lack;

use longshore_core::NodeId;

pub use self::lack::{Lack, LackKind};
use crate::operations::RunPlan;
use crate::operations::placement::Candidate;
use crate::partition::CatalogEntry;
use crate::projects::Project;
use crate::sessions::Session;

/// What should come back.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub session: &'a Session,
    /// `None`: the session has plain containers.
    pub project: Option<&'a Project>,
    /// The runs with volumes.
    pub runs: &'a [RunPlan],
}

/// Where it should come back.
#[derive(Debug, Clone, Copy)]
pub enum Destination<'a> {
    /// On the host that runs it.
    InPlace(NodeId),
    /// On one of `homes`, the best first. `fleet`: all members, also those that are away.
    OneOf { homes: &'a [NodeId], fleet: &'a [Candidate] },
    /// On hosts of which nothing is known.
    NewFleet,
}

/// Which absolute paths a project may do without.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiver {
    /// All that the fleet does by itself.
    None,
    /// A copy leaves the writable paths to its original.
    WritablePaths,
    /// `--without-paths`.
    AllPaths,
}

/// The answer of [`comeback()`].
#[derive(Debug, Clone, Default)]
pub struct Comeback {
    pub lacks: Vec<Lack>,
    /// The possible homes, each with the waiver that it needs.
    homes: Vec<(NodeId, Waiver)>,
    /// The lacks that rule out a home, each with the waiver that overrides it.
    obstacles: Vec<(Lack, Option<Waiver>)>,
}

/// Finds the hosts on which a project can come back, and all that it would lack there.
pub fn comeback(subject: Subject<'_>, destination: Destination<'_>) -> Comeback {
    let mut comeback = Comeback { lacks: data::outside_points(subject), ..Comeback::default() };
    match destination {
        Destination::InPlace(home) => comeback.homes.push((home, Waiver::None)),
        Destination::OneOf { homes, fleet } => comeback.choose_homes(subject, homes, fleet),
        Destination::NewFleet => comeback.lacks.extend(hosts::needs_of_a_new_fleet(subject)),
    }
    if let Some(excess) = data::excess(subject) {
        comeback.homes.clear();
        comeback.obstruct(
            Lack { owner: subject.session.name.to_string(), kind: LackKind::TooLarge(excess) },
            None,
        );
    }
    comeback
}

/// What `up` and `status` warn of: the lacks after the loss of its host, and with `has_target`
/// after the loss of all hosts. Each has a hint.
pub fn warnings(subject: Subject<'_>, fleet: &[Candidate], has_target: bool) -> Vec<Lack> {
    let home = subject.project.map_or(subject.session.home, Project::intended_home);
    let others = Vec::from_iter(fleet.iter().map(|host| host.node).filter(|node| Some(*node) != home));
    let mut lacks = comeback(subject, Destination::OneOf { homes: &others, fleet }).lacks;

    let path_of = |lack: &Lack| match &lack.kind {
        LackKind::MissingPath { path, .. } => Some(path.clone()),
        _ => None,
    };
    if has_target {
        let named = Vec::from_iter(lacks.iter().filter_map(path_of));
        let of_a_rebuild = comeback(subject, Destination::NewFleet).lacks.into_iter();
        lacks.extend(of_a_rebuild.filter(|lack| path_of(lack).is_some_and(|path| !named.contains(&path))));
    }
    lacks.retain(|lack| lack.hint().is_some());
    lacks
}

/// What the application of a point would lack, or would need, in a new fleet.
pub fn after_a_rebuild(entry: &CatalogEntry) -> Vec<Lack> {
    let runs = Vec::from_iter(entry.runs.iter().filter(|run| !run.volumes().is_empty()).map(RunPlan::of));
    let session = Session { retained: Vec::new(), ..entry.session.clone() };
    comeback(
        Subject { session: &session, project: entry.project.as_ref(), runs: &runs },
        Destination::NewFleet,
    )
    .lacks
}

impl Comeback {
    /// The hosts that can become its home. Those on which it lacks the least come first.
    pub fn homes(&self, waiver: Waiver) -> Vec<NodeId> {
        let mut homes = Vec::from_iter(self.homes.iter().filter(|(_, needed)| *needed <= waiver));
        homes.sort_by_key(|(_, needed)| *needed);
        homes.into_iter().map(|(node, _)| *node).collect()
    }

    /// Why there is no home, the gravest reason first. Empty if there is one, or no host to ask.
    pub fn obstacles(&self, waiver: Waiver) -> Vec<&Lack> {
        if !self.homes(waiver).is_empty() {
            return Vec::new();
        }
        let mut left =
            Vec::from_iter(self.obstacles.iter().filter(|(_, by)| by.is_none_or(|by| by > waiver)));
        left.sort_by_key(|(_, by)| *by);
        left.into_iter().map(|(lack, _)| lack).collect()
    }

    /// The [`Self::obstacles`] as the reason of an error.
    pub fn refusal(&self, waiver: Waiver) -> String {
        let reasons = Vec::from_iter(self.obstacles(waiver).into_iter().map(Lack::to_string));
        if reasons.is_empty() { "no host takes work".to_owned() } else { reasons.join("; ") }
    }

    /// Whether it has a home only with `--without-paths`.
    pub fn needs_waiver(&self) -> bool {
        !self.homes.is_empty() && self.homes(Waiver::None).is_empty()
    }

    fn obstruct(&mut self, lack: Lack, overridden_by: Option<Waiver>) {
        self.lacks.push(lack.clone());
        self.obstacles.push((lack, overridden_by));
    }
}
