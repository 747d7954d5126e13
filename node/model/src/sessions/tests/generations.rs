//! Whatever a switch replaces stays within reach.

use super::*;
use crate::container::{ServiceSetup, VolumeSpec};

impl Log {
    pub(super) fn begin_with(&mut self, task: Task, generation: u32) -> Result<SessionReply, SessionError> {
        let request = Box::new(JobRequest {
            task,
            source: None,
            target: None,
            is_bounded: false.into(),
            may_retarget: false,
            checked: None,
        });
        self.change(SessionChange::BeginWith { generation, request })
    }

    /// Does a whole job, a second after the last one.
    fn complete(&mut self, task: Task, target: NodeId) {
        self.at.time.0 += 1_000;
        self.begin(task, target).unwrap();
        self.until(None);
    }

    fn return_to(&mut self, generation: u32) {
        self.at.time.0 += 1_000;
        self.begin_with(Task::Undo, generation).unwrap();
        self.until(None);
    }

    /// Restores a point that has only this run, with this volume.
    fn restore_run(&mut self, mut run: RunPlan, volume: &str) {
        self.begin(Task::Restore, HOME).unwrap();
        self.until(Some(Step::Fill));
        let Ok(SessionReply::Staged(staged)) = self.report(Report::Stage(vec![volume.into()])) else {
            panic!()
        };
        self.report(Report::Done).unwrap();
        self.until(Some(Step::Switch));
        rename_volume(&mut run.spec.container, "data", &staged[volume]);
        self.report(Report::Switch(vec![run])).unwrap();
        self.until(None);
    }

    fn remove_run(&mut self) {
        let run = self.info().runs[0].run;
        self.operate(OperationCommand::Upkeep { run, change: UpkeepChange::Release, unix_ms: 0 });
    }

    fn listed(&self) -> Vec<u32> {
        self.info().session.generations.available(self.at.time).map(|it| it.number).collect()
    }
}

#[test]
fn undo_returns_to_any_generation_with_its_state() {
    let mut log = Log::new();
    log.set("mine");
    let original = log.place();
    log.complete(Task::Move, OTHER);
    log.complete(Task::Restore, OTHER);
    log.complete(Task::Restore, OTHER);
    let last = log.place();
    assert_eq!(log.listed(), [1, 2, 3]);

    log.state = PartitionState::restore(&log.state.snapshot(FormatLevel::LATEST)).unwrap();
    log.return_to(1);
    assert_eq!((log.place(), log.listed()), (original, vec![2, 3, 4]));
    assert_eq!(log.begin_with(Task::Undo, 1), Err(SessionError::NothingToUndo));
    log.complete(Task::Undo, HOME);
    assert_eq!(log.place(), last);
}

#[test]
fn loss_of_an_undo_counts_from_where_the_generations_have_parted() {
    let since_ms = |log: &Log, number| {
        let session = log.info().session;
        session.diverged_ms(session.generations.get(number).unwrap())
    };
    let mut log = Log::new();
    log.complete(Task::Restore, HOME);
    assert_eq!(since_ms(&log, 1), Some(1_000));
    log.return_to(1);
    assert_eq!(since_ms(&log, 2), Some(point().unix_ms), "it lacks what the restore had discarded");
    log.return_to(2);
    assert_eq!(since_ms(&log, 1), Some(1_000), "generation 2 has had writes since the restore");
}

#[test]
fn generation_of_a_failover_outlives_later_ones_but_must_be_named() {
    let mut log = Log::new();
    log.complete(Task::Failover { is_off: true }, OTHER);
    log.complete(Task::Restore, OTHER);
    log.at.time.0 += RETAINED_MS;
    assert_eq!(log.listed(), [1]);
    assert_eq!(log.begin(Task::Undo, HOME), Err(SessionError::NothingToUndo));

    log.begin_with(Task::Save, 1).unwrap();
    assert_eq!(log.info().session.job.unwrap().node(), HOME);
    log.until(None);
    log.change(SessionChange::Forget { node: HOME, volume: "data".into() }).unwrap();
    assert!(log.listed().is_empty());
}

#[test]
fn volumes_without_a_run_are_a_generation_too() {
    let mut log = Log::new();
    log.take_point();
    log.remove_run();
    log.complete(Task::Restore, HOME);
    assert_eq!(log.info().session.retained, [], "the volume may be the user's own");
    log.return_to(1);
    assert_eq!(log.place().1, ["data"]);
}

#[test]
fn external_volume_and_one_that_the_point_lacks_never_expire() {
    let volumes = vec![VolumeSpec { name: "data".into(), is_external: true, ..VolumeSpec::default() }];
    let setup = ServiceSetup { project: "shop".into(), service: "db".into(), volumes, ..Default::default() };
    let mut with_external = run();
    with_external.spec.container.service = Some(setup.into());

    for (run, volume) in [(with_external, "data"), (run(), "other")] {
        let mut log = Log::new();
        log.restore_run(run, volume);
        assert_eq!((log.info().session.retained, log.listed()), (vec![], vec![1]), "{volume}");
    }
}

#[test]
fn removed_session_knows_its_volumes_while_they_are_used() {
    let mut log = Log::new();
    log.take_point();
    log.complete(Task::Restore, HOME);
    let volumes = log.info().session.volumes;
    log.change(SessionChange::Remove { force: true }).unwrap();
    log.at.time.0 += RETAINED_MS;
    assert_eq!(log.change(SessionChange::Expire), Err(SessionError::Changed));
    let session = log.info().session;
    assert_eq!((session.version, session.points, session.volumes), (0, vec![], volumes));

    log.remove_run();
    log.at.time.0 += RETAINED_MS;
    log.change(SessionChange::Expire).unwrap();
    assert_eq!(log.state.sessions().get(&log.name), None);
}

#[test]
fn undo_works_at_whichever_step_the_fleet_is_upgraded() {
    for steps_before in 0..=9 {
        let mut log = Log::new();
        log.at.level = FormatLevel::V0_22;
        log.set("mine");
        let original = log.place();
        let mut steps = 0;
        for task in [Task::Restore, Task::Undo] {
            log.begin(task, HOME).unwrap();
            while log.info().session.job.is_some() {
                log.step().unwrap();
                steps += 1;
                if steps > steps_before {
                    log.at.level = FormatLevel::V0_26;
                }
            }
        }
        assert_eq!(log.place(), original, "{steps_before}");

        log.at.level = FormatLevel::V0_26;
        log.return_to(2);
        assert_eq!(log.place().2, ["from"], "{steps_before}");
    }
}

#[test]
fn many_generations_with_large_states_fit_into_a_snapshot() {
    let mut log = Log::new();
    for _ in 0..12 {
        let large = |number| (format!("key{number}"), Some(vec![7; VALUE_BYTES_MAX].into()));
        let values = (0..15).map(large).collect();
        log.change(SessionChange::Update(SessionUpdate { values, ..Default::default() })).unwrap();
        log.complete(Task::Restore, HOME);
    }
    let snapshot = log.state.snapshot(FormatLevel::LATEST);
    assert!(snapshot.len() < 9 << 20);
    log.state = PartitionState::restore(&snapshot).unwrap();
    log.return_to(1);
    assert_eq!(log.place().1, ["data"]);
}
