//! Commands on hashes.

use bytes::Bytes;
use longshore_model::whole::Kind::Hash;
use longshore_model::whole::Text;

use super::{Replied, sum};
use crate::arguments::{integer, whole_number, wrong_number};
use crate::draft::Draft;
use crate::float::Float;
use crate::reply::{OK, Reply};

/// `words`: the key, the field, and more.
fn field(draft: &mut Draft<'_>, words: &[Bytes]) -> Result<Option<Text>, Reply> {
    Ok(draft.collection(&words[0], Hash)?.get(&words[1]).cloned())
}

fn put(draft: &mut Draft<'_>, words: &[Bytes], value: &[u8]) -> Result<usize, Reply> {
    draft.edit((&words[0], Hash), [(&words[1][..], Some(value))].into_iter())
}

/// HSET and HMSET.
pub(crate) fn set(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let (pairs, []) = words[1..].as_chunks() else { return Err(wrong_number(name)) };
    let added =
        draft.edit((&words[0], Hash), pairs.iter().map(|[name, value]| (&name[..], Some(&value[..]))))?;
    Ok(if name == "hset" { Reply::count(added) } else { OK })
}

pub(crate) fn set_if_absent(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    Ok(Reply::count(if field(draft, words)?.is_some() { 0 } else { put(draft, words, &words[2])? }))
}

/// HGET and HMGET.
pub(crate) fn get(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let all = draft.collection(&words[0], Hash)?;
    let value = |field: &Bytes| all.get(field).map_or(Reply::Nothing, Reply::stored);
    Ok(if name == "hget" { value(&words[1]) } else { Reply::List(words[1..].iter().map(value).collect()) })
}

pub(crate) fn length(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    Ok(Reply::count(field(draft, words)?.map_or(0, |it| it.len())))
}

/// HKEYS, HVALS and HGETALL.
pub(crate) fn all(draft: &mut Draft<'_>, name: &str, words: &[Bytes]) -> Replied {
    let all = draft.collection(&words[0], Hash)?;
    Ok(match name {
        "hkeys" => Reply::List(all.iter().map(|it| Reply::stored(&it.name)).collect()),
        "hvals" => Reply::List(all.iter().map(|it| Reply::stored(&it.value)).collect()),
        _ => Reply::Map(all.iter().map(|it| (Reply::stored(&it.name), Reply::stored(&it.value))).collect()),
    })
}

pub(crate) fn add(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let (by, old) = (integer(&words[2])?, field(draft, words)?.map_or(Some(0), |it| whole_number(&it)));
    let sum = sum(old.ok_or_else(|| Reply::error("hash value is not an integer"))?, by)?;
    put(draft, words, itoa::Buffer::new().format(sum).as_bytes()).map(|_| Reply::Int(sum))
}

pub(crate) fn add_float(draft: &mut Draft<'_>, _: &str, words: &[Bytes]) -> Replied {
    let by = Float::argument(&words[2])?;
    if !by.is_finite() {
        return Err(Reply::error("value is NaN or Infinity"));
    }
    let old = field(draft, words)?.map_or(Some(Float::default()), |it| Float::parse(&it));
    let sum = old.ok_or_else(|| Reply::error("hash value is not a float"))?.plus(by)?;
    put(draft, words, sum.as_bytes()).map(|_| Reply::text(sum))
}
