//! Shows forecasts and simulated runs to people: as sentences, as tables, and as a timeline.

mod host_loss;
mod page;
pub mod timeline;
pub mod words;

pub use self::host_loss::{ProjectFacts, host_loss};
pub use self::page::page;
