//! What a connection uses: its namespace, how it reads, and what it has written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use longshore_core::{GroupId, Instant};
use longshore_model::control::{Consistency, WholeRecord};
use parking_lot::Mutex;

use super::floors::NamespaceFloors;
use super::slot_map::SlotMap;
use super::usage::NamespaceUsage;
use crate::fleet::ring::Rules;

/// For each group, the entry with the last write. `None`: it is not known.
pub(super) type Written = BTreeMap<GroupId, Option<u64>>;

/// The namespace and the read settings of one connection, and its own writes.
#[derive(Debug, Clone)]
pub(super) struct Scope {
    pub(super) namespace: Arc<str>,
    pub(super) floors: Arc<NamespaceFloors>,
    pub(super) usage: Arc<NamespaceUsage>,
    pub(super) rules: Rules,
    pub(super) whole: Option<WholeRecord>,
    /// All nodes run release 0.22.0 or later.
    pub(super) is_upgraded: bool,
    /// What the connection has asked for, instead of the namespace's consistency.
    pub(super) chosen: Option<Consistency>,
    /// The writes of the connection, for WAIT.
    pub(super) written: Arc<Mutex<Written>>,
    /// On the port for clients of Redis Cluster: which node serves which keys.
    pub(super) slots: Option<Arc<SlotMap>>,
    /// After READONLY: this node answers reads of keys that another one serves.
    pub(super) reads_any_slot: bool,
}

impl Scope {
    pub(super) fn consistency(&self) -> Consistency {
        self.chosen.unwrap_or(self.rules.consistency)
    }

    /// When a request that begins now stops waiting for its group.
    pub(super) fn deadline(&self) -> Instant {
        let own = self.whole.as_ref().map(|it| it.settings.write_timeout_ms);
        Instant::now() + Duration::from_millis(own.unwrap_or(self.rules.options.write_timeout_ms))
    }

    /// Whether commands on all keys cover this group. Clients of a cluster ask every node.
    pub(super) fn covers(&self, group: GroupId) -> bool {
        self.slots.as_ref().is_none_or(|slots| slots.other_owner(group).is_none())
    }

    /// The connection has changed keys of a group, in the entry with this index if that is known.
    pub(super) fn changed(&self, group: GroupId, index: Option<u64>) {
        longshore_core::mutant!("forget-own-writes" => return);
        self.floors.of(group).changed(index);
        self.written.lock().insert(group, index);
    }
}
