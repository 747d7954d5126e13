//! The bytes of projects, their commands and their replies, in releases 0.14.0 and 0.15.0.

#[path = "daily_values_tests.rs"]
mod daily_values;

use longshore_core::NodeId;
use longshore_core::machine::LogTime;
use longshore_core::ring::PartitionId;

use super::*;
use crate::container::*;
use crate::operations::{BuildContext, CopyId, OperationId, SubOperationId, SubmitError};
use crate::recorded::{Records, each};
use crate::sessions::Parting;

const NODE: NodeId = NodeId(701);
const RUN: OperationId = OperationId { index: 702, position: 703, partition: PartitionId(74) };
const COPY: CopyId = CopyId { run: RUN, copy: 705 };
const CANARY: Canary = Canary { copy: COPY, step: 1, since: LogTime(791), total: 792, idle_steps: 2 };
const TRIAL: Trial = Trial { kind: TrialKind::Replacing, is_hidden: true };
const STANDBY: Standby = Standby { node: NODE, is_ready: true };

fn setup() -> ServiceSetup {
    let (archive, text) =
        (BuildContext { digest: [7; 32], bytes: 706, holder: NODE }, |it: &str| Some(it.to_owned()));
    let (options, labels) = ([("o".to_owned(), "1".to_owned())], [("l".to_owned(), "2".to_owned())]);
    let network = NetworkSpec {
        name: "net".into(),
        is_external: false,
        driver: text("bridge"),
        options: options.clone().into(),
        labels: labels.clone().into(),
        is_internal: true,
        has_ipv6: false,
        subnets: vec![Subnet { subnet: "10.0.0.0/24".into(), gateway: text("10.0.0.1"), range: None }],
    };
    let (ipv4, aliases) = (Some([10, 0, 0, 2].into()), vec!["www".into()]);
    let (uid, gid, mode, variable) = (Some(707), Some(708), Some(0o400), text("PW"));
    ServiceSetup {
        project: "shop".into(),
        service: "web".into(),
        version: 709,
        restart: Restart::Always,
        networks: vec![Attachment {
            network,
            aliases,
            ipv4,
            mac: text("02:00:00:00:00:01"),
            ..Attachment::default()
        }],
        uses_names: true,
        volumes: vec![VolumeSpec {
            name: "v".into(),
            is_external: true,
            driver: None,
            options: options.into(),
            labels: labels.into(),
        }],
        loose_volumes: vec!["v".into()],
        files: vec![FileMount { archive: archive.clone(), target: "/f".into() }],
        folders: vec![FolderMount {
            path: "d".into(),
            target: "/d".into(),
            read_only: true,
            seed: Some(archive),
        }],
        secrets: vec![SecretMount {
            name: "s".into(),
            is_external: true,
            sealed: vec![7],
            target: "/s".into(),
            uid,
            gid,
            mode,
            variable,
        }],
        build: None,
        image_id: text("sha256:7"),
        ..ServiceSetup::default()
    }
}

fn compose() -> ComposeSetup {
    let pair = |key: &str| [(key.to_owned(), "value".to_owned())].into();
    let build = crate::build::BuildSpec {
        context: BuildContext { digest: [8; 32], bytes: 760, holder: NODE },
        tags: vec!["base:1".parse().expect("a valid name")],
        dockerfile: "Dockerfile".into(),
        args: Vec::new(),
        target: None,
        no_cache: true,
        pull: false,
        more: Default::default(),
    };
    ComposeSetup {
        labels: pair("label"),
        network_keys: pair("network"),
        volume_keys: pair("volume"),
        name_prefix: Some("shop-web-".into()),
        published: vec![761],
        recreated: 762,
        copied: vec!["/s".into()],
        is_left_alone: true,
        pull_after_ms: 763,
        pulled_ms: 764,
        is_login_refused: false.into(),
        earlier_builds: vec![build],
        bases: BaseImages { seen: pair("base"), node: Some(NODE), generation: "765".into() },
        mounted_images: pair("mounted"),
        needs_local_image: false,
        restarts_max: Some(766),
    }
}

fn service() -> Service {
    let mut service = super::tests::service("web", "web:1", 710);
    service.container.service = Some(Box::new(setup()));
    (service.needs, service.shares, service.exposed) =
        (vec![("db".into(), Condition::Healthy)], vec!["vpn".into()], vec![711]);
    service.update = Update { parallelism: 712, delay_ms: 713, monitor_ms: 714, stops_first: Some(true) };
    service.published = vec![Published { ip: None, port: 715, target: 716, proxy_protocol: true }];
    service
}

fn failure() -> Failure {
    Failure { service: "web".into(), why: "why".into(), output: "output".into() }
}

fn project() -> Project {
    Project {
        startup: Default::default(),
        origin: "host:/shop".into(),
        revision: 717,
        edits: 718,
        unix_ms: 719,
        began: LogTime(720),
        changed: LogTime(721),
        phase: Phase::RollingBack,
        services: vec![service()],
        previous: Some(Vec::new()),
        trials: [(COPY, TRIAL)].into(),
        vacated: [NODE].into(),
        failure: Some(failure()),
        unready: ["db".to_owned()].into(),
        refusal: Some("refusal".into()),
        home: Some(NODE),
        standby: Some(STANDBY),
        data: [(Pin::Volume("v".into()), NODE), (Pin::Folder("d".into()), NODE)].into(),
        addresses: [("web".to_owned(), 122)].into(),
        exposed: [("web".to_owned(), vec![723])].into(),
        secrets_revision: 724,
        ..Project::named("shop".parse().expect("a valid name"))
    }
}

fn partings() -> Vec<(&'static str, Parting)> {
    let names = |name: &str| vec![name.to_owned()];
    each![
        ("parting.begin", Parting::Begin { node: NODE, destinations: names("a"), temporary: names("b") }),
        (
            "parting.handed_back",
            Parting::HandedBack { node: NODE, volumes: names("a"), originals: vec![(NODE, "b".into())] }
        ),
        ("parting.deleted", Parting::Deleted { away: vec![NODE], renamed: names("a"), kept: names("b") }),
    ]
}

fn changes() -> Vec<(&'static str, ProjectChange)> {
    let (part, why) = (SubOperationId { operation: RUN, index: 725 }, || "why".to_owned());
    let steps = each![
        ("move", Step::Move(NODE)),
        ("add", Step::Add { service: "web".into(), node: NODE, trial: Some(TRIAL), why: why() }),
        ("replace", Step::Replace { copy: COPY, part, node: NODE, why: why() }),
        ("release", Step::Release(COPY)),
        ("admit", Step::Admit(COPY)),
        ("expose", Step::Expose { service: "web".into(), ports: vec![726] }),
        ("fail", Step::Fail { failure: failure(), rolls_back: true }),
        ("standby", Step::Standby(STANDBY)),
        ("finish", Step::Finish),
        ("step.canary", Step::Canary("web".into(), CANARY)),
        ("step.open", Step::Open(COPY)),
        ("step.listened", Step::Listened("web".into(), Listened { version: 761, ports: [762].into() })),
        ("step.relocate", Step::Relocate { copy: COPY, part, node: NODE, why: why() }),
        ("step.retire", Step::Retire(COPY)),
        ("step.started", Step::Started),
        ("step.stop", Step::Stop("web".into())),
        ("step.one_off", Step::OneOff(OneOffStep::Hook("web".into()))),
        ("step.depart", Step::Depart { service: "web".into(), from: NODE, part }),
        ("step.end_departure", Step::EndDeparture { service: "web".into(), from: NODE }),
    ];

    let deployment = Deployment {
        after: 727,
        origin: "host:/shop".into(),
        services: vec![service()],
        home: Some(NODE),
        found: vec![(Pin::Volume("v".into()), NODE)],
        abandons_data: true,
        secrets_revision: 728,
        ..Deployment::default()
    };
    let store = Store { spot: Spot::Volume("/data".into()), volume: "v".into() };
    let report = SpotReport { service: "web".into(), store, is_written: true, is_in_place: false };
    let saved = SavedProject::of(&Project { stores: stores().into(), ..project() }, &[]).unwrap();
    each![
        ("change.deploy", ProjectChange::Deploy(Box::new(deployment))),
        ("change.remove", ProjectChange::Remove { forgets_data: true }),
        (
            "change.steps",
            ProjectChange::Steps {
                edits: 729,
                steps: steps[..9].iter().map(|(_, step)| step.clone()).collect()
            }
        ),
        (
            "change.daily_steps",
            ProjectChange::Steps {
                edits: 729,
                steps: steps[15..17].iter().map(|(_, step)| step.clone()).collect()
            }
        ),
        ("change.canary_steps", ProjectChange::Steps { edits: 729, steps: vec![steps[9].1.clone()] }),
        ("change.open_steps", ProjectChange::Steps { edits: 729, steps: vec![steps[10].1.clone()] }),
        (
            "change.gate_steps",
            ProjectChange::Steps {
                edits: 729,
                steps: steps[11..15].iter().map(|(_, step)| step.clone()).collect()
            }
        ),
        (
            "change.departure_steps",
            ProjectChange::Steps {
                edits: 729,
                steps: steps[17..].iter().map(|(_, step)| step.clone()).collect()
            }
        ),
        ("change.stage", ProjectChange::Stage { job: RUN, project: Box::new(saved) }),
        ("change.spots", ProjectChange::Spots { node: NODE, reports: vec![report] }),
        ("change.survey", ProjectChange::Survey { edits: 729, survey: survey() }),
        ("change.forget_paths", ProjectChange::ForgetPaths(vec!["/srv".into()])),
        ("change.leave_paths", ProjectChange::LeavePaths),
        (
            "change.part",
            ProjectChange::Part { removed: LogTime(802), parting: Box::new(partings().remove(0).1) }
        ),
        ("change.daily", ProjectChange::Daily(Box::new(DailyChange::Cancel(801)))),
    ]
}

fn survey() -> HostSurvey {
    let contents = each![
        ("/unknown", PathContent::Unknown),
        ("/missing", PathContent::Missing),
        ("/empty", PathContent::EmptyFolder),
        ("/file", PathContent::File),
        ("/filled", PathContent::FilledFolder),
    ];
    let needed = |(path, content): (&str, _)| (path.to_owned(), NeededPath { content, hosts: [NODE].into() });
    HostSurvey { paths: contents.into_iter().map(needed).collect(), foreign_volumes: ["v".to_owned()].into() }
}

fn data() -> DataSetup {
    let source = FolderSource {
        path: "d".into(),
        is_file: true,
        is_data: false,
        archive: Some(BuildContext { digest: [9; 32], bytes: 770, holder: NODE }),
        is_versioned: true,
        only_adds: false.into(),
        in_place: Some((NODE, "/srv/shop/d".into())),
    };
    DataSetup {
        scratch: vec!["/cache".into()],
        unsaved: vec!["/var/log".into()],
        sources: vec![source],
        stores: vec![Store { spot: Spot::Folder("d".into()), volume: "shop/data/d".into() }],
        exclusive: vec![Spot::Volume("/data".into())],
    }
}

fn stores() -> Stores {
    let spot = |target: &str| ("web".to_owned(), Spot::Volume(target.into()));
    Stores {
        written: [(spot("/a"), "shop_web_a".to_owned())].into(),
        local: [spot("/b")].into(),
        exclusive: [spot("/c")].into(),
        began_in_place: ["d".to_owned()].into(),
        take_over: Some(NODE),
    }
}

#[test]
fn projects_are_encoded_as_recorded() {
    let mut records = Records::beside(file!());
    let info = ProjectInfo {
        one_offs: Default::default(),
        project: project().into(),
        runs: Vec::new(),
        holders: Vec::new().into(),
        has_job: true,
        is_held: false,
        now: LogTime(730),
    };
    records.check_stored(vec![("project", project())]);
    records.check_standard(vec![("info", info)]);
    records
        .check_stored(vec![("service.stays-home", Service { stays_home: Some(true).into(), ..service() })]);
    records.check_standard(changes());
    records.check_stored(vec![("setup.compose", ServiceSetup { compose: compose().into(), ..setup() })]);
    records.check_stored(vec![("setup.data", ServiceSetup { data: data().into(), ..setup() })]);
    let of_a_commit = FolderSource { only_adds: true.into(), ..FolderSource::default() };
    records.check_stored(vec![("source.only_adds", of_a_commit)]);
    records.check_stored(vec![("project.stores", Project { stores: stores().into(), ..project() })]);
    records.check_stored(vec![("project.survey", Project { survey: survey().into(), ..project() })]);
    let surveyed = Deployment { survey: Some(survey()).into(), ..Deployment::default() };
    records.check_standard(vec![("deployment.survey", surveyed)]);
    let named = Attachment { interface: Some("lan".into()).into(), ..Attachment::default() };
    records.check_stored(vec![("attachment.interface", named)]);
    let take_over =
        Deployment { is_of_0_15: true.into(), take_over: Some(NODE).into(), ..Deployment::default() };
    records.check_standard(vec![("deployment.take-over", take_over)]);
    let (patience, completed_at) = (Patience::For(731), [(732, LogTime(733))].into());
    let continuity = Continuity {
        patience,
        begun: LogTime(734),
        completed_at,
        lost_between: Some(LostPeriod { point_taken: LogTime(735), switched: LogTime(736) }),
    };
    records
        .check_stored(vec![("project.continuity", Project { continuity: continuity.into(), ..project() })]);
    let endless = Deployment { patience: Some(Patience::Endless).into(), ..Deployment::default() };
    records.check_standard(vec![("deployment.patience", endless)]);
    records.check_standard(each![
        ("error.unknown", ProjectError::Unknown),
        ("error.outdated", ProjectError::Outdated),
        ("error.busy", ProjectError::Busy),
        ("error.invalid", ProjectError::Invalid("why".into())),
        ("error.refused", ProjectError::Refused(Box::new(SubmitError::KeptFull))),
    ]);
    records.check_standard(each![
        ("read.one", ProjectRead::One(project().name)),
        ("read.replaced", ProjectRead::Replaced { name: project().name, switch: 482 }),
        ("read.after", ProjectRead::After(None))
    ]);
    use Phase::*;
    records
        .check_stored(vec![("phases", [Deploying, RollingBack, Deployed, RolledBack, Incomplete, Removed])]);
    let kinds = [TrialKind::Unchanged, TrialKind::Added, TrialKind::Replacing];
    let conditions = [Condition::Started, Condition::Healthy, Condition::Completed];
    records.check_stored(vec![(
        "words",
        (kinds, conditions, [Restart::No, Restart::OnFailure], Copies::Global),
    )]);
    let hook = Hook {
        command: vec!["c".into()],
        env: vec!["A=b".into()],
        user: Some("u".into()),
        working_dir: Some("/w".into()),
        is_privileged: true,
    };
    let mut tied = service();
    tied.ties = Ties { optional: ["db".to_owned()].into(), restarts_with: ["vpn".to_owned()].into() }.into();
    tied.container.service.as_mut().expect("it has a setup").hooks =
        Hooks { post_start: vec![hook], pre_stop: vec![Hook::default()] }.into();
    let trials = [(COPY, Trial { kind: TrialKind::Ended, is_hidden: false })].into();
    let with_jobs = Project { services: vec![tied], trials, completed: vec![741].into(), ..project() };
    records.check_stored(vec![("project.jobs", with_jobs)]);
    let walls = Walls { allow: vec!["ci-*".into()], is_closed: true, is_of_new_project: false }.into();
    let (services, owner) = (vec![Service { walls, ..service() }], "ci".to_owned().into());
    records.check_stored(vec![("project.walls", Project { services, owner, ..project() })]);
    let canary = Some(CanaryRules { steps: vec![5], each_ms: 793, errors_max: 794 });
    let policy = Some(crate::scaling::ScalePolicy::new(9, crate::scaling::Goal::Requests(795)));
    let (web, elasticity) = (
        Web { routes: vec![Default::default()], canary }.into(),
        Elasticity { policy, declared: Some(Copies::Global) }.into(),
    );
    let mut served = Project { services: vec![Service { web, elasticity, ..service() }], ..project() };
    served.canaries.insert("web".into(), CANARY);
    served.scaled.insert("web".into(), Scaled { id: COPY.run, scaling: Default::default() });
    records.check_stored(vec![("project.web", served)]);
    let mut listening = project();
    listening.listened.insert("web".into(), Listened { version: 763, ports: [764].into() });
    records.check_stored(vec![("project.listened", listening)]);
    let part = SubOperationId { operation: RUN, index: 765 };
    let departures = vec![Departure { service: "web".into(), from: NODE, part, since: LogTime(766) }].into();
    records.check_stored(vec![("project.departures", Project { departures, ..project() })]);
    let tar_hook = Some(TarHook { command: vec!["tar".into()], user: None, path: "/d".into() }).into();
    records.check_stored(vec![(
        "service.cache",
        Service { cache: Some(Default::default()).into(), ..service() },
    )]);
    records.check_stored(vec![("service.tar", Service { tar_hook, ..service() })]);
    let (daily, changes) = (daily_values::daily().into(), daily_values::changes());
    let mut job = Service { routine: daily_values::routine().into(), ..service() };
    job.container = job.one_off(&Overrides::default());
    let release = Release { services: vec![job], completed: ["init".to_owned()].into(), patience };
    records.check_stored(vec![("project.daily", (Project { daily, ..project() }, release))]);
    let from_git =
        Deployment { provenance: Some(daily_values::provenance()).into(), ..Deployment::default() };
    records.check_standard(vec![("daily.commands", (changes, daily_values::steps(), from_git))]);
    let startup = Startup { is_test: true, has_ended: false, failures: [("db".into(), "ill".into())].into() };
    records.check_stored(vec![("project.startup", Project { startup: Some(startup).into(), ..project() })]);
    let removal = Removal {
        project: SavedProject::default(),
        deployed_ms: 803,
        is_handed_back: true,
        is_partly_deleted: false,
    };
    records
        .check_stored(vec![("project.removal", Project { removal: Box::new(removal).into(), ..project() })]);
    records.check_standard(partings());
    records.check_standard(vec![("cause.restore", Cause::Restore)]);
    records.check_standard(vec![("daily.shelve", OneOffStep::Shelve(COPY))]);
    records.finish();
}
