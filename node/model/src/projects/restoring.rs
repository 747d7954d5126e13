//! Keeps a project and its session one application. Since release 0.16.0.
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
use crate::operations::{Kept, OperationId, Operations, UpkeepChange};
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

/// A part of a project's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Continuity {
    pub patience: Patience,
    /// When a user has last let it begin anew. Hosts do not miss volumes from before then.
    pub begun: LogTime,
    /// When each of [`Project::completed`] was noted.
    pub completed_at: BTreeMap<u64, LogTime>,
    /// Until the job of a failover has ended: the times of its point and of its switch.
    pub lost_between: Option<(LogTime, LogTime)>,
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

/// The services as these runs have them.
pub(super) fn as_restored<'a>(
    services: &[Service],
    runs: impl Iterator<Item = &'a Kept> + Clone,
    session: &Session,
) -> Vec<Service> {
    let restore = |service: &Service| {
        let own =
            || runs.clone().filter(|run| run.service().is_some_and(|setup| setup.service == service.name));
        let is_current = own().filter_map(Kept::service).any(|setup| setup.version == service.version());
        let Some(run) = own().last().filter(|_| !is_current && !service.is_on_demand()) else {
            return service.clone();
        };
        let mut container = run.spec.container.clone();
        run.volumes()
            .into_iter()
            .for_each(|name| rename_volume(&mut container, name, session.given_name(name)));
        Service { container, ..service.clone() }
    };
    services.iter().map(restore).collect()
}

impl Project {
    /// Follows the switch of a job. `id`: its place in the log.
    pub(crate) fn follow_switch(
        &mut self,
        switched: Switched,
        (operations, session): (&mut Operations, &mut Session),
        (id, now, unix_ms): (OperationId, LogTime, u64),
        level: FormatLevel,
    ) {
        // The plan would never start them, and the job would wait for that.
        let is_stray =
            |run: &&Kept| run.service().is_some_and(|setup| self.service(&setup.service).is_none());
        let strays: Vec<OperationId> =
            operations.stateful(&self.name).filter(is_stray).map(|run| run.run).collect();
        for run in strays {
            operations.change_upkeep(run, UpkeepChange::Stop, now, unix_ms).expect("the run is kept");
        }
        self.place_later_volumes(switched, (operations, session), id, level);
        self.edits += 1;
        self.continuity.lost_between = match switched {
            Switched::FailedOver(taken) => Some((taken, now)),
            Switched::Moved | Switched::Restored => None,
        };
        // Since release 0.26.0 a restore has begun a deploy by now.
        if switched == Switched::Restored && !self.phase.is_rolling() {
            self.take_restored_services(operations, session, unix_ms);
        }
    }

    fn take_restored_services(&mut self, operations: &Operations, session: &Session, unix_ms: u64) {
        let runs: Vec<&Kept> = operations.stateful(&self.name).collect();
        let restored = as_restored(&self.services, runs.iter().copied(), session);
        if restored != self.services {
            self.previous.iter_mut().for_each(|previous| previous.clone_from(&restored));
            (self.services, self.revision, self.unix_ms) = (restored, self.revision + 1, unix_ms);
        }
        self.forget_other_hooks();
    }

    /// Deals with the volumes that the services have, and the point had not. They never expire
    /// while they are needed. On another host they begin empty, as they were at the point's time.
    fn place_later_volumes(
        &mut self,
        switched: Switched,
        (operations, session): (&Operations, &mut Session),
        id: OperationId,
        level: FormatLevel,
    ) {
        let restored: BTreeSet<&str> = operations.stateful(&self.name).flat_map(Kept::volumes).collect();
        for (pin, node) in self.pins() {
            let given = &match &pin {
                Pin::Volume(name) => name.clone(),
                Pin::Folder(path) if self.is_starting() && !path.starts_with('/') => {
                    folder_volume(self.name.as_str(), path)
                }
                Pin::Folder(_) => continue,
            };
            let name = session.volumes.get(given).unwrap_or(given).clone();
            if restored.contains(&*name) {
                continue;
            }
            if Some(node) == session.home {
                session.retained.retain(|old| (old.node, &old.volume) != (node, &name));
            } else if switched != Switched::Moved {
                // The new host may have an old volume of that name.
                let fresh = generation_name(given, session.switches + 1, id, level);
                session.volumes.insert(given.clone(), fresh);
                self.data.remove(&pin);
            }
        }
    }

    /// Goes on with the last deploy after a failover, if its point was from before that.
    pub(crate) fn resume_deploy(&mut self, operations: &mut Operations, session: &Session, now: LogTime) {
        let may_replace_runs = self.is_starting() || session.job.is_none();
        let Some((taken, switched)) = self.continuity.lost_between.take_if(|_| may_replace_runs) else {
            return;
        };
        longshore_core::mutant!("fail-over-to-an-old-deploy" => return);
        let is_lost = |at: &LogTime| taken < *at && *at <= switched;
        let is_undone = |version: &u64| self.continuity.completed_at.get(version).is_some_and(is_lost);
        let undone: Vec<u64> = self.services.iter().map(Service::version).filter(is_undone).collect();
        let runs: Vec<&Kept> = operations.stateful(&self.name).collect();
        let restored = as_restored(&self.services, runs.iter().copied(), session);
        // The data of the point has not seen these migrations.
        let lost_hooks =
            self.daily.hooks.values_mut().filter(|it| is_lost(&it.at)).map(std::mem::take).count();
        if restored == self.services && undone.is_empty() && lost_hooks == 0 {
            return;
        }
        self.completed.retain(|version| !undone.contains(version));
        if self.phase == Phase::RolledBack {
            // Its last deploy has failed, and must not end as a success now.
            self.phase = Phase::RollingBack;
        } else if !self.phase.is_rolling() {
            (self.phase, self.previous, self.failure) = (Phase::Deploying, Some(restored), None);
            self.unready.clear();
        }
        (self.began, self.changed, self.edits) = (now, now, self.edits + 1);
        operations.forget_runs(&self.name, &undone, now);
        self.review_copies(operations);
    }
}
