//! Jobs, hooks and the history.

use std::collections::BTreeSet;

use super::*;
use crate::operations::{CopyId, CopyNews, Origin};

const HOUR_MS: u64 = 3_600_000;
/// 2027-01-01T00:00:00Z.
const NEW_YEAR_MS: u64 = 1_798_761_600_000;

fn schedule(cron: &str) -> Schedule {
    Schedule { cron: cron.into(), zone: "Europe/Berlin".into(), ..Schedule::default() }
}

fn with_job(schedule: Schedule) -> Fleet {
    let (mut fleet, mut job) = (Fleet::new(3), service("report", "report:1", 0));
    (fleet.unix_ms, job.routine.job) =
        (NEW_YEAR_MS, Some(JobRules { schedules: vec![schedule], refuses_manual: false }));
    assert_eq!(fleet.deploy(vec![job]), Phase::Deployed);
    fleet
}

impl Fleet {
    /// Lets the one-off containers exit, and returns their images.
    pub(super) fn end_one_offs(&mut self, news: &CopyNews) -> Vec<String> {
        let runs = self.info().one_offs.0;
        for run in &runs {
            let origin =
                Origin { sub: run.copies[0].part, token: 1, kept: Some(CopyId { run: run.run, copy: 0 }) };
            self.apply(PartitionCommand::Operation(OperationCommand::CopyNews {
                origin,
                node: run.copies[0].node,
                news: news.clone(),
            }));
        }
        runs.iter().map(|run| run.spec.container.image.familiar()).collect()
    }

    fn outcomes(&self) -> Vec<Option<Outcome>> {
        self.info().project.daily.one_offs.all.iter().map(|it| Some(it.end.clone()?.0)).collect()
    }
}

#[test]
fn year_with_clock_jumps_and_deposed_leaders_accounts_for_each_night_once() {
    let (mut fleet, mut seen) = (with_job(schedule("30 2 * * *")), BTreeMap::new());
    // Every 9 hours; with a clock that is 30 hours behind or ahead, and with a week of silence.
    for turn in (1..=973_u64).filter(|turn| !(500..520).contains(turn)) {
        let jump = [(37, -30), (101, 30)]
            .iter()
            .find(|(every, _)| turn.is_multiple_of(*every))
            .map_or(0, |(_, hours)| *hours);
        (fleet.unix_ms, fleet.at.time.0) =
            (NEW_YEAR_MS + (turn * 9).saturating_add_signed(jump) * HOUR_MS, turn * 9 * HOUR_MS);
        let first = fleet.plan().steps;
        while let steps = fleet.plan().steps
            && !steps.is_empty()
        {
            fleet.copy.change(ProjectChange::Steps { edits: fleet.info().project.edits, steps }).unwrap();
        }
        let steps =
            Vec::from_iter(first.into_iter().filter(|it| matches!(it, Step::OneOff(OneOffStep::Due { .. }))));
        assert!(
            steps.is_empty()
                || fleet
                    .copy
                    .change(ProjectChange::Steps { edits: fleet.info().project.edits, steps })
                    .is_err()
        );
        seen.extend(
            fleet.info().project.into_inner().daily.0.one_offs.all.into_iter().map(|it| (it.number, it)),
        );
    }
    let times = |it: &OneOff| if let Some((Outcome::Missed(count), _)) = it.end { count } else { 1 };
    let days = seen.values().map(|it| if let Trigger::Due(ms) = it.trigger { ms / 24 / HOUR_MS } else { 0 });
    assert_eq!((seen.values().map(times).sum::<u32>(), BTreeSet::from_iter(days).len()), (365, seen.len()));
    assert!(
        seen.values().any(|it| times(it) > 5) && seen.values().filter(|it| it.launch.is_some()).count() > 330
    );
}

#[test]
fn job_on_a_silent_host_runs_until_its_limit_and_one_time_may_wait() {
    let mut fleet = with_job(Schedule { queues: true, ..schedule("* * * * *") });
    for minute in 0..3 {
        fleet.unix_ms += 60_000;
        fleet.rounds(3);
        if minute == 0 {
            fleet.lose_home();
        }
    }
    assert_eq!(
        (fleet.outcomes(), fleet.info().one_offs.len()),
        (vec![None, None, Some(Outcome::Skipped)], 1)
    );
    fleet.at.time.0 += HOUR_MS;
    fleet.rounds(3);
    fleet.end_one_offs(&CopyNews::Completed);
    fleet.rounds(1);
    assert_eq!(fleet.outcomes(), [Outcome::Unknown, Outcome::Exited(0), Outcome::Skipped].map(Some));
    assert!(fleet.plan().is_idle && fleet.plan().wake_in_ms == Some(60_000));
}

#[test]
fn only_the_command_of_a_job_makes_it_fail_or_recover() {
    let (mut fleet, failed) = (with_job(schedule("@yearly")), CopyNews::Exited { code: 3 });
    for (command, news, has_failed) in [
        (Some("sh"), &failed, false),
        (None, &failed, true),
        (Some("ls"), &CopyNews::Completed, true),
        (None, &CopyNews::Completed, false),
    ] {
        let overrides =
            Overrides { command: Vec::from_iter(command.map(Into::into)), ..Overrides::default() };
        let run = DailyChange::Run { revision: 1, service: "report".into(), overrides };
        fleet.change(ProjectChange::Daily(Box::new(run))).unwrap();
        fleet.rounds(3);
        assert_eq!(fleet.end_one_offs(news).len(), 1);
        fleet.rounds(1);
        assert_eq!(
            fleet.info().project.daily.one_offs.failed.contains_key("report"),
            has_failed,
            "{command:?}"
        );
    }
}

#[test]
fn deploy_that_waits_without_end_is_stuck() {
    let mut fleet = Fleet::new(1);
    fleet.deploy(vec![database("db:1")]);
    fleet.lose_home();
    assert_eq!(fleet.deploy(vec![database("db:2")]), Phase::Deploying);
    let is_stuck = |it: &Fleet| it.info().project.is_stuck(it.state.operations(), it.at.time);
    assert!(!is_stuck(&fleet));
    fleet.at.time.0 += STUCK_AFTER_MS;
    assert!(is_stuck(&fleet));
}

#[test]
fn one_stopped_service_holds_up_automatic_deploys_and_a_stopped_project_needs_none() {
    let mut fleet = Fleet::new(1);
    fleet.deploy(vec![service("web", "web:1", 1), service("worker", "worker:1", 1)]);
    let stop = |fleet: &mut Fleet, name: &str| {
        let change = DailyChange::Stop(BTreeSet::from([name.to_owned()]));
        fleet.change(ProjectChange::Daily(Box::new(change))).unwrap();
        let info = fleet.info();
        info.project.automation_waits_for_a_user(&Vec::from_iter(&info.runs))
    };
    assert!(stop(&mut fleet, "worker").is_some_and(|why| why.starts_with("worker is stopped")));
    assert_eq!(stop(&mut fleet, "web"), None);
}

#[test]
fn hook_runs_once_for_a_version_and_never_for_a_restart_or_a_rollback() {
    let mut fleet = Fleet::new(3);
    for (image, replicas, cause, fails, runs) in [
        ("web:1", 3, Cause::File, false, true),
        ("web:1", 2, Cause::File, false, false),
        ("web:2", 2, Cause::File, true, true),
        ("web:2", 2, Cause::File, false, true),
        ("web:2", 2, Cause::Restart, false, false),
        ("web:1", 2, Cause::Rollback { to: 2 }, false, false),
    ] {
        let (mut web, mut hooks) = (service("web", image, replicas), Vec::new());
        web.routine.pre_start.push(Overrides { command: vec!["migrate".into()], ..Overrides::default() });
        web.container.service.as_mut().unwrap().compose.recreated = (cause == Cause::Restart).into();
        let provenance = Some(Provenance { cause, ..Provenance::default() }).into();
        fleet.begin_with(Deployment { services: vec![web], provenance, ..Deployment::default() });
        for _ in 0..8 {
            fleet.rounds(8);
            assert!(
                fleet.info().one_offs.is_empty() || fleet.running().iter().all(|it| !it.starts_with(image))
            );
            hooks.extend(fleet.end_one_offs(&if fails {
                CopyNews::Exited { code: 3 }
            } else {
                CopyNews::Completed
            }));
        }
        assert_eq!(hooks, Vec::from_iter(runs.then_some(image)));
        assert_eq!(fleet.info().project.phase, if fails { Phase::RolledBack } else { Phase::Deployed });
    }
}

#[test]
fn volumes_stay_in_the_project_while_a_hook_has_the_place_of_their_container() {
    let ends =
        [(Some(CopyNews::Completed), "db:2"), (Some(CopyNews::Exited { code: 3 }), "db:1"), (None, "db:1")];
    for (end, image) in ends {
        let (mut fleet, mut db) = (Fleet::new(3), database("db:2"));
        let stopped =
            |it: &Fleet| Vec::from_iter(it.state.operations().stateful(&it.name).map(|run| run.stopped));
        assert_eq!(fleet.deploy(vec![database("db:1")]), Phase::Deployed);
        db.routine.pre_start.push(Overrides { command: vec!["migrate".into()], ..Overrides::default() });
        fleet.begin(vec![db]);
        fleet.rounds(8);
        assert_eq!((fleet.info().one_offs.len(), stopped(&fleet)), (1, vec![true]));
        if let Some(news) = end {
            fleet.end_one_offs(&news);
        } else {
            let home = fleet.lose_home();
            assert_eq!(stopped(&fleet), [true], "a failover has nothing to move");
            fleet.states.insert(home, HostState::Ready);
        }
        fleet.rounds(60);
        assert!(matches!(&fleet.running()[..], [only] if only.starts_with(image)), "{:?}", fleet.running());
        assert_eq!(stopped(&fleet), [false]);
    }
}

#[test]
fn ten_different_good_deploys_are_kept() {
    let mut fleet = Fleet::new(1);
    for image in (1..=12).chain([12, 12]).map(|number| format!("web:{number}")).chain(["missing:1".into()]) {
        fleet.begin(vec![service("web", &image, 1)]);
        fleet.rounds(16);
    }
    let kept = |revision| {
        fleet
            .state
            .projects()
            .release(&fleet.name, revision)
            .map(|it| it.services[0].container.image.familiar())
    };
    assert_eq!([kept(2), kept(3), kept(15)], [None, Some("web:3".to_owned()), None]);
    assert_eq!(fleet.info().project.deploy_before().unwrap().revision, 11);
}

#[test]
fn wrong_schedules_name_their_mistake() {
    let error = |schedule: Schedule| schedule.check(NEW_YEAR_MS).unwrap_err();
    assert!(
        error(schedule("0 0 30 2 *")).contains("never fires")
            && error(schedule("nightly")).contains("not a cron")
    );
    assert!(error(Schedule { zone: "New York".into(), ..schedule("@daily") }).ends_with("America/New_York"));
    assert!(error(Schedule { zone: "GMT+2".into(), ..schedule("@daily") }).ends_with("Europe/Berlin"));
    let hourly = "1970-01-01 01:04:00 CET and 1970-01-01 02:04:00 CET";
    assert_eq!(schedule("0 4 * * * *").next_two(0).as_deref(), Some(hourly));
    let skips = [Schedule { skips_missed: true, ..schedule("0 * * * *") }];
    assert_eq!(
        [1, 120_000].map(|late| due_times(&skips, NEW_YEAR_MS, NEW_YEAR_MS + HOUR_MS + late).unwrap().runs),
        [true, false]
    );
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(46),
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn schedule_is_refused_or_splits_its_times_without_loss(
        cron in r"((\*|\*|\*|\*/[0-9]|[0-9]|[0-9]-[0-9]|[0-9*/,L#?é-]{1,4}) ){5}",
        hours in 0..24_u64,
    ) {
        let schedules = [schedule(&cron)];
        let count = |from, to| due_times(&schedules, from, to).map_or(0, |it| it.count);
        let [start, middle, end] = [0, hours, 24].map(|hours| NEW_YEAR_MS + hours * HOUR_MS);
        let expected = schedules[0].check(start).map_or(0, |()| count(start, middle) + count(middle, end));
        assert_eq!(count(start, end), expected);
    }

    #[test]
    fn name_of_a_remote_has_no_login(login in "[A-Z:@%]{1,9}", port in "(:[0-9]{1,4})?", end in r"(\.git)?/?") {
        assert_eq!(remote_name(&format!("https://{login}@Git.example{port}/a/b{end}")), "git.example/a/b");
    }
}
