//! Requests and replies.

mod keys;
mod namespaces;

pub use keys::*;
pub use namespaces::*;
