//! Tests that every working [`ContainerEngine`](super::ContainerEngine) must pass. The fake runs
//! them in this crate's tests, Docker itself in the end-to-end tests.
//!
//! A failure panics with an explanation. The tests wait for conditions and do not depend on timing.

mod archives;
mod builds;
mod changes;
mod containers;
mod images;
mod output;
mod scripts;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use longshore_model::image::ImageReference;

pub use archives::archives_conform;
pub use builds::{BuildFixture, buildkit_conforms, builds_conform, checked_builds_conform, context_of};
pub use containers::Suite;
pub use containers::{ContainerFixture, containers_conform};
pub use images::{Fixture, conforms};
pub use scripts::STOPS_ON_TERM;
pub use scripts::{commands, programs};

use super::OnProgress;

fn ignore() -> OnProgress {
    Arc::new(|_| {})
}

fn parse(text: &str) -> ImageReference {
    text.parse().unwrap_or_else(|error| panic!("{text:?} should be valid: {error}"))
}
