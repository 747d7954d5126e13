//! Reads Docker Compose files into a [`Project`].
//!
//! Must never: use the network, or accept a key and then ignore it in silence.

mod project;

pub use project::*;
