//! Keeps a project's record in step with restores, moves and failovers. Since release 0.16.0.
//!
//! The project's record says what runs; a job of the session brings data, with the runs that had
//! it. The entry of the log that switches these runs also settles which of the two counts:
//!
//! - After a restore or an undo, the restored services count: see [`switching`](super::switching).
//! - After a failover, the record stays, and its deploy goes on from the restored services.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use longshore_core::FormatLevel;
use longshore_core::machine::LogTime;

use super::record::{Phase, Project};
use super::service::{Pin, Service};
use crate::container::folder_volume;
use crate::operations::{Kept, Occasion, OperationId, Operations, UpkeepChange};
use crate::sessions::{Session, generation_name, rename_volume};

/// When a project without data leaves a host that does not respond.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub enum Patience {
    /// Within seconds.
    #[default]
    Usual,
    /// After this many ms.
    For(u64),
    /// Only once the host is removed from the fleet. No service then runs on two hosts at once.
    Endless,
}

/// The part of a project's record that failovers and restores need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Continuity {
    pub patience: Patience,
    /// When a user has last let the project begin without its data. Hosts do not report volumes
    /// from before then as missing.
    pub begun: LogTime,
    /// When each of [`Project::completed`] was noted.
    pub completed_at: BTreeMap<u64, LogTime>,
    /// Set by the switch of a failover, until the deploys of that period are resumed.
    pub lost_between: Option<LostPeriod>,
}

/// The time whose work a failover has lost: from its recovery point to its switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct LostPeriod {
    pub point_taken: LogTime,
    pub switched: LogTime,
}

impl LostPeriod {
    fn contains(self, time: LogTime) -> bool {
        self.point_taken < time && time <= self.switched
    }
}

/// What a job has switched to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Switched {
    /// The same data on another host.
    Moved,
    /// A point of this time, because the host is lost.
    FailedOver(LogTime),
    /// What a user has asked for, or what ran before a job that has failed.
    Restored,
}

/// The services, each with the container of its restored run if that has another version.
pub(super) fn as_restored<'a>(
    services: &[Service],
    runs: impl Iterator<Item = &'a Kept> + Clone,
    session: &Session,
) -> Vec<Service> {
    let mut restored = services.to_vec();
    for service in restored.iter_mut().filter(|service| !service.is_on_demand()) {
        let own_runs = Vec::from_iter(runs.clone().filter(|run| run.is_of(&service.name)));
        let Some(newest) = own_runs.last() else { continue };
        if own_runs.iter().any(|run| run.service_version() == Some(service.version())) {
            continue;
        }

        // A run names its volumes as the engine does, a service as its user does.
        service.container = newest.spec.container.clone();
        for on_engine in newest.volumes() {
            rename_volume(&mut service.container, on_engine, session.given_name(on_engine));
        }
    }
    restored
}

impl Project {
    /// Updates the record after a data job has switched the project to other volumes.
    pub(crate) fn follow_switch(
        &mut self,
        switched: Switched,
        operations: &mut Operations,
        session: &mut Session,
        occasion: Occasion,
        level: FormatLevel,
    ) {
        self.stop_runs_without_service(operations, occasion);
        self.place_later_volumes(switched, operations, session, occasion.id, level);
        self.edits += 1;

        self.continuity.lost_between = match switched {
            Switched::FailedOver(point_taken) => Some(LostPeriod { point_taken, switched: occasion.now }),
            Switched::Moved | Switched::Restored => None,
        };
        // Since release 0.26.0, `after_switch` has already begun a deploy of the restored services.
        // Without such a deploy, the record takes them from the restored runs.
        if switched == Switched::Restored && !self.phase.is_rolling() {
            self.take_restored_services(operations, session, occasion.unix_ms);
        }
    }

    /// Stops the restored runs of services that the project no longer has. The planner would never
    /// start them, and the data job would wait for that.
    fn stop_runs_without_service(&self, operations: &mut Operations, occasion: Occasion) {
        let Occasion { now, unix_ms, .. } = occasion;
        let is_stray =
            |run: &&Kept| run.service().is_some_and(|setup| self.service(&setup.service).is_none());
        let strays = Vec::from_iter(operations.stateful(&self.name).filter(is_stray).map(|run| run.run));
        for run in strays {
            operations.change_upkeep(run, UpkeepChange::Stop, now, unix_ms).expect("the run is kept");
        }
    }

    /// Makes the versions of the restored runs the goal, as a new revision without a deploy.
    fn take_restored_services(&mut self, operations: &Operations, session: &Session, unix_ms: u64) {
        let runs: Vec<&Kept> = operations.stateful(&self.name).collect();
        let restored = as_restored(&self.services, runs.iter().copied(), session);
        if restored != self.services {
            // A failed deploy returns to `previous`, which must fit the restored data too.
            if let Some(previous) = &mut self.previous {
                previous.clone_from(&restored);
            }
            self.services = restored;
            self.revision += 1;
            self.unix_ms = unix_ms;
        }
        // A later deploy of any other version runs its `pre_start` hooks again.
        self.forget_other_hooks();
    }

    /// Handles the volumes that the services use but the recovery point did not have. Such a volume
    /// stays if it is on the restored project's host. Otherwise it begins empty there, except after
    /// a move.
    fn place_later_volumes(
        &mut self,
        switched: Switched,
        operations: &Operations,
        session: &mut Session,
        id: OperationId,
        level: FormatLevel,
    ) {
        let restored: BTreeSet<&str> = operations.stateful(&self.name).flat_map(Kept::volumes).collect();
        for (pin, node) in self.pins() {
            // The volume's name as the user knows it. The engine may know it by another name.
            let given = match &pin {
                Pin::Volume(name) => name.clone(),
                // Relative folders count only while the planner starts the services after the
                // switch. It does so after each switch since release 0.26.0.
                Pin::Folder(path) if self.is_starting() && !path.starts_with('/') => {
                    folder_volume(self.name.as_str(), path)
                }
                Pin::Folder(_) => continue,
            };
            let on_engine = session.engine_name(&given).to_owned();
            if restored.contains(on_engine.as_str()) {
                continue;
            }

            if Some(node) == session.home {
                // The project still uses this volume, so it must not expire with the replaced ones.
                session.retained.retain(|old| old.node != node || old.volume != on_engine);
            } else if switched != Switched::Moved {
                // On another host the volume begins empty, as it was at the point's time. It gets a
                // new name, since that host may have an old volume with the present one.
                let fresh = generation_name(&given, session.switches + 1, id, level);
                session.volumes.insert(given, fresh);
                self.data.remove(&pin);
            }
        }
    }

    /// Repeats the last deploy after a failover, if the recovery point was taken before that deploy
    /// had done all its work.
    pub(crate) fn resume_deploy(&mut self, operations: &mut Operations, session: &Session, now: LogTime) {
        // While a data job is under way, the planner may replace runs only to start the services
        // after the switch.
        let may_replace_runs = self.is_starting() || session.job.is_none();
        if !may_replace_runs {
            return;
        }
        let Some(lost) = self.continuity.lost_between.take() else { return };
        // Planted bug: the versions from the recovery point keep running.
        longshore_core::mutant!("fail-over-to-an-old-deploy" => return);

        let runs: Vec<&Kept> = operations.stateful(&self.name).collect();
        let restored = as_restored(&self.services, runs.iter().copied(), session);
        // Services that exited with code 0 after the point was taken. The data lacks their work.
        let lost_jobs = self.versions_completed_in(lost);
        let has_lost_hooks = self.owe_hooks_passed_in(lost);
        if restored == self.services && lost_jobs.is_empty() && !has_lost_hooks {
            return;
        }

        if self.phase == Phase::RolledBack {
            // The last deploy has failed, and must not end as a success now.
            self.phase = Phase::RollingBack;
        } else if !self.phase.is_rolling() {
            self.phase = Phase::Deploying;
            // If the repeated deploy fails, it rolls back to what the recovery point has.
            self.previous = Some(restored);
            self.failure = None;
            self.unready.clear();
        }
        self.began = now;
        self.changed = now;
        self.edits += 1;

        self.completed.retain(|version| !lost_jobs.contains(version));
        operations.forget_runs(&self.name, &lost_jobs, now);
        // Marks the containers that have ended without doing their work, to start them again.
        self.review_copies(operations);
    }

    /// The versions of the present services whose work a failover has lost.
    fn versions_completed_in(&self, lost: LostPeriod) -> Vec<u64> {
        let completed_at = &self.continuity.completed_at;
        let is_lost = |version: &u64| completed_at.get(version).is_some_and(|at| lost.contains(*at));
        self.services.iter().map(Service::version).filter(is_lost).collect()
    }

    /// Lets the `pre_start` hooks run again whose migrations the restored data lacks. Returns
    /// whether there are any.
    fn owe_hooks_passed_in(&mut self, lost: LostPeriod) -> bool {
        let mut has_any = false;
        for progress in self.daily.hooks.values_mut().filter(|progress| lost.contains(progress.at)) {
            *progress = Default::default();
            has_any = true;
        }
        has_any
    }
}
