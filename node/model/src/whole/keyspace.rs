//! The contents of a whole namespace. A clone costs the same at any size.

use std::sync::Arc;

use bincode::{Decode, Encode};
use longshore_core::machine::LogTime;

use super::effect::{DamagedEffects, Effect, Key};
use super::trie::{Timed, Trie, hash_of};
use super::value::{Collection, Entry, Text, Value};

/// Those of clients. As many follow, with what the last restore has replaced.
pub const DATABASES: u8 = 16;
/// Keys share this many notes of their creation.
const CREATIONS: usize = 1_024;
/// Most memory of scripts, and what each takes besides its text.
const SCRIPTS_BYTES_MAX: usize = 4 << 20;
const SCRIPT_BYTES: usize = 160;
/// A collection with more elements takes too long to free while the state is locked.
const FREED_AT_ONCE: usize = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Database {
    pub(super) keys: Trie<Entry>,
    bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) text: Text,
    pub(super) version: u64,
}

impl Timed for Script {
    fn time(&self) -> Option<u64> {
        Some(self.version)
    }
}

/// The last call of a node that has taken effect. If the node repeats it, it gets these replies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    pub number: u64,
    pub at: LogTime,
    pub replies: Text,
}

impl Timed for Receipt {
    fn time(&self) -> Option<u64> {
        Some(self.at.0)
    }
}

/// The last restore or undo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Restored {
    /// Identifies its job, which may repeat the step.
    pub job: u64,
    /// The number of its switch in the project's session. Only the next one can undo it.
    pub switch: u64,
    /// How long the replaced keys stay.
    pub until: LogTime,
}

/// All keys of one whole namespace, with their values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyspace {
    pub(super) databases: Vec<Database>,
    /// Counts the effects.
    pub(super) version: u64,
    pub(super) creations: Arc<Vec<u64>>,
    pub(super) scripts: Trie<Script>,
    script_bytes: usize,
    pub(super) receipts: Trie<Receipt>,
    receipt_bytes: usize,
    pub(super) restored: Option<Restored>,
}

impl Default for Keyspace {
    fn default() -> Self {
        Self {
            databases: vec![Database::default(); 2 * usize::from(DATABASES)],
            version: 0,
            creations: Arc::new(vec![0; CREATIONS]),
            scripts: Trie::default(),
            script_bytes: 0,
            receipts: Trie::default(),
            receipt_bytes: 0,
            restored: None,
        }
    }
}

/// What an effect has unlinked, and is too large to free at once.
pub(super) type Garbage = Box<dyn std::fmt::Debug + Send + Sync>;

fn place(database: u8) -> usize {
    usize::from(database % (2 * DATABASES))
}

fn creation_of((database, name): Key<'_>) -> usize {
    (hash_of(name) + u64::from(database)) as usize % CREATIONS
}

impl Keyspace {
    /// With those that have expired.
    pub fn keys(&self, database: u8) -> &Trie<Entry> {
        &self.databases[place(database)].keys
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    /// The memory of the keys that clients see.
    pub fn bytes(&self) -> u64 {
        self.databases[..DATABASES.into()].iter().map(|it| it.bytes).sum()
    }

    /// The key was not created after this version. WATCH needs that for absent keys.
    pub fn created(&self, key: Key<'_>) -> u64 {
        self.creations[creation_of(key)]
    }

    /// The key that expires first.
    pub fn next_expiry(&self) -> Option<(LogTime, u8, &Text)> {
        let first = |database| {
            let item = self.keys(database).earliest()?;
            Some((item.value.expiry?.at, database, &item.name))
        };
        (0..DATABASES).filter_map(first).min_by_key(|it| it.0)
    }

    pub fn script(&self, sha: &[u8]) -> Option<&Text> {
        self.scripts.get(sha).map(|it| &it.text)
    }

    /// By sender.
    pub fn receipts(&self) -> &Trie<Receipt> {
        &self.receipts
    }

    pub fn receipt_bytes(&self) -> usize {
        self.receipt_bytes
    }

    pub fn restored(&self) -> Option<Restored> {
        self.restored
    }

    /// Applies the complete effects of a stream, and returns the rest.
    pub fn apply_all<'a>(
        &mut self,
        mut stream: &'a [u8],
        mut discard: impl FnMut(Garbage),
    ) -> Result<&'a [u8], DamagedEffects> {
        while let Some(effect) = Effect::read(&mut stream)? {
            self.apply(&effect).map(&mut discard);
        }
        Ok(stream)
    }

    /// An effect on a key of another type leaves its value as it is.
    pub fn apply(&mut self, effect: &Effect<'_>) -> Option<Garbage> {
        self.version = self.version.wrapping_add(1);
        match *effect {
            Effect::Set { key, text, expiry } => {
                return self.replace(key, Some(Entry::new(Value::Text(text.into()), expiry)));
            }
            Effect::Write { key, offset, text } => {
                self.edit(key, |slot| overwrite(slot, offset as usize, text))
            }
            Effect::Elements { key, kind, ref elements } => self.edit(key, |slot| {
                let empty = || Entry::new(Value::Collection(kind, Collection::default()), None);
                if let Value::Collection(_, all) = &mut slot.get_or_insert_with(empty).value {
                    elements.iter().for_each(|(name, value)| all.put(name, *value));
                    if all.is_empty() {
                        *slot = None;
                    }
                }
            }),
            Effect::Expire { key, expiry } => {
                self.edit(key, |slot| slot.iter_mut().for_each(|it| it.expiry = expiry))
            }
            Effect::Delete { key } => return self.replace(key, None),
            Effect::Copy { from, to } => return self.replace(to, self.keys(from.0).get(from.1).cloned()),
            Effect::Flush { database } => {
                let old = std::mem::take(&mut self.databases[place(database)]);
                return (old.bytes > 0).then(|| Box::new(old) as _);
            }
            Effect::Swap { databases: [a, b] } => self.databases.swap(place(a), place(b)),
            Effect::Script { sha, text } => self.add_script(sha, text),
            Effect::FlushScripts => (self.scripts, self.script_bytes) = Default::default(),
            Effect::Receipt { sender, receipt } => {
                let new =
                    receipt.map(|(number, at, replies)| Receipt { number, at, replies: replies.into() });
                self.receipt_bytes += new.as_ref().map_or(0, |it| it.replies.len());
                let old = self.receipts.edit(sender, |slot| std::mem::replace(slot, new));
                self.receipt_bytes -= old.map_or(0, |it| it.replies.len());
            }
            Effect::Restored(restored) => self.restored = restored,
            Effect::Version(version) => self.version = version,
            Effect::Creations(ref all) => {
                Arc::make_mut(&mut self.creations).iter_mut().zip(all).for_each(|(own, new)| *own = *new);
            }
        }
        None
    }

    fn replace(&mut self, key: Key<'_>, new: Option<Entry>) -> Option<Garbage> {
        let old = self.edit(key, |slot| {
            if let (Some(old), Some(new)) = (&slot, &new) {
                new.set_usage(old.usage().0, 0);
            }
            std::mem::replace(slot, new)
        });
        match old?.value {
            Value::Collection(_, all) if all.len() > FREED_AT_ONCE => Some(Box::new(all)),
            _ => None,
        }
    }

    fn edit<T>(&mut self, key: Key<'_>, change: impl FnOnce(&mut Option<Entry>) -> T) -> T {
        let Database { keys, bytes } = &mut self.databases[place(key.0)];
        keys.edit(key.1, |slot| {
            let before = slot.as_ref().map(|it| it.bytes(key.1));
            let result = change(slot);
            *bytes -= before.unwrap_or(0);
            if let Some(entry) = slot {
                (entry.version, *bytes) = (self.version, *bytes + entry.bytes(key.1));
                if before.is_none() {
                    Arc::make_mut(&mut self.creations)[creation_of(key)] = self.version;
                }
            }
            result
        })
    }

    fn add_script(&mut self, sha: &[u8], text: &[u8]) {
        let bytes = |old: Option<Script>| old.map_or(0, |it| it.text.len() + SCRIPT_BYTES);
        let script = Script { text: text.into(), version: self.version };
        self.script_bytes += text.len() + SCRIPT_BYTES;
        self.script_bytes -= bytes(self.scripts.edit(sha, |slot| slot.replace(script)));
        while self.script_bytes > SCRIPTS_BYTES_MAX
            && let Some(oldest) = self.scripts.earliest().map(|it| it.name.clone())
        {
            self.script_bytes -= bytes(self.scripts.edit(&oldest, Option::take));
        }
    }
}

fn overwrite(slot: &mut Option<Entry>, offset: usize, text: &[u8]) {
    let entry = slot.get_or_insert_with(|| Entry::new(Value::Text(Text::default()), None));
    if let Value::Text(old) = &mut entry.value {
        let mut new = old.to_vec();
        new.resize(old.len().max(offset + text.len()), 0);
        new[offset..][..text.len()].copy_from_slice(text);
        *old = new[..].into();
    }
}
