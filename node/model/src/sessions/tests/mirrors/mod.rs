//! Mirrored images through conversions, restores, promotions and expiry.

mod conversions;

use super::*;

const FIRST: ImageCopyId = ImageCopyId(101);
const MIRROR: ImageCopyId = ImageCopyId(102);
const SECOND: ImageCopyId = ImageCopyId(103);
const WHOLE_UNTIL_MS: u64 = 7_000;

impl Log {
    /// A session whose volume is in an image on [`HOME`], with a mirror on [`OTHER`] in sync.
    fn mirrored() -> Self {
        let mut log = Self::new();
        log.set_mirror(Some(MirrorSetting::default()));
        log.begin_without_a_point(Task::Move, None).unwrap();
        log.fill_image(FIRST);
        log.until(None);
        log.propose(RecordChange::SetMirror(Some(Member { node: OTHER.0, copy: MIRROR }))).unwrap();
        log.propose(RecordChange::InSync).unwrap();
        log
    }

    fn set_mirror(&mut self, setting: Option<MirrorSetting>) {
        let settings = vec![BackupSetting::Mirror(setting)];
        self.change(SessionChange::Declare(Box::new(Declaration { settings, ..Default::default() })))
            .unwrap();
    }

    fn begin_without_a_point(
        &mut self,
        task: Task,
        target: Option<NodeId>,
    ) -> Result<SessionReply, SessionError> {
        let request = JobRequest {
            task,
            source: None,
            target,
            is_bounded: false.into(),
            may_retarget: true,
            checked: None,
        };
        self.change(SessionChange::Begin(Box::new(request)))
    }

    /// Takes the present job through its step `Fill`, with the volume in an image.
    fn fill_image(&mut self, copy: ImageCopyId) {
        self.until(Some(Step::Fill));
        self.report(Report::StageInImage { volumes: vec!["data".into()], copy, size_bytes: 1 << 30 })
            .unwrap();
        self.report(Report::Done).unwrap();
    }

    fn image(&self) -> Option<MirroredImage> {
        let info = self.info();
        info.session.whole_image(&Vec::from_iter(&info.runs)).cloned()
    }

    fn needs_conversion(&self) -> bool {
        let info = self.info();
        info.session.needs_conversion(&Vec::from_iter(&info.runs))
    }

    fn propose(&mut self, change: RecordChange) -> Result<SessionReply, SessionError> {
        let image = self.image().unwrap();
        let proposal = Proposal { version: image.record.version, change };
        self.change(SessionChange::Mirror(MirrorChange::Propose { image: image.id(), proposal }))
    }

    fn begin_promotion(&mut self, is_off: bool) {
        self.begin_without_a_point(Task::Failover { is_off }, Some(OTHER)).unwrap();
        self.until(Some(Step::Switch));
    }

    fn promote_at(&mut self, version: u64) -> Result<SessionReply, SessionError> {
        let mut run = run();
        rename_volume(&mut run.spec.container, "data", &self.info().session.job.unwrap().staged["data"]);
        self.report(Report::Promote {
            runs: vec![run],
            seal: Seal { version, whole_until_ms: WHOLE_UNTIL_MS },
        })
    }

    fn fail_over_to_the_mirror(&mut self, is_off: bool) {
        self.begin_promotion(is_off);
        self.finish_promotion();
    }

    /// Takes a move or a failover to the mirror from its step `Switch` to its end.
    fn finish_promotion(&mut self) {
        self.promote_at(self.image().unwrap().record.version).unwrap();
        self.until(None);
    }

    /// Whether an undo could still return to the old home.
    fn keeps_the_old_image(&self) -> bool {
        let info = self.info();
        let has_the_image = |generation: &RetainedGeneration| generation.number == 2;
        info.session.generations.available(info.now).any(has_the_image)
    }

    fn take_later_point(&mut self) {
        self.at.time.0 += 1_000;
        self.take_point();
    }

    fn schedule_points(&mut self) {
        let policy = Some(Some(DEFAULT_POLICY));
        self.change(SessionChange::Update(SessionUpdate { policy, ..Default::default() })).unwrap();
    }

    fn discarded(&self) -> Vec<ImageCopyId> {
        self.info().session.mirroring.discarded.iter().map(|old| old.member.copy).collect()
    }

    fn forget_retained(&mut self) {
        for Retained { node, volume, .. } in self.info().session.retained {
            self.change(SessionChange::Forget { node, volume }).unwrap();
        }
    }
}

#[test]
fn restore_fills_a_new_image_and_an_undo_returns_to_the_old_one() {
    let mut log = Log::mirrored();
    log.begin(Task::Restore, HOME).unwrap();
    log.fill_image(SECOND);
    assert_eq!(log.image().unwrap().id(), FIRST);
    log.until(None);
    assert_eq!((log.image().unwrap().id(), log.image().unwrap().mirror()), (SECOND, None));

    log.begin(Task::Undo, HOME).unwrap();
    log.until(None);
    assert_eq!(log.image().unwrap().id(), FIRST);
    log.forget_retained();
    assert_eq!(log.discarded(), [SECOND]);
}

#[test]
fn promotion_keeps_the_state_and_leaves_the_old_copy_with_the_retained_generation() {
    let mut log = Log::mirrored();
    let old = log.image().unwrap();
    log.begin_promotion(true);
    log.set("meanwhile");
    assert!(log.report(Report::Switch(vec![run()])).is_err(), "only a sealed mirror may be switched to");
    log.promote_at(old.record.version).unwrap();

    let new = log.image().unwrap();
    assert_eq!((new.id(), new.home(), new.record.term), (MIRROR, OTHER, 2));
    assert!(new.volumes.values().eq(old.volumes.values()) && new.volumes.keys().ne(old.volumes.keys()));
    assert_eq!(log.place().2, ["meanwhile"]);
    let left = log.info().session.mirroring.images[0].clone();
    assert_eq!((left.id(), left.mirror(), &left.volumes), (FIRST, None, &old.volumes));
    assert!(left.record.is_after(&old.record));
    assert_eq!(log.discarded(), []);

    log.until(None);
    log.forget_retained();
    assert_eq!((log.discarded(), log.image().unwrap().id()), (vec![FIRST], MIRROR));
}

#[test]
fn promotion_sets_aside_exactly_what_the_old_home_may_have_written_alone() {
    let set_aside =
        |log: &Log| Vec::from_iter(log.info().session.set_aside.iter().map(|it| (it.node, it.from_ms)));
    for has_own_writes in [false, true] {
        let mut log = Log::mirrored();
        log.fail_over_to_the_mirror(true);
        assert_eq!(set_aside(&log), []);
        log.change(SessionChange::Mirror(MirrorChange::Settle { image: FIRST, has_own_writes })).unwrap();
        assert_eq!(set_aside(&log), Vec::from_iter(has_own_writes.then_some((HOME, WHOLE_UNTIL_MS))));
    }

    let mut behind = Log::mirrored();
    behind.propose(RecordChange::Behind).unwrap();
    behind.fail_over_to_the_mirror(true);
    assert_eq!(set_aside(&behind), [(HOME, WHOLE_UNTIL_MS)]);

    let mut stopped_first = Log::mirrored();
    stopped_first.fail_over_to_the_mirror(false);
    let settle = MirrorChange::Settle { image: FIRST, has_own_writes: true };
    stopped_first.change(SessionChange::Mirror(settle)).unwrap();
    assert_eq!(set_aside(&stopped_first), []);
}

#[test]
fn undone_promotion_lacks_the_writes_since_the_undo_or_since_the_end_of_its_mirror() {
    for (is_behind, since_ms) in [(false, 30_000), (true, WHOLE_UNTIL_MS)] {
        let mut log = Log::mirrored();
        if is_behind {
            log.propose(RecordChange::Behind).unwrap();
        }
        log.at.time.0 = 20_000;
        log.fail_over_to_the_mirror(true);
        log.at.time.0 = 30_000;
        log.begin(Task::Undo, HOME).unwrap();
        log.until(None);

        let session = log.info().session;
        assert_eq!(session.diverged_ms(session.generations.get(3).unwrap()), Some(since_ms));
    }
}

#[test]
fn home_cannot_lift_a_seal_and_an_abandoned_promotion_does() {
    let mut log = Log::mirrored();
    let sealed = log.image().unwrap().record.version;
    log.begin_promotion(true);
    assert_eq!(log.propose(RecordChange::Behind), Err(SessionError::Busy));
    assert_eq!(log.propose(RecordChange::SetMirror(None)), Err(SessionError::Busy));
    assert_eq!(log.promote_at(sealed - 1), Err(SessionError::Changed));

    log.report(Report::Failed { error: "changed".into(), may_pass: false }).unwrap();
    let record = log.image().unwrap().record;
    assert_eq!((record.version, record.in_sync, log.place().0), (sealed + 1, false, HOME));
}

#[test]
fn only_a_job_on_the_mirrors_node_promotes() {
    let mut log = Log::mirrored();
    assert!(log.propose(RecordChange::Promote { is_by_operator: true }).is_err());
    let failover = Task::Failover { is_off: true };
    assert_eq!(log.begin_without_a_point(failover.clone(), Some(NodeId(3))), Err(SessionError::Changed));
    assert_eq!(Log::new().begin_without_a_point(failover, Some(OTHER)), Err(SessionError::Changed));

    log.begin_without_a_point(Task::Failover { is_off: true }, Some(OTHER)).unwrap();
    assert!(!log.info().session.job.unwrap().can_retarget());
}

#[test]
fn log_adopts_a_later_record_of_the_same_home_only() {
    let mut log = Log::mirrored();
    let known = log.image().unwrap().record;
    let mut adopt = |record| log.change(SessionChange::Mirror(MirrorChange::Adopt(record)));
    assert_eq!(adopt(Record { version: known.version - 1, ..known }), Err(SessionError::Changed));
    assert_eq!(adopt(Record { version: 9, term: 2, ..known }), Err(SessionError::Changed));

    let later = Record { version: 9, mirror: Some(Member { node: 3, copy: SECOND }), ..known };
    adopt(later).unwrap();
    assert_eq!((log.image().unwrap().record, log.discarded()), (later, vec![MIRROR]));
}

#[test]
fn mirror_is_replaced_unless_it_may_have_the_right_data() {
    const THIRD: NodeId = NodeId(3);
    let with_fault = |kind: Option<CopyFaultKind>| {
        let mut log = Log::mirrored();
        let fault = kind.map(|kind| CopyFault { kind, why: "why".into() });
        log.change(SessionChange::Mirror(MirrorChange::Fault { image: FIRST, node: OTHER, fault })).unwrap();
        log.image().unwrap()
    };
    let cases = [
        (None, false, None, None),
        (None, true, None, Some(THIRD)),
        (Some(CopyFaultKind::Host), false, None, Some(THIRD)),
        (Some(CopyFaultKind::Lost), false, Some(OTHER), Some(THIRD)),
        (Some(CopyFaultKind::Doubted), true, None, None),
    ];
    for (kind, is_given_up, of_two_hosts, of_three_hosts) in cases {
        let image = with_fault(kind);
        assert_eq!(image.next_mirror(&[OTHER], is_given_up, LogTime(0)), of_two_hosts, "{kind:?}");
        assert_eq!(image.next_mirror(&[OTHER, THIRD], is_given_up, LogTime(0)), of_three_hosts, "{kind:?}");
    }
}

#[test]
fn nothing_of_a_former_member_stays_on_record_but_the_present_image() {
    let forget = |log: &mut Log, gone: NodeId| {
        // An image that goes leaves a discarded copy.
        for _ in 0..2 {
            for change in log.info().session.forget_former_members(|node| node == gone, log.at.time) {
                log.change(change).unwrap();
            }
        }
    };

    let mut log = Log::mirrored();
    let fault = Some(CopyFault { kind: CopyFaultKind::Host, why: "why".into() });
    log.change(SessionChange::Mirror(MirrorChange::Fault { image: FIRST, node: OTHER, fault })).unwrap();
    log.propose(RecordChange::SetMirror(None)).unwrap();
    forget(&mut log, OTHER);
    assert_eq!((log.image().unwrap().faults.len(), log.discarded()), (0, Vec::new()));

    let mut log = Log::mirrored();
    forget(&mut log, HOME);
    log.fail_over_to_the_mirror(true);
    forget(&mut log, HOME);
    let homes = Vec::from_iter(log.info().session.mirroring.images.iter().map(MirroredImage::home));
    assert_eq!((homes, log.discarded()), (vec![OTHER], Vec::new()));
}

#[test]
fn mirror_of_a_removed_home_stays_after_a_failover_to_a_point_until_it_expires() {
    let mut log = Log::mirrored();
    log.take_point();
    log.begin(Task::Failover { is_off: true }, NodeId(9)).unwrap();
    log.until(None);
    let generation = log.info().session.generations.get(2).unwrap().clone();
    let mut forget_home_at = |now| {
        for change in log.info().session.forget_former_members(|node| node == HOME, now) {
            log.change(change).unwrap();
        }
        (log.info().session.leftover_mirror(&generation).map(|it| it.copy), log.discarded().contains(&MIRROR))
    };

    assert_eq!(forget_home_at(LogTime(generation.until.0 - 1)), (Some(MIRROR), false));
    assert_eq!(forget_home_at(generation.until), (None, true));
}

#[test]
fn catalog_entry_goes_to_the_mirror_too() {
    let entry = crate::partition::CatalogEntry::of_session(
        Session { points: Vec::new(), ..Log::mirrored().info().session },
        (0, LogTime(0)),
    );
    assert!(entry.nodes().contains(&OTHER));
}

#[test]
fn removed_session_remembers_its_images() {
    let mut log = Log::mirrored();
    log.change(SessionChange::Remove { force: true }).unwrap();
    assert_eq!(log.image().map(|image| image.id()), Some(FIRST));
}

#[test]
fn changes_about_mirrors_wait_for_their_format_level() {
    let settings = vec![BackupSetting::Mirror(None)];
    let begin = |task| {
        let is_bounded = false.into();
        let request =
            JobRequest { task, source: None, target: None, is_bounded, may_retarget: false, checked: None };
        SessionChange::Begin(Box::new(request))
    };
    for change in [
        SessionChange::Declare(Box::new(Declaration { settings, ..Default::default() })),
        SessionChange::Mirror(MirrorChange::Forget(FIRST)),
        begin(Task::Move),
        begin(Task::Failover { is_off: true }),
    ] {
        assert_eq!(change.level(), FormatLevel::V0_30, "{change:?}");
    }
}

#[test]
fn volume_that_awaits_its_conversion_does_not_forbid_a_promotion_and_is_set_aside() {
    let mut log = Log::mirrored();
    let mut second = run();
    second.spec.name = Some("files".into());
    rename_volume(&mut second.spec.container, "data", "more");
    log.operate(OperationCommand::Submit(Box::new(log.submission(second.spec.clone()))));
    assert!(log.needs_conversion());
    let version = log.info().session.mirroring.images[0].record.version;

    log.begin_without_a_point(Task::Failover { is_off: true }, Some(OTHER)).unwrap();
    log.until(Some(Step::Fill));
    log.report(Report::Stage(vec!["data".into(), "more".into()])).unwrap();
    log.report(Report::Done).unwrap();
    let staged = log.info().session.job.unwrap().staged;
    let mut runs = vec![run(), second];
    for (run, given) in runs.iter_mut().zip(["data", "more"]) {
        rename_volume(&mut run.spec.container, given, &staged[given]);
    }
    log.report(Report::Promote { runs, seal: Seal { version, whole_until_ms: WHOLE_UNTIL_MS } }).unwrap();

    let session = log.info().session;
    assert_eq!(session.image_with(OTHER, &staged["data"]).map(MirroredImage::id), Some(MIRROR));
    assert_eq!((session.image_with(OTHER, &staged["more"]), session.set_aside.len()), (None, 1));
    assert!(log.needs_conversion());
}

#[test]
fn move_to_the_mirror_copies_nothing_and_frees_the_old_image_after_the_next_point() {
    let mut log = Log::mirrored();
    log.schedule_points();
    let points = log.info().session.points.len();
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.until(Some(Step::Switch));
    log.finish_promotion();
    assert_eq!((log.image().unwrap().id(), log.info().session.points.len()), (MIRROR, points));

    assert!(log.keeps_the_old_image());
    log.take_later_point();
    assert!(!log.keeps_the_old_image());
}

#[test]
fn only_a_spare_image_goes_although_it_has_expired_before_its_node_started() {
    let mut log = Log::mirrored();
    log.schedule_points();
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.until(Some(Step::Switch));
    log.finish_promotion();
    log.take_later_point();

    let session = log.info().session;
    let started = LogTime(session.retained.iter().filter_map(|old| old.until).max().unwrap().0 + 1);
    let are_in_an_image = |earliest| {
        let expired = session.expired_volumes(HOME, earliest, started, |_| true);
        Vec::from_iter(expired.iter().map(|old| session.image_with(HOME, &old.volume).is_some()))
    };
    assert_eq!(are_in_an_image(started), [true]);
    assert_eq!(are_in_an_image(LogTime(0)), [false, true], "the conversion has left a plain volume");
}

#[test]
fn old_image_outlasts_its_expiry_while_the_new_home_is_silent_and_has_made_no_point() {
    let mut log = Log::mirrored();
    log.at.time = LogTime(point().unix_ms + 1_000);
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.until(Some(Step::Switch));
    log.finish_promotion();
    log.at.time = log.info().session.generations.get(2).unwrap().until;

    let session = log.info().session;
    let removes_the_image = |home_responds: bool| {
        let expired = session.expired_volumes(HOME, LogTime(0), log.at.time, |_| home_responds);
        expired.iter().any(|old| session.image_with(HOME, &old.volume).is_some())
    };
    assert_eq!([true, false].map(removes_the_image), [true, false]);
    assert_eq!(Vec::from_iter(session.savable_generations(log.at.time).map(|it| it.number)), [2]);
}

#[test]
fn old_image_stays_if_the_project_has_not_come_up_on_its_mirror() {
    let mut log = Log::mirrored();
    log.schedule_points();
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.until(Some(Step::Switch));
    log.promote_at(log.image().unwrap().record.version).unwrap();
    log.report(Report::Failed { error: "unhealthy".into(), may_pass: false }).unwrap();
    log.take_later_point();
    assert!(log.keeps_the_old_image());
}

#[test]
fn move_does_not_switch_to_a_mirror_that_has_fallen_behind_and_the_third_attempt_copies() {
    let mut log = Log::mirrored();
    for _ in 0..2 {
        log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
        assert!(*log.info().session.job.unwrap().is_swap);
        log.until(Some(Step::Stop));
        log.propose(RecordChange::Behind).unwrap();
        log.until(Some(Step::Switch));
        assert!(log.promote_at(log.image().unwrap().record.version).is_err());
        log.report(Report::Failed { error: "behind".into(), may_pass: false }).unwrap();

        // Two such pauses are longer than a failure counts.
        log.at.time.0 += 100_000;
        log.propose(RecordChange::InSync).unwrap();
    }
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    assert_eq!(log.info().session.job.unwrap().step, Step::Capture);
}

#[test]
fn move_copies_after_a_mirror_in_sync_has_refused_one() {
    let mut log = Log::mirrored();
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.report(Report::Failed { error: "lacks a file".into(), may_pass: false }).unwrap();

    log.at.time.0 += 1_000;
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    assert_eq!(log.info().session.job.unwrap().step, Step::Capture);
}

#[test]
fn short_wait_holds_only_while_the_mirror_can_take_over() {
    let mut log = Log::mirrored();
    log.schedule_points();
    log.change(SessionChange::SetFailover { max_loss_ms: Some(3_600_000) }).unwrap();
    let host = HostTiming { node_lease_ms: 8_000, is_explicit: false };
    let wait_s = |log: &Log| log.info().session.term(host).wait_ms / 1_000;
    assert_eq!(wait_s(&log), 90, "the home can go on alone");

    log.propose(RecordChange::SetMode(Mode::Automatic)).unwrap();
    log.propose(RecordChange::InSync).unwrap();
    let session = log.info().session;
    let seen = session.failover.as_ref().unwrap().changed;
    let arm = FailoverChange::Arm { seen, node: HOME, epoch: 1, term: session.wanted_term(host) };
    log.change(SessionChange::Failover(arm)).unwrap();
    assert_eq!(wait_s(&log), 10);

    log.propose(RecordChange::Behind).unwrap();
    assert_eq!(wait_s(&log), 90, "also before the home has armed the session anew");
    assert!(log.info().session.has_outdated_term(host));
}

#[test]
fn without_an_allowed_loss_only_a_mirror_in_sync_is_worth_a_lease() {
    let mut log = Log::mirrored();
    log.change(SessionChange::SetFailover { max_loss_ms: Some(NO_LOSS_MS) }).unwrap();
    let is_stuck = |log: &Log| {
        let info = log.info();
        info.session.is_stuck_at_home(&Vec::from_iter(&info.runs), info.now)
    };
    assert!(is_stuck(&log));
    log.propose(RecordChange::SetMode(Mode::Automatic)).unwrap();
    assert!(is_stuck(&log));
    log.propose(RecordChange::InSync).unwrap();
    assert!(!is_stuck(&log));
}

#[test]
fn without_points_the_old_image_stays_until_the_new_mirror_is_in_sync() {
    let mut log = Log::mirrored();
    log.begin_without_a_point(Task::Move, Some(OTHER)).unwrap();
    log.until(Some(Step::Switch));
    log.finish_promotion();
    log.propose(RecordChange::SetMirror(Some(Member { node: HOME.0, copy: SECOND }))).unwrap();
    assert!(log.keeps_the_old_image());
    log.propose(RecordChange::InSync).unwrap();
    assert!(!log.keeps_the_old_image());
}

#[test]
fn automatic_failover_that_fails_in_its_switch_can_try_the_mirror_again() {
    let mut log = Log::mirrored();
    log.change(SessionChange::SetFailover { max_loss_ms: Some(NO_LOSS_MS) }).unwrap();
    log.propose(RecordChange::SetMode(Mode::Automatic)).unwrap();
    log.propose(RecordChange::InSync).unwrap();
    let seen = log.info().session.failover.unwrap().changed;
    log.change(SessionChange::Arm { seen, lease: Some((HOME, 1)) }).unwrap();
    let request = JobRequest {
        task: Task::AutoFailover { epoch: 1 },
        source: None,
        target: Some(OTHER),
        is_bounded: true.into(),
        may_retarget: true,
        checked: None,
    };
    log.change(SessionChange::Begin(Box::new(request))).unwrap();
    log.until(Some(Step::Switch));
    log.report(Report::Failed { error: "no leader".into(), may_pass: true }).unwrap();

    let info = log.info();
    assert_eq!(info.session.lossless_mirror(&Vec::from_iter(&info.runs)), Some(OTHER));
}

#[test]
fn end_of_the_points_leaves_a_mirror_its_failover_and_its_wait() {
    let mut log = Log::mirrored();
    log.schedule_points();
    log.change(SessionChange::SetFailover { max_loss_ms: Some(3_600_000) }).unwrap();
    log.change(SessionChange::Failover(FailoverChange::SetWait { wait_ms: 60_000 })).unwrap();
    log.change(SessionChange::Update(SessionUpdate { policy: Some(None), ..Default::default() })).unwrap();
    let auto = log.info().session.failover.unwrap();
    assert_eq!((auto.max_loss_ms, *auto.wait), (NO_LOSS_MS, Wait::Chosen(60_000)));
}
