//! The bytes of sessions, their commands and their replies, as release 0.10.0 encodes them.

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionId;

use super::*;
use crate::container::ContainerSpec;
use crate::operations::{OperationId, RunPlan, RunSpec, Upkeep};
use crate::recorded::{Records, each};

const JOB: JobId = OperationId { index: 401, position: 402, partition: PartitionId(43) };
const NODE: NodeId = NodeId(404);
const POLICY: PointPolicy =
    PointPolicy { every_ms: 40_500, keep_ms: 406_000, consistency: Consistency::Stop };

pub(crate) fn point() -> Point {
    Point {
        id: PointId(JOB),
        taken: LogTime(407),
        unix_ms: 408,
        state_version: 409,
        root: ([4; 32], 410),
        bytes: 411,
        new_bytes: 412,
        paused_ms: 413,
        holders: vec![Holder {
            node: NODE,
            state: HolderState::Complete,
            checked: LogTime(414),
            repaired: 415,
        }],
        is_pinned: false,
        is_damaged: false,
        has_images: false.into(),
        reason: PointReason::Manual,
        label: Some("label".into()),
    }
}

pub(super) fn run() -> RunPlan {
    let mut container = ContainerSpec::of("busybox".parse().expect("valid image reference"));
    container.mounts.push("data:/d".parse().expect("valid mount"));
    let spec = RunSpec { container, name: Some("db".into()), copies: 1, upkeep: Upkeep::Keep };
    RunPlan { spec, places: Default::default(), timeout_ms: 416, stopped: false }
}

fn values() -> Values {
    [("key".to_owned(), vec![41, 7].into())].into()
}

/// Creates a session with a state, a label and a policy.
pub(crate) fn update() -> SessionChange {
    SessionChange::Update(SessionUpdate {
        if_version: Some(0),
        values: vec![("key".into(), Some(vec![41, 8].into())), ("gone".into(), None)],
        labels: vec![("team".into(), Some("a".into()))],
        policy: Some(Some(POLICY)),
        keeps_policy: true,
        quota_bytes: Some(Some(419)),
        ttl_ms: Some(None),
    })
}

fn progress() -> JobProgress {
    JobProgress { doing: "reading".into(), done_bytes: 420, total_bytes: 421, bytes_per_s: 422 }
}

fn session() -> Session {
    let volumes = || [("data".to_owned(), "data.g2-1".to_owned())].into();
    let job = DataJob {
        id: JOB,
        task: Task::Move,
        is_bounded: false.into(),
        is_conversion: false.into(),
        is_swap: false.into(),
        step: Step::Fill,
        began: LogTime(423),
        runs: vec![JOB],
        home: Some(NODE),
        version: 424,
        target: NodeId(425),
        may_retarget: true,
        source: Some(point()),
        draft: None,
        token: 426,
        failures: 427,
        not_before: LogTime(428),
        last_error: Some("away".into()),
        progress: progress(),
        holds_runs: false,
        staged: volumes(),
    };
    let (task, step, ended) = (Task::Undo, Step::Verify, LogTime(429));
    Session {
        name: "shop".parse().expect("valid name"),
        version: 430,
        labels: [("team".to_owned(), "a".to_owned())].into(),
        policy: Some(POLICY),
        quota_bytes: Some(431),
        ttl_ms: Some(432),
        changed: LogTime(433),
        home: Some(NODE),
        switches: 434,
        volumes: volumes(),
        retained: vec![Retained { node: NODE, volume: "data".into(), until: Some(LogTime(435)) }],
        previous: Some((
            Generation { home: Some(NODE), runs: vec![run()], volumes: volumes() },
            LogTime(436),
        )),
        points: vec![point()],
        folders: Default::default(),
        covered: Default::default(),
        backup: Default::default(),
        generations: Default::default(),
        set_aside: Default::default(),
        mirroring: Default::default(),
        last_attempt: Some(PointAttempt { began: LogTime(437), error: Some("full".into()) }),
        job: Some(job),
        ended: vec![EndedJob {
            id: JOB,
            task,
            step,
            target: NODE,
            ended,
            took_ms: 438,
            is_conversion: false.into(),
            error: None,
        }],
        failover: None,
    }
}

fn check_commands(records: &mut Records) {
    let (task, checked) = (Task::Restore, Some((Some(NODE), 439)));
    let request = JobRequest {
        task,
        source: Some(point()),
        is_bounded: false.into(),
        target: Some(NODE),
        may_retarget: false,
        checked,
    };
    records.check_standard(each![
        ("update", SessionChange::Update(SessionUpdate::default())),
        ("remove", SessionChange::Remove { force: true }),
        ("expire", SessionChange::Expire),
        (
            "update-with-failover",
            SessionChange::UpdateWithFailover { update: SessionUpdate::default(), max_loss_ms: Some(457) }
        ),
        ("begin-with", SessionChange::BeginWith { generation: 470, request: Box::new(request.clone()) }),
        ("begin", SessionChange::Begin(Box::new(request))),
        ("cancel", SessionChange::Cancel { job: JOB, why: "why".into() }),
        ("retarget", SessionChange::Retarget { job: JOB, node: NODE }),
        ("folder", SessionChange::Folder { on_engine: "e".into(), change: FolderChange::Returning }),
        ("claim", SessionChange::Claim { node: NODE }),
        ("report", SessionChange::Report { job: JOB, token: 440, report: Report::Done }),
        ("points", SessionChange::Points { points: vec![PointId(JOB)], change: PointChange::Check }),
        ("set-failover", SessionChange::SetFailover { max_loss_ms: Some(454) }),
        ("arm", SessionChange::Arm { seen: JOB, lease: Some((NODE, 456)) }),
        ("backup", SessionChange::Backup(BackupChange::DropWarm)),
        (
            "configure",
            SessionChange::Configure {
                update: SessionUpdate::default(),
                failover: Some(None),
                settings: vec![BackupSetting::Warm(true)]
            }
        ),
        ("forget", SessionChange::Forget { node: NODE, volume: "data".into() }),
        ("failover-change", SessionChange::Failover(FailoverChange::SetWait { wait_ms: 501 })),
        ("follow-default", SessionChange::FollowDefault { is_on: true }),
        ("mirror", SessionChange::Mirror(MirrorChange::Forget(ImageCopyId(479)))),
        ("declare-nothing", SessionChange::Declare(Box::default())),
    ]);
    records.check_standard(each![
        ("progress", Report::Progress(progress())),
        ("hold", Report::Hold(true)),
        ("stage", Report::Stage(vec!["data".into()])),
        ("keep-names", Report::KeepNames(vec!["data".into()])),
        ("values", Report::Values(values())),
        ("done", Report::Done),
        ("captured", Report::Captured(Box::new(point()))),
        ("switch", Report::Switch(vec![run()])),
        ("switch-back", Report::SwitchBack { error: Some("ill".into()) }),
        ("gave-up", Report::GaveUp { error: "busy".into(), draft: Box::new(point()) }),
        (
            "stage-in-image",
            Report::StageInImage { volumes: vec!["data".into()], copy: ImageCopyId(478), size_bytes: 487 }
        ),
        ("promote", Report::Promote { runs: vec![run()], seal: Seal { version: 498, whole_until_ms: 499 } }),
        ("take-warm", Report::TakeWarm(PointId(JOB))),
        ("failed", Report::Failed { error: "why".into(), may_pass: true }),
    ]);
    records.check_standard(each![
        ("pin", PointChange::Pin(true)),
        ("remove-point", PointChange::Remove),
        ("check", PointChange::Check),
        ("recruit", PointChange::Recruit(NODE)),
        ("dismiss", PointChange::Dismiss(NODE)),
        ("intact", PointChange::Intact { node: NODE, repaired: 441 }),
        ("incomplete", PointChange::Incomplete { node: NODE, is_lost: true }),
    ]);
    records.check_standard(each![
        ("read-one", SessionRead::One { name: session().name, with_values: true }),
        ("read-generation", SessionRead::Generation { name: session().name, number: 471 }),
        (
            "read-with-volumes",
            SessionRead::WithVolumes { after: Some(session().name), volumes: ["data".into()].into() }
        ),
        ("read-of-run", SessionRead::OfRun(JOB)),
        ("read-of-point", SessionRead::OfPoint(PointId(JOB))),
        ("read-page", SessionRead::Page { after: Some(session().name), concerning: Some(NODE) }),
    ]);
}

/// Since release 0.26.0.
fn check_generations(records: &mut Records) {
    let start = Some(Start { task: Task::Restore, unix_ms: 472, point_ms: 473 });
    let retained = vec![RetainedGeneration {
        number: 474,
        switch: 475,
        home: Some(NODE),
        volumes: session().volumes,
        start: start.clone(),
        replaced_ms: Some(476),
        until: LogTime(477),
    }];
    let chosen = Some(Chosen { number: 478, switch: 479 });
    let generations = Box::new(Generations { present: Some(480), start, retained, undo: Some(481), chosen });
    records.check_stored(vec![("generations", Session { generations: generations.into(), ..session() })]);
    records.check_standard(vec![("save", Task::Save)]);
}

/// Since release 0.26.0.
fn check_last_points_and_folders(records: &mut Records) {
    let fates = [VolumeFate::Left, VolumeFate::Replaced, VolumeFate::Shrunk, VolumeFate::BeganAnew];
    let volumes = ["a", "b", "c", "d"].map(str::to_owned).into_iter().zip(fates).collect();
    let last = LastPoint { unix_ms: 480, volumes, noted: LogTime(481), stays_pinned: true };
    let update = FolderUpdate { origin: [5; 32], scanned_ms: 482 };
    let folder = DetachedFolder {
        detached_ms: 483,
        restored_to_ms: None.into(),
        last_update: Some(update.clone()),
        returned: Some("e".into()),
    };
    let mut session = session();
    session.backup.last_points.insert(PointId(JOB), last);
    *session.backup.omitted = Some("what".into());
    session.folders.insert("shop/data/d".into(), folder);
    records.check_stored(vec![("last-points-and-folders", session)]);
    records.check_standard(vec![("folder-updated", FolderChange::Updated(update))]);
    let restored = DetachedFolder { restored_to_ms: Some(484).into(), ..DetachedFolder::default() };
    records.check_stored(vec![("folder-restored", restored)]);
}

/// Since release 0.27.0.
fn check_waits(records: &mut Records, mut auto: AutoFailover) {
    let term = Term { lease_ms: 490, wait_ms: 491 };
    *auto.wait = Wait::Chosen(492);
    *auto.term = Some(term);
    *auto.is_handed_over = true;
    let mut session = Session { failover: Some(auto), ..session() };
    session.set_aside.push(SetAside {
        generation: 493,
        node: NODE,
        from_ms: 494,
        until_ms: 495,
        switched: LogTime(496),
        point: Some(PointId(JOB)),
    });
    records.check_stored(vec![("wait-and-set-aside", session)]);
    records.check_standard(vec![("usual-wait", Wait::Usual)]);
    records.check_standard(each![
        ("set-wait", FailoverChange::SetWait { wait_ms: 497 }),
        ("arm-with-a-term", FailoverChange::Arm { seen: JOB, node: NODE, epoch: 498, term }),
        ("hand-over", FailoverChange::HandOver { seen: JOB, node: NODE }),
        ("end-wait", FailoverChange::EndWait { epoch: 499 }),
        ("accept", FailoverChange::Accept { until: LogTime(500) }),
    ]);
}

/// Since release 0.11.0.
fn check_failover(records: &mut Records) {
    let (lease, happened) = (Some((NODE, 450)), vec![LogTime(451)]);
    let auto = AutoFailover {
        max_loss_ms: 452,
        wait: Wait::OfLease.into(),
        term: None.into(),
        is_handed_over: false.into(),
        lease,
        changed: JOB,
        points_from: LogTime(453),
        happened,
    };
    check_waits(records, auto.clone());
    records.check_stored(vec![("with-failover", Session { failover: Some(auto), ..session() })]);
    records.check_standard(vec![("auto-failover", (Task::AutoFailover { epoch: 455 }, Step::Fence))]);
    // Since release 0.16.0.
    let covered = std::collections::BTreeMap::from([("data".to_owned(), LogTime(456))]).into();
    let job = session().job.map(|job| DataJob { is_bounded: true.into(), ..job });
    records.check_stored(vec![("covered", Session { covered, job, ..session() })]);
}

fn check_protection(records: &mut Records) {
    let file_keys = vec!["backup.every".to_owned()];
    let declaration = Declaration {
        ends_decline: true,
        takes_default: false,
        update: SessionUpdate::default(),
        failover: Some(Some(470)),
        settings: vec![BackupSetting::Warm(true)],
        wait_ms: Some(471),
        file_keys: file_keys.clone(),
    };
    records.check_standard(vec![("declare", SessionChange::Declare(Box::new(declaration)))]);
    let origins = [ScheduleOrigin::User, ScheduleOrigin::Fleet, ScheduleOrigin::Declined];
    records.check_standard(vec![("schedule-origins", origins)]);
    let mut declined = session();
    *declined.backup.settings.origins = Origins { schedule: ScheduleOrigin::Declined, file_keys };
    records.check_stored(vec![("with-origins", declined)]);
}

/// Since release 0.30.0.
fn check_mirrors(records: &mut Records) {
    let image = ImageCopyId(480);
    let home = Member { node: NODE.0, copy: image };
    let mirror = Member { node: 481, copy: ImageCopyId(482) };
    let record = Record { mirror: Some(mirror), ..Record::new(483, home, longshore_mirror::Mode::Manual) };
    let fault = CopyFault { kind: CopyFaultKind::Lost, why: "why".into() };
    let seal = Seal { version: 484, whole_until_ms: 485 };
    let proposal = Proposal { version: 486, change: RecordChange::SetMirror(Some(mirror)) };
    let changes = [
        MirrorChange::Propose { image, proposal },
        MirrorChange::Adopt(record),
        MirrorChange::Fault { image, node: NODE, fault: Some(fault.clone()) },
        MirrorChange::Settle { image, has_own_writes: true },
        MirrorChange::Forget(image),
    ];
    records.check_standard(vec![("mirror-changes", changes.map(SessionChange::Mirror))]);
    let setting = Some(MirrorSetting { size_bytes: 488 });
    let kinds = [CopyFaultKind::Host, CopyFaultKind::Lost, CopyFaultKind::Doubted];
    let record_changes = [RecordChange::InSync, RecordChange::Behind];
    records.check_standard(vec![("mirror-words", (BackupSetting::Mirror(setting), kinds, record_changes))]);

    let mut mirrored = session();
    *mirrored.backup.settings.mirror = setting;
    mirrored.job = mirrored.job.map(|job| DataJob { is_conversion: true.into(), ..job });
    *mirrored.ended[0].is_conversion = true;
    **mirrored.mirroring = Mirroring {
        images: vec![MirroredImage {
            record,
            size_bytes: 489,
            volumes: [("data.g3".to_owned(), "data.g2".to_owned())].into(),
            since: LogTime(490),
            since_ms: 491,
            faults: [(NODE, (fault, LogTime(492)))].into(),
            is_spare: false.into(),
            superseded: Some(Superseded { seal, generation: 493, switched: LogTime(494), switched_ms: 495 }),
        }],
        discarded: vec![DiscardedCopy { member: mirror, term: 496 }],
        failed_conversion: Some(FailedConversion {
            error: "why".into(),
            ended: LogTime(497),
            was_disruptive: true,
        }),
    };
    let mut swapping = mirrored.clone();
    swapping.job = swapping.job.map(|job| DataJob { is_swap: true.into(), ..job });
    *swapping.mirroring.images[0].is_spare = true;
    records.check_stored(vec![("with-mirror", mirrored), ("with-swap", swapping)]);
}

#[test]
fn formats_of_sessions_match_the_records() {
    use SessionError::*;
    use Step::*;
    let mut records = Records::beside(file!());
    check_commands(&mut records);
    check_last_points_and_folders(&mut records);
    check_failover(&mut records);
    check_generations(&mut records);
    check_protection(&mut records);
    check_mirrors(&mut records);
    let info = SessionInfo { session: session(), runs: Vec::new(), values: values(), now: LogTime(442) };
    records.check_stored(vec![("info", info)]);
    let taken = Task::Point { reason: PointReason::Policy, label: None, consistency: Consistency::Pause };
    let tasks = [Task::Import, Task::Restore, Task::Copy, Task::Test, Task::Move, Task::Undo];
    records.check_standard(vec![("tasks", (taken, tasks, Task::Failover { is_off: true }))]);
    let steps = [Capture, Spread, Validate, Fill, Stop, CatchUp, Switch, Verify];
    let reasons = [PointReason::Policy, PointReason::Manual, PointReason::Move, PointReason::Import];
    let states = [HolderState::Complete, HolderState::Checking, HolderState::Copying];
    records.check_standard(vec![("words", (steps, reasons, states))]);
    records.check_standard(vec![("reason.deleted", PointReason::Deleted)]);
    let errors = [Unknown, Changed, Busy, Outdated, NoVolumes, Scattered, Starting, HasPoints, NothingToUndo];
    let others = [NoPoint(PointId(JOB)), PointInUse(PointId(JOB)), Invalid("why".into())];
    records.check_standard(vec![("errors", (errors, others))]);
    records.check_standard(each![
        ("reply-done", SessionReply::Done),
        ("begun", SessionReply::Begun(JOB)),
        ("claimed", SessionReply::Claimed { job: JOB, token: 443 }),
        ("staged", SessionReply::Staged(session().volumes)),
    ]);
    records.finish();
}
