//! Epochs, partitions and snapshots of the state machine. Keys have their own tests.

use longshore_core::machine::{ApplyContext, LogTime, Queries, StateMachine};
use longshore_core::{Blob, FormatLevel, NodeId};
use proptest::prelude::*;

use super::*;
use crate::blocks;
use crate::keys::{Condition, KeyCommand, KeyReply, Lifetime};
use crate::operations::{
    ClaimReply, Failure, FailureKind, OperationCommand, OperationFilter, OperationKind, OperationReply, Part,
    Progress, SessionId, Strategy, SubOperationId, SubState, Submission, Work,
};

/// The first of 32 groups. The test writes its log.
struct Log {
    machine: PartitionState,
    at: ApplyContext,
}

impl Log {
    fn new() -> Self {
        let machine = PartitionState::new(PartitionRange::new(0..=7).unwrap());
        Self {
            machine,
            at: ApplyContext { index: 0, position: 0, time: LogTime(0), level: FormatLevel::V0_1 },
        }
    }

    fn apply(&mut self, ms: u64, command: Command) -> Reply {
        self.at.index += 1;
        self.at.time.0 += ms;
        self.machine.apply(self.at, command)
    }
}

/// The `n`th key whose partition the group holds.
fn key(n: usize) -> Vec<u8> {
    let names = (0..).map(|i| format!("key{i}").into_bytes());
    names.filter(|k| partition_of(k).0 < 8).nth(n).expect("one key in 32 is in the group")
}

fn set(key: &[u8], value: &[u8], lifetime: Lifetime) -> PartitionCommand {
    PartitionCommand::Key(KeyCommand::Set {
        namespace: "ns".into(),
        key: key.into(),
        value: Blob::from(value.to_vec()),
        lifetime,
        condition: Condition::Always,
    })
}

fn request(epoch: u64, command: PartitionCommand) -> Command {
    let PartitionCommand::Key(of) = &command else { panic!("not a key command") };
    Command::Request(Envelope { epoch, partition: partition_of(of.key()), command })
}

#[test]
fn version_of_the_work_changes_with_other_commands_than_those_for_keys() {
    let mut log = Log::new();
    let first = log.machine.work_version();
    log.apply(1, request(0, set(&key(0), b"v", Lifetime::Forever)));
    assert_eq!(log.machine.work_version(), first);
    log.apply(0, Command::SweepOperations { gone: Default::default(), unix_ms: 0 });
    assert_ne!(log.machine.work_version(), first);
    assert_ne!(
        PartitionState::restore(&log.machine.snapshot(FormatLevel::LATEST)).unwrap().work_version(),
        first
    );
}

#[test]
fn request_with_an_outdated_epoch_changes_nothing() {
    let mut log = Log::new();
    assert_eq!(log.apply(1, Command::SetEpoch { epoch: 5 }), Reply::Epoch { current: 5 });
    assert_eq!(log.apply(1, Command::SetEpoch { epoch: 4 }), Reply::Epoch { current: 5 });
    let write = |epoch| request(epoch, set(&key(0), b"v", Lifetime::Forever));
    for epoch in [0, 4] {
        assert_eq!(log.apply(1, write(epoch)), Reply::WrongEpoch { current: 5 });
    }
    assert_eq!(log.machine.status().keys.writes, 0);
    for epoch in [5, 6, u64::MAX] {
        assert!(matches!(log.apply(1, write(epoch)), Reply::Key(Ok(KeyReply::Set { .. }))), "{epoch}");
        assert_eq!(log.machine.epoch(), 5, "the group does not adopt a sender's epoch");
    }
    assert_eq!(log.machine.admit(4, PartitionId(0)), Err(Reply::WrongEpoch { current: 5 }));
    assert_eq!(log.machine.admit(5, PartitionId(7)), Ok(()));
}

#[test]
fn request_for_another_groups_partition_is_refused() {
    let mut log = Log::new();
    let partition = PartitionId(8);
    let foreign_key =
        (0..).map(|i| format!("{i}").into_bytes()).find(|k| partition_of(k) == partition).unwrap();
    let reply = log.apply(1, request(0, set(&foreign_key, b"v", Lifetime::Forever)));
    assert_eq!(reply, Reply::WrongPartition { carried: log.machine.range() });
    let misaddressed =
        Envelope { epoch: 0, partition: PartitionId(0), command: set(&foreign_key, b"v", Lifetime::Forever) };
    let reply = log.apply(1, Command::Request(misaddressed));
    assert!(matches!(reply, Reply::Key(Err(crate::keys::KeyError::WrongPartition { .. }))), "{reply:?}");
    assert_eq!(log.machine.status().keys.keys, 0);
}

#[test]
fn reads_are_not_earlier_than_the_last_command() {
    let mut log = Log::new();
    let key = key(0);
    log.apply(10, request(0, set(&key, b"v", Lifetime::ForMs(5))));
    assert!(log.machine.get(LogTime(0), "ns", &key).unwrap().is_some());
    assert!(log.machine.get(LogTime(15), "ns", &key).unwrap().is_none());
    log.apply(5, Command::SetEpoch { epoch: 1 });
    assert!(
        log.machine.get(LogTime(0), "ns", &key).unwrap().is_none(),
        "a condition treats the key as absent, too"
    );
}

#[test]
fn sweep_returns_the_next_expiry() {
    let mut log = Log::new();
    for (n, ttl_ms) in [(0, 10), (1, 20), (2, 30)] {
        log.apply(0, request(0, set(&key(n), b"v", Lifetime::ForMs(ttl_ms))));
    }
    assert_eq!(log.machine.next_expiry(), Some(LogTime(10)));
    let sweep = || Command::Sweep { keys_max: 1 };
    assert_eq!(log.apply(25, sweep()), Reply::Swept { removed: 1, next: Some(LogTime(20)) });
    assert_eq!(log.apply(0, sweep()), Reply::Swept { removed: 1, next: Some(LogTime(30)) });
    assert_eq!(log.apply(0, sweep()), Reply::Swept { removed: 0, next: Some(LogTime(30)) });
    assert_eq!(log.apply(5, sweep()), Reply::Swept { removed: 1, next: None });
}

#[test]
#[should_panic(expected = "log time went back")]
fn log_time_never_goes_back() {
    let mut log = Log::new();
    log.apply(10, Command::SetEpoch { epoch: 1 });
    log.at.time = LogTime(9);
    log.apply(0, Command::SetEpoch { epoch: 1 });
}

/// A state with some of everything that it can hold.
fn sample() -> PartitionState {
    let mut log = Log::new();
    log.apply(3, Command::SetEpoch { epoch: 7 });
    for n in 0..40 {
        let lifetime = if n % 3 == 0 { Lifetime::ForMs(n as u64 + 1) } else { Lifetime::Forever };
        log.apply(1, request(7, set(&key(n), &vec![n as u8; n], lifetime)));
    }
    let other = KeyCommand::Set {
        namespace: "another".into(),
        key: key(3),
        value: Blob::default(),
        lifetime: Lifetime::Forever,
        condition: Condition::Always,
    };
    log.apply(1, request(7, PartitionCommand::Key(other)));
    log.apply(1, Command::Sweep { keys_max: 2 });
    log.machine
}

#[test]
fn copy_for_a_snapshot_has_the_whole_state_and_no_later_write() {
    let mut log = Log { machine: sample(), ..Log::new() };
    log.at.time = log.machine.time;
    let before = log.machine.snapshot(FormatLevel::LATEST);
    let copy = log.machine.copy_for_snapshot().unwrap();

    for number in 0..20 {
        log.apply(1, request(7, set(&key(number), b"later", Lifetime::Forever)));
    }
    assert_ne!(log.machine.keys.stats().writes, copy.keys.stats().writes);
    assert_eq!(copy.snapshot(FormatLevel::LATEST), before);
}

#[test]
fn snapshot_restores_the_state_and_newer_versions_are_refused() {
    let machine = sample();
    let mut bytes = machine.snapshot(FormatLevel::LATEST);
    assert_eq!(PartitionState::restore(&bytes), Ok(machine.clone()));
    assert_eq!(PartitionState::restore(&machine.snapshot(FormatLevel::V0_1)), Ok(machine.clone()));
    assert!(
        (bytes.len() as u64) < machine.status().keys.bytes,
        "a snapshot is smaller than the counted bytes"
    );
    let empty = PartitionState::new(PartitionRange::new(255..=255).unwrap());
    assert_eq!(PartitionState::restore(&empty.snapshot(FormatLevel::V0_1)), Ok(empty));
    bytes[0] += 1;
    assert!(PartitionState::restore(&bytes).unwrap_err().contains("install the version that wrote it"));
}

#[test]
fn snapshot_of_many_blocks_restores_the_state() {
    let mut log = Log::new();
    for n in 0..20 {
        log.apply(1, request(0, set(&key(n), &vec![n as u8; 50_000], Lifetime::ForMs(9))));
    }
    let bytes = log.machine.snapshot(FormatLevel::V0_1);
    assert!(bytes.len() > 20 * 50_000);
    assert_eq!(PartitionState::restore(&bytes), Ok(log.machine));
}

proptest! {
    #[test]
    fn damaged_snapshot_is_an_error(
        at in any::<prop::sample::Index>(),
        flip in 1u8..,
        cut in any::<prop::sample::Index>(),
    ) {
        let bytes = sample().snapshot(FormatLevel::V0_1);
        let mut flipped = bytes.clone();
        flipped[at.index(bytes.len())] ^= flip;
        prop_assert!(PartitionState::restore(&flipped).is_err());
        prop_assert!(PartitionState::restore(&bytes[..cut.index(bytes.len())]).is_err());
    }

    /// Invalid records with valid checksums, as a faulty program could write them. They are either
    /// refused, or give a state whose invariants hold when it is used.
    #[test]
    fn invalid_records_give_an_error_or_a_usable_state(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in prop::option::of(any::<prop::sample::Index>()),
    ) {
        const HEADER: usize = 2 + 20;
        let bytes = sample().snapshot(FormatLevel::V0_1);
        let len = u32::from_le_bytes(bytes[2..6].try_into().unwrap()) as usize;
        let mut records = bytes[HEADER..HEADER + len].to_vec();
        for (at, byte) in changes {
            let at = at.index(records.len());
            records[at] = byte;
        }
        if let Some(cut) = cut {
            records.truncate(cut.index(records.len()));
        }
        if let Ok(mut machine) = PartitionState::restore(&blocks::seal(&bytes[..2], &records)) {
            prop_assert_eq!(&PartitionState::restore(&machine.snapshot(FormatLevel::V0_1)), &Ok(machine.clone()));
            let at = ApplyContext { index: 1, position: 0, time: LogTime(u64::MAX), level: FormatLevel::V0_1 };
            for n in 0..40 {
                machine.apply(at, request(u64::MAX, set(&key(n), b"v", Lifetime::ForMs(1))));
            }
            machine.apply(at, Command::Sweep { keys_max: 100 });
        }
    }
}

/// A session whose partition the group holds.
fn session() -> SessionId {
    (0..).map(|i| format!("s{i}").parse().unwrap()).find(|s: &SessionId| s.partition().0 < 8).unwrap()
}

fn operation_request(epoch: u64, command: OperationCommand) -> Command {
    let command = PartitionCommand::Operation(command);
    Command::Request(Envelope { epoch, partition: session().partition(), command })
}

fn submit(key: Option<[u8; 32]>) -> OperationCommand {
    OperationCommand::Submit(Box::new(Submission {
        session: session(),
        kind: OperationKind::Pull { images: vec!["busybox".parse().unwrap()] },
        strategy: Strategy::Local,
        places: Default::default(),
        parts: [1, 2].map(|node| Part { node: NodeId(node), work: 0, why: None }).into(),
        left_out: Vec::new(),
        timeout_ms: 60_000,
        submitted_by: NodeId(1).into(),
        unix_ms: 0,
        retry_of: None,
        asked: [0; 32],
        key,
    }))
}

#[test]
fn operation_runs_through_the_log_of_its_group() {
    let mut log = Log::new();
    log.apply(1, Command::SetEpoch { epoch: 5 });
    assert_eq!(log.apply(1, operation_request(4, submit(None))), Reply::WrongEpoch { current: 5 });
    let Reply::Operation(OperationReply::Submitted(Ok(id))) =
        log.apply(1, operation_request(5, submit(Some([1; 32]))))
    else {
        panic!("not submitted")
    };
    assert_eq!((id.index, id.partition), (log.at.index, session().partition()));
    let again = log.apply(1, operation_request(5, submit(Some([1; 32]))));
    assert_eq!(
        again,
        Reply::Operation(OperationReply::Submitted(Ok(id))),
        "one operation per idempotency key"
    );
    let sub = SubOperationId { operation: id, index: 0 };
    let claim = OperationCommand::Claim { sub, node: NodeId(1), incarnation: 1, unix_ms: 0 };
    let granted = Reply::Operation(OperationReply::Claimed(ClaimReply::Granted {
        token: 1,
        work: Box::new(Work::Pull("busybox".parse().unwrap())),
    }));
    assert_eq!(log.apply(1, operation_request(5, claim)), granted);
    let outcome = Err(Failure { error: "no route".into(), kind: FailureKind::Transient });
    let finish =
        OperationCommand::Finish { sub, token: 1, progress: Progress::default(), outcome, unix_ms: 0 };
    let finished = OperationReply::Finished { counted: true, again_ms: Some(1_000) };
    assert_eq!(log.apply(1, operation_request(5, finish)), Reply::Operation(finished));
    log.apply(1, Command::SweepOperations { gone: vec![NodeId(1)], unix_ms: 9 });
    let restored = PartitionState::restore(&log.machine.snapshot(FormatLevel::V0_1)).unwrap();
    assert_eq!(restored, log.machine);
    let query = |read| Query { epoch: 5, partition: session().partition(), read };
    let Answer::Operation(Some(operation)) = restored.query(LogTime(0), query(Read::Operation(id))) else {
        panic!("the operation is missing")
    };
    assert_eq!(operation.subs[0].state, SubState::Failed { error: "its node has left the fleet".into() });
    assert!(matches!(operation.subs[1].state, SubState::Assigned { .. }));
    let listing = OperationFilter { limit: 10, active: true, ..OperationFilter::default() };
    let Answer::Operations(listed) = restored.query(LogTime(0), query(Read::Operations(listing))) else {
        panic!("no list")
    };
    assert_eq!(listed.operations, [*operation]);
}
