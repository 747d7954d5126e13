//! Asks the hosts what they have at the absolute paths of projects, and puts changes on record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use longshore_core::{FormatLevel, Instant, NodeId, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::projects::*;

use super::calls::Call;
use super::{LOOKS_AT_ONCE, Projects};

const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// Between two surveys of a project: this long, or a second for each host.
const SURVEY_INTERVAL: Duration = Duration::from_secs(15);
/// Most hosts times paths in one survey, which bounds its record.
const ANSWERS_MAX: usize = 8_192;

/// A change of this makes a survey due at once.
#[derive(PartialEq, Eq)]
struct Basis {
    revision: u64,
    home: Option<NodeId>,
    hosts: usize,
}

fn needs_surveys(project: &Project) -> bool {
    *project.survey != HostSurvey::default()
        || !project.surveyed_paths().is_empty()
        || project.services.iter().any(Service::starts_containers)
        || !project.disposable_pins().is_empty()
}

impl Projects {
    /// Keeps the surveys in the groups that this node leads up to date. Never returns.
    pub(crate) async fn keep_surveys(self: Arc<Self>) {
        let mut last: BTreeMap<SessionId, (Basis, Instant)> = BTreeMap::new();
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            let infos = self.led_projects_with_surveys();
            last.retain(|name, _| infos.iter().any(|info| info.project.name == *name));
            if infos.is_empty() {
                continue;
            }

            let hosts = self.living_members().len();
            let interval = SURVEY_INTERVAL.max(Duration::from_secs(hosts as u64));
            for info in infos {
                let name = info.project.name.clone();
                let basis = Basis { revision: info.project.revision, home: info.project.home, hosts };
                if last.get(&name).is_some_and(|(known, at)| *known == basis && at.elapsed() < interval) {
                    continue;
                }
                let survey = self.survey_hosts(&info).await;
                if self.record_survey(&info.project, survey).await {
                    last.insert(name, (basis, Instant::now()));
                }
            }
        }
    }

    fn led_projects_with_surveys(&self) -> Vec<ProjectInfo> {
        let mut infos = Vec::new();
        for (_, replica) in self.parts.replicas.led() {
            let now = replica.log_time();
            replica.with_state(|state| {
                let projects = state.projects().all().filter(|project| needs_surveys(project));
                infos
                    .extend(projects.filter_map(|it| state.project(now, &ProjectRead::One(it.name.clone()))));
            });
        }
        infos
    }

    fn living_members(&self) -> Vec<NodeId> {
        let core = &self.parts.core;
        let mut members =
            core.group.with_state(|state| Vec::from_iter(state.membership.members().map(|it| it.id)));
        members.retain(|node| core.is_alive(*node));
        members
    }

    fn knows_surveys(&self) -> bool {
        self.parts.core.formats.agreed() >= FormatLevel::V0_26
    }

    /// What the hosts have at a project's paths. `first`: those to ask if not all can be.
    pub(crate) async fn ask_for_paths(&self, project: &Project, first: &[NodeId]) -> PathAnswers {
        let paths = Vec::from_iter(project.surveyed_paths());
        if paths.is_empty() || !self.knows_surveys() {
            return PathAnswers::new();
        }
        let mut nodes = self.living_members();
        nodes.sort_by_cached_key(|node| first.iter().position(|it| it == node).unwrap_or(usize::MAX));
        nodes.truncate(ANSWERS_MAX.div_ceil(paths.len()));

        let paths = &paths;
        let ask = |node| async move {
            let contents: Option<BTreeMap<String, PathContent>> =
                self.ask(node, Call::Paths(paths.clone())).await?;
            Some((node, contents?))
        };
        let answers = stream::iter(nodes).map(ask).buffer_unordered(LOOKS_AT_ONCE);
        answers.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// The survey of a project as of now. For a host that does not answer, the record counts.
    pub(crate) async fn survey_hosts(&self, info: &ProjectInfo) -> HostSurvey {
        let project = &*info.project;
        if !needs_surveys(project) || !self.knows_surveys() {
            return project.survey.0.clone();
        }
        let mut first = Vec::from_iter(project.intended_home());
        first.extend(project.standby.map(|standby| standby.node));
        first.extend(info.holders.iter());
        first.extend(info.runs.iter().flat_map(|run| &run.copies).map(|copy| copy.node));
        let answers = self.ask_for_paths(project, &first).await;

        let mut survey = project.survey_after(&info.runs, &self.hosts().candidates, &answers);
        if let Some(volumes) = self.ask_for_foreign_volumes(project).await {
            survey.foreign_volumes = volumes;
        }
        survey
    }

    /// During a take-over, the containers with the project's label are those of Compose.
    async fn ask_for_foreign_volumes(&self, project: &Project) -> Option<BTreeSet<String>> {
        if !project.services.iter().any(Service::starts_containers) || project.stores.take_over.is_some() {
            return None;
        }
        let home = project.home.filter(|home| self.parts.core.is_alive(*home))?;
        let networks = Vec::from_iter(Neighbour::networks_of(&project.services));
        self.ask(home, Call::ForeignVolumes { project: project.name.to_string(), networks }).await?
    }

    /// Returns whether the record has the survey. The command also frees a project from the paths
    /// with `backup: false` that an earlier release has pinned.
    pub(crate) async fn record_survey(&self, project: &Project, survey: HostSurvey) -> bool {
        if !self.knows_surveys() {
            return false;
        }
        if survey == *project.survey && project.disposable_pins().is_empty() {
            return true;
        }
        let change = ProjectChange::Survey { edits: project.edits, survey };
        matches!(
            self.router.change_project(&project.name, change, self.parts.core.me.into()).await,
            Ok(Ok(_))
        )
    }
}
