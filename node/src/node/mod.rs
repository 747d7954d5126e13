//! The life of a node: start, run, stop.
//!
//! `Node::run` is the whole product except for the operating system, which it reaches through
//! [`Ports`](crate::ports::Ports).
//! Must never: reach the outside world without a port.

mod assemble;
mod error;
mod files;
mod founding;
mod ignored_settings;
mod intake;
mod restore;
mod run;
mod secure_api;
mod start;

pub use error::NodeError;
pub use restore::{CheckedSnapshot, Drive, RestoreError, check, restore};
pub use run::{Event, Exit, Node};
pub use start::Start;
