//! Moves on the same host that bring volumes into an image, or out of one.

use super::*;

#[test]
fn conversion_brings_the_volume_into_an_image_and_out_again() {
    let mut log = Log::new();
    assert!(!log.needs_conversion());
    log.set_mirror(Some(MirrorSetting::default()));
    assert!(log.needs_conversion());

    let mut log = Log::mirrored();
    assert!(!log.needs_conversion());
    assert_eq!((log.place().0, log.info().session.retained[0].volume.as_str()), (HOME, "data"));
    log.forget_retained();
    assert_eq!(log.discarded(), []);

    log.set_mirror(None);
    assert!(log.needs_conversion());
    log.begin_without_a_point(Task::Move, None).unwrap();
    log.until(None);
    assert_eq!((log.image(), log.needs_conversion(), log.discarded()), (None, false, vec![]));
    log.forget_retained();
    assert_eq!(log.discarded(), [MIRROR, FIRST], "the image goes with its last volume");
}

#[test]
fn conversion_copies_only_the_volumes_that_the_image_lacks() {
    let mut log = Log::mirrored();
    let present = log.place().1.remove(0);
    log.forget_retained();
    log.begin_without_a_point(Task::Move, None).unwrap();
    log.until(Some(Step::Fill));
    let volumes = vec!["data".into(), "more".into()];
    let staged = log.report(Report::StageInImage { volumes, copy: SECOND, size_bytes: 1 << 30 });
    let Ok(SessionReply::Staged(staged)) = staged else { panic!("{staged:?}") };
    assert_eq!(staged["data"], present);
    assert_eq!(
        Vec::from_iter(log.image().unwrap().volumes.into_keys()),
        [present.clone(), staged["more"].clone()]
    );

    log.report(Report::Failed { error: "no room".into(), may_pass: false }).unwrap();
    log.forget_retained();
    assert_eq!(Vec::from_iter(log.image().unwrap().volumes.into_keys()), [present]);
    assert_eq!(log.discarded(), []);
}

#[test]
fn conversion_that_has_stopped_the_containers_is_not_repeated_soon() {
    for (step, waits_for_a_deploy) in [(Step::Fill, false), (Step::CatchUp, true)] {
        let mut log = Log::new();
        log.set_mirror(Some(MirrorSetting::default()));
        log.begin_without_a_point(Task::Move, None).unwrap();
        log.until(Some(step));
        log.report(Report::Failed { error: "no room".into(), may_pass: false }).unwrap();
        assert!(log.info().session.conversion_must_pause(LogTime(1_000)));
        assert_eq!(log.info().session.conversion_must_pause(LogTime(3_600_000)), waits_for_a_deploy);
        log.set_mirror(Some(MirrorSetting::default()));
        assert!(!log.info().session.conversion_must_pause(LogTime(1_000)));
    }
}

#[test]
fn failed_conversion_is_forgotten_after_a_move() {
    let mut log = Log::new();
    log.set_mirror(Some(MirrorSetting::default()));
    log.begin_without_a_point(Task::Move, None).unwrap();
    log.until(Some(Step::CatchUp));
    log.report(Report::Failed { error: "no room".into(), may_pass: false }).unwrap();

    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.fill_image(FIRST);
    assert!(log.info().session.mirroring.failed_conversion.is_some());
    log.until(None);
    assert_eq!(log.info().session.mirroring.failed_conversion, None);
}
