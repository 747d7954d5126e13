//! The projects of a group: deploys, reads, and their part of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use longshore_core::CowBox;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionRange;
use longshore_core::{FormatLevel, NodeId};

use super::automation::AutomationChange;
use super::command::*;
use super::daily::{Daily, DailyChange};
use super::history::{Cause, Provenance, Release, Releases};
use super::record::*;
use super::restoring::Continuity;
use super::scaling::keep_replicas;
use super::service::{Pin, Service};
use super::switching::SavedProjects;
use crate::blocks::{BlockError, BlockReader, BlockWriter};
use crate::container::ContainerSpec;
use crate::operations::{
    CopyId, CopyState, KEPT_MAX, Kept, Occasion, OperationId, Operations, ScaleChange, SessionId,
};
use crate::scaling::ScaleError;
use crate::sessions::{Sessions, rename_volume};

/// The addresses of a partition that services can get. The others end with 0 or 255, or are that of
/// the name server.
fn usable_addresses() -> impl Iterator<Item = u16> {
    (1..=254).chain(257..=509)
}

/// What a command may use besides its project.
pub(crate) struct Surroundings<'a> {
    pub(crate) occasion: Occasion,
    pub(crate) level: FormatLevel,
    pub(crate) operations: &'a mut Operations,
    pub(crate) sessions: &'a Sessions,
}

impl Surroundings<'_> {
    /// Whether a job works on the runs with volumes.
    pub(super) fn has_job(&self, name: &SessionId) -> bool {
        let job = self.sessions.get(name).and_then(|session| session.job.as_ref());
        job.is_some_and(|job| self.level < FormatLevel::V0_26 || !job.awaits_start())
    }

    /// A container with the names that restores have given to the project's volumes.
    pub(super) fn with_present_volumes(
        &self,
        name: &SessionId,
        mut container: ContainerSpec,
    ) -> ContainerSpec {
        let renamed = self.sessions.get(name).into_iter().flat_map(|session| &session.volumes);
        renamed.for_each(|(given, on_engine)| rename_volume(&mut container, given, on_engine));
        container
    }
}

/// The records of a group's projects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Projects {
    pub(super) records: BTreeMap<SessionId, CowBox<Project>>,
    /// The group has had a project, so that nodes may have routes of it.
    pub(super) was_used: bool,
    /// Encoded since release 0.18.0. None is empty.
    releases: BTreeMap<SessionId, Releases>,
    /// Encoded since release 0.26.0.
    pub(super) saved: SavedProjects,
}

impl Projects {
    pub(crate) fn apply(
        &mut self,
        around: &mut Surroundings<'_>,
        name: SessionId,
        change: ProjectChange,
    ) -> ProjectReply {
        if !name.is_valid() || name.partition() != around.occasion.id.partition {
            return Err(invalid("the project belongs to another partition"));
        }
        self.note_completed(&name, around.operations, (around.level, around.occasion.now));
        let (revision, is_forgotten) = match change {
            ProjectChange::Deploy(deployment) => (self.deploy(around, &name, *deployment)?, false),
            ProjectChange::Remove { forgets_data } => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                let removal = project.removal_of(around.operations);
                project.begin(Phase::Removed, Vec::new(), around.occasion);
                if around.level >= FormatLevel::V0_29 && !forgets_data {
                    **project.removal = removal;
                }
                (project.previous, project.standby) = (None, None);
                project.trials.clear();
                project.begin_anew(around);
                project.completed.clear();
                project.scaled.clear();
                project.cancel_one_offs(around, |_| true);
                *project.daily =
                    Daily { one_offs: std::mem::take(&mut project.daily.one_offs), ..Daily::default() };
                project.note_jobs(&[], around.occasion.unix_ms);
                self.releases.remove(&name);
                project.data.retain(|_, _| !forgets_data);
                (project.revision, false)
            }
            ProjectChange::Steps { edits, steps } => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                let ends = project.phase == Phase::Removed && steps.contains(&Step::Finish);
                let was_rolling = project.phase.is_rolling();
                project.take_steps(around, edits, steps)?;
                if was_rolling && !project.phase.is_rolling() {
                    project.close_entry(self.releases.entry(name.clone()).or_default());
                }
                (project.revision, ends && project.can_be_forgotten())
            }
            ProjectChange::Daily(change) => (self.change_daily(around, &name, *change)?, false),
            ProjectChange::Stage { job, project } => (self.stage(around, &name, job, *project)?, false),
            ProjectChange::Spots { node, reports } => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                project.note_reports(around, node, reports)?;
                (project.revision, false)
            }
            ProjectChange::Survey { edits, survey } => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                project.take_survey(around, edits, survey)?;
                (project.revision, false)
            }
            ProjectChange::ForgetPaths(paths) => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                project.survey.paths.retain(|path, _| !paths.contains(path));
                project.edits += 1;
                (project.revision, false)
            }
            ProjectChange::Part { removed, parting } => {
                (self.give_up_data(around, &name, removed, &parting)?, false)
            }
            ProjectChange::LeavePaths => {
                let project = self.records.get_mut(&name).ok_or(ProjectError::Unknown)?;
                project.follow_paths(None);
                (project.revision, false)
            }
        };
        if around.level >= FormatLevel::V0_26 {
            self.get_mut(&name).into_iter().for_each(Project::unpin_disposable_paths);
        }
        self.releases.retain(|_, releases| !releases.is_empty());
        if is_forgotten {
            self.records.remove(&name);
        }
        Ok(revision)
    }

    /// Must precede every command that can remove or replace runs of the project.
    pub(crate) fn note_completed(
        &mut self,
        name: &SessionId,
        operations: &Operations,
        (level, now): (FormatLevel, LogTime),
    ) {
        let Some(project) = self.get_mut(name).filter(|_| level >= FormatLevel::V0_15) else {
            return;
        };
        let before = project.completed.0.clone();
        project.note_completed(operations);
        if level >= FormatLevel::V0_16 {
            let (completed, times) = (&project.completed, &mut project.continuity.completed_at);
            times.retain(|version, _| completed.contains(version));
            times.extend(completed.iter().filter(|it| !before.contains(it)).map(|version| (*version, now)));
        }
    }

    fn deploy(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        mut new: Deployment,
    ) -> ProjectReply {
        new.check(name)?;
        let mut project = self.get(name).cloned().unwrap_or_else(|| Project::named(name.clone()));
        let from = new.provenance.take().unwrap_or_default();
        if project.revision != new.after
            || !project.allows(&from.cause, &Vec::from_iter(around.operations.of_project(name)))
        {
            return Err(ProjectError::Outdated);
        }
        // A host may have reported a write since the deploy was prepared.
        project.stores.declare(&new.services, around.sessions.get(name));
        new.services.iter_mut().for_each(|service| project.stores.give_to(service));
        keep_replicas(Some(&project), &mut new.services);
        project.take_policies(&new.services, around.occasion.id);
        self.check_room(around.operations, &project, &new)?;
        let addresses = self.addresses_for(&project, &new.services)?;
        if new.abandons_data || project.revision == 0 {
            project.begin_anew(around);
        }
        project.continuity.patience = new.patience.unwrap_or(project.continuity.patience);
        if new.abandons_data {
            project.abandon_data(around)?;
        }
        if around.level >= FormatLevel::V0_17 {
            project.note_deployer(&new.services, around.operations);
        }
        let is_repeated = project.phase == Phase::Deploying && project.services == new.services;
        if is_repeated {
            project.edits += 1;
        } else {
            match around.level >= FormatLevel::V0_18 {
                true => {
                    self.begin_with_history(&mut project, around, (new.services, new.abandons_data), &from)
                }
                false => project.begin(Phase::Deploying, new.services, around.occasion),
            }
            if around.level >= FormatLevel::V0_15 {
                project.review_copies(around.operations);
            }
            project.try_unchanged(around.operations);
        }
        if let Some(node) = *new.take_over {
            project.stores.take_over = Some(node);
            // So a failure removes all containers, and those of Compose can return.
            project.previous.get_or_insert_default();
        }
        project.share_stores(around.operations, around.sessions.get(name));
        for (pin, node) in new.found {
            project.data.entry(pin).or_insert(node);
        }
        if around.level >= FormatLevel::V0_26 {
            project.unpin_disposable_paths();
            project.share_required_paths(around.operations);
        }
        if let Some(survey) = new.survey.take() {
            project.set_survey(survey);
        }
        project.standby.iter_mut().for_each(|standby| standby.is_ready = false);
        if project.pins().is_empty() {
            project.home = new.home.or(project.home);
        }
        (project.origin, project.addresses) = (new.origin, addresses);
        project.secrets_revision = new.secrets_revision;
        let revision = project.revision;
        self.records.insert(name.clone(), project.into());
        self.was_used = true;
        Ok(revision)
    }

    pub(super) fn begin_with_history(
        &mut self,
        project: &mut Project,
        around: &Surroundings<'_>,
        (services, is_afresh): (Vec<Service>, bool),
        from: &Provenance,
    ) {
        let (releases, old) =
            (self.releases.entry(project.name.clone()).or_default(), project.services.clone());
        project.begin_history(releases);
        project.keep_stopped(&services, &from.cause, around.operations);
        project.owe_hooks(&services, &from.cause, is_afresh);
        project.begin(Phase::Deploying, services, around.occasion);
        if let Cause::Rollback { to } = from.cause
            && let Some(release) = project.deploy_entry(to).and_then(|entry| releases.get(&entry.content))
        {
            project.count_as_completed(release);
        }
        project.open_entry(&old, from);
        project.note_cause(from);
        project.note_jobs(&old, around.occasion.unix_ms);
    }

    /// A project that follows a repository has a record before its first deploy.
    fn change_daily(
        &mut self,
        around: &mut Surroundings<'_>,
        name: &SessionId,
        change: DailyChange,
    ) -> ProjectReply {
        if matches!(change, DailyChange::Automation(AutomationChange::Follow(..))) {
            self.check_count(around.operations, name)?;
            self.records.entry(name.clone()).or_insert_with(|| Project::named(name.clone()).into());
            self.was_used = true;
        }
        self.records.get_mut(name).ok_or(ProjectError::Unknown)?.change_daily(around, change)
    }

    fn check_count(&self, operations: &Operations, name: &SessionId) -> Result<(), ProjectError> {
        let most = operations.limit(PROJECTS_MAX);
        match self.records.contains_key(name) || self.records.len() < most {
            true => Ok(()),
            false => Err(invalid(format!(
                "the project's group has {most} projects, its limit: choose another name"
            ))),
        }
    }

    pub(super) fn check_room(
        &self,
        operations: &Operations,
        project: &Project,
        new: &Deployment,
    ) -> Result<(), ProjectError> {
        self.check_count(operations, &project.name)?;
        let pins =
            new.services.iter().flat_map(Service::pins).chain(new.found.iter().map(|(pin, _)| pin.clone()));
        let pins: BTreeSet<Pin> = pins.chain(project.data.keys().cloned()).collect();
        if pins.len().max(project.stores.len()) > PINS_MAX
            || pins.iter().any(|pin| pin.to_string().len() > 1_024)
        {
            return Err(invalid("a project can have 512 volumes and folders, with paths of 1,000 bytes"));
        }
        let is_running = |service: &&Service| {
            operations
                .of_project(&project.name)
                .filter_map(Kept::service)
                .any(|it| it.version == service.version())
        };
        match operations.kept().len() + new.services.iter().filter(|it| !is_running(it)).count()
            > operations.limit(KEPT_MAX)
        {
            true => Err(operations.full().into()),
            false => Ok(()),
        }
    }

    /// A service keeps its address for as long as it exists.
    pub(super) fn addresses_for(
        &self,
        project: &Project,
        services: &[Service],
    ) -> Result<BTreeMap<String, u16>, ProjectError> {
        let neighbours = self.all().filter(|other| other.name.partition() == project.name.partition());
        let used: BTreeSet<u16> = neighbours.flat_map(|other| other.addresses.values().copied()).collect();
        let mut free = usable_addresses().filter(|number| !used.contains(number));
        let mut addresses = project.addresses.clone();
        for service in services.iter().filter(|service| !project.addresses.contains_key(&service.name)) {
            let full =
                || invalid("the project's partition has no address for another service: choose another name");
            addresses.insert(service.name.clone(), free.next().ok_or_else(full)?);
        }
        Ok(addresses)
    }

    /// The runs and the services that have a policy, or had one.
    pub fn scaled_runs(&self, operations: &Operations) -> Vec<Kept> {
        let mut all = Vec::from_iter(operations.kept().filter(|it| it.scaling.is_some()).cloned());
        for project in self.all().filter(|it| !it.scaled.is_empty()) {
            let runs = Vec::from_iter(operations.of_project(&project.name));
            all.extend(project.scaled.keys().filter_map(|name| project.stand_in(name, &runs)));
        }
        all
    }

    /// `None`: `run` stands for no service. Otherwise like [`Operations::scale`].
    pub(crate) fn scale(
        &mut self,
        operations: &Operations,
        run: OperationId,
        change: &ScaleChange,
        times: (LogTime, u64),
    ) -> Option<Result<Vec<NodeId>, ScaleError>> {
        let named = self
            .scaled_runs(operations)
            .into_iter()
            .find(|it| it.run == run)
            .or(operations.kept_run(run).cloned())?;
        let (project, service) = (self.records.get_mut(&named.session)?, &named.service()?.service);
        let kept = project
            .stand_in(service, &Vec::from_iter(operations.of_project(&named.session)))
            .ok_or(ScaleError::Unknown);
        Some(kept.and_then(|kept| project.scale(service, &kept, change, times)).map(|()| Vec::new()))
    }

    /// By name.
    pub fn all(&self) -> impl Iterator<Item = &Project> {
        self.records.values().map(|it| &**it)
    }

    /// The project of this session.
    pub fn get(&self, name: &SessionId) -> Option<&Project> {
        self.records.get(name).map(|it| &**it)
    }

    /// What a good deploy of a project has run, if that is kept.
    pub fn release(&self, name: &SessionId, revision: u64) -> Option<&Release> {
        self.releases.get(name)?.get(&self.get(name)?.deploy_entry(revision)?.content)
    }

    pub(crate) fn of_one(project: Option<Project>) -> Self {
        Self {
            records: project.into_iter().map(|it| (it.name.clone(), it.into())).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn get_mut(&mut self, name: &SessionId) -> Option<&mut Project> {
        self.records.get_mut(name).map(|it| &mut **it)
    }

    /// Adds a project that the group has lost. Returns false if it is invalid, or there is no room.
    pub(crate) fn revive(&mut self, operations: &Operations, mut project: Project, now: LogTime) -> bool {
        let is_whole = project.all_services().all(|service| service.container.service.is_some());
        // A project that was deployed since may have got its addresses.
        let neighbours = self.all().filter(|other| other.name.partition() == project.name.partition());
        let used: BTreeSet<u16> = neighbours.flat_map(|other| other.addresses.values().copied()).collect();
        let mut free = usable_addresses()
            .filter(|it| !used.contains(it) && !project.addresses.values().any(|own| own == it));
        let moved: Vec<_> = project
            .addresses
            .iter()
            .filter(|(_, it)| used.contains(it))
            .map(|(name, _)| (name.clone(), free.next()))
            .collect();
        let is_full = self.records.len() >= operations.limit(PROJECTS_MAX);
        if !is_whole || is_full || moved.iter().any(|(_, number)| number.is_none()) {
            return false;
        }
        project.addresses.extend(moved.into_iter().filter_map(|(name, number)| Some((name, number?))));
        (project.began, project.changed, self.was_used) = (now, now, true);
        project.daily.deploys.iter_mut().for_each(|entry| entry.archives = None);
        self.records.insert(project.name.clone(), project.into());
        true
    }

    /// The same in place of the project's present record, which stays if that fails.
    pub(crate) fn replace(&mut self, operations: &Operations, project: Project, now: LogTime) -> bool {
        let (name, former) = (project.name.clone(), self.records.remove(&project.name));
        let is_replaced = self.revive(operations, project, now);
        match is_replaced {
            true => drop(self.releases.remove(&name)),
            false => self.records.extend(former.map(|it| (name, it))),
        }
        is_replaced
    }

    /// Follows a job of a project's session, which may have replaced runs.
    pub(crate) fn follow_session(&mut self, name: &SessionId, operations: &mut Operations, all: &Sessions) {
        self.records.get_mut(name).into_iter().for_each(|it| it.share_stores(operations, all.get(name)));
    }

    /// Whether the group has, or ever had, a project.
    pub fn was_used(&self) -> bool {
        self.was_used
    }

    pub(crate) fn answer(
        &self,
        now: LogTime,
        (operations, sessions): (&Operations, &Sessions),
        read: &ProjectRead,
    ) -> Option<ProjectInfo> {
        let project = match read {
            ProjectRead::One(name) => self.records.get(name)?,
            ProjectRead::Replaced { name, switch } => return self.replaced_info(name, *switch, now),
            ProjectRead::After(name) => {
                let from = name.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
                self.records.range((from, Bound::Unbounded)).next()?.1
            }
        };
        let job = sessions.get(&project.name).and_then(|session| session.job.as_ref());
        // Only nodes of release 0.16.0 can read the holders.
        let is_0_16 = *project.continuity != Continuity::default();
        let newest = sessions.get(&project.name).filter(|_| is_0_16).and_then(|session| session.newest());
        Some(ProjectInfo {
            project: project.clone(),
            runs: operations.of_project(&project.name).cloned().collect(),
            holders: newest.iter().flat_map(|point| point.complete()).collect::<Vec<_>>().into(),
            has_job: job.is_some_and(|job| project.startup.is_none() || !job.awaits_start()),
            one_offs: operations.one_offs_of(&project.name).cloned().collect::<Vec<_>>().into(),
            is_held: job.is_some_and(|job| job.holds_runs),
            now,
        })
    }

    /// The projects of these partitions.
    pub(crate) fn part(&self, range: PartitionRange) -> Self {
        let mut part = self.clone();
        part.records.retain(|name, _| range.contains(name.partition()));
        part.releases.retain(|name, _| range.contains(name.partition()));
        part.saved.retain(|name, _| range.contains(name.partition()));
        part
    }

    pub(crate) fn write(&self, out: &mut BlockWriter) {
        out.record(&(self.records.len() as u32, self.was_used));
        self.all().for_each(|project| out.record(project));
    }

    pub(crate) fn read(range: PartitionRange, from: &mut BlockReader<'_>) -> Result<Self, BlockError> {
        let truncated = || BlockError::Invalid("the projects are truncated".to_owned());
        let ((count, was_used), mut records) =
            (from.record::<(u32, bool)>()?.ok_or_else(truncated)?, BTreeMap::new());
        for _ in 0..count {
            let project: Project = from.record()?.ok_or_else(truncated)?;
            let name = project.name.clone();
            let is_whole = project.all_services().all(|service| service.container.service.is_some());
            if !is_whole
                || !range.contains(name.partition())
                || records.insert(name.clone(), project.into()).is_some()
            {
                return Err(BlockError::Invalid(format!(
                    "project {name} is damaged, in the wrong group, or twice"
                )));
            }
        }
        Ok(Self { records, was_used, ..Self::default() })
    }

    pub(crate) fn write_releases(&self, out: &mut BlockWriter) {
        out.record(&(self.releases.values().map(Releases::len).sum::<usize>() as u32));
        for (name, releases) in &self.releases {
            releases.iter().for_each(|(content, release)| out.record(&(name, content, release)));
        }
    }

    pub(crate) fn read_releases(&mut self, from: &mut BlockReader<'_>) -> Result<(), BlockError> {
        let damaged = || BlockError::Invalid("the history of a project is truncated or damaged".to_owned());
        for _ in 0..from.record::<u32>()?.ok_or_else(damaged)? {
            let (name, content, release): (SessionId, u64, Release) = from.record()?.ok_or_else(damaged)?;
            if release.services.iter().any(|service| service.container.service.is_none()) {
                return Err(damaged());
            }
            self.releases.entry(name).or_default().insert(content, release);
        }
        Ok(())
    }
}

impl Project {
    fn begin(&mut self, phase: Phase, services: Vec<Service>, Occasion { now, unix_ms, .. }: Occasion) {
        (self.phase, self.services, self.revision, self.edits) =
            (phase, services, self.revision + 1, self.edits + 1);
        (self.began, self.changed, self.unix_ms) = (now, now, unix_ms);
        (self.failure, self.refusal) = (None, None);
        self.unready.clear();
        self.canaries.clear();
        self.removal = Default::default();
        self.forget_startup_failures();
    }

    /// A deploy by another user leaves the containers as they are. Its limits hold for the next
    /// ones.
    fn note_deployer(&mut self, services: &[Service], operations: &mut Operations) {
        if self.revision == 0 {
            *self.owner = services.iter().find_map(|it| it.container.owner()).unwrap_or_default().to_owned();
        }
        for container in operations.containers_of_project(&self.name) {
            let version = container.service.as_ref().map(|setup| setup.version);
            if let Some(same) = services.iter().find(|it| Some(it.version()) == version) {
                container.confine_like(&same.container);
            }
        }
    }

    fn begin_anew(&mut self, around: &Surroundings<'_>) {
        if around.level >= FormatLevel::V0_16 {
            self.continuity.begun = around.occasion.now;
        }
    }

    /// A deploy has succeeded only if the containers that it leaves alone are healthy too.
    fn try_unchanged(&mut self, operations: &Operations) {
        self.trials.retain(|_, trial| trial.kind != TrialKind::Unchanged);
        let included = self.services.iter().filter(|it| !it.setup().compose.is_left_alone);
        let runs = included.filter_map(|it| current_run(self, it, operations.of_project(&self.name)));
        let copies = runs.filter(|run| !run.stopped).flat_map(|run| {
            let running = run.wanted().filter(|(_, copy)| !matches!(copy.state, CopyState::Exited { .. }));
            running.map(|(copy, _)| CopyId { run: run.run, copy: copy as u32 })
        });
        for copy in copies.collect::<Vec<_>>() {
            self.trials.entry(copy).or_insert(Trial { kind: TrialKind::Unchanged, is_hidden: false });
        }
    }

    fn abandon_data(&mut self, around: &mut Surroundings<'_>) -> Result<(), ProjectError> {
        if around.has_job(&self.name) {
            return Err(ProjectError::Busy);
        }
        let is_0_15 = around.level >= FormatLevel::V0_15;
        let jobs = if is_0_15 { self.forget_jobs(around.operations) } else { Vec::new() };
        let with_volumes = around.operations.of_project(&self.name).filter(|run| !run.volumes().is_empty());
        let copies = with_volumes
            .flat_map(|run| run.wanted().map(|(copy, _)| CopyId { run: run.run, copy: copy as u32 }));
        for copy in copies.chain(jobs).collect::<BTreeSet<_>>() {
            around.operations.release_copy(copy, around.occasion);
            self.trials.remove(&copy);
        }
        self.data.clear();
        Ok(())
    }
}
