//! Copies of recovery points outside the fleet. Since release 0.21.0.
//!
//! The control group has the [`Targets`]. What a session copies, and when it last did, is in its own
//! record: see [`crate::sessions::Backup`].

#[cfg(test)]
mod recorded_tests;
mod retention;
mod targets;

pub use retention::Retention;
pub use targets::*;
