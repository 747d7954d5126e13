//! Effects, writes and snapshots, as release 0.22.0 encodes them. The snapshot fixes the trie's
//! hash.

use longshore_core::machine::LogTime;

use super::tests::{restore, snapshot, stream, write};
use super::*;
use crate::recorded::{Records, each};

#[test]
fn effects_and_snapshots_match_the_recorded_encoding() {
    let (key, expiry): (Key<'_>, _) = ((1, b"k"), Some(Expiry { at: LogTime(301), unix_ms: 302 }));
    let elements = vec![(&b"f"[..], Some(&b"v"[..])), (b"g", None)];
    let effects = each![
        ("effect.flush", Effect::Flush { database: 3 }),
        ("effect.flush-scripts", Effect::FlushScripts),
        ("effect.version", Effect::Version(303)),
        ("effect.creations", Effect::Creations(vec![304])),
        ("effect.delete", Effect::Delete { key }),
        ("effect.set", Effect::Set { key, text: b"a", expiry }),
        ("effect.write", Effect::Write { key, offset: 4, text: b"b" }),
        ("effect.elements", Effect::Elements { key: (2, b"h"), kind: Kind::Hash, elements }),
        ("effect.expire", Effect::Expire { key: (2, b"h"), expiry }),
        ("effect.copy", Effect::Copy { from: key, to: (5, b"c") }),
        ("effect.swap", Effect::Swap { databases: [5, 21] }),
        ("effect.script", Effect::Script { sha: b"s", text: b"t" }),
        ("effect.receipt", Effect::Receipt { sender: b"n", receipt: Some((305, LogTime(306), b"r")) }),
        ("effect.restored", Effect::Restored(Some(Restored { job: 307, switch: 308, until: LogTime(309) }))),
    ];
    let (mut records, mut keys) = (Records::beside(file!()), WholeKeys::default());
    assert!(write(
        &mut keys,
        (0, 310),
        (0, true),
        &stream(&Vec::from_iter(effects.iter().map(|it| it.1.clone())))
    ));
    assert!(write(&mut keys, (310, 311), (0, false), &[0, 1]));
    records.check(
        effects,
        |it| stream(std::slice::from_ref(it)),
        |bytes| Effect::read(&mut &*bytes.to_vec().leak())?.ok_or(DamagedEffects),
    );
    records.check(vec![("snapshot", keys)], snapshot, restore);
    records.check_standard(each![("kind.hash", Kind::Hash), ("kind.set", Kind::Set)]);
    let part = Part { id: 312, after: 313, number: 314, is_last: true, effects: vec![9].into() };
    records.check_standard(each![
        ("change.write", WholeChange::Write(part)),
        ("change.remove", WholeChange::Remove)
    ]);
    records.finish();
}
