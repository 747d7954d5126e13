//! Jobs and their effect on runs, through the commands of a group.

mod backups;
mod generations;
mod mirrors;
mod retention;
mod waits;

use longshore_core::machine::{ApplyContext, LogTime, Queries, StateMachine};
use longshore_core::{FormatLevel, NodeId};
use proptest::prelude::*;

use super::recorded_tests::{point, run};
use super::*;
use crate::operations::*;
use crate::partition::{
    self, Answer, Envelope, PartitionCommand, PartitionRange, PartitionState, Query, Read,
};

const HOME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

struct Log {
    state: PartitionState,
    at: ApplyContext,
    name: SessionId,
    origin: Origin,
}

impl Log {
    /// A session whose run `db` is up on [`HOME`].
    fn new() -> Self {
        let name: SessionId = "shop".parse().unwrap();
        let id = OperationId { index: 1, position: 0, partition: name.partition() };
        let sub = SubOperationId { operation: id, index: 0 };
        let mut log = Self {
            state: PartitionState::new(PartitionRange::new(0..=255).unwrap()),
            at: ApplyContext { index: 0, position: 0, time: LogTime(0), level: FormatLevel::LATEST },
            name,
            origin: Origin { sub, token: 1, kept: Some(CopyId { run: id, copy: 0 }) },
        };
        log.operate(OperationCommand::Submit(Box::new(log.submission(run().spec))));
        log.operate(OperationCommand::Claim { sub, node: HOME, incarnation: 1, unix_ms: 0 });
        let (progress, outcome) = (Progress::default(), Ok("container".to_owned()));
        log.operate(OperationCommand::Finish { sub, token: 1, progress, outcome, unix_ms: 0 });
        log
    }

    fn submission(&self, spec: RunSpec) -> Submission {
        Submission {
            session: self.name.clone(),
            kind: OperationKind::Run(Box::new(spec)),
            strategy: crate::operations::Strategy::Local,
            places: Default::default(),
            parts: vec![Part { node: HOME, work: 0, why: None }],
            left_out: Vec::new(),
            timeout_ms: 60_000,
            submitted_by: HOME.into(),
            unix_ms: 0,
            retry_of: None,
            asked: [0; 32],
            key: None,
        }
    }

    fn apply(&mut self, command: PartitionCommand) -> partition::Reply {
        self.at.index += 1;
        let request = Envelope { epoch: 0, partition: self.name.partition(), command };
        self.state.apply(self.at, partition::Command::Request(request))
    }

    fn operate(&mut self, command: OperationCommand) -> partition::Reply {
        self.apply(PartitionCommand::Operation(command))
    }

    fn change(&mut self, change: SessionChange) -> Result<SessionReply, SessionError> {
        let command = SessionCommand { session: self.name.clone(), change, unix_ms: self.at.time.0 };
        match self.apply(PartitionCommand::Session(Box::new(command))) {
            partition::Reply::Session(replied) => replied,
            other => panic!("{other:?}"),
        }
    }

    fn info(&self) -> SessionInfo {
        let read = Read::Sessions(SessionRead::One { name: self.name.clone(), with_values: true });
        match self.state.query(self.at.time, Query { epoch: 0, partition: self.name.partition(), read }) {
            Answer::Sessions(mut found) => found.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn begin(&mut self, task: Task, target: NodeId) -> Result<SessionReply, SessionError> {
        let request = JobRequest {
            task,
            source: self.info().session.newest().cloned().or(Some(point())),
            target: Some(target),
            is_bounded: false.into(),
            may_retarget: true,
            checked: None,
        };
        self.change(SessionChange::Begin(Box::new(request)))
    }

    fn report(&mut self, report: Report) -> Result<SessionReply, SessionError> {
        let job = self.info().session.job.ok_or(SessionError::Outdated)?;
        self.change(SessionChange::Report { job: job.id, token: job.token, report })
    }

    /// Does what the node of the present step would do.
    fn step(&mut self) -> Result<SessionReply, SessionError> {
        let job = self.info().session.job.ok_or(SessionError::Outdated)?;
        self.change(SessionChange::Claim { node: job.node() })?;
        let captured = Report::Captured(Box::new(Point { taken: self.at.time, ..point() }));
        let last = match job.step {
            Step::Capture | Step::Spread => captured,
            Step::Fill => self.report(Report::Stage(vec!["data".into()])).map(|_| Report::Done)?,
            Step::Stop => self
                .report(Report::Hold(true))
                .map(|_| if job.is_copying_move() { captured } else { Report::Done })?,
            Step::Switch => {
                self.report(Report::Values([("from".to_owned(), b"point".to_vec().into())].into()))?;
                let mut run = run();
                job.staged.iter().for_each(|(from, to)| rename_volume(&mut run.spec.container, from, to));
                Report::Switch(vec![run])
            }
            Step::Validate | Step::Fence | Step::CatchUp | Step::Verify => Report::Done,
        };
        self.report(last)
    }

    fn until(&mut self, step: Option<Step>) {
        while self.info().session.job.map(|job| job.step) != step {
            self.step().unwrap();
        }
    }

    /// Turns automatic failover on, if it is not, and arms the session.
    fn arm(&mut self, node: NodeId, epoch: u64) -> Result<SessionReply, SessionError> {
        let policy = PointPolicy { every_ms: 10_000, keep_ms: 900_000, consistency: Consistency::Pause };
        self.change(SessionChange::Update(SessionUpdate {
            policy: Some(Some(policy)),
            ..Default::default()
        }))?;
        self.change(SessionChange::SetFailover { max_loss_ms: Some(60_000) })?;
        let seen = self.info().session.failover.unwrap().changed;
        self.change(SessionChange::Arm { seen, lease: Some((node, epoch)) })
    }

    fn take_point(&mut self) {
        let task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
        self.begin(task, HOME).unwrap();
        self.until(None);
    }

    fn stays(&self) -> Option<Stays> {
        self.info().session.failover_point(&[], self.at.time, self.at.time).err()
    }

    fn set(&mut self, key: &str) {
        let values = vec![(key.to_owned(), Some(b"x".to_vec().into()))];
        self.change(SessionChange::Update(SessionUpdate { values, ..Default::default() })).unwrap();
    }

    /// Node, volumes and keys of the state.
    fn place(&self) -> (NodeId, Vec<String>, Vec<String>) {
        let info = self.info();
        (info.home().unwrap().unwrap(), info.volumes(), info.values.into_keys().collect())
    }
}

#[test]
fn session_is_found_by_the_volumes_that_it_uses_or_has_left_behind() {
    let is_found = |log: &Log, volume: &str| {
        let read = Read::Sessions(SessionRead::WithVolumes { after: None, volumes: [volume.into()].into() });
        let answer = log.state.query(log.at.time, Query { epoch: 0, partition: log.name.partition(), read });
        answer == Answer::Sessions(vec![log.info()])
    };
    let mut log = Log::new();
    assert!(is_found(&log, "data") && !is_found(&log, "other"));

    log.begin(Task::Move, OTHER).unwrap();
    log.until(None);
    let moved = log.info().volumes().remove(0);
    assert_ne!(moved, "data");
    assert!(is_found(&log, &moved) && is_found(&log, "data") && !is_found(&log, "other"));
}

#[test]
fn move_holds_the_old_container_until_the_switch_and_can_be_undone() {
    let mut log = Log::new();
    log.set("mine");
    let before = log.place();
    log.begin(Task::Move, OTHER).unwrap();
    assert_eq!(log.begin(Task::Restore, HOME), Err(SessionError::Busy));
    log.until(Some(Step::Stop));
    assert_eq!((log.state.verdict(&log.origin, HOME), log.info().session.points.len()), (Verdict::Keep, 0));
    log.until(Some(Step::Switch));
    assert_eq!(log.state.verdict(&log.origin, HOME), Verdict::Wait);
    log.operate(OperationCommand::CopyNews { origin: log.origin, node: HOME, news: CopyNews::Completed });
    let spec = RunSpec { upkeep: Upkeep::Replaces(log.origin.kept.unwrap()), ..run().spec };
    let replaced = Replaced { copy: log.origin.kept.unwrap(), part: log.origin.sub };
    log.operate(OperationCommand::Repair { submission: Box::new(log.submission(spec)), replaced });
    assert!(log.info().runs[0].is_up(0), "nothing completes or replaces a held run");
    log.set("meanwhile");
    log.until(None);
    assert_eq!(log.state.verdict(&log.origin, HOME), Verdict::Remove);
    let (node, volumes, keys) = log.place();
    assert!(node == OTHER && volumes[0].starts_with("data.g2-") && keys == ["meanwhile", "mine"]);
    let retained = Retained { node: HOME, volume: "data".into(), until: Some(LogTime(RETAINED_MS)) };
    assert_eq!((log.info().session.retained, log.info().session.points.len()), (vec![retained], 1));

    log.begin(Task::Undo, OTHER).unwrap();
    log.until(None);
    assert_eq!((log.place().0, log.place().1), (before.0, before.1));
    log.at.time = LogTime(RETAINED_MS);
    assert_eq!(log.begin(Task::Undo, OTHER), Err(SessionError::NothingToUndo));
}

#[test]
fn restore_that_meets_a_change_or_fails_leaves_the_session_as_it_was() {
    let mut log = Log::new();
    log.begin(Task::Restore, HOME).unwrap();
    log.until(Some(Step::Switch));
    log.set("mine");
    let before = log.place();
    assert_eq!(log.step(), Err(SessionError::Changed));
    log.report(Report::Failed { error: "changed".into(), may_pass: true }).unwrap();
    assert_eq!((log.place(), log.state.verdict(&log.origin, HOME)), (before.clone(), Verdict::Keep));
    assert_eq!(log.info().session.retained[0].until, Some(LogTime(0)), "the new volume goes at once");

    log.begin(Task::Restore, HOME).unwrap();
    log.until(Some(Step::Verify));
    assert_eq!(log.place().2, ["from"]);
    let back = || Report::SwitchBack { error: Some("unhealthy".into()) };
    assert!(log.report(back()).is_err(), "the new containers must be stopped first");
    log.report(Report::Hold(true)).and_then(|_| log.report(back())).unwrap();
    assert_eq!((log.place(), log.info().session.job), (before, None));
}

#[test]
fn either_the_home_arms_the_session_again_or_the_failover_switches() {
    let mut log = Log::new();
    log.arm(HOME, 7).unwrap();
    assert_eq!(log.begin(Task::AutoFailover { epoch: 6 }, OTHER), Err(SessionError::Changed));
    log.begin(Task::AutoFailover { epoch: 7 }, OTHER).unwrap();
    log.until(Some(Step::Switch));
    let seen = log.info().session.failover.unwrap().changed;
    log.arm(HOME, 9).unwrap();
    let late = SessionChange::Arm { seen, lease: Some((HOME, 7)) };
    assert_eq!((log.change(late), log.step()), (Err(SessionError::Changed), Err(SessionError::Changed)));
    log.report(Report::Failed { error: "changed".into(), may_pass: false }).unwrap();
    assert_eq!(log.place().0, HOME);

    log.begin(Task::AutoFailover { epoch: 9 }, OTHER).unwrap();
    log.until(None);
    assert_eq!((log.arm(HOME, 11), log.place().0), (Err(SessionError::Changed), OTHER));
    assert!(log.info().session.epoch_at(OTHER).is_some_and(is_idle_epoch));
}

#[test]
fn session_stays_if_too_much_would_be_lost_or_it_has_moved_too_often() {
    let mut log = Log::new();
    log.arm(HOME, 1).unwrap();
    log.take_point();
    assert_eq!(log.stays(), None);
    log.at.time.0 += 60_001;
    assert_eq!(log.stays(), Some(Stays::LosesMoreThan(60_000)));
    log.take_point();
    log.at.time.0 += 1;
    log.begin(Task::Restore, HOME).unwrap();
    log.until(None);
    assert_eq!(log.stays(), Some(Stays::NoPoint), "the newest point has what the restore discarded");
    log.take_point();
    for (from, to) in [(HOME, OTHER), (OTHER, HOME), (HOME, OTHER)] {
        assert_eq!(log.stays(), None);
        log.arm(from, 1).unwrap();
        log.begin(Task::AutoFailover { epoch: 1 }, to).unwrap();
        log.until(None);
    }
    assert_eq!(log.stays(), Some(Stays::TooOften));
    log.at.time.0 += FAILOVERS_WITHIN_MS;
    log.take_point();
    assert_eq!(log.stays(), None);
}

#[test]
fn former_target_and_former_attempts_have_no_say() {
    let mut log = Log::new();
    log.begin(Task::Failover { is_off: true }, OTHER).unwrap();
    log.until(Some(Step::Fill));
    let Ok(SessionReply::Claimed { job, token }) = log.change(SessionChange::Claim { node: OTHER }) else {
        panic!()
    };
    log.change(SessionChange::Retarget { job, node: NodeId(3) }).unwrap();
    assert_eq!(
        log.change(SessionChange::Report { job, token, report: Report::Done }),
        Err(SessionError::Outdated)
    );
    assert_eq!(log.change(SessionChange::Claim { node: OTHER }), Err(SessionError::Outdated));
    for pause_ms in [2_000, 30_000] {
        log.report(Report::Failed { error: "away".into(), may_pass: true }).unwrap();
        assert_eq!(log.step(), Err(SessionError::Outdated));
        log.at.time.0 += pause_ms;
    }
    log.until(None);
    assert_eq!(log.place().0, NodeId(3));
    assert_eq!(
        log.info().session.generations.retained[0].until,
        LogTime(32_000 + RETAINED_AFTER_FAILOVER_MS)
    );
}

#[test]
fn old_points_go_only_when_a_new_one_is_complete() {
    let mut log = Log::new();
    let policy = PointPolicy { every_ms: 10_000, keep_ms: 25_000, consistency: Consistency::Pause };
    log.change(SessionChange::Update(SessionUpdate { policy: Some(Some(policy)), ..Default::default() }))
        .unwrap();
    let task = Task::Point { reason: PointReason::Policy, label: None, consistency: Consistency::Pause };
    let taken =
        |log: &Log| log.info().session.points.iter().map(|point| point.taken.0 / 1_000).collect::<Vec<_>>();
    for seconds in [0, 10, 20, 30, 40] {
        log.at.time = LogTime(seconds * 1_000);
        log.begin(task.clone(), HOME).and_then(|_| log.step()).unwrap();
        let points = vec![log.info().session.points[0].id];
        log.change(SessionChange::Points { points, change: PointChange::Pin(true) }).unwrap();
    }
    log.at.time = LogTime(500_000);
    log.begin(task, HOME).unwrap();
    log.report(Report::Failed { error: "no room".into(), may_pass: false }).unwrap();
    assert_eq!(taken(&log), [0, 20, 30, 40]);
    assert_eq!(log.info().session.last_attempt.unwrap().error.as_deref(), Some("no room"));
    assert_eq!(log.change(SessionChange::Remove { force: false }), Err(SessionError::HasPoints));
}

#[test]
fn ids_of_points_survive_as_text_and_their_records_are_small() {
    for text in ["pt-171-4211", "pt-0-1-2"] {
        assert_eq!(text.parse::<PointId>().unwrap().to_string(), text);
    }
    for text in ["", "pt-1", "pt-256-1", "pt-1-2-3-4", "op-1-2-0"] {
        assert!(text.parse::<PointId>().is_err(), "{text}");
    }
    let largest = Point { holders: vec![point().holders[0]; 4], label: Some("x".repeat(64)), ..point() };
    assert!(crate::codec::encode(&largest).unwrap().len() <= 512);
}

proptest! {
    #[test]
    fn no_order_of_commands_retains_a_volume_in_use(steps in prop::collection::vec(0..24u8, 0..120)) {
        let mut log = Log::new();
        for step in steps {
            log.at.time.0 += 1_500;
            let job = log.info().session.job.map_or(log.origin.sub.operation, |job| job.id);
            let _ = match step {
                0 => log.begin(Task::Move, NodeId(log.at.index % 3)),
                1 => log.begin(Task::Restore, HOME),
                2 => log.begin(Task::Failover { is_off: log.at.index.is_multiple_of(2) }, OTHER),
                3 => log.begin(Task::Undo, HOME),
                4 => log.report(Report::Failed { error: String::new(), may_pass: true }),
                5 => log.change(SessionChange::Cancel { job, why: String::new() }),
                6 => log.change(SessionChange::Retarget { job, node: NodeId(3) }),
                7 => log.report(Report::Hold(true)).and_then(|_| log.report(Report::SwitchBack { error: None })),
                8 => log.begin_with(Task::Undo, (log.at.index % 4) as u32),
                _ => log.step(),
            };
            let ((node, volumes, _), session) = (log.place(), log.info().session);
            prop_assert!(!session.retained.iter().any(|old| old.node == node && volumes.contains(&old.volume)));
            prop_assert!(session.job.is_some() || session.retained.iter().all(|old| old.until.is_some()));
            for listed in &session.generations.retained {
                let keeps = |old: &Retained| listed.has(old.node, &old.volume) && old.until >= Some(listed.until);
                prop_assert!(session.retained.iter().any(keeps));
            }
            prop_assert_eq!(session.given_name(&volumes[0]), "data");
        }
        prop_assert_eq!(PartitionState::restore(&log.state.snapshot(FormatLevel::LATEST)).unwrap(), log.state);
    }
}

#[test]
fn new_volumes_of_different_sessions_have_different_names() {
    let staged = |name: &str, position, level| {
        let mut log = Log { name: name.parse().unwrap(), ..Log::new() };
        (log.at.position, log.at.level) = (position, level);
        log.set("key");
        log.begin(Task::Restore, HOME).unwrap();
        log.until(Some(Step::Fill));
        log.change(SessionChange::Claim { node: HOME }).unwrap();
        log.report(Report::Stage(vec!["data".into()])).unwrap();
        log.info().session.job.unwrap().staged["data"].clone()
    };
    let [own, of_another_group, of_the_same_entry] =
        [("shop", 0), ("blog", 0), ("shop", 1)].map(|(name, at)| staged(name, at, FormatLevel::V0_12));
    assert!(own != of_another_group && own != of_the_same_entry, "{own}");
    assert_eq!(staged("shop", 0, FormatLevel::V0_11).matches('-').count(), 1, "as older replicas name it");
}

#[test]
fn loss_counts_until_the_last_write_and_not_until_the_decision() {
    let mut log = Log::new();
    log.arm(HOME, 1).unwrap();
    log.take_point();
    let session = log.info().session;
    let stays = |now, last_write| session.failover_point(&[], LogTime(now), LogTime(last_write)).err();
    assert_eq!(stays(55_000, 65_000), Some(Stays::LosesMoreThan(60_000)));
    assert_eq!(stays(500_000, 60_000), None);
}

#[test]
fn refused_failover_leaves_the_other_settings_as_they_were() {
    let mut log = Log::new();
    log.set("mine");
    let before = log.info();
    let update = SessionUpdate { quota_bytes: Some(Some(1 << 30)), ..Default::default() };
    assert!(log.change(SessionChange::UpdateWithFailover { update, max_loss_ms: Some(60_000) }).is_err());
    assert_eq!(log.info(), before);
}

#[test]
fn last_point_before_an_empty_one_is_kept_and_reported() {
    let mut log = Log::new();
    log.arm(HOME, 1).unwrap();
    log.take_point();
    for _ in 0..100 {
        log.at.time.0 += 10_000;
        let task = Task::Point { reason: PointReason::Policy, label: None, consistency: Consistency::Pause };
        log.begin(task, HOME).unwrap();
        log.change(SessionChange::Claim { node: HOME }).unwrap();
        log.report(Report::Captured(Box::new(Point { taken: log.at.time, bytes: 0, ..point() }))).unwrap();
    }
    let session = log.info().session;
    let sizes: Vec<_> = session.points.iter().map(|point| (point.bytes, point.is_pinned)).collect();
    assert_eq!(sizes[0], (point().bytes, true));
    assert_eq!(sizes[1..], [(0, false); 90]);
    assert_eq!(session.shrinkage().map(|(before, _)| before.id), Some(session.points[0].id));
}
