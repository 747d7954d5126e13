//! Stores the items of an engine in tables and reads them. All functions block.
//!
//! Rows are keyed by id, with an index by name. Two items may share a name for a moment, since
//! events arrive one by one. So the index maps a name to all ids that have it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use longshore_model::codec;
use longshore_storage::tables::{Batch, Row, Scan, Table, Tables, TablesResult, VALUE_BYTES_MAX};

use super::items::Item;
use crate::docker::{Container, ListedImage, ListedVolume};

/// Metadata of the tables.
const ABOUT: Table = Table::new("about");
const FORMAT_KEY: &[u8] = b"format";
/// Format of rows and keys. Tables with another format are emptied.
const FORMAT: &[u8] = &[1];
/// Most rows of a kind. Listings reach their size limit long before.
pub(super) const ROWS_MAX: usize = 100_000;
/// Most bytes of an id or name in a key. A longer one is cut and gets a hash.
const KEY_PART_BYTES_MAX: usize = 120;
/// Length of the hash in hexadecimal digits.
const HASH_DIGITS: usize = 64;
/// Most items looked up for one name.
const IDS_PER_NAME_MAX: usize = 16;
/// Most names of one item in the index.
const NAMES_MAX: usize = 1_000;
/// Limits of one read.
const SCAN_ROWS: usize = 256;
const SCAN_BYTES: usize = 1 << 20;
/// A batch is applied when it reaches one of these sizes.
const BATCH_CHANGES: usize = 1_024;
const BATCH_BYTES: usize = 4 << 20;

/// Items of a listing, in the engine's order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rows<T> {
    pub(crate) items: Vec<T>,
    /// Items are missing, since the listing reached its size limit.
    pub(crate) cut: bool,
}

/// Encodes an id or name for a key. Keeps the order of the texts, except for long ones.
fn key_part(text: &str) -> Vec<u8> {
    match text.as_bytes() {
        short if short.len() <= KEY_PART_BYTES_MAX => short.to_vec(),
        long => {
            let hash = blake3::hash(long).to_hex();
            [&long[..KEY_PART_BYTES_MAX - HASH_DIGITS], hash.as_bytes()].concat()
        }
    }
}

/// The prefix of all index entries for a name. It ends with a zero byte, which no name contains.
fn name_prefix(name: &str) -> Vec<u8> {
    let mut key = key_part(name);
    key.push(0);
    key
}

/// The index entries of a row. Limited, so that all changes of a row fit into one batch.
fn index_entries<T: Item>(item: &T) -> impl Iterator<Item = (Table, &str)> {
    let table = T::NAMES;
    item.names().into_iter().take(NAMES_MAX).filter_map(move |name| Some((table?, name)))
}

fn name_key(name: &str, id: &str) -> Vec<u8> {
    [name_prefix(name), key_part(id)].concat()
}

fn encode<T: bincode::Encode>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode_into(value, &mut bytes);
    bytes
}

fn as_of_key<T: Item>() -> Vec<u8> {
    format!("as of: {}", T::WHAT).into_bytes()
}

/// Empties tables of another format. Returns whether the format was the current one.
pub(super) fn prepare(tables: &dyn Tables) -> TablesResult<bool> {
    if tables.get(ABOUT, FORMAT_KEY)?.as_deref() == Some(FORMAT) {
        return Ok(true);
    }
    let all = [
        Some(ABOUT),
        Some(Container::ROWS),
        Container::NAMES,
        Some(ListedImage::ROWS),
        ListedImage::NAMES,
        Some(ListedVolume::ROWS),
        ListedVolume::NAMES,
    ];
    for table in all.into_iter().flatten() {
        tables.clear(table)?;
    }
    let mut batch = Batch::default();
    batch.put(ABOUT, FORMAT_KEY, FORMAT);
    tables.apply(&batch)?;
    Ok(false)
}

/// When the rows were last current, in milliseconds since 1970.
pub(super) fn as_of<T: Item>(tables: &dyn Tables) -> TablesResult<Option<u64>> {
    let bytes = tables.get(ABOUT, &as_of_key::<T>())?;
    Ok(bytes.and_then(|bytes| bytes.try_into().ok()).map(u64::from_be_bytes))
}

pub(super) fn set_as_of<T: Item>(tables: &dyn Tables, unix_ms: u64) -> TablesResult<()> {
    let mut batch = Batch::default();
    batch.put(ABOUT, as_of_key::<T>(), unix_ms.to_be_bytes());
    tables.apply(&batch)
}

/// Collects changes of rows and index into batches.
struct Changes<'a> {
    tables: &'a dyn Tables,
    batch: Batch,
    rows: u64,
}

impl<'a> Changes<'a> {
    fn new(tables: &'a dyn Tables) -> Self {
        Self { tables, batch: Batch::default(), rows: 0 }
    }

    /// Replaces the old row of an item if it differs.
    fn put<T: Item>(&mut self, old: Option<&[u8]>, item: &T) -> TablesResult<()> {
        let row = encode(item);
        if old == Some(&row[..]) {
            return Ok(());
        }
        if row.len() > VALUE_BYTES_MAX {
            tracing::warn!(
                id = item.id(),
                bytes = row.len(),
                "omitting one of the {} from the inventory, since it is too large",
                T::WHAT
            );
            // Do not keep the outdated row either.
            return match old {
                Some(old) => self.remove::<T>(key_part(item.id()), old),
                None => Ok(()),
            };
        }
        if let Some(old) = old {
            self.remove_names::<T>(old);
        }
        for (table, name) in index_entries(item) {
            self.batch.put(
                table,
                name_key(name, item.id()),
                encode(&(name.to_owned(), item.id().to_owned())),
            );
        }
        self.batch.put(T::ROWS, key_part(item.id()), row);
        self.finish_row()
    }

    fn remove<T: Item>(&mut self, key: Vec<u8>, old: &[u8]) -> TablesResult<()> {
        self.remove_names::<T>(old);
        self.batch.delete(T::ROWS, key);
        self.finish_row()
    }

    fn remove_names<T: Item>(&mut self, old: &[u8]) {
        let Ok(old) = codec::decode::<T>(old) else { return };
        for (table, name) in index_entries(&old) {
            self.batch.delete(table, name_key(name, old.id()));
        }
    }

    /// Counts a changed row, and applies the batch if it is full. Called after each row, so that a
    /// row and its names are in the same batch.
    fn finish_row(&mut self) -> TablesResult<()> {
        self.rows += 1;
        if self.batch.len() >= BATCH_CHANGES || self.batch.bytes() >= BATCH_BYTES {
            self.tables.apply(&std::mem::take(&mut self.batch))?;
        }
        Ok(())
    }

    /// Applies the last batch. Returns the number of changed rows.
    fn finish(self) -> TablesResult<u64> {
        self.tables.apply(&self.batch)?;
        Ok(self.rows)
    }
}

/// Replaces all rows of a kind with a full listing. Returns the number of changed rows.
pub(super) fn replace<T: Item>(tables: &dyn Tables, items: Vec<T>) -> TablesResult<u64> {
    if items.len() > ROWS_MAX {
        tracing::warn!(
            has = items.len(),
            "the engine has more {} than the inventory can hold ({ROWS_MAX})",
            T::WHAT
        );
    }
    let mut new: BTreeMap<Vec<u8>, T> =
        items.into_iter().take(ROWS_MAX).map(|item| (key_part(item.id()), item)).collect();
    let mut changes = Changes::new(tables);
    let mut from = Bound::Unbounded;
    loop {
        let rows = page(tables, T::ROWS, from)?;
        let Some((last, _)) = rows.last() else { break };
        from = Bound::Excluded(last.clone());
        for (key, old) in rows {
            match new.remove(&key) {
                Some(item) => changes.put(Some(&old), &item)?,
                None => changes.remove::<T>(key, &old)?,
            }
        }
    }
    for item in new.values() {
        changes.put(None, item)?;
    }
    changes.finish()
}

fn page(tables: &dyn Tables, table: Table, from: Bound<Vec<u8>>) -> TablesResult<Vec<Row>> {
    tables.scan(&Scan { from, limit: SCAN_ROWS, bytes: SCAN_BYTES, ..Scan::all(table) })
}

/// Stores the engine's reply for an id or name. Returns the ids of other items to look up: they had
/// a name that this item has now, or one that no longer exists.
pub(super) fn update<T: Item>(
    tables: &dyn Tables,
    key: &str,
    found: Option<&T>,
) -> TablesResult<BTreeSet<String>> {
    let mut changes = Changes::new(tables);
    let mut others = BTreeSet::new();
    match found {
        Some(item) => {
            let old = tables.get(T::ROWS, &key_part(item.id()))?;
            if old.is_some() || tables.len(T::ROWS)? < ROWS_MAX as u64 {
                changes.put(old.as_deref(), item)?;
            }
            for name in item.names() {
                others.extend(ids_with_name::<T>(tables, name)?);
            }
            others.remove(item.id());
        }
        None => {
            if let Some(old) = tables.get(T::ROWS, &key_part(key))? {
                changes.remove::<T>(key_part(key), &old)?;
            }
            others.extend(ids_with_name::<T>(tables, key)?);
        }
    }
    changes.finish()?;
    Ok(others)
}

fn ids_with_name<T: Item>(tables: &dyn Tables, name: &str) -> TablesResult<Vec<String>> {
    let Some(table) = T::NAMES else { return Ok(Vec::new()) };
    let from = name_prefix(name);
    let mut to = from.clone();
    to.pop();
    to.push(1);
    let scan = Scan {
        from: Bound::Included(from),
        to: Bound::Excluded(to),
        limit: IDS_PER_NAME_MAX,
        ..Scan::all(table)
    };
    let entries = tables.scan(&scan)?.into_iter();
    Ok(entries.filter_map(|(_, entry)| decode_entry(&entry)).map(|(_, id)| id).collect())
}

/// Decodes an index entry into name and id.
fn decode_entry(entry: &[u8]) -> Option<(String, String)> {
    codec::decode(entry).ok()
}

/// Lists the items of a kind in the engine's order, up to about `bytes_max` bytes.
pub(super) fn list<T: Item>(tables: &dyn Tables, bytes_max: usize) -> TablesResult<Rows<T>> {
    let index = T::NAMES.filter(|_| T::LISTED_BY_NAME);
    let mut listed = Rows { items: Vec::new(), cut: false };
    let (mut bytes, mut from) = (0, Bound::Unbounded);
    loop {
        let entries = page(tables, index.unwrap_or(T::ROWS), from)?;
        let Some((last, _)) = entries.last() else { break };
        from = Bound::Excluded(last.clone());
        for (_, entry) in entries {
            let row = match index {
                None => Some(entry),
                Some(_) => match decode_entry(&entry) {
                    Some((_, id)) => tables.get(T::ROWS, &key_part(&id))?,
                    None => None,
                },
            };
            let Some(row) = row else { continue };
            bytes += row.len();
            if bytes > bytes_max {
                return Ok(Rows { cut: true, ..listed });
            }
            listed.items.extend(codec::decode::<T>(&row).ok());
        }
    }
    listed.cut = tables.len(T::ROWS)? >= ROWS_MAX as u64;
    Ok(listed)
}

/// The first names of items of a kind.
pub(super) fn names<T: Item>(tables: &dyn Tables, limit: usize) -> TablesResult<BTreeSet<String>> {
    let (mut names, mut from) = (BTreeSet::new(), Bound::Unbounded);
    let Some(table) = T::NAMES else { return Ok(names) };
    loop {
        let entries = page(tables, table, from)?;
        let Some((last, _)) = entries.last() else { return Ok(names) };
        from = Bound::Excluded(last.clone());
        for (name, _) in entries.iter().filter_map(|(_, entry)| decode_entry(entry)) {
            if names.len() >= limit {
                return Ok(names);
            }
            names.insert(name);
        }
    }
}

#[cfg(test)]
#[path = "rows_tests.rs"]
mod tests;
