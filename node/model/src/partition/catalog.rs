//! Copies of an application's records, which nodes keep beside its packs. Since release 0.16.0.
//!
//! A group that restarts after a loss may lack a session, or its last points. The nodes then offer
//! their copies, so a holder's disk is enough to list and restore what it holds.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::{ApplyContext, LogTime};
use longshore_core::ring::PartitionId;

use super::PartitionState;
use crate::codec;
use crate::operations::{CopyId, Kept, Occasion, OperationId, SessionId};
use crate::projects::Project;
use crate::sessions::{
    Backup, MirroredImage, POINTS_MAX, Point, Session, SessionError, SessionInfo, SessionReply,
};

/// A larger entry would not fit into a command.
const ENTRY_BYTES_MAX: usize = 960 << 10;

/// What a group has of one application.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CatalogEntry {
    /// See [`PartitionState::age`].
    pub age: (u64, LogTime),
    /// With version 0 if there is only a project. It has no jobs.
    pub session: Session,
    pub project: Option<Project>,
    /// Those of the project, and all with volumes.
    pub runs: Vec<Kept>,
}

impl CatalogEntry {
    /// Without its project and its runs.
    pub fn of_session(mut session: Session, age: (u64, LogTime)) -> Self {
        session.settle_last_points();
        (session.job, session.ended, session.previous, session.last_attempt) = (None, Vec::new(), None, None);
        let Backup { settings, last_points, .. } = std::mem::take(&mut **session.backup);
        **session.backup = Backup { settings, last_points, ..Backup::default() };
        Self { age, session, project: None, runs: Vec::new() }
    }

    fn fits_a_command(&self) -> bool {
        codec::encoded_len(self) <= ENTRY_BYTES_MAX
    }

    /// As much of it as fits into a command. Its points come first, since they have the rest.
    pub fn shortened(mut self) -> Self {
        if self.fits_a_command() {
            return self;
        }
        self = Self::of_session(self.session, self.age);
        if !self.fits_a_command() {
            self.session.retained.clear();
            self.session.generations.retained.clear();
        }
        self
    }

    /// The entries that rebuild the application, in their order. Each fits into a command.
    pub fn into_rebuild_steps(mut self) -> Vec<Self> {
        if self.fits_a_command() {
            return vec![self];
        }
        // A rebuild takes none of these.
        self.session.points.clear();
        self.session.retained.clear();
        self.session.covered.clear();
        self.session.generations.retained.clear();

        let project = self.project.take().map(|project| Project { previous: None, ..project });
        let blank = Self::of_session(Session::named(self.session.name.clone()), self.age);
        vec![Self { project, ..blank }, self]
    }

    /// As a read of the session would return it. No log tells the time since, so the wall clock does.
    pub fn into_session(mut self, unix_ms: u64) -> SessionInfo {
        let newest = self.session.newest().map(|it| it.taken.0 + unix_ms.saturating_sub(it.unix_ms));
        let now = self.age.1.max(LogTime(newest.unwrap_or(0)));
        self.runs.retain(|run| !run.volumes().is_empty());
        SessionInfo { session: self.session, runs: self.runs, values: Default::default(), now }
    }

    /// The nodes that hold its points, run it, mirror it, or stand by for it.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let holders = self.session.points.iter().flat_map(|point| &point.holders).map(|holder| holder.node);
        let homes = self.runs.iter().filter(|run| !run.volumes().is_empty()).map(|run| run.copies[0].node);
        let hosts =
            self.project.iter().flat_map(|it| it.home.into_iter().chain(it.standby.map(|it| it.node)));
        let mirrors = self.session.mirroring.images.iter().filter_map(MirroredImage::mirror);
        holders.chain(homes).chain(hosts).chain(mirrors).collect()
    }
}

/// The times of another log mean nothing here.
fn timeless(mut point: Point) -> Point {
    point.taken = LogTime(0);
    point.holders.iter_mut().for_each(|holder| holder.checked = LogTime(0));
    point
}

impl PartitionState {
    /// The names of the sessions with points, and of the projects.
    pub fn applications(&self) -> BTreeSet<&SessionId> {
        let sessions = self.sessions.all().filter(|it| it.policy.is_some() || !it.points.is_empty());
        let projects = self.projects.all().filter(|it| !it.is_test());
        sessions.map(|it| &it.name).chain(projects.map(|it| &it.name)).collect()
    }

    /// The copy of one of [`Self::applications`].
    pub fn catalog_entry(&self, name: &SessionId) -> CatalogEntry {
        let session = self.sessions.get(name).cloned().unwrap_or_else(|| Session::named(name.clone()));
        let belongs =
            |run: &&Kept| run.session == *name && (run.service().is_some() || !run.volumes().is_empty());
        let runs = self.operations.kept().filter(belongs).cloned().collect();
        CatalogEntry {
            project: self.projects.get(name).cloned(),
            runs,
            ..CatalogEntry::of_session(session, self.age())
        }
    }

    /// Its runs are then on the hosts of the point, from which a failover takes them.
    pub(super) fn rebuild(
        &mut self,
        at: ApplyContext,
        partition: PartitionId,
        entry: CatalogEntry,
    ) -> Result<SessionReply, SessionError> {
        let (CatalogEntry { session, project, runs, .. }, now) = (entry, at.time);
        let name = session.name.clone();
        if name.partition() != partition || project.as_ref().is_some_and(|it| it.name != name) {
            return Err(SessionError::Invalid("the session belongs to another partition".to_owned()));
        }
        if self.sessions.get(&name).ok_or(SessionError::Unknown)?.job.is_some() {
            return Err(SessionError::Busy);
        }
        if let Some(mut project) = project {
            // All that has happened was before the point.
            project.continuity.completed_at.values_mut().for_each(|at| *at = LogTime(0));
            project.daily.hooks.values_mut().for_each(|it| it.at = LogTime(0));
            project.continuity.begun = project.continuity.begun.min(now);
            if !self.projects.replace(&self.operations, project, now) {
                return Err(SessionError::Invalid("its group has no room for the project".to_owned()));
            }
        }
        let id = OperationId { index: at.index, position: at.position, partition };
        let occasion = Occasion { id, now, unix_ms: 0, by: NodeId(0) };
        for run in self.catalog_entry(&name).runs {
            for copy in (0..run.copies.len() as u32).rev() {
                self.operations.release_copy(CopyId { run: run.run, copy }, occasion);
            }
        }
        self.sessions.rebuild(session, now);
        for run in runs.into_iter().filter(|run| run.session == name) {
            let id = run.run;
            self.operations.revive(run, now);
            self.note_survivor(id);
        }
        Ok(SessionReply::Done)
    }

    /// Takes from a copy what this group has lost. One from after its last restart has no news.
    pub(super) fn revive(&mut self, partition: PartitionId, entry: CatalogEntry) {
        let CatalogEntry { age: (restarted_after, then), mut session, project, runs } = entry;
        let (name, now) = (session.name.clone(), self.time);
        if restarted_after >= self.restarted_after || !name.is_valid() || name.partition() != partition {
            return;
        }
        longshore_core::mutant!("forget-the-catalog" => return);
        let last_taken = session.newest().map(|point| point.taken);
        let points = std::mem::take(&mut session.points).into_iter().map(timeless);
        if self.sessions.get(&name).is_none() && session.is_stored() {
            for generation in &mut session.generations.retained {
                generation.until = LogTime(now.0 + generation.until.0.saturating_sub(then.0));
            }
            for retained in &mut session.retained {
                retained.until =
                    Some(LogTime(now.0 + retained.until.map_or(0, |until| until.0.saturating_sub(then.0))));
            }
            if let Some(auto) = &mut session.failover {
                (auto.lease, auto.happened, auto.points_from) = (None, Vec::new(), LogTime(now.0 + 1));
            }
            session.changed = now;
            session.mirroring.restart_times(now);
            session.backup.last_points.values_mut().for_each(|last| last.noted = LogTime(0));
            session.covered.values_mut().for_each(|since| *since = LogTime(0));
            self.sessions.revive(session);
        }
        if let Some(known) = self.sessions.get_mut(&name) {
            let (newest, room) = (known.points.iter().map(|it| it.id).max(), POINTS_MAX - known.points.len());
            known.points.extend(points.filter(|point| Some(point.id) > newest).take(room));
        }
        let is_known = self.projects.get(&name).is_some() || self.operations.stateful(&name).next().is_some();

        let revive = |mut project: Project| {
            // Only their order matters: a job that is younger than the point must run again.
            let is_later = |at: &LogTime| last_taken.is_some_and(|taken| *at > taken);
            project.continuity.completed_at.values_mut().for_each(|at| *at = LogTime(is_later(at).into()));
            project.daily.hooks.values_mut().for_each(|it| it.at = LogTime(is_later(&it.at).into()));
            project.name == name && self.projects.revive(&self.operations, project, now)
        };
        if !is_known && project.is_none_or(revive) {
            for run in runs.into_iter().filter(|run| run.session == name) {
                let id = run.run;
                self.operations.revive(run, now);
                self.note_survivor(id);
            }
        }
    }
}
