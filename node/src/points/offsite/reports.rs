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

/// A point lacks what the fleet did not have at its time, such as an image that was stored later.
/// So the remedy is a new point, and then its copy.
fn way_to_a_whole_copy(session: &Session) -> String {
    let copied = session.backup.copy.as_ref().map(|copy| copy.point);
    let has_newer_point = to_copy(session).is_some_and(|newest| Some(newest.id) != copied);
    let command = if has_newer_point { "target copy" } else { "point create" };
    format!("longshore {command} {}", session.name)
}

/// The gap of a session whose newest copy lacks images, files or a cache.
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

/// The gap of a session whose older copies cannot be restored. It may last for as long as they are
/// kept, so it is no failure: that would hide the failures of new copies.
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

    /// `None`: the session has no target.
    pub(crate) fn offsite_view(
        &self,
        session: &Session,
        is_project: bool,
        now: LogTime,
    ) -> Option<OffsiteView> {
        let (backup, (target, record)) = (&session.backup, self.target_of(session, is_project)?);
        let (policy, copy) = (backup.settings.offsite.as_ref()?, backup.copy_in(&target, record.writer));
        let work = |OffsiteTask { node, progress, .. }: &OffsiteTask| OffsiteWork {
            node: self.name(*node),
            doing: progress.doing.clone(),
            done_bytes: progress.done_bytes,
            total_bytes: progress.total_bytes,
            bytes_per_s: progress.bytes_per_s,
        };
        Some(OffsiteView {
            session: session.name.to_string(),
            every_ms: policy.every_ms,
            retention: Self::retention_view(policy.retention),
            point: copy.map(|it| it.point.to_string()),
            age_ms: copy.map(|it| self.age_ms(session, it.taken, it.unix_ms, now)),
            points: copy.map_or(0, |it| it.points),
            bytes: copy.map_or(0, |it| it.bytes),
            lacks: copy.and_then(|it| it.lacks.clone()),
            drill_ms: backup.settings.drill_ms,
            proved_ago_ms: copy.and(backup.proved_ms).map(|ms| Runtime::unix_time_ms().saturating_sub(ms)),
            error: error_of(&backup.last_copy),
            drill_error: error_of(&backup.last_drill),
            copy_due: backup.last_copy.is_none() || backup.is_hastened(false),
            drill_due: backup.last_drill.is_none() || backup.is_hastened(true),
            work: backup.task.as_ref().map(work),
            target,
        })
    }

    /// A copy or a drill that has failed, or is late.
    pub(crate) fn offsite_gap(&self, session: &Session, is_project: bool, now: LogTime) -> Option<Gap> {
        let (name, backup) = (&session.name, &session.backup);
        let gap = |what: String, hint: String| {
            Some(Gap { session: name.to_string(), what: format!("{name}: {what}"), hint, is_failure: true })
        };
        let Some(view) = self.offsite_view(session, is_project, now) else {
            let named = backup.settings.offsite.as_ref()?.target.as_ref()?;
            let exists = self.core.group.with_state(|state| state.targets.all.contains_key(named));
            let hint = format!("longshore project set {name} --offsite default");
            return gap(format!("its target {named} was removed"), hint).filter(|_| !exists);
        };
        let (target, copy) = (&view.target, format!("longshore target copy {name}"));
        let state = view.age_ms.map_or(format!("{target} has no copy"), |ms| {
            format!("its copy in {target} is {} old", in_words(ms))
        });
        let since =
            |attempt: &Option<OffsiteAttempt>| attempt.as_ref().map(|it| now.0.saturating_sub(it.began.0));
        let is_late = |age_ms: Option<u64>, every_ms: u64| {
            age_ms.is_some_and(|ms| ms > every_ms.saturating_mul(2).saturating_add(LATE_AFTER_MS))
        };
        let copied = backup.copy.as_ref().map_or(LogTime(0), |copy| copy.taken);
        let has_waited = |point: &Point| point.taken > copied && now.0 > point.taken.0 + BEGINS_WITHIN_MS;
        let is_on_its_way =
            |chore: &OffsiteTask| !is_late(Some(now.0.saturating_sub(chore.began.0)), view.every_ms);
        let is_behind =
            session.own_points().any(has_waited) && !backup.task.as_ref().is_some_and(is_on_its_way);
        let failed_point =
            session.last_attempt.as_ref().and_then(|it| it.error.as_ref()).filter(|_| session.home.is_none());
        let stored = backup.copy.as_ref().filter(|_| view.point.is_some());
        match (&view.error, &view.drill_error, failed_point) {
            // Nothing is left to copy, or to compare a drill with.
            (.., None) if to_copy(session).is_none() => None,
            (Some(why), ..) => gap(format!("{state}: {why}"), copy),
            (.., Some(why)) => gap(
                format!("{state}, and its last deploy has no recovery point: {why}"),
                format!("longshore project inspect {name}"),
            ),
            _ if is_behind && is_late(since(&backup.last_copy), view.every_ms) => gap(
                format!("{state} (policy: {})", in_words(view.every_ms)),
                "longshore target ls".to_owned(),
            ),
            (_, Some(why), _) => {
                gap(format!("its drill has failed: {why}"), format!("longshore target drill {name}"))
            }
            _ if view
                .drill_ms
                .is_some_and(|every| view.point.is_some() && is_late(since(&backup.last_drill), every)) =>
            {
                gap("its drill is overdue".to_owned(), format!("longshore target drill {name}"))
            }
            _ => {
                let stored = stored?;
                if let Some(why) = error_of(&stored.failed_prune) {
                    return gap(format!("{state}, but old copies cannot be deleted: {why}"), copy);
                }
                incomplete_copy_gap(session, stored).or_else(|| damaged_copies_gap(session, stored))
            }
        }
    }

    /// The targets that have refused the fleet's last snapshot, and a rebuild that holds the projects.
    pub(in crate::points) fn snapshot_gaps(&self) -> Vec<Gap> {
        self.core.group.with_state(|state| {
            let failed =
                state.targets.all.iter().filter_map(|(name, record)| Some((name, record.error.as_ref()?)));
            let gap = |(name, why): (&String, &String)| Gap {
                session: String::new(),
                what: format!("the fleet's snapshots in {name} have a problem: {why}"),
                hint: "longshore target ls".to_owned(),
                is_failure: true,
            };
            let rebuilt_from = state.targets.rebuild.iter().filter(|it| it.holds);
            let unfinished = rebuilt_from.filter_map(|it| state.targets.all.get(&it.target)).map(|it| Gap {
                session: String::new(),
                what: "all projects wait until the rebuild is finished".to_owned(),
                hint: rebuild_command(it),
                is_failure: true,
            });
            let rehearsed =
                state.targets.all.iter().filter(|(_, record)| is_rehearsal(record)).map(|(name, _)| Gap {
                    session: String::new(),
                    what: format!("this fleet is a rehearsal, and copies nothing to {name}"),
                    hint: "longshore target ls".to_owned(),
                    is_failure: false,
                });
            failed.map(gap).chain(unfinished).chain(rehearsed).collect()
        })
    }

    /// According to this node's replicas of these groups. Without a target, only data counts.
    pub(in crate::points) fn copies_of(&self, groups: &[GroupId]) -> Vec<CopyFact> {
        let (has_target, mut facts) =
            (self.core.group.with_state(|state| !state.targets.all.is_empty()), Vec::new());
        for replica in groups.iter().filter_map(|group| self.router.serving_replica(*group)) {
            let now = replica.log_time();
            replica.with_state(|state| {
                for name in state.applications() {
                    let unrecorded = Session::named(name.clone());
                    let session = state.sessions().get(name).unwrap_or(&unrecorded);
                    let is_project = state.projects().get(name).is_some_and(|it| !it.services.is_empty());
                    let has_data = state.operations().stateful(name).next().is_some();
                    if session.backup.settings.offsite.is_some() && (has_data || is_project && has_target) {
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
