//! Operations: one Docker action, split into sub-operations (also called parts). Each part is one
//! piece of work on one node, under a lease.
//!
//! Docker does not support fencing tokens, so each attempt at a part has a lease and a token (its
//! number). The node stops the work when the lease expires by its own clock, measured from before
//! it requested the lease. Another attempt may start only after the lease and a grace period have
//! passed in log time. The same node may start it at once in a new incarnation: the lock on its
//! data folder proves that the old process, and its connection to the engine, are gone.
//!
//! Invariants: at most one attempt at a part holds the lease; an ended part never changes; an
//! operation has ended exactly when all its parts have; every operation on record has at least one
//! part.

pub mod command;
mod id;
mod kept;
pub mod kind;
pub mod listing;
pub mod load;
mod origin;
mod pins;
pub mod placement;
pub mod record;
mod rehome;
mod requester;
mod resize;
mod services;
mod snapshot;
pub mod table;
mod trace;
pub mod upkeep;
mod volumes;

#[cfg(test)]
mod probe_tests;
#[cfg(test)]
mod recorded_tests;

pub use crate::build::{BuildArg, BuildContext, BuildError, BuildKit, BuildSecret, BuildSpec, Builder};
pub use command::{OperationCommand, OperationReply};
pub use id::{OperationId, SESSION_BYTES_MAX, SessionId, SessionNameError, SubOperationId};
pub use kept::{
    CopyState, HealthFailures, KEPT_COPIES_MAX, KEPT_MAX, Kept, KeptCopy, PreviousContainer,
    REPAIR_PAUSE_MAX_MS, repair_pause_ms,
};
pub use kind::*;
pub use listing::{OperationFilter, OperationPage};
pub use origin::{CopyId, NEXT_SUFFIX, Origin};
pub use placement::{Part, SkippedNode};
pub use record::*;
pub(crate) use rehome::POSITION_SHIFT;
pub use rehome::RunPlan;
pub use requester::{Client, PolicyResult, Requester};
pub use resize::{ScaleChange, Site};
pub(crate) use services::Occasion;
pub use table::{CancelError, ClaimReply, Operations, SUBS_MAX, Submission, SubmitError};
pub use trace::{TraceParent, TraceParentError};
pub use upkeep::{CopyNews, Move, Replaced, UpkeepChange, UpkeepError, Verdict};
