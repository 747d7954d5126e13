//! Requests and replies.

mod nodes;
mod recovery;
mod snapshot;
mod tokens;

pub use nodes::*;
pub use recovery::*;
pub use snapshot::*;
pub use tokens::*;
