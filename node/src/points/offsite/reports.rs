//! What `status` and `target ls` say about the copies of sessions.

use bincode::{Decode, Encode};
use longshore_api::types::{OffsiteView, OffsiteWork, PointRetention};
use longshore_core::machine::LogTime;
use longshore_core::{GroupId, Runtime};
use longshore_model::offsite::{Retention, TargetRecord};
use longshore_model::sessions::*;

use super::due::to_copy;
use crate::offsite::{as_arguments, is_rehearsal};
use crate::points::Points;
use crate::points::uncovered::{Gap, in_words};

/// A copy may take this long beyond twice its interval before it is late.
const LATE_AFTER_MS: u64 = 600_000;
/// The time from a new point until its copy begins, if that is due.
const BEGINS_WITHIN_MS: u64 = 30_000;

/// A session that should have a copy outside the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CopyFact {
    pub(crate) session: String,
    /// The age of its newest copy, and of its last good drill.
    pub(crate) age_ms: Option<u64>,
    pub(crate) proved_ago_ms: Option<u64>,
}

fn rebuild_command(record: &TargetRecord) -> String {
    let mode = if is_rehearsal(record) { " --rehearse" } else { "" };
    format!("longshore rebuild {}{mode}", as_arguments(&record.place))
}

fn error_of(attempt: &Option<OffsiteAttempt>) -> Option<String> {
    attempt.as_ref()?.error.clone()
}

/// Whether something that should happen `every_ms` has not happened for far too long.
fn is_late(since: LogTime, every_ms: u64, now: LogTime) -> bool {
    now.0.saturating_sub(since.0) > every_ms.saturating_mul(2).saturating_add(LATE_AFTER_MS)
}

/// Whether a point waits for its off-site copy, although the last attempt to copy began far too
/// long ago, and no recent task is under way.
fn is_copy_late(session: &Session, every_ms: u64, now: LogTime) -> bool {
    let backup = &session.backup;
    let copied_until = backup.copy.as_ref().map_or(LogTime(0), |copy| copy.taken);
    let has_waiting_point = session
        .own_points()
        .any(|point| point.taken > copied_until && now.0 > point.taken.0 + BEGINS_WITHIN_MS);
    let is_on_its_way = backup.task.as_ref().is_some_and(|task| !is_late(task.began, every_ms, now));
    let is_attempt_late = backup.last_copy.as_ref().is_some_and(|last| is_late(last.began, every_ms, now));
    has_waiting_point && !is_on_its_way && is_attempt_late
}

/// A gap that makes `status` fail.
fn failure_gap(session: &Session, what: &str, hint: String) -> Gap {
    let name = &session.name;
    Gap { session: name.to_string(), what: format!("{name}: {what}"), hint, is_failure: true }
}

/// The age of the session's copy, as a clause.
fn freshness(view: &OffsiteView) -> String {
    let target = &view.target;
    match view.age_ms {
        Some(age_ms) => format!("its copy in {target} is {} old", in_words(age_ms)),
        None => format!("{target} has no copy"),
    }
}

/// The problem to report if the session's drill, a test restore from its target, has failed or is
/// overdue.
fn drill_gap(session: &Session, view: &OffsiteView, now: LogTime) -> Option<Gap> {
    let hint = format!("longshore target drill {}", session.name);
    if let Some(why) = &view.drill_error {
        return Some(failure_gap(session, &format!("its drill has failed: {why}"), hint));
    }

    let last = session.backup.last_drill.as_ref()?;
    let has_copy = view.point.is_some();
    let is_overdue = has_copy && is_late(last.began, view.drill_ms?, now);
    is_overdue.then(|| failure_gap(session, "its drill is overdue", hint))
}

/// The problem to report about the copies in the target: old ones cannot be deleted, the newest is
/// incomplete, or older ones are damaged.
fn stored_copies_gap(session: &Session, view: &OffsiteView) -> Option<Gap> {
    // The view has no point if the recorded copy is in another target.
    view.point.as_ref()?;
    let copy = session.backup.copy.as_ref()?;
    if let Some(why) = error_of(&copy.failed_prune) {
        let what = format!("{}, but old copies cannot be deleted: {why}", freshness(view));
        return Some(failure_gap(session, &what, format!("longshore target copy {}", session.name)));
    }
    incomplete_copy_gap(session, copy).or_else(|| damaged_copies_gap(session, copy))
}

/// The command that helps if the newest copy is incomplete. A point lacks what the fleet did not
/// have at its time, such as an image that was stored later. So it takes a newer point, and then
/// its copy.
fn way_to_a_whole_copy(session: &Session) -> String {
    let copied = session.backup.copy.as_ref().map(|copy| copy.point);
    let has_newer_point = to_copy(session).is_some_and(|newest| Some(newest.id) != copied);
    let command = if has_newer_point { "target copy" } else { "point create" };
    format!("longshore {command} {}", session.name)
}

/// The warning for a session whose newest copy lacks images, files or a cache.
pub(in crate::points) fn incomplete_copy_gap(session: &Session, copy: &OffsiteCopy) -> Option<Gap> {
    let name = &session.name;
    let lacks = copy.lacks.as_ref()?;
    Some(Gap {
        session: name.to_string(),
        what: format!("{name}: its copy in {} lacks {lacks}", copy.target),
        hint: way_to_a_whole_copy(session),
        is_failure: false,
    })
}

/// The warning for a session whose older copies cannot be restored. It may last for as long as they
/// are kept, so it is no failure: that would hide the failures of new copies.
pub(in crate::points) fn damaged_copies_gap(session: &Session, copy: &OffsiteCopy) -> Option<Gap> {
    let name = &session.name;
    let target = &copy.target;
    let packs = match (*copy.lost_packs, *copy.archived_packs) {
        (0, 0) => return None,
        (0, archived) => format!("packs that the bucket has archived: {archived}"),
        (lost, 0) => format!("packs that the bucket has lost: {lost}"),
        (lost, archived) => format!("packs that the bucket has lost: {lost}, or archived: {archived}"),
    };
    Some(Gap {
        session: name.to_string(),
        what: format!("{name}: its older copies in {target} need {packs}"),
        hint: format!("longshore point ls {name} --target {target}"),
        is_failure: false,
    })
}

impl Points {
    pub(crate) fn retention_view(Retention { hourly, daily, monthly }: Retention) -> PointRetention {
        PointRetention { hourly, daily, monthly }
    }

    /// The state of a session's off-site copies and drills, for the API. `None`: it has no target.
    pub(crate) fn offsite_view(
        &self,
        session: &Session,
        is_project: bool,
        now: LogTime,
    ) -> Option<OffsiteView> {
        let backup = &session.backup;
        let (target, record) = self.target_of(session, is_project)?;
        let policy = backup.settings.offsite.as_ref()?;
        let copy = backup.copy_in(&target, record.writer);
        let work = backup.task.as_ref().map(|task| OffsiteWork {
            node: self.name(task.node),
            doing: task.progress.doing.clone(),
            done_bytes: task.progress.done_bytes,
            total_bytes: task.progress.total_bytes,
            bytes_per_s: task.progress.bytes_per_s,
        });
        let user_wants_copy = backup.is_hastened(/* is_drill */ false);
        let user_wants_drill = backup.is_hastened(/* is_drill */ true);
        Some(OffsiteView {
            session: session.name.to_string(),
            every_ms: policy.every_ms,
            retention: Self::retention_view(policy.retention),
            point: copy.map(|copy| copy.point.to_string()),
            age_ms: copy.map(|copy| self.age_ms(session, copy.taken, copy.unix_ms, now)),
            points: copy.map_or(0, |copy| copy.points),
            bytes: copy.map_or(0, |copy| copy.bytes),
            lacks: copy.and_then(|copy| copy.lacks.clone()),
            drill_ms: backup.settings.drill_ms,
            // A drill counts only while the present target has a copy.
            proved_ago_ms: copy.and(backup.proved_ms).map(|ms| Runtime::unix_time_ms().saturating_sub(ms)),
            error: error_of(&backup.last_copy),
            drill_error: error_of(&backup.last_drill),
            // Each is due at once if it was never tried, or if a user has asked for it.
            copy_due: backup.last_copy.is_none() || user_wants_copy,
            drill_due: backup.last_drill.is_none() || user_wants_drill,
            work,
            target,
        })
    }

    /// The most urgent problem with a session's off-site copies, such as a copy or a drill that has
    /// failed or is late. `None`: there is none.
    pub(crate) fn offsite_gap(&self, session: &Session, is_project: bool, now: LogTime) -> Option<Gap> {
        let name = &session.name;
        let Some(view) = self.offsite_view(session, is_project, now) else {
            return self.removed_target_gap(session);
        };
        // A session without a home has no volumes. So its last attempt at a point was the one that
        // saves a project's definition after a deploy.
        let deploy_point_error = match &session.last_attempt {
            Some(attempt) if session.home.is_none() => attempt.error.as_ref(),
            _ => None,
        };
        // Nothing is left to copy, or to compare a drill with.
        if deploy_point_error.is_none() && to_copy(session).is_none() {
            return None;
        }

        let freshness = freshness(&view);
        if let Some(why) = &view.error {
            let what = format!("{freshness}: {why}");
            return Some(failure_gap(session, &what, format!("longshore target copy {name}")));
        }
        if let Some(why) = deploy_point_error {
            let what = format!("{freshness}, and its last deploy has no recovery point: {why}");
            return Some(failure_gap(session, &what, format!("longshore project inspect {name}")));
        }
        if is_copy_late(session, view.every_ms, now) {
            let what = format!("{freshness} (policy: {})", in_words(view.every_ms));
            return Some(failure_gap(session, &what, "longshore target ls".to_owned()));
        }
        drill_gap(session, &view, now).or_else(|| stored_copies_gap(session, &view))
    }

    /// The session names a target that the fleet no longer has.
    fn removed_target_gap(&self, session: &Session) -> Option<Gap> {
        let named = session.backup.settings.offsite.as_ref()?.target.as_ref()?;
        if self.core.group.with_state(|state| state.targets.all.contains_key(named)) {
            return None;
        }
        let hint = format!("longshore project set {} --offsite default", session.name);
        Some(failure_gap(session, &format!("its target {named} was removed"), hint))
    }

    /// The off-site problems of the fleet as a whole: failed snapshots, an unfinished rebuild from
    /// a target, and a test fleet from `rebuild --rehearse`, which only reads its target. These
    /// problems name no session.
    pub(in crate::points) fn snapshot_gaps(&self) -> Vec<Gap> {
        let failure =
            |what: String, hint: String| Gap { session: String::new(), what, hint, is_failure: true };
        let list_targets = || "longshore target ls".to_owned();
        self.core.group.with_state(|state| {
            let targets = &state.targets;
            let mut gaps = Vec::new();
            for (name, record) in &targets.all {
                if let Some(why) = &record.error {
                    let what = format!("the fleet's snapshots in {name} have a problem: {why}");
                    gaps.push(failure(what, list_targets()));
                }
            }

            // `holds`: the rebuild still keeps the projects that it has not restored from starting.
            if let Some(rebuild) = targets.rebuild.as_ref()
                && rebuild.holds
                && let Some(record) = targets.all.get(&rebuild.target)
            {
                let what = "all projects wait until the rebuild is finished".to_owned();
                gaps.push(failure(what, rebuild_command(record)));
            }

            for (name, _) in targets.all.iter().filter(|(_, record)| is_rehearsal(record)) {
                let what = format!("this fleet is a rehearsal, and copies nothing to {name}");
                gaps.push(Gap { session: String::new(), what, hint: list_targets(), is_failure: false });
            }
            gaps
        })
    }

    /// The sessions that should have a copy outside the fleet, according to this node's replicas of
    /// `groups`. A project without data counts only if the fleet has a target.
    pub(in crate::points) fn copies_of(&self, groups: &[GroupId]) -> Vec<CopyFact> {
        let has_target = self.core.group.with_state(|state| !state.targets.all.is_empty());
        let mut facts = Vec::new();
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            let now = replica.log_time();
            replica.with_state(|state| {
                for name in state.applications() {
                    let unrecorded = Session::named(name.clone());
                    let session = state.sessions().get(name).unwrap_or(&unrecorded);
                    let is_project =
                        state.projects().get(name).is_some_and(|project| !project.services.is_empty());
                    let has_data = state.operations().stateful(name).next().is_some();

                    let has_opted_out = session.backup.settings.offsite.is_none();
                    let is_worth_a_copy = has_data || (is_project && has_target);
                    if is_worth_a_copy && !has_opted_out {
                        let OffsiteView { age_ms, proved_ago_ms, .. } =
                            self.offsite_view(session, is_project, now).unwrap_or_default();
                        facts.push(CopyFact { session: name.to_string(), age_ms, proved_ago_ms });
                    }
                }
            });
        }
        facts
    }
}
