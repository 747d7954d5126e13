//! The transitions of a job, from its beginning to its end.

use std::collections::BTreeMap;

use longshore_core::FormatLevel;
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::command::*;
use super::job::{DataJob, EndedJob, JobId, JobProgress, Step, Task};
use super::limits;
use super::point::{HOLDERS_MAX, LABEL_BYTES_MAX, Point, PointId, PointReason};
use super::record::*;
use super::table::{Context, Replied, Stored, check_values};
use crate::operations::CopyState;

/// Pauses before the second and the third attempt at a job. There is no fourth.
const RETRY_PAUSES_MS: [u64; 2] = [2_000, 30_000];
/// Ended jobs on record, for clients that follow them.
const ENDED_MAX: usize = 8;
const ERROR_BYTES_MAX: usize = 600;
/// How long the record of a test stays after its end.
const TEST_TTL_MS: u64 = 60_000;

pub(super) fn clipped(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
    text
}

impl Stored {
    /// `generation`: the retained one that the request names.
    pub(super) fn begin(
        &mut self,
        context: &Context<'_>,
        request: JobRequest,
        generation: Option<u32>,
    ) -> Replied {
        let (session, now) = (&self.session, context.now);
        let name = session.name.clone();
        let runs: Vec<_> = context.operations.stateful(&name).collect();
        let home = home_of(runs.iter().copied())?;
        if session.job.is_some() {
            return Err(SessionError::Busy);
        }
        if request.checked.is_some_and(|checked| checked != (home, session.version)) {
            return Err(SessionError::Changed);
        }
        limits::check_runs(&Vec::from_iter(runs.iter().map(|run| &run.spec.container)), context.level)?;
        session.check_epoch(&request.task, home)?;
        let version = session.version.max(1);
        let chosen = self.choose(&request.task, generation, now);
        let (source, target) = self.source_and_target(&request, home, chosen, context)?;
        self.session.generations.chosen = chosen.map(|it| Chosen { number: it.number, switch: it.switch });
        if matches!(request.task, Task::Point { .. }) {
            let error = self.session.last_attempt.take().and_then(|attempt| attempt.error);
            self.session.last_attempt = Some(PointAttempt { began: now, error });
        } else if request.task == Task::Test {
            self.session.ttl_ms = Some(TEST_TTL_MS);
        }
        self.session.job = Some(DataJob {
            id: context.id,
            step: request.task.steps()[0],
            holds_runs: request.task.holds_throughout(),
            task: request.task,
            began: now,
            runs: runs.iter().map(|run| run.run).collect(),
            home,
            version,
            target,
            is_bounded: request.is_bounded,
            may_retarget: request.may_retarget,
            source,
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

    fn source_and_target(
        &self,
        request: &JobRequest,
        home: Option<NodeId>,
        chosen: Option<&RetainedGeneration>,
        &Context { now, level, .. }: &Context<'_>,
    ) -> Result<(Option<Point>, NodeId), SessionError> {
        // A project whose only data is in a cache has no runs that would tell its host.
        let stand_in = request.target.filter(|_| level >= FormatLevel::V0_22 && home.is_none());
        let session = &self.session;
        request.source.iter().try_for_each(check_point)?;
        // An older point shares packs with a damaged one, which may be the damaged ones.
        let newest =
            || session.backup.draft.as_ref().or(session.own_points().next()).or(session.last_deploy());
        let base = || newest().filter(|point| !point.is_damaged).cloned();
        let given = || request.source.clone().ok_or_else(|| invalid("the job needs a point")).map(Some);
        let (needed_home, target) = (home.ok_or(SessionError::NoVolumes), request.target);
        let named = || target.ok_or_else(|| invalid("the job needs a node"));
        let other = || Some(named()?).filter(|node| Some(*node) != home).ok_or(SessionError::Changed);
        match &request.task {
            Task::Point { label: Some(label), .. } if !is_label(label) => {
                Err(invalid("the label of a point has 1 to 64 bytes and no control characters"))
            }
            Task::Point { reason: PointReason::Deploy(_), .. } if home.is_some() => {
                Err(SessionError::Changed)
            }
            Task::Point { reason: PointReason::Deploy(_), .. } => Ok((base(), named()?)),
            Task::Point { .. } => Ok((base(), stand_in.map_or(needed_home, Ok)?)),
            Task::Fetch(point) if point.target.len() + point.id.len() > NAME_BYTES_MAX => {
                Err(invalid("the name of the point is too long"))
            }
            Task::Fetch(_) => Ok((None, named()?)),
            Task::Move => needed_home.and_then(|_| Ok((base(), other()?))),
            Task::Failover { .. } | Task::AutoFailover { .. } => {
                needed_home.and_then(|_| Ok((given()?, other()?)))
            }
            Task::Copy | Task::Test if session.version > 0 || home.is_some() => Err(SessionError::Changed),
            Task::Import | Task::Copy | Task::Test => Ok((given()?, named()?)),
            Task::Restore => Ok((given()?, home.map_or_else(named, Ok)?)),
            Task::Save => {
                let node = chosen.and_then(|generation| generation.home.or(stand_in));
                Ok((None, node.ok_or(SessionError::NothingToUndo)?))
            }
            Task::Undo => {
                let previous = session.previous.as_ref().filter(|(_, until)| now < *until);
                let former_home =
                    chosen.map(|it| it.home).or(previous.map(|(generation, _)| generation.home));
                let node = former_home.and_then(|node| node.or(stand_in));
                Ok((None, node.ok_or(SessionError::NothingToUndo)?))
            }
        }
    }

    fn job(&mut self, id: JobId) -> Result<&mut DataJob, SessionError> {
        self.session.job.as_mut().filter(|job| job.id == id).ok_or(SessionError::Outdated)
    }

    pub(super) fn cancel(&mut self, context: &mut Context<'_>, id: JobId, why: String) -> Replied {
        self.job(id)?;
        Ok(self.fail(context, why, false))
    }

    pub(super) fn retarget(&mut self, now: LogTime, id: JobId, node: NodeId) -> Replied {
        let job = self.job(id)?;
        if !job.can_retarget() || job.home == Some(node) {
            return Err(SessionError::Outdated);
        }
        (job.target, job.step, job.not_before, job.token) = (node, Step::Validate, now, job.token + 1);
        Ok(SessionReply::Done)
    }

    /// A node does one step of a session at a time. So a claim proves that its earlier attempt has
    /// ended, and needs to wait for no lease.
    pub(super) fn claim(&mut self, now: LogTime, node: NodeId) -> Replied {
        let job = self.session.job.as_mut().filter(|job| job.node() == node && job.not_before <= now);
        let job = job.ok_or(SessionError::Outdated)?;
        job.token += 1;
        job.holds_runs &= job.step != Step::Capture;
        self.staged.clear();
        Ok(SessionReply::Claimed { job: job.id, token: job.token })
    }

    pub(super) fn report(
        &mut self,
        context: &mut Context<'_>,
        (id, token): (JobId, u32),
        report: Report,
    ) -> Replied {
        let job = Some(self.job(id)?).filter(|job| job.token == token).ok_or(SessionError::Outdated)?;
        let is_move = job.task == Task::Move;
        match (job.step, report) {
            (_, Report::Progress(progress)) => {
                job.progress = JobProgress { doing: clipped(progress.doing), ..progress }
            }
            (_, Report::Failed { error, may_pass }) => return Ok(self.fail(context, error, may_pass)),
            (Step::Capture | Step::Stop | Step::Verify, Report::Hold(holds)) => self.hold(context, holds)?,
            (Step::Fill, Report::Stage(volumes)) => return self.stage(context, volumes),
            (Step::Fill, Report::KeepNames(volumes)) => return self.session.keep_names(volumes),
            (Step::Fill, Report::TakeWarm(at)) => return self.session.take_warm(context.now, at),
            (Step::Capture, Report::GaveUp { error, draft }) => {
                check_point(&draft)?;
                self.session.backup.draft = Some(*draft);
                return Ok(self.fail(context, error, false));
            }
            (Step::Switch, Report::Values(values)) => {
                let staged = self.staged.clone().into_iter().chain(values).collect();
                check_values(&staged)?;
                self.staged = staged;
            }
            (Step::Stop, Report::Done) if !is_move && job.holds_runs => self.advance(context),
            (Step::Validate | Step::Fill | Step::Fence | Step::CatchUp | Step::Verify, Report::Done) => {
                self.advance(context)
            }
            (Step::Stop, Report::Captured(point)) if is_move && job.holds_runs => {
                self.captured(context, *point)?
            }
            (Step::Capture | Step::Spread, Report::Captured(point)) => self.captured(context, *point)?,
            (Step::Switch, Report::Switch(runs)) => {
                let replaced = self.session.volumes.clone();
                self.switch(context, runs)?;
                self.session.detach_folders(context, &replaced);
                self.advance(context);
            }
            (Step::Verify, Report::SwitchBack { error }) if job.holds_runs => {
                self.switch_back(context)?;
                self.end(context.now, error);
            }
            _ => return Err(invalid("the report does not fit the step")),
        }
        Ok(SessionReply::Done)
    }

    /// Fails unless the stateful runs are those that the job knows, and where it knows them.
    pub(super) fn check_runs(&self, context: &Context<'_>) -> Result<(), SessionError> {
        let job = self.session.job.as_ref().ok_or(SessionError::Outdated)?;
        let runs = || context.operations.stateful(&self.session.name);
        let is_same = runs().map(|run| run.run).eq(job.runs.iter().copied()) && home_of(runs())? == job.home;
        is_same.then_some(()).ok_or(SessionError::Changed)
    }

    fn hold(&mut self, context: &Context<'_>, holds: bool) -> Result<(), SessionError> {
        if holds {
            self.check_runs(context)?;
            // Its container could start after the others were stopped.
            let mut copies = context.operations.stateful(&self.session.name).flat_map(|run| &run.copies);
            if copies.any(|copy| copy.state == CopyState::Starting) {
                return Err(SessionError::Starting);
            }
        }
        self.session.job.iter_mut().for_each(|job| job.holds_runs = holds);
        Ok(())
    }

    fn captured(&mut self, context: &mut Context<'_>, mut point: Point) -> Result<(), SessionError> {
        check_point(&point)?;
        if point.reason != PointReason::Import {
            self.check_runs(context)?;
        }
        let session = &mut self.session;
        let job = session.job.as_mut().ok_or(SessionError::Outdated)?;
        point.id = PointId(job.id);
        if (&job.task, job.step) == (&Task::Move, Step::Capture) {
            job.draft = Some(point);
            self.advance(context);
            return Ok(());
        }
        let DataJob { home, began, .. } = *job;
        let is_of_a_generation = job.task == Task::Save;
        session.add_point(context, point.clone())?;
        if is_of_a_generation {
            session.note_saved(point.id);
        }
        if point.reason != PointReason::Import {
            session.home = home.or(session.home);
            session.backup.draft = None;
            // A project's first data must not wait for the time that a point of its deploy has set.
            session.last_attempt = point.reason.is_own().then_some(PointAttempt { began, error: None });
        }
        if let Some(job) = &mut session.job {
            job.source = Some(point);
        }
        self.advance(context);
        Ok(())
    }

    /// Goes on to the next step, or ends the job.
    fn advance(&mut self, context: &Context<'_>) {
        let Some(job) = &mut self.session.job else { return };
        let later = job.task.steps().iter().skip_while(|step| **step != job.step).skip(1);
        match later.copied().find(|step| !matches!(step, Step::Stop | Step::CatchUp) || job.needs_stop()) {
            Some(next) => {
                (job.step, job.token, job.last_error) = (next, job.token + 1, None);
                job.progress = JobProgress::default();
            }
            None => self.end(context.now, None),
        }
    }

    /// The application is down from the end of the step that stops it. So later steps get no other
    /// attempt: the old containers start again instead.
    fn fail(&mut self, context: &mut Context<'_>, error: String, may_pass: bool) -> SessionReply {
        let Some(job) = &mut self.session.job else { return SessionReply::Done };
        let is_early = !matches!(job.step, Step::CatchUp | Step::Switch | Step::Verify);
        match RETRY_PAUSES_MS.get(job.failures as usize).filter(|_| may_pass && is_early) {
            Some(pause_ms) => {
                (job.failures, job.token, job.holds_runs) =
                    (job.failures + 1, job.token + 1, job.task.holds_throughout());
                (job.not_before, job.last_error) = (LogTime(context.now.0 + pause_ms), Some(clipped(error)));
            }
            None => {
                if (&job.task, job.step) == (&Task::Test, Step::Verify) {
                    // It only removes runs, which is never refused.
                    let _ = self.switch_back(context);
                }
                self.end(context.now, Some(error));
            }
        }
        SessionReply::Done
    }

    fn end(&mut self, now: LogTime, error: Option<String>) {
        let session = &mut self.session;
        let Some(DataJob { id, task, step, target, began, .. }) = session.job.take() else { return };
        let error = error.map(clipped);
        if matches!(task, Task::Point { .. }) && error.is_some() {
            session.last_attempt = Some(PointAttempt { began, error: error.clone() });
        }
        session.retained.iter_mut().for_each(|retained| retained.until = retained.until.or(Some(now)));
        session.ended.drain(..session.ended.len().saturating_sub(ENDED_MAX - 1));
        session.ended.push(EndedJob { id, task, step, target, ended: now, took_ms: now.0 - began.0, error });
        session.changed = now;
        self.staged.clear();
    }
}

fn is_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len()) && !label.contains(char::is_control)
}

pub(super) fn check_point(point: &Point) -> Result<(), SessionError> {
    let is_valid =
        (1..=HOLDERS_MAX).contains(&point.holders.len()) && point.label.as_deref().is_none_or(is_label);
    is_valid.then_some(()).ok_or_else(|| invalid("the point has no holder, or its label is invalid"))
}
