//! A map from the names of keys to their entries: a hash table, with an order on demand.
//!
//! Must never: let the order of [`Entries::unordered`] decide anything. It differs between
//! replicas.

use std::collections::{BTreeSet, btree_set};
use std::fmt;
use std::ops::Bound;
use std::sync::OnceLock;

use byteview::ByteView;
use indexmap::{Equivalent, IndexMap};

/// The name of a key. Up to 20 bytes are in the table itself, so that comparing them needs no other
/// memory.
pub(super) type KeyName = ByteView;

/// Tables with room for fewer keys do not shrink.
const SHRINK_MIN: usize = 16;

/// The entries of keys, by name. Each table has a random seed, so clients cannot choose colliding
/// keys.
#[derive(Clone)]
pub(super) struct Entries<V> {
    by_name: IndexMap<Name, V, foldhash::fast::RandomState>,
    /// Built by the first scan in key order, and kept up from then on. Redis clients never ask for
    /// this order, and a search tree would be the largest cost of their reads and writes.
    sorted: OnceLock<BTreeSet<KeyName>>,
}

/// Hashes like the bytes that it is searched by.
#[derive(Clone, PartialEq, Eq)]
struct Name(KeyName);

impl std::hash::Hash for Name {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.0[..].hash(hasher);
    }
}

impl Equivalent<Name> for [u8] {
    fn equivalent(&self, name: &Name) -> bool {
        *self == name.0[..]
    }
}

impl<V> Entries<V> {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&V> {
        self.by_name.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<(&KeyName, &mut V)> {
        self.by_name.get_key_value_mut(key).map(|(name, value)| (&name.0, value))
    }

    /// Returns the stored name, and the previous value.
    pub(super) fn insert(&mut self, key: &[u8], value: V) -> (&KeyName, Option<V>) {
        let (at, old) = match self.by_name.get_index_of(key) {
            Some(at) => (at, Some(std::mem::replace(&mut self.by_name[at], value))),
            None => {
                let name = KeyName::from(key);
                if let Some(sorted) = self.sorted.get_mut() {
                    sorted.insert(name.clone());
                }
                self.by_name.insert_full(Name(name), value)
            }
        };
        (&self.by_name.get_index(at).expect("it was just stored").0.0, old)
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<V> {
        let old = self.by_name.swap_remove(key)?;
        if let Some(sorted) = self.sorted.get_mut() {
            sorted.remove(key);
        }
        if self.by_name.capacity() > SHRINK_MIN.max(3 * self.len()) {
            self.by_name.shrink_to_fit();
        }
        Some(old)
    }

    pub(super) fn unordered(&self) -> impl Iterator<Item = (&KeyName, &V)> {
        self.by_name.iter().map(|(name, value)| (&name.0, value))
    }

    /// All entries in key order. O(n log n), and keeps no index.
    pub(super) fn sorted(&self) -> impl Iterator<Item = (&KeyName, &V)> {
        let names = self.unordered().map(|(name, _)| &name[..]);
        let shared = names.reduce(common_prefix).map_or(0, <[u8]>::len);
        // Most comparisons end at the rank, without a look at the names elsewhere in memory.
        let mut all: Vec<_> = self.unordered().map(|it| (rank(&it.0[shared..]), it)).collect();
        all.sort_unstable_by(|(a, (name_a, _)), (b, (name_b, _))| {
            a.cmp(b).then_with(|| name_a[..].cmp(&name_b[..]))
        });
        all.into_iter().map(|(_, entry)| entry)
    }

    /// The entries from a key on, in order. The first call takes O(n log n), later ones O(log n).
    pub(super) fn range_from(&self, from: Bound<&[u8]>) -> Range<'_, V> {
        let sorted = self.sorted.get_or_init(|| self.sorted().map(|(name, _)| name.clone()).collect());
        Range { names: sorted.range::<[u8], _>((from, Bound::Unbounded)), entries: self }
    }
}

fn common_prefix<'a>(a: &'a [u8], b: &'a [u8]) -> &'a [u8] {
    &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]
}

/// The first bytes as a number. A lower number means an earlier name.
fn rank(name: &[u8]) -> u128 {
    let mut first = [0; 16];
    first.iter_mut().zip(name).for_each(|(to, byte)| *to = *byte);
    u128::from_be_bytes(first)
}

/// See [`Entries::range_from`].
pub(super) struct Range<'a, V> {
    names: btree_set::Range<'a, KeyName>,
    entries: &'a Entries<V>,
}

impl<'a, V> Iterator for Range<'a, V> {
    type Item = (&'a KeyName, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let name = self.names.next()?;
        Some((name, self.entries.get(name).expect("the order has the names of the table")))
    }
}

impl<V> Default for Entries<V> {
    fn default() -> Self {
        Self { by_name: IndexMap::default(), sorted: OnceLock::new() }
    }
}

impl<V: PartialEq> PartialEq for Entries<V> {
    fn eq(&self, other: &Self) -> bool {
        self.by_name == other.by_name
    }
}

impl<V: Eq> Eq for Entries<V> {}

impl<V: fmt::Debug> fmt::Debug for Entries<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.sorted()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_an_ordered_map(steps in prop::collection::vec((0..8u8, 0..40u8), 0..300)) {
            let (mut entries, mut model) = (Entries::default(), BTreeMap::new());
            for (value, (action, key)) in steps.into_iter().enumerate() {
                // Both short and long names.
                let key = vec![key; usize::from(key) + 1];
                match action {
                    0..=3 => prop_assert_eq!(entries.insert(&key, value).1, model.insert(key, value)),
                    4..=6 => prop_assert_eq!(entries.remove(&key), model.remove(&key)),
                    _ => {
                        let found = entries.range_from(Bound::Included(&key)).map(|(_, value)| value);
                        prop_assert!(found.eq(model.range(key..).map(|(_, value)| value)));
                    }
                }
            }
            prop_assert!(entries.sorted().map(|(_, value)| value).eq(model.values()));
        }

        #[test]
        fn sorts_names_that_share_their_beginnings(
            names in prop::collection::btree_set("ab?(c{15})?[\0c]{0,4}", 0..30),
        ) {
            let mut entries = Entries::default();
            names.iter().rev().for_each(|name| _ = entries.insert(name.as_bytes(), name));
            prop_assert!(entries.sorted().map(|(_, name)| *name).eq(&names));
        }
    }

    #[test]
    fn emptied_table_returns_its_memory() {
        let mut entries = Entries::default();
        (0..10_000u32).for_each(|n| _ = entries.insert(&n.to_be_bytes(), n));
        (10..10_000u32).for_each(|n| assert_eq!(entries.remove(&n.to_be_bytes()), Some(n)));
        assert!(entries.by_name.capacity() <= 30, "{}", entries.by_name.capacity());
    }
}
