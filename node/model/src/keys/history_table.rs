//! The histories of a group's keys, in parts that a snapshot shares with the group.

use std::collections::BTreeMap;

use longshore_core::CowBox;
use longshore_core::ring::{PartitionId, partition_of};

use super::history::History;

/// Namespace and key.
pub(super) type Name = (String, Vec<u8>);

/// A clone copies no history. A later write copies only those of its own partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HistoryTable {
    /// None is empty, so that equal histories make equal tables.
    parts: BTreeMap<PartitionId, CowBox<BTreeMap<Name, History>>>,
}

impl HistoryTable {
    pub(super) fn get(&self, name: &Name) -> Option<&History> {
        self.parts.get(&partition_of(&name.1))?.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &Name) -> Option<&mut History> {
        self.parts.get_mut(&partition_of(&name.1))?.get_mut(name)
    }

    pub(super) fn contains(&self, name: &Name) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn get_or_insert_with(&mut self, name: Name, new: impl FnOnce() -> History) -> &mut History {
        self.parts.entry(partition_of(&name.1)).or_default().entry(name).or_insert_with(new)
    }

    /// In no useful order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, &History)> {
        self.parts.values().flat_map(|part| part.iter())
    }

    /// Removes the histories whose last change is in the entry `index` or before it, and shows each
    /// to `removed`.
    pub(super) fn remove_until(&mut self, index: u64, mut removed: impl FnMut(&Name, &History)) {
        let is_due = |history: &History| history.changed() <= index;
        self.parts.retain(|_, part| {
            // A change would copy a part that a snapshot shares.
            if part.values().any(is_due) {
                let due = part.extract_if(.., |_, history| is_due(history));
                due.for_each(|(name, history)| removed(&name, &history));
            }
            !part.is_empty()
        });
    }
}

impl FromIterator<(Name, History)> for HistoryTable {
    fn from_iter<I: IntoIterator<Item = (Name, History)>>(histories: I) -> Self {
        let mut table = Self::default();
        for (name, history) in histories {
            table.parts.entry(partition_of(&name.1)).or_default().insert(name, history);
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::{Base, Present};
    use super::*;

    fn name(number: u64) -> Name {
        ("cache".to_owned(), number.to_be_bytes().to_vec())
    }

    /// Each was last changed in the entry with its number.
    fn table(numbers: std::ops::Range<u64>) -> HistoryTable {
        let absent = Present { version: None, base: Base::Absent, expires: None };
        let history = |number| {
            let mut history = History::new(number, &absent);
            history.begin_change(number, &absent);
            history
        };
        numbers.map(|number| (name(number), history(number))).collect()
    }

    #[test]
    fn a_snapshot_keeps_sharing_the_histories_of_other_partitions() {
        let mut table = table(1..2_000);
        let snapshot = table.clone();
        table.get_mut(&name(7)).unwrap().version = Some(1);
        table.remove_until(1, |_, _| {});

        let is_copied =
            |(name, history): &(&Name, &History)| !std::ptr::eq(*history, snapshot.get(name).unwrap());
        let copied = table.iter().filter(is_copied).count();
        assert!((1..50).contains(&copied), "{copied}");
        assert_eq!(snapshot, self::table(1..2_000));
    }

    #[test]
    fn a_table_after_removals_equals_one_that_never_had_them() {
        let mut shrunk = table(1..100);
        let mut removed = 0;
        shrunk.remove_until(89, |_, _| removed += 1);
        assert_eq!((shrunk, removed), (table(90..100), 89));
    }
}
