//! The records of whole namespaces: where each is, and how much memory it has reserved. Since
//! release 0.22.0.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};
use longshore_core::GroupId;
use longshore_core::ring::{GroupCount, PartitionId, partition_of};

use super::cache::{WRITE_TIMEOUT_MS, WRITE_TIMEOUTS_MS};
use super::namespaces::{Eviction, NAMESPACES_MAX, Namespaces, invalid};
use super::reply::{Refusal, RefusalKind};
use crate::keys::limits::{GROUP_BYTES_MAX, check_namespace};

const BYTES_MIN: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct WholeSettings {
    pub bytes_max: u64,
    pub eviction: Eviction,
    /// Keys without an expiry are never evicted.
    pub evicts_only_expiring: bool,
    pub write_timeout_ms: u64,
}

/// Redis's `maxmemory-policy`, with whether it spares keys without an expiry. Where Redis may take
/// any key, the least recently used one will do.
const POLICIES: [(&str, Eviction, bool); 8] = [
    ("noeviction", Eviction::Never, false),
    ("allkeys-lru", Eviction::Lru, false),
    ("allkeys-lfu", Eviction::Lfu, false),
    ("allkeys-random", Eviction::Lru, false),
    ("volatile-lru", Eviction::Lru, true),
    ("volatile-lfu", Eviction::Lfu, true),
    ("volatile-random", Eviction::Lru, true),
    ("volatile-ttl", Eviction::Ttl, true),
];

impl WholeSettings {
    /// `None`: Redis has no policy of that name.
    pub fn with_policy(self, name: &str) -> Option<Self> {
        let (_, eviction, evicts_only_expiring) = POLICIES.into_iter().find(|it| it.0 == name)?;
        Some(Self { eviction, evicts_only_expiring, ..self })
    }

    /// In Redis's words.
    pub fn policy(self) -> &'static str {
        let alike = POLICIES.into_iter().filter(|it| it.1 == self.eviction);
        alike.min_by_key(|it| it.2 != self.evicts_only_expiring).map_or("", |it| it.0)
    }
}

/// Like Redis, it evicts nothing.
impl Default for WholeSettings {
    fn default() -> Self {
        Self {
            bytes_max: 128 << 20,
            eviction: Eviction::Never,
            evicts_only_expiring: false,
            write_timeout_ms: WRITE_TIMEOUT_MS,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct WholeRecord {
    /// It never changes.
    pub partition: PartitionId,
    pub settings: WholeSettings,
    /// The project whose service it is.
    pub project: Option<String>,
}

/// Creates, changes or removes a record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Reservation {
    pub name: String,
    /// Must be that of the record.
    pub project: Option<String>,
    /// `None` removes it.
    pub settings: Option<WholeSettings>,
}

/// Part of the control group's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct WholeNamespaces(BTreeMap<String, WholeRecord>);

impl std::ops::Deref for WholeNamespaces {
    type Target = BTreeMap<String, WholeRecord>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

fn taken(name: &str) -> Refusal {
    Refusal::new(RefusalKind::Conflict, format!("namespace {name} has another use"))
}

impl WholeNamespaces {
    pub(super) fn check_free(&self, name: &str) -> Result<(), Refusal> {
        if self.contains_key(name) { Err(taken(name)) } else { Ok(()) }
    }

    /// `others`: the namespaces that are spread over all groups.
    ///
    /// # Errors
    /// If the name is taken, the settings are invalid, or there is no room.
    pub fn reserve(
        &mut self,
        reservation: Reservation,
        others: &Namespaces,
        groups: GroupCount,
    ) -> Result<(), Refusal> {
        let Reservation { name, project, settings } = reservation;
        check_namespace(&name).map_err(|error| invalid(error.to_string()))?;
        if others.get(&name).is_some() || self.get(&name).is_some_and(|it| it.project != project) {
            return Err(taken(&name));
        }
        let Some(settings) = settings else {
            self.0.remove(&name);
            return Ok(());
        };
        if !(BYTES_MIN..=GROUP_BYTES_MAX).contains(&settings.bytes_max) {
            return Err(invalid("the memory of a whole namespace is 1 to 256 MiB".to_owned()));
        }
        if !WRITE_TIMEOUTS_MS.contains(&settings.write_timeout_ms) {
            return Err(invalid("the write timeout is 100ms to 1m".to_owned()));
        }
        let partition = self.place(&name, settings.bytes_max, groups)?;
        self.0.insert(name, WholeRecord { partition, settings, project });
        Ok(())
    }

    fn place(&self, name: &str, bytes: u64, groups: GroupCount) -> Result<PartitionId, Refusal> {
        let reserved = |group: &GroupId| -> u64 {
            let others =
                self.iter().filter(|(other, it)| *other != name && groups.group_of(it.partition) == *group);
            others.map(|(_, it)| it.settings.bytes_max).sum()
        };
        // The name spreads them within a group, for a restore with more groups.
        let emptiest = || {
            let mut all = groups.partitions_of(groups.groups().min_by_key(reserved)?)?;
            all.nth(usize::from(partition_of(name.as_bytes()).0) % all.len()).map(PartitionId)
        };
        let partition = self
            .get(name)
            .map(|it| it.partition)
            .or_else(|| emptiest().filter(|_| self.len() < NAMESPACES_MAX));
        let free = partition.map_or(0, |it| GROUP_BYTES_MAX.saturating_sub(reserved(&groups.group_of(it))));
        partition.filter(|_| bytes <= free).ok_or_else(|| {
            let (needed, free) = (bytes.div_ceil(1 << 20), free >> 20);
            Refusal::new(
                RefusalKind::Conflict,
                format!("namespace {name} needs {needed} MiB, and there is room for {free} MiB"),
            )
        })
    }
}
