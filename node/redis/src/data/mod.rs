//! The commands of a whole namespace, by type. Each gets its name in lower case, and arguments
//! whose number fits its arity. It checks them in the order in which Redis does.

pub(crate) mod elements;
pub(crate) mod hashes;
pub(crate) mod keys;
pub(crate) mod sets;
pub(crate) mod strings;

use crate::reply::Reply;

pub(crate) type Replied = Result<Reply, Reply>;

fn sum(old: i64, by: i64) -> Result<i64, Reply> {
    old.checked_add(by).ok_or_else(|| Reply::error("increment or decrement would overflow"))
}
