//! A value that is computed again only when its inputs have changed.

use std::sync::Arc;

use parking_lot::Mutex;

pub(super) struct Derived<Basis, Value>(Mutex<Option<(Basis, Arc<Value>)>>);

impl<Basis, Value> Default for Derived<Basis, Value> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Basis: PartialEq, Value> Derived<Basis, Value> {
    /// `compute` runs without a lock, and may see something newer than `basis`.
    pub(super) fn get(&self, basis: Basis, compute: impl FnOnce() -> Value) -> Arc<Value> {
        if let Some((_, value)) = self.0.lock().as_ref().filter(|(known, _)| *known == basis) {
            return Arc::clone(value);
        }
        let value = Arc::new(compute());
        *self.0.lock() = Some((basis, Arc::clone(&value)));
        value
    }
}
