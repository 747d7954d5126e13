//! The effects that build a keyspace from nothing.

use super::effect::{Effect, Key};
use super::keyspace::{DATABASES, Keyspace};
use super::value::{Entry, Value};

/// Elements are grouped up to this size, or that of their key, which each group repeats.
const GROUP_BYTES: usize = 16 << 10;
/// So a group has about 1,000 elements at most.
const ELEMENT_BYTES: usize = 16;

/// Emits all effects of a key but the last, which sets its version.
fn build<'a>(key: Key<'a>, entry: &'a Entry, emit: &mut dyn FnMut(Effect<'_>)) -> Effect<'a> {
    let (kind, all) = match &entry.value {
        Value::Text(text) => return Effect::Set { key, text, expiry: entry.expiry },
        Value::Collection(kind, all) => (*kind, all),
    };
    let (mut elements, mut bytes) = (Vec::new(), 0);
    for item in all.iter() {
        if bytes >= GROUP_BYTES.max(key.1.len()) {
            emit(Effect::Elements { key, kind, elements: std::mem::take(&mut elements) });
            bytes = 0;
        }
        bytes += ELEMENT_BYTES + item.name.len() + item.value.len();
        elements.push((&*item.name, Some(&*item.value)));
    }
    emit(Effect::Elements { key, kind, elements });
    Effect::Expire { key, expiry: entry.expiry }
}

impl Keyspace {
    /// A copy that shows the keys which this switch has replaced. `None`: they are gone.
    pub fn replaced_by(&self, switch: u64) -> Option<Self> {
        if self.restored()?.switch != switch {
            return None;
        }
        let mut copy = self.clone();
        for database in 0..DATABASES {
            copy.apply(&Effect::Swap { databases: [database, DATABASES + database] });
        }
        Some(copy)
    }

    /// The keys that clients see, for a recovery point.
    pub fn dump(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for database in 0..DATABASES {
            for item in self.keys(database).iter() {
                build((database, &item.name), &item.value, &mut |it| it.write(&mut out)).write(&mut out);
            }
        }
        out
    }

    /// Everything, for a snapshot.
    pub(super) fn describe(&self, emit: &mut dyn FnMut(Effect<'_>)) {
        for database in 0..2 * DATABASES {
            for item in self.keys(database).iter() {
                let last = build((database, &item.name), &item.value, emit);
                emit(Effect::Version(item.value.version.wrapping_sub(1)));
                emit(last);
            }
        }
        for item in self.scripts.iter() {
            emit(Effect::Version(item.value.version.wrapping_sub(1)));
            emit(Effect::Script { sha: &item.name, text: &item.value.text });
        }
        for item in self.receipts.iter() {
            let receipt = Some((item.value.number, item.value.at, &*item.value.replies));
            emit(Effect::Receipt { sender: &item.name, receipt });
        }
        emit(Effect::Restored(self.restored));
        emit(Effect::Creations(self.creations.to_vec()));
        emit(Effect::Version(self.version));
    }
}
