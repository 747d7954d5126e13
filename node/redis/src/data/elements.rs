//! The commands that hashes and sets have in common. The first letter of a name tells the type.

use bytes::Bytes;
use longshore_model::whole::{Collection, Item, Kind, Text};
use rand::RngExt;

use super::Replied;
use crate::arguments::{ScanOptions, cursor, integer, syntax_error};
use crate::draft::Draft;
use crate::reply::Reply;

/// Most picks with repetitions, whose number no collection bounds.
const PICKS_MAX: u64 = 250_000;

fn kind_of(command: &str) -> Kind {
    if command.starts_with('h') { Kind::Hash } else { Kind::Set }
}

/// HLEN and SCARD.
pub(crate) fn count(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    Ok(Reply::count(draft.collection(&words[0], kind_of(name))?.len()))
}

/// HEXISTS, SISMEMBER and SMISMEMBER.
pub(crate) fn exist(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let all = draft.collection(&words[0], kind_of(name))?;
    let has = |element: &Bytes| Reply::bool(all.get(element).is_some());
    Ok(if name == "smismember" { Reply::List(words[1..].iter().map(has).collect()) } else { has(&words[1]) })
}

/// HDEL and SREM.
pub(crate) fn remove(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let all = draft.collection(&words[0], kind_of(name))?;
    let present = words[1..].iter().filter(|it| all.get(it).is_some());
    draft.edit((&words[0], kind_of(name)), present.map(|it| (&it[..], None))).map(Reply::count)
}

fn shown(item: &Item<Text>, has_value: bool) -> impl Iterator<Item = Reply> {
    [&item.name, &item.value].into_iter().take(1 + usize::from(has_value)).map(Reply::stored)
}

/// HSCAN and SSCAN.
pub(crate) fn scan(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let (cursor, all) = (cursor(&words[1])?, draft.collection(&words[0], kind_of(name))?);
    let options = ScanOptions::parse(if all.is_empty() { &[] } else { &words[2..] }, false)?;
    let (found, next) = all.scan(cursor, options.count);
    let found = found.into_iter().filter(|it| options.finds(&it.name, ""));
    Ok(Reply::page(next, found.flat_map(|it| shown(it, name == "hscan")).collect()))
}

/// With a negative count, elements may repeat.
pub(super) fn pick<'a>(draft: &mut Draft<'_>, all: &'a Collection, count: i64) -> Vec<&'a Item<Text>> {
    let places = match usize::try_from(count) {
        Ok(count) if count < all.len() => {
            rand::seq::index::sample(&mut draft.random, all.len(), count).into_vec()
        }
        Err(_) if !all.is_empty() => (count..0).map(|_| draft.random.random_range(0..all.len())).collect(),
        _ => return all.iter().collect(),
    };
    places.into_iter().filter_map(|it| all.nth(it, false)).collect()
}

/// HRANDFIELD and SRANDMEMBER.
pub(crate) fn random(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let (count, has_values) = match (&words[1..], kind_of(name)) {
        ([], _) => (None, false),
        ([count], _) => (Some(integer(count)?), false),
        ([count, option], Kind::Hash) if option.eq_ignore_ascii_case(b"withvalues") => {
            (Some(integer(count)?), true)
        }
        ([count, ..], Kind::Hash) => return integer(count).and(Err(syntax_error())),
        _ => return Err(syntax_error()),
    };
    if count.is_some_and(|it| it < 0 && it.unsigned_abs() > PICKS_MAX) {
        return Err(Reply::error("value is out of range"));
    }
    let all = draft.collection(&words[0], kind_of(name))?;
    let mut picked = pick(draft, &all, count.unwrap_or(1)).into_iter();
    Ok(match count {
        None => picked.next().map_or(Reply::Nothing, |it| Reply::stored(&it.name)),
        Some(_) if has_values && draft.unit.is_resp3 => {
            Reply::List(picked.map(|it| Reply::List(shown(it, true).collect())).collect())
        }
        Some(_) => Reply::List(picked.flat_map(|it| shown(it, has_values)).collect()),
    })
}
