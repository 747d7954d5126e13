//! Begins the jobs of sessions, after it has checked all that can be checked beforehand.

mod beside_compose;
mod drafts;
mod to_the_mirror;

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::{Permission, Target};
use longshore_model::container::ContainerSpec;
use longshore_model::operations::{OperationKind, RunPlan, RunSpec, SessionId, Upkeep};
use longshore_model::projects::SavedProject;
use longshore_model::sessions::*;

use super::sessions::session_error;
use super::views::{job_name, kind_of};
use crate::points::{Duty, Failure, Restoration};
use crate::service::NodeApi;
use crate::service::keys::router_error;

/// Most nodes that are asked whether they can take a session.
const TARGETS_TRIED: usize = 3;

/// A job that has not begun.
pub(super) struct Draft {
    /// The session that will have the job.
    pub(super) info: SessionInfo,
    pub(super) task: Task,
    /// The point to restore, and its view.
    pub(super) source: Option<(Point, PointView)>,
    /// The nodes that it may go to, the best first.
    pub(super) targets: Vec<NodeId>,
    pub(super) runs: Vec<RunPlan>,
    /// The services that it deploys.
    project: Option<SavedProject>,
    discards: Vec<String>,
    /// Such discards as need no `--force`.
    remarks: Vec<String>,
    /// The retained generation that it works on.
    generation: Option<u32>,
}

pub(in crate::service) fn failed(failure: Failure) -> ApiError {
    ApiError::new(ErrorCode::Conflict, failure.text)
}

fn conflict(message: String) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}

impl Draft {
    fn new(info: SessionInfo, task: Task) -> Self {
        let runs = info.runs.iter().map(RunPlan::of).collect();
        Self {
            info,
            task,
            source: None,
            targets: Vec::new(),
            runs,
            project: None,
            discards: Vec::new(),
            remarks: Vec::new(),
            generation: None,
        }
    }

    fn name(&self) -> &SessionId {
        &self.info.session.name
    }

    fn home(&self) -> Result<Option<NodeId>, ApiError> {
        self.info.home().map_err(|error| session_error(self.name(), error))
    }

    /// Whether its point is that of another session.
    pub(super) fn is_copy(&self) -> bool {
        self.source.as_ref().is_some_and(|(_, view)| view.session != self.name().as_str())
    }

    /// The containers that it starts, by their names.
    fn containers(&self) -> BTreeMap<&str, &ContainerSpec> {
        let services = self.project.iter().flat_map(|it| &it.services).filter(|it| it.needs_image());
        let services = services.map(|service| (service.container_name.as_str(), &service.container));
        services.chain(self.runs.iter().map(|run| (run.name(), &run.spec.container))).collect()
    }

    fn needed_home(&self) -> Result<NodeId, ApiError> {
        self.home()?.ok_or_else(|| session_error(self.name(), SessionError::NoVolumes))
    }
}

impl NodeApi {
    pub(in crate::service) async fn submit_job(
        &self,
        name: SessionId,
        asked: JobSubmission,
    ) -> Result<JobPlan, ApiError> {
        // The containers that it stops may belong to other users.
        let is_harmless = asked.kind == JobKind::Point && asked.consistency != Some(PointConsistency::Stop);
        let need = if is_harmless { Permission::Run } else { Permission::Restore };
        self.permit_in(need, &name).await?;
        if asked.consistency == Some(PointConsistency::Clone) {
            self.require_format(FormatLevel::V0_21).await?;
            self.linearize().await?;
        }
        self.linearize().await?;
        if matches!(asked.kind, JobKind::Point | JobKind::Move | JobKind::Restore) {
            self.tend_project(&name).await;
        }
        let draft = match asked.kind {
            JobKind::Point => Box::pin(self.draft_point(&name, &asked)).await?,
            JobKind::Restore | JobKind::Test => self.draft_restore(name, &asked).await?,
            JobKind::Move => self.draft_move(Box::pin(self.session_with_data(&name)).await?, &asked)?,
            JobKind::Failover => self.draft_failover(self.known_session(&name, true).await?, &asked).await?,
            JobKind::Undo => self.draft_undo(self.known_session(&name, false).await?, None).await?,
            JobKind::Import => return Err(ApiError::new(ErrorCode::Invalid, "imports go to /v1/points")),
        };
        self.submit_draft(draft, need, asked).await
    }

    pub(super) async fn submit_generation_job(
        &self,
        name: SessionId,
        job: GenerationJob,
    ) -> Result<JobPlan, ApiError> {
        self.permit_in(Permission::Restore, &name).await?;
        self.linearize().await?;
        let info = self.known_session(&name, false).await?;
        let draft = match job.kind {
            JobKind::Undo => self.draft_undo(info, Some(job.generation)).await?,
            JobKind::Point => self.draft_save(info, job.generation).await?,
            _ => return Err(ApiError::new(ErrorCode::Invalid, "`kind` must be `undo` or `point`")),
        };
        let asked = JobSubmission { kind: job.kind, dry_run: job.dry_run, ..JobSubmission::default() };
        self.submit_draft(draft, Permission::Restore, asked).await
    }

    async fn submit_draft(
        &self,
        mut draft: Draft,
        need: Permission,
        asked: JobSubmission,
    ) -> Result<JobPlan, ApiError> {
        self.check_project(&draft).await?;
        self.permit_draft(need, &mut draft).await?;
        if let Some(job) = self.hasten(&draft.info, &asked).await? {
            let name = (!asked.dry_run).then(|| job_name(job.id));
            return Ok(JobPlan { job: name, ..self.plan_of(&draft, job.target)? });
        }
        // That of a silent node would only end later.
        let stuck = draft.info.session.job.as_ref().filter(|job| !self.work.points.responds(job.node()));
        if draft.info.session.job.is_some() && stuck.is_none() && !asked.dry_run {
            return Err(session_error(draft.name(), SessionError::Busy));
        }
        let project = Box::pin(self.project_to_bring_back(&draft)).await?;
        draft.targets = self.possible_homes(&draft, project.as_ref(), &asked)?;
        let target = self.first_able(&draft).await?;
        Box::pin(self.refuse_beside_compose(&draft, target)).await?;
        if draft.task != Task::Test
            && let Some(project) = &draft.project
        {
            let lost = Box::pin(self.admit_restored(draft.name(), project, asked.dry_run)).await?;
            draft.remarks.extend(lost.iter().map(|loss| format!("a check, since {loss}")));
        }
        let mut plan = self.plan_of(&draft, target)?;
        plan.discards.extend(Box::pin(self.left_behind(&draft, project.as_ref(), target)).await);
        if asked.dry_run {
            return Ok(plan);
        }
        if let Some(job) = stuck {
            let why = format!("{} does not respond", self.node_name(job.node()));
            self.cancel_unless_ended(draft.name(), job.id, why).await?;
        }
        let is_free = asked.to.is_none()
            && self.caller.rights.node_labels(need, draft.name().as_str()) == [Default::default()];
        let request = JobRequest {
            is_bounded: false.into(),
            may_retarget: is_free && matches!(asked.kind, JobKind::Move | JobKind::Failover),
            checked: Some((draft.home()?, draft.info.session.version)),
            task: draft.task,
            source: draft.source.map(|(point, _)| point),
            target: Some(target),
        };
        plan.job = Some(self.begin_with(&draft.info.session.name, request, draft.generation).await?);
        Ok(plan)
    }

    /// Leaves the targets that the client may use. A copy is checked as a new run is; other jobs
    /// bring back what the fleet has run already.
    async fn permit_draft(&self, need: Permission, draft: &mut Draft) -> Result<(), ApiError> {
        let is_copy = draft.is_copy();
        let reaches_host = is_copy && draft.containers().values().any(|it| !it.is_confined());
        let need = if reaches_host { Permission::Host } else { need };
        // The name of a test's session is not the client's choice.
        let name = match &draft.source {
            Some((_, view)) if draft.task == Task::Test => view.session.clone(),
            _ => draft.name().to_string(),
        };
        let mut allowed = draft.targets.clone();
        self.core.group.with_state(|state| {
            allowed.retain(|node| {
                let node = state.membership.get(*node).map(|it| &it.profile.labels);
                self.caller.rights.check(need, Target { session: Some(&name), node, owner: None }).is_ok()
            })
        });
        if allowed.is_empty() {
            self.permit_nodes(need, Some(&name), draft.targets.clone()).await?;
        }
        draft.targets = allowed;
        if is_copy {
            for container in draft.containers().into_values() {
                let spec =
                    RunSpec { container: container.unpinned(), name: None, copies: 1, upkeep: Upkeep::Keep };
                self.authorize(&OperationKind::Run(Box::new(spec)), draft.name()).await?;
            }
        }
        Ok(())
    }

    /// Containers of a project only run with its record, which old points and switches do not have.
    async fn check_project(&self, draft: &Draft) -> Result<(), ApiError> {
        let is_of_a_project =
            draft.runs.is_empty() || draft.runs.iter().any(|run| run.spec.container.service.is_some());
        if draft.project.is_some() {
            return Ok(());
        }
        if !is_of_a_project || !matches!(draft.task, Task::Restore | Task::Undo) {
            return Ok(());
        }
        let name = draft.name();
        let project = self.router.project(name).await.map_err(router_error)?;
        if project.is_some_and(|info| !info.project.services.is_empty()) {
            return Ok(());
        }
        let again = match &draft.source {
            Some((point, _)) => format!("longshore point restore {} --force", point.id),
            None => format!("longshore project undo {name}"),
        };
        Err(conflict(format!("the project {name} is not deployed, so nothing would use its volumes"))
            .hint(format!("deploy its compose file, and then run `{again}`")))
    }

    /// Returns the job's name.
    pub(in crate::service) async fn begin(
        &self,
        name: &SessionId,
        request: JobRequest,
    ) -> Result<String, ApiError> {
        self.begin_with(name, request, None).await
    }

    async fn begin_with(
        &self,
        name: &SessionId,
        request: JobRequest,
        generation: Option<u32>,
    ) -> Result<String, ApiError> {
        let verb = request.task.name();
        let first = match request.task.steps()[0] {
            Step::Capture => request.checked.and_then(|(home, _)| home).or(request.target),
            _ => request.target,
        };
        let change = match generation {
            Some(generation) => SessionChange::BeginWith { generation, request: Box::new(request) },
            None => SessionChange::Begin(Box::new(request)),
        };
        match self.change_session(name, verb, change).await? {
            SessionReply::Begun(job) => {
                first.into_iter().for_each(|node| self.work.points.remind(node, name, Duty::Job));
                Ok(job_name(job))
            }
            other => Err(ApiError::new(ErrorCode::Internal, format!("unexpected reply to a job: {other:?}"))),
        }
    }

    fn plan_of(&self, draft: &Draft, target: NodeId) -> Result<JobPlan, ApiError> {
        Ok(JobPlan {
            job: None,
            session: draft.name().to_string(),
            kind: kind_of(&draft.task),
            from: draft.home()?.map(|node| self.node_name(node)),
            to: self.node_name(target),
            point: draft.source.as_ref().map(|(_, view)| view.clone()),
            runs: draft.containers().into_keys().map(str::to_owned).collect(),
            discards: [&draft.discards[..], &draft.remarks].concat(),
            along: Vec::new(),
        })
    }

    /// A move has no point yet that its target could check.
    async fn first_able(&self, draft: &Draft) -> Result<NodeId, ApiError> {
        let mut refusals = Vec::new();
        for node in draft.targets.iter().take(TARGETS_TRIED) {
            if matches!(draft.task, Task::Point { .. } | Task::Move | Task::Save) {
                return Ok(*node);
            }
            let point = draft.source.as_ref().map(|(point, _)| point.clone());
            let restoration = Restoration {
                session: draft.name().clone(),
                task: draft.task.clone(),
                generation: draft.generation.into(),
                point,
            };
            match self.work.points.validate_at(*node, restoration).await {
                Ok(()) => return Ok(*node),
                Err(failure) => refusals.push(failure.text),
            }
        }
        Err(conflict(refusals.join("; ")).hint("nothing was changed"))
    }
}
