//! Runs the units of a call: each as a whole, and at most once.

use bytes::Bytes;
use longshore_core::Blob;
use longshore_model::codec;
use longshore_model::keys::KeyError;
use longshore_model::whole::{DATABASES, Effect};

use crate::commands::{self, CommandInfo};
use crate::draft::{Draft, EFFECTS_BYTES_MAX, UnitState};
use crate::reply::{REPLY_BYTES_MAX, Reply};
use crate::room::out_of_memory;
use crate::work::{Call, Sizes, Step, Ticket, Unit, Watch, Work};

/// A call ends after the unit with which its replies and effects reach this size.
const CALL_BYTES: usize = 256 << 10;
/// Twice the longest time for which a node repeats a call.
const RECEIPT_KEPT_MS: u64 = 120_000;
/// Beyond that, the largest receipts of other senders lose their replies.
const RECEIPTS_BYTES_MAX: usize = 16 << 20;

fn encoded(value: &impl bincode::Encode) -> Bytes {
    let mut bytes = Vec::new();
    codec::encode_into(value, &mut bytes);
    bytes.into()
}

fn reply_too_large(limit: usize) -> Reply {
    Reply::error(format!(
        "the reply would have more than {} MiB; nothing was changed: ask for less at a time",
        limit >> 20
    ))
}

impl Draft<'_> {
    /// The replies to the first units, one at least. `is_late` ends the call early.
    ///
    /// `None`: the call may have taken effect before, and its replies are gone.
    pub fn answer(
        &mut self,
        Call { ticket, units }: Call<'_>,
        is_late: &dyn Fn() -> bool,
    ) -> Option<Vec<Blob>> {
        if let Some(kept) = self.kept_replies(ticket) {
            let replay = |(reply, unit): (Option<Blob>, _)| reply.unwrap_or_else(|| self.run(unit));
            return Some(kept?.into_iter().zip(units).map(replay).collect());
        }
        let (start, mut replies, mut bytes) = (self.effects.len(), Vec::new(), 0);
        for unit in units {
            bytes += replies.push_mut(self.run(unit)).len();
            if bytes + self.effects.len() - start >= CALL_BYTES || is_late() {
                break;
            }
        }
        // Even without effects: the receipt stops an earlier attempt that is still on its way.
        let needs_receipt = self.effects.len() > start || ticket.is_repeated;
        if needs_receipt && units.iter().any(|it| it.keeps_reply) {
            let kept =
                Vec::from_iter(units.iter().zip(&replies).map(|(unit, it)| unit.keeps_reply.then_some(it)));
            self.trim_receipts();
            let receipt = Some((ticket.number, self.clock.now, &encoded(&kept)[..]));
            self.apply(&Effect::Receipt { sender: &ticket.sender.to_le_bytes(), receipt });
        }
        Some(replies)
    }

    /// The outer `None`: the call is new.
    fn kept_replies(&self, ticket: Ticket) -> Option<Option<Vec<Option<Blob>>>> {
        longshore_core::mutant!("run-a-repeated-call-again" => return None);
        let receipt = self.keyspace.receipts().get(&ticket.sender.to_le_bytes())?;
        let replies = || codec::decode(&receipt.replies).ok().filter(|_| receipt.number == ticket.number);
        (receipt.number >= ticket.number).then(replies)
    }

    fn trim_receipts(&mut self) {
        while let Some(old) = self.keyspace.receipts().earliest()
            && old.value.at.0 + RECEIPT_KEPT_MS < self.clock.now.0
        {
            self.apply(&Effect::Receipt { sender: &old.name.clone(), receipt: None });
        }
        while self.keyspace.receipt_bytes() > RECEIPTS_BYTES_MAX
            && let Some(large) =
                self.keyspace.receipts().iter().max_by_key(|it| it.value.replies.len()).cloned()
        {
            self.apply(&Effect::Receipt {
                sender: &large.name,
                receipt: Some((large.value.number, large.value.at, &[])),
            });
        }
    }

    fn run(&mut self, unit: &Unit) -> Blob {
        self.unit = UnitState {
            database: unit.database % DATABASES,
            is_resp3: unit.is_resp3,
            start: self.effects.len(),
            bytes: self.keyspace.bytes(),
            version: self.keyspace.version(),
            abort: None,
            dispatch: Some(run_for_script),
        };
        let limit = if unit.keeps_reply { EFFECTS_BYTES_MAX } else { REPLY_BYTES_MAX };
        let reply = match &unit.work {
            Work::Command(words) => self.command(&words.0),
            Work::Transaction { watched, steps } => self.transaction(watched, steps, limit),
            Work::Watch(keys) => {
                return Blob(encoded(&Vec::from_iter(keys.0.iter().map(|it| self.watch(it)))));
            }
            Work::Sizes => return Blob(encoded(&self.sizes())),
            Work::Key(work) => {
                let answer = self.key_work(work);
                let full = KeyError::NamespaceFull {
                    used_bytes: self.unit.bytes,
                    bytes_max: self.settings.bytes_max,
                };
                return Blob(encoded(&self.settle().map_or(answer, |_| Err(full))));
            }
        };
        if reply.bytes() > limit {
            self.unit.abort.get_or_insert_with(|| reply_too_large(limit));
        }
        Blob(self.settle().unwrap_or(reply).encode(unit.is_resp3))
    }

    /// Makes room for the unit's effects, or takes them back and returns why.
    fn settle(&mut self) -> Option<Reply> {
        let refusal = self.unit.abort.take().or_else(|| (!self.make_room()).then(out_of_memory));
        refusal.inspect(|_| self.roll_back())
    }

    fn command(&mut self, words: &[Bytes]) -> Reply {
        commands::find(words).map_or_else(|error| error, |info| self.execute(info, words))
    }

    fn execute(&mut self, info: &CommandInfo, words: &[Bytes]) -> Reply {
        let Some(handler) = info.handler else {
            return Reply::error("Command not allowed inside a transaction");
        };
        info.keys_in(words).for_each(|key| self.note_use(key, info.may_write()));
        let reply = handler(self, info.name, &words[1..]).unwrap_or_else(|error| error);
        if self.has_too_many_effects() {
            let why = "a command, transaction or script can write 16 MiB at most; nothing was changed";
            self.unit.abort = Some(Reply::error(why));
        } else if self.is_far_too_full() {
            self.unit.abort = Some(out_of_memory());
        }
        reply
    }

    fn watch(&mut self, key: &Bytes) -> Watch {
        let own = self.entry(key).map(|it| it.version);
        let version = own.unwrap_or(self.keyspace.version());
        Watch { database: self.unit.database, key: Blob(key.clone()), exists: own.is_some(), version }
    }

    fn has_changed(&mut self, watch: &Watch) -> bool {
        longshore_core::mutant!("ignore-watched-keys" => return false);
        let key = (watch.database, &watch.key[..]);
        match self.entry_at(key) {
            Some(entry) => !watch.exists || entry.version != watch.version,
            None => watch.exists || self.keyspace.created(key) > watch.version,
        }
    }

    /// Stops once its replies exceed `limit`.
    fn transaction(&mut self, watched: &[Watch], steps: &[Step], limit: usize) -> Reply {
        if watched.iter().any(|it| self.has_changed(it)) {
            return Reply::NoList;
        }
        let (mut replies, mut bytes) = (Vec::new(), 0);
        for step in steps {
            let reply = match step {
                Step::Command(words) => self.command(&words.0),
                Step::Answered(reply) => Reply::Encoded(reply.0.clone()),
            };
            bytes += replies.push_mut(reply).bytes();
            if self.unit.abort.is_some() || bytes > limit {
                break;
            }
        }
        Reply::List(replies)
    }

    fn sizes(&self) -> Sizes {
        let count = |database| {
            let keys = self.keyspace.keys(database);
            let expired = keys.count_before(self.clock.now.0);
            ((keys.len() - expired) as u64, (keys.count(true) - expired) as u64)
        };
        Sizes { bytes: self.keyspace.bytes(), keys: (0..DATABASES).map(count).collect() }
    }
}

fn run_for_script(draft: &mut Draft<'_>, words: &[Bytes], may_write: bool) -> Reply {
    let Some(name) = words.first() else {
        return Reply::error("Please specify at least one argument for this redis lib call");
    };
    let reply = match (commands::find(words), commands::named(name)) {
        (Ok(info), _) if !info.is_for_scripts() => {
            Reply::error("This Redis command is not allowed from script")
        }
        (Ok(info), _) if info.may_write() && !may_write => {
            Reply::error("Write commands are not allowed from read-only scripts.")
        }
        (Ok(info), _) => draft.execute(info, words),
        (Err(_), Some(_)) => Reply::error("Wrong number of args calling Redis command from script"),
        (Err(error), None) => match commands::missing(name) {
            Some(missing) => {
                draft.activity.missing = Some(missing.name);
                error
            }
            None => Reply::error("Unknown Redis command called from script"),
        },
    };
    if reply.bytes() > REPLY_BYTES_MAX {
        return draft.unit.abort.insert(reply_too_large(REPLY_BYTES_MAX)).clone();
    }
    reply
}
