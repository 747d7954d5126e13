//! Commands on keys of any type, on databases, and those of a connection that scripts have too.

use std::cmp::Ordering;

use bytes::Bytes;
use longshore_model::whole::{DATABASES, Effect, Entry, Item, Kind, Value};
use rand::RngExt;

use super::Replied;
use crate::arguments::*;
use crate::draft::Draft;
use crate::glob;
use crate::reply::{OK, Reply};

pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Text(_) => "string",
        Value::Collection(Kind::Hash, _) => "hash",
        Value::Collection(Kind::Set, _) => "set",
    }
}

pub(crate) fn type_of(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    Ok(Reply::Status(draft.entry(&words[0]).map_or("none", |it| type_name(&it.value))))
}

pub(crate) fn delete(draft: &mut Draft<'_>, _: &str, keys: &[Bytes]) -> Replied {
    Ok(Reply::count(keys.iter().filter(|key| draft.delete(key)).count()))
}

pub(crate) fn exists(draft: &mut Draft<'_>, _: &str, keys: &[Bytes]) -> Replied {
    Ok(Reply::count(keys.iter().filter_map(|key| draft.entry(key)).count()))
}

pub(crate) fn expire(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let ExpireOptions { unix_ms, has_expiry, order } =
        ExpireOptions::parse(name, &words[1..], draft.clock.unix_ms)?;
    let Some(Entry { expiry, .. }) = draft.entry(&words[0]) else { return Ok(Reply::Int(0)) };
    // Leaders' clocks differ, so a duration is compared with the time that is left.
    let found = match (expiry, draft.clock.expiry(unix_ms)) {
        (Some(old), _) if name.ends_with("at") => unix_ms.cmp(&old.unix_ms),
        (Some(old), Some(new)) => new.at.cmp(&old.at),
        _ => Ordering::Less,
    };
    let is_met = has_expiry.is_none_or(|it| it == expiry.is_some()) && order.is_none_or(|it| it == found);
    if is_met {
        draft.expire(&words[0], unix_ms);
    }
    Ok(Reply::bool(is_met))
}

pub(crate) fn persist(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let expires = draft.entry(&words[0]).is_some_and(|it| it.expiry.is_some());
    if expires {
        draft.apply(&Effect::Expire { key: draft.key(&words[0]), expiry: None });
    }
    Ok(Reply::bool(expires))
}

/// TTL, PTTL, EXPIRETIME and PEXPIRETIME.
pub(crate) fn expiry(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let Some(entry) = draft.entry(&words[0]) else { return Ok(Reply::Int(-2)) };
    let Some(expiry) = entry.expiry else { return Ok(Reply::Int(-1)) };
    let (left, seconds) =
        ((expiry.at.0 - draft.clock.now.0) as i64, |ms: i64| ms.saturating_add(500) / 1_000);
    Ok(Reply::Int(match TimeUnit::of(name.as_bytes()) {
        TimeUnit::Seconds => seconds(left),
        TimeUnit::Milliseconds => left,
        TimeUnit::AtSecond => seconds(expiry.unix_ms),
        TimeUnit::AtMillisecond => expiry.unix_ms,
    }))
}

/// RENAME and RENAMENX.
pub(crate) fn rename(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    draft.entry(&words[0]).ok_or_else(|| Reply::error("no such key"))?;
    let is_done = words[0] != words[1]
        && copy_to(draft, &words[0], draft.key(&words[1]), name == "rename")?
        && draft.delete(&words[0]);
    Ok(if name == "rename" { OK } else { Reply::bool(is_done) })
}

fn copy_to(draft: &mut Draft<'_>, name: &[u8], to: (u8, &[u8]), replaces: bool) -> Result<bool, Reply> {
    let from = draft.key(name);
    if from == to {
        return Err(Reply::error("source and destination objects are the same"));
    }
    let is_possible = draft.entry(name).is_some() && (replaces || draft.entry_at(to).is_none());
    if is_possible {
        draft.apply(&Effect::Copy { from, to });
    }
    Ok(is_possible)
}

pub(crate) fn copy(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (mut to, mut replaces, mut options) = (draft.key(&words[1]), false, words[2..].iter());
    while let Some(option) = options.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"replace" => replaces = true,
            b"db" => to.0 = database(options.next().ok_or_else(syntax_error)?)?,
            _ => return Err(syntax_error()),
        }
    }
    copy_to(draft, &words[0], to, replaces).map(Reply::bool)
}

pub(crate) fn move_to(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let is_copied = copy_to(draft, &words[0], (database(&words[1])?, &words[0]), false)?;
    Ok(Reply::bool(is_copied && draft.delete(&words[0])))
}

fn live_names<'a>(draft: &Draft<'_>, items: impl Iterator<Item = &'a Item<Entry>>) -> Vec<Reply> {
    items.filter(|it| it.value.is_live(draft.clock.now)).map(|it| Reply::stored(&it.name)).collect()
}

pub(crate) fn matching(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let all = draft.keyspace.keys(draft.unit.database).iter();
    Ok(Reply::List(live_names(draft, all.filter(|it| glob::matches(&words[0], &it.name)))))
}

pub(crate) fn scan(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (cursor, options) = (cursor(&words[0])?, ScanOptions::parse(&words[1..], true)?);
    let (found, next) = draft.keyspace.keys(draft.unit.database).scan(cursor, options.count);
    let found = found.into_iter().filter(|it| options.finds(&it.name, type_name(&it.value.value)));
    Ok(Reply::page(next, live_names(draft, found)))
}

pub(crate) fn random(draft: &mut Draft<'_>, _: &str, _: &[Bytes]) -> Replied {
    let keys = draft.keyspace.keys(draft.unit.database);
    let picked = keys.nth(draft.random.random_range(0..keys.len().max(1)), false);
    let live = picked.into_iter().chain(keys.iter()).find(|it| it.value.is_live(draft.clock.now));
    Ok(live.map_or(Reply::Nothing, |it| Reply::stored(&it.name)))
}

pub(crate) fn count(draft: &mut Draft<'_>, _: &str, _: &[Bytes]) -> Replied {
    let keys = draft.keyspace.keys(draft.unit.database);
    Ok(Reply::count(keys.len() - keys.count_before(draft.clock.now.0)))
}

/// FLUSHDB and FLUSHALL.
pub(crate) fn flush(draft: &mut Draft<'_>, name: &str, options: &[Bytes]) -> Replied {
    flush_mode(options)?;
    let own = draft.unit.database;
    for database in (0..DATABASES).filter(|it| name == "flushall" || *it == own) {
        draft.apply(&Effect::Flush { database });
    }
    Ok(OK)
}

pub(crate) fn swap(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    for (word, which) in words.iter().zip(["first", "second"]) {
        let number = whole_number(word).and_then(|it| i32::try_from(it).ok());
        number.ok_or_else(|| Reply::error(format!("invalid {which} DB index")))?;
    }
    draft.apply(&Effect::Swap { databases: [database(&words[0])?, database(&words[1])?] });
    Ok(OK)
}

pub(crate) fn select(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    draft.unit.database = database(&words[0])?;
    Ok(OK)
}

pub(crate) fn time(draft: &mut Draft<'_>, _: &str, _: &[Bytes]) -> Replied {
    let parts = [draft.clock.unix_ms / 1_000, draft.clock.unix_ms % 1_000 * 1_000];
    Ok(Reply::List(parts.map(|it| Reply::text(it.to_string())).into()))
}

/// PING and ECHO.
pub fn echo(words: &[Bytes]) -> Replied {
    match words {
        [] => Ok(Reply::Status("PONG")),
        [text] => Ok(Reply::Text(text.clone())),
        _ => Err(wrong_number("ping")),
    }
}
