//! Sessions as the unit of backup: their state, their recovery points, and the jobs that take a
//! point or bring volumes to another generation or node.
//!
//! A session's *stateful runs* are its kept runs with named volumes. They are on one node, its
//! *home*. Its *state* is a small map of keys and values that every point contains.
//!
//! A job consists of steps, each done by one node under a token. A restore, move or failover fills
//! new volumes, a new *generation*. Its *switch* is the one log entry that makes the runs use them.
//! No step before the switch changes the runs or their volumes, so a job can be given up at any
//! time. The replaced volumes are *retained* for a while, so that users can return to them.
//!
//! Docker cannot rename volumes. So a volume has a *given name*, by which users know it, and a name
//! *on the engine*, which differs in each generation.
//!
//! Invariants: a session has at most one job; a listed point was complete on its holders; a volume
//! that a run uses is not among the retained ones.

mod archive;
mod backup;
mod backup_changes;
mod choices;
mod command;
mod detaching;
mod encoding;
mod failover;
mod folder;
mod generations;
mod job;
mod jobs;
mod last_point;
mod leaving;
mod limits;
mod mirror;
mod mirror_changes;
mod mirror_leftovers;
mod mirror_takeover;
mod mounts;
mod names;
mod parting;
mod point;
mod protection;
mod reads;
mod record;
#[cfg(test)]
pub(crate) mod recorded_tests;
mod retention;
mod set_aside;
mod switch;
mod table;
#[cfg(test)]
mod tests;
mod wait;

pub(crate) use archive::unkept_run;
pub use backup::*;
pub use choices::*;
pub use command::{
    JobRequest, Report, SessionAnswer, SessionChange, SessionCommand, SessionError, SessionInfo, SessionRead,
    SessionReply, SessionUpdate,
};
pub use failover::{FAILOVERS_MAX, FAILOVERS_WITHIN_MS, FailoverChange, Stays, is_idle_epoch};
pub use folder::{DetachedFolder, FolderChange, FolderUpdate, returned_copy};
pub use generations::{VolumePlaces, is_external};
pub use job::{DataJob, EndedJob, FetchedPoint, JobId, JobProgress, Step, Task};
pub use last_point::{LastPoint, VolumeFate, volume_in_words};
pub use leaving::{FailoverView, common_home};
pub use limits::{Excess, RENAMING_BYTES, RUNS_BYTES_MAX, RUNS_MAX};
pub use mirror::*;
pub use mirror_takeover::NO_LOSS_MS;
pub use mounts::{rename_volume, volume_with, without_copying};
pub use names::explicit_names;
pub(crate) use names::generation_name;
pub use parting::Parting;
pub use point::{Holder, HolderState, POINTS_MAX, Point, PointChange, PointId, PointReason, is_far_smaller};
pub use protection::{
    BEFORE_UPDATE, DEFAULT_PAUSE_MS, DEFAULT_POLICY, Declaration, Origins, PAUSE_KEY, ScheduleOrigin,
    default_budget,
};
pub use record::*;
pub use set_aside::SetAside;
pub use table::Sessions;
pub use wait::{HostTiming, NOTICED_WITHIN_MS, Term, WAIT_MS, WAIT_USUAL_MS, Wait};
