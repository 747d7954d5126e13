//! Whole namespaces: all keys are in one partition, so one log orders all commands on them. Since
//! release 0.22.0.
//!
//! A leader runs commands on a copy of a [`Keyspace`], and only their [`Effect`]s enter the log.
//! Must never: run a command. Replicas of different releases could disagree about its result.

mod dump;
mod effect;
mod keyspace;
mod table;
mod trie;
mod value;

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests;

pub use self::effect::{DamagedEffects, Effect, Key, parts_of};
pub use self::keyspace::{DATABASES, Keyspace, Receipt, Restored};
pub use self::table::{Part, WholeChange, WholeCommand, WholeKeys};
pub use self::trie::{Item, Timed, Trie};
pub use self::value::{Collection, Entry, Expiry, Kind, Text, Value};
