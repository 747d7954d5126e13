//! Commands, queries, replies and the state of a group that holds partitions, as release 0.1.0
//! encoded them.

use longshore_core::machine::{ApplyContext, LogTime, StateMachine as _};
use longshore_core::ring::ChangeId;
use longshore_core::{FormatLevel, NodeId};

use super::*;
use crate::access::Actor;
use crate::audit::{AuditAnswer, AuditCommand, AuditRead, AuditReply, ChainPart, EventKind, Subject};
use crate::container::ContainerSpec;
use crate::keys::*;
use crate::operations::placement::PlacementConstraints;
use crate::operations::*;
use crate::projects::{Mark, ProjectChange, ProjectCommand, ProjectRead};
use crate::recorded::{Records, each};
use crate::sessions::recorded_tests::update;
use crate::sessions::{SessionCommand, SessionRead, SessionReply};
use crate::whole::{WholeChange, WholeCommand};

const PARTITION: PartitionId = PartitionId(7);

fn id() -> OperationId {
    OperationId { index: 301, position: 302, partition: PARTITION }
}

fn range() -> PartitionRange {
    PartitionRange::new(8..=9).expect("the range is not empty")
}

fn commands() -> Vec<(&'static str, Command)> {
    let command = PartitionCommand::Operation(OperationCommand::Relocate { moves: Vec::new() });
    let request = Envelope { epoch: 303, partition: PARTITION, command };
    each![
        ("command.request", Command::Request(request)),
        ("command.sweep", Command::Sweep { keys_max: 304 }),
        ("command.sweep-operations", Command::SweepOperations { gone: vec![NodeId(305)], unix_ms: 306 }),
        ("command.set-epoch", Command::SetEpoch { epoch: 307 }),
        ("command.forget-histories", Command::ForgetHistories { index: 360 }),
        ("command.forbid", Command::Forbid { change: ChangeId(308) }),
        ("command.set-policy-revision", Command::SetPolicyRevision { revision: 342 }),
    ]
}

fn entry() -> Box<CatalogEntry> {
    let session = crate::sessions::Session::named("shop".parse().expect("a valid name"));
    Box::new(CatalogEntry::of_session(session, (391, LogTime(392))))
}

fn partition_commands() -> Vec<(&'static str, PartitionCommand)> {
    let (namespace, key) = ("app".into(), vec![1]);
    let delete = KeyCommand::Delete { namespace, key, condition: Condition::Always };
    let cancel = OperationCommand::Cancel { operation: id(), by: NodeId(309).into(), unix_ms: 310 };
    each![
        ("partition-command.key", PartitionCommand::Key(delete)),
        ("partition-command.operation", PartitionCommand::Operation(cancel)),
        (
            "partition-command.audit",
            PartitionCommand::Audit(AuditCommand::Sweep { keep_ms: 338, unix_ms: 339 })
        ),
        (
            "partition-command.stamped-keys",
            PartitionCommand::StampedKeys(KeyBatch { commands: Vec::new(), share: None })
        ),
        (
            "partition-command.merge",
            PartitionCommand::Merge {
                writes: vec![local_write(&merged(), LocalChange::Delete)],
                share: None
            }
        ),
        ("partition-command.session", PartitionCommand::Session(session())),
        ("command.revive", PartitionCommand::Revive(entry())),
        ("command.rebuild", PartitionCommand::Rebuild(entry())),
        (
            "command.whole",
            PartitionCommand::Whole(Box::new(WholeCommand {
                namespace: "w".into(),
                change: WholeChange::Remove
            }))
        ),
        (
            "partition-command.project",
            PartitionCommand::Project(Box::new(ProjectCommand {
                project: "shop".parse().expect("valid session name"),
                change: ProjectChange::Remove { forgets_data: false },
                by: NodeId(363).into(),
                unix_ms: 364
            }))
        ),
        ("partition-command.open-session", PartitionCommand::OpenSession(Box::new(opening()))),
        ("partition-command.engine-request", PartitionCommand::EngineRequest(Box::new(engine_request()))),
        (
            "partition-command.keys",
            PartitionCommand::Keys(KeyBatch {
                commands: vec![KeyCommand::Add { namespace: "app".into(), key: vec![1], by: 350 }],
                share: Some(Share { bytes_max: 357, evicts: Evicts::Any, ttl_ms: Some(359) })
            })
        ),
    ]
}

/// A write without a quorum, on a replica with this state.
fn local_write(state: &PartitionState, change: LocalChange) -> LocalWrite {
    let mut names = (0..).map(|n: u32| n.to_string().into_bytes());
    let key = names.find(|key| range().contains(partition_of(key))).expect("there is one");
    let (stamp, observed) =
        (Stamp::at(LogTime(363), NodeId(364)), state.keys().observe(LogTime(363), 365, "app", &key));
    LocalWrite {
        counter: state.keys().merged_from(NodeId(364)) + 1,
        stamp,
        namespace: "app".into(),
        key,
        change,
        observed,
    }
}

/// A state with a packed value and its history, as release 0.9.0 encodes it.
fn merged() -> PartitionState {
    let mut state = PartitionState::new(range());
    let set = LocalChange::Set { value: vec![4].into(), is_packed: true, expires: Some(LogTime(999)) };
    for (index, change) in [(366, set), (367, LocalChange::Add { by: 368 })] {
        let at = ApplyContext { index, position: 0, time: LogTime(369), level: FormatLevel::V0_9 };
        assert_eq!(
            state.merge(at, vec![local_write(&state, change)], None),
            Reply::Merged { index, refused: 0 }
        );
    }
    state
}

fn opening() -> SessionOpening {
    let by = Client::local(Actor::Root(NodeId(343)));
    SessionOpening { session: "ci".parse().expect("valid session name"), by, unix_ms: 344 }
}

fn engine_request() -> EngineRequest {
    EngineRequest {
        session: SessionId::of_user("ci").expect("valid user name"),
        by: Client::local(Actor::Root(NodeId(346))),
        kind: EventKind::OperationValidated,
        subject: Subject::Node { node: NodeId(347) },
        images: vec!["busybox".parse().expect("valid image reference")],
        unix_ms: 348,
    }
}

fn replies() -> Vec<(&'static str, Reply)> {
    let (removed, next) = (311, Some(LogTime(312)));
    each![
        ("reply.key", Reply::Key(Err(KeyError::NotFound))),
        ("reply.operation", Reply::Operation(OperationReply::Relocated(313))),
        ("reply.operations-swept", Reply::OperationsSwept),
        ("reply.swept", Reply::Swept { removed, next }),
        ("reply.forbidden", Reply::Forbidden),
        ("reply.epoch", Reply::Epoch { current: 314 }),
        ("reply.wrong-epoch", Reply::WrongEpoch { current: 315 }),
        ("reply.wrong-partition", Reply::WrongPartition { carried: range() }),
        ("reply.audit", Reply::Audit(AuditReply::Saved(340))),
        ("reply.session-opened", Reply::SessionOpened(Ok(()))),
        ("reply.policy-revision", Reply::PolicyRevision { current: 345 }),
        ("reply.engine-request", Reply::EngineRequest(Err(SubmitError::PolicyChanged { current: 349 }))),
        ("reply.merged", Reply::Merged { index: 361, refused: 362 }),
        ("reply.session", Reply::Session(Ok(SessionReply::Done))),
        ("reply.project", Reply::Project(Ok(365))),
        ("reply.revived", Reply::Revived),
        ("reply.whole", Reply::Whole(true)),
        ("reply.histories-forgotten", Reply::HistoriesForgotten),
        ("reply.keys", Reply::Keys { index: 351, replies: vec![Err(KeyError::NotFound)] }),
    ]
}

fn reads() -> Vec<(&'static str, Read)> {
    let (namespace, key) = ("app".to_owned(), vec![2, 3]);
    let scan = Scan {
        namespace: namespace.clone(),
        partition: None,
        prefix: Vec::new(),
        after: None,
        limit: 316,
        with_values: false,
    };
    let origin = Origin { sub: SubOperationId { operation: id(), index: 317 }, token: 318, kept: None };
    each![
        ("read.key", Read::Key { namespace, key }),
        ("read.scan", Read::Scan(scan)),
        ("read.status", Read::Status),
        ("read.operation", Read::Operation(id())),
        ("read.operations", Read::Operations(OperationFilter { limit: 319, ..OperationFilter::default() })),
        ("read.verdicts", Read::Verdicts { node: NodeId(320), origins: vec![origin] }),
        ("read.kept", Read::Kept { after: Some(id()) }),
        ("read.audit", Read::Audit(AuditRead::After(341))),
        (
            "read.version-scan",
            Read::VersionScan(VersionScan {
                namespace: "app".into(),
                partition: PartitionId(4),
                after: 352,
                about: 353
            })
        ),
        ("read.project", Read::Project(ProjectRead::After(None))),
        ("read.sessions", Read::Sessions(SessionRead::Page { after: None, concerning: None })),
        ("read.namespace-size", Read::NamespaceSize { namespace: "app".into() }),
        ("read.projects", Read::Projects { after: Some("shop".parse().unwrap()) }),
        ("read.release", Read::Release { project: "shop".parse().unwrap(), revision: 801 }),
        ("read.image-needs", Read::ImageNeeds { after: "shop".parse().ok() }),
        ("read.spread", Read::Spread("op-1-802-3".parse().unwrap())),
        ("read.projects-with", Read::ProjectsWith(marks().into())),
        ("read.plain-runs", Read::PlainRuns { session: "shop".parse().unwrap(), after: Some(id()) }),
    ]
}

fn marks() -> [Mark; 10] {
    [
        Mark::ProjectName("shop".into()),
        Mark::Network("shop_default".into()),
        Mark::Volume("shop_data".into()),
        Mark::ContainerName("shop-web".into()),
        Mark::HostPort(804),
        Mark::Domain("shop.test".into()),
        Mark::Repository("shop/web".into()),
        Mark::AnyRoute,
        Mark::UpdateSchedule,
        Mark::OlderThanWalls,
    ]
}

fn status() -> PartitionStatus {
    let keys = KeyStats { keys: 321, bytes: 322, writes: 323, expiring: 324, partitions: Vec::new() };
    PartitionStatus { range: range(), epoch: 325, time: LogTime(326), next_expiry: Some(LogTime(327)), keys }
}

fn answers() -> Vec<(&'static str, Answer)> {
    let listed = OperationPage { operations: Vec::new(), more: true, last: Some(id()) };
    each![
        ("answer.key", Answer::Key(Ok(None))),
        ("answer.page", Answer::Page(Ok(Page::default()))),
        ("answer.status", Answer::Status(Box::new(status()))),
        ("answer.operation", Answer::Operation(None)),
        ("answer.operations", Answer::Operations(listed)),
        ("answer.verdicts", Answer::Verdicts(vec![Verdict::Keep, Verdict::Stop])),
        ("answer.kept", Answer::Kept(Vec::new())),
        ("answer.wrong-epoch", Answer::WrongEpoch { current: 328 }),
        ("answer.wrong-partition", Answer::WrongPartition),
        ("answer.audit", Answer::Audit(AuditAnswer::Part(ChainPart::End))),
        (
            "answer.version-page",
            Answer::VersionPage(Ok(VersionPage { keys: vec![(354, vec![5].into())], next: Some(355) }))
        ),
        ("answer.project", Answer::Project(None)),
        ("answer.sessions", Answer::Sessions(Vec::new())),
        ("answer.namespace-size", Answer::NamespaceSize { keys: 356, bytes: 358 }),
        ("answer.projects", Answer::Projects { page: Vec::new(), is_last: true }),
        ("answer.release", Answer::Release(None)),
        ("answer.image-needs", Answer::ImageNeeds(Vec::new())),
        ("answer.spread", Answer::Spread(803)),
        ("answer.project-names", Answer::ProjectNames(vec!["shop".parse().unwrap()])),
    ]
}

/// A group's log, written by the test.
struct Log {
    machine: PartitionState,
    at: ApplyContext,
}

impl Log {
    fn apply(&mut self, command: Command) -> Reply {
        self.at.index += 1;
        self.at.time.0 += 100;
        self.machine.apply(self.at, command)
    }

    fn request(&mut self, command: PartitionCommand) -> Reply {
        let partition = partition_of(b"ci");
        self.apply(Command::Request(Envelope { epoch: 1_000, partition, command }))
    }

    fn set(&mut self, namespace: &str, key: &[u8], lifetime: Lifetime) {
        let (namespace, key, value) = (namespace.into(), key.to_vec(), vec![1, 2, 3].into());
        let set = KeyCommand::Set { namespace, key, value, lifetime, condition: Condition::Always };
        assert!(matches!(self.request(PartitionCommand::Key(set)), Reply::Key(Ok(_))));
    }

    fn submit(&mut self, kind: OperationKind, key: Option<[u8; 32]>) -> SubOperationId {
        let submission = Submission {
            session: "ci".parse().expect("valid session name"),
            kind,
            strategy: Strategy::Local,
            places: PlacementConstraints { on: vec![NodeId(329)], ..PlacementConstraints::default() },
            parts: vec![Part { node: NodeId(329), work: 0, why: Some("why".into()) }],
            left_out: Vec::new(),
            timeout_ms: 60_000,
            submitted_by: NodeId(330).into(),
            unix_ms: 331,
            retry_of: None,
            asked: [4; 32],
            key,
        };
        let submit = OperationCommand::Submit(Box::new(submission));
        match self.request(PartitionCommand::Operation(submit)) {
            Reply::Operation(OperationReply::Submitted(Ok(operation))) => {
                SubOperationId { operation, index: 0 }
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Keys with and without a lifetime, an operation that has ended, and a kept run.
fn machine() -> PartitionState {
    let PartitionId(first) = partition_of(b"ci");
    let range = PartitionRange::new(first..=first + 1).expect("the range is not empty");
    let at = ApplyContext { index: 500, position: 2, time: LogTime(100_000), level: FormatLevel::V0_1 };
    let mut log = Log { machine: PartitionState::new(range), at };
    log.apply(Command::SetEpoch { epoch: 332 });
    log.apply(Command::Forbid { change: ChangeId(333) });
    log.set("app", b"{ci}1", Lifetime::Forever);
    log.set("app", b"{ci}2", Lifetime::ForMs(70_000));
    log.set("web", b"{ci}1", Lifetime::Forever);
    let (namespace, key) = ("app".into(), b"{ci}1".to_vec());
    let expire = KeyCommand::Expire { namespace, key, ttl_ms: Some(80_000), condition: Condition::Always };
    log.request(PartitionCommand::Key(expire));

    let busybox = || "busybox".parse().expect("valid image reference");
    let pull = log.submit(OperationKind::Pull { images: vec![busybox()] }, Some([5; 32]));
    log.request(PartitionCommand::Operation(OperationCommand::Cancel {
        operation: pull.operation,
        by: NodeId(334).into(),
        unix_ms: 335,
    }));
    let container = ContainerSpec::of(busybox());
    let run = RunSpec { container, name: Some("web".into()), copies: 1, upkeep: Upkeep::Keep };
    log.submit(OperationKind::Run(Box::new(run)), None);
    log.machine
}

fn session() -> Box<SessionCommand> {
    let session = "ci".parse().expect("valid session name");
    Box::new(SessionCommand { session, change: update(), unix_ms: 363 })
}

fn with_session() -> PartitionState {
    let at = ApplyContext { index: 600, position: 0, time: LogTime(200_000), level: FormatLevel::V0_10 };
    let mut log = Log { machine: machine(), at };
    assert_eq!(log.request(PartitionCommand::Session(session())), Reply::Session(Ok(SessionReply::Done)));
    log.machine
}

#[test]
fn partition_formats_match_the_records() {
    let mut records = Records::beside(file!());
    records.check_standard(commands());
    records.check_standard(partition_commands());
    records.check_standard(replies());
    let query = Query { epoch: 336, partition: PARTITION, read: Read::Status };
    records.check_standard(vec![("query", query)]);
    records.check_standard(reads());
    records.check_standard(answers());
    records.check(
        vec![("state", machine())],
        |machine| machine.snapshot(FormatLevel::V0_1),
        PartitionState::restore,
    );
    let mut restarted = machine();
    restarted.restarted(337);
    records.check(
        vec![("state-0.2", restarted)],
        |machine| machine.snapshot(FormatLevel::V0_2),
        PartitionState::restore,
    );
    records.check(
        vec![("state-0.9", merged())],
        |machine| machine.snapshot(FormatLevel::V0_9),
        PartitionState::restore,
    );
    records.check(
        vec![("state-0.10", with_session())],
        |machine| machine.snapshot(FormatLevel::V0_10),
        PartitionState::restore,
    );
    let mut recovered = with_session();
    recovered.restarted(700);
    assert!(!recovered.survivors.is_empty());
    records.check(
        vec![("state-0.16", recovered)],
        |machine| machine.snapshot(FormatLevel::V0_16),
        PartitionState::restore,
    );
    records.finish();
}
