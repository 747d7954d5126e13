//! The record of kept runs: runs whose copies the fleet keeps running. `upkeep.rs` has the
//! transitions.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::id::{OperationId, SessionId, SubOperationId};
use super::kind::RunSpec;
use super::placement::PlacementConstraints;
use super::record::TEXT_BYTES_MAX;
use crate::scaling::{DECISIONS_MAX, Scaling};

/// Most kept runs of one group, and most copies of all of them.
pub const KEPT_MAX: usize = 1_024;
pub const KEPT_COPIES_MAX: usize = 4_096;
/// After a restart because of a failed health check, the copy must become healthy before another
/// copy of the run is restarted. A copy that stays unhealthy blocks the others for at most this
/// long.
pub(super) const RECOVERY_TIMEOUT_MS: u64 = 600_000;
/// Shortest time between two such restarts in one run.
pub(super) const RESTART_GAP_MS: u64 = 60_000;
/// After this time without a failure, the count starts again at 1.
pub(super) const HEALTH_FAILURES_FORGOTTEN_MS: u64 = 3_600_000;
/// Longest pause before a failed copy is replaced.
pub const REPAIR_PAUSE_MAX_MS: u64 = 60_000;
/// After this uptime, the pauses of a copy start again from the shortest.
pub(super) const STABLE_MS: u64 = 60_000;

/// A published port on which a plain container with a volume has listened. As a label, it goes with
/// the run into points, retained generations and copies.
const LISTENED_LABEL: &str = "longshore.listened-port";

/// The node of a copy that has never been placed. No member has this id.
const NO_NODE: NodeId = NodeId(0);

/// Pause before a copy is replaced after `failures` consecutive failures: 1, 2, 4 s and so on.
pub fn repair_pause_ms(failures: u32) -> u64 {
    (1_000 << failures.saturating_sub(1).min(6)).min(REPAIR_PAUSE_MAX_MS)
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CopyState {
    /// Its part has not ended yet.
    Starting,
    /// This attempt started the container, and no failure has been reported since.
    Up { token: u32, container: String, since: LogTime },
    /// The copy must be replaced, at `not_before` or later.
    Down { why: String, not_before: LogTime },
    /// The container has exited with code 0.
    Completed,
    /// The run was scaled down, and this number is free. Since release 0.12.0.
    Released,
    /// The container has failed, and its service has no restart policy. Since release 0.14.0.
    Exited { code: i64 },
}

impl CopyState {
    /// Whether the container has ended, and the fleet leaves it at that.
    pub fn has_exited(&self) -> bool {
        matches!(self, Self::Completed | Self::Exited { .. })
    }
}

/// Failures of a copy's health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct HealthFailures {
    /// When the copy was last restarted, or started on another node.
    pub last_restart: LogTime,
    /// Number of failures on the current node.
    pub count: u32,
    /// Not healthy again since `last_restart`.
    pub recovering: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptCopy {
    pub part: SubOperationId,
    pub node: NodeId,
    pub state: CopyState,
    /// Consecutive failures, each within `STABLE_MS` after the start.
    pub failures: u32,
    /// The container that this copy replaces, until the new one is up.
    pub previous: Option<PreviousContainer>,
    pub health_failures: Option<HealthFailures>,
}

/// A previous container of a copy. It may run until its replacement is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreviousContainer {
    pub part: SubOperationId,
    pub token: u32,
    pub node: NodeId,
    /// It stays, with all connections, until its replacement has passed the health gate of a
    /// project. Since release 0.26.0.
    pub serves_alone: bool,
}

/// A kept run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    pub run: OperationId,
    pub session: SessionId,
    /// With the number of copies that the run began with.
    pub spec: RunSpec,
    pub places: PlacementConstraints,
    pub timeout_ms: u64,
    /// A user has stopped the run.
    pub stopped: bool,
    /// By their numbers. The last one is not released.
    pub copies: Vec<KeptCopy>,
    pub scaling: Option<Box<Scaling>>,
}

impl Kept {
    /// The copies that could never run again without their volumes on `node`.
    pub fn tied_to(&self, node: NodeId) -> impl Iterator<Item = (usize, &KeptCopy)> {
        let has_volumes = !self.volumes().is_empty();
        self.wanted().filter(move |(_, copy)| {
            has_volumes
                && copy.node == node
                && !matches!(copy.state, CopyState::Completed | CopyState::Exited { .. })
        })
    }

    /// The copies that are not released, with their numbers from 0.
    pub fn wanted(&self) -> impl Iterator<Item = (usize, &KeptCopy)> {
        self.copies.iter().enumerate().filter(|(_, copy)| copy.state != CopyState::Released)
    }

    /// Their number.
    pub fn count(&self) -> u16 {
        self.wanted().count() as u16
    }

    /// The name that users know the run by.
    pub fn name(&self) -> String {
        self.spec.name.clone().unwrap_or_else(|| self.run.to_string())
    }

    /// Whether a copy must be replaced now. Does not check whether a node is available for it.
    pub fn is_due(&self, copy: usize, now: LogTime) -> bool {
        !self.stopped
            && matches!(self.copies[copy].state, CopyState::Down { not_before, .. } if not_before <= now)
    }

    /// Approximate size in a message.
    pub fn bytes_about(&self) -> usize {
        let scaling = self.scaling.as_ref().map_or(0, |_| DECISIONS_MAX * 64);
        let container = self.spec.container.text_bytes() + self.spec.container.setup_bytes();
        1_024 + scaling + container + self.copies.len() * (TEXT_BYTES_MAX + 128)
    }

    /// A host port that every copy publishes. If there is one, a host can run only one copy.
    pub fn host_port(&self) -> Option<u16> {
        self.spec.container.ports.iter().find_map(|port| port.host_port)
    }

    /// A published port on which one of its containers has listened. Only for a plain run.
    pub(crate) fn listened_port(&self) -> Option<u16> {
        self.spec.container.labels.get(LISTENED_LABEL)?.parse().ok()
    }

    /// Returns whether the record has changed. Only a run with volumes is ever restored.
    pub(super) fn note_listener(&mut self, port: u16) -> bool {
        if self.service().is_some() || self.volumes().is_empty() || self.listened_port().is_some() {
            return false;
        }
        let mut container = self.spec.container.clone();
        container.labels.insert(LISTENED_LABEL.to_owned(), port.to_string());
        // A run beyond the size limit could not be restored.
        let fits = container.check().is_ok();
        if fits {
            self.spec.container = container;
        }
        fits
    }

    /// Nodes of the other copies that run or are starting.
    pub fn others(&self, copy: usize) -> impl Iterator<Item = NodeId> {
        let counts = |state: &CopyState| matches!(state, CopyState::Starting | CopyState::Up { .. });
        let others = self.copies.iter().enumerate().filter(move |(other, _)| *other != copy);
        others.filter(move |(_, other)| counts(&other.state)).map(|(_, other)| other.node)
    }

    /// Whether a copy's health check has failed again after a restart, so that another host should
    /// try. A copy that was assigned to a node by name stays there.
    pub fn ails_again(&self, copy: usize) -> bool {
        !self.stopped
            && self.is_up(copy)
            && self.places.on.len() != 1
            && self.copies[copy].health_failures.is_some_and(|failures| failures.count >= 2)
    }

    pub fn is_up(&self, copy: usize) -> bool {
        matches!(self.copies[copy].state, CopyState::Up { .. })
    }
}

impl KeptCopy {
    /// A further copy, which is due at once.
    pub(super) fn unplaced(part: SubOperationId, now: LogTime) -> Self {
        let state = CopyState::Down { why: "it waits for a node".to_owned(), not_before: now };
        Self { part, node: NO_NODE, state, failures: 0, previous: None, health_failures: None }
    }

    /// Whether it has ever had a node. If not, `node` and `part` refer to nothing.
    pub fn is_placed(&self) -> bool {
        self.node != NO_NODE
    }

    /// Whether its previous container serves in its place.
    pub fn is_relocating(&self) -> bool {
        self.previous.is_some_and(|previous| previous.serves_alone)
    }

    /// Whether the run cannot rely on this copy: it is starting, or has not been healthy since its
    /// last restart.
    pub(super) fn is_recovering(&self, now: LogTime) -> bool {
        self.state == CopyState::Starting
            || self.health_failures.is_some_and(|failures| {
                failures.recovering && now.0 < failures.last_restart.0 + RECOVERY_TIMEOUT_MS
            })
    }

    pub(super) fn was_restarted_recently(&self, now: LogTime) -> bool {
        self.health_failures.is_some_and(|failures| now.0 < failures.last_restart.0 + RESTART_GAP_MS)
    }

    pub(super) fn go_down(&mut self, why: String, now: LogTime) {
        let was_stable = matches!(self.state, CopyState::Up { since, .. } if now.0 >= since.0 + STABLE_MS);
        self.failures = if was_stable { 1 } else { self.failures.saturating_add(1) };
        let not_before = LogTime(now.0 + repair_pause_ms(self.failures));
        self.state = CopyState::Down { why, not_before };
    }
}

/// Before release 0.3.0 the format ended with `previous`, whose first byte is 0 or 1. A 2 in its
/// place means that `health_failures` comes first.
const HEALTH_FAILURES_FOLLOW: u8 = 2;
/// In place of the 1 before a `previous` that serves alone.
const PREVIOUS_SERVES_ALONE: u8 = 3;

impl Encode for KeptCopy {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.part.encode(encoder)?;
        self.node.encode(encoder)?;
        self.state.encode(encoder)?;
        self.failures.encode(encoder)?;
        if let Some(health_failures) = &self.health_failures {
            HEALTH_FAILURES_FOLLOW.encode(encoder)?;
            health_failures.encode(encoder)?;
        }
        let Some(PreviousContainer { part, token, node, serves_alone }) = self.previous else {
            return 0_u8.encode(encoder);
        };
        let first = if serves_alone { PREVIOUS_SERVES_ALONE } else { 1 };
        (first, part, token, node).encode(encoder)
    }
}

impl<Context> Decode<Context> for KeptCopy {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (part, node, state) = Decode::decode(decoder)?;
        let failures = Decode::decode(decoder)?;
        let (mut first, mut health_failures) = (u8::decode(decoder)?, None);
        if first == HEALTH_FAILURES_FOLLOW {
            health_failures = Some(Decode::decode(decoder)?);
            first = u8::decode(decoder)?;
        }
        let previous = match first {
            0 => None,
            1 | PREVIOUS_SERVES_ALONE => {
                let (part, token, node) = Decode::decode(decoder)?;
                Some(PreviousContainer { part, token, node, serves_alone: first == PREVIOUS_SERVES_ALONE })
            }
            other => {
                return Err(DecodeError::OtherString(format!("invalid byte {other} before `previous`")));
            }
        };
        Ok(Self { part, node, state, failures, previous, health_failures })
    }
}

bincode::impl_borrow_decode!(KeptCopy);

/// Before release 0.12.0, the byte of `stopped` was 0 or 1. This bit in it means that `scaling`
/// follows the copies.
const HAS_SCALING: u8 = 2;

impl Encode for Kept {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Self { run, session, spec, places, timeout_ms, stopped, copies, scaling } = self;
        let flags = u8::from(*stopped) | if scaling.is_some() { HAS_SCALING } else { 0 };
        (run, session, spec, places, timeout_ms, flags, copies).encode(encoder)?;
        scaling.iter().try_for_each(|scaling| scaling.encode(encoder))
    }
}

impl<Context> Decode<Context> for Kept {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (run, session, spec, places, timeout_ms) = Decode::decode(decoder)?;
        let (flags, copies): (u8, _) = Decode::decode(decoder)?;
        if flags > (1 | HAS_SCALING) {
            return Err(DecodeError::OtherString(format!("invalid byte {flags} for `stopped`")));
        }
        let scaling = if flags & HAS_SCALING != 0 { Some(Decode::decode(decoder)?) } else { None };
        Ok(Self { run, session, spec, places, timeout_ms, stopped: flags & 1 != 0, copies, scaling })
    }
}

bincode::impl_borrow_decode!(Kept);
