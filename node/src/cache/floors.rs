//! What the sessions of this node have seen.
//!
//! A *floor* is the index up to which a replica must have applied the log of its group before it
//! may answer. So a session sees its own writes, and never goes back in time. All connections of
//! this node to a namespace share its floors, since the clients' pools switch connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use longshore_core::GroupId;
use parking_lot::Mutex;

use super::reads::Need;

/// Number of groups in the largest ring.
pub(super) const GROUPS_MAX: usize = 256;
/// Namespaces above this number are forgotten once no connection uses them.
const NAMESPACES_MAX: usize = 4_096;

/// The floors of each namespace.
#[derive(Debug, Default)]
pub(super) struct Floors {
    by_name: Mutex<BTreeMap<String, Arc<NamespaceFloors>>>,
    has_forgotten: AtomicBool,
}

#[derive(Debug)]
pub(super) struct NamespaceFloors(Box<[Floor]>);

/// The floor of one group.
#[derive(Debug)]
pub(super) struct Floor {
    index: AtomicU64,
    /// How often a session has seen a state whose index is not known. Begins with 1: this node may
    /// have been away for long.
    marks: AtomicU64,
    /// The marks that the index covers.
    covered: AtomicU64,
}

impl Default for Floor {
    fn default() -> Self {
        Self { index: AtomicU64::new(0), marks: AtomicU64::new(1), covered: AtomicU64::new(0) }
    }
}

impl Floors {
    pub(super) fn of(&self, namespace: &str) -> Arc<NamespaceFloors> {
        let mut all = self.by_name.lock();
        if let Some(known) = all.get(namespace) {
            return Arc::clone(known);
        }
        if all.len() >= NAMESPACES_MAX {
            all.retain(|_, floors| Arc::strong_count(floors) > 1);
            self.has_forgotten.store(true, Ordering::Relaxed);
        }
        let floors = Arc::new(NamespaceFloors((0..GROUPS_MAX).map(|_| Floor::default()).collect()));
        if self.has_forgotten.load(Ordering::Relaxed) {
            floors.0.iter().for_each(Floor::read_elsewhere);
        }
        all.insert(namespace.to_owned(), Arc::clone(&floors));
        floors
    }
}

impl NamespaceFloors {
    /// The index of a group's floor, if it is known. It is not before the first read: a session may
    /// have used the group before this node restarted.
    pub(super) fn known(&self, group: GroupId) -> Option<u64> {
        let floor = self.of(group);
        (!floor.needs_barrier(|| false)).then(|| floor.index())
    }

    pub(super) fn of(&self, group: GroupId) -> &Floor {
        &self.0[group.0 as usize % GROUPS_MAX]
    }
}

impl Floor {
    pub(super) fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    pub(super) fn raise(&self, index: u64) {
        self.index.fetch_max(index, Ordering::AcqRel);
    }

    /// A session has changed a key, in the entry with this index if that is known.
    pub(super) fn changed(&self, index: Option<u64>) {
        match index {
            Some(index) => self.raise(index),
            None => self.read_elsewhere(),
        }
    }

    /// A session has seen a state whose index is not known.
    pub(super) fn read_elsewhere(&self) {
        self.marks.fetch_add(1, Ordering::AcqRel);
    }

    pub(super) fn marks(&self) -> u64 {
        self.marks.load(Ordering::Acquire)
    }

    /// Whether a replica must first catch up with the whole group, although it has the index.
    /// `has_passed_one`: whether it has since the node started, which covers the first mark.
    pub(super) fn needs_barrier(&self, has_passed_one: impl FnOnce() -> bool) -> bool {
        let marks = self.marks();
        self.covered.load(Ordering::Acquire) < marks && !(marks == 1 && has_passed_one())
    }

    /// For [`Self::after_read`]. Call it before the need of the read is decided.
    pub(super) fn before_read(&self) -> (u64, u64) {
        (self.marks(), self.index())
    }

    /// A replica that met `need` has answered, after it had applied `index`.
    pub(super) fn after_read(&self, (marks, wanted): (u64, u64), need: Need, index: u64) {
        if !matches!(need, Need::AgeMs(_)) {
            if wanted > index {
                // It has passed a barrier instead, so the floor was that of a wrong token.
                let _ = self.index.compare_exchange(wanted, index, Ordering::AcqRel, Ordering::Acquire);
            }
            self.covered.fetch_max(marks, Ordering::AcqRel);
        }
        self.raise(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floors_only_rise_and_are_shared_within_a_namespace() {
        let floors = Floors::default();
        let (one, same, other) = (floors.of("a"), floors.of("a"), floors.of("b"));
        one.of(GroupId(256)).raise(7);
        one.of(GroupId(256)).raise(3);
        assert_eq!((same.of(GroupId(256)).index(), other.of(GroupId(256)).index()), (7, 0));
        let floor = one.of(GroupId(1));
        assert!(floor.needs_barrier(|| false) && !floor.needs_barrier(|| true), "it may have been away");
        floor.after_read(floor.before_read(), Need::Barrier, 10);
        assert!(!floor.needs_barrier(|| false) && floor.index() == 10);
        let before = floor.before_read();
        same.of(GroupId(1)).read_elsewhere();
        floor.after_read(before, Need::Barrier, 11);
        floor.after_read(floor.before_read(), Need::AgeMs(None), 11);
        assert!(floor.needs_barrier(|| true), "the barrier began before the read");
        floor.raise(1_000);
        floor.after_read(floor.before_read(), Need::Index(1_000), 12);
        assert_eq!(floor.index(), 12, "there is no entry 1000");
    }

    #[test]
    fn unused_namespaces_are_forgotten() {
        let floors = Floors::default();
        let used = floors.of("used");
        used.of(GroupId(1)).raise(5);
        (0..2 * NAMESPACES_MAX).for_each(|n| drop(floors.of(&n.to_string())));
        assert!(floors.by_name.lock().len() <= NAMESPACES_MAX + 1);
        assert_eq!(floors.of("used").of(GroupId(1)).index(), 5);
        assert!(floors.of("0").of(GroupId(1)).needs_barrier(|| true), "what it had seen is not known");
    }
}
