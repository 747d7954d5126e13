//! The projects of a Raft group: applies commands to their records, and answers reads.

use std::collections::BTreeMap;
use std::ops::Bound;

use longshore_core::CowBox;
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};

use super::automation::AutomationChange;
use super::command::*;
use super::daily::{Daily, DailyChange};
use super::history::{Release, Releases};
use super::record::{Phase, Project};
use super::restoring::Continuity;
use super::switching::SavedProjects;
use crate::container::ContainerSpec;
use crate::operations::{Kept, Occasion, OperationId, Operations, ScaleChange, SessionId, UpkeepChange};
use crate::scaling::ScaleError;
use crate::sessions::{DataJob, Sessions, rename_volume};

/// What a command may use besides its project: its place in the log, and the group's other tables.
pub(crate) struct Surroundings<'a> {
    pub(crate) occasion: Occasion,
    pub(crate) level: FormatLevel,
    pub(crate) operations: &'a mut Operations,
    pub(crate) sessions: &'a Sessions,
}

impl<'a> Surroundings<'a> {
    /// The backup, restore, move or failover of the project that is under way.
    pub(super) fn data_job(&self, name: &SessionId) -> Option<&'a DataJob> {
        self.sessions.get(name)?.job.as_ref()
    }

    /// Whether a data job works on the runs with volumes, so that the project must not change them.
    /// Since release 0.26.0, a data job leaves them to the planner while it waits for their start.
    pub(super) fn has_active_data_job(&self, name: &SessionId) -> bool {
        self.data_job(name)
            .is_some_and(|data_job| self.level < FormatLevel::V0_26 || !data_job.awaits_start())
    }

    /// Returns the container with the names that restores have given to the project's volumes.
    pub(super) fn with_present_volumes(
        &self,
        name: &SessionId,
        mut container: ContainerSpec,
    ) -> ContainerSpec {
        if let Some(session) = self.sessions.get(name) {
            for (given, on_engine) in &session.volumes {
                rename_volume(&mut container, given, on_engine);
            }
        }
        container
    }

    /// Starts or stops a run that the caller has just found in `operations`.
    pub(super) fn change_upkeep(&mut self, run: OperationId, change: UpkeepChange) {
        let Occasion { now, unix_ms, .. } = self.occasion;
        self.operations.change_upkeep(run, change, now, unix_ms).expect("the run is kept");
    }
}

/// The records of a group's projects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Projects {
    pub(super) records: BTreeMap<SessionId, CowBox<Project>>,
    /// The group has had a project, so nodes may still have its routes.
    pub(super) was_used: bool,
    /// The services that rollbacks can return to. No inner map is empty. Encoded since release
    /// 0.18.0.
    pub(super) releases: BTreeMap<SessionId, Releases>,
    /// The services that restores and undos will deploy. Encoded since release 0.26.0.
    pub(super) saved: SavedProjects,
}

impl Projects {
    /// Applies one command of the log to the project `name`.
    pub(crate) fn apply(
        &mut self,
        around: &mut Surroundings<'_>,
        name: SessionId,
        change: ProjectChange,
    ) -> ProjectReply {
        if !name.is_valid() || name.partition() != around.occasion.id.partition {
            return Err(invalid("the project belongs to another partition"));
        }

        // The change may remove the containers whose exit codes tell what has completed.
        self.note_completed(&name, around.operations, around.level, around.occasion.now);
        let reply = self.apply_change(around, &name, change)?;

        if around.level >= FormatLevel::V0_26
            && let Some(project) = self.get_mut(&name)
        {
            // Paths with `backup: false` must not tie the project to the host that has them.
            project.unpin_disposable_paths();
        }
        // The change may have added an empty map of releases, which the table must not keep.
        self.releases.retain(|_, releases| !releases.is_empty());
        Ok(reply)
    }

    /// Carries out one change of the project `name`, and returns the command's reply.
    fn apply_change(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        change: ProjectChange,
    ) -> ProjectReply {
        match change {
            ProjectChange::Deploy(deployment) => self.deploy(around, name, *deployment),
            ProjectChange::Remove { forgets_data } => self.remove(around, name, forgets_data),
            ProjectChange::Steps { edits, steps } => self.apply_steps(around, name, edits, steps),
            ProjectChange::Daily(change) => self.change_daily(around, name, *change),
            // Stores the services that the job will deploy when it switches the volumes.
            ProjectChange::Stage { job: data_job, project } => self.stage(around, name, data_job, *project),
            // The data that `down` has left is deleted, or handed back to Compose.
            ProjectChange::Part { removed, parting } => self.give_up_data(around, name, removed, &parting),
            // A host reports what it has seen outside the named volumes of its containers.
            ProjectChange::Spots { node, reports } => {
                let project = self.known_mut(name)?;
                project.note_reports(around, node, reports)?;
                Ok(project.revision)
            }
            // Records which hosts have the paths that the services need.
            ProjectChange::Survey { edits, survey } => {
                let project = self.known_mut(name)?;
                project.take_survey(around, edits, survey)?;
                Ok(project.revision)
            }
            ProjectChange::ForgetPaths(paths) => {
                let project = self.known_mut(name)?;
                project.survey.paths.retain(|path, _| !paths.contains(path));
                project.edits += 1;
                Ok(project.revision)
            }
            // The project goes on without the writable paths of a lost host.
            ProjectChange::LeavePaths => {
                let project = self.known_mut(name)?;
                // No host is given, so the planner chooses one.
                project.follow_paths(None);
                Ok(project.revision)
            }
        }
    }

    /// Begins `down`: the project wants no services any more, so the planner removes its
    /// containers. `forgets_data`: the record also forgets where the data is.
    fn remove(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        forgets_data: bool,
    ) -> ProjectReply {
        let project = self.known_mut(name)?;

        // The removal remembers the services, so it is made before `begin` drops them.
        let removal = project.removal_of(around.operations);
        project.begin(Phase::Removed, Vec::new(), around.occasion);
        if around.level >= FormatLevel::V0_29 && !forgets_data {
            **project.removal = removal;
        }

        project.previous = None;
        project.standby = None;
        project.trials.clear();
        // Hosts must not report a volume from before this `down` as missing.
        project.stop_expecting_old_volumes(around);
        project.completed.clear();
        project.scaled.clear();

        // The one-off containers stay on record until the planner has noted how they ended.
        project.cancel_one_offs(around, |_| true);
        let one_offs = std::mem::take(&mut project.daily.one_offs);
        *project.daily = Daily { one_offs, ..Daily::default() };
        // No services are left, so this drops the schedules and results of all jobs.
        project.note_jobs(&[], around.occasion.unix_ms);

        if forgets_data {
            project.data.clear();
        }
        let revision = project.revision;
        self.releases.remove(name);
        Ok(revision)
    }

    /// Takes the steps that the leader has planned for the record as of `edits`. If they end a
    /// deploy, the history notes that. If they end a removal, the record may be dropped.
    fn apply_steps(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        edits: u64,
        steps: Vec<Step>,
    ) -> ProjectReply {
        let project = self.records.get_mut(name).ok_or(ProjectError::Unknown)?;
        let ends_removal = project.phase == Phase::Removed && steps.contains(&Step::Finish);
        let was_rolling = project.phase.is_rolling();

        project.take_steps(around, edits, steps)?;

        if was_rolling && !project.phase.is_rolling() {
            project.close_entry(self.releases.entry(name.clone()).or_default());
        }
        let revision = project.revision;
        if ends_removal && project.can_be_forgotten() {
            self.records.remove(name);
        }
        Ok(revision)
    }

    /// Applies a change that is no deploy, such as `stop`, `start`, `run` or following a
    /// repository.
    fn change_daily(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        change: DailyChange,
    ) -> ProjectReply {
        // A project that follows a repository has a record before its first deploy.
        if matches!(change, DailyChange::Automation(AutomationChange::Follow(..))) {
            // Refuses a new project if the group is at its limit of projects.
            self.check_count(around.operations, name)?;
            self.records.entry(name.clone()).or_insert_with(|| Project::named(name.clone()).into());
            // Nodes skip their work for projects in a group that has never had one.
            self.was_used = true;
        }
        self.known_mut(name)?.change_daily(around, change)
    }

    /// Records which versions have exited with code 0, and when. Only the runs know that, so this
    /// must precede every command that can remove or replace runs of the project.
    pub(crate) fn note_completed(
        &mut self,
        name: &SessionId,
        operations: &Operations,
        level: FormatLevel,
        now: LogTime,
    ) {
        let Some(project) = self.get_mut(name) else { return };
        if level < FormatLevel::V0_15 {
            return;
        }

        let known_before = project.completed.to_vec();
        project.note_completed(operations);

        if level >= FormatLevel::V0_16 {
            let completed = &project.completed;
            let times = &mut project.continuity.completed_at;
            times.retain(|version, _| completed.contains(version));
            for version in completed.iter().filter(|version| !known_before.contains(version)) {
                times.insert(*version, now);
            }
        }
    }

    /// What the scaler looks at: the runs outside projects and the services that have been given a
    /// scaling policy or a size. A service appears as one run, its [`Project::stand_in`].
    pub fn scaled_runs(&self, operations: &Operations) -> Vec<Kept> {
        let mut scaled = Vec::from_iter(operations.kept().filter(|run| run.scaling.is_some()).cloned());
        for project in self.all().filter(|project| !project.scaled.is_empty()) {
            let runs = Vec::from_iter(operations.of_project(&project.name));
            scaled.extend(project.scaled.keys().filter_map(|service| project.stand_in(service, &runs)));
        }
        scaled
    }

    /// Scales a service, like [`Operations::scale`] does for a run. `run` is the id of one of the
    /// service's runs, or of its [`Project::stand_in`]: the single run as which the scaler sees the
    /// service. `None`: it is neither. The returned list of nodes is always empty, since the
    /// planner removes surplus containers later.
    pub(crate) fn scale(
        &mut self,
        operations: &Operations,
        run: OperationId,
        change: &ScaleChange,
        now: LogTime,
        unix_ms: u64,
    ) -> Option<Result<Vec<NodeId>, ScaleError>> {
        // A stand-in has an id of its own only once its service has been scaled. Until then the id
        // of a real run names the service.
        let scaled = self.scaled_runs(operations).into_iter().find(|scaled| scaled.run == run);
        let named = scaled.or(operations.kept_run(run).cloned())?;
        let project = self.get_mut(&named.session)?;
        let service = &named.service()?.service;

        let runs = Vec::from_iter(operations.of_project(&named.session));
        let Some(stand_in) = project.stand_in(service, &runs) else {
            return Some(Err(ScaleError::Unknown));
        };
        Some(project.scale(service, &stand_in, change, now, unix_ms).map(|()| Vec::new()))
    }

    /// All projects, sorted by name.
    pub fn all(&self) -> impl Iterator<Item = &Project> {
        self.records.values().map(|record| &**record)
    }

    /// The project of this session.
    pub fn get(&self, name: &SessionId) -> Option<&Project> {
        self.records.get(name).map(|record| &**record)
    }

    pub(crate) fn get_mut(&mut self, name: &SessionId) -> Option<&mut Project> {
        self.records.get_mut(name).map(|record| &mut **record)
    }

    /// The project for a command that is refused without one.
    pub(super) fn known_mut(&mut self, name: &SessionId) -> Result<&mut Project, ProjectError> {
        self.get_mut(name).ok_or(ProjectError::Unknown)
    }

    /// A copy of the project's record to work on, or a new record.
    pub(super) fn draft_of(&self, name: &SessionId) -> Project {
        self.get(name).cloned().unwrap_or_else(|| Project::named(name.clone()))
    }

    /// Adds or replaces a record.
    pub(super) fn store(&mut self, project: Project) {
        self.records.insert(project.name.clone(), project.into());
        self.was_used = true;
    }

    /// The services of a good deploy, if they are still kept.
    pub fn release(&self, name: &SessionId, revision: u64) -> Option<&Release> {
        let entry = self.get(name)?.deploy_entry(revision)?;
        self.releases.get(name)?.get(&entry.content)
    }

    /// A table with at most one project.
    pub(crate) fn of_one(project: Option<Project>) -> Self {
        let records = project.into_iter().map(|project| (project.name.clone(), project.into())).collect();
        Self { records, ..Self::default() }
    }

    /// Brings a project's stores (its anonymous volumes and folders with data) in line with its
    /// runs after a data job, which may have replaced those.
    pub(crate) fn follow_session(
        &mut self,
        name: &SessionId,
        operations: &mut Operations,
        sessions: &Sessions,
    ) {
        if let Some(project) = self.get_mut(name) {
            project.share_stores(operations, sessions.get(name));
        }
    }

    /// Whether the group has, or ever had, a project.
    pub fn was_used(&self) -> bool {
        self.was_used
    }

    /// Answers a read with the project and all that its plan depends on. `None`: there is no such
    /// project.
    pub(crate) fn answer(
        &self,
        now: LogTime,
        operations: &Operations,
        sessions: &Sessions,
        read: &ProjectRead,
    ) -> Option<ProjectInfo> {
        let project = match read {
            ProjectRead::One(name) => self.records.get(name)?,
            ProjectRead::Replaced { name, switch } => return self.replaced_info(name, *switch, now),
            ProjectRead::After(name) => {
                let from = name.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                let (_, next) = self.records.range((from, Bound::Unbounded)).next()?;
                next
            }
        };
        let session = sessions.get(&project.name);
        let data_job = session.and_then(|session| session.job.as_ref());

        // Holders are the nodes that have the newest recovery point. Nodes before release 0.16.0
        // cannot decode them, nor a record whose `continuity` is set. So such a record shows that
        // no old node is left.
        let can_send_holders = *project.continuity != Continuity::default();
        let mirror = session
            .filter(|session| !session.mirroring.images.is_empty())
            .and_then(|session| session.mirror_host(&Vec::from_iter(operations.stateful(&project.name))));
        let holders: Vec<NodeId> = match (mirror, session.and_then(|session| session.newest())) {
            // A failover goes to the mirror, so that host must be the standby, and have the images.
            (Some(mirror), _) => vec![mirror],
            (None, Some(point)) if can_send_holders => point.complete().collect(),
            _ => Vec::new(),
        };

        // `has_job` tells the planner that a backup, restore, move or failover works on the runs. A
        // job that has switched to new volumes and only waits for the containers does not count:
        // the planner starts those, and tracks that in `startup`. A switch before release 0.26.0
        // has set no `startup`, so its job counts until it ends.
        let has_job = data_job.is_some_and(|data_job| project.startup.is_none() || !data_job.awaits_start());

        Some(ProjectInfo {
            project: project.clone(),
            runs: operations.of_project(&project.name).cloned().collect(),
            holders: holders.into(),
            has_job,
            one_offs: Vec::from_iter(operations.one_offs_of(&project.name).cloned()).into(),
            is_held: data_job.is_some_and(|data_job| data_job.holds_runs),
            now,
        })
    }
}
