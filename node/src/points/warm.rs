//! A warm standby: a holder applies each point to volumes that a failover or a move then takes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{NodeId, Runtime};
use longshore_model::comeback::Subject;
use longshore_model::operations::{Kept, RunPlan, SessionId};
use longshore_model::projects::Project;
use longshore_model::sessions::*;
use longshore_volumes::{Filler, Tree};

use super::Points;
use super::calls::Duty;
use super::failure::{Failure, blocking};
use super::filling::{VolumeFill, fill_volume};
use super::progress::Progress;
use super::runner::Attempt;
use crate::telemetry::faults::{FaultKind, Faults};

/// After a failure, each attempt would fill the volumes anew.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The volumes' trees, by the names that users gave them.
pub(super) type Trees = BTreeMap<String, Tree>;

/// The warm volumes that a job has taken over.
pub(super) struct WarmVolumes {
    /// Their names on the engine, by the names that users gave them.
    pub(super) names: BTreeMap<String, String>,
    pub(super) trees: Trees,
}

/// The point that warm volumes have. `None`: they are between two points.
fn fully_applied_point(warm: &WarmStandby) -> Option<&Point> {
    if warm.applying.is_some() { None } else { warm.at.as_ref() }
}

/// Reports or clears the fault of a standby that cannot be updated. `host`: this node's name.
fn note_attempt(faults: &Faults, name: &str, host: &str, applied: &Result<(), Failure>) {
    if applied.is_ok() {
        faults.clear(FaultKind::WarmingFails, name);
        return;
    }
    let what = format!("{host} cannot bring the warm standby of {name} up to date");
    let remedy = format!("the log of {host} says why; its disk needs room for the volumes");
    faults.report(FaultKind::WarmingFails, name, &what, &remedy);
}

impl Points {
    /// On the leader: keeps the session's warm standby, a node with volumes that have the newest
    /// point already. Reminds the node that should update them. Returns a change only to give up
    /// warm volumes that have no use.
    pub(super) fn tend_standby(
        self: &Arc<Self>,
        session: &Session,
        project: Option<&Project>,
        runs: &[&Kept],
    ) -> Option<SessionChange> {
        let warm = session.backup.warm.as_ref();
        let home = common_home(runs);
        let is_wanted = session.backup.settings.is_warm && home.is_some();
        let is_useless =
            |warm: &WarmStandby| !is_wanted || Some(warm.node) == home || !self.is_member(warm.node);
        if warm.is_some_and(is_useless) {
            return Some(SessionChange::Backup(BackupChange::DropWarm));
        }

        // Other jobs than points may take or replace the warm volumes.
        let is_idle = session.job.as_ref().is_none_or(|job| matches!(job.task, Task::Point { .. }));
        if !is_wanted || !is_idle {
            return None;
        }
        let newest = session.newest()?;
        let is_current = warm.and_then(fully_applied_point).is_some_and(|applied| applied.id == newest.id);
        if is_current {
            return None;
        }

        // The standby is the best target of a failover among the holders of the newest point.
        let plans = Vec::from_iter(runs.iter().map(|run| RunPlan::of(run)));
        let subject = Subject { session, project, runs: &plans };
        let has_whole_point = |node: &NodeId| newest.complete().any(|holder| holder == *node);
        match self.targets_of(subject, Some(newest), home).into_iter().find(has_whole_point) {
            Some(node) => {
                self.core.faults.clear(FaultKind::NoStandby, session.name.as_str());
                self.remind(node, &session.name, Duty::Warm);
            }
            None => self.note_lack_of_a_standby(session.name.as_str()),
        }
        None
    }

    fn note_lack_of_a_standby(&self, name: &str) {
        let what =
            format!("{name} has no warm standby: no other host that could run it has its newest point");
        let remedy = format!("see `longshore project inspect {name}` and `longshore node ls`");
        self.core.faults.report(FaultKind::NoStandby, name, &what, &remedy);
    }

    /// Brings this node's warm standby volumes to the session's newest point. After a failure, it
    /// notes a fault and pauses, which delays the next attempt.
    pub(super) async fn warm_up(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let turn = self.warming.take(name.to_string()).await;
        let applied = self.apply_newest(name).await;
        drop(turn);
        note_attempt(&self.core.faults, name.as_str(), &self.name(self.core.me), &applied);
        if let Err(failure) = &applied {
            tracing::warn!(session = %name, %failure, "cannot bring the warm standby up to date");
            Runtime::sleep(RETRY_PAUSE).await;
        }
        applied
    }

    /// Brings this node's warm volumes to the session's newest point.
    async fn apply_newest(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let info = self.session(name).await?;
        let host = self.volume_host()?;
        let node = self.core.me;
        let Some(info) = info else { return Ok(()) };
        let Some(point) = info.session.newest() else { return Ok(()) };
        let warm = info.session.backup.warm.as_ref().filter(|warm| warm.node == node);
        if warm.and_then(fully_applied_point).is_some_and(|applied| applied.id == point.id) {
            return Ok(());
        }

        let source = self.source(point).await?;
        // The lists of files that the warm volumes have so far.
        let present = self.warm_trees(warm).await;
        // Without warm volumes that can be trusted, it begins with new ones.
        let afresh = present.is_none();
        if afresh && source.root.bytes() + SPARE_BYTES > host.free_bytes().await? {
            return Err(Failure::transient("its disk has no room for the volumes"));
        }

        // The log learns of the change first, so that nobody trusts half-written volumes after a
        // crash. It refuses if a job has begun.
        let trees = source.data_trees().await?;
        let volumes = trees.iter().map(|(given, _)| given.clone()).collect();
        let change = SessionChange::Backup(BackupChange::Apply { node, point: point.id, volumes, afresh });
        // The log replies with the volumes to write: the present ones, or new ones. It maps the
        // names that users gave them (`given`) to their names on the engine.
        let Ok(SessionReply::Staged(volumes)) = self.router.change_session(name, change).await? else {
            return Ok(());
        };

        let are_new = warm.is_none_or(|warm| warm.volumes != volumes);
        let mut present_trees = if are_new { Trees::new() } else { present.unwrap_or_default() };
        for (given, wanted) in trees {
            let volume = volumes.get(&given).ok_or(SessionError::Changed)?;
            let files =
                if are_new { host.create(volume, name.as_str()).await? } else { host.open(volume).await? };
            let present = present_trees.remove(&given).unwrap_or_default();
            // `former: None`: there is no other local volume to copy chunks from.
            let fill = VolumeFill { name: &given, files, former: None, present, wanted };
            fill_volume(&source, &Progress::new(), fill).await?;
        }

        let applied = BackupChange::Applied { node, point: Box::new(point.clone()) };
        self.change(name, SessionChange::Backup(applied)).await.map(drop)
    }

    /// What the warm volumes have. `None`: they are half written, gone, or were changed.
    async fn warm_trees(self: &Arc<Self>, warm: Option<&WarmStandby>) -> Option<Trees> {
        let warm = warm?;
        self.unchanged_trees(fully_applied_point(warm)?, &warm.volumes).await
    }

    /// The point's list of files for each volume, if `volumes` have exactly those files. `None`:
    /// they differ, or cannot be compared. `volumes`: their names on the engine, by the names that
    /// users gave them.
    pub(super) async fn unchanged_trees(
        self: &Arc<Self>,
        point: &Point,
        volumes: &BTreeMap<String, String>,
    ) -> Option<Trees> {
        let host = self.volume_host().ok()?;
        let source = self.source(point).await.ok()?;
        let mut trees = Trees::new();
        for (name, tree) in source.data_trees().await.ok()? {
            let files = host.open(volumes.get(&name)?).await.ok()?;
            let keys = source.keys.clone();
            // A filler from a tree to the same tree writes nothing. It only compares the files
            // with the tree.
            let check = move || Filler::new(keys, files, &tree, tree.clone())?.finish().map(|()| tree);
            trees.insert(name, blocking(check).await.ok()?);
        }
        Some(trees)
    }
}

impl Attempt {
    /// Lets a move or a failover take over this node's warm standby volumes, if they have these
    /// `names` and are unchanged. `None`: it has to fill new volumes.
    pub(super) async fn take_warm(&self, names: &[String]) -> Option<WarmVolumes> {
        let points = &self.points;
        let is_standby =
            self.info.session.backup.warm.as_ref().is_some_and(|warm| warm.node == points.core.me);
        let changes_the_host = self.job.task.is_failover() || self.job.task == Task::Move;
        if !is_standby || !changes_the_host {
            return None;
        }

        // This node may be applying a point, so the record is read again once that has ended.
        let total_bytes = 0;
        self.progress.begin("checking the warm volumes", total_bytes);
        let _turn = points.warming.take(self.info.session.name.to_string()).await;
        let info = self.reread().await.ok()?;
        let warm = info.session.backup.warm.as_ref()?;
        let has_same_names =
            warm.volumes.len() == names.len() && names.iter().all(|name| warm.volumes.contains_key(name));
        if warm.node != points.core.me || !has_same_names {
            return None;
        }

        let trees = points.warm_trees(Some(warm)).await?;
        match self.report(Report::TakeWarm(warm.at.as_ref()?.id)).await {
            Ok(SessionReply::Staged(names)) => Some(WarmVolumes { names, trees }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn standby_that_keeps_failing_is_a_fault_until_it_is_warm() {
        let faults = Faults::default();
        let full = Err(Failure::transient("its disk has no room for the volumes"));
        for _ in 0..10 {
            note_attempt(&faults, "shop", "ash", &full);
            assert!(faults.lasting().is_empty());
            Runtime::sleep(RETRY_PAUSE).await;
        }
        note_attempt(&faults, "shop", "ash", &full);
        assert_eq!(faults.lasting().len(), 1);
        note_attempt(&faults, "shop", "ash", &Ok(()));
        assert!(faults.lasting().is_empty());
    }
}
