//! A copy of a keyspace on which commands run, and the effects that they have had.

use bytes::Bytes;
use longshore_core::machine::LogTime;
use longshore_model::control::WholeSettings;
use longshore_model::whole::{Collection, Effect, Entry, Expiry, Keyspace, Kind, Text, Value};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::lua::Interpreter;
use crate::reply::Reply;

/// The largest string.
pub(crate) const VALUE_BYTES_MAX: usize = 16 << 20;
/// Most bytes of the effects of a unit: the largest string, and some more.
pub const EFFECTS_BYTES_MAX: usize = VALUE_BYTES_MAX + (1 << 20);
/// An effect has at most so many elements, so that a stream can be cut between them.
const ELEMENTS_MAX: usize = 1_000;
/// Most keys that a draft notes for statistics.
const NOTED_MAX: usize = 8_192;

/// The time of a draft. It stands still.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    pub now: LogTime,
    pub unix_ms: i64,
}

impl Clock {
    /// `None`: that moment has come.
    pub(crate) fn expiry(self, unix_ms: i64) -> Option<Expiry> {
        let at = LogTime(self.now.0.saturating_add(unix_ms.abs_diff(self.unix_ms)));
        (unix_ms > self.unix_ms).then_some(Expiry { at, unix_ms })
    }
}

/// For statistics and `health`.
#[derive(Debug, Default)]
pub struct Activity {
    /// Each with whether it was found.
    pub read: Vec<(Bytes, bool)>,
    pub written: Vec<Bytes>,
    pub evicted: u64,
    /// A command of a script that only a real Redis has.
    pub missing: Option<&'static str>,
}

/// Runs a command for a script. The flag: it may write.
pub(crate) type Dispatch = fn(&mut Draft<'_>, &[Bytes], bool) -> Reply;

/// A keyspace with the effects of commands that are not committed yet.
#[derive(Debug)]
pub struct Draft<'a> {
    base: &'a Keyspace,
    pub(crate) keyspace: Keyspace,
    pub(crate) effects: Vec<u8>,
    pub(crate) settings: WholeSettings,
    pub(crate) clock: Clock,
    pub(crate) random: SmallRng,
    /// `None` while a script runs.
    pub(crate) lua: Option<&'a mut dyn Interpreter>,
    pub(crate) activity: Activity,
    pub(crate) unit: UnitState,
}

/// Of the unit that runs.
#[derive(Debug, Default)]
pub(crate) struct UnitState {
    pub(crate) database: u8,
    pub(crate) is_resp3: bool,
    /// The length of the effects, and the keyspace's memory and version, before it.
    pub(crate) start: usize,
    pub(crate) bytes: u64,
    pub(crate) version: u64,
    /// It has hit a limit, so it has no effect and this reply.
    pub(crate) abort: Option<Reply>,
    pub(crate) dispatch: Option<Dispatch>,
}

fn wrong_type() -> Reply {
    Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".to_owned())
}

impl<'a> Draft<'a> {
    pub fn new(
        base: &'a Keyspace,
        settings: WholeSettings,
        (clock, seed): (Clock, u64),
        lua: &'a mut dyn Interpreter,
    ) -> Self {
        let (effects, activity, unit) = Default::default();
        let random = SmallRng::seed_from_u64(seed);
        Self {
            base,
            keyspace: base.clone(),
            effects,
            settings,
            clock,
            random,
            lua: Some(lua),
            activity,
            unit,
        }
    }

    /// The effects for the log.
    pub fn finish(self) -> (Vec<u8>, Activity) {
        (self.effects, self.activity)
    }

    pub(crate) fn apply(&mut self, effect: &Effect<'_>) {
        effect.write(&mut self.effects);
        self.keyspace.apply(effect);
    }

    /// Takes the present unit back. That is rare, so no unit pays for a copy of its own.
    pub(crate) fn roll_back(&mut self) {
        if self.effects.len() > self.unit.start {
            self.effects.truncate(self.unit.start);
            self.keyspace = self.base.clone();
            self.keyspace.apply_all(&self.effects, drop).expect("this draft has written them");
        }
    }

    pub(crate) fn key<'k>(&self, name: &'k [u8]) -> (u8, &'k [u8]) {
        (self.unit.database, name)
    }

    /// Deletes a key that has expired, so that no later leader with a slower clock shows it again.
    pub(crate) fn entry_at(&mut self, key: (u8, &[u8])) -> Option<Entry> {
        let entry = self.keyspace.keys(key.0).get(key.1)?;
        if entry.is_live(self.clock.now) {
            return Some(entry.clone());
        }
        self.apply(&Effect::Delete { key });
        None
    }

    pub(crate) fn entry(&mut self, name: &[u8]) -> Option<Entry> {
        self.entry_at(self.key(name))
    }

    /// The entry that the replica has, whose counts of reads outlive this draft.
    pub(crate) fn lasting_entry(&self, (database, name): (u8, &[u8])) -> Option<&'a Entry> {
        self.base.keys(database).get(name)
    }

    pub(crate) fn note_use(&mut self, name: &Bytes, is_write: bool) {
        let has_room = self.activity.read.len() + self.activity.written.len() < NOTED_MAX;
        // A script can make up any number of long keys.
        let start = || Bytes::copy_from_slice(&name[..name.len().min(crate::arguments::QUOTED_BYTES_MAX)]);
        if is_write {
            return self.activity.written.extend(has_room.then(start));
        }
        let found = self.lasting_entry(self.key(name)).filter(|it| it.is_live(self.clock.now));
        found.inspect(|it| it.set_usage(it.usage().0.saturating_add(1), self.keyspace.version()));
        self.activity.read.extend(has_room.then(|| (start(), found.is_some())));
    }

    pub(crate) fn text(&mut self, name: &[u8]) -> Result<Option<(Text, Option<Expiry>)>, Reply> {
        match self.entry(name) {
            None => Ok(None),
            Some(Entry { value: Value::Text(text), expiry, .. }) => Ok(Some((text, expiry))),
            Some(_) => Err(wrong_type()),
        }
    }

    /// Empty if the key does not exist.
    pub(crate) fn collection(&mut self, name: &[u8], kind: Kind) -> Result<Collection, Reply> {
        match self.entry(name).map(|it| it.value) {
            None => Ok(Collection::default()),
            Some(Value::Collection(own, all)) if own == kind => Ok(all),
            Some(_) => Err(wrong_type()),
        }
    }

    pub(crate) fn set(&mut self, name: &[u8], text: &[u8], expiry: Option<Expiry>) {
        self.apply(&Effect::Set { key: self.key(name), text, expiry });
    }

    /// Returns whether the key existed.
    pub(crate) fn delete(&mut self, name: &[u8]) -> bool {
        self.entry(name).inspect(|_| self.apply(&Effect::Delete { key: self.key(name) })).is_some()
    }

    /// A moment that has come deletes the key.
    pub(crate) fn expire(&mut self, name: &[u8], unix_ms: i64) {
        let (key, expiry) = (self.key(name), self.clock.expiry(unix_ms));
        self.apply(&if expiry.is_some() { Effect::Expire { key, expiry } } else { Effect::Delete { key } });
    }

    /// Puts and removes elements. Returns by how many the collection has grown or shrunk.
    pub(crate) fn edit<'e>(
        &mut self,
        (name, kind): (&'e [u8], Kind),
        mut changes: impl Iterator<Item = (&'e [u8], Option<&'e [u8]>)>,
    ) -> Result<usize, Reply> {
        let before = self.collection(name, kind)?.len();
        while let elements = Vec::from_iter(changes.by_ref().take(ELEMENTS_MAX))
            && !elements.is_empty()
            && !self.has_too_many_effects()
        {
            self.apply(&Effect::Elements { key: self.key(name), kind, elements });
        }
        Ok(before.abs_diff(self.collection(name, kind)?.len()))
    }

    pub(crate) fn has_too_many_effects(&self) -> bool {
        self.effects.len() - self.unit.start > EFFECTS_BYTES_MAX
    }
}
