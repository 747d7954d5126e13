//! A value that is computed again only when its inputs have changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use longshore_core::GroupId;
use parking_lot::Mutex;

pub(crate) struct Derived<Basis, Value>(Mutex<Option<(Basis, Arc<Value>)>>);

impl<Basis, Value> Default for Derived<Basis, Value> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Basis: PartialEq, Value> Derived<Basis, Value> {
    /// `compute` runs without a lock, and may see something newer than `basis`.
    pub(crate) fn get(&self, basis: Basis, compute: impl FnOnce() -> Value) -> Arc<Value> {
        if let Some((_, value)) = self.0.lock().as_ref().filter(|(known, _)| *known == basis) {
            return Arc::clone(value);
        }
        let value = Arc::new(compute());
        *self.0.lock() = Some((basis, Arc::clone(&value)));
        value
    }
}

/// One such value for each group.
pub(crate) struct DerivedByGroup<Basis, Value>(Mutex<BTreeMap<GroupId, Arc<Derived<Basis, Value>>>>);

impl<Basis, Value> Default for DerivedByGroup<Basis, Value> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Basis, Value> DerivedByGroup<Basis, Value> {
    pub(crate) fn of(&self, group: GroupId) -> Arc<Derived<Basis, Value>> {
        Arc::clone(self.0.lock().entry(group).or_default())
    }
}
