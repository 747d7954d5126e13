//! Requests and replies.

mod containers;
mod registries;

pub use containers::*;
pub use registries::*;
