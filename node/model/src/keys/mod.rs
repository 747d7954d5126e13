//! Strongly consistent keys in a group's state: commands, reads and limits.
//!
//! The hash of a key selects its partition. Within a partition, keys are ordered by (namespace,
//! key). Each write gives the key a higher version, even after a deletion. A time to live counts in
//! log time: once it has passed, reads and conditions treat the key as absent, and a sweep in the
//! log removes it. Must never: decide by anything except command, state and log time.

mod by_version;
pub mod command;
mod encoding;
mod entries;
mod eviction;
mod history;
mod history_table;
pub mod limits;
mod merge;
pub mod scan;
mod shard;
pub(crate) mod snapshot;
pub mod table;

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod scan_tests;
#[cfg(test)]
mod table_tests;

pub use by_version::{VersionPage, VersionScan};
pub use command::{Condition, Expiring, KeyCommand, KeyReply, Lifetime};
pub use eviction::{Choice, Evicts, Share, Victim};
pub use history::{Observed, Stamp};
pub use limits::KeyError;
pub use merge::{LocalChange, LocalWrite};
pub use scan::{Page, PageEntry, Scan, StoredValue};
pub use table::{KeyStats, Keys, PartitionStats};
