//! A group's applied state, as openraft's state machine: the typed machine, client sessions, log
//! time and membership.
//!
//! Invariants:
//! - Entries are applied in log order, each once. Log time never goes back.
//! - A snapshot holds all of this at one log position. It is durable before openraft learns of it,
//!   so the log is purged only up to a durable snapshot.
//! - If a snapshot cannot be written because the disk is full, the replica continues and tries
//!   again later. Until then only the log grows.
//! - Snapshots are encoded and decoded on another thread. The group's entries wait meanwhile,
//!   unless the machine makes a copy for the encoding. The rest of the node goes on.
//! - An entry that this version cannot decode in full stops the replica before that entry. A later
//!   version continues there.
//!
//! Must never: read a clock to decide anything, or skip an entry that cannot be decoded. The clock
//! only lets *reads* estimate the current log time.

mod image;
mod restart;

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use longshore_core::format::FormatLevel;
use longshore_core::machine::{ApplyContext, LogTime, Queries, StateMachine};
use longshore_core::{Blob, Instant, Runtime};
use longshore_storage::{StorageError, StreamId};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::changes::ChangeNotifier;
use super::clients::{self, ClientSessions, Verdict};
use super::codec;
use super::estimate::{Estimate, TimeReport};
use super::formats::Formats;
use super::snapshots::Snapshots;
use super::types::{
    CommandId, Entry, LogId, Op, OpReply, Payload, Snapshot, SnapshotMeta, StoredMembership, Types,
};
use super::wire;
use image::{Captured, FrozenState, Image};
pub(crate) use restart::{edit_image, machine_in};

/// Pause after a snapshot that could not be written.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(10);

/// A state machine with its type erased, so that openraft is compiled once for all of them.
pub(crate) trait Machine: Send + Sync + 'static {
    fn decode(&self, command: &[u8]) -> Result<Decoded, String>;
    /// Applies a command from [`Machine::decode`] and returns the encoded reply.
    fn apply(&mut self, at: ApplyContext, command: Box<dyn Any + Send>) -> Vec<u8>;
    fn snapshot(&self, level: FormatLevel) -> Vec<u8>;
    /// See [`StateMachine::copy_for_snapshot`].
    fn copy_for_snapshot(&self) -> Option<Arc<dyn Machine>>;
    fn restore(&self, bytes: &[u8]) -> Result<Box<dyn Machine>, String>;
    /// See [`StateMachine::restarted`].
    fn restarted(&mut self, index: u64);
    /// Answers an encoded query. Fails if the query cannot be decoded, or if the machine answers no
    /// queries.
    fn answer(&self, now: LogTime, query: &[u8]) -> Result<Vec<u8>, String>;
    fn as_any(&self) -> &dyn Any;
}

/// A decoded command of a [`Machine`].
pub(crate) struct Decoded {
    /// The lowest format level that includes the command.
    level: FormatLevel,
    command: Box<dyn Any + Send>,
}

/// Answers an encoded query from a machine.
type QueryFn<M> = fn(&M, LogTime, &[u8]) -> Result<Vec<u8>, String>;

pub(crate) struct TypedMachine<M> {
    machine: M,
    answer: QueryFn<M>,
}

impl<M: StateMachine> TypedMachine<M> {
    /// A machine that answers no queries.
    pub(crate) fn without_queries(machine: M) -> Self {
        Self { machine, answer: |_, _, _| Err("this group does not answer queries".into()) }
    }
}

impl<M: Queries> TypedMachine<M> {
    pub(crate) fn with_queries(machine: M) -> Self {
        let answer: QueryFn<M> = |machine, now, query| {
            let query = codec::decode::<M::Query>(query).map_err(|e| e.to_string())?;
            Ok(codec::encode(&machine.query(now, query)))
        };
        Self { machine, answer }
    }
}

impl<M: StateMachine> Machine for TypedMachine<M> {
    fn decode(&self, command: &[u8]) -> Result<Decoded, String> {
        let command = codec::decode::<M::Command>(command).map_err(|e| e.to_string())?;
        Ok(Decoded { level: M::level_of(&command), command: Box::new(command) })
    }
    fn apply(&mut self, at: ApplyContext, command: Box<dyn Any + Send>) -> Vec<u8> {
        let command = command.downcast::<M::Command>().expect("this machine decoded it");
        codec::encode(&self.machine.apply(at, *command))
    }
    fn snapshot(&self, level: FormatLevel) -> Vec<u8> {
        self.machine.snapshot(level)
    }
    fn copy_for_snapshot(&self) -> Option<Arc<dyn Machine>> {
        Some(Arc::new(TypedMachine { machine: self.machine.copy_for_snapshot()?, answer: self.answer }))
    }
    fn restore(&self, bytes: &[u8]) -> Result<Box<dyn Machine>, String> {
        Ok(Box::new(TypedMachine { machine: M::restore(bytes)?, answer: self.answer }))
    }
    fn restarted(&mut self, index: u64) {
        self.machine.restarted(index);
    }
    fn answer(&self, now: LogTime, query: &[u8]) -> Result<Vec<u8>, String> {
        (self.answer)(&self.machine, now, query)
    }
    fn as_any(&self) -> &dyn Any {
        &self.machine
    }
}

/// Why a replica stopped: its log or snapshot holds something that this version cannot read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error(
        "the fleet was upgraded to longshore {0}, and this node runs an older version: install longshore {0} \
         or later on this host, and start it again"
    )]
    Newer(String),
    #[error(
        "log entry {index} cannot be decoded ({detail}): install the version that the other nodes run, and \
         start it again"
    )]
    Entry { index: u64, detail: String },
    #[error("{0}")]
    Damaged(String),
}

/// A decoded op. Applying it cannot fail.
enum Step {
    Register,
    ExpireClients { unseen_since: LogTime },
    Raise(FormatLevel),
    Command { id: Option<CommandId>, command: Decoded },
}

pub(crate) struct Applied {
    /// Shared only under [`State::frozen`], or under the lock of this struct.
    pub(crate) machine: Arc<dyn Machine>,
    pub(crate) clients: ClientSessions,
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// That of the last entry with a time stamp.
    time: LogTime,
    /// What reads and a new leader take for the log time.
    estimate: Estimate,
    /// Commands applied by this process, a measure of the group's load. Not part of the state.
    pub(crate) commands: u64,
    /// The group's format level: how its state is encoded, and which commands it may contain.
    pub(crate) level: FormatLevel,
    /// The highest format level that this node can read. Not part of the state.
    known: FormatLevel,
    /// Why this replica stopped applying entries.
    unreadable: Option<Unreadable>,
}

impl Applied {
    /// The current log time as estimated by this replica.
    pub(crate) fn now(&self) -> LogTime {
        longshore_mutant::mutant!("log-time-stops-in-an-idle-group" => return self.time);
        self.estimate.now()
    }

    fn advance_time(&mut self, to: LogTime, index: u64) {
        self.time = self.time.max(to);
        self.estimate.take_stamp(self.time, index);
    }

    fn machine_mut(&mut self) -> &mut dyn Machine {
        Arc::get_mut(&mut self.machine).expect("a frozen state does not change")
    }

    /// Applies the whole entry or nothing of it.
    fn apply(&mut self, entry: &Entry) -> Result<Vec<OpReply>, Unreadable> {
        let is_next = self.last.is_none_or(|last| last < entry.log_id);
        assert!(is_next, "entry {} was applied twice or out of order", entry.log_id);
        let steps = match &entry.payload {
            Payload::Normal(batch) => self.decode_ops(entry.log_id.index, &batch.ops),
            Payload::Blank | Payload::Membership(_) => Ok(Vec::new()),
        };
        longshore_mutant::mutant!("skip-what-cannot-be-decoded" => if steps.is_err() {
            self.last = Some(entry.log_id);
            return Ok(Vec::new());
        });
        let steps = steps.inspect_err(|why| self.unreadable = Some(why.clone()))?;
        self.last = Some(entry.log_id);
        match &entry.payload {
            Payload::Blank => {}
            Payload::Membership(m) => {
                self.membership = StoredMembership::new(Some(entry.log_id), m.clone());
            }
            Payload::Normal(batch) => return Ok(self.apply_batch(entry.log_id.index, batch.time, steps)),
        }
        Ok(Vec::new())
    }

    /// Decodes the ops of the entry at `index`.
    fn decode_ops(&self, index: u64, ops: &[Op]) -> Result<Vec<Step>, Unreadable> {
        let decode = |op: &Op| match op {
            Op::Register => Ok(Step::Register),
            Op::ExpireClients { unseen_since } => Ok(Step::ExpireClients { unseen_since: *unseen_since }),
            Op::Raise(format) if format.level > self.known => Err(Unreadable::Newer(format.release.clone())),
            Op::Raise(format) => Ok(Step::Raise(format.level)),
            Op::Command { id, body } => {
                let undecodable = |detail| Unreadable::Entry { index, detail };
                let command = self.machine.decode(body).map_err(undecodable)?;
                match command.level.release() {
                    Some(release) if command.level > self.known => Err(Unreadable::Newer(release.to_owned())),
                    _ => Ok(Step::Command { id: *id, command }),
                }
            }
        };
        ops.iter().map(decode).collect()
    }

    fn apply_batch(&mut self, index: u64, time: LogTime, steps: Vec<Step>) -> Vec<OpReply> {
        self.advance_time(time, index);
        self.commands += steps.len() as u64;
        let time = self.time;
        let positions = 0..steps.len() as u32;
        let apply = |(position, step): (u32, Step)| {
            let at = ApplyContext { index, position, time, level: self.level };
            self.apply_step(at, step)
        };
        positions.zip(steps).map(apply).collect()
    }

    fn apply_step(&mut self, at: ApplyContext, step: Step) -> OpReply {
        match step {
            Step::Raise(level) => {
                self.level = self.level.max(level);
                OpReply::Raised
            }
            Step::Register => {
                let id = clients::client_id(at.index, at.position);
                if self.clients.register(id, at.time) {
                    OpReply::Registered(id)
                } else {
                    OpReply::ClientsFull
                }
            }
            Step::ExpireClients { unseen_since } => {
                OpReply::ClientsExpired(self.clients.expire(unseen_since))
            }
            Step::Command { id: None, command } => OpReply::Done(self.apply_command(at, command)),
            Step::Command { id: Some(id), command } => match self.clients.admit(id, at.time) {
                Verdict::Repeat(Some(reply)) => OpReply::Done(reply),
                Verdict::Repeat(None) => OpReply::ReplyDropped,
                Verdict::Acknowledged => OpReply::Acknowledged,
                Verdict::WindowFull => OpReply::WindowFull,
                Verdict::UnknownClient => OpReply::UnknownClient,
                Verdict::Apply => {
                    let reply = self.apply_command(at, command);
                    longshore_mutant::mutant!("apply-twice-on-retry" => return OpReply::Done(reply));
                    self.clients.record(id, reply.clone());
                    OpReply::Done(reply)
                }
            },
        }
    }

    /// Applies a command, and raises the group to the format level that it needs. The proposer made
    /// sure that every member can decode it.
    fn apply_command(&mut self, at: ApplyContext, command: Decoded) -> Blob {
        self.level = self.level.max(command.level);
        let at = ApplyContext { level: self.level, ..at };
        self.machine_mut().apply(at, command.command).into()
    }
}

/// A shared handle: openraft applies entries through one clone, and the group reads through
/// another.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) applied: Arc<RwLock<Applied>>,
    /// Locked while another thread uses the machine. To wait for `applied` instead would stop the
    /// node's one thread.
    frozen: Arc<Mutex<()>>,
    changes: Arc<ChangeNotifier>,
    snapshots: Arc<dyn Snapshots>,
    stream: StreamId,
    /// Meta of the snapshot in `snapshots`. openraft loads that snapshot before anything else,
    /// which sets this. Locked while a snapshot is saved: one that was built slowly must not
    /// replace one that was installed meanwhile.
    stored: Arc<Mutex<Option<SnapshotMeta>>>,
    /// Size of that snapshot in bytes.
    stored_bytes: Arc<AtomicU64>,
    /// Earliest time for the next snapshot, after one could not be written.
    next_snapshot_at: Arc<RwLock<Option<Instant>>>,
}

impl State {
    pub(crate) fn new(
        machine: Box<dyn Machine>,
        changes: Arc<ChangeNotifier>,
        snapshots: Arc<dyn Snapshots>,
        stream: StreamId,
        formats: &Formats,
    ) -> Self {
        let applied = Applied {
            machine: machine.into(),
            clients: ClientSessions::default(),
            last: None,
            membership: StoredMembership::default(),
            time: LogTime(0),
            estimate: Estimate::new(LogTime(0), 0),
            commands: 0,
            level: FormatLevel::V0_1,
            known: formats.known(),
            unreadable: None,
        };
        Self {
            applied: Arc::new(RwLock::new(applied)),
            frozen: Arc::default(),
            changes,
            snapshots,
            stream,
            stored: Arc::new(Mutex::new(None)),
            stored_bytes: Arc::default(),
            next_snapshot_at: Arc::default(),
        }
    }

    /// Why this replica has stopped, if it holds something that this version cannot read.
    pub(crate) fn unreadable(&self) -> Option<Unreadable> {
        self.applied.read().unreadable.clone()
    }

    /// Checks that all replicas could apply these ops, as far as this one can tell.
    ///
    /// # Errors
    /// The reason why they could not.
    pub(crate) fn check(&self, ops: &[Op]) -> Result<(), Unreadable> {
        let applied = self.applied.read();
        let next = applied.last.map_or(0, |last| last.index + 1);
        applied.decode_ops(next, ops).map(drop)
    }

    /// Learns the log time from another replica. The entries of a quiescent group do not tell it: a
    /// replica that was away would return keys that have expired.
    pub(crate) fn observe_time(&self, report: TimeReport) {
        // Usually this is no news. The read lock then suffices, and applying entries need not wait.
        if self.applied.read().estimate.is_news(report) {
            self.applied.write().estimate.take_report(report);
        }
    }

    /// Index of the last applied entry, and a hash of everything that the log decided up to it.
    /// Replicas at the same index must have the same hash.
    pub(crate) fn digest(&self) -> (Option<u64>, [u8; 32]) {
        let applied = self.applied.read();
        let (meta, data) = FrozenState::of(&applied).encode();
        let mut hasher = blake3::Hasher::new();
        hasher.update(&wire::encode_snapshot_meta(&meta)).update(&data);
        (applied.last.map(|last| last.index), *hasher.finalize().as_bytes())
    }

    /// Runs `work` on another thread. No entry is applied until it ends, even if this call is
    /// dropped.
    async fn while_frozen<T: Send + 'static>(
        &self,
        work: impl FnOnce(FrozenState) -> T + Send + 'static,
    ) -> Result<T, io::Error> {
        let (frozen, applied) = (Arc::clone(&self.frozen).lock_owned().await, Arc::clone(&self.applied));
        Runtime::blocking(move || {
            let _frozen = frozen;
            let state = FrozenState::of(&applied.read());
            work(state)
        })
        .await
    }

    /// Makes a snapshot durable, unless the durable one covers as much.
    async fn save(&self, meta: &SnapshotMeta, data: &Bytes) -> Result<(), io::Error> {
        let mut stored = self.stored.lock().await;
        if stored.as_ref().is_some_and(|s| s.last_log_id >= meta.last_log_id) {
            return Ok(());
        }
        let (snapshots, stream, data) = (self.snapshots.clone(), self.stream, data.clone());
        let (encoded, bytes) = (wire::encode_snapshot_meta(meta), data.len() as u64);
        let saved = Runtime::blocking(move || snapshots.save(stream, &encoded, &data)).await?;
        saved.map_err(io::Error::other)?;
        *stored = Some(meta.clone());
        self.stored_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Size of the last snapshot in bytes, which approximates the size of the state. 0 if there is
    /// none.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.stored_bytes.load(Ordering::Relaxed)
    }
}

fn invalid(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("snapshot: {what}"))
}

impl RaftStateMachine<Types> for State {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.applied.read();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let _thawed = self.frozen.lock().await;
            let replies = self.applied.write().apply(&entry).map_err(io::Error::other)?;
            if let Some(responder) = responder {
                responder.send(replies);
            }
        }
        self.changes.bump();
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        let waits = self.next_snapshot_at.read().is_some_and(|at| Instant::now() < at);
        if waits && !force {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { state: self.clone(), captured: Some(self.while_frozen(FrozenState::capture).await) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> Result<(), io::Error> {
        let (known, encoded) = (self.applied.read().known, data.clone());
        let decoded = self.while_frozen(move |state| {
            let (level, image) = Image::decode(known, &encoded)?;
            Ok::<_, Unreadable>((level, image.time, image.clients, state.machine.restore(&image.machine)))
        });
        let (level, time, clients, machine) = decoded.await?.map_err(|why| {
            self.applied.write().unreadable = Some(why.clone());
            invalid(why)
        })?;
        let machine = machine.map_err(invalid)?;
        // At a restart openraft installs the snapshot that `get_current_snapshot` loaded. It is not
        // saved again.
        self.save(meta, &data).await?;
        let mut applied = self.applied.write();
        applied.machine = machine.into();
        applied.level = level;
        applied.clients = clients;
        applied.last = meta.last_log_id;
        applied.membership = meta.last_membership.clone();
        applied.advance_time(time, meta.last_log_id.map_or(0, |last| last.index));
        drop(applied);
        self.changes.bump();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let (snapshots, stream) = (self.snapshots.clone(), self.stream);
        let loaded: Result<_, StorageError> = Runtime::blocking(move || snapshots.load(stream)).await?;
        let Some(stored) = loaded.map_err(io::Error::other)? else { return Ok(None) };
        let meta = wire::decode_snapshot_meta(&stored.meta).map_err(invalid)?;
        *self.stored.lock().await = Some(meta.clone());
        self.stored_bytes.store(stored.data.len() as u64, Ordering::Relaxed);
        Ok(Some(Snapshot { meta, snapshot: stored.data }))
    }
}

/// A snapshot in memory that is to be made durable.
pub(crate) struct Builder {
    state: State,
    /// `None` once it is used.
    captured: Option<Result<Captured, io::Error>>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    /// Returns the previous snapshot if this one cannot be written. An error would stop the
    /// replica, although it lost nothing.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (meta, data) = &match self.captured.take().ok_or_else(|| invalid("it was built twice"))?? {
            Captured::Encoded(meta, data) => (meta, data),
            Captured::Copied(copy) => Runtime::blocking(move || copy.encode()).await?,
        };
        let snapshot = Snapshot { meta: meta.clone(), snapshot: data.clone() };
        longshore_mutant::mutant!("purge-past-the-snapshot" => {
            let (state, late) = (self.state.clone(), snapshot.clone());
            drop(Runtime::spawn(async move {
                Runtime::sleep(Duration::from_secs(2)).await;
                let _ = state.save(&late.meta, &late.snapshot).await;
            }));
            return Ok(snapshot)
        });
        let Err(error) = self.state.save(meta, data).await else { return Ok(snapshot) };
        let pause_s = SNAPSHOT_PAUSE.as_secs();
        tracing::error!(
            group = self.state.stream.group,
            %error,
            "cannot write a snapshot, so the log keeps growing: check the free disk space; \
             trying again in {pause_s} s"
        );
        *self.state.next_snapshot_at.write() = Some(Instant::now() + SNAPSHOT_PAUSE);
        let meta = self.state.stored.lock().await.clone().unwrap_or_default();
        Ok(Snapshot { meta, snapshot: Bytes::new() })
    }
}

#[cfg(test)]
mod recorded_tests;
