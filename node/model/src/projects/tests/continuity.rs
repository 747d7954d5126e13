//! A project together with its session: failovers, restores, the loss of its group, and patience.

use super::*;
use crate::operations::load::Load;
use crate::operations::{CopyId, CopyNews, RunPlan, Verdict};
use crate::sessions::recorded_tests::point;
use crate::sessions::{
    self, Consistency, JobRequest, Point, PointReason, Report, Session, SessionError, SessionReply, Task,
    rename_volume,
};

pub(super) const FAILOVER: Task = Task::Failover { is_off: true };

impl Fleet {
    fn session(&self) -> Session {
        self.state.sessions().get(&self.name).unwrap().clone()
    }

    fn tell(&mut self, change: SessionChange) -> Result<SessionReply, SessionError> {
        let command = SessionCommand { session: self.name.clone(), change, unix_ms: 0 };
        let Reply::Session(replied) = self.apply(PartitionCommand::Session(Box::new(command))) else {
            panic!()
        };
        replied
    }

    fn report_step(&mut self, report: Report) {
        let job = self.session().job.unwrap();
        self.tell(SessionChange::Report { job: job.id, token: job.token, report }).unwrap();
    }

    /// Does all steps of a job. `runs`: those of its point.
    pub(super) fn run_job(&mut self, task: Task, target: NodeId, runs: &[RunPlan]) {
        self.run_job_with(task, target, runs, None);
    }

    fn until_started(&mut self) {
        for _ in 0..300 {
            self.rounds(usize::from(self.info().project.is_starting()));
        }
    }

    /// `project`: that of its point.
    pub(super) fn run_job_with(
        &mut self,
        task: Task,
        target: NodeId,
        runs: &[RunPlan],
        project: Option<SavedProject>,
    ) {
        let source = self.state.sessions().get(&self.name).and_then(|it| it.newest().cloned());
        let (target, is_bounded) = (Some(target), false.into());
        let request = JobRequest { task, source, target, is_bounded, may_retarget: false, checked: None };
        self.tell(SessionChange::Begin(Box::new(request))).unwrap();
        while let Some(job) = self.session().job {
            self.tell(SessionChange::Claim { node: job.node() }).unwrap();
            let mut last = Report::Done;
            match job.step {
                sessions::Step::Capture => {
                    last = Report::Captured(Box::new(Point { taken: self.at.time, ..point() }))
                }
                sessions::Step::Fill => self.report_step(Report::Stage(vec!["data".into()])),
                sessions::Step::Stop => self.report_step(Report::Hold(true)),
                sessions::Step::Switch => {
                    if let Some(project) = project.clone().map(Box::new) {
                        self.change(ProjectChange::Stage { job: job.id, project }).unwrap();
                    }
                    let mut runs = runs.to_vec();
                    runs.iter_mut()
                        .for_each(|run| rename_volume(&mut run.spec.container, "data", &job.staged["data"]));
                    last = Report::Switch(runs);
                }
                sessions::Step::Verify => self.until_started(),
                _ => {}
            }
            self.report_step(last);
        }
        self.rounds(60);
    }

    /// Deploys `db:1` on h1, takes a point, and returns the runs of that.
    fn with_a_point() -> (Self, Vec<RunPlan>) {
        let mut fleet = Self::new(3);
        fleet.begin_with(Deployment {
            services: vec![database("db:1")],
            home: Some(NodeId(1)),
            ..Deployment::default()
        });
        fleet.rounds(30);
        let task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
        fleet.run_job(task, NodeId(1), &[]);
        let runs = fleet.info().runs.iter().map(RunPlan::of).collect();
        (fleet, runs)
    }

    fn deploy_worker(&mut self, patience: Patience) {
        let (services, patience) = (vec![service("worker", "worker:1", 1)], Some(patience).into());
        self.begin_with(Deployment { services, patience, home: Some(NodeId(1)), ..Deployment::default() });
        self.rounds(30);
    }
}

fn second_database() -> Service {
    let mut more = service("more", "more:1", 1);
    more.container.mounts.push("more:/data".parse().unwrap());
    more
}

#[test]
fn failover_to_a_point_from_before_a_deploy_goes_on_with_that_deploy() {
    let (mut fleet, runs) = Fleet::with_a_point();
    assert_eq!(fleet.deploy(vec![database("db:2"), second_database()]), Phase::Deployed);
    let (session, stateful) =
        (fleet.session(), Vec::from_iter(fleet.state.operations().stateful(&fleet.name)));
    assert_eq!(session.last_attempt, None, "the deploy has made a point due");
    assert_eq!(session.uncovered(session.newest().unwrap(), &stateful), Some("more"));

    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);
    assert_eq!(fleet.running(), ["db:2 h2", "more:1 h2"]);
    assert_eq!((fleet.info().project.phase, fleet.info().project.revision), (Phase::Deployed, 2));
}

#[test]
fn failover_during_a_hook_starts_the_version_of_its_point() {
    let ((mut fleet, runs), mut db) = (Fleet::with_a_point(), database("db:2"));
    db.routine.pre_start.push(Overrides { command: vec!["migrate".into()], ..Overrides::default() });
    fleet.begin(vec![db]);
    fleet.rounds(8);
    assert_eq!(fleet.info().one_offs.len(), 1);
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);
    assert_eq!(fleet.running(), ["db:1 h2"]);
}

#[test]
fn restore_to_a_point_from_before_a_deploy_counts_as_a_deploy_of_the_old_version() {
    let (mut fleet, runs) = Fleet::with_a_point();
    fleet.deploy(vec![database("db:2")]);
    fleet.run_job(Task::Restore, NodeId(1), &runs);
    let project = fleet.info().project;
    assert_eq!(fleet.running(), ["db:1 h1"]);
    assert_eq!((project.revision, project.services[0].container.image.familiar()), (3, "db:1".to_owned()));
    assert_eq!(project.outdated_services(&Vec::from_iter(&fleet.info().runs)), [""; 0]);
}

#[test]
fn rollback_after_a_restore_does_not_go_forward() {
    let (mut fleet, runs) = Fleet::with_a_point();
    let deploy = |fleet: &mut Fleet, image| {
        let provenance = Some(Provenance::default()).into();
        fleet.begin_with(Deployment { services: vec![database(image)], provenance, ..Deployment::default() });
        fleet.rounds(60);
    };
    ["db:0", "db:1", "db:2"].into_iter().for_each(|image| deploy(&mut fleet, image));
    assert_eq!(fleet.info().project.deploy_before().unwrap().revision, 3);
    fleet.run_job(Task::Restore, NodeId(1), &runs);
    assert_eq!(fleet.info().project.deploy_before().unwrap().revision, 2);
}

#[test]
fn hook_from_after_a_restored_point_runs_again_in_the_next_deploy() {
    let ((mut fleet, runs), mut web) = (Fleet::with_a_point(), service("web", "web:2", 1));
    web.routine.pre_start.push(Overrides { command: vec!["migrate".into()], ..Overrides::default() });
    let hooks_of_a_deploy = |fleet: &mut Fleet| {
        fleet.begin(vec![database("db:1"), web.clone()]);
        fleet.rounds(30);
        let hooks = fleet.end_one_offs(&CopyNews::Completed).len();
        fleet.rounds(60);
        assert_eq!(fleet.info().project.phase, Phase::Deployed);
        hooks
    };
    let ahead = |fleet: &Fleet| fleet.info().project.ahead_of_their_data().count();
    assert_eq!((hooks_of_a_deploy(&mut fleet), hooks_of_a_deploy(&mut fleet), ahead(&fleet)), (1, 0, 0));
    fleet.run_job(Task::Restore, NodeId(1), &runs);
    assert_eq!((ahead(&fleet), fleet.info().one_offs.len(), fleet.running().len()), (1, 0, 2));
    assert_eq!((hooks_of_a_deploy(&mut fleet), ahead(&fleet)), (1, 0));
}

#[test]
fn group_that_starts_empty_gets_the_project_and_its_points_back_from_a_copy() {
    let (mut fleet, runs) = Fleet::with_a_point();
    let offer = PartitionCommand::Revive(Box::new(fleet.state.catalog_entry(&fleet.name)));
    fleet.state = Fleet::new(3).copy.state;
    fleet.apply(offer.clone());
    assert!(fleet.state.applications().is_empty(), "a group that has lost nothing takes nothing");

    fleet.copy.state.restarted(fleet.copy.at.index);
    fleet.apply(offer.clone());
    fleet.apply(offer);
    assert_eq!((fleet.session().points.len(), fleet.info().runs.len()), (1, 1));
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);
    assert_eq!(fleet.running(), ["db:1 h2"]);
}

#[test]
fn update_after_a_recovery_removes_the_old_container() {
    let (mut fleet, _) = Fleet::with_a_point();
    let run = fleet.info().runs.remove(0);
    let CopyState::Up { token, .. } = run.copies[0].state else { panic!() };
    let old = Origin { sub: run.copies[0].part, token, kept: Some(CopyId { run: run.run, copy: 0 }) };
    let mut empty = Fleet::new(3).copy.state;
    empty.restarted(fleet.at.index);
    assert_eq!(empty.verdict(&old, NodeId(1)), Verdict::Leave, "the record of the run may be lost");

    fleet.copy.state.restarted(fleet.copy.at.index);
    assert_eq!(fleet.deploy(vec![database("db:2")]), Phase::Deployed);
    let reopened = PartitionState::restore(&fleet.state.snapshot(FormatLevel::V0_16)).unwrap();
    assert_eq!(reopened.verdict(&old, NodeId(1)), Verdict::Remove);
}

#[test]
fn project_waits_for_its_host_as_long_as_it_has_asked() {
    for (patience, expected) in [
        (Patience::For(60_000), "worker:1 h2"),
        (Patience::For(60_001), "worker:1 h1"),
        (Patience::Endless, "worker:1 h1"),
    ] {
        let mut fleet = Fleet::new(2);
        fleet.deploy_worker(patience);
        fleet.adjust = |hosts| hosts.away_ms = [(NodeId(1), 60_000)].into();
        fleet.lose_home();
        assert_eq!(fleet.running(), [expected], "{patience:?}");
        let has_hint = fleet.plan().waits.get("worker").is_some_and(|it| it.contains("longshore node rm h1"));
        assert_eq!(has_hint, patience == Patience::Endless);
    }
}

#[test]
fn deploy_that_cannot_stop_a_replica_on_a_lost_host_says_what_to_do() {
    // With one replica it adds none, and only its end waits.
    for replicas in [3, 1] {
        let mut fleet = Fleet::new(3);
        let deployment = |image, replicas| Deployment {
            services: vec![service("web", image, replicas)],
            patience: Some(Patience::Endless).into(),
            home: Some(NodeId(1)),
            ..Deployment::default()
        };
        fleet.begin_with(deployment("web:1", 3));
        fleet.rounds(30);
        fleet.adjust = |hosts| hosts.away_ms = [(NodeId(3), 60_000)].into();
        fleet.states.insert(NodeId(3), HostState::Lost);
        fleet.begin_with(deployment("web:2", replicas));
        fleet.rounds(60);
        let plan = fleet.plan();
        assert!(plan.is_blocked && plan.waits["web"].contains("`longshore node rm h3`"), "{plan:?}");
    }
}

#[test]
fn deploy_that_loses_the_host_of_a_new_container_says_what_to_do() {
    let mut fleet = Fleet::new(3);
    let (services, patience) = (vec![service("worker", "worker:1", 1)], Some(Patience::Endless).into());
    fleet.begin_with(Deployment { services, patience, home: Some(NodeId(1)), ..Deployment::default() });
    let is_on_trial = (0..30).any(|_| {
        fleet.rounds(1);
        !fleet.info().project.trials.is_empty()
    });
    assert!(is_on_trial);
    fleet.adjust = |hosts| hosts.away_ms = [(NodeId(1), 60_000)].into();
    fleet.states.insert(NodeId(1), HostState::Lost);
    let plan = fleet.plan();
    assert!(plan.is_blocked && plan.waits["worker"].contains("`longshore node rm h1`"), "{plan:?}");
}

#[test]
fn patient_project_does_not_wait_for_its_standby() {
    for patience in [Patience::For(600_000), Patience::Endless] {
        let mut fleet = Fleet::new(2);
        fleet.deploy_worker(patience);
        fleet.adjust = |hosts| hosts.away_ms = [(NodeId(2), 60_000)].into();
        fleet.states.insert(NodeId(2), HostState::Lost);
        assert_eq!(fleet.deploy(vec![service("worker", "worker:2", 1)]), Phase::Deployed);
    }
}

#[test]
fn project_that_never_runs_twice_stops_before_it_updates_or_leaves_a_drained_host() {
    let mut fleet = Fleet::new(2);
    fleet.deploy_worker(Patience::Endless);
    assert_eq!(fleet.deploy(vec![service("worker", "worker:2", 1)]), Phase::Deployed);
    assert_eq!(fleet.most_at_once(), 1);
    fleet.states.insert(NodeId(1), HostState::Leaving);
    fleet.rounds(30);
    assert_eq!(fleet.running(), ["worker:2 h2"]);
    assert!(fleet.history.iter().any(|(running, _)| running.is_empty()));
}

#[test]
fn project_goes_where_its_memory_is_free_and_its_standby_to_another_zone() {
    let mut fleet = Fleet::new(6);
    fleet.adjust = |hosts| {
        for it in &mut hosts.candidates {
            // The only host with enough memory is the busiest.
            let (memory_free_bytes, cpu_busy) =
                if it.node == NodeId(4) { (3 << 30, 9_000) } else { (1 << 30, 0) };
            let (memory_bytes, disk_bytes, disk_free_bytes) = (memory_free_bytes * 2, 0, 0);
            it.load = Some(Load {
                cpu_busy,
                memory_bytes,
                memory_free_bytes,
                disk_bytes,
                disk_free_bytes,
                running: 0,
                engine_ms: None,
            });
            it.zone = Some(if it.node == NodeId(5) { "west" } else { "east" }.to_owned());
        }
    };
    let mut large = service("large", "large:1", 1);
    large.container.memory_bytes = Some(2 << 30);
    fleet.deploy(vec![large]);
    let project = fleet.info().project;
    assert_eq!((project.home, project.standby.map(|it| it.node)), (Some(NodeId(4)), Some(NodeId(5))));
}

#[test]
fn standbys_are_spread_although_one_host_is_a_little_better() {
    let mut counts = [0; 11];
    for number in 0..50 {
        let mut fleet = Fleet::new(10);
        fleet.copy.name = format!("site{number}").parse().unwrap();
        fleet.adjust = |hosts| hosts.candidates.iter_mut().for_each(|it| it.weight = 100 + it.node.0 as u32);
        let mut web = service("web", "web:1", 1);
        web.container.service.as_mut().unwrap().project = fleet.name.to_string();
        fleet.deploy(vec![web]);
        counts[fleet.info().project.standby.unwrap().node.0 as usize] += 1;
    }
    assert!(counts.iter().all(|count| *count <= 50 / 3), "{counts:?}");
}
