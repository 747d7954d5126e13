//! Asks the hosts what they have at the absolute paths of projects, and puts the answers on record
//! as the project's *survey*.
//!
//! A dead host cannot tell what it had at a path. So the survey is taken beforehand, and shows on
//! which other hosts the project could come back.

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

/// What a survey was taken for. A change of it makes the next survey due at once.
#[derive(PartialEq, Eq)]
struct SurveyInputs {
    revision: u64,
    home: Option<NodeId>,
    host_count: usize,
}

/// The last survey of a project that is on record.
struct LastSurvey {
    inputs: SurveyInputs,
    recorded: Instant,
}

/// Whether a survey could find anything, or the record has something that a survey must update.
fn needs_surveys(project: &Project) -> bool {
    *project.survey != HostSurvey::default()
        || !project.surveyed_paths().is_empty()
        || project.services.iter().any(Service::starts_containers)
        || !project.disposable_pins().is_empty()
}

impl Projects {
    /// Keeps the surveys (which hosts have a project's absolute paths) up to date, in the groups
    /// that this node leads. Never returns.
    pub(crate) async fn keep_surveys(self: Arc<Self>) {
        let mut last_surveys: BTreeMap<SessionId, LastSurvey> = BTreeMap::new();
        loop {
            Runtime::sleep(PASS_INTERVAL).await;
            let infos = self.led_projects_with_surveys();
            last_surveys.retain(|name, _| infos.iter().any(|info| info.project.name == *name));
            if infos.is_empty() {
                continue;
            }

            let host_count = self.living_members().len();
            // A survey asks many hosts, so the interval grows with the fleet: a second for each
            // host.
            let interval = SURVEY_INTERVAL.max(Duration::from_secs(host_count as u64));
            for info in infos {
                let name = info.project.name.clone();
                let inputs =
                    SurveyInputs { revision: info.project.revision, home: info.project.home, host_count };
                let is_fresh = last_surveys
                    .get(&name)
                    .is_some_and(|last| last.inputs == inputs && last.recorded.elapsed() < interval);
                if is_fresh {
                    continue;
                }
                let survey = self.survey_hosts(&info).await;
                if self.record_survey(&info.project, survey).await {
                    last_surveys.insert(name, LastSurvey { inputs, recorded: Instant::now() });
                }
            }
        }
    }

    /// The projects that need a survey of their absolute paths, in the groups that this node leads.
    fn led_projects_with_surveys(&self) -> Vec<ProjectInfo> {
        let mut infos = Vec::new();
        for (_, replica) in self.parts.replicas.led() {
            let now = replica.log_time();
            replica.with_state(|state| {
                for project in state.projects().all().filter(|project| needs_surveys(project)) {
                    infos.extend(state.project(now, &ProjectRead::One(project.name.clone())));
                }
            });
        }
        infos
    }

    fn living_members(&self) -> Vec<NodeId> {
        let mut members = self.member_ids();
        members.retain(|node| self.parts.core.is_alive(*node));
        members
    }

    /// Whether the format level that the fleet has agreed on includes surveys.
    fn knows_surveys(&self) -> bool {
        self.parts.core.formats.agreed() >= FormatLevel::V0_26
    }

    /// What the hosts have at a project's paths. If there are too many hosts to ask all, those in
    /// `first` have priority.
    pub(crate) async fn ask_for_paths(&self, project: &Project, first: &[NodeId]) -> PathAnswers {
        let paths = Vec::from_iter(project.surveyed_paths());
        if paths.is_empty() || !self.knows_surveys() {
            return PathAnswers::new();
        }
        let mut nodes = self.living_members();
        nodes.sort_by_cached_key(|node| {
            first.iter().position(|preferred| preferred == node).unwrap_or(usize::MAX)
        });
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

    /// Asks the hosts about a project's absolute paths, and returns the updated survey. A host that
    /// does not answer keeps its entries from the record.
    pub(crate) async fn survey_hosts(&self, info: &ProjectInfo) -> HostSurvey {
        let project = &*info.project;
        if !needs_surveys(project) || !self.knows_surveys() {
            return HostSurvey::clone(&project.survey);
        }

        // If not all hosts can be asked, these come first: the project's host, its standby, and the
        // hosts with its newest recovery point or its containers.
        let mut first = Vec::from_iter(project.intended_home());
        first.extend(project.standby.map(|standby| standby.node));
        first.extend(info.holders.iter());
        first.extend(info.runs.iter().flat_map(|run| &run.copies).map(|copy| copy.node));
        let answers = self.ask_for_paths(project, &first).await;

        let mut survey = project.survey_after(&info.runs, &self.hosts().candidates, &answers);
        // Services may start containers themselves, whose volumes the fleet does not manage.
        if let Some(volumes) = self.ask_for_foreign_volumes(project).await {
            survey.foreign_volumes = volumes;
        }
        survey
    }

    /// For a project whose services start containers themselves: the volumes of those containers,
    /// which are outside the fleet. `None`: unknown. During a take-over nobody is asked, since the
    /// containers with the project's label are then those of Compose.
    async fn ask_for_foreign_volumes(&self, project: &Project) -> Option<BTreeSet<String>> {
        if !project.services.iter().any(Service::starts_containers) || project.stores.take_over.is_some() {
            return None;
        }
        let home = project.home.filter(|home| self.parts.core.is_alive(*home))?;
        let networks = Vec::from_iter(Neighbour::networks_of(&project.services));
        self.ask(home, Call::ForeignVolumes { project: project.name.to_string(), networks }).await?
    }

    /// Proposes the survey if it differs from the record. Returns whether the record has it.
    ///
    /// It also proposes an unchanged survey if the record still ties the project to a host because
    /// of paths with `backup: false`. Applying any change of the project removes those ties.
    pub(crate) async fn record_survey(&self, project: &Project, survey: HostSurvey) -> bool {
        if !self.knows_surveys() {
            return false;
        }
        if survey == *project.survey && project.disposable_pins().is_empty() {
            return true;
        }
        let change = ProjectChange::Survey { edits: project.edits, survey };
        let replied = self.router.change_project(&project.name, change, self.parts.core.me.into()).await;
        matches!(replied, Ok(Ok(_)))
    }
}
