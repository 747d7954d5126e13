//! After the switch of a job, the planner starts the whole project.

use super::continuity::FAILOVER;
use super::*;
use crate::operations::RunPlan;
use crate::sessions::{Consistency, PointReason, Task};

const HOME: NodeId = NodeId(1);

fn shop(web: &str) -> Vec<Service> {
    vec![database("db:1"), after_db(service("web", web, 1))]
}

/// A deployed project, with the runs and the project of a point.
fn backed_up(services: Vec<Service>) -> (Fleet, Vec<RunPlan>, SavedProject) {
    let mut fleet = Fleet::new(3);
    fleet.begin_with(Deployment { services, home: Some(HOME), ..Deployment::default() });
    fleet.rounds(200);
    let task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
    fleet.run_job(task, HOME, &[]);

    let info = fleet.info();
    let runs = fleet.stateful().into_iter().map(RunPlan::of).collect();
    let saved = SavedProject::of(&info.project, &Vec::from_iter(&info.runs)).unwrap();
    fleet.history.clear();
    (fleet, runs, saved)
}

fn failures(fleet: &Fleet) -> Vec<String> {
    let startup = fleet.info().project.startup.0.clone().unwrap();
    assert!(startup.has_ended);
    startup.failures.into_values().collect()
}

#[test]
fn restore_and_undo_bring_back_the_services_without_volumes_too() {
    let (mut fleet, runs, saved) = backed_up(shop("web:1"));
    fleet.deploy([shop("web:2"), vec![service("worker", "worker:1", 1)]].concat());

    fleet.run_job_with(Task::Restore, HOME, &runs, Some(saved));
    assert_eq!(fleet.running(), ["db:1 h1", "web:1 h1"]);
    let entry = fleet.info().project.history().pop().unwrap();
    assert_eq!((entry.cause, entry.ended), (Cause::Restore, Some(Phase::Deployed)));

    fleet.run_job(Task::Undo, HOME, &[]);
    assert_eq!(fleet.running(), ["db:1 h1", "web:2 h1", "worker:1 h1"]);
}

#[test]
fn restore_needs_no_deploy_and_keeps_the_order() {
    for forgets_data in [false, true] {
        let (mut fleet, runs, saved) = backed_up(shop("web:1"));
        fleet.change(ProjectChange::Remove { forgets_data }).unwrap();
        fleet.rounds(10);
        fleet.history.clear();

        fleet.run_job_with(Task::Restore, NodeId(2), &runs, Some(saved));
        assert_eq!(fleet.history[0].0, ["db:1 h2"]);
        assert_eq!(fleet.running(), ["db:1 h2", "web:1 h2"]);
        assert_eq!((fleet.info().project.phase, failures(&fleet)), (Phase::Deployed, Vec::new()));
    }
}

#[test]
fn restored_service_that_fails_is_named_and_nothing_switches_back() {
    let (mut fleet, runs, mut saved) = backed_up(shop("web:1"));
    saved.services[1].container.image = "bad:1".parse().unwrap();
    fleet.run_job_with(Task::Restore, HOME, &runs, Some(saved));

    assert_eq!(failures(&fleet), ["shop-web on h1 exited with code 3"]);
    assert_eq!(fleet.info().project.phase, Phase::Incomplete);
    assert_ne!(fleet.stateful()[0].volumes(), ["data"]);
}

#[test]
fn failover_gives_each_service_its_own_time_and_is_no_new_deploy() {
    let mut services = shop("web:1");
    services.iter_mut().for_each(|service| service.update.monitor_ms = 75_000);
    let (mut fleet, runs, _) = backed_up(services);
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);

    assert_eq!(fleet.running(), ["db:1 h2", "web:1 h2"]);
    assert_eq!((fleet.info().project.revision, failures(&fleet)), (1, Vec::new()));
    assert!(fleet.copy.session().unwrap().ended.last().unwrap().took_ms > 75_000);
}

#[test]
fn failover_names_a_service_that_no_host_can_take() {
    let mut tied = service("tied", "tied:1", 1);
    tied.places.on = vec![HOME];
    let (mut fleet, runs, _) = backed_up(vec![database("db:1"), tied]);
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);

    assert!(failures(&fleet)[0].starts_with("tied waits for a host"), "{:?}", failures(&fleet));
    assert_eq!(fleet.info().project.phase, Phase::Deployed);
}

#[test]
fn failover_does_not_wait_for_a_replica_that_has_no_host_left() {
    let mut edge = service("edge", "edge:1", 3);
    edge.container.ports.push("53:53/udp".parse().unwrap());
    let (mut fleet, runs, _) = backed_up(vec![database("db:1"), edge]);
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);
    assert_eq!(failures(&fleet), [""; 0]);
}

#[test]
fn failover_judges_a_service_that_the_last_deploy_has_given_up() {
    let (mut fleet, runs, _) = backed_up(vec![database("bad:1")]);
    fleet.lose_home();
    fleet.run_job(FAILOVER, NodeId(2), &runs);
    assert_eq!(failures(&fleet), ["shop-db on h2 exited with code 3"]);
}

#[test]
fn point_from_the_beginning_of_a_deploy_has_the_services_from_before_it() {
    let (mut fleet, _, before) = backed_up(shop("web:1"));
    let services = |fleet: &Fleet| {
        let info = fleet.info();
        SavedProject::of(&info.project, &Vec::from_iter(&info.runs)).unwrap().services
    };
    fleet.begin(vec![database("db:2")]);
    assert_eq!(services(&fleet), before.services);
    fleet.rounds(3);
    assert_eq!(services(&fleet), fleet.info().project.services);
}

#[test]
fn restore_and_failover_end_only_when_a_late_server_listens() {
    for task in [Task::Restore, FAILOVER] {
        let services = vec![super::gate::published(database("late:1"), &[LISTENED])];
        let (mut fleet, runs, _) = backed_up(services.clone());
        // The first deploy has ended before it listened.
        fleet.deploy(services);
        let saved = SavedProject::of(&fleet.info().project, &[]).filter(|_| task == Task::Restore);
        if saved.is_some() {
            fleet.change(ProjectChange::Remove { forgets_data: true }).unwrap();
            fleet.rounds(10);
        }

        fleet.run_job_with(task, NodeId(2), &runs, saved);
        assert_eq!(failures(&fleet), [""; 0]);
        assert!(fleet.copy.session().unwrap().ended.last().unwrap().took_ms >= 45_000);
    }
}
