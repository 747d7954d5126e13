//! Redis's commands: their grammar, their replies, and what they do to a whole namespace.
//!
//! A [`Draft`] runs [`Call`]s on a copy of a keyspace, and collects the effects for the log.
//! Scripts run behind [`lua::Interpreter`].
//!
//! Must never: know about nodes, groups or connections.

pub mod arguments;
mod calls;
pub mod commands;
mod data;
mod draft;
mod float;
pub mod glob;
mod http_keys;
pub mod lua;
pub mod reply;
mod restoring;
mod room;
mod scripts;
#[cfg(test)]
mod tests;
mod work;

pub use self::draft::{Activity, Clock, Draft, EFFECTS_BYTES_MAX};
pub use self::work::{Call, KeyAnswer, KeyWork, Sizes, Step, Ticket, Unit, Watch, Words, Work};
