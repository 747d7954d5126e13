//! The port: single requests to a store of objects, without retries.

use std::fmt::Debug;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use longshore_volumes::PACK_BYTES_MAX;

use crate::error::{ErrorKind, Result, TargetError, clipped};
use crate::pace::Pace;

/// Most bytes of an object.
pub(crate) const OBJECT_BYTES_MAX: usize = PACK_BYTES_MAX;
/// Most entries of a listing: the packs of 16 TiB.
pub(crate) const ENTRIES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, Copy, Default)]
pub struct PutOptions<'a> {
    /// Locks the new version in compliance mode. Servers keep whole seconds.
    pub retain_until_ms: Option<u64>,
    pub pace: Option<&'a Pace>,
}

/// What [`Objects::list`] lists.
#[derive(Debug, Clone, Copy, Default)]
pub struct Listing<'a> {
    pub prefix: &'a str,
    /// Keys with a `/` after the prefix appear only as [`Page::folders`].
    pub shallow: bool,
    /// All versions with content, also of deleted keys. Those of one key come newest first.
    pub versions: bool,
    /// [`Page::next`] of the previous page.
    pub after: Option<&'a str>,
}

/// An object, or one of its versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub bytes: u64,
    /// By the server's clock.
    pub written_unix_ms: u64,
    /// Only in listings of versions, and only if the store has versions.
    pub version: Option<String>,
    /// See [`ErrorKind::Archived`]. It stays set while a restored copy can be read.
    pub is_archived: bool,
}

/// A part of a listing. It leaves out names that are no valid keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Each begins with the prefix and ends with `/`.
    pub folders: Vec<String>,
    pub next: Option<String>,
}

/// A bucket or a folder. A key is names of `A-Z a-z 0-9 . _ = -` with `/` between them; no name
/// begins with a dot. A call fails after a minute without progress.
#[async_trait]
pub trait Objects: Debug + Send + Sync {
    /// Stores at most 16 MiB, durably, and all or nothing.
    async fn put(&self, key: &str, bytes: Bytes, options: PutOptions<'_>) -> Result<()>;

    /// An object that is too large, or ends within `range`, is [`ErrorKind::Damaged`].
    async fn get(&self, key: &str, version: Option<&str>, range: Option<Range<u64>>) -> Result<Bytes>;

    async fn list(&self, listing: Listing<'_>) -> Result<Page>;

    /// Succeeds if the key is missing. Its versions stay.
    async fn delete(&self, key: &str) -> Result<()>;

    /// The end of the current version's lock in compliance mode, in Unix milliseconds.
    async fn retention(&self, key: &str) -> Result<Option<u64>>;

    /// Locks the current version. The server refuses to shorten a lock.
    async fn retain(&self, key: &str, until_ms: u64) -> Result<()>;

    /// The clock that dates the objects, in Unix milliseconds.
    async fn time(&self) -> Result<u64>;
}

pub(crate) fn is_key(key: &str) -> bool {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"._=-".contains(&byte);
    key.split('/')
        .all(|name| (1..=255).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_safe))
}

pub(crate) fn check_key(key: &str) -> Result<()> {
    if is_key(key) {
        Ok(())
    } else {
        Err(ErrorKind::Invalid.because(format!("{:?} is not a valid key", clipped(key))))
    }
}

pub(crate) fn check_put(key: &str, bytes: &[u8]) -> Result<()> {
    if bytes.len() > OBJECT_BYTES_MAX {
        return Err(ErrorKind::Invalid.because("an object has at most 16 MiB"));
    }
    check_key(key)
}

pub(crate) fn too_large() -> TargetError {
    ErrorKind::Damaged.because("it is larger than 16 MiB")
}

pub(crate) fn too_short() -> TargetError {
    ErrorKind::Damaged.because("it is shorter than expected")
}

pub(crate) fn too_many() -> TargetError {
    ErrorKind::Invalid.because(format!("the listing has more than {ENTRIES_MAX} entries"))
}

/// The part of an object of `len` bytes that a `get` returns.
pub(crate) fn part_of(len: u64, range: Option<Range<u64>>) -> Result<Range<usize>> {
    match range.unwrap_or(0..len) {
        Range { start, end } if start > end || end > len => Err(too_short()),
        Range { start, end } if end - start > OBJECT_BYTES_MAX as u64 => Err(too_large()),
        Range { start, end } => Ok(start as usize..end as usize),
    }
}
