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

/// Whether a project's first point should wait for its deploy: the point would hold the deploy up,
/// and lack the later services. The wait is limited, because a deploy may fail slowly, hang or be
/// repeated while `runs` write.
pub(super) fn awaits_deploy(project: &Project, runs: &[&Kept], now: LogTime) -> bool {
    let is_recent = |since: LogTime| now.0 < since.0 + DEPLOY_WAIT_MS;
    let has_run_for_long = runs.iter().flat_map(|run| &run.copies).any(|copy| match copy.state {
        CopyState::Up { since, .. } => !is_recent(since),
        _ => false,
    });
    project.phase.is_rolling() && is_recent(project.began) && !has_run_for_long
}

impl Points {
    pub(crate) fn has_default_backups(&self) -> bool {
        self.core.group.with_state(|state| state.default_backups)
    }

    /// The next change that the fleet's default backups need for a session: to turn them on or off,
    /// or to remove the oldest point because they take too much of a disk. `None`: no change is
    /// needed. `runs` are the session's containers with volumes.
    pub(super) fn tend_default(
        &self,
        session: &Session,
        project: Option<&Project>,
        runs: &[&Kept],
        now: LogTime,
    ) -> Option<SessionChange> {
        if !self.has_default_backups() {
            // Turns the default schedule off, unless automatic failover or a warm standby needs it.
            return session.has_only_default().then_some(SessionChange::FollowDefault { is_on: false });
        }

        let is_deployed =
            project.is_some_and(|project| !project.is_test() && !awaits_deploy(project, runs, now));
        let has_volumes = !runs.is_empty();
        if is_deployed && has_volumes && session.job.is_none() && session.is_open_to_default() {
            return Some(SessionChange::FollowDefault { is_on: true });
        }

        let is_busy = session.job.is_some() || session.backup.task.is_some();
        if is_busy {
            return None;
        }
        let free_bytes = |node| {
            let load = self.core.loads.of(node)?.load;
            let is_disk_known = load.disk_bytes > 0;
            is_disk_known.then_some(load.disk_free_bytes)
        };
        let oldest = session.point_over_budget(free_bytes)?;
        Some(SessionChange::Points { points: vec![oldest.id], change: PointChange::Remove })
    }

    /// Whether any other member could take a session with its data, once it is up and has room.
    pub(crate) fn could_leave(&self, info: &SessionInfo, project: Option<&Project>) -> bool {
        // All members, as if each responded.
        let fleet = self.fleet_at_its_best();
        // `None` if no run has volumes, or if such runs are on several hosts.
        let home = info.home().ok().flatten();
        let others = Vec::from_iter(fleet.iter().map(|host| host.node).filter(|node| Some(*node) != home));
        let runs = Vec::from_iter(info.runs.iter().map(RunPlan::of));
        let subject = Subject { session: &info.session, project, runs: &runs };

        let homes =
            comeback(subject, Destination::OneOf { homes: &others, fleet: &fleet }).homes(Waiver::None);
        !homes.is_empty()
    }

    /// The sessions of all groups whose data has only one copy.
    pub(crate) async fn one_copies(self: &Arc<Self>) -> Vec<OneCopy> {
        let mut all = self.one_copies_of(&self.all_groups());
        all.extend(self.ask_far_groups(FormatLevel::V0_29, |groups| Call::OneCopies { groups }).await);
        all.sort_by(|a, b| a.session.cmp(&b.session));
        all
    }

    /// The sessions whose data has only one copy, according to this node's replicas of `groups`.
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

    /// Reports a session if some of its data is on one host only. `None`: all of its data has a
    /// second copy or needs none, or its host does not respond.
    fn one_copy(&self, name: &SessionId, state: &PartitionState) -> Option<OneCopy> {
        // A session may have no record of its own. It then has the default settings.
        let default_session = Session::named(name.clone());
        let session = state.sessions().get(name).unwrap_or(&default_session);
        let project = state.projects().get(name).filter(|project| !project.services.is_empty());
        let runs = Vec::from_iter(state.operations().stateful(name));

        // A session that expires, and has no schedule of points, needs no second copy.
        let is_temporary = session.ttl_ms.is_some() && session.policy.is_none();
        let home = common_home(&runs).or_else(|| project?.home);
        // The loss of a host is reported as a problem of its own.
        if is_temporary || home.is_some_and(|home: NodeId| !self.responds(home)) {
            return None;
        }

        let is_saved = |home| session.has_copy_beside(home, |node| self.is_member(node));
        let is_mirrored = session.whole_image(&runs).is_some_and(|image| image.record.in_sync);
        let lacks_points = !runs.is_empty() && !is_mirrored && !common_home(&runs).is_some_and(is_saved);

        // To find the data that no point has, ask what a restore in a new fleet would lack.
        let plans = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        let lacks = comeback(Subject { session, project, runs: &plans }, Destination::NewFleet).lacks;
        let has_data_outside_points = lacks.iter().any(|lack| {
            matches!(
                lack.kind,
                LackKind::UnsavedPaths(_) | LackKind::IdleData(_) | LackKind::ForeignVolumes(_)
            )
        });
        if !lacks_points && !has_data_outside_points {
            return None;
        }
        // `is_chosen`: having one copy only is the user's choice.
        Some(OneCopy { session: name.to_string(), is_chosen: session.has_declined_backups() })
    }
}
