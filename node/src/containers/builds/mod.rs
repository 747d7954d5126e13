//! Build contexts: folders that clients sent to a node. They are stored as blobs for a while, and
//! copied to the nodes that build.
//!
//! [`Contexts`] stores those of this node and serves them to other nodes. [`BuildRunner`] gets a
//! context from any node that has it and runs the build on this node's engine. Contexts are not
//! replicated: the record of a build names its context by digest, and the context is kept until the
//! build has ended. The layers of images have a second [`Contexts`].
//!
//! Must never: give an engine bytes with a wrong digest, hold a whole context in memory, or keep
//! one forever.

mod building;
mod calls;
mod contexts;
mod fetching;
#[cfg(test)]
mod recorded_tests;
mod serving;
mod upload;

pub(crate) use building::BuildRunner;
pub(crate) use calls::BuildCall;
pub(crate) use contexts::{ContextError, Contexts};
pub(crate) use fetching::{ContextAvailability, ContextFetcher, FetchError, has_context};
pub(crate) use upload::Upload;
