//! Commands on strings.

use bytes::Bytes;
use longshore_model::whole::{Effect, Expiry, Text};

use super::{Replied, sum};
use crate::arguments::{NewExpiry, SetOptions, decrement, integer, wrong_number};
use crate::draft::{Draft, VALUE_BYTES_MAX};
use crate::float::Float;
use crate::reply::{OK, Reply, shared};

fn shown(found: Option<(Text, Option<Expiry>)>) -> Reply {
    found.map_or(Reply::Nothing, |(text, _)| Reply::stored(&text))
}

fn check_length(len: u64) -> Result<(), Reply> {
    let fits = len <= VALUE_BYTES_MAX as u64;
    fits.then_some(()).ok_or_else(|| Reply::error("string exceeds maximum allowed size (proto-max-bulk-len)"))
}

/// GET and GETDEL.
pub(crate) fn get(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let found = draft.text(&words[0])?;
    if name == "getdel" {
        draft.delete(&words[0]);
    }
    Ok(shown(found))
}

pub(crate) fn get_many(draft: &mut Draft<'_>, _: &str, keys: &[Bytes]) -> Replied {
    Ok(Reply::List(keys.iter().map(|key| shown(draft.text(key).unwrap_or_default())).collect()))
}

pub(crate) fn get_and_expire(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let options = SetOptions::parse(name, &words[1..], draft.clock.unix_ms)?;
    let Some((text, old)) = draft.text(&words[0])? else { return Ok(Reply::Nothing) };
    match options.expiry {
        NewExpiry::At(unix_ms) => draft.expire(&words[0], unix_ms),
        NewExpiry::Never if old.is_some() => {
            draft.apply(&Effect::Expire { key: draft.key(&words[0]), expiry: None })
        }
        NewExpiry::Never | NewExpiry::Keep => {}
    }
    Ok(Reply::stored(&text))
}

/// SET, SETEX, PSETEX, SETNX and GETSET.
pub(crate) fn set(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let (key, (value, options)) = (&words[0], SetOptions::of(name, &words[1..], draft.clock.unix_ms)?);
    check_length(value.len() as u64)?;
    let (before, old) = (options.get.then(|| draft.text(key)).transpose()?, draft.entry(key));
    let is_met = options.condition.holds(old.as_ref().map(|it| it.version));
    match options.expiry {
        _ if !is_met => {}
        NewExpiry::Never => draft.set(key, value, None),
        NewExpiry::Keep => draft.set(key, value, old.and_then(|it| it.expiry)),
        NewExpiry::At(unix_ms) if let Some(expiry) = draft.clock.expiry(unix_ms) => {
            draft.set(key, value, Some(expiry))
        }
        NewExpiry::At(_) => _ = draft.delete(key),
    }
    Ok(match before {
        Some(found) => shown(found),
        None if name == "setnx" => Reply::bool(is_met),
        None if is_met => OK,
        None => Reply::Nothing,
    })
}

/// MSET and MSETNX.
pub(crate) fn set_many(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let (pairs, []) = words.as_chunks() else { return Err(wrong_number(name)) };
    if name == "msetnx" && pairs.iter().any(|[key, _]| draft.entry(key).is_some()) {
        return Ok(Reply::Int(0));
    }
    pairs.iter().for_each(|[key, value]| draft.set(key, value, None));
    Ok(if name == "msetnx" { Reply::Int(1) } else { OK })
}

/// INCR, DECR, INCRBY and DECRBY.
pub(crate) fn add(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let by = match name {
        "incr" => 1,
        "decr" => -1,
        "incrby" => integer(&words[1])?,
        _ => decrement(&words[1])?,
    };
    let (old, expiry) = draft.text(&words[0])?.unzip();
    let sum = sum(old.map_or(Ok(0), |it| integer(&it))?, by)?;
    draft.set(&words[0], itoa::Buffer::new().format(sum).as_bytes(), expiry.flatten());
    Ok(Reply::Int(sum))
}

pub(crate) fn add_float(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (old, expiry) = draft.text(&words[0])?.unzip();
    let sum =
        old.map_or(Ok(Float::default()), |it| Float::argument(&it))?.plus(Float::argument(&words[1])?)?;
    draft.set(&words[0], sum.as_bytes(), expiry.flatten());
    Ok(Reply::text(sum))
}

fn length_of(draft: &mut Draft<'_>, key: &[u8]) -> Result<usize, Reply> {
    Ok(draft.text(key)?.map_or(0, |(text, _)| text.len()))
}

pub(crate) fn length(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    length_of(draft, &words[0]).map(Reply::count)
}

fn write(draft: &mut Draft<'_>, key: &[u8], offset: u64, text: &[u8]) -> Replied {
    check_length(offset + text.len() as u64)?;
    draft.apply(&Effect::Write { key: draft.key(key), offset: offset as u32, text });
    length_of(draft, key).map(Reply::count)
}

pub(crate) fn append(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let end = length_of(draft, &words[0])?;
    write(draft, &words[0], end as u64, &words[1])
}

pub(crate) fn set_range(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let offset = u64::try_from(integer(&words[1])?).map_err(|_| Reply::error("offset is out of range"))?;
    let len = length_of(draft, &words[0])?;
    if words[2].is_empty() { Ok(Reply::count(len)) } else { write(draft, &words[0], offset, &words[2]) }
}

/// GETRANGE and SUBSTR.
pub(crate) fn get_range(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (first, last) = (integer(&words[1])?, integer(&words[2])?);
    let text = draft.text(&words[0])?.map(|(text, _)| shared(&text)).unwrap_or_default();
    let place = |at: i64| (if at < 0 { at + text.len() as i64 } else { at }).max(0) as usize;
    let range = place(first)..text.len().min(place(last) + 1);
    let is_empty = range.is_empty() || (last < first && first < 0);
    Ok(Reply::Text(if is_empty { Bytes::new() } else { text.slice(range) }))
}
