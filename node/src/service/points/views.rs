//! Sessions, points and jobs as the API shows them.

use longshore_api::types::{FailoverView, *};
use longshore_core::machine::LogTime;
use longshore_core::{FormatLevel, NodeId};
use longshore_model::operations::{Kept, RunPlan};
use longshore_model::sessions::*;

use crate::points::{Gap, Points};
use crate::service::NodeApi;
use crate::service::views::name_of;

/// Most sessions that the manifest of a snapshot names.
const LINES_MAX: usize = 10_000;

pub(super) fn job_name(job: JobId) -> String {
    PointId(job).to_string().replacen("pt", "job", 1)
}

pub(super) fn kind_of(task: &Task) -> JobKind {
    match task {
        Task::Point { .. } | Task::Save => JobKind::Point,
        Task::Import | Task::Fetch(_) => JobKind::Import,
        Task::Restore | Task::Copy => JobKind::Restore,
        Task::Test => JobKind::Test,
        Task::Move => JobKind::Move,
        Task::Failover { .. } | Task::AutoFailover { .. } => JobKind::Failover,
        Task::Undo => JobKind::Undo,
    }
}

pub(super) fn consistency_of(consistency: PointConsistency) -> Consistency {
    match consistency {
        PointConsistency::Pause => Consistency::Pause,
        PointConsistency::Stop => Consistency::Stop,
        PointConsistency::Clone => Consistency::Clone,
    }
}

fn schedule_of(PointPolicy { every_ms, keep_ms, consistency }: PointPolicy) -> PointSchedule {
    let consistency = match consistency {
        Consistency::Pause => PointConsistency::Pause,
        Consistency::Stop => PointConsistency::Stop,
        Consistency::Clone => PointConsistency::Clone,
    };
    PointSchedule { every_ms, keep_ms, consistency }
}

pub(in crate::service) fn unprotected(Gap { session, what, hint, is_failure }: Gap) -> Unprotected {
    Unprotected { session, what, hint, is_failure }
}

/// What all jobs have, running or ended.
fn job_view(id: JobId, task: &Task, step: Step) -> JobView {
    let name = |step: &Step| match step {
        Step::Capture => "copy",
        Step::Spread if *task == Task::Save => "copy",
        Step::Spread => "spread",
        Step::Validate => "validate",
        Step::Fill => "fill",
        Step::Stop => "stop",
        Step::CatchUp => "catch up",
        Step::Switch => "switch",
        Step::Verify => "verify",
        Step::Fence => "fence",
    };
    JobView {
        id: job_name(id),
        kind: kind_of(task),
        steps: task.steps().iter().map(|step| name(step).to_owned()).collect(),
        step: task.steps().iter().position(|other| *other == step).unwrap_or(0) as u32,
        ..JobView::default()
    }
}

impl NodeApi {
    pub(in crate::service) fn node_name(&self, node: NodeId) -> String {
        self.core.group.with_state(|state| name_of(state, node))
    }

    pub(super) fn point_view(&self, info: &SessionInfo, point: &Point) -> PointView {
        let SessionInfo { session, now, .. } = info;
        // A check has no wall clock, but the next point tells how long log time has stood still
        // since.
        let stalled_since = |checked: LogTime| {
            let next = session.points.iter().find(|it| it.taken >= checked && it.reason.is_own());
            next.map_or(0, |it| self.work.points.stalled_ms(session, it.taken, it.unix_ms, *now))
        };
        let holder = |holder: &Holder| HolderView {
            node: self.node_name(holder.node),
            state: match holder.state {
                HolderState::Complete => Holding::Complete,
                HolderState::Checking => Holding::Verifying,
                HolderState::Copying => Holding::Copying,
            },
            responds: self.work.points.responds(holder.node),
            verified_ago_ms: now.0.saturating_sub(holder.checked.0) + stalled_since(holder.checked),
            repaired: holder.repaired,
        };
        let age_ms = self.work.points.age_ms(session, point.taken, point.unix_ms, *now);
        let (reason, age_ms) = match point.reason {
            PointReason::Policy => ("policy", age_ms),
            PointReason::Manual => ("manual", age_ms),
            PointReason::Move => ("move", age_ms),
            PointReason::Deploy(_) => ("deploy", age_ms),
            // The log only knows when it was imported.
            PointReason::Import | PointReason::Deleted => {
                ("import", longshore_core::Runtime::unix_time_ms().saturating_sub(point.unix_ms))
            }
        };
        PointView {
            id: point.id.to_string(),
            session: info.session.name.to_string(),
            taken_at_ms: point.unix_ms,
            age_ms,
            reason: reason.to_owned(),
            label: point.label.clone(),
            bytes: point.bytes,
            new_bytes: point.new_bytes,
            paused_ms: point.paused_ms,
            holders: point.holders.iter().map(holder).collect(),
            pinned: point.is_pinned,
            damaged: point.is_damaged,
        }
    }

    /// A line for each session with points. None if a group does not answer.
    pub(in crate::service) async fn points_in_words(&self) -> Vec<String> {
        if self.core.formats.agreed() < FormatLevel::V0_10 {
            return Vec::new();
        }
        let line = |SessionInfo { session, .. }: SessionInfo| {
            let (name, count, newest) = (&session.name, session.points.len(), session.points.last()?);
            let holders: Vec<String> = newest.complete().map(|node| self.node_name(node)).collect();
            Some(format!("{name}: {count} in all, {} on {}", newest.id, holders.join(", ")))
        };
        let all = self.router.all_sessions(None).await.unwrap_or_default();
        all.into_iter().filter_map(line).take(LINES_MAX).collect()
    }

    fn job_views(&self, info: &SessionInfo) -> Vec<JobView> {
        let ended = info.session.ended.iter().map(|job| JobView {
            node: self.node_name(job.target),
            took_ms: job.took_ms,
            error: job.error.clone(),
            ..job_view(job.id, &job.task, job.step)
        });
        let running = info.session.job.iter().map(|job| JobView {
            running: true,
            node: self.node_name(job.node()),
            doing: job.progress.doing.clone(),
            done_bytes: job.progress.done_bytes,
            total_bytes: job.progress.total_bytes,
            bytes_per_s: job.progress.bytes_per_s,
            took_ms: info.now.0.saturating_sub(job.began.0),
            error: job.last_error.clone(),
            ..job_view(job.id, &job.task, job.step)
        });
        ended.chain(running).collect()
    }

    pub(super) fn session_view(&self, info: &SessionInfo) -> SessionView {
        let (session, runs): (_, Vec<&Kept>) = (&info.session, info.runs.iter().collect());
        let retained = session.retained.iter().filter_map(|old| {
            let expires_in_ms = old.until?.0.saturating_sub(info.now.0);
            Some(RetainedVolume { node: self.node_name(old.node), name: old.volume.clone(), expires_in_ms })
        });
        let volumes = info.volumes().into_iter().map(|name| (session.given_name(&name).to_owned(), name));
        let home = info.home().ok().flatten();
        let failover = |auto: &AutoFailover| FailoverView {
            max_loss_ms: auto.max_loss_ms,
            guarded: home.is_some_and(|home| session.epoch_at(home).is_some()),
        };
        let (points, settings, warm) =
            (&self.work.points, &session.backup.settings, session.backup.warm.as_ref());
        let gaps = [
            points.gap(&session.name, Some(session), &runs, info.now),
            crate::points::lacking_data(session).into_iter().next(),
            points.offsite_gap(session, info.is_project(), info.now),
        ];
        SessionView {
            name: session.name.to_string(),
            version: session.version,
            labels: session.labels.clone(),
            schedule: session.policy.map(schedule_of),
            failover: session.failover.as_ref().map(failover),
            quota_bytes: session.quota_bytes,
            ttl_ms: session.ttl_ms,
            home: home.map(|node| self.node_name(node)),
            runs: runs.iter().map(|run| RunPlan::of(run).name().to_owned()).collect(),
            volumes: volumes.collect(),
            points: session.points.len() as u32,
            newest: session.newest().map(|point| self.point_view(info, point)),
            retained: retained.collect(),
            jobs: self.job_views(info),
            unprotected: gaps.into_iter().flatten().min_by_key(|gap| !gap.is_failure).map(unprotected),
            backup: BackupView {
                pause_ms: session.scheduled_pause_ms(),
                retention: Points::retention_view(settings.retention),
                offsite: points.offsite_view(session, info.is_project(), info.now),
                warm: settings.is_warm.then(|| WarmView {
                    node: warm.map(|it| self.node_name(it.node)),
                    point: warm
                        .filter(|it| it.applying.is_none())
                        .and_then(|it| Some(it.at.as_ref()?.id.to_string())),
                }),
            },
        }
    }
}
