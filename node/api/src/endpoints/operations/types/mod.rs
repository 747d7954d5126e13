//! Requests and replies.

mod builds;
mod operations;

pub use builds::*;
pub use operations::*;
