//! The record of a job: what it is for, its steps, and how far it is.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::NodeId;
use longshore_core::machine::LogTime;

use super::point::{Point, PointReason};
use super::record::Consistency;
use crate::added::Added;
use crate::operations::OperationId;

/// The place in the log at which a job began.
pub type JobId = OperationId;

/// What a job is for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Task {
    /// Takes a recovery point.
    Point { reason: PointReason, label: Option<String>, consistency: Consistency },
    /// Gives holders a point that a client has sent to the target.
    Import,
    /// Replaces the session's volumes, runs and state by those of a point.
    Restore,
    /// Makes a new session from the point of another one.
    Copy,
    /// Like `Copy`, but the new session has no way out to the network, and is removed once it is
    /// healthy.
    Test,
    /// Brings the session to another node, and loses nothing.
    Move,
    /// Restores a point on another node. `is_off`: an operator has confirmed that the home is off.
    /// Otherwise the home must confirm that it has stopped the containers.
    Failover { is_off: bool },
    /// Returns to a generation that a switch has replaced.
    Undo,
    /// A failover that switches once this epoch of the home's lease is closed. Since release
    /// 0.11.0.
    AutoFailover { epoch: u64 },
    /// Imports a point from a target. Since release 0.21.0.
    Fetch(FetchedPoint),
    /// Imports a retained generation as a point. Since release 0.26.0.
    Save,
}

/// A point in a backup target, such as a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct FetchedPoint {
    pub target: String,
    pub unix_ms: u64,
    /// The point's id in the fleet that has taken it.
    pub id: String,
}

/// A step of a job. The *home* is the node with the session's volumes, and the *target* is the node
/// that gets the new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    /// The home reads the volumes, and the holders store them.
    Capture,
    /// The holders copy an imported point.
    Spread,
    /// The target checks point, images, room and ports.
    Validate,
    /// The target writes new volumes, and reads them back.
    Fill,
    /// The home stops the containers. For a move, it then takes a last point.
    Stop,
    /// The target writes what that last point has changed.
    CatchUp,
    /// One entry of the log replaces runs, volumes and state.
    Switch,
    /// The target waits until the containers have passed the health gate.
    Verify,
    /// The target waits until the home's lease is closed. Since release 0.11.0.
    Fence,
}

/// How far a step is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct JobProgress {
    /// What it does, such as `reading pgdata`.
    pub doing: String,
    /// Both are 0 if it copies nothing.
    pub done_bytes: u64,
    pub total_bytes: u64,
    pub bytes_per_s: u64,
}

/// An unfinished job.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DataJob {
    pub id: JobId,
    pub task: Task,
    pub step: Step,
    pub began: LogTime,
    /// The stateful runs when the job began, or since its switch.
    pub runs: Vec<OperationId>,
    /// The node of `runs`.
    pub home: Option<NodeId>,
    /// The version of the session's state when the job began.
    pub version: u64,
    /// The node that gets the data.
    pub target: NodeId,
    /// The job is a failover that no operator has asked for, so `--max-loss` applies.
    pub is_bounded: Added<bool, 2>,
    /// It is a move on the same host, which brings volumes into a mirrored image or out of one.
    /// Since release 0.30.0.
    pub is_conversion: Added<bool, 3>,
    /// It is a move to the mirror, which copies nothing. Since release 0.30.0.
    pub is_swap: Added<bool, 4>,
    /// The fleet has chosen the target, and may choose another one.
    pub may_retarget: bool,
    /// The point that is restored. For a new point: the one whose packs it may share.
    pub source: Option<Point>,
    /// What a move has read while the containers ran. It is never listed among the points.
    pub draft: Option<Point>,
    /// Identifies the present attempt. It rises with every claim and every step, so that late
    /// reports of earlier attempts are refused.
    pub token: u32,
    /// Failed attempts so far.
    pub failures: u32,
    /// No node may claim the step before this time.
    pub not_before: LogTime,
    pub last_error: Option<String>,
    pub progress: JobProgress,
    /// The containers are stopped for this job: nothing starts or replaces them.
    pub holds_runs: bool,
    /// The new volumes on the target: their names on the engine, by their given names.
    pub staged: BTreeMap<String, String>,
}

/// The result of a job.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EndedJob {
    pub id: JobId,
    pub task: Task,
    pub step: Step,
    pub target: NodeId,
    pub ended: LogTime,
    pub took_ms: u64,
    /// See [`DataJob::is_conversion`]. Since release 0.30.0.
    pub is_conversion: Added<bool, 2>,
    pub error: Option<String>,
}

impl Task {
    /// All its steps, in order.
    pub fn steps(&self) -> &'static [Step] {
        use Step::*;
        match self {
            Self::Point { .. } => &[Capture],
            Self::Import | Self::Fetch(_) | Self::Save => &[Spread],
            Self::Restore | Self::Copy | Self::Test | Self::Failover { .. } => {
                &[Validate, Fill, Stop, Switch, Verify]
            }
            Self::Move => &[Capture, Validate, Fill, Stop, CatchUp, Switch, Verify],
            Self::Undo => &[Validate, Stop, Switch, Verify],
            Self::AutoFailover { .. } => &[Validate, Fill, Fence, Switch, Verify],
        }
    }

    /// Whether the job keeps the containers stopped from its beginning. A host that was off must
    /// not start its containers if it returns before the switch.
    pub(super) fn holds_throughout(&self) -> bool {
        matches!(self, Self::Failover { is_off: true } | Self::AutoFailover { .. })
    }

    /// Whether nodes before release 0.21.0 cannot decode this task.
    pub(super) fn is_of_0_21(&self) -> bool {
        matches!(
            self,
            Self::Fetch(_)
                | Self::Point { consistency: Consistency::Clone, .. }
                | Self::Point { reason: PointReason::Deploy(_), .. }
        )
    }

    pub fn is_failover(&self) -> bool {
        matches!(self, Self::Failover { .. } | Self::AutoFailover { .. })
    }

    /// What messages call the task.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Point { .. } | Self::Save => "point",
            Self::Import | Self::Fetch(_) => "import",
            Self::Restore | Self::Copy => "restore",
            Self::Test => "test",
            Self::Move => "move",
            Self::Failover { .. } | Self::AutoFailover { .. } => "failover",
            Self::Undo => "undo",
        }
    }
}

impl DataJob {
    /// The node that does the present step.
    pub fn node(&self) -> NodeId {
        match self.step {
            Step::Capture | Step::Stop => self.home.unwrap_or(self.target),
            _ => self.target,
        }
    }

    /// Whether the job has switched, and only waits for the new containers to start.
    pub fn awaits_start(&self) -> bool {
        self.step == Step::Verify && !self.holds_runs
    }

    /// Whether it can still begin again on another target.
    pub fn can_retarget(&self) -> bool {
        let has_only_one_target = *self.is_conversion || self.is_promotion();
        let has_changed_nothing = matches!(self.step, Step::Validate | Step::Fill | Step::Fence);
        self.may_retarget && has_changed_nothing && !has_only_one_target
    }

    /// Whether it is a failover or a move to the mirror. That needs no point.
    pub fn is_promotion(&self) -> bool {
        *self.is_swap || (self.task.is_failover() && self.source.is_none())
    }

    /// Whether it is a move that copies the data by way of a point.
    pub fn is_copying_move(&self) -> bool {
        self.task == Task::Move && !*self.is_swap
    }

    /// Whether its switch keeps the present data and state, and returns to no earlier time.
    pub(super) fn keeps_the_data(&self) -> bool {
        self.task == Task::Move || self.is_promotion()
    }

    /// Whether there are containers that must be stopped before the switch.
    pub(super) fn needs_stop(&self) -> bool {
        // Planted bug: the new containers start while the old ones still run.
        longshore_core::mutant!("switch-without-a-stop" => return false);
        !self.runs.is_empty() && !self.task.holds_throughout()
    }
}
