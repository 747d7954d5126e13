//! Requests and replies.

mod events;
mod health;
mod metrics;
mod status;

pub use events::*;
pub use health::*;
pub use metrics::*;
pub use status::*;
