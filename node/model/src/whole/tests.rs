//! The trie beside a `BTreeMap`, and writes through snapshots.

use std::collections::{BTreeMap, BTreeSet};

use longshore_core::machine::LogTime;
use longshore_core::ring::{PartitionId, PartitionRange};
use proptest::prelude::*;

use super::*;
use crate::blocks::{BlockReader, BlockWriter};

impl Timed for u64 {
    fn time(&self) -> Option<u64> {
        self.is_multiple_of(2).then_some(*self)
    }
}

pub(super) fn stream(effects: &[Effect<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    effects.iter().for_each(|it| it.write(&mut out));
    out
}

pub(super) fn snapshot(keys: &WholeKeys) -> Vec<u8> {
    let mut out = BlockWriter::new(&[]);
    keys.write(&mut out);
    out.finish()
}

pub(super) fn restore(bytes: &[u8]) -> Result<WholeKeys, crate::blocks::BlockError> {
    WholeKeys::read(PartitionRange::new(0..=255).unwrap(), &mut BlockReader::new(&[], bytes))
}

pub(super) fn write(
    keys: &mut WholeKeys,
    (after, id): (u64, u64),
    (number, is_last): (u32, bool),
    effects: &[u8],
) -> bool {
    let change = WholeChange::Write(Part { id, after, number, is_last, effects: effects.to_vec().into() });
    keys.apply(PartitionId(7), WholeCommand { namespace: "ns".into(), change })
}

#[test]
fn staged_write_takes_effect_with_its_last_part_and_survives_snapshots() {
    let (names, text) = (Vec::from_iter((0..4_000_u32).map(u32::to_le_bytes)), vec![7; 700_000]);
    let mut effects = vec![Effect::Set {
        key: (1, b"text"),
        text: &text,
        expiry: Some(Expiry { at: LogTime(5), unix_ms: 6 }),
    }];
    for some in names.chunks(1_000) {
        effects.push(Effect::Elements {
            key: (0, b"set"),
            kind: Kind::Set,
            elements: some.iter().map(|it| (&it[..], Some(&[][..]))).collect(),
        });
    }
    let (effects, mut keys) = (stream(&effects), WholeKeys::default());
    assert_eq!(parts_of(&effects).len(), 3);
    for (number, part) in (0..).zip(parts_of(&effects)) {
        assert_eq!(keys.get("ns").map_or(0, Keyspace::bytes), 0);
        assert!(!write(&mut keys, (0, 9), (number + 1, true), part), "a part is missing");
        assert!(write(&mut keys, (0, 9), (number, number == 2), part));
        assert_eq!(restore(&snapshot(&keys)).unwrap(), keys);
    }
    assert!(keys.get("ns").unwrap().bytes() > 1_000_000);
    let delete = stream(&[Effect::Delete { key: (0, b"set") }, Effect::Delete { key: (1, b"text") }]);
    assert!(!write(&mut keys, (0, 10), (0, true), &delete), "it was computed before the last write");
    assert!(write(&mut keys, (9, 11), (0, false), &[]) && write(&mut keys, (9, 12), (0, false), &delete));
    assert!(!write(&mut keys, (9, 11), (1, true), &[]), "another write has discarded its first part");
    assert!(write(&mut keys, (9, 12), (1, true), &[]));
    assert_eq!(keys.get("ns").unwrap().bytes(), 0);
    assert!(format!("{:?}", keys.take_garbage()).contains("4000 items"), "the set is freed elsewhere");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn trie_is_a_map_whose_scan_misses_nothing_that_stays(
        first in prop::collection::vec((0..400_u16, any::<u64>()), 0..600),
        later in prop::collection::vec((0..400_u16, prop::option::weighted(0.1, any::<u64>())), 0..1500),
    ) {
        let (mut trie, mut map) = (Trie::default(), BTreeMap::new());
        for (name, value) in first {
            prop_assert_eq!(trie.edit(&name.to_le_bytes(), |it| it.replace(value)), map.insert(name.to_le_bytes().to_vec(), value));
        }
        let (old, old_map, mut unseen) = (trie.clone(), map.clone(), BTreeSet::from_iter(map.keys().cloned()));
        let (mut later, mut cursor) = (later.into_iter(), None);
        while cursor != Some(0) {
            let (found, next) = trie.scan(cursor.unwrap_or(0), 5);
            found.into_iter().for_each(|it| _ = unseen.remove(&*it.name));
            cursor = Some(next);
            for (name, value) in later.by_ref().take(100).map(|(name, value)| (name.to_le_bytes().to_vec(), value)) {
                prop_assert_eq!(trie.edit(&name, |it| std::mem::replace(it, value)), map.remove(&name));
                unseen.remove(&name);
                map.extend(value.map(|it| (name, it)));
            }
        }
        prop_assert_eq!(unseen, BTreeSet::new());
        for (trie, map) in [(trie, map), (old, old_map)] {
            prop_assert_eq!(trie.earliest().map(|it| it.value), map.values().filter_map(Timed::time).min());
            prop_assert_eq!(trie.count_before(1 << 63), map.values().filter_map(Timed::time).filter(|it| *it < 1 << 63).count());
            prop_assert_eq!(BTreeMap::from_iter((0..).map_while(|at| trie.nth(at, false)).map(|it| (it.name.to_vec(), it.value))), map);
            let mut rebuilt = Trie::default();
            trie.iter().for_each(|item| rebuilt.edit(&item.name, |it| *it = Some(item.value)));
            prop_assert_eq!(rebuilt, trie);
        }
    }

    #[test]
    fn any_effects_leave_a_state_that_survives_a_snapshot(all in prop::collection::vec(prop::collection::vec(prop_oneof![0..3_u8, 0..15_u8], 0..20), 200)) {
        let mut keys = WholeKeys::default();
        all.iter().for_each(|bytes| _ = write(&mut keys, (0, 0), (0, true), bytes));
        prop_assert_eq!(restore(&snapshot(&keys)).unwrap(), keys);
    }
}
