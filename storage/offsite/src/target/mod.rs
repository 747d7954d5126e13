//! One fleet's view of a target: its writers, points, packs and snapshots.

mod points;
mod prune;
mod requests;
mod snapshots;
mod writers;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::runtime::Instant;
use longshore_volumes::PackInfo;
use parking_lot::Mutex;

pub use self::points::{StoredPack, StoredPoint};
pub use self::prune::{Pruned, Pruning};
pub use self::snapshots::StoredSnapshot;
pub use self::writers::Findings;
use crate::error::TargetError;
use crate::layout::WriterId;
use crate::location::{Location, Place};
use crate::objects::Objects;
use crate::pace::Pace;

/// Most entries of a cache, some 50 MB. One that is full costs requests, and nothing else.
const CACHED_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetOptions {
    pub fleet: [u8; 16],
    pub writer: WriterId,
    /// All that is kept stays locked for at least this long.
    pub lock: Option<Duration>,
    /// Limits uploads. Downloads have no limit, since a restore is urgent.
    pub bytes_per_s: Option<u64>,
}

/// What saves requests.
#[derive(Default)]
struct Cache {
    /// The server's time when the marker was last seen.
    checked: Option<(u64, Instant)>,
    /// Ends of locks, by the hash of the key.
    locks: BTreeMap<[u8; 16], u64>,
    /// Roots that this writer is known to have, by key, with their packs once they were read.
    roots: BTreeMap<String, Option<Arc<[PackInfo]>>>,
}

/// A fleet's handle to one backup target. Clones share the caches and the rate limit, so keep one
/// for each target.
///
/// Calls repeat requests after passing errors. A dead or stalled server gives an error within 90 s.
/// Calls that write or delete first check the marker and the clock.
#[derive(Clone)]
pub struct Target {
    objects: Arc<dyn Objects>,
    options: TargetOptions,
    pace: Option<Pace>,
    with_deleted: bool,
    versions_fault: Arc<Mutex<Option<TargetError>>>,
    cache: Arc<Mutex<Cache>>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Target")
            .field("objects", &self.objects)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl Target {
    pub fn new(objects: Arc<dyn Objects>, options: TargetOptions) -> Self {
        Self {
            objects,
            options,
            pace: options.bytes_per_s.map(Pace::new),
            with_deleted: false,
            versions_fault: Arc::default(),
            cache: Arc::default(),
        }
    }

    /// Reads as after [`Self::with_deleted`], and cannot write. [`Self::markers`] names the fleets.
    pub fn reader(objects: Arc<dyn Objects>) -> Self {
        let options =
            TargetOptions { fleet: [0; 16], writer: WriterId::REHEARSAL, lock: None, bytes_per_s: None };
        Self::new(objects, options).with_deleted()
    }

    /// The same view of another fleet's backups.
    #[must_use]
    pub fn of_fleet(&self, fleet: [u8; 16]) -> Self {
        Self { options: TargetOptions { fleet, ..self.options }, ..self.clone() }
    }

    /// For a rebuild: writers, sessions, points and snapshots include those that have only older
    /// versions, and an object's first version counts before later ones. That includes points which
    /// retention has deleted; their packs may be gone. Writing and deleting do not change.
    #[must_use]
    pub fn with_deleted(self) -> Self {
        Self { with_deleted: true, versions_fault: Arc::default(), ..self }
    }

    /// What to tell the user if this view has given up on older versions.
    pub fn versions_warning(&self) -> Option<String> {
        let fault = self.versions_fault.lock().clone()?;
        Some(format!("only current objects can be read, and no deleted or overwritten ones: {fault}"))
    }

    /// The lifecycle configuration, in JSON, that removes old versions once their locks have ended.
    pub fn lifecycle_rule(location: &Location) -> String {
        // A valid prefix has nothing that JSON escapes.
        let prefix = match location.place() {
            Ok(Place::Bucket(address)) => address.prefix,
            _ => return r#"{"Rules":[]}"#.to_owned(),
        };
        let actions = r#""NoncurrentVersionExpiration":{"NoncurrentDays":1},"Expiration":{"ExpiredObjectDeleteMarker":true}"#;
        format!(
            r#"{{"Rules":[{{"ID":"longshore","Status":"Enabled","Filter":{{"Prefix":"{prefix}"}},{actions}}}]}}"#
        )
    }
}
