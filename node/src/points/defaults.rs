//! The fleet's default backups: who gets them, how much of a disk they may take, and which data
//! still has only one copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, NodeId};
use longshore_model::comeback::{Destination, LackKind, Subject, Waiver, comeback};
use longshore_model::operations::{CopyState, Kept, RunPlan, SessionId};
use longshore_model::partition::PartitionState;
use longshore_model::projects::Project;
use longshore_model::sessions::{PointChange, Session, SessionChange, SessionInfo, common_home};

use super::Points;
use super::calls::Call;

/// Most sessions that a node names.
const NAMED_MAX: usize = 1_000;
/// How long the first point of a project waits for the end of a deploy.
const DEPLOY_WAIT_MS: u64 = 30_000;

/// A session with data that no other host and no target has.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct OneCopy {
    pub(crate) session: String,
    /// A user has turned its backups off.
    pub(crate) is_chosen: bool,
}

/// Whether a first point should wait: it would hold the deploy up, and lack the later services. But
/// a deploy may fail slowly, hang or be repeated, while `runs` write.
pub(super) fn awaits_deploy(project: &Project, runs: &[&Kept], now: LogTime) -> bool {
    let starts = runs.iter().flat_map(|run| &run.copies).filter_map(|copy| match copy.state {
        CopyState::Up { since, .. } => Some(since),
        _ => None,
    });
    project.phase.is_rolling() && starts.chain([project.began]).all(|since| now.0 < since.0 + DEPLOY_WAIT_MS)
}

impl Points {
    pub(crate) fn has_default_backups(&self) -> bool {
        self.core.group.with_state(|state| state.default_backups)
    }

    /// What lets a session follow the fleet's default, or keeps its default points within budget.
    pub(super) fn tend_default(
        &self,
        session: &Session,
        project: Option<&Project>,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        if !self.has_default_backups() {
            return session.has_only_default().then_some(SessionChange::FollowDefault { is_on: false });
        }
        let is_settled = project.is_some_and(|it| !it.is_test() && !awaits_deploy(it, runs, now));
        if is_settled && !runs.is_empty() && session.job.is_none() && session.is_open_to_default() {
            return Some(SessionChange::FollowDefault { is_on: true });
        }

        let free_bytes = |node| {
            let load = self.core.loads.of(node)?.load;
            (load.disk_bytes > 0).then_some(load.disk_free_bytes)
        };
        let is_idle = session.job.is_none() && session.backup.task.is_none();
        let oldest = session.point_over_budget(free_bytes).filter(|_| is_idle)?;
        Some(SessionChange::Points { points: vec![oldest.id], change: PointChange::Remove })
    }

    /// Whether any other member could take a session with its data, once it is up and has room.
    pub(crate) fn could_leave(&self, info: &SessionInfo, project: Option<&Project>) -> bool {
        let fleet = self.fleet_at_its_best();
        let home = info.home().ok().flatten();
        let others = Vec::from_iter(fleet.iter().map(|host| host.node).filter(|node| Some(*node) != home));
        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        let subject = Subject { session: &info.session, project, runs: &runs };
        !comeback(subject, Destination::OneOf { homes: &others, fleet: &fleet })
            .homes(Waiver::None)
            .is_empty()
    }

    /// The sessions of all groups whose data has only one copy.
    pub(crate) async fn one_copies(self: &Arc<Self>) -> Vec<OneCopy> {
        let groups = self.router.groups().map(|groups| groups.groups().collect::<Vec<_>>());
        let mut all = self.one_copies_of(&groups.unwrap_or_default());
        all.extend(self.ask_far_groups(FormatLevel::V0_29, |groups| Call::OneCopies { groups }).await);
        all.sort_by(|a, b| a.session.cmp(&b.session));
        all
    }

    /// According to this node's replicas of these groups.
    pub(super) fn one_copies_of(&self, groups: &[GroupId]) -> Vec<OneCopy> {
        let mut all = Vec::new();
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            replica.with_state(|state| {
                let with_volumes = state.operations().kept().filter(|run| !run.volumes().is_empty());
                let projects = state.projects().all().map(|project| &project.name);
                let names = BTreeSet::from_iter(with_volumes.map(|run| &run.session).chain(projects));
                all.extend(names.into_iter().filter_map(|name| self.one_copy(name, state)));
            });
        }
        all.truncate(NAMED_MAX);
        all
    }

    fn one_copy(&self, name: &SessionId, state: &PartitionState) -> Option<OneCopy> {
        let unrecorded = Session::named(name.clone());
        let session = state.sessions().get(name).unwrap_or(&unrecorded);
        let project = state.projects().get(name).filter(|project| !project.services.is_empty());
        let runs = Vec::from_iter(state.operations().stateful(name));
        let is_temporary = session.ttl_ms.is_some() && session.policy.is_none();
        // The loss of a host is a problem of its own.
        let is_at_work = |home: NodeId| self.responds(home);
        let home = common_home(&runs).or_else(|| project?.home);
        if is_temporary || !home.is_none_or(is_at_work) {
            return None;
        }

        let is_saved = |home| session.has_copy_beside(home, |node| self.is_member(node));
        let lacks_points = !runs.is_empty() && !common_home(&runs).is_some_and(is_saved);
        let plans = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        let lacks = comeback(Subject { session, project, runs: &plans }, Destination::NewFleet).lacks;
        let has_data_outside = lacks.iter().any(|lack| {
            matches!(
                lack.kind,
                LackKind::UnsavedPaths(_) | LackKind::IdleData(_) | LackKind::ForeignVolumes(_)
            )
        });
        (lacks_points || has_data_outside)
            .then(|| OneCopy { session: name.to_string(), is_chosen: session.has_declined_backups() })
    }
}
