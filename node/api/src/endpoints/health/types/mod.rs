//! Requests and replies.

mod dashboard;
mod events;
mod health;
mod incident;
mod metrics;
mod status;

pub use dashboard::*;
pub use events::*;
pub use health::*;
pub use incident::*;
pub use metrics::*;
pub use status::*;
