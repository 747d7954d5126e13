//! What checkers see of a run: every call of every client, and the durable data, state and actions
//! of every node.
//!
//! Checkers get the observations in the order of global virtual time. Invariant: no observation is
//! a node's belief about what *other* nodes hold. Acknowledgements are the replies that clients
//! received.

pub mod applications;
pub mod cache;
pub mod exemptions;
pub mod images;
pub mod mirror;
pub mod mirrored;
pub mod owners;
pub mod points;
pub mod projects;
pub mod protection;
pub mod restores;
pub mod rotation;
pub mod scaling;
pub mod validation;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::users::Login;

/// Number of a host, from 1. The number stays when processes restart, and when the host is wiped
/// and becomes a new node.
pub type HostId = u32;

/// Numbers the calls of all clients. An invocation and its completion have the same number.
pub type CallId = u64;

/// Identifies a write. Unique within a run, so that a value shows which write it came from.
pub type Serial = u64;

/// A register.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Key {
    /// A label of a node, stored in the control group.
    Label { node: String, label: String },
    /// A key of the ring, stored in the group of its partition.
    Ring { namespace: &'static str, key: String },
}

/// Namespace of keys that are never deleted.
pub const STEADY: &str = "steady";
/// Namespace of keys that are sometimes deleted. An absent key does not show which deletion removed
/// it.
pub const VOLATILE: &str = "volatile";
/// Namespace of keys that are written once, with a time to live.
pub const BRIEF: &str = "brief";

impl Key {
    /// Whether a read value identifies the write that it came from. Only true for keys that are
    /// never deleted.
    pub fn is_steady(&self) -> bool {
        !matches!(self, Self::Ring { namespace, .. } if *namespace != STEADY)
    }

    /// Whether the key expires.
    pub fn is_brief(&self) -> bool {
        matches!(self, Self::Ring { namespace, .. } if *namespace == BRIEF)
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Label { node, label } => write!(f, "register {node}/{label}"),
            Self::Ring { namespace, key } => write!(f, "key {namespace}/{key}"),
        }
    }
}

/// Id of an operation: its position in a group's log. Unique forever, and ordered within a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct LogPosition {
    pub group: u32,
    pub index: u64,
    pub position: u32,
}

impl std::fmt::Display for LogPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "op {}-{} of group {}", self.index, self.position, self.group)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Call {
    Write {
        key: Key,
        serial: Serial,
    },
    /// Linearizable.
    Read {
        key: Key,
    },
    /// Compare-and-set: writes if the key still has the version that the write `expected` created,
    /// or, with `None`, if the key is absent.
    Swap {
        key: Key,
        expected: Option<Serial>,
        serial: Serial,
    },
    Delete {
        key: Key,
    },
    /// A write that expires after `ttl_ms`.
    Expiring {
        key: Key,
        serial: Serial,
        ttl_ms: u64,
    },
    /// An operation with an idempotency key. The client repeats it with the same `serial` until it
    /// knows the outcome.
    Submit {
        serial: Serial,
        image: String,
        /// `Some`: run containers of this image. `None`: pull it.
        run: Option<RunShape>,
        /// `None`: the client is root.
        login: Option<Login>,
    },
    /// From now on the login proves nothing, or its user has no role.
    Revoke {
        login: u32,
    },
    /// Sets the revision of the policy after the previous one; see [`users`](crate::users).
    SetPolicy {
        revision: u64,
    },
    /// Mutes a problem of a node for longer than the run.
    Mute {
        serial: Serial,
    },
    /// Cancels an operation whose submission was acknowledged.
    Cancel {
        at: LogPosition,
        serial: Serial,
    },
    /// Changes a kept run whose submission was acknowledged.
    Change {
        at: LogPosition,
        change: Change,
    },
    /// Lists all operations. The reply shows each group at one moment during the call.
    ListOperations,
    /// Lists all operations, and then their events in the audit log.
    AuditOperations,
    /// Reads the whole audit log.
    ExportEvents,
    /// A call of which checkers only use the outcome.
    Other {
        what: String,
    },
}

/// The containers that a submission asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct RunShape {
    pub copies: u32,
    /// The fleet keeps all copies running.
    pub kept: bool,
    /// Each container has a named volume and the label [`VOLUME_LABEL`].
    pub has_volume: bool,
}

/// Label of containers with a named volume. Checkers see the labels of a container, not its mounts.
pub const VOLUME_LABEL: &str = "has-volume";

/// What a client does with a kept run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Change {
    Stop,
    Start,
    Remove,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Outcome {
    Written,
    /// A key was written and has this version.
    Set(u64),
    /// `None`: the label was never written, or the key is absent.
    Value(Option<Serial>),
    /// Value and version of a key.
    Found {
        serial: Serial,
        version: u64,
    },
    /// The key had another version, and nothing was written.
    Missed {
        current: Option<u64>,
    },
    /// Version of the deletion. `None`: the key did not exist.
    Deleted(Option<u64>),
    /// Id of the new operation.
    Submitted(LogPosition),
    /// The sub-operations that were unfinished and are cancelled.
    Cancelled(BTreeSet<u32>),
    /// The fleet knows no such run.
    Missing,
    /// Operations by id. Without those that the fleet submitted itself (repairs of runs, removals
    /// of containers): they have no serial.
    Operations(BTreeMap<LogPosition, Listed>),
    /// The operations whose records name a client, and those that the audit log has an event for.
    Audited {
        operations: BTreeSet<LogPosition>,
        recorded: BTreeSet<LogPosition>,
        /// The audit log says that events are missing.
        has_gap: bool,
    },
    /// All muted problems.
    Muted(BTreeSet<Serial>),
    /// The whole audit log.
    Events(EventLog),
    Done,
    /// The fleet does not let the user do this. The change was not made.
    Denied {
        why: Denial,
        /// Group and number of the event that the reply names.
        event: Option<(u32, u64)>,
    },
    /// The change was certainly not made, for another reason.
    Refused(String),
    /// The change may have been made, or may still be made later.
    Unknown(String),
}

impl Outcome {
    pub fn is_written(&self) -> bool {
        matches!(self, Self::Written | Self::Set(_))
    }

    /// What a read returned.
    pub fn value(&self) -> Option<Option<Serial>> {
        match self {
            Self::Value(value) => Some(*value),
            Self::Found { serial, .. } => Some(Some(*serial)),
            _ => None,
        }
    }
}

/// Why the fleet does not let a user do something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Denial {
    /// The login proves nothing, or no longer.
    Login,
    /// The user's roles do not allow it.
    Role,
    Policy,
    /// The session has reached its limit of operations.
    Limit,
}

/// An export of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct EventLog {
    /// By group and number.
    pub events: BTreeMap<(u32, u64), LoggedEvent>,
    /// Why the hashes do not confirm the events, if they do not.
    pub fault: Option<String>,
}

impl EventLog {
    /// Whether the log says that events are missing.
    pub fn has_gap(&self) -> bool {
        self.events.values().any(|event| event.kind == "GAP")
    }
}

/// An event of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LoggedEvent {
    /// Log time of its group.
    pub log_ms: u64,
    /// Such as `OPERATION_VALIDATED`.
    pub kind: String,
    /// `None`: root or the fleet.
    pub user: Option<String>,
    pub session: Option<String>,
    pub policy_revision: u64,
    pub refused: bool,
    /// How often it happened.
    pub count: u32,
}

/// An operation as a listing shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Listed {
    /// Serial of its submission, read from the image's tag.
    pub serial: Serial,
    /// All sub-operations have ended, whether they succeeded or not.
    pub ended: bool,
}

/// Durable log of one replica. Production recovery code reads it from the durable state of the
/// host's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DurableLog {
    /// 0 is the control group.
    pub group: u32,
    /// Id of the node, which is not the number of the host.
    pub node: u64,
    pub replica: u64,
    pub vote: Option<VoteView>,
    /// Index of the last purged entry.
    pub purged: Option<u64>,
    /// Term and hash of each entry, by index. Starts at `purged + 1` and has no gaps.
    pub entries: BTreeMap<u64, (u64, [u8; 16])>,
    /// Index of the last entry in the newest durable snapshot.
    pub snapshot: Option<u64>,
    /// Replica ids of the voters, from the last membership entry in `entries` or from the snapshot.
    pub voters: Vec<u64>,
    /// The membership is a joint one. `voters` is then the union of the old and the new voters, so
    /// a majority of it may not be a quorum.
    pub joint: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct VoteView {
    pub term: u64,
    /// Replica voted for.
    pub voted_for: u64,
    /// A quorum granted the vote: `voted_for` leads.
    pub committed: bool,
}

/// What a replica reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplicaStatus {
    /// 0 is the control group.
    pub group: u32,
    /// Id of the node, which is not the number of the host.
    pub node: u64,
    pub replica: u64,
    pub term: u64,
    pub is_leader: bool,
    /// The replica that this one believes to lead.
    pub leader: Option<u64>,
    pub last_log: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    pub voters: Vec<u64>,
    /// The group's ring epoch that this replica has applied. `None` for the control group.
    pub epoch: Option<u64>,
}

/// The ring's record as applied by one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RingView {
    /// Replicas per group, if there are enough nodes.
    pub replication: u8,
    pub epoch: u64,
    pub target_epoch: u64,
    pub groups: BTreeMap<u32, PlacementView>,
}

/// Placement of one group in the ring's record. The maps are from replicas to nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlacementView {
    pub epoch: u64,
    pub members: BTreeMap<u64, u64>,
    pub added: BTreeMap<u64, u64>,
    pub removed: BTreeMap<u64, u64>,
    pub tombstones: BTreeMap<u64, u64>,
    /// Nodes that should hold the group.
    pub target: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Seen {
    Invoked {
        client: u32,
        /// The host whose node gets the call.
        host: HostId,
        call: CallId,
        what: Call,
    },
    Completed {
        client: u32,
        call: CallId,
        outcome: Outcome,
    },
    /// A Redis client has got a reply, or has given up.
    Cache(cache::CacheCall),
    Chain(cache::ChainCall),
    Points(points::PointEvent),
    Scaling(scaling::ScaleEvent),
    Validation(validation::ValidationEvent),
    Rotation(rotation::RotationEvent),
    Owner(owners::OwnerEvent),
    Protection(protection::ProtectionEvent),
    Project(projects::ProjectEvent),
    Image(images::ImageEvent),
    Restore(restores::RestoreEvent),
    App(applications::AppEvent),
    Mirror(Box<mirror::MirrorEvent>),
    Mirrored(mirrored::MirroredEvent),
    /// A node's process started. `incarnation` increases with each start on this host.
    Started {
        host: HostId,
        incarnation: u64,
    },
    /// The process ended. `how` is for people. After a power loss, data that was not durable is
    /// lost.
    Ended {
        host: HostId,
        incarnation: u64,
        power_loss: bool,
        how: String,
    },
    Paused {
        host: HostId,
    },
    Resumed {
        host: HostId,
    },
    /// A background task of a node panicked, or ended although it should run.
    TaskFailed {
        host: HostId,
        what: String,
    },
    /// The host's disk was emptied, and its replicas are gone.
    Wiped {
        host: HostId,
    },
    /// Host `to` continues as the node of host `from`, with a copy of its disk. Host `from` is
    /// down.
    Moved {
        from: HostId,
        to: HostId,
    },
    /// The nodes that the host's node considers dead. Reported after each change.
    Peers {
        host: HostId,
        node: u64,
        silent: BTreeSet<u64>,
    },
    /// Status of a replica. Reported after each change.
    Status {
        host: HostId,
        status: ReplicaStatus,
    },
    /// A replica was closed, but its node still runs.
    Closed {
        host: HostId,
        group: u32,
        replica: u64,
    },
    /// The ring's record as applied by a node. Reported after each change.
    Ring {
        host: HostId,
        ring: RingView,
    },
    /// Hash of the complete state machine (as encoded for a snapshot) at an applied index.
    State {
        host: HostId,
        group: u32,
        replica: u64,
        applied: u64,
        hash: [u8; 16],
    },
    /// Reported after each end of a process, occasionally while it runs, and at the end of the run.
    Durable {
        host: HostId,
        log: DurableLog,
    },
    /// An engine started the pull of a sub-operation. `pull` numbers the pulls of all engines.
    PullBegan {
        host: HostId,
        incarnation: u64,
        pull: u64,
        /// With its tag, if it has one.
        image: String,
        digest: Option<String>,
    },
    /// `completed` is false if the pull was dropped or failed, or the engine went down.
    PullEnded {
        host: HostId,
        pull: u64,
        completed: bool,
    },
    /// A container started, by request or by its restart policy. `start` numbers the starts on all
    /// engines.
    ContainerStarted {
        host: HostId,
        start: u64,
        name: String,
        labels: BTreeMap<String, String>,
    },
    /// The container exited, even if no node has noticed.
    ContainerEnded {
        host: HostId,
        start: u64,
        code: i64,
    },
    /// The guard has frozen the container, or thawed it.
    ContainerFrozen {
        host: HostId,
        start: u64,
        is_frozen: bool,
    },
    /// The container's health check fails from now on.
    ContainerAils {
        start: u64,
    },
    /// The hosts that receive nothing from any other host from now on. Initially none.
    Deaf {
        hosts: BTreeSet<HostId>,
    },
    /// Condition of an engine from now on. Initially `Well`.
    Engine {
        host: HostId,
        condition: EngineCondition,
    },
    /// The faults have ended. From now on only the `unhealed` hosts of the plan are broken.
    Healed,
    /// The clients have stopped, and the fleet has had time to bring its kept runs into their
    /// desired state.
    Settled,
    /// There have been no requests for a while.
    Quiet,
    /// The run ends. The final state of the fleet has already been reported.
    Ending,
}

/// How reliably an engine carries out requests, whatever it replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum EngineCondition {
    /// It replies promptly and correctly.
    Well,
    /// It is slow or never replies, but its replies are correct.
    Slow,
    /// It is down or may go down during the next call, or it reports errors that may be false.
    Unreliable,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Observation {
    /// Virtual nanoseconds since the run began.
    pub at_ns: u64,
    pub seen: Seen,
}

/// The kind of property that was violated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    /// Something bad happened. Exit code 1.
    Safety,
    /// Something good did not happen. Exit code 2.
    Liveness,
}

/// A property that a checker found to be violated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Violation {
    pub promise: Property,
    /// Name of the checker.
    pub checker: String,
    pub at_ns: u64,
    /// What was observed and what it contradicts, in one or two sentences.
    pub what: String,
}

/// What a checker verified in a run without a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct Verified {
    pub checker: String,
    /// The verified property, in a few words.
    pub claim: String,
    /// Number of events that were checked.
    pub events: u64,
    /// Cases that could not be decided within the budget. They never count as passed.
    pub undecided: u64,
}

/// Checks one property of the fleet.
pub trait Checker: Send {
    fn name(&self) -> &'static str;
    /// Processes the next observation. A violation ends the run.
    fn see(&mut self, observation: &Observation) -> Result<(), Violation>;
    /// Called at the end of the run.
    fn finish(&mut self) -> Result<Verified, Violation>;
    /// The exemptions that it has used so far.
    fn excused(&self) -> Vec<exemptions::Excused> {
        Vec::new()
    }
}
