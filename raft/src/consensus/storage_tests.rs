//! openraft's test suite for log storage and state machines, run on ours, and tests for what it
//! leaves out.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use longshore_core::FormatLevel;
use longshore_core::ids::ClientId;
use longshore_core::machine::{ApplyContext, LogTime, StateMachine};
use longshore_storage::log::MemLog;
use longshore_storage::{LogStore, StorageError, StorageResult, StreamId};
use openraft::RaftSnapshotBuilder;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use proptest::prelude::*;

use super::changes::ChangeNotifier;
use super::codec;
use super::estimate::TimeReport;
use super::formats::Formats;
use super::log::GroupLog;
use super::snapshots::{MemorySnapshots, Snapshots, StoredSnapshot};
use super::state::{State, TypedMachine};
use super::types::{Batch, CommandId, CommittedLeaderId, Entry, LogId, Op, Payload, Types};
type C = Types;

/// A state machine that sums up its commands.
#[derive(Debug, Default, PartialEq)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Reply = u64;
    fn apply(&mut self, _: ApplyContext, command: u64) -> u64 {
        self.0 += command;
        self.0
    }
    fn snapshot(&self, _: FormatLevel) -> Vec<u8> {
        codec::encode(&self.0)
    }
    fn restore(bytes: &[u8]) -> Result<Self, String> {
        codec::decode(bytes).map(Sum).map_err(|e| e.to_string())
    }
    fn level_of(command: &u64) -> FormatLevel {
        if *command < LATER { FormatLevel::V0_1 } else { FormatLevel::V0_2 }
    }
}

/// Commands from this value on count as added by release 0.2.0.
const LATER: u64 = 1_000;

const STREAM: StreamId = StreamId { group: 1, replica: 1 };

fn state(snapshots: Arc<MemorySnapshots>) -> State {
    state_of(snapshots, FormatLevel::LATEST)
}

/// The state as kept by a version that knows formats up to `known`.
fn state_of(snapshots: Arc<dyn Snapshots>, known: FormatLevel) -> State {
    let (machine, changes) =
        (Box::new(TypedMachine::without_queries(Sum::default())), Arc::new(ChangeNotifier::default()));
    State::new(machine, changes, snapshots, STREAM, &Formats::new(known))
}

struct Builder;

impl StoreBuilder<C, GroupLog, State> for Builder {
    async fn build(&self) -> Result<((), GroupLog, State), openraft::StorageError<C>> {
        Ok(((), GroupLog::new(Arc::new(MemLog::new()), STREAM, Arc::default()), state(Arc::default())))
    }
}

#[test]
fn openraft_suite_passes() {
    // The suite sleeps for seconds while it waits for callbacks. With paused time that takes none.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(Suite::test_all(Builder)).unwrap();
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1), index)
}

fn entry(index: u64, time: u64, ops: Vec<Op>) -> Entry {
    Entry { log_id: log_id(index), payload: Payload::Normal(Batch { time: LogTime(time), ops }) }
}

fn command(seq: u64, client: u64, amount: u64) -> Op {
    let id = CommandId { client: ClientId(client), seq, acked_below: 0 };
    Op::Command { id: Some(id), body: codec::encode(&amount).into() }
}

async fn apply(state: &mut State, entries: Vec<Entry>) {
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    state.apply(futures_util::stream::iter(entries)).await.unwrap();
}

fn sum(state: &State) -> u64 {
    state.applied.read().machine.as_any().downcast_ref::<Sum>().unwrap().0
}

#[test]
fn snapshot_restores_state_sessions_time_and_position() {
    C::run(async {
        let client = super::clients::client_id(1, 0).0;
        let mut first = state(Arc::default());
        let ops = vec![command(0, client, 5), command(2, client, 7)];
        apply(&mut first, vec![entry(1, 100, vec![Op::Register]), entry(2, 250, ops)]).await;
        let snapshot = first.get_snapshot_builder().await.build_snapshot().await.unwrap();

        let disk = Arc::new(MemorySnapshots::default());
        let mut second = state(disk.clone());
        second.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        assert_eq!(second.applied_state().await.unwrap().0, Some(log_id(2)));
        assert!(second.applied.read().now() >= LogTime(250));
        // The retry is recognised, and the command that comes late is applied.
        apply(&mut second, vec![entry(3, 200, vec![command(2, client, 7), command(1, client, 1)])]).await;
        assert_eq!(sum(&second), 13);
        assert!(second.applied.read().now() >= LogTime(250), "an earlier stamp does not set log time back");

        // The installed snapshot is durable: a restart loads it.
        let mut third = state(disk);
        let stored = third.get_current_snapshot().await.unwrap().unwrap();
        third.install_snapshot(&stored.meta, stored.snapshot).await.unwrap();
        assert_eq!(sum(&third), 12);
    });
}

#[test]
fn slowly_built_snapshot_does_not_replace_newer_one() {
    C::run(async {
        let disk = Arc::new(MemorySnapshots::default());
        let mut slow = state(disk.clone());
        apply(&mut slow, vec![entry(1, 0, vec![])]).await;
        let mut builder = slow.get_snapshot_builder().await;
        let mut other = state(Arc::default());
        apply(&mut other, vec![entry(1, 0, vec![]), entry(9, 0, vec![])]).await;
        let newer = other.get_snapshot_builder().await.build_snapshot().await.unwrap();
        slow.install_snapshot(&newer.meta, newer.snapshot).await.unwrap();
        builder.build_snapshot().await.unwrap();
        let kept = slow.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(kept.meta.last_log_id, Some(log_id(9)));
    });
}

#[test]
fn damaged_snapshots_are_refused_and_change_nothing() {
    C::run(async {
        let mut whole = state(Arc::default());
        apply(
            &mut whole,
            vec![entry(1, 0, vec![Op::Command { id: None, body: codec::encode(&5u64).into() }])],
        )
        .await;
        let snapshot = whole.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let mut target = state(Arc::default());
        let mut truncated = snapshot.snapshot.to_vec();
        truncated.pop();
        let mut newer = snapshot.snapshot.to_vec();
        newer[0] = 99;
        for damaged in [truncated, newer, Vec::new()] {
            target.install_snapshot(&snapshot.meta, damaged.into()).await.unwrap_err();
            assert_eq!(target.applied_state().await.unwrap().0, None);
        }
    });
}

#[test]
fn entries_survive_reopening_and_misplaced_entry_is_detected() {
    C::run(async {
        let store = MemLog::new();
        let mut log = GroupLog::new(Arc::new(store.clone()), STREAM, Arc::default());
        let entries: Vec<Entry> = (5..25).map(|i| Entry::new_blank(log_id(i))).collect();
        log.append(entries.clone(), IOFlushed::noop()).await.unwrap();
        log.save_committed(Some(log_id(20))).await.unwrap();
        log.truncate_after(Some(log_id(18))).await.unwrap();
        log.purge(log_id(7)).await.unwrap();

        let mut again = GroupLog::new(Arc::new(store.clone()), STREAM, Arc::default());
        let state = again.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(7)), Some(log_id(18))));
        assert_eq!(again.read_committed().await.unwrap(), Some(log_id(18)), "it is at most the last entry");
        assert_eq!(again.try_get_log_entries(..).await.unwrap(), entries[3..14]);
        assert_eq!(again.try_get_log_entries(10..=12).await.unwrap(), entries[5..8]);
        again.limited_get_log_entries(30, 31).await.unwrap_err();

        // Another stream's bytes under this stream's index.
        let stray = super::wire::encode_entry(&Entry::new_blank(log_id(99)));
        let op = longshore_storage::LogOp::Append { stream: STREAM, first: 19, entries: vec![stray] };
        store.submit(vec![op], Box::new(|_| {})).unwrap();
        again.try_get_log_entries(19..20).await.unwrap_err();
    });
}

/// A time that the leader told overrides entries that are applied late, but not entries with a
/// later stamp.
#[test]
fn log_time_follows_latest_stamp() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut state = state(Arc::default());
        apply(&mut state, vec![entry(1, 1_000, vec![])]).await;
        state.observe_time(TimeReport::OfLeader { now: LogTime(9_000), index: 2 });
        apply(&mut state, vec![entry(2, 2_000, vec![])]).await;
        assert_eq!(state.applied.read().now(), LogTime(9_000), "the entry's stamp is older");
        tokio::time::advance(Duration::from_millis(500)).await;
        state.observe_time(TimeReport::OfLeader { now: LogTime(9_400), index: 2 });
        assert_eq!(state.applied.read().now(), LogTime(9_500), "the leader's time is older");
        apply(&mut state, vec![entry(3, 9_450, vec![])]).await;
        assert_eq!(state.applied.read().now(), LogTime(9_450), "this node's clock was fast");
        state.observe_time(TimeReport::OfVoter { now: LogTime(20_000), index: 2 });
        assert_eq!(state.applied.read().now(), LogTime(9_450), "the voter has not seen the last stamp");
        state.observe_time(TimeReport::OfVoter { now: LogTime(20_000), index: 3 });
        assert_eq!(state.applied.read().now(), LogTime(20_000));
        apply(&mut state, vec![entry(4, 9_600, vec![])]).await;
        assert_eq!(state.applied.read().now(), LogTime(9_600), "a leader was elected who had lost time");
    });
}

/// A disk that is full from time to time.
#[derive(Debug, Default)]
struct Full {
    disk: MemorySnapshots,
    is_full: AtomicBool,
}

impl Snapshots for Full {
    fn save(&self, stream: StreamId, meta: &[u8], data: &[u8]) -> StorageResult<()> {
        match self.is_full.load(Ordering::Relaxed) {
            true => Err(StorageError::io("snapshot", io::ErrorKind::StorageFull.into())),
            false => self.disk.save(stream, meta, data),
        }
    }
    fn load(&self, stream: StreamId) -> StorageResult<Option<StoredSnapshot>> {
        self.disk.load(stream)
    }
}

#[test]
fn full_disk_postpones_snapshot_and_replica_continues() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let disk = Arc::new(Full::default());
        let mut state = state_of(disk.clone(), FormatLevel::LATEST);
        let built = async |state: &mut State| {
            let mut builder = state.try_create_snapshot_builder(false).await?;
            Some(builder.build_snapshot().await.unwrap().meta.last_log_id)
        };
        disk.is_full.store(true, Ordering::Relaxed);
        apply(&mut state, vec![entry(1, 0, vec![])]).await;
        assert_eq!(built(&mut state).await, Some(None), "there is no earlier snapshot");
        disk.is_full.store(false, Ordering::Relaxed);
        assert_eq!(built(&mut state).await, None, "no new attempt during the pause");
        assert!(state.try_create_snapshot_builder(true).await.is_some());
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(built(&mut state).await, Some(Some(log_id(1))));
        disk.is_full.store(true, Ordering::Relaxed);
        apply(&mut state, vec![entry(2, 0, vec![])]).await;
        assert_eq!(built(&mut state).await, Some(Some(log_id(1))), "the durable one");
        assert_eq!(state.get_current_snapshot().await.unwrap().unwrap().meta.last_log_id, Some(log_id(1)));
    });
}

async fn try_to_apply(state: &mut State, entries: &[Entry]) -> Result<(), io::Error> {
    let entries: Vec<_> = entries.iter().cloned().map(|entry| Ok((entry, None))).collect();
    state.apply(futures_util::stream::iter(entries)).await
}

#[test]
fn replica_stops_before_undecodable_entry_and_later_version_continues() {
    C::run(async {
        let client = super::clients::client_id(1, 0).0;
        let raise = Op::Raise(FormatLevel::V0_2.into());
        let garbage = Op::Command { id: None, body: vec![0xFF; 3].into() };
        for (odd, advice) in [
            (command(1, client, LATER), "install longshore 0.2.0"),
            (raise, "install longshore 0.2.0"),
            (garbage, "install the version that the other nodes run"),
        ] {
            let readable = [entry(1, 100, vec![Op::Register]), entry(2, 200, vec![command(0, client, 5)])];
            let disk = Arc::new(MemorySnapshots::default());
            let mut older = state_of(disk.clone(), FormatLevel::V0_1);
            try_to_apply(&mut older, &readable).await.unwrap();
            let before = older.digest();
            // Ops before it in the same entry have no effect either, nor has a retry.
            let batch = vec![command(2, client, 7), command(0, client, 5), odd.clone()];
            let next = entry(3, 300, batch);
            try_to_apply(&mut older, std::slice::from_ref(&next)).await.unwrap_err();
            assert_eq!(older.digest(), before, "{odd:?}");
            assert!(older.unreadable().unwrap().to_string().contains(advice), "{odd:?}");
            if advice.contains("the version that") {
                continue;
            }

            let saved = older.get_snapshot_builder().await.build_snapshot().await.unwrap();
            let mut upgraded = state(disk);
            upgraded.install_snapshot(&saved.meta, saved.snapshot).await.unwrap();
            let mut newer = state(Arc::default());
            try_to_apply(&mut newer, &readable).await.unwrap();
            for state in [&mut upgraded, &mut newer] {
                try_to_apply(state, std::slice::from_ref(&next)).await.unwrap();
            }
            assert_eq!(upgraded.digest(), newer.digest());
            assert_eq!(newer.applied.read().level, FormatLevel::V0_2);
        }
    });
}

#[test]
fn snapshot_of_later_level_is_refused_and_names_release() {
    C::run(async {
        let mut newer = state(Arc::default());
        apply(&mut newer, vec![entry(1, 0, vec![Op::Raise(FormatLevel::V0_2.into())])]).await;
        let snapshot = newer.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let disk = Arc::new(MemorySnapshots::default());
        let mut older = state_of(disk.clone(), FormatLevel::V0_1);
        let refused = older.install_snapshot(&snapshot.meta, snapshot.snapshot.clone()).await.unwrap_err();
        assert!(refused.to_string().contains("install longshore 0.2.0"), "{refused}");
        assert!(older.unreadable().is_some() && disk.load(STREAM).unwrap().is_none());
        let mut third = state(disk);
        third.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        assert_eq!(third.digest(), newer.digest());
    });
}

proptest! {
    /// Whatever the log holds, and wherever older replicas stop and are upgraded, they end in the
    /// same state as a replica that could decode everything.
    #[test]
    fn replicas_of_two_versions_never_differ(
        amounts in prop::collection::vec(
            prop::collection::vec(prop_oneof![0..LATER, LATER..2 * LATER], 0..4),
            1..12,
        ),
    ) {
        C::run(async {
            let op = |amount: &u64| Op::Command { id: None, body: codec::encode(amount).into() };
            let ops = amounts.iter().map(|amounts| amounts.iter().map(op).collect());
            let log: Vec<Entry> = (1..).zip(ops).map(|(index, ops)| entry(index, index, ops)).collect();
            let mut newer = state(Arc::default());
            let mut older = state_of(Arc::<MemorySnapshots>::default(), FormatLevel::V0_1);
            for (at, next) in log.iter().enumerate() {
                try_to_apply(&mut newer, std::slice::from_ref(next)).await.unwrap();
                if try_to_apply(&mut older, std::slice::from_ref(next)).await.is_err() {
                    let last = older.applied_state().await.unwrap().0;
                    let stopped = last.map_or(0, |last| last.index as usize);
                    assert_eq!(stopped, at, "it stops before the entry");
                    older = state(Arc::default());
                    try_to_apply(&mut older, &log[..=at]).await.unwrap();
                }
                assert_eq!(older.digest(), newer.digest());
            }
        });
    }
}

/// Its snapshot ends when the test lets it.
#[derive(Clone)]
struct Slow {
    sum: u64,
    began: Arc<tokio::sync::Notify>,
    may_end: Arc<parking_lot::Mutex<std::sync::mpsc::Receiver<()>>>,
    makes_copies: bool,
}

impl StateMachine for Slow {
    type Command = u64;
    type Reply = ();
    fn apply(&mut self, _: ApplyContext, command: u64) {
        self.sum += command;
    }
    fn snapshot(&self, _: FormatLevel) -> Vec<u8> {
        self.began.notify_one();
        self.may_end.lock().recv_timeout(Duration::from_secs(60)).expect("the test's thread runs");
        codec::encode(&self.sum)
    }
    fn copy_for_snapshot(&self) -> Option<Self> {
        self.makes_copies.then(|| self.clone())
    }
    fn restore(_: &[u8]) -> Result<Self, String> {
        Err("it is read as a `Sum`".to_owned())
    }
}

/// A state that has applied one entry, with the two signals of its [`Slow`] machine.
async fn slow_state(makes_copies: bool) -> (State, Arc<tokio::sync::Notify>, std::sync::mpsc::Sender<()>) {
    let began = Arc::new(tokio::sync::Notify::new());
    let (end, may_end) = std::sync::mpsc::channel();
    let slow = Slow { sum: 0, began: began.clone(), may_end: Arc::new(may_end.into()), makes_copies };
    let snapshots = Arc::new(MemorySnapshots::default());
    let formats = Formats::new(FormatLevel::LATEST);
    let mut state = State::new(
        Box::new(TypedMachine::without_queries(slow)),
        Arc::default(),
        snapshots,
        STREAM,
        &formats,
    );
    apply(&mut state, add_five(1)).await;
    (state, began, end)
}

fn add_five(index: u64) -> Vec<Entry> {
    vec![entry(index, 100, vec![Op::Command { id: None, body: codec::encode(&5u64).into() }])]
}

#[tokio::test]
async fn entries_are_applied_while_a_copy_of_the_machine_is_encoded() {
    let (mut state, began, end) = slow_state(true).await;
    let mut builder = state.get_snapshot_builder().await;
    let mut building = Box::pin(builder.build_snapshot());
    assert!(building.as_mut().now_or_never().is_none());
    began.notified().await;
    apply(&mut state, add_five(2)).await;
    assert_eq!(state.next_index(), 3);

    end.send(()).unwrap();
    let snapshot = building.await.unwrap();
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(1)));
    assert_eq!(super::state::machine_in(&snapshot.snapshot), Ok(Sum(5)));
}

#[tokio::test]
async fn only_entries_wait_for_a_snapshot_even_if_it_is_given_up() {
    for is_given_up in [false, true] {
        let (state, began, end) = slow_state(false).await;
        let (mut saver, mut writer) = (state.clone(), state.clone());
        let mut taking = Box::pin(saver.get_snapshot_builder());
        assert!(taking.as_mut().now_or_never().is_none());
        began.notified().await;
        let taking = (!is_given_up).then_some(taking);
        let mut applying = Box::pin(apply(&mut writer, add_five(2)));
        assert!(applying.as_mut().now_or_never().is_none());
        assert!(!state.applied.is_locked(), "readers and heartbeats do not wait");

        end.send(()).unwrap();
        applying.await;
        assert_eq!(state.next_index(), 3);
        if let Some(taking) = taking {
            let snapshot = taking.await.build_snapshot().await.unwrap();
            assert_eq!(snapshot.meta.last_log_id, Some(log_id(1)));
            assert_eq!(super::state::machine_in(&snapshot.snapshot), Ok(Sum(5)));
        }
    }
}
