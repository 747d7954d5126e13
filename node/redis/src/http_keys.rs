//! The requests of `/v1/keys` in a whole namespace.

use longshore_core::Blob;
use longshore_model::keys::limits::{SCAN_BYTES_MAX, SCAN_KEYS_MAX};
use longshore_model::keys::*;
use longshore_model::whole::{Entry, Value};

use crate::data::keys::type_name;
use crate::draft::Draft;
use crate::reply::shared;
use crate::work::{KeyAnswer, KeyWork};

fn text_of(entry: &Entry) -> Option<Blob> {
    if let Value::Text(text) = &entry.value { Some(Blob(shared(text))) } else { None }
}

impl Draft<'_> {
    pub(crate) fn key_work(&mut self, work: &KeyWork) -> Result<KeyAnswer, KeyError> {
        match work {
            KeyWork::Get(key) => Ok(self.entry(key).map_or(KeyAnswer::Found(None), |it| self.found(&it))),
            KeyWork::Change(command) => self.change(command).map(KeyAnswer::Changed),
            KeyWork::Scan(scan) => self.page(scan).map(KeyAnswer::Page),
        }
    }

    fn ttl_ms(&self, entry: &Entry) -> Option<u64> {
        entry.expiry.map(|it| it.at.0 - self.clock.now.0)
    }

    fn found(&self, entry: &Entry) -> KeyAnswer {
        let Some(value) = text_of(entry) else {
            return KeyAnswer::NoString(type_name(&entry.value).to_owned());
        };
        KeyAnswer::Found(Some(StoredValue {
            value,
            version: entry.version,
            ttl_ms: self.ttl_ms(entry),
            is_packed: false,
        }))
    }

    /// The API only sets and deletes.
    fn change(&mut self, command: &KeyCommand) -> Result<KeyReply, KeyError> {
        let (old, condition) = (self.entry(command.key()), command.condition());
        let current = old.as_ref().map(|it| it.version);
        match command {
            KeyCommand::Set { key, value, lifetime, .. } if condition.holds(current) => {
                let expiry = match lifetime {
                    Lifetime::Forever => None,
                    Lifetime::Keep => old.and_then(|it| it.expiry),
                    Lifetime::ForMs(ms) => self.clock.expiry(self.clock.unix_ms.saturating_add_unsigned(*ms)),
                };
                self.set(key, value, expiry);
                let ttl_ms = expiry.map(|it| it.at.0 - self.clock.now.0);
                Ok(KeyReply::Set { version: self.keyspace.version(), replaced: current, ttl_ms })
            }
            KeyCommand::Delete { key, .. } if condition.holds(current) => {
                Ok(KeyReply::Deleted { version: self.delete(key).then(|| self.keyspace.version()) })
            }
            _ => Err(KeyError::ConditionFailed { condition, current }),
        }
    }

    /// Pages are in the order of names, and keys are not. So each page looks at all of them.
    fn page(&self, scan: &Scan) -> Result<Page, KeyError> {
        let limit = scan.limit as usize;
        if !(1..=SCAN_KEYS_MAX).contains(&limit) {
            return Err(KeyError::PageLimit { limit: limit as u64 });
        }
        let is_wanted =
            |name: &[u8]| name.starts_with(&scan.prefix) && scan.after.as_deref().is_none_or(|it| name > it);
        let mut all = Vec::from_iter(
            self.keyspace.keys(0).iter().filter(|it| is_wanted(&it.name) && it.value.is_live(self.clock.now)),
        );
        let count = all.len();
        if count > limit {
            all.select_nth_unstable_by_key(limit, |it| &*it.name);
            all.truncate(limit);
        }
        all.sort_unstable_by_key(|it| &*it.name);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for item in all {
            let (value, version) = (text_of(&item.value).filter(|_| scan.with_values), item.value.version);
            bytes += item.name.len() + value.as_ref().map_or(0, |it| it.len());
            if bytes > SCAN_BYTES_MAX && !entries.is_empty() {
                break;
            }
            entries.push(PageEntry {
                key: item.name[..].into(),
                version,
                ttl_ms: self.ttl_ms(&item.value),
                value,
                is_packed: false,
            });
        }
        Ok(Page { next: entries.last().filter(|_| entries.len() < count).map(|it| it.key.clone()), entries })
    }
}
