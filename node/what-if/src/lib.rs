//! Tells what a failure or a change would do to a fleet. See `docs/design/what-if.md`.
//!
//! Pure. Must never: decide where or whether something runs. It imagines hosts, and lets the rules
//! and the state machine of `longshore_model` act on copies of the applications.

mod answer;
mod course;
mod deploy;
mod findings;
mod fixes;
mod fleet;
mod fleet_wide;
mod outcome;
mod room;
pub mod sample;
mod scenario;
mod situation;
#[cfg(test)]
mod tests;
mod timing;

pub use self::answer::{answer, answer_for_each, host_losses};
pub use self::deploy::answer_for_deploy;
pub use self::findings::Limits;
pub use self::fleet::{Application, Fleet, Front, Group, Source, Supply, service_of};
pub use self::scenario::scenario;
pub use self::situation::Event;
