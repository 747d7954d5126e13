//! Recovery after the loss of a majority: lists what the surviving nodes have, and restarts groups.
//!
//! ```text
//! survey  -> each node lists its replicas and the last entry of each
//! plan    -> which groups have lost their majority, and the best replica of each   (pure)
//! restart -> the control group restarts on the node with its best replica
//! ```
//!
//! Groups of the ring restart through the control group's log (`longshore_model::control::recovery`
//! and `crate::fleet::ring`). If the control group itself has lost its majority, the node with its
//! best replica restarts its process, and then restarts the control group before anything else.
//! Must never: restart a group that can still commit.

mod messages;
mod plan;
mod restart;
mod survey;

pub(crate) use messages::{RecoveryCall, RecoveryReply, Survey};
pub(crate) use plan::{LostGroup, best_replica, lost_groups};
pub(crate) use restart::{PendingRestart, RestartError, survey_nodes};
pub(crate) use survey::Surveyor;
