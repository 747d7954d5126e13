//! Tests under load whether a fleet is ready for production: what `longshore validate` does.
//!
//! The client decides and judges. Nodes send the load, in pieces of a few seconds, and all keys of
//! a validation expire. So nothing goes on, and nothing stays, if the client dies.
//!
//! Must never: pass a phase that has measured nothing, or change anything on an engine.

pub mod baseline;
mod capacity;
mod checkup;
mod failover;
mod fleet;
mod html;
mod load;
mod lock;
mod plan;
mod regression;
mod report;
mod run;
mod stats;
#[cfg(test)]
mod tests;
mod trends;
mod trial;
mod watch;

pub use fleet::Fleet;
pub use html::html;
pub use plan::{Phase, Plan, Profile};
pub use regression::compare;
pub use report::{Chart, Distribution, Measure, PhaseReport, REPORT_SCHEMA, Report, State, Verdict};
pub use run::validate;
pub use trial::Event;
