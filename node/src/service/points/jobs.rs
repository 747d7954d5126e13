//! Begins the jobs of sessions, after it has checked all that can be checked beforehand.

use std::collections::BTreeMap;

use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::access::{Permission, Target};
use longshore_model::container::ContainerSpec;
use longshore_model::control::LeaseState;
use longshore_model::operations::{OperationKind, RunPlan, RunSpec, SessionId, Upkeep};
use longshore_model::projects::SavedProject;
use longshore_model::sessions::*;

use super::sessions::session_error;
use super::views::{consistency_of, job_name, kind_of};
use crate::fleet::membership::formats::until_agreed;
use crate::points::{Duty, Failure, Preview, Restoration, test_session};
use crate::service::keys::router_error;
use crate::service::{Service, group_error};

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

fn without_record(name: SessionId, like: &SessionInfo) -> SessionInfo {
    SessionInfo { session: Session::named(name), runs: Vec::new(), values: Values::new(), now: like.now }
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

impl Service {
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
            self.until_targets_are_known().await?;
        }
        self.linearize().await?;
        if matches!(asked.kind, JobKind::Point | JobKind::Move | JobKind::Restore) {
            self.tend_project(&name).await;
        }
        let draft = match asked.kind {
            JobKind::Point => self.draft_point(self.known_session(&name, false).await?, &asked).await?,
            JobKind::Restore | JobKind::Test => self.draft_restore(name, &asked).await?,
            JobKind::Move => self.draft_move(self.known_session(&name, false).await?, &asked)?,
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
        if let Some(project) = draft.project.as_ref().filter(|_| draft.task != Task::Test) {
            Box::pin(self.admit_restored(draft.name(), project, asked.dry_run)).await?;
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
        let name =
            draft.source.as_ref().filter(|_| draft.task == Task::Test).map(|(_, view)| view.session.clone());
        let name = name.unwrap_or_else(|| draft.name().to_string());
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
        let (name, project) = (draft.name(), self.router.project(draft.name()).await.map_err(router_error)?);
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

    /// The node that the client has named, or else all that take work.
    fn targets_for(
        &self,
        draft: &Draft,
        to: Option<&str>,
        avoid: Option<NodeId>,
    ) -> Result<Vec<NodeId>, ApiError> {
        let point = draft.source.as_ref().map(|(point, _)| point).or(draft.info.session.newest());
        let named = to.map(|node| self.resolve(node)).transpose()?;
        if let Some(home) = named.filter(|_| named == avoid) {
            return Err(conflict(format!("{} is on {} already", draft.name(), self.node_name(home))));
        }
        let able = self.work.points.ranked(&draft.info.session, &draft.runs, point, avoid);
        let able = able.map_err(|why| conflict(format!("no node can take {}: {why}", draft.name())))?;
        match named {
            None => Ok(able),
            Some(node) if able.contains(&node) => Ok(vec![node]),
            Some(node) => {
                let name = self.node_name(node);
                let why = "it does not respond, is drained, or has no engine";
                Err(conflict(format!("{name} cannot take {}: {why}", draft.name()))
                    .hint(format!("see `longshore node inspect {name}`")))
            }
        }
    }

    fn check_responds(&self, draft: &Draft, home: NodeId) -> Result<NodeId, ApiError> {
        let silent = || {
            let (name, host) = (draft.name(), self.node_name(home));
            let named =
                draft.source.as_ref().filter(|(point, _)| draft.info.session.point(point.id).is_some());
            let named =
                named.map(|(point, _)| format!("longshore project failover {name} --point {}", point.id));
            let hint = named.or_else(|| self.work.points.way_back(&draft.info.session));
            conflict(format!("{name} is on {host}, which does not respond")).hint(match hint {
                Some(command) => format!("bring it up elsewhere with `{command}`"),
                None => format!("bring {host} back: no other node that responds has a recovery point"),
            })
        };
        self.work.points.responds(home).then_some(home).ok_or_else(silent)
    }

    /// The host of a project whose only data is in a cache.
    async fn host_of_cache(&self, draft: &Draft) -> Result<Option<NodeId>, ApiError> {
        if !draft.info.runs.is_empty() {
            return Ok(None);
        }
        let info = self.router.project(draft.name()).await.map_err(router_error)?;
        Ok(info.filter(|it| it.project.has_cache()).map(|it| it.project.home.unwrap_or(self.core.me)))
    }

    async fn draft_point(&self, info: SessionInfo, asked: &JobSubmission) -> Result<Draft, ApiError> {
        let usual = info.session.policy.map(|policy| policy.consistency).unwrap_or_default();
        let consistency = asked.consistency.map_or(usual, consistency_of);
        let draft = Draft::new(
            info,
            Task::Point { reason: PointReason::Manual, label: asked.label.clone(), consistency },
        );
        let home = self.host_of_cache(&draft).await?.map_or_else(|| draft.needed_home(), Ok)?;
        Ok(Draft { targets: vec![self.check_responds(&draft, home)?], ..draft })
    }

    fn draft_move(&self, info: SessionInfo, asked: &JobSubmission) -> Result<Draft, ApiError> {
        let draft = Draft::new(info, Task::Move);
        let home = self.check_responds(&draft, draft.needed_home()?)?;
        Ok(Draft { targets: self.targets_for(&draft, asked.to.as_deref(), Some(home))?, ..draft })
    }

    /// `number`: `None` for the generation that the last switch has replaced.
    async fn draft_undo(&self, info: SessionInfo, number: Option<u32>) -> Result<Draft, ApiError> {
        let draft = Draft::new(info, Task::Undo);
        let name = draft.name();
        draft.home()?.map(|home| self.check_responds(&draft, home)).transpose()?;
        let chosen = self.reachable_generation(&draft.info, number)?;
        let stand_in = self.host_of_cache(&draft).await?;
        let node =
            chosen.home.or(stand_in).ok_or_else(|| session_error(name, SessionError::NothingToUndo))?;

        let runs =
            self.work.points.runs_of_undo(&draft.info.session, Some(chosen.number)).await.map_err(failed)?;
        let replaced = self.router.replaced_project(name, chosen.switch).await.map_err(router_error)?;
        let project = replaced.and_then(|info| SavedProject::of(&info.project, &[]));
        let discards = self.losses_of_undo(&draft.info, &chosen).await?;
        let generation = self.router.knows(FormatLevel::V0_26).then_some(chosen.number);
        Ok(Draft { targets: vec![node], runs, project, discards, generation, ..draft })
    }

    async fn draft_save(&self, info: SessionInfo, number: u32) -> Result<Draft, ApiError> {
        until_agreed(&self.core, FormatLevel::V0_26).await.map_err(group_error)?;
        let node = self.reachable_generation(&info, Some(number))?.home;
        let node = node.ok_or_else(|| conflict(format!("generation {number} has no volumes")))?;
        Ok(Draft { targets: vec![node], generation: Some(number), ..Draft::new(info, Task::Save) })
    }

    /// The named point or else the session's newest, with the session that has it.
    async fn point_to_restore(
        &self,
        name: &SessionId,
        id: Option<&str>,
    ) -> Result<(SessionInfo, Point), ApiError> {
        let (info, point) = match id {
            Some(id) => self.known_point(id).await?,
            None => {
                let info = self.known_session(name, false).await?;
                let none = || conflict(format!("{name} has no intact recovery point"));
                let newest =
                    self.work.points.usual_point(&info.session).or(info.session.last_deploy()).cloned();
                let hint = match info.session.points.is_empty() {
                    true => "it has none at all: only the disk of its host has its data".to_owned(),
                    false => format!("see `longshore point ls {name}`"),
                };
                (info, newest.ok_or_else(|| none().hint(hint))?)
            }
        };
        self.permit_in(Permission::Restore, &info.session.name).await?;
        match point.reason.has_data() || self.work.points.deployed(name).await.map_err(failed)?.is_none() {
            true => Ok((info, point)),
            false => {
                Err(conflict(format!("{} has no data, and {name} is deployed", point.id)).hint(format!(
                    "`longshore history -p {}` lists the deploys to which you can return",
                    info.session.name
                )))
            }
        }
    }

    async fn with_source(&self, draft: Draft, owner: &SessionInfo, point: Point) -> Result<Draft, ApiError> {
        let preview = Box::pin(self.work.points.preview(&point, &draft.task, &draft.info)).await;
        let Preview { runs, project, discards, remarks } = preview.map_err(failed)?;
        let view = self.point_view(owner, &point);
        Ok(Draft { source: Some((point, view)), runs, project, discards, remarks, ..draft })
    }

    /// A point goes to another session: a new one, or a project that gives up its own data.
    async fn draft_copy(
        &self,
        info: SessionInfo,
        point: &Point,
        asked: &JobSubmission,
    ) -> Result<Draft, ApiError> {
        let name = &info.session.name;
        let knows_copies = self.router.knows(FormatLevel::V0_26);
        let is_project = knows_copies && self.router.project(name).await.map_err(router_error)?.is_some();
        if !is_project && info.session.version == 0 && info.runs.is_empty() {
            return Ok(Draft::new(info, Task::Copy));
        }

        let is_unused = knows_copies && info.runs.is_empty();
        if !is_project && !is_unused {
            return Err(conflict(format!("the session {name} exists")).hint("choose a new name for the copy"));
        }
        if !asked.force && !asked.dry_run {
            let command = format!("longshore point restore {} --as {name} --force", point.id);
            return Err(conflict(format!("the session {name} exists"))
                .hint(format!("choose a new name for the copy, or replace its data with `{command}`")));
        }
        Ok(Draft::new(info, Task::Restore))
    }

    async fn draft_restore(&self, name: SessionId, asked: &JobSubmission) -> Result<Draft, ApiError> {
        let (owner, point) = self.point_to_restore(&name, asked.point.as_deref()).await?;
        let draft = match (asked.kind, self.session(&name, true).await?) {
            (JobKind::Test, _) => Draft::new(without_record(test_session(&name), &owner), Task::Test),
            (_, Some(info)) if owner.session.name == name => Draft::new(info, Task::Restore),
            (_, present) => {
                self.draft_copy(present.unwrap_or_else(|| without_record(name, &owner)), &point, asked)
                    .await?
            }
        };
        let draft = self.with_source(draft, &owner, point).await?;
        if !draft.discards.is_empty() && !asked.force && !asked.dry_run {
            let changes = draft.discards.join(", ");
            return Err(conflict(format!("{} has changed since the point: {changes}", draft.name()))
                .hint("use --force to discard that, or --as NAME to restore a copy"));
        }
        let targets = match (draft.home()?, &asked.to) {
            (None, _) if draft.runs.is_empty() && draft.task != Task::Restore && draft.project.is_none() => {
                return Err(conflict("the point has only a cache, and a copy has none".to_owned()));
            }
            (None, _) if draft.runs.is_empty() => {
                vec![self.host_of_cache(&draft).await?.unwrap_or(self.core.me)]
            }
            (None, to) => {
                let mut targets = self.targets_for(&draft, to.as_deref(), None)?;
                // Its former host has its paths, and the volumes that the restore replaces.
                targets.sort_by_key(|node| Some(*node) != draft.info.session.home);
                targets
            }
            (Some(home), Some(to)) if self.resolve(to)? != self.check_responds(&draft, home)? => {
                return Err(conflict(format!(
                    "{} is restored where it runs, on {}",
                    draft.name(),
                    self.node_name(home)
                ))
                .hint(format!("move it afterwards with `longshore project move {}`", draft.name())));
            }
            (Some(home), _) => vec![self.check_responds(&draft, home)?],
        };
        Ok(Draft { targets, ..draft })
    }

    async fn draft_failover(&self, info: SessionInfo, asked: &JobSubmission) -> Result<Draft, ApiError> {
        let mut draft = Draft::new(info, Task::Failover { is_off: asked.confirmed_off });
        let (name, home) = (draft.name().clone(), draft.needed_home()?);
        if asked.confirmed_off {
            self.until_alive_or_failed(home).await;
        }
        let host = self.node_name(home);
        let lease = self.work.points.lease_of(&draft.info.session, home);
        let ending = lease.filter(|(_, state)| *state != LeaseState::Open).map(|(epoch, _)| epoch);
        match (self.work.points.responds(home), asked.confirmed_off) {
            // The end of the lease proves what the operator would have to confirm.
            (_, false) if let Some(epoch) = ending => draft.task = Task::AutoFailover { epoch },
            (true, true) => {
                let hint = format!("`longshore project move {name}` loses nothing");
                return Err(conflict(format!("{host} is not off: it has just responded")).hint(hint));
            }
            (false, false) if !asked.dry_run => {
                let message = format!("{host} does not respond, and may still run the containers of {name}");
                let waiver = if asked.force { " --without-paths" } else { "" };
                return Err(conflict(message).hint(format!(
                    "make sure that {host} is off, then run `longshore project failover {name} --confirmed-off{waiver}`"
                )));
            }
            _ => {}
        }
        let (owner, point) = self.point_to_restore(&name, asked.point.as_deref()).await?;
        if owner.session.name != name {
            return Err(session_error(&name, SessionError::NoPoint(point.id)));
        }
        let draft = self.with_source(draft, &owner, point).await?;
        Ok(Draft { targets: self.targets_for(&draft, asked.to.as_deref(), Some(home))?, ..draft })
    }
}
