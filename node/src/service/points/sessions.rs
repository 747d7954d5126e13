//! Sessions as the unit of backup: their settings and state, and new runs that join them.

use longshore_api::service::SessionService;
use longshore_api::types::*;
use longshore_core::{FormatLevel, NodeId};
use longshore_macros::service;
use longshore_model::access::Permission;
use longshore_model::audit::{EventKind, Subject};
use longshore_model::operations::{RunSpec, SessionId, Upkeep};
use longshore_model::sessions::*;

use super::failover::failover_change;
use super::views::consistency_of;
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::operations::invalid_session;
use crate::service::operations::placing::PlacementRequest;
use crate::service::operations::requested_work::RequestedWork;
use crate::service::policy::checks::shown_session;

#[service]
impl SessionService for NodeApi {
    async fn list_sessions(&self) -> Result<Vec<SessionView>, ApiError> {
        self.require_format(FormatLevel::V0_10).await?;
        let mut all = self.router.all_sessions(None).await.map_err(router_error)?;
        all.sort_by(|a, b| a.session.name.cmp(&b.session.name));
        Ok(all.iter().map(|info| self.session_view(info)).collect())
    }

    async fn inspect_session(&self, name: String) -> Result<SessionView, ApiError> {
        Ok(self.session_view(&self.known_session(&parse_session(&name)?, false).await?))
    }

    async fn edit_session(&self, name: String, edit: SessionEdit) -> Result<SessionView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.edit_session(name, edit).await;
        }
        let name = parse_session(&name)?;
        self.permit_in(Permission::Run, &name).await?;
        let before = self.session(&name, false).await?;
        let session = before.as_ref().map(|info| &info.session);
        let failover = failover_change(&edit, session)?;
        let settings = self.backup_settings(&edit, before.as_ref()).await?;
        if needs_restore(&edit, session) || !settings.is_empty() || failover.is_some() {
            self.permit_in(Permission::Restore, &name).await?;
        }
        if let Some(Some(_)) = failover {
            self.check_guard(before.as_ref()).await?;
        }
        let had_failover = before.as_ref().is_some_and(|info| info.session.failover.is_some());
        // The length of the lease depends on the schedule.
        let concerns_guard =
            failover.is_some() || (had_failover && (edit.no_points || edit.points.is_some()));
        let update = update_of(edit)?;
        let changes = match failover {
            _ if !settings.is_empty() => vec![SessionChange::Configure { update, failover, settings }],
            None => vec![SessionChange::Update(update)],
            Some(max_loss_ms) if self.core.formats.agreed() >= FormatLevel::V0_16 => {
                vec![SessionChange::UpdateWithFailover { update, max_loss_ms }]
            }
            Some(max_loss_ms) => {
                vec![SessionChange::Update(update), SessionChange::SetFailover { max_loss_ms }]
            }
        };
        for change in changes {
            self.change_session(&name, "change", change).await?;
        }
        self.tell_guard(before.as_ref().filter(|_| concerns_guard)).await;
        self.inspect_session(name.to_string()).await
    }

    async fn remove_session(&self, name: String, force: bool) -> Result<SessionView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.remove_session(name, force).await;
        }
        let name = parse_session(&name)?;
        self.permit_in(Permission::Restore, &name).await?;
        let info = self.known_session(&name, false).await?;
        self.change_session(&name, "remove", SessionChange::Remove { force }).await?;
        self.tell_guard(Some(&info).filter(|info| info.session.failover.is_some())).await;
        Ok(self.session_view(&info))
    }

    async fn session_state(&self, name: String) -> Result<SessionState, ApiError> {
        let name = parse_session(&name)?;
        self.permit_in(Permission::Run, &name).await?;
        let SessionInfo { session, values, .. } = self.known_session(&name, true).await?;
        let state =
            values.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned()));
        Ok(SessionState { version: session.version, state: state.collect() })
    }

    async fn begin_job(&self, name: String, submission: JobSubmission) -> Result<JobPlan, ApiError> {
        match self.confirmed().await? {
            Some(confirmed) => confirmed.begin_job(name, submission).await,
            None => self.submit_jobs(parse_session(&name)?, submission).await,
        }
    }

    async fn list_generations(&self, name: String) -> Result<Vec<GenerationView>, ApiError> {
        self.generation_views(self.known_session(&parse_session(&name)?, false).await?).await
    }

    async fn begin_generation_job(&self, name: String, job: GenerationJob) -> Result<JobPlan, ApiError> {
        match self.confirmed().await? {
            Some(confirmed) => confirmed.begin_generation_job(name, job).await,
            None => self.submit_generation_job(parse_session(&name)?, job).await,
        }
    }

    async fn inspect_failover(&self, name: String) -> Result<FailoverDetails, ApiError> {
        Ok(self.failover_details(&self.known_session(&parse_session(&name)?, false).await?))
    }

    async fn edit_failover(&self, name: String, edit: FailoverEdit) -> Result<FailoverDetails, ApiError> {
        match self.confirmed().await? {
            Some(confirmed) => confirmed.edit_failover(name, edit).await,
            None => self.change_failover(parse_session(&name)?, edit).await,
        }
    }

    async fn list_mirrors(&self) -> Result<Vec<MirrorView>, ApiError> {
        Ok(self.mirror_views().await)
    }

    async fn inspect_mirror(&self, name: String) -> Result<MirrorView, ApiError> {
        self.mirror_view(&parse_session(&name)?).await
    }

    async fn act_on_mirror(&self, name: String, order: MirrorOrder) -> Result<MirrorView, ApiError> {
        match self.confirmed().await? {
            Some(confirmed) => confirmed.act_on_mirror(name, order).await,
            None => self.order_mirror(parse_session(&name)?, order.action).await,
        }
    }

    async fn inspect_protection(&self, name: String) -> Result<SessionProtection, ApiError> {
        Ok(self.protection_of(&self.known_session(&parse_session(&name)?, false).await?))
    }

    async fn fleet_defaults(&self) -> Result<FleetDefaults, ApiError> {
        // Every `up` asks for this, and should not wait twice for a lost quorum.
        self.linearize_briefly().await;
        Ok(self.present_defaults())
    }

    async fn edit_defaults(&self, edit: DefaultsEdit) -> Result<FleetDefaults, ApiError> {
        self.change_defaults(edit).await
    }

    async fn cancel_job(&self, name: String) -> Result<SessionView, ApiError> {
        if let Some(confirmed) = self.confirmed().await? {
            return confirmed.cancel_job(name).await;
        }
        let name = parse_session(&name)?;
        self.permit_in(Permission::Restore, &name).await?;
        let job = self.known_session(&name, false).await?.session.job;
        let no_job = || ApiError::new(ErrorCode::Conflict, format!("{name} has no job"));
        let why = format!("cancelled by {}", self.caller.actor);
        if !self.cancel_unless_ended(&name, job.ok_or_else(no_job)?.id, why).await? {
            return Err(no_job());
        }
        self.inspect_session(name.to_string()).await
    }
}

pub(in crate::service) fn parse_session(name: &str) -> Result<SessionId, ApiError> {
    SessionId::existing(name).map_err(invalid_session)
}

/// A session without a record and without runs.
fn blank(name: &SessionId) -> SessionInfo {
    SessionInfo {
        session: Session::named(name.clone()),
        runs: Vec::new(),
        values: Values::new(),
        now: Default::default(),
    }
}

/// Whether an edit needs more than the permission `run`, apart from its failover and its `backup`.
pub(super) fn needs_restore(edit: &SessionEdit, before: Option<&Session>) -> bool {
    // A shorter `keep` deletes points.
    let may_delete = before.is_some_and(|session| match session.policy {
        // Nobody has chosen it, so a first schedule of one's own may replace it.
        Some(old) if session.has_only_default() => {
            let is_shorter = edit.points.is_some_and(|new| new.keep_ms < old.keep_ms);
            !edit.keep_schedule && (is_shorter || session.own_points().any(Point::is_by_hand))
        }
        Some(_) => !edit.keep_schedule,
        None => !session.points.is_empty(),
    });
    let stops = edit.points.is_some_and(|schedule| schedule.consistency == PointConsistency::Stop);
    stops || (edit.points.is_some() && may_delete) || edit.no_points || edit.quota_bytes.is_some()
}

pub(super) fn update_of(edit: SessionEdit) -> Result<SessionUpdate, ApiError> {
    let policy = |PointSchedule { every_ms, keep_ms, consistency }| PointPolicy {
        every_ms,
        keep_ms,
        consistency: consistency_of(consistency),
    };
    if edit.no_points && edit.points.is_some() {
        return Err(ApiError::new(ErrorCode::Invalid, "`points` and `no_points` contradict each other"));
    }
    let values = edit.state.into_iter().map(|(key, value)| (key, value.map(|text| text.into_bytes().into())));
    Ok(SessionUpdate {
        if_version: edit.if_version,
        values: values.collect(),
        labels: edit.labels.into_iter().collect(),
        policy: if edit.no_points { Some(None) } else { edit.points.map(policy).map(Some) },
        keeps_policy: edit.keep_schedule,
        quota_bytes: edit.quota_bytes.map(|bytes| (bytes > 0).then_some(bytes)),
        ttl_ms: edit.ttl_ms.map(|ms| (ms > 0).then_some(ms)),
    })
}

pub(in crate::service) fn session_error(name: &SessionId, error: SessionError) -> ApiError {
    let inspect = format!("see `longshore project inspect {name}`");
    let (code, hint) = match &error {
        SessionError::Unknown => {
            return ApiError::new(
                ErrorCode::NotFound,
                format!("no session or project with data is named {name}"),
            )
            .hint("`longshore ls` lists the projects, and `longshore session ls` the sessions");
        }
        SessionError::NoPoint(_) => (ErrorCode::NotFound, format!("see `longshore point ls {name}`")),
        SessionError::Busy | SessionError::Starting => (ErrorCode::Busy, inspect),
        SessionError::Invalid(why) => return ApiError::new(ErrorCode::Invalid, why.clone()),
        SessionError::NoVolumes => (
            ErrorCode::Conflict,
            format!(
                "start one with `longshore run --session {name} -v NAME:PATH --restart-on-failure IMAGE`"
            ),
        ),
        SessionError::NothingToUndo => {
            (ErrorCode::Conflict, format!("see `longshore project generations {name}`"))
        }
        SessionError::HasPoints => (ErrorCode::Conflict, "use --force to remove them too".to_owned()),
        SessionError::PointInUse(id) => (
            ErrorCode::Conflict,
            format!("unpin it with `longshore point pin --off {id}`, or wait for the job"),
        ),
        _ => (ErrorCode::Conflict, inspect),
    };
    ApiError::new(code, format!("{name}: {error}")).hint(hint)
}

impl NodeApi {
    pub(in crate::service) async fn session(
        &self,
        name: &SessionId,
        with_values: bool,
    ) -> Result<Option<SessionInfo>, ApiError> {
        self.require_format(FormatLevel::V0_10).await?;
        let read = SessionRead::One { name: name.clone(), with_values };
        Ok(self.router.sessions(name.partition(), read).await.map_err(router_error)?.pop())
    }

    pub(in crate::service) async fn session_or_blank(
        &self,
        name: &SessionId,
        with_values: bool,
    ) -> Result<SessionInfo, ApiError> {
        Ok(self.session(name, with_values).await?.unwrap_or_else(|| blank(name)))
    }

    pub(super) async fn known_session(
        &self,
        name: &SessionId,
        with_values: bool,
    ) -> Result<SessionInfo, ApiError> {
        let found = self.session(name, with_values).await?;
        // A project whose only data is in a cache has no record before its first point.
        let has_cache = || !self.work.projects.hosting().caches_of(name.as_str()).is_empty();
        found
            .or_else(|| has_cache().then(|| blank(name)))
            .ok_or_else(|| session_error(name, SessionError::Unknown))
    }

    /// `verb`: what the audit log calls it.
    pub(in crate::service) async fn change_session(
        &self,
        name: &SessionId,
        verb: &str,
        change: SessionChange,
    ) -> Result<SessionReply, ApiError> {
        let replied = self.router.change_session(name, change).await.map_err(router_error)?;
        let reply = replied.map_err(|error| session_error(name, error))?;
        self.record_in(name, verb).await;
        Ok(reply)
    }

    /// Returns whether it was still under way. The group's leader may have ended it first.
    pub(super) async fn cancel_unless_ended(
        &self,
        name: &SessionId,
        job: JobId,
        why: String,
    ) -> Result<bool, ApiError> {
        let change = SessionChange::Cancel { job, why };
        match self.router.change_session(name, change).await.map_err(router_error)? {
            Err(SessionError::Outdated) => Ok(false),
            Err(error) => Err(session_error(name, error)),
            Ok(_) => {
                self.record_in(name, "cancel").await;
                Ok(true)
            }
        }
    }

    pub(in crate::service) async fn record_in(&self, name: &SessionId, verb: &str) {
        let mut event = self.event(EventKind::OperationValidated).about(Subject::change(verb));
        event.session = shown_session(name.as_str());
        self.audit.report(event).await;
    }

    /// Sends a new run with named volumes to the node that has those of its session.
    pub(in crate::service) async fn at_home(
        &self,
        wanted: PlacementRequest,
        request: &OperationRequest,
        work: &mut RequestedWork,
        name: &SessionId,
    ) -> Result<PlacementRequest, ApiError> {
        let (RequestedWork::Run(run), Some(_)) = (work, &request.session) else { return Ok(wanted) };
        let Some(home) = self.join_session(run, name).await? else { return Ok(wanted) };
        let is_home = |node: &String| self.resolve(node).is_ok_and(|node| node == home);
        let there = PlacementRequest::of(&OperationRequest { on: vec![home.to_string()], ..request.clone() });
        there.ok().filter(|_| request.on.iter().all(is_home)).ok_or_else(|| {
            let message = format!("the volumes of the session {name} are on {}", self.node_name(home));
            ApiError::new(ErrorCode::Conflict, message).hint("leave out the options that choose a node")
        })
    }

    /// Lets a new run use the present generation of its session's volumes. Returns the node that
    /// has them. Sessions without a record are left alone.
    async fn join_session(&self, run: &mut RunSpec, name: &SessionId) -> Result<Option<NodeId>, ApiError> {
        if run.container.named_volumes().is_empty() || self.core.formats.agreed() < FormatLevel::V0_10 {
            return Ok(None);
        }
        let Some(info) = self.session(name, false).await?.filter(|info| info.session.is_stored()) else {
            return Ok(None);
        };
        if run.copies > 1 && run.upkeep == Upkeep::Keep {
            let message = format!("a run with a named volume has one copy in the session {name}");
            return Err(ApiError::new(ErrorCode::Invalid, message).hint("leave out --replicas"));
        }
        for (given, on_engine) in &info.session.volumes {
            rename_volume(&mut run.container, given, on_engine);
        }
        let home = info.home().ok().flatten().or(info.session.home);
        Ok(home.filter(|node| self.work.points.is_member(*node)))
    }
}
