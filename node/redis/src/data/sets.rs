//! Commands on sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use longshore_model::whole::Kind::Set;
use longshore_model::whole::{Collection, Text};

use super::Replied;
use super::elements::pick;
use crate::arguments::{syntax_error, whole_number};
use crate::draft::Draft;
use crate::reply::Reply;

/// Up to this size, Redis lists a set of integers in their order.
const SORTED_MAX: usize = 512;

fn insert<'a>(draft: &mut Draft<'_>, key: &'a [u8], members: impl Iterator<Item = &'a [u8]>) -> Replied {
    let all = draft.collection(key, Set)?;
    draft
        .edit((key, Set), members.filter(|it| all.get(it).is_none()).map(|it| (it, Some(&[][..]))))
        .map(Reply::count)
}

pub(crate) fn add(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    insert(draft, &words[0], words[1..].iter().map(|it| &it[..]))
}

pub(crate) fn move_to(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (source, member) = (draft.collection(&words[0], Set)?, &words[2][..]);
    if !source.is_empty() {
        draft.collection(&words[1], Set)?;
    }
    let is_member = source.get(member).is_some();
    if is_member && words[0] != words[1] {
        draft.edit((&words[0], Set), [(member, None)].into_iter())?;
        insert(draft, &words[1], [member].into_iter())?;
    }
    Ok(Reply::bool(is_member))
}

fn at_least(least: i64, text: &[u8], error: &str) -> Result<usize, Reply> {
    whole_number(text).filter(|it| *it >= least).map(|it| it as usize).ok_or_else(|| Reply::error(error))
}

pub(crate) fn pop(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let count = match &words[1..] {
        [] => None,
        [count] => Some(at_least(0, count, "value is out of range, must be positive")?),
        _ => return Err(syntax_error()),
    };
    let all = draft.collection(&words[0], Set)?;
    let picked = pick(draft, &all, count.unwrap_or(1) as i64);
    draft.edit((&words[0], Set), picked.iter().map(|it| (&*it.name, None)))?;
    let mut replies = picked.into_iter().map(|it| Reply::stored(&it.name));
    Ok(if count.is_some() { Reply::Set(replies.collect()) } else { replies.next().unwrap_or(Reply::Nothing) })
}

/// The first set, and each of the others once.
fn sets(draft: &mut Draft<'_>, keys: &[Bytes]) -> Result<Vec<Collection>, Reply> {
    keys[..1].iter().chain(BTreeSet::from_iter(&keys[1..])).map(|key| draft.collection(key, Set)).collect()
}

fn members(set: &Collection) -> impl Iterator<Item = &Text> {
    set.iter().map(|it| &it.name)
}

fn intersection(all: &[Collection]) -> impl Iterator<Item = &Text> {
    let smallest = all.iter().min_by_key(|it| it.len()).into_iter().flat_map(members);
    smallest.filter(|member| all.iter().all(|it| it.get(member).is_some()))
}

/// SMEMBERS; and SINTER, SUNION and SDIFF, also with STORE.
pub(crate) fn combine(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let stores = name.ends_with("store");
    let all = sets(draft, &words[stores.into()..])?;
    let mut result: Vec<&Text> = match name.trim_end_matches("store") {
        "sinter" => intersection(&all).collect(),
        "sunion" => BTreeSet::from_iter(all.iter().flat_map(members)).into_iter().collect(),
        _ => members(&all[0]).filter(|member| all[1..].iter().all(|it| it.get(member).is_none())).collect(),
    };
    if stores {
        draft.delete(&words[0]);
        return insert(draft, &words[0], result.into_iter().map(|it| &it[..]));
    }
    if result.len() <= SORTED_MAX && result.iter().all(|it| whole_number(it).is_some()) {
        result.sort_by_cached_key(|it| whole_number(it));
    }
    Ok(Reply::Set(result.into_iter().map(Reply::stored).collect()))
}

/// SINTERCARD.
pub(crate) fn count_common(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let split = words[1..].split_at_checked(at_least(1, &words[0], "numkeys should be greater than 0")?);
    let (keys, options) =
        split.ok_or_else(|| Reply::error("Number of keys can't be greater than number of args"))?;
    let mut limit = 0;
    for option in options.chunks(2) {
        limit = match option {
            [name, most] if name.eq_ignore_ascii_case(b"limit") => {
                at_least(0, most, "LIMIT can't be negative")?
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok(Reply::count(
        intersection(&sets(draft, keys)?).take(if limit == 0 { usize::MAX } else { limit }).count(),
    ))
}
