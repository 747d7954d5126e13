//! Services that end, the health gate, and the ties between services.

use std::collections::BTreeSet;

use super::*;
use crate::container::Restart;
use crate::operations::{CopyId, CopyNews, UpkeepChange};

fn after(name: &str, condition: Condition, service: Service) -> Service {
    Service { needs: vec![(name.into(), condition)], ..service }
}

fn migrated(job: &str, web: &str) -> Vec<Service> {
    vec![service("job", job, 1), after("job", Condition::Completed, service("web", web, 1))]
}

fn restarted(restart: Restart, mut service: Service) -> Service {
    service.container.service.as_mut().unwrap().restart = restart;
    service
}

impl Fleet {
    /// The containers of a service that are up.
    fn up(&self, name: &str) -> Vec<(Origin, NodeId)> {
        let info = self.info();
        let copies =
            info.runs_of(name).flat_map(|run| run.wanted().map(move |(index, copy)| (run, index, copy)));
        let up = copies.filter_map(|(run, index, copy)| {
            let CopyState::Up { token, .. } = copy.state else { return None };
            let kept = Some(CopyId { run: run.run, copy: index as u32 });
            Some((Origin { sub: copy.part, token, kept }, copy.node))
        });
        up.collect()
    }

    fn report(&mut self, name: &str, news: CopyNews) {
        let (origin, node) = self.up(name)[0];
        self.apply(PartitionCommand::Operation(OperationCommand::CopyNews { origin, node, news }));
    }

    fn upkeep(&mut self, name: &str, change: UpkeepChange) {
        let run = self.info().runs_of(name).next().unwrap().run;
        self.apply(PartitionCommand::Operation(OperationCommand::Upkeep { run, change, unix_ms: 0 }));
    }

    /// Deploys; each container of `job` exits with `code` after 20 s. Also returns their number.
    fn deploy_with_job(&mut self, services: Vec<Service>, code: i64) -> (Phase, usize) {
        let mut started = BTreeSet::new();
        self.begin(services);
        for _ in 0..8 {
            self.rounds(20);
            if let Some((origin, _)) = self.up("job").first() {
                started.insert(origin.sub);
                self.report("job", if code == 0 { CopyNews::Completed } else { CopyNews::Exited { code } });
            }
        }
        (self.info().project.phase, started.len())
    }

    /// What the gate says about a service whose containers all look like this.
    fn gate(&self, name: &str, change: impl Fn(&mut SeenContainer)) -> String {
        let info = self.info();
        let mut seen = self.seen(&info);
        seen.values_mut().flat_map(|it| &mut it.containers).for_each(change);
        let plan = plan(&info, &self.hosts(), &seen);
        let verdict = plan.steps.iter().find_map(|step| match step {
            Step::Admit(_) => Some("passes".to_owned()),
            Step::Fail { failure, .. } => Some(failure.why.split_once(" on h1 ")?.1.to_owned()),
            _ => None,
        });
        verdict.unwrap_or_else(|| plan.waits[name].replace(" on h1", ""))
    }
}

#[test]
fn slow_job_that_fails_runs_once_and_its_rollback_runs_none() {
    let mut fleet = Fleet::new(2);
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:1"), 0), (Phase::Deployed, 1));
    assert_eq!(fleet.deploy_with_job(migrated("job:2", "web:2"), 1), (Phase::RolledBack, 1));
    assert!(fleet.info().project.into_inner().failure.unwrap().why.ends_with("exited with code 1"));
    assert!(fleet.history.iter().all(|(running, _)| running.iter().all(|it| !it.starts_with("web:2"))));
    assert!(fleet.plan().is_idle);
    assert_eq!(fleet.info().project.short_services(fleet.state.operations(), |_| true), [""; 0]);

    let home = fleet.lose_home();
    assert_eq!(fleet.running(), [format!("web:1 h{}", 3 - home.0)], "its dependant still fails over");
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:3"), 0), (Phase::Deployed, 0));
}

#[test]
fn job_of_a_rolled_back_deploy_stays_completed_and_an_earlier_version_is_a_change() {
    let mut fleet = Fleet::new(1);
    fleet.deploy_with_job(migrated("job:1", "web:1"), 0);
    assert_eq!(fleet.deploy_with_job(migrated("job:2", "bad:2"), 0), (Phase::RolledBack, 1));
    assert_eq!(fleet.deploy_with_job(migrated("job:2", "web:3"), 0), (Phase::Deployed, 0));
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:3"), 0), (Phase::Deployed, 1));
    fleet.change(ProjectChange::Remove { forgets_data: false }).unwrap();
    fleet.rounds(5);
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:3"), 0), (Phase::Deployed, 1));
}

#[test]
fn failed_job_runs_again_with_the_next_deploy_only() {
    let mut fleet = Fleet::new(1);
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:1"), 1), (Phase::Incomplete, 1));
    assert_eq!(fleet.running(), ["job:1 h1"]);
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:1"), 0), (Phase::Deployed, 1));
}

#[test]
fn dependants_wait_for_all_replicas_of_a_job_and_never_follow_a_stopped_one() {
    let (mut fleet, mut services) = (Fleet::new(1), migrated("job:1", "web:1"));
    services[0].copies = Copies::Replicas(2);
    fleet.begin(services);
    fleet.rounds(5);
    fleet.report("job", CopyNews::Completed);
    fleet.rounds(30);
    fleet.upkeep("job", UpkeepChange::Stop);
    fleet.rounds(30);
    assert_eq!((fleet.info().project.phase, fleet.up("web")), (Phase::Incomplete, Vec::new()));
}

#[test]
fn job_finishes_on_a_drained_host_and_fails_with_a_lost_one() {
    let mut fleet = Fleet::new(2);
    fleet.begin(migrated("job:1", "web:1"));
    fleet.rounds(5);
    let running = fleet.up("job");
    for (state, phase) in [(HostState::Leaving, Phase::Deploying), (HostState::Lost, Phase::Incomplete)] {
        fleet.states.insert(running[0].1, state);
        fleet.rounds(30);
        assert_eq!((fleet.info().project.phase, &fleet.up("job")), (phase, &running));
    }
    assert_eq!(fleet.deploy_with_job(migrated("job:1", "web:1"), 0), (Phase::Deployed, 1));
}

#[test]
fn container_that_fails_after_its_gate_fails_the_deploy() {
    let (mut fleet, mut slow) = (Fleet::new(1), service("slow", "slow:1", 1));
    slow.update.monitor_ms = 100_000;
    fleet.deploy(vec![service("web", "web:1", 1)]);
    assert_eq!(fleet.deploy_with_job(vec![service("job", "job:1", 1), slow], 1), (Phase::RolledBack, 1));
}

#[test]
fn deploy_starts_a_server_again_that_has_exited_with_0_but_no_job() {
    let (mut fleet, mut web) = (Fleet::new(1), service("web", "web:1", 1));
    web.published.push(Published { ip: None, port: 80, target: 80, proxy_protocol: false });
    let services = vec![service("job", "job:1", 1), web];
    fleet.deploy_with_job(services.clone(), 0);
    fleet.report("web", CopyNews::Completed);
    fleet.upkeep("job", UpkeepChange::Stop);
    assert_eq!((fleet.deploy_with_job(services, 0), fleet.up("web").len()), ((Phase::Deployed, 0), 1));
}

#[test]
fn deploy_ends_the_pause_after_a_failed_start() {
    let mut fleet = Fleet::new(1);
    fleet.deploy(vec![service("web", "web:1", 1)]);
    fleet.report("web", CopyNews::Lost { why: "an old error".into() });
    fleet.begin(vec![service("web", "web:1", 1)]);
    fleet.rounds(20);
    assert_eq!((fleet.info().project.phase, fleet.info().project.failure.clone()), (Phase::Deployed, None));
}

#[test]
fn optional_service_may_fail_in_every_deploy() {
    let (mut fleet, services) = (Fleet::new(1), |web| {
        let mut services = migrated("job:1", web);
        services[1].ties.optional.insert("job".into());
        services
    });
    for web in ["web:1", "web:2"] {
        assert_eq!(fleet.deploy_with_job(services(web), 1), (Phase::Deployed, 1));
        assert_eq!(fleet.running(), ["job:1 h1".to_owned(), format!("{web} h1")]);
        assert!(fleet.info().project.failure.is_some(), "users learn of it");
    }
}

#[test]
fn service_restarts_with_an_update_of_another_only_if_it_asks_for_that() {
    let (mut fleet, services) = (Fleet::new(1), |db| {
        let mut web = after_db(service("web", "web:1", 2));
        web.ties.restarts_with.insert("db".into());
        vec![database(db), web, after_db(service("other", "other:1", 1))]
    });
    fleet.deploy(services("db:1"));
    let before = [fleet.up("web"), fleet.up("other")];
    let replicas = Vec::from_iter(before[0].iter().map(|(origin, _)| format!("{:?}", origin.sub)));
    for (db, phase, restarted) in [
        ("db:1", Phase::Deployed, &[][..]),
        ("db:2", Phase::Deployed, &replicas),
        ("missing:1", Phase::RolledBack, &[]),
        // The rollback starts another database too.
        ("bad:1", Phase::RolledBack, &replicas),
    ] {
        let began = fleet.at.time;
        assert_eq!(fleet.deploy(services(db)), phase);
        assert_eq!([fleet.up("web"), fleet.up("other")], before, "{db}: the containers stay");
        let (ids, times): (Vec<_>, Vec<_>) = fleet.restarts.iter().filter(|it| it.1 > began).cloned().unzip();
        assert_eq!(ids, restarted, "{db}");
        assert!(times.windows(2).all(|it| it[1].0 - it[0].0 >= Update::default().monitor_ms), "{times:?}");
    }
}

#[test]
fn container_is_replaced_after_the_owner_of_its_namespace() {
    let (mut fleet, mut app) = (Fleet::new(1), after("vpn", Condition::Started, service("app", "app:1", 1)));
    (app.shares, app.container.network) = (vec!["vpn".into()], Some("container:shop-vpn".into()));
    fleet.deploy(vec![service("vpn", "vpn:1", 1), app]);
    let before = fleet.up("app");
    fleet.upkeep("vpn", UpkeepChange::Stop);
    fleet.upkeep("vpn", UpkeepChange::Start);
    fleet.rounds(5);
    assert!(fleet.up("app").len() == 1 && fleet.up("app") != before && fleet.plan().is_idle);
}

#[test]
fn gate_says_what_follows_an_exit() {
    let exited = |code| {
        move |it: &mut SeenContainer| (it.running_ms, it.has_exited, it.exit_code) = (None, true, Some(code))
    };
    for (restart, code, is_job, said) in [
        (Restart::No, 0, false, "exited with code 0"),
        (Restart::OnFailure, 0, false, "exited with code 0"),
        (Restart::OnFailure, 1, true, "exited with code 1, and is started again"),
        (Restart::Always, 0, true, "exited with code 0"),
        (Restart::Always, 0, false, "passes"),
        (Restart::Always, 1, false, "exited with code 1, and is started again"),
    ] {
        let (mut fleet, mut services) = (Fleet::new(1), migrated("job:1", "web:1"));
        services[0] = restarted(restart, services[0].clone());
        services.truncate(1 + usize::from(is_job));
        fleet.begin(services);
        fleet.rounds(3);
        assert_eq!(fleet.gate("job", exited(code)), said, "{restart:?} {code} {is_job}");
    }
}

#[test]
fn job_with_a_limit_of_restarts_has_all_its_attempts() {
    for (limit, said) in [(None, "exited with code 1"), (Some(9), "exited with code 1, and is started again")]
    {
        let (mut fleet, mut services) = (Fleet::new(1), migrated("job:1", "web:1"));
        services[0] = restarted(Restart::OnFailure, services[0].clone());
        services[0].container.service.as_mut().unwrap().compose.restarts_max = limit;
        fleet.begin(services);
        fleet.rounds(90);
        let exited =
            |it: &mut SeenContainer| (it.running_ms, it.has_exited, it.exit_code) = (None, true, Some(1));
        assert_eq!(fleet.gate("job", exited), said);
    }
}

#[test]
fn service_without_a_check_is_healthy_for_others_once_it_has_passed_its_gate() {
    let mut fleet = Fleet::new(1);
    fleet.begin(vec![database("db:1"), after_db(service("web", "web:1", 1))]);
    fleet.rounds(9);
    assert_eq!(fleet.running(), ["db:1 h1"]);
    fleet.rounds(9);
    assert_eq!(fleet.running(), ["db:1 h1", "web:1 h1"]);
}

#[test]
fn unhealthy_container_has_a_minute_to_start() {
    let mut fleet = Fleet::new(1);
    fleet.begin(vec![service("web", "web:1", 1)]);
    fleet.rounds(3);
    let unhealthy =
        |ms| move |it: &mut SeenContainer| (it.health, it.running_ms) = (Health::Unhealthy, Some(ms));
    assert_eq!(fleet.gate("web", unhealthy(59_000)), "is unhealthy, and has 60 s to start");
    assert_eq!(fleet.gate("web", unhealthy(60_000)), "fails its health check");
}
