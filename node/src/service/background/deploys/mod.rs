//! Deploys that no user waits for: of a repository's new commits, and of newer images.
//!
//! The leader of a project's group does the work, and puts each result into the project's record.

mod git;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use longshore_api::listener::Listener;
use longshore_api::types::{ApiError, ImageStatusView};
use longshore_core::{Instant, Runtime};
use longshore_model::operations::{Kept, SessionId};
use longshore_model::projects::{
    AutomationChange, DailyChange, Principal, Project, ProjectChange, ProjectInfo, Service, UpdateOrder,
};
use tokio_util::sync::CancellationToken;

use self::git::{PollOutcome, Polls};
use crate::core::Core;
use crate::fleet::ring::{PartitionRouter, Replicas};
use crate::ports::GitRemotes;
use crate::projects::Projects;
use crate::service::keys::router_error;
use crate::service::projects::automation::FollowedCommit;
use crate::service::projects::project_error;
use crate::telemetry::faults::FaultKind;

const INTERVAL: Duration = Duration::from_secs(1);
/// Projects for which a node works at a time.
const AT_ONCE: usize = 8;
const WHY_BYTES_MAX: usize = 1_000;

/// The calls of the API that automatic deploys need. They pass the same checks as a user's deploy.
pub(in crate::service) trait DeployApi: Send + Sync {
    /// The project as the leader of its group has it.
    fn read_project<'a>(&'a self, name: &'a SessionId) -> BoxFuture<'a, Result<ProjectInfo, ApiError>>;

    /// The API with the present rights of `user`, if these still allow following a repository.
    fn authorize_commits<'a>(
        &'a self,
        project: &'a SessionId,
        user: &'a Principal,
    ) -> BoxFuture<'a, Result<Box<dyn CommitApi>, ApiError>>;

    /// Compares the image of each service with its tag in the registry. Keeps their order.
    fn look_up_tags<'a>(
        &'a self,
        info: &'a ProjectInfo,
        services: Vec<&'a Service>,
    ) -> BoxFuture<'a, Vec<ImageStatusView>>;

    /// Takes a recovery point if the update wants one, and then deploys the order's images.
    fn deploy_update<'a>(
        &'a self,
        project: &'a Project,
        order: &'a UpdateOrder,
    ) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// The API with the rights of the user who has made a project follow a repository.
pub(in crate::service) trait CommitApi: Send + Sync {
    /// Serves the client that deploys `commit`, in a task of its own, until `done` is cancelled.
    fn serve_commit(
        self: Box<Self>,
        commit: FollowedCommit,
        listener: Box<dyn Listener>,
        done: CancellationToken,
    );
}

/// Starts the automatic deploys that are due in the groups that this node leads.
pub(crate) struct AutoDeployer {
    pub(in crate::service) core: Arc<Core>,
    pub(in crate::service) replicas: Arc<Replicas>,
    pub(in crate::service) router: PartitionRouter,
    pub(in crate::service) projects: Arc<Projects>,
    pub(in crate::service) git: Arc<dyn GitRemotes>,
    pub(in crate::service) api: Arc<dyn DeployApi>,
}

/// What a project needs, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    /// Deploy the newer images that a user or a schedule has ordered.
    Update,
    /// Ask the registries whether a tag has moved.
    CheckTags,
    /// Ask the repository for its newest commit. The one that has waited longest comes first.
    Poll { last_poll: Option<Instant> },
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    action: Action,
    project: SessionId,
}

struct EndedTask {
    project: SessionId,
    /// `None`: it was no poll, or its result is not on record.
    poll: Option<PollOutcome>,
}

/// An error and its hint, as the project's record keeps them.
fn sentence(error: ApiError) -> String {
    clipped(match error.hint {
        Some(hint) => format!("{}; {hint}", error.message),
        None => error.message,
    })
}

/// Makes a reason fit into the project's record, and into one line.
fn clipped(mut why: String) -> String {
    why.truncate(why.floor_char_boundary(WHY_BYTES_MAX));
    why.replace(char::is_control, " ")
}

impl AutoDeployer {
    /// Once a second, starts the tasks that are due. Each project has at most one task at a time.
    /// Never returns.
    pub(crate) async fn run(self) {
        let mut running = FuturesUnordered::new();
        let mut busy_projects = BTreeSet::new();
        let mut polls = Polls::default();
        loop {
            // The tasks make progress only during this wait.
            let began = Instant::now();
            while let Ok(Some(EndedTask { project, poll })) =
                Runtime::timeout(INTERVAL.saturating_sub(began.elapsed()), running.next()).await
            {
                busy_projects.remove(&project);
                if let Some(outcome) = poll {
                    polls.note_end(&project, outcome);
                }
            }
            Runtime::sleep_until(began + INTERVAL).await;

            for task in self.due_tasks(&mut polls) {
                if busy_projects.len() >= AT_ONCE || !busy_projects.insert(task.project.clone()) {
                    continue;
                }
                if matches!(task.action, Action::Poll { .. }) {
                    polls.note_start(&task.project);
                }
                running.push(self.run_task(task));
            }
        }
    }

    /// What is due in the groups that this node leads. Forgets the polls of all other projects.
    fn due_tasks(&self, polls: &mut Polls) -> BTreeSet<Task> {
        let mut due = BTreeSet::new();
        let mut earlier_polls = std::mem::take(polls);
        let mut tag_checks_ms = BTreeMap::new();
        for (_, replica) in self.replicas.led() {
            replica.with_state(|state| {
                for project in state.projects().all() {
                    let name = &project.name;
                    let automation = &project.daily.automation;
                    // Keeps this project's last poll. The polls left in `earlier_polls` are
                    // dropped.
                    polls.take_over(&mut earlier_polls, name);
                    // An order names the newer images that a user or a schedule wants deployed.
                    if automation.order.is_some() {
                        due.insert(Task { action: Action::Update, project: name.clone() });
                    }

                    let is_manual = automation.git.is_none() && automation.tags.is_empty();
                    if is_manual {
                        continue;
                    }
                    let runs = Vec::from_iter(state.operations().of_project(name));
                    // Reports a fault while the automatic deploys wait for a user.
                    self.note_held_deploys(project, &runs);
                    if project.automation_waits(&runs).is_some() {
                        continue;
                    }

                    if let Some(check_ms) = updates::next_check_ms(project) {
                        tag_checks_ms.insert(name.clone(), check_ms);
                    }
                    if let Some(action) = polls.due_poll(project) {
                        due.insert(Task { action, project: name.clone() });
                    }
                }
            });
        }

        // No check of tags is due while the fleet's time is not known.
        if !tag_checks_ms.is_empty()
            && let Some(now_ms) = self.projects.fleet_unix_ms()
        {
            tag_checks_ms.retain(|_, check_ms| *check_ms <= now_ms);
            due.extend(tag_checks_ms.into_keys().map(|project| Task { action: Action::CheckTags, project }));
        }
        // While the fleet is rebuilt from a backup target, a project that the rebuild keeps from
        // starting gets no tasks.
        self.core.group.with_state(|state| due.retain(|task| !state.targets.holds(&task.project)));
        due
    }

    /// Lets `status` say that a project's automatic deploys wait for a user, for as long as they do.
    fn note_held_deploys(&self, project: &Project, runs: &[&Kept]) {
        let name = project.name.as_str();
        match project.automation_waits_for_a_user(runs) {
            Some(why) => {
                let what = format!("automatic deploys of {name} wait: {why}");
                self.core.faults.report(FaultKind::HeldDeploys, name, &what, "");
            }
            None => self.core.faults.clear(FaultKind::HeldDeploys, name),
        }
    }

    /// Carries out one task on the project's newest record. A task that fails before it has
    /// recorded its result becomes due again.
    async fn run_task(&self, Task { action, project }: Task) -> EndedTask {
        let attempt = async {
            let info = self.api.read_project(&project).await?;
            match action {
                Action::Update => Box::pin(self.carry_out_update(&info.project)).await.map(|()| None),
                Action::CheckTags => Box::pin(self.check_tags(&info)).await.map(|()| None),
                Action::Poll { .. } => Box::pin(self.poll_repository(&info.project)).await.map(Some),
            }
        };
        let poll = attempt.await.unwrap_or_else(|error| {
            tracing::debug!(%project, %error, "cannot go on with an automatic deploy; retrying");
            None
        });
        EndedTask { project, poll }
    }

    /// Puts a result into the project's record. The record refuses that of a deposed leader.
    async fn record(&self, name: &SessionId, change: AutomationChange) -> Result<(), ApiError> {
        let change = ProjectChange::Daily(Box::new(DailyChange::Automation(change)));
        let replied =
            self.router.change_project(name, change, self.core.me.into()).await.map_err(router_error)?;
        replied.map(drop).map_err(|error| project_error(name, error))
    }
}
