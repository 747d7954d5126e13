//! Requests and replies.

mod attempt;
mod daily;
mod detached;
mod project_data;
mod projects;
mod rights;
mod settings;
mod usage;
mod way_out;
mod web;

pub use attempt::*;
pub use daily::*;
pub use detached::*;
pub use project_data::*;
pub use projects::*;
pub use rights::*;
pub use settings::*;
pub use usage::*;
pub use way_out::*;
pub use web::*;
