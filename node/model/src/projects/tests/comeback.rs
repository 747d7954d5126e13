//! What can come back: projects at their limits, absolute paths, constraints, and names of volumes.

use longshore_core::machine::{ANSWER_BYTES_MAX, COMMAND_BYTES_MAX};

use super::*;
use crate::codec::encoded_len;
use crate::comeback::{Comeback, Destination, Subject, Waiver, after_a_rebuild, comeback};
use crate::container::{Attachment, NetworkSpec, REQUIRED_PATHS_LABEL};
use crate::operations::RunPlan;
use crate::sessions::recorded_tests::point;
use crate::sessions::{
    self, Consistency, DataJob, JobRequest, Point, PointReason, Report, Session, SessionError, SessionRead,
    SessionReply, Task, explicit_names, rename_volume,
};

const H1: NodeId = NodeId(1);
const H2: NodeId = NodeId(2);
const H3: NodeId = NodeId(3);
const POINT: Task = Task::Point { reason: PointReason::Manual, label: None, consistency: Consistency::Pause };
const FAILOVER: Task = Task::Failover { is_off: true };

fn mounting(mut service: Service, mount: &str) -> Service {
    service.container.mounts.push(mount.parse().unwrap());
    service
}

fn setup(service: &mut Service) -> &mut ServiceSetup {
    service.container.service.as_mut().unwrap()
}

fn with_a_log_folder(service: Service) -> Service {
    let mut service = mounting(service, "/var/log/shop:/l");
    setup(&mut service).data.unsaved.push("/var/log/shop".into());
    service
}

fn on_h1(services: Vec<Service>) -> Fleet {
    let mut fleet = Fleet::new(3);
    fleet.begin_with(Deployment { services, home: Some(H1), ..Deployment::default() });
    fleet.rounds(30);
    fleet
}

/// The runs with volumes, as a point has them.
fn saved_runs(fleet: &Fleet) -> Vec<RunPlan> {
    let mut runs = Vec::from_iter(fleet.copy.stateful().into_iter().map(RunPlan::of));
    for (given, on_engine) in fleet.copy.session().iter().flat_map(|session| &session.volumes) {
        runs.iter_mut().for_each(|run| rename_volume(&mut run.spec.container, on_engine, given));
    }
    runs
}

fn elsewhere(fleet: &Fleet) -> Comeback {
    let session = fleet.copy.session().cloned().unwrap_or(Session::named(fleet.name.clone()));
    let subject = Subject { session: &session, project: fleet.copy.project(), runs: &saved_runs(fleet) };
    comeback(subject, Destination::OneOf { homes: &[H2, H3], fleet: &fleet.hosts().candidates })
}

fn sentences(comeback: &Comeback) -> Vec<String> {
    comeback.lacks.iter().map(ToString::to_string).collect()
}

fn survey(fleet: &mut Fleet, contents: &[(NodeId, PathContent)]) {
    survey_of(fleet, "/srv/site", contents);
}

fn survey_of(fleet: &mut Fleet, key: &str, contents: &[(NodeId, PathContent)]) {
    let answers = contents.iter().map(|(node, content)| (*node, [(key.to_owned(), *content)].into()));
    let info = fleet.info();
    let survey = info.project.survey_after(&info.runs, &fleet.hosts().candidates, &answers.collect());
    fleet.change(ProjectChange::Survey { edits: info.project.edits, survey }).unwrap();
    fleet.rounds(5);
}

/// Fails if the command, its reply, or the session afterwards could not be sent.
fn report(fleet: &mut Fleet, job: &DataJob, report: Report) -> Result<SessionReply, SessionError> {
    let change = SessionChange::Report { job: job.id, token: job.token, report };
    assert!(encoded_len(&change) < COMMAND_BYTES_MAX);
    let replied = fleet.change_session(change);
    let read = SessionRead::One { name: fleet.name.clone(), with_values: true };
    let answer = fleet.state.sessions().answer(fleet.at.time, fleet.state.operations(), read);
    assert!(encoded_len(&replied) < COMMAND_BYTES_MAX);
    assert!(encoded_len(&answer).max(encoded_len(&fleet.info())) < ANSWER_BYTES_MAX);
    replied
}

fn do_job(fleet: &mut Fleet, task: Task, target: NodeId) -> Result<(), SessionError> {
    let mut runs = saved_runs(fleet);
    let volumes = runs.iter().flat_map(|run| run.spec.container.named_volumes());
    let volumes = Vec::from_iter(volumes.map(str::to_owned));
    let explicit = Vec::from_iter(explicit_names(runs.iter().map(|run| &run.spec.container)));
    let source = fleet.copy.session().and_then(|session| session.newest().cloned());
    let request = JobRequest {
        task,
        source,
        target: Some(target),
        is_bounded: false.into(),
        may_retarget: false,
        checked: None,
    };
    fleet.change_session(SessionChange::Begin(Box::new(request)))?;

    while let Some(job) = fleet.copy.session().and_then(|session| session.job.clone()) {
        let captured = Report::Captured(Box::new(Point { taken: fleet.at.time, ..point() }));
        let mut last = Report::Done;
        match job.step {
            sessions::Step::Capture => last = captured,
            sessions::Step::Fill => {
                report(fleet, &job, Report::Stage(volumes.clone()))?;
                if !explicit.is_empty() {
                    report(fleet, &job, Report::KeepNames(explicit.clone()))?;
                }
            }
            sessions::Step::Stop => {
                report(fleet, &job, Report::Hold(true))?;
                last = if job.task == Task::Move { captured } else { last };
            }
            sessions::Step::Switch => {
                for (given, staged) in &job.staged {
                    runs.iter_mut().for_each(|run| rename_volume(&mut run.spec.container, given, staged));
                }
                last = Report::Switch(runs.clone());
            }
            sessions::Step::Verify => fleet.rounds(20),
            _ => {}
        }
        report(fleet, &job, last)?;
    }
    Ok(())
}

fn containers_on(fleet: &Fleet, node: NodeId) -> usize {
    let copies = fleet.copy.runs().flat_map(|run| &run.copies);
    copies.filter(|copy| copy.node == node && matches!(copy.state, CopyState::Up { .. })).count()
}

/// The names of its volumes have 255 bytes, and differ only at their ends.
fn largest_project() -> Vec<Service> {
    let mut services =
        Vec::from_iter((0..SERVICES_MAX).map(|number| service(&format!("s{number}"), "app:1", 1)));
    for number in 0..PINS_MAX {
        services[number % SERVICES_MAX]
            .container
            .mounts
            .push(format!("{number:v>255}:/{number}").parse().unwrap());
    }
    services.iter_mut().for_each(|service| service.container.command.push(String::new()));
    let room = (SERVICES_BYTES_MAX - encoded_len(&services)) / SERVICES_MAX;
    services.iter_mut().for_each(|service| service.container.command = vec!["x".repeat(room)]);
    services
}

#[test]
fn project_at_every_limit_is_restored_moved_failed_over_and_rebuilt() {
    let mut fleet = on_h1(largest_project());
    assert_eq!(elsewhere(&fleet).lacks, []);
    for (task, target) in [(POINT, H1), (Task::Restore, H1), (Task::Move, H2), (FAILOVER, H3)] {
        do_job(&mut fleet, task, target).unwrap();
        assert_eq!(containers_on(&fleet, target), SERVICES_MAX);
    }
    let names = std::collections::BTreeSet::from_iter(fleet.copy.runs().flat_map(|run| run.volumes()));
    assert_eq!(names.iter().filter(|name| name.len() <= 255).count(), PINS_MAX);

    let entry = fleet.state.catalog_entry(&fleet.name);
    assert!(encoded_len(&entry.clone().shortened()) < COMMAND_BYTES_MAX);
    let mut rebuilt = Fleet::new(2);
    rebuilt.change_session(SessionChange::Update(Default::default())).unwrap();
    for step in entry.into_rebuild_steps() {
        assert!(encoded_len(&step) < COMMAND_BYTES_MAX);
        assert_eq!(
            rebuilt.apply(PartitionCommand::Rebuild(Box::new(step))),
            Reply::Session(Ok(SessionReply::Done))
        );
    }
    do_job(&mut rebuilt, POINT, H3).unwrap();
    do_job(&mut rebuilt, FAILOVER, H1).unwrap();
    assert_eq!(containers_on(&rebuilt, H1), SERVICES_MAX);
}

#[test]
fn thirty_three_volumes_are_restored_often_once_all_nodes_are_upgraded() {
    let db = (1..33).fold(database("db:1"), |db, number| mounting(db, &format!("v{number}:/{number}")));
    let mut fleet = on_h1(vec![db]);
    do_job(&mut fleet, POINT, H1).unwrap();
    for _ in 0..20 {
        do_job(&mut fleet, Task::Restore, H1).unwrap();
    }
    fleet.at.level = FormatLevel::V0_23;
    let refusal = do_job(&mut fleet, Task::Restore, H1).unwrap_err();
    assert_eq!(refusal.to_string(), "a session can have 32 volumes, with names of 200 bytes");
}

#[test]
fn limit_that_stays_is_named_before_a_restore_meets_it() {
    let long = |number: usize| format!("{number:v>900}:/{number}");
    let services = (0..80)
        .map(|it| mounting(mounting(service(&format!("s{it}"), "app:1", 1), &long(it)), &long(it + 80)));
    let mut fleet = on_h1(services.collect());
    assert!(elsewhere(&fleet).refusal(Waiver::AllPaths).ends_with("their names have more than 128 KiB"));
    do_job(&mut fleet, POINT, H1).unwrap();
    assert!(do_job(&mut fleet, Task::Restore, H1).unwrap_err().to_string().ends_with("128 KiB"));
}

#[test]
fn path_without_a_backup_does_not_pin() {
    let mut fleet = on_h1(vec![with_a_log_folder(service("web", "web:1", 1))]);
    fleet.lose_home();
    assert_eq!(containers_on(&fleet, H2) + containers_on(&fleet, H3), 1);

    let mut fleet = on_h1(vec![with_a_log_folder(database("db:1"))]);
    assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H2, H3]);
    assert!(elsewhere(&fleet).lacks[0].loss().unwrap().contains("/var/log/shop"));
    do_job(&mut fleet, POINT, H1).unwrap();
    fleet.lose_home();
    do_job(&mut fleet, FAILOVER, H2).unwrap();
    assert_eq!(containers_on(&fleet, H2), 1);
}

#[test]
fn pin_of_an_earlier_release_ends_with_the_upgrade_and_keeps_the_container() {
    let mut fleet = Fleet::new(3);
    fleet.at.level = FormatLevel::V0_23;
    fleet.deploy(vec![with_a_log_folder(service("web", "web:1", 1))]);
    let before = fleet.info();
    assert_eq!(before.project.pins().len(), 1);
    fleet.at.level = FormatLevel::V0_26;
    survey(&mut fleet, &[]);
    assert_eq!((fleet.info().project.pins().len(), fleet.info().runs), (0, before.runs));
}

#[test]
fn unmarked_path_needs_a_waiver_while_its_host_is_a_member() {
    let mut fleet = on_h1(vec![database("db:1"), mounting(service("web", "web:1", 1), "/srv/up:/up")]);
    do_job(&mut fleet, POINT, H1).unwrap();
    fleet.lose_home();
    assert!(elsewhere(&fleet).needs_waiver());
    assert_eq!(
        elsewhere(&fleet).refusal(Waiver::None),
        "web: no recovery point can have /srv/up of its host"
    );
    fleet.states.remove(&H1);
    assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H2, H3]);
    do_job(&mut fleet, FAILOVER, H2).unwrap();
    assert_eq!(containers_on(&fleet, H2), 2);
}

#[test]
fn host_without_an_external_network_is_no_target_unless_the_fleet_creates_that() {
    use PathContent::*;
    let mut db = database("db:1");
    let network = NetworkSpec { name: "edge".into(), is_external: true, ..NetworkSpec::default() };
    setup(&mut db).networks.push(Attachment { network, ..Attachment::default() });
    let mut fleet = on_h1(vec![db]);

    survey_of(&mut fleet, "network:edge", &[(H1, File), (H2, Missing), (H3, Missing)]);
    let refusal = "db: h2 and h3 lack the external network edge, so it cannot run there";
    assert_eq!(elsewhere(&fleet).refusal(Waiver::AllPaths), refusal);
    survey_of(&mut fleet, "network:edge", &[(H2, Missing), (H3, File)]);
    assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H3]);
    survey_of(&mut fleet, "network:edge", &[(H1, Unknown), (H2, Missing), (H3, Missing)]);
    assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H2, H3]);
}

#[test]
fn host_without_a_read_only_path_is_no_standby_and_no_target() {
    use PathContent::*;
    let web = mounting(service("web", "web:1", 1), "/etc/localtime:/etc/localtime:ro");
    let mut fleet = on_h1(vec![mounting(web, "/srv/site:/www:ro")]);
    assert_eq!(fleet.info().project.surveyed_paths(), ["/srv/site".to_owned()].into());
    survey(&mut fleet, &[(H1, FilledFolder), (H2, EmptyFolder), (H3, File)]);
    assert_eq!(sentences(&elsewhere(&fleet)), ["web: h2 and h3 lack /srv/site, so it cannot run there"]);
    assert!(elsewhere(&fleet).needs_waiver() && fleet.info().project.standby.is_none());

    fleet.lose_home();
    survey(&mut fleet, &[(H2, Missing), (H3, Missing)]);
    assert_eq!(fleet.plan().waits["web"], "waits for a host: h2 lacks /srv/site");
    survey(&mut fleet, &[(H2, Missing), (H3, FilledFolder)]);
    assert_eq!(fleet.running(), ["web:1 h3"]);
}

#[test]
fn replicas_go_only_to_hosts_with_their_path() {
    let mut fleet = Fleet::new(3);
    fleet.begin(vec![mounting(service("web", "web:1", 2), "/srv/site:/www:ro")]);
    survey(
        &mut fleet,
        &[(H1, PathContent::Missing), (H2, PathContent::File), (H3, PathContent::EmptyFolder)],
    );
    assert_eq!(fleet.running(), ["web:1 h2", "web:1 h2"]);
}

#[test]
fn path_that_must_not_be_created_has_no_waiver() {
    let mut db = mounting(database("db:1"), "/srv/site:/nas");
    setup(&mut db).data.unsaved.push("/srv/site".into());
    db.container.labels.insert(REQUIRED_PATHS_LABEL.into(), "/srv/site".into());
    let mut fleet = on_h1(vec![db]);
    survey(
        &mut fleet,
        &[(H1, PathContent::FilledFolder), (H2, PathContent::Missing), (H3, PathContent::EmptyFolder)],
    );
    assert_eq!(elsewhere(&fleet).homes(Waiver::AllPaths), [H3]);
}

#[test]
fn missing_label_is_named_with_the_command_that_adds_it() {
    let mut db = database("db:1");
    db.places.requirements.labels.push("disk=ssd".parse().unwrap());
    let mut fleet = Fleet::new(3);
    fleet.adjust = |hosts| hosts.candidates[0].labels = [("disk".into(), "ssd".into())].into();
    fleet.deploy(vec![db]);
    let hint = elsewhere(&fleet).obstacles(Waiver::AllPaths)[0].hint();
    assert_eq!(hint.unwrap(), "longshore node update h2 --label-add disk=ssd");
    let needs = after_a_rebuild(&fleet.state.catalog_entry(&fleet.name));
    assert_eq!(needs[0].to_string(), "db: a new host needs the label disk=ssd");
}

#[test]
fn volume_of_a_service_without_replicas_is_named_from_the_deploy_on() {
    let mut fleet = on_h1(vec![database("db:1")]);
    fleet.begin(vec![Service { copies: Copies::Replicas(0), ..database("db:1") }]);
    for rounds in [0, 30] {
        fleet.rounds(rounds);
        let expected = "db: new recovery points lack the volume data, since no container has it";
        assert_eq!(sentences(&elsewhere(&fleet)), [expected]);
    }
    fleet.begin(vec![database("db:1")]);
    assert_eq!(elsewhere(&fleet).lacks, []);
}

#[test]
fn volume_keeps_its_explicit_name_unless_a_retained_one_has_it() {
    let mut db = mounting(database("db:1"), "shop_logs:/logs");
    let keys = [("data", "main"), ("shop_logs", "logs")].map(|(name, key)| (name.to_owned(), key.to_owned()));
    setup(&mut db).compose.volume_keys = keys.into();
    let mut fleet = on_h1(vec![db]);
    do_job(&mut fleet, Task::Move, H2).unwrap();
    let session = fleet.copy.session().unwrap();
    assert!(session.volumes["data"] == "data" && session.volumes["shop_logs"].starts_with("shop_logs.g2-"));
    let on_h2 = Vec::from_iter(session.retained.iter().filter(|old| old.node == H2));
    let [unused] = on_h2[..] else { panic!("{on_h2:?}") };
    assert!(unused.volume.starts_with("data.g2-") && unused.until == Some(fleet.at.time), "{unused:?}");
    assert_eq!(containers_on(&fleet, H2), 1);
    assert_eq!(do_job(&mut fleet, Task::Move, H1), Err(SessionError::Changed));
}

#[test]
fn path_stays_needed_when_only_the_home_has_lost_it() {
    use PathContent::*;
    let mut fleet = on_h1(vec![mounting(database("db:1"), "/srv/site:/www:ro")]);
    for at_home in [FilledFolder, EmptyFolder] {
        survey(&mut fleet, &[(H1, at_home), (H2, Missing), (H3, FilledFolder)]);
        assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H3]);
    }
    survey(&mut fleet, &[(H1, EmptyFolder), (H2, Missing), (H3, EmptyFolder)]);
    assert_eq!(elsewhere(&fleet).homes(Waiver::None), [H2, H3]);
}

#[test]
fn create_host_path_reaches_the_run_and_keeps_its_container() {
    let plain = mounting(database("db:1"), "/srv/site:/www:ro");
    let mut strict = plain.clone();
    strict.container.labels.insert(REQUIRED_PATHS_LABEL.into(), "/srv/site".into());
    let mut fleet = on_h1(vec![plain.clone()]);
    let before = fleet.info().runs.remove(0).copies;
    for (db, is_required) in [(strict, true), (plain, false)] {
        fleet.deploy(vec![db]);
        let run = fleet.info().runs.remove(0);
        assert_eq!((run.spec.container.requires_path("/srv/site"), &run.copies), (is_required, &before));
    }
}
