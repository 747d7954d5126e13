//! The transitions of a job, from its beginning to its end.

use std::collections::BTreeMap;

use longshore_core::FormatLevel;
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::*;
use super::job::{DataJob, EndedJob, JobId, JobProgress, Step, Task};
use super::limits;
use super::mirror::MirroredImage;
use super::point::{HOLDERS_MAX, LABEL_BYTES_MAX, Point, PointId, PointReason};
use super::record::*;
use super::table::{Context, Replied, Stored, check_values};
use crate::operations::CopyState;

/// Pauses before the second and the third attempt at a job. There is no fourth.
const RETRY_PAUSES_MS: [u64; 2] = [2_000, 30_000];
/// Ended jobs on record, for clients that follow them.
const ENDED_MAX: usize = 8;
/// Most bytes of an error, or of another text that a node puts into the record.
const ERROR_BYTES_MAX: usize = 600;
/// How long the record of a test stays after its end.
const TEST_TTL_MS: u64 = 60_000;

/// Cuts a node's text, so that the session's record stays small.
pub(super) fn clipped(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text
}

/// Where a new job takes its data from, and which node gets it.
struct Route {
    /// The point to restore. For a new point: the one whose packs it may share.
    source: Option<Point>,
    target: NodeId,
}

impl Stored {
    /// Begins a data job, such as a backup, restore or move, unless the session has one.
    /// `generation` is the retained generation (an earlier set of volumes) that the request names,
    /// if any.
    pub(super) fn begin(
        &mut self,
        context: &Context<'_>,
        request: JobRequest,
        generation: Option<u32>,
    ) -> Replied {
        let session = &self.session;
        let now = context.now;
        let name = session.name.clone();
        let runs: Vec<_> = context.operations.stateful(&name).collect();
        let home = home_of(runs.iter().copied())?;
        if session.job.is_some() {
            return Err(SessionError::Busy);
        }
        // The sender has checked its request against a home and a version, which must still hold.
        if request.checked.is_some_and(|checked| checked != (home, session.version)) {
            return Err(SessionError::Changed);
        }
        let containers = Vec::from_iter(runs.iter().map(|run| &run.spec.container));
        limits::check_runs(&containers, context.level)?;
        session.check_epoch(&request.task, home)?;

        // A session without a record has version 0, and gets version 1 with this command.
        let version = session.version.max(1);
        let chosen = self.choose_generation(&request.task, generation, now);
        let Route { source, target } = self.route(&request, home, chosen, context)?;
        let is_swap = request.task == Task::Move && session.swap_target(&runs, now) == Some(target);

        // Nothing is refused from here on.
        self.session.generations.chosen =
            chosen.map(|listed| Chosen { number: listed.number, switch: listed.switch });
        if matches!(request.task, Task::Point { .. }) {
            // The last error stays on record until a point succeeds.
            let error = self.session.last_attempt.take().and_then(|attempt| attempt.error);
            self.session.last_attempt = Some(PointAttempt { began: now, error });
        } else if request.task == Task::Test {
            // A restore test runs in a session of its own, whose record expires once it is unused.
            self.session.ttl_ms = Some(TEST_TTL_MS);
        }
        self.session.job = Some(DataJob {
            id: context.id,
            step: if is_swap { Step::Validate } else { request.task.steps()[0] },
            holds_runs: request.task.holds_throughout(),
            is_conversion: request.is_conversion().into(),
            is_swap: is_swap.into(),
            task: request.task,
            began: now,
            runs: runs.iter().map(|run| run.run).collect(),
            home,
            version,
            target,
            is_bounded: request.is_bounded,
            may_retarget: request.may_retarget,
            source: if is_swap { None } else { source },
            draft: None,
            token: 0,
            failures: 0,
            not_before: now,
            last_error: None,
            progress: JobProgress::default(),
            staged: BTreeMap::new(),
        });
        Ok(SessionReply::Begun(context.id))
    }

    /// Checks a request against its task, and finds the job's source point and target node. `home`
    /// is the node of the session's containers with volumes, if it has any. `chosen` is the
    /// retained generation of an undo or a save.
    fn route(
        &self,
        request: &JobRequest,
        home: Option<NodeId>,
        chosen: Option<&RetainedGeneration>,
        context: &Context<'_>,
    ) -> Result<Route, SessionError> {
        let session = &self.session;
        if let Some(point) = &request.source {
            check_point(point)?;
        }
        // A project whose only data is in a cache has no runs that would tell its host. The
        // request's target then stands in for the home.
        let may_stand_in = context.level >= FormatLevel::V0_22 && home.is_none();
        let stand_in = if may_stand_in { request.target } else { None };

        let route = match &request.task {
            Task::Point { label: Some(label), .. } if !is_label(label) => {
                return Err(invalid("the label of a point has 1 to 64 bytes and no control characters"));
            }
            // The point of a deploy is only for a project without data.
            Task::Point { reason: PointReason::Deploy(_), .. } if home.is_some() => {
                return Err(SessionError::Changed);
            }
            Task::Point { reason: PointReason::Deploy(_), .. } => {
                Route { source: session.base_of_next_point(), target: request.required_target()? }
            }
            Task::Point { .. } => {
                let target = home.or(stand_in).ok_or(SessionError::NoVolumes)?;
                Route { source: session.base_of_next_point(), target }
            }

            Task::Fetch(point) if point.target.len() + point.id.len() > NAME_BYTES_MAX => {
                return Err(invalid("the name of the point is too long"));
            }
            Task::Fetch(_) => Route { source: None, target: request.required_target()? },

            Task::Move if request.is_conversion() && context.level >= FormatLevel::V0_30 => {
                Route { source: session.base_of_next_point(), target: home.ok_or(SessionError::NoVolumes)? }
            }
            Task::Failover { .. } | Task::AutoFailover { .. }
                if request.is_promotion() && context.level >= FormatLevel::V0_30 =>
            {
                let runs = Vec::from_iter(context.operations.stateful(&session.name));
                let mirror = session.present_image(&runs).and_then(MirroredImage::mirror);
                let target = mirror.filter(|node| request.target == Some(*node));
                Route { source: None, target: target.ok_or(SessionError::Changed)? }
            }
            Task::Move => {
                let home = home.ok_or(SessionError::NoVolumes)?;
                Route { source: session.base_of_next_point(), target: request.target_other_than(home)? }
            }
            Task::Failover { .. } | Task::AutoFailover { .. } => {
                let home = home.ok_or(SessionError::NoVolumes)?;
                Route { source: Some(request.required_source()?), target: request.target_other_than(home)? }
            }

            // A copy must not overwrite a session that exists: one with a record (its version is
            // then above 0), or with runs.
            Task::Copy | Task::Test if session.version > 0 || home.is_some() => {
                return Err(SessionError::Changed);
            }
            Task::Import | Task::Copy | Task::Test => {
                Route { source: Some(request.required_source()?), target: request.required_target()? }
            }
            Task::Restore => {
                let source = Some(request.required_source()?);
                let target = match home {
                    Some(home) => home,
                    None => request.required_target()?,
                };
                Route { source, target }
            }

            Task::Save => {
                let generation = chosen.ok_or(SessionError::NothingToUndo)?;
                Route {
                    source: None,
                    target: generation.home.or(stand_in).ok_or(SessionError::NothingToUndo)?,
                }
            }
            Task::Undo => {
                let former_home = match (chosen, &session.previous) {
                    (Some(generation), _) => generation.home,
                    // Before release 0.26.0, only the last generation is on record.
                    (None, Some((generation, until))) if context.now < *until => generation.home,
                    (None, _) => return Err(SessionError::NothingToUndo),
                };
                Route { source: None, target: former_home.or(stand_in).ok_or(SessionError::NothingToUndo)? }
            }
        };
        Ok(route)
    }

    /// The session's job, unless the job with this id has ended.
    fn data_job(&mut self, id: JobId) -> Result<&mut DataJob, SessionError> {
        self.session.job.as_mut().filter(|data_job| data_job.id == id).ok_or(SessionError::Outdated)
    }

    pub(super) fn cancel(&mut self, context: &mut Context<'_>, id: JobId, why: String) -> Replied {
        self.data_job(id)?;
        Ok(self.fail(context, why))
    }

    /// Lets the job begin again on another target. The new token shuts out the old target.
    pub(super) fn retarget(&mut self, now: LogTime, id: JobId, node: NodeId) -> Replied {
        let data_job = self.data_job(id)?;
        if !data_job.can_retarget() || data_job.home == Some(node) {
            return Err(SessionError::Outdated);
        }
        data_job.target = node;
        data_job.step = Step::Validate;
        data_job.not_before = now;
        data_job.token += 1;
        Ok(SessionReply::Done)
    }

    /// Lets `node` begin an attempt at the job's present step, and replies with a new token. Only
    /// reports with that token count.
    ///
    /// A node does one step of a session at a time. So a claim proves that the node's earlier
    /// attempt has ended, and needs to wait for no lease.
    pub(super) fn claim(&mut self, now: LogTime, node: NodeId) -> Replied {
        let data_job = self.session.job.as_mut().ok_or(SessionError::Outdated)?;
        if data_job.node() != node || now < data_job.not_before {
            return Err(SessionError::Outdated);
        }
        data_job.token += 1;

        // Clears what an interrupted attempt has left behind: the hold that keeps the containers
        // stopped, and a part of the state for the switch.
        if data_job.step == Step::Capture {
            data_job.holds_runs = false;
        }
        self.staged.clear();
        Ok(SessionReply::Claimed { job: data_job.id, token: data_job.token })
    }

    /// Applies a node's report on the present step, if the node has the present token.
    pub(super) fn report(
        &mut self,
        context: &mut Context<'_>,
        id: JobId,
        token: u32,
        report: Report,
    ) -> Replied {
        let data_job = self.data_job(id)?;
        if data_job.token != token {
            return Err(SessionError::Outdated);
        }

        let is_move = data_job.is_copying_move();
        let is_promotion = data_job.is_promotion();
        match (data_job.step, report) {
            // Reports during a step.
            (_, Report::Progress(progress)) => {
                data_job.progress = JobProgress { doing: clipped(progress.doing), ..progress }
            }
            (Step::Capture | Step::Stop | Step::Verify, Report::Hold(holds)) => self.hold(context, holds)?,
            // These decide the new volumes that the job fills, and reply with their names.
            (Step::Fill, Report::Stage(volumes)) => return self.stage(context, volumes),
            (Step::Fill, Report::StageInImage { volumes, copy, size_bytes }) => {
                return self.stage_in_image(context, volumes, copy, size_bytes);
            }
            (Step::Fill, Report::KeepNames(volumes)) => return self.session.keep_names(volumes),
            (Step::Fill, Report::TakeWarm(point)) => return self.session.take_warm(context.now, point),
            // The state for the switch arrives in parts.
            (Step::Switch, Report::Values(values)) => {
                let mut staged = self.staged.clone();
                staged.extend(values);
                check_values(&staged)?;
                self.staged = staged;
            }

            // The step has succeeded. `Stop` counts only if the job holds the runs, so that nothing
            // starts their containers again. A move ends `Stop` with a last point.
            (Step::Stop, Report::Done) if !is_move && data_job.holds_runs => self.advance(context),
            (Step::Stop, Report::Captured(point)) if is_move && data_job.holds_runs => {
                self.captured(context, *point)?
            }
            (Step::Validate | Step::Fill | Step::Fence | Step::CatchUp | Step::Verify, Report::Done) => {
                self.advance(context)
            }
            (Step::Capture | Step::Spread, Report::Captured(point)) => self.captured(context, *point)?,
            (Step::Switch, Report::Switch(runs)) if !is_promotion => {
                self.end_switch(context, |stored, context| stored.switch(context, runs))?
            }
            (Step::Switch, Report::Promote { runs, seal }) => {
                self.end_switch(context, |stored, context| stored.promote(context, runs, seal))?
            }

            // The step has failed, or its effect is taken back. `may_pass`: a retry may succeed.
            (_, Report::Failed { error, may_pass: true }) => return Ok(self.retry_or_fail(context, error)),
            (_, Report::Failed { error, may_pass: false }) => return Ok(self.fail(context, error)),
            (Step::Capture, Report::GaveUp { error, draft }) => {
                check_point(&draft)?;
                // The next point shares the packs that this attempt has stored.
                self.session.backup.draft = Some(*draft);
                return Ok(self.fail(context, error));
            }
            (Step::Verify, Report::SwitchBack { error }) if data_job.holds_runs => {
                self.switch_back(context)?;
                self.end(context.now, error);
            }
            _ => return Err(invalid("the report does not fit the step")),
        }
        Ok(SessionReply::Done)
    }

    /// Carries out a switch, and goes on to the next step.
    fn end_switch(
        &mut self,
        context: &mut Context<'_>,
        switch: impl FnOnce(&mut Self, &mut Context<'_>) -> Result<(), SessionError>,
    ) -> Result<(), SessionError> {
        let volumes_before = self.session.volumes.clone();
        switch(self, context)?;
        // Records which mounted folders are restored copies from here on.
        self.session.detach_folders(context, &volumes_before);
        self.advance(context);
        Ok(())
    }

    /// Fails unless the stateful runs are those that the job knows, and where it knows them.
    pub(super) fn check_runs(&self, context: &Context<'_>) -> Result<(), SessionError> {
        let data_job = self.session.job.as_ref().ok_or(SessionError::Outdated)?;
        let runs = || context.operations.stateful(&self.session.name);
        let are_same_runs = runs().map(|run| run.run).eq(data_job.runs.iter().copied());
        if !are_same_runs || home_of(runs())? != data_job.home {
            return Err(SessionError::Changed);
        }
        Ok(())
    }

    /// Sets whether the job holds the runs. While it does, nothing starts or replaces their
    /// containers.
    fn hold(&mut self, context: &Context<'_>, holds: bool) -> Result<(), SessionError> {
        if holds {
            self.check_runs(context)?;
            // A container that is being started could come up after the others were stopped.
            let mut copies = context.operations.stateful(&self.session.name).flat_map(|run| &run.copies);
            if copies.any(|copy| copy.state == CopyState::Starting) {
                return Err(SessionError::Starting);
            }
        }
        if let Some(data_job) = &mut self.session.job {
            data_job.holds_runs = holds;
        }
        Ok(())
    }

    /// Records a recovery point that its holders (the nodes that keep it) have stored, and ends the
    /// job's present step.
    fn captured(&mut self, context: &mut Context<'_>, mut point: Point) -> Result<(), SessionError> {
        check_point(&point)?;
        // An import was not read from the present containers, so a change of those does not matter.
        if point.reason != PointReason::Import {
            self.check_runs(context)?;
        }
        let session = &mut self.session;

        let data_job = session.job.as_mut().ok_or(SessionError::Outdated)?;
        point.id = PointId(data_job.id);
        // A move's first point only fills the target while the containers still run. It is never
        // listed.
        if data_job.task == Task::Move && data_job.step == Step::Capture {
            data_job.draft = Some(point);
            self.advance(context);
            return Ok(());
        }

        let DataJob { home, began, .. } = *data_job;
        let saves_retained_generation = data_job.task == Task::Save;
        session.add_point(context, point.clone())?;
        if saves_retained_generation {
            // If a failover has left writes behind in that generation, this point has them.
            session.note_saved(point.id);
        }
        if point.reason != PointReason::Import {
            session.home = home.or(session.home);
            session.backup.draft = None;
            // The schedule counts from the last attempt. Only a point of the session's own volumes
            // is one, so the point of a deploy does not delay the first point of the data.
            session.last_attempt = point.reason.is_own().then_some(PointAttempt { began, error: None });
        }
        if let Some(data_job) = &mut session.job {
            // The remaining steps of a move work with this point.
            data_job.source = Some(point);
        }
        self.advance(context);
        Ok(())
    }

    /// Goes on to the next step, or ends the job after its last one. Skips `Stop` and `CatchUp` if
    /// no container must be stopped.
    fn advance(&mut self, context: &Context<'_>) {
        let Some(data_job) = &mut self.session.job else { return };
        let mut later_steps =
            data_job.task.steps().iter().copied().skip_while(|step| *step != data_job.step).skip(1);
        let is_needed = |step: &Step| match step {
            Step::Stop => data_job.needs_stop(),
            Step::CatchUp => data_job.needs_stop() && !*data_job.is_swap,
            _ => true,
        };
        let Some(next) = later_steps.find(is_needed) else { return self.end(context.now, None) };

        data_job.step = next;
        data_job.token += 1;
        data_job.last_error = None;
        data_job.progress = JobProgress::default();
    }

    /// Lets the step be tried again after a pause, or ends the job if it gets no further attempt.
    fn retry_or_fail(&mut self, context: &mut Context<'_>, error: String) -> SessionReply {
        let Some(data_job) = &mut self.session.job else { return SessionReply::Done };
        // The application is down from the end of the step that stops it. So later steps get no
        // other attempt, which would prolong the outage.
        if matches!(data_job.step, Step::CatchUp | Step::Switch | Step::Verify) {
            return self.fail(context, error);
        }
        // There is one pause for each retry that the job may have.
        let Some(pause_ms) = RETRY_PAUSES_MS.get(data_job.failures as usize) else {
            return self.fail(context, error);
        };

        data_job.failures += 1;
        data_job.token += 1;
        // Containers that the failed attempt has stopped may run during the pause.
        data_job.holds_runs = data_job.task.holds_throughout();
        data_job.not_before = LogTime(context.now.0 + pause_ms);
        data_job.last_error = Some(clipped(error));
        SessionReply::Done
    }

    /// Ends the job with an error. Containers that it has stopped may start again.
    fn fail(&mut self, context: &mut Context<'_>, error: String) -> SessionReply {
        let Some(data_job) = &self.session.job else { return SessionReply::Done };
        if data_job.task == Task::Test && data_job.step == Step::Verify {
            // Removes the containers of the failed test. Removing runs is never refused.
            let _ = self.switch_back(context);
        }
        self.end(context.now, Some(error));
        SessionReply::Done
    }

    /// Replaces the job by its result, and gives up what it has staged.
    fn end(&mut self, now: LogTime, error: Option<String>) {
        let session = &mut self.session;
        let Some(data_job) = session.job.take() else { return };
        let error = error.map(clipped);
        session.note_ended_mirror_job(&data_job, error.as_ref(), now);
        let DataJob { id, task, step, target, began, is_conversion, .. } = data_job;
        if matches!(task, Task::Point { .. }) && error.is_some() {
            session.last_attempt = Some(PointAttempt { began, error: error.clone() });
        }

        let surplus = session.ended.len().saturating_sub(ENDED_MAX - 1);
        session.ended.drain(..surplus);
        let took_ms = now.0 - began.0;
        let is_conversion = (*is_conversion).into();
        session.ended.push(EndedJob { id, task, step, target, ended: now, took_ms, is_conversion, error });
        session.changed = now;

        session.expire_staged_volumes(now);
        self.staged.clear();
    }
}

impl Session {
    /// The point whose packs the next point may share.
    fn base_of_next_point(&self) -> Option<Point> {
        let newest = self.backup.draft.as_ref().or(self.own_points().next()).or(self.last_deploy())?;
        // If it is damaged, no older point will do: that may share the damaged packs.
        if newest.is_damaged { None } else { Some(newest.clone()) }
    }
}

impl JobRequest {
    fn required_source(&self) -> Result<Point, SessionError> {
        self.source.clone().ok_or_else(|| invalid("the job needs a point"))
    }

    fn required_target(&self) -> Result<NodeId, SessionError> {
        self.target.ok_or_else(|| invalid("the job needs a node"))
    }

    /// The target of a job that leaves `home`.
    fn target_other_than(&self, home: NodeId) -> Result<NodeId, SessionError> {
        let target = self.required_target()?;
        if target == home { Err(SessionError::Changed) } else { Ok(target) }
    }
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len()) && !label.contains(char::is_control)
}

pub(super) fn check_point(point: &Point) -> Result<(), SessionError> {
    let has_valid_holders = (1..=HOLDERS_MAX).contains(&point.holders.len());
    let has_valid_label = point.label.as_deref().is_none_or(is_label);
    if !has_valid_holders || !has_valid_label {
        return Err(invalid("the point has no holder, or its label is invalid"));
    }
    Ok(())
}
