//! What the command line and the node share for the commands that run in the node's own process.

mod announcer;
mod error;
mod former_data;
mod placeholders;
mod restore;
pub mod signals;
mod targets;

pub use announcer::{Announcer, READY_LINE};
pub use error::{CliError, Exit};
pub use former_data::{PLACEHOLDER_LABEL, suffix_of_former_data};
pub use placeholders::PlaceholderList;
pub use restore::{RebuildSource, RestoreSource, RestoredFleet, TargetSurvey, open_file, unusable};
pub use targets::{
    Content, Operator, PointReader, REHEARSAL_WRITER, RebuildRequest, RebuildSurvey, TargetReader,
};
