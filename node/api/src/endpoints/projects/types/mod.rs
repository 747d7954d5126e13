//! Requests and replies.

mod project_data;
mod projects;

pub use project_data::*;
pub use projects::*;
