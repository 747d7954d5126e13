//! What is on the engines, the runs that the fleet keeps up, and logins to registries.

mod credentials;
pub(super) mod engines;
mod entering;
mod output;
mod runs;
pub(super) mod volumes;
