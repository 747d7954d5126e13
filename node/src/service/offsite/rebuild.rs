//! The steps of a rebuild in the restored fleet. Each can be repeated.
//!
//! Must never: replace an application that runs on a member.

use std::collections::BTreeSet;

use longshore_api::service::RebuildService;
use longshore_api::types::*;
use longshore_macros::service;
use longshore_model::comeback::Waiver;
use longshore_model::offsite::{Rebuild, TargetCommand};
use longshore_model::operations::SessionId;
use longshore_model::projects::{self as model, Project};
use longshore_model::sessions::*;
use longshore_offsite::WriterId;

use super::target_error;
use crate::offsite::{History, OpenTarget, point_view};
use crate::service::NodeApi;
use crate::service::keys::router_error;
use crate::service::points::jobs::failed;
use crate::service::points::sessions::{parse_session, session_error};

/// No session reaches this number, so no undo brings back the cache of the snapshot.
const NO_SWITCH: u64 = u32::MAX as u64;

/// What the fleet has of an application.
#[derive(Clone, Copy)]
struct Known<'a> {
    name: &'a SessionId,
    info: Option<&'a SessionInfo>,
    project: Option<&'a Project>,
}

impl Known<'_> {
    fn has_data(self) -> bool {
        self.info.is_some_and(|info| !info.runs.is_empty())
    }

    /// Whether the point is from before it had data.
    fn has_outgrown(self, point: &Point, rebuild: &Rebuild) -> bool {
        self.has_data() && !point.reason.has_data() && point.unix_ms < rebuild.snapshot_ms
    }

    /// Whether the snapshot has newer records, and the point only brings files and images. A project
    /// without data gets no point when it is stopped, or when its settings change.
    fn is_newer_than(self, point: &Point, rebuild: &Rebuild) -> bool {
        let has_opted_out = self.info.is_some_and(|info| info.session.backup.settings.offsite.is_none());
        let fits = |project: &Project| has_opted_out || point.reason == PointReason::Deploy(project.revision);
        !point.reason.has_data() && point.unix_ms < rebuild.snapshot_ms && self.project.is_some_and(fits)
    }
}

/// A server can cut a listing off without a sign. The snapshot knows of a copy that must be in it.
fn check_listing(listed: &[TargetPointView], session: &Session, rebuild: &Rebuild) -> Result<(), ApiError> {
    let (name, Some(copy)) = (&session.name, session.backup.copy_in(&rebuild.target, rebuild.writer)) else {
        return Ok(());
    };
    if listed.iter().any(|it| it.session == name.as_str() && it.taken_at_ms >= copy.unix_ms) {
        return Ok(());
    }
    let message = format!("the target does not list {} of {name}, which was copied there", copy.point);
    Err(ApiError::new(ErrorCode::Conflict, message)
        .hint("its listing may be cut off, so try again; with --at TIME, older recovery points are taken"))
}

#[service]
impl RebuildService for NodeApi {
    async fn inspect_rebuild(
        &self,
        RebuildQuery { until_ms, session }: RebuildQuery,
    ) -> Result<RebuildView, ApiError> {
        let rebuild = self.rebuild().await?;
        let OpenTarget { target, record, .. } = self.open_target(&rebuild.target).await?;
        let mut history =
            History::list(&target.with_deleted(), session.clone()).await.map_err(target_error)?;
        // This fleet has copied only what the rebuild has started.
        history.points.retain(|point| point.writer.0 != record.writer);
        let points = Vec::from_iter(history.points.iter().map(|point| point_view(point, None)));
        let sessions = self.router.all_sessions(None).await.map_err(router_error)?;
        if until_ms.is_none() {
            let is_asked =
                |info: &&SessionInfo| session.as_ref().is_none_or(|it| it == info.session.name.as_str());
            sessions
                .iter()
                .filter(is_asked)
                .try_for_each(|info| check_listing(&points, &info.session, &rebuild))?;
        }
        let mut projects = self.router.projects().await.map_err(router_error)?;
        projects.retain(|info| !info.project.services.is_empty());
        let with_data = sessions.iter().filter(|info| !info.runs.is_empty() && info.session.ttl_ms.is_none());
        let names =
            with_data.map(|info| &info.session.name).chain(projects.iter().map(|info| &info.project.name));
        let stored = points.iter().filter_map(|point| SessionId::existing(&point.session).ok());
        let view = |name: SessionId| {
            let info = sessions.iter().find(|info| info.session.name == name);
            let project = projects.iter().map(|info| &*info.project).find(|it| it.name == name);
            let (known, mut own) = (
                Known { name: &name, info, project },
                points.iter().filter(|it| it.session == name.as_str()),
            );
            let is_back = self.is_back(&rebuild, known);
            let point_until = |ms| history.point_for(name.as_str(), WriterId(rebuild.writer), ms);
            let chosen_ms = until_ms.unwrap_or(u64::MAX);
            let point = match rebuild.back.get(&name) {
                _ if !is_back => point_until(chosen_ms).map(|point| point_view(point, None)),
                restored => own.rfind(|point| Some(&point.taken_at_ms) == restored).cloned(),
            };
            // The snapshot can be newer than the chosen time. A point between the two shows that
            // the project was removed only after that time.
            let has_lasted =
                point_until(rebuild.snapshot_ms).is_some_and(|last| last.name.unix_ms > chosen_ms);
            let is_removed = project.is_none() && !known.has_data() && !has_lasted;
            let state = match &point {
                _ if info.is_some_and(|info| info.session.job.is_some()) && !is_back => RebuildState::Busy,
                _ if is_back => RebuildState::Back,
                None => RebuildState::NoCopy,
                Some(it) if it.taken_at_ms < rebuild.snapshot_ms && is_removed => RebuildState::Removed,
                Some(it) => match self.imported(info, it.taken_at_ms) {
                    Some(point) if known.has_outgrown(point, &rebuild) => RebuildState::NoCopy,
                    Some(_) => RebuildState::Imported,
                    None => RebuildState::Waiting,
                },
            };
            RebuildSession { name: name.to_string(), state, point, has_data: known.has_data() }
        };
        let mut names = BTreeSet::from_iter(names.cloned().chain(stored));
        names.retain(|name| session.as_ref().is_none_or(|it| it == name.as_str()));
        let sessions = names.into_iter().map(view).collect();
        Ok(RebuildView { target: rebuild.target.clone(), snapshot_at_ms: rebuild.snapshot_ms, sessions })
    }

    async fn rebuild_session(&self, name: String, point: RebuildPoint) -> Result<JobPlan, ApiError> {
        Box::pin(self.rebuild_application(name, point, Waiver::None)).await
    }

    async fn rebuild_without_paths(&self, name: String, point: RebuildPoint) -> Result<JobPlan, ApiError> {
        Box::pin(self.rebuild_application(name, point, Waiver::AllPaths)).await
    }

    async fn end_rebuild(&self, query: RebuildQuery) -> Result<RebuildView, ApiError> {
        // The projects must not wait for a target that has failed meanwhile.
        self.rebuild().await?;
        self.note_networks().await?;
        self.change_targets(TargetCommand::EndRebuild { is_complete: false }).await?;
        let newest = RebuildQuery { until_ms: Some(u64::MAX), session: None };
        let view = self.inspect_rebuild(query).await?;
        let all = self.inspect_rebuild(newest).await?;
        let is_left = |it: &RebuildSession| {
            matches!(it.state, RebuildState::Waiting | RebuildState::Imported | RebuildState::Busy)
        };
        if !view.sessions.iter().chain(&all.sessions).any(is_left) {
            self.change_targets(TargetCommand::EndRebuild { is_complete: true }).await?;
        }
        Ok(view)
    }
}

impl NodeApi {
    async fn rebuild_application(
        &self,
        name: String,
        RebuildPoint { taken_at_ms }: RebuildPoint,
        waiver: Waiver,
    ) -> Result<JobPlan, ApiError> {
        let (name, rebuild) = (parse_session(&name)?, self.rebuild().await?);
        let refusal = |why: &str| ApiError::new(ErrorCode::Conflict, format!("{name} {why}"));
        let (info, project) =
            (self.session(&name, false).await?, self.router.project(&name).await.map_err(router_error)?);
        let known =
            Known { name: &name, info: info.as_ref(), project: project.as_ref().map(|it| &*it.project) };
        let point =
            self.imported(known.info, taken_at_ms).ok_or_else(|| refusal("has no such imported point"))?;
        if self.is_back(&rebuild, known) {
            return Err(refusal("is back already"));
        }
        if known.has_outgrown(point, &rebuild) {
            return Err(refusal("has data, and its copy is from before it had any"));
        }
        let (entry, values) = match known.is_newer_than(point, &rebuild) {
            true => Default::default(),
            false => self.work.points.application_in(point).await.map_err(failed)?,
        };
        let has_volumes = entry.as_ref().is_none_or(|it| it.runs.iter().any(|run| !run.volumes().is_empty()));
        let services = entry.iter().flat_map(|it| &it.project).flat_map(|it| it.services.clone());
        self.reserve_caches(&name, &Vec::from_iter(services)).await?;
        // For a pinned point of an earlier release, the snapshot's records must do.
        if let Some(entry) = entry {
            self.router
                .rebuild(entry)
                .await
                .map_err(router_error)?
                .map_err(|error| session_error(&name, error))?;
        }
        Box::pin(self.remove_lost_imports(&name)).await?;
        self.note_networks().await?;
        // The snapshot has the caches too. Beside volumes, those of the same moment count. If the
        // snapshot knows a later copy, `--at` has asked for the older keys.
        let last_copy = known.info.and_then(|info| info.session.backup.copy.as_ref());
        let goes_back = last_copy.is_some_and(|copy| copy.unix_ms > point.unix_ms);
        if has_volumes || goes_back || point.unix_ms > rebuild.snapshot_ms {
            let job = point.unix_ms ^ rebuild.began_ms;
            self.work.points.restore_caches(&name, point, job, NO_SWITCH).await.map_err(failed)?;
        }
        let force = waiver == Waiver::AllPaths;
        let lost_paths = if force { Box::pin(self.forget_lost_paths(&name)).await? } else { Vec::new() };
        let mut plan = match point.reason.has_data() && has_volumes {
            true => {
                let (kind, point) = (JobKind::Failover, Some(point.id.to_string()));
                self.submit_job(
                    name.clone(),
                    JobSubmission { kind, point, force, confirmed_off: true, ..Default::default() },
                )
                .await?
            }
            false => {
                let values = values.into_iter().map(|(key, value)| (key, Some(value))).collect();
                self.change_session(
                    &name,
                    "rebuild",
                    SessionChange::Update(SessionUpdate { values, ..Default::default() }),
                )
                .await?;
                let discards = Box::pin(self.leave_lost_paths(&name)).await?;
                JobPlan { session: name.to_string(), kind: JobKind::Failover, discards, ..JobPlan::default() }
            }
        };
        plan.discards.extend(lost_paths);
        self.change_targets(TargetCommand::Back(name.clone(), taken_at_ms)).await?;
        let unpin = SessionChange::Points { points: vec![point.id], change: PointChange::Pin(false) };
        self.change_session(&name, "rebuild", unpin).await.map(|_| plan)
    }

    async fn rebuild(&self) -> Result<Rebuild, ApiError> {
        self.linearize().await?;
        let rebuild = self.core.group.with_state(|state| state.targets.rebuild.clone());
        rebuild.ok_or_else(|| ApiError::new(ErrorCode::NotFound, "no rebuild is under way"))
    }

    async fn note_networks(&self) -> Result<(), ApiError> {
        let projects = self.router.projects().await.map_err(router_error)?;
        let services = Vec::from_iter(projects.iter().flat_map(|info| info.project.services.clone()));
        self.note_networks_of(&services).await
    }

    /// Lets hosts create their external networks. A project that defines one has its settings.
    pub(in crate::service) async fn note_networks_of(
        &self,
        services: &[model::Service],
    ) -> Result<(), ApiError> {
        let all = || services.iter().flat_map(|it| &it.setup().networks).map(|it| &it.network);
        let mut names = BTreeSet::from_iter(all().filter(|it| it.is_external).map(|it| &it.name));
        self.core.group.with_state(|state| names.retain(|name| !state.targets.networks.contains_key(*name)));
        let spec =
            |name: &String| all().filter(|it| it.name == *name).min_by_key(|it| it.is_external).cloned();
        match Vec::from_iter(names.into_iter().filter_map(spec)) {
            new if new.is_empty() => Ok(()),
            new => self.change_targets(TargetCommand::Networks(new)).await,
        }
    }

    /// The snapshot lists imports whose holders were lost with the fleet. No schedule removes a
    /// pinned one, so `status` would call it damaged for good.
    async fn remove_lost_imports(&self, name: &SessionId) -> Result<(), ApiError> {
        let is_lost = |point: &&Point| {
            let is_held = point.holders.iter().any(|holder| self.work.points.is_member(holder.node));
            point.reason.is_import() && !is_held
        };
        let Some(info) = self.session(name, false).await? else { return Ok(()) };
        let lost = Vec::from_iter(info.session.points.iter().filter(is_lost).map(|point| point.id));
        if lost.is_empty() {
            return Ok(());
        }

        for change in [PointChange::Pin(false), PointChange::Remove] {
            self.change_session(name, "rebuild", SessionChange::Points { points: lost.clone(), change })
                .await?;
        }
        Ok(())
    }

    fn is_back(&self, rebuild: &Rebuild, known: Known<'_>) -> bool {
        let mut homes = known.info.iter().flat_map(|info| &info.runs).flat_map(|run| &run.copies);
        match known.has_data() {
            true => homes.any(|copy| self.work.points.is_member(copy.node)),
            // A user may have deployed it anew.
            false => {
                rebuild.back.contains_key(known.name)
                    || known.project.is_some_and(|it| it.unix_ms > rebuild.began_ms)
            }
        }
    }

    fn imported<'a>(&self, info: Option<&'a SessionInfo>, unix_ms: u64) -> Option<&'a Point> {
        let is_here = |point: &Point| {
            point.complete().any(|node| self.work.points.is_member(node)) && !point.is_damaged
        };
        info?.session.points.iter().rfind(|point| point.unix_ms == unix_ms && is_here(point))
    }
}
