//! Which points expire, and which the fleet pins.

use super::*;

const EVERY_MS: u64 = 10_000;

/// A session that keeps so many scheduled points.
fn keeping(count: u64) -> Log {
    let mut log = Log::new();
    let policy =
        PointPolicy { every_ms: EVERY_MS, keep_ms: count * EVERY_MS, consistency: Consistency::Pause };
    let update = SessionUpdate { policy: Some(Some(policy)), ..Default::default() };
    log.change(SessionChange::Update(update)).unwrap();
    log
}

fn point_after(log: &mut Log, intervals: u64) -> PointId {
    log.at.time.0 += intervals * EVERY_MS;
    log.take_point();
    log.info().session.newest().unwrap().id
}

fn listed(log: &Log) -> Vec<PointId> {
    log.info().session.points.iter().map(|point| point.id).collect()
}

fn reasons(log: &Log) -> Vec<String> {
    log.info().session.backup.last_points.values().map(LastPoint::describe).collect()
}

fn keep_last(log: &mut Log, point: PointId, fate: VolumeFate) {
    let change = BackupChange::KeepLast { point, volume: "data".into(), fate };
    log.change(SessionChange::Backup(change)).unwrap();
}

fn pin(log: &mut Log, point: PointId, is_pinned: bool) {
    log.change(SessionChange::Points { points: vec![point], change: PointChange::Pin(is_pinned) }).unwrap();
}

#[test]
fn time_without_points_expires_none() {
    let mut log = keeping(3);
    let points = [1, 1, 1, 10_000].map(|intervals| point_after(&mut log, intervals));
    assert_eq!(listed(&log), points);
    let next = point_after(&mut log, 1);
    assert_eq!(listed(&log), [points[2], points[3], next]);
}

#[test]
fn points_that_are_always_late_still_expire() {
    let mut log = keeping(3);
    let points = [5; 20].map(|intervals| point_after(&mut log, intervals));
    assert_eq!(listed(&log), points[16..]);
}

#[test]
fn fleet_in_an_upgrade_expires_as_its_older_nodes_do() {
    let mut log = keeping(3);
    log.at.level = FormatLevel::V0_22;
    let [_, late] = [1, 10_000].map(|intervals| point_after(&mut log, intervals));
    assert_eq!(listed(&log), [late]);
}

#[test]
fn last_point_before_a_new_beginning_stays_until_a_user_releases_it() {
    let mut log = keeping(1);
    let good = point_after(&mut log, 1);
    keep_last(&mut log, good, VolumeFate::BeganAnew);
    keep_last(&mut log, good, VolumeFate::Shrunk);
    let [.., newest] = [1; 3].map(|intervals| point_after(&mut log, intervals));
    assert_eq!(listed(&log), [good, newest]);
    assert_eq!(reasons(&log), ["the volume data began anew"]);

    pin(&mut log, good, false);
    let newest = point_after(&mut log, 1);
    assert_eq!(listed(&log), [newest]);
    assert!(reasons(&log).is_empty());
}

#[test]
fn first_point_after_a_restore_ends_the_warning_and_keeps_the_pin() {
    let mut log = keeping(1);
    let good = point_after(&mut log, 1);
    keep_last(&mut log, good, VolumeFate::BeganAnew);
    point_after(&mut log, 1);
    log.begin(Task::Restore, HOME).unwrap();
    log.until(None);
    assert_eq!(reasons(&log).len(), 1, "the newest point is still the empty one");

    let newest = point_after(&mut log, 1);
    assert_eq!(listed(&log), [good, newest]);
    assert!(reasons(&log).is_empty());
}

#[test]
fn volume_that_returns_releases_the_pin_of_the_fleet_but_not_that_of_a_user() {
    for is_wanted in [false, true] {
        let mut log = keeping(9);
        let old = point_after(&mut log, 1);
        keep_last(&mut log, old, VolumeFate::Left);
        if is_wanted {
            pin(&mut log, old, true);
        }
        point_after(&mut log, 1);
        assert_eq!(log.info().session.points[0].is_pinned, is_wanted);
    }
}

#[test]
fn volume_that_shrinks_again_and_again_pins_only_a_few_points() {
    let mut log = keeping(1);
    for _ in 0..10 {
        let point = point_after(&mut log, 1);
        keep_last(&mut log, point, VolumeFate::Shrunk);
    }
    assert_eq!(listed(&log).len(), 4);
}

#[test]
fn more_frequent_points_leave_keep_alone_and_expire_only_at_the_limit() {
    let mut log = Log::new();
    let mut schedule = |every_ms| {
        let policy = PointPolicy { every_ms, keep_ms: 1_500 * EVERY_MS, consistency: Consistency::Pause };
        log.change(SessionChange::Update(SessionUpdate { policy: Some(Some(policy)), ..Default::default() }))
    };
    assert!(schedule(EVERY_MS).is_err());
    schedule(2 * EVERY_MS).unwrap();
    schedule(EVERY_MS).unwrap();
    let points = [1; 905].map(|intervals| point_after(&mut log, intervals));
    assert_eq!(listed(&log), points[5..]);
}
