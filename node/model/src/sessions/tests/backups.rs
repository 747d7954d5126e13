//! Copies, drills, drafts, warm standbys and rebuilds.

use super::*;
use crate::offsite::Retention;
use crate::partition::CatalogEntry;

const HOUR_MS: u64 = 3_600_000;

impl Log {
    fn configure(&mut self, settings: Vec<BackupSetting>) -> Result<SessionReply, SessionError> {
        let policy = PointPolicy { every_ms: HOUR_MS, keep_ms: HOUR_MS, consistency: Consistency::Pause };
        let update = SessionUpdate { policy: Some(Some(policy)), ..Default::default() };
        self.change(SessionChange::Configure { update, failover: None, settings })
    }

    fn tend(&mut self, change: BackupChange) -> Result<SessionReply, SessionError> {
        self.change(SessionChange::Backup(change))
    }

    fn backup(&self) -> Backup {
        *self.info().session.backup.0
    }

    /// Takes a point at this time of the log and of the wall clock.
    fn point_at(&mut self, ms: u64) -> Point {
        self.at.time = LogTime(ms);
        let task = Task::Point { reason: PointReason::Policy, label: None, consistency: Consistency::Pause };
        self.begin(task, HOME).unwrap();
        self.change(SessionChange::Claim { node: HOME }).unwrap();
        self.report(Report::Captured(Box::new(Point { taken: self.at.time, unix_ms: ms, ..point() })))
            .unwrap();
        self.info().session.newest().unwrap().clone()
    }

    fn due_at(&self, ms: u64) -> Option<OffsiteTaskKind> {
        let (backup, session) = (self.backup(), self.info().session);
        backup.due(backup.copy.as_ref(), session.newest(), LogTime(ms))
    }

    fn assign(&mut self, kind: OffsiteTaskKind) -> JobId {
        let former = self.backup().task.map(|it| it.id);
        self.tend(BackupChange::Assign { former, new: Some((OTHER, kind)) }).unwrap();
        self.backup().task.unwrap().id
    }

    fn do_task(&mut self, kind: OffsiteTaskKind, outcome: Result<Option<OffsiteCopy>, String>) {
        let task = self.assign(kind);
        self.tend(BackupChange::End { task, outcome }).unwrap();
    }

    fn begin_applying(&mut self, point: PointId) -> Result<SessionReply, SessionError> {
        self.tend(BackupChange::Apply { node: OTHER, point, volumes: vec!["data".into()], afresh: false })
    }
}

fn copy_of(point: &Point) -> Option<OffsiteCopy> {
    let (target, &Point { id: point, taken, unix_ms, .. }) = ("vault".to_owned(), point);
    Some(OffsiteCopy {
        archived_packs: 0.into(),
        lost_packs: 0.into(),
        failed_prune: None.into(),
        target,
        writer: [1; 8],
        point,
        taken,
        unix_ms,
        has_data: true,
        points: 1,
        bytes: 1,
        lacks: None,
    })
}

#[test]
fn refused_setting_changes_nothing() {
    let mut log = Log::new();
    log.set("mine");
    let (before, many) = (log.info().session, Retention { hourly: 900, daily: 0, monthly: 0 });
    for wrong in [BackupSetting::Pause(61_000), BackupSetting::Drill(Some(1)), BackupSetting::Retention(many)]
    {
        assert!(log.configure(vec![BackupSetting::Warm(true), wrong]).is_err());
        assert_eq!(log.info().session, before);
    }
}

#[test]
fn first_copy_and_its_drill_are_due_at_once_and_failures_are_retried_sooner_than_the_schedule() {
    let mut log = Log::new();
    let first = log.point_at(0);
    assert_eq!(log.due_at(0), Some(OffsiteTaskKind::Copy(first.id)));
    log.do_task(OffsiteTaskKind::Copy(first.id), Ok(copy_of(&first)));
    assert_eq!(log.due_at(0), Some(OffsiteTaskKind::Drill));
    log.do_task(OffsiteTaskKind::Drill, Ok(None));
    let second = OffsiteTaskKind::Copy(log.point_at(1).id);
    assert_eq!([HOUR_MS - 1, HOUR_MS].map(|ms| log.due_at(ms)), [None, Some(second)]);
    log.do_task(second, Err("denied".into()));
    assert_eq!([60_000, 60_001].map(|ms| log.due_at(ms)), [None, Some(second)]);
    assert_eq!((log.backup().copy, log.backup().proved_ms), (copy_of(&first), Some(0)));
    log.tend(BackupChange::Hasten { is_drill: false }).unwrap();
    assert_eq!(log.due_at(1), Some(second));
}

#[test]
fn copy_counts_if_old_points_stay_and_only_their_deletion_is_retried_less_and_less_often() {
    let mut log = Log::new();
    let point = log.point_at(0);
    let denied = Some(OffsiteAttempt { error: Some("denied".into()), ..OffsiteAttempt::default() });
    let unpruned = copy_of(&point).map(|copy| OffsiteCopy { failed_prune: denied.into(), ..copy });
    log.do_task(OffsiteTaskKind::Copy(point.id), Ok(unpruned));
    assert_eq!(log.due_at(0), Some(OffsiteTaskKind::Drill));
    log.do_task(OffsiteTaskKind::Drill, Ok(None));

    log.point_at(0);
    for minutes in [1, 2, 4, 8] {
        assert_eq!(
            [1, 0].map(|early| log.due_at(minutes * 60_000 - early)),
            [None, Some(OffsiteTaskKind::Prune)]
        );
        log.do_task(OffsiteTaskKind::Prune, Err("denied".into()));
    }
    log.do_task(OffsiteTaskKind::Prune, Ok(copy_of(&point)));
    assert_eq!((log.backup().copy, log.due_at(HOUR_MS - 1)), (copy_of(&point), None));
}

#[test]
fn inconclusive_drill_proves_nothing_and_is_not_repeated_early() {
    let mut log = Log::new();
    let point = log.point_at(0);
    log.do_task(OffsiteTaskKind::Copy(point.id), Ok(copy_of(&point)));
    for (why, proved_ms) in [(None, Some(0)), (Some("db exited".to_owned()), None), (None, Some(0))] {
        log.tend(BackupChange::Inconclusive(why)).unwrap();
        log.do_task(OffsiteTaskKind::Drill, Ok(None));
        assert_eq!((log.backup().proved_ms, log.due_at(0)), (proved_ms, None));
    }
}

#[test]
fn drill_that_keeps_failing_is_tried_less_and_less_often() {
    let mut log = Log::new();
    let point = log.point_at(0);
    log.do_task(OffsiteTaskKind::Copy(point.id), Ok(copy_of(&point)));
    for hours in [1, 2, 4, 8] {
        log.do_task(OffsiteTaskKind::Drill, Err("it does not start".into()));
        assert_eq!(
            [1, 0].map(|early| log.due_at(hours * HOUR_MS - early)),
            [None, Some(OffsiteTaskKind::Drill)]
        );
    }
}

#[test]
fn session_without_drills_gets_one_on_demand() {
    let mut log = Log::new();
    log.configure(vec![BackupSetting::Drill(None)]).unwrap();
    let point = log.point_at(0);
    log.tend(BackupChange::Hasten { is_drill: true }).unwrap();
    log.do_task(OffsiteTaskKind::Copy(point.id), Ok(copy_of(&point)));
    assert_eq!(log.due_at(0), Some(OffsiteTaskKind::Drill));
    log.do_task(OffsiteTaskKind::Drill, Err("damaged".into()));
    assert_eq!(log.due_at(2 * HOUR_MS), None);
}

#[test]
fn holder_that_has_lost_its_claim_reports_nothing() {
    let mut log = Log::new();
    let point = log.point_at(0);
    let [task, _] = [(); 2].map(|()| log.assign(OffsiteTaskKind::Copy(point.id)));
    assert_eq!(
        log.tend(BackupChange::End { task, outcome: Ok(copy_of(&point)) }),
        Err(SessionError::Outdated)
    );
    assert_eq!(log.tend(BackupChange::Assign { former: Some(task), new: None }), Err(SessionError::Changed));
}

#[test]
fn points_are_thinned_and_the_one_that_is_being_copied_stays() {
    let mut log = Log::new();
    log.configure(vec![BackupSetting::Retention(Retention { hourly: 0, daily: 2, monthly: 0 })]).unwrap();
    let first = log.point_at(0).id;
    log.assign(OffsiteTaskKind::Copy(first));
    (1..=60).for_each(|hour| drop(log.point_at(hour * HOUR_MS)));
    assert_eq!(Vec::from_iter(log.info().session.points.iter().map(|it| it.unix_ms / HOUR_MS)), [0, 47, 60]);
}

#[test]
fn draft_of_a_point_that_gave_up_is_the_base_of_the_next_and_is_never_listed() {
    let mut log = Log::new();
    let task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
    log.begin(task.clone(), HOME).unwrap();
    log.change(SessionChange::Claim { node: HOME }).unwrap();
    log.report(Report::GaveUp { error: "busy".into(), draft: Box::new(point()) }).unwrap();
    let session = log.info().session;
    assert!(session.points.is_empty() && session.job.is_none() && session.concerns(point().holders[0].node));
    log.begin(task, HOME).unwrap();
    assert_eq!(log.info().session.job.unwrap().source, Some(point()));
    log.until(None);
    assert_eq!(log.backup().draft, None);
}

#[test]
fn half_applied_volumes_are_replaced_and_only_whole_ones_are_taken() {
    let mut log = Log::new();
    log.configure(vec![BackupSetting::Warm(true)]).unwrap();
    let point = log.point_at(0);
    let [torn, whole] = [(); 2].map(|()| log.begin_applying(point.id).unwrap());
    assert!(torn != whole && log.info().session.retained.len() == 1);
    log.tend(BackupChange::Applied { node: OTHER, point: Box::new(point.clone()) }).unwrap();
    log.begin(Task::Failover { is_off: true }, OTHER).unwrap();
    assert_eq!(log.begin_applying(point.id), Err(SessionError::Changed));
    log.until(Some(Step::Fill));
    assert_eq!(log.report(Report::TakeWarm(super::point().id)), Err(SessionError::Changed));
    assert_eq!((log.report(Report::TakeWarm(point.id)), log.backup().warm), (Ok(whole), None));
}

#[test]
fn rebuild_gives_a_new_group_the_runs_and_settings_of_a_point() {
    let mut old = Log::new();
    old.configure(vec![BackupSetting::Pause(9_000)]).unwrap();
    let SessionInfo { session, runs, now, .. } = old.info();
    let entry = CatalogEntry { runs, ..CatalogEntry::of_session(session, (0, now)) };
    let state = PartitionState::new(PartitionRange::new(0..=255).unwrap());
    let mut log = Log { state, at: old.at, name: old.name.clone(), origin: old.origin };
    log.set("imported");
    for _ in 0..2 {
        let replied = log.apply(PartitionCommand::Rebuild(Box::new(entry.clone())));
        assert_eq!(replied, partition::Reply::Session(Ok(SessionReply::Done)));
        assert_eq!((log.info().runs.len(), log.place().0, log.backup().settings.pause_ms), (1, HOME, 9_000));
    }
}
