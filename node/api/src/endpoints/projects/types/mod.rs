//! Requests and replies.

mod daily;
mod project_data;
mod projects;

pub use daily::*;
pub use project_data::*;
pub use projects::*;
