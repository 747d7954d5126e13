//! Reads projects and runs from their groups, in the form in which a forecast rehearses with them.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use futures_util::future::{try_join3, try_join4};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, GroupId, Runtime};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::partition::PartitionId;
use longshore_model::projects::{Project, ProjectInfo, cache_name};
use longshore_model::rehearsal::Rehearsal;
use longshore_model::sessions::{Session, SessionInfo, SessionRead};
use longshore_what_if::Application;

use super::survey::answers;
use crate::service::NodeApi;

/// With more companions, it takes fewer messages to read whole groups.
const COMPANIONS_MAX: usize = 16;

/// What several reads of one group have returned.
struct GroupRecords {
    group: GroupId,
    /// No later than the group's present time.
    now: LogTime,
    runs: Vec<Kept>,
    projects: Vec<ProjectInfo>,
    sessions: Vec<SessionInfo>,
}

impl NodeApi {
    /// The applications of a group, after the group and the number of its keys.
    pub(super) async fn read_group(&self, group: GroupId) -> Option<(GroupId, u64, Vec<Application>)> {
        let router = &self.router;
        let first = PartitionId(*router.groups().ok()?.partitions_of(group)?.start());
        let only_this = [group];
        let reads = try_join4(
            router.status(group),
            router.kept_at(first),
            router.projects_of(&only_this),
            router.sessions_at(first, None),
        );
        let (status, runs, projects, sessions) = Box::pin(reads).await.ok()?;
        let records = GroupRecords { group, now: status.time, runs, projects, sessions };
        Some((group, status.keys.keys, self.applications_of(records)))
    }

    /// The project `name`, and those that move with it. One whose group does not answer is left
    /// out. `None`: the forecast needs all projects.
    pub(super) async fn project_with_companions(&self, name: &SessionId) -> Option<Vec<Application>> {
        let neighbourhood = self.work.projects.neighbours();
        let own = neighbourhood.all().iter().find(|project| project.name == name.as_str());
        let companions = own.map(|own| own.companions(neighbourhood.all())).unwrap_or_default();
        if !self.router.knows(FormatLevel::V0_31) || companions.len() > COMPANIONS_MAX {
            return None;
        }

        let mut names = vec![name.clone()];
        names.extend(companions.iter().filter_map(|other| other.name.parse().ok()));
        let asked = names.iter().map(|name| self.read_project(name).boxed());
        let all = answers(asked.collect()).await;
        // The routes, from which the companions come, may lag behind a deploy.
        let has_known_networks = |project: &Project| {
            let known = neighbourhood.all().iter().find(|other| other.name == project.name.as_str());
            let recorded = project.neighbour().filter(|own| own.home.is_some());
            recorded.is_none_or(|own| known.is_some_and(|known| known.networks == own.networks))
        };
        // The way back of an exclusive project is `node rm`, which any other's data can prevent.
        let needs_no_other = |project: &Project| !project.is_exclusive() && has_known_networks(project);
        all.iter().filter_map(|application| application.copy.project()).all(needs_no_other).then_some(all)
    }

    async fn read_project(&self, name: &SessionId) -> Option<Application> {
        let router = &self.router;
        let group = router.groups().ok()?.group_of(name.partition());
        if router.has_lost_quorum(group) {
            return None;
        }
        let session = SessionRead::One { name: name.clone(), with_values: false };
        let reads = try_join3(
            router.plain_runs(name),
            router.project(name),
            router.sessions(name.partition(), session),
        );
        let (runs, project, sessions) = Box::pin(reads).await.ok()?;
        let project = project.filter(|info| !info.project.is_test())?;
        let records = GroupRecords { group, now: project.now, runs, projects: vec![project], sessions };
        self.applications_of(records).pop()
    }

    fn applications_of(&self, records: GroupRecords) -> Vec<Application> {
        let mut now = records.now;
        let mut all: BTreeMap<SessionId, (Option<Project>, Vec<Kept>)> = BTreeMap::new();
        for run in records.runs {
            all.entry(run.session.clone()).or_default().1.push(run);
        }
        // The runs that come with a project are of the same moment as its record.
        for info in records.projects {
            let (project, runs) = all.entry(info.project.name.clone()).or_default();
            runs.retain(|run| run.service().is_none() && !run.is_one_off());
            runs.extend(info.runs.into_iter().chain(info.one_offs.0));
            *project = Some(info.project.into_inner());
            now = now.max(info.now);
        }
        let mut sessions = BTreeMap::new();
        for info in records.sessions {
            now = now.max(info.now);
            sessions.insert(info.session.name.clone(), info.session);
        }

        let applications = all.into_iter().map(|(name, (project, runs))| {
            let caches = project.as_ref().map(|project| self.groups_of_caches(project)).unwrap_or_default();
            let session = sessions.remove(&name).unwrap_or_else(|| Session::named(name));
            let copy =
                Rehearsal { unix_ms: Runtime::unix_time_ms(), ..Rehearsal::new(session, project, runs, now) };
            Application { caches, ..Application::new(copy, records.group) }
        });
        applications.collect()
    }

    /// For each service in whose place a namespace answers: the group of that namespace.
    fn groups_of_caches(&self, project: &Project) -> BTreeMap<String, GroupId> {
        let caches = project.services.iter().filter(|service| service.cache.is_some());
        let with_group = caches.filter_map(|service| {
            let namespace = cache_name(project.name.as_str(), &service.name);
            let partition =
                self.core.group.with_state(|state| Some(state.wholes.get(&namespace)?.partition))?;
            Some((service.name.clone(), self.router.groups().ok()?.group_of(partition)))
        });
        with_group.collect()
    }
}
