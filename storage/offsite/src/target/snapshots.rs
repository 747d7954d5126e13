//! Snapshots of the fleet, in parts. One counts once its index is written.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt};
use longshore_volumes::PackInfo;

use super::Target;
use super::prune::unreliable;
use super::requests::{info_of, unless_lost};
use crate::error::{ErrorKind, Result};
use crate::layout::{WriterId, decode_index, encode_index, time_of};
use crate::objects::{Entry, OBJECT_BYTES_MAX};

/// 1 TiB. The index then has 5 MB.
const PARTS_MAX: usize = 1 << 16;
/// An upload that has written nothing for this long is abandoned.
const ABANDONED_MS: u64 = 24 * 3600 * 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSnapshot {
    pub writer: WriterId,
    pub unix_ms: u64,
    pub bytes: u64,
    /// By the server's clock.
    pub written_unix_ms: u64,
    pub parts: Vec<PackInfo>,
}

type Objects = BTreeMap<String, Entry>;

/// The objects of each snapshot.
fn by_time(writer: WriterId, listed: Objects) -> BTreeMap<u64, Objects> {
    let (folder, mut all) = (writer.snapshots(), BTreeMap::<_, Objects>::new());
    for (key, entry) in listed {
        if let Some(time) = key.strip_prefix(&folder).and_then(|rest| time_of(rest.split_once('/')?.0)) {
            all.entry(time).or_default().insert(key, entry);
        }
    }
    all
}

impl Target {
    /// Stores a snapshot, one part at a time, and returns its bytes.
    ///
    /// # Errors
    /// Also if this writer has a snapshot with that time, whose parts would be overwritten.
    pub async fn put_snapshot(
        &self,
        unix_ms: u64,
        mut bytes: BoxStream<'static, Result<Bytes>>,
    ) -> Result<u64> {
        let (writer, mut parts, mut rest) = (self.options.writer, Vec::new(), Bytes::new());
        let index = writer.index(unix_ms);
        self.ready().await?;
        if unless_lost(self.get(&index, None).await)?.is_some() {
            return Err(ErrorKind::Invalid
                .because("a snapshot with this time exists")
                .during("write", &index));
        }
        let mut has_ended = false;
        while !has_ended {
            let mut part = BytesMut::new();
            while part.len() < OBJECT_BYTES_MAX && !has_ended {
                if rest.is_empty() {
                    let next = bytes.next().await.transpose()?;
                    (has_ended, rest) = (next.is_none(), next.unwrap_or_default());
                }
                part.extend_from_slice(&rest.split_to(rest.len().min(OBJECT_BYTES_MAX - part.len())));
            }
            if part.is_empty() {
                break;
            } else if parts.len() == PARTS_MAX {
                return Err(ErrorKind::Invalid.because("the snapshot is larger than 1 TiB"));
            }
            let (key, part) = (writer.part(unix_ms, parts.len()), part.freeze());
            parts.push(info_of(part.clone()).await?);
            self.put(&key, part, self.still_ready().await?).await?;
        }
        self.put(&index, encode_index(&parts).into(), self.ready().await?).await?;
        Ok(parts.iter().map(|part| u64::from(part.bytes)).sum())
    }

    /// The snapshot, if its index is valid and all its parts are listed.
    async fn complete(
        &self,
        writer: WriterId,
        unix_ms: u64,
        listed: &Objects,
    ) -> Result<Option<StoredSnapshot>> {
        let Some(index) = listed.get(&writer.index(unix_ms)) else { return Ok(None) };
        let parts = unless_lost(self.read(&index.key, |bytes| decode_index(&bytes)).await)?;
        let parts =
            parts.filter(|parts| (0..parts.len()).all(|it| listed.contains_key(&writer.part(unix_ms, it))));
        Ok(parts.map(|parts| {
            let bytes = parts.iter().map(|part| u64::from(part.bytes)).sum();
            StoredSnapshot { writer, unix_ms, bytes, written_unix_ms: index.written_unix_ms, parts }
        }))
    }

    /// The complete snapshots of all writers of this fleet, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<StoredSnapshot>> {
        let mut all = Vec::new();
        for writer in self.fleet_writers().await? {
            for (time, listed) in by_time(writer.id, self.visible(&writer.id.snapshots()).await?) {
                all.extend(self.complete(writer.id, time, &listed).await?);
            }
        }
        all.sort_by_key(|it| it.unix_ms);
        Ok(all)
    }

    /// The parts of a snapshot, each checked against its digest. The stream ends after an error.
    pub fn snapshot(&self, which: &StoredSnapshot) -> BoxStream<'static, Result<Bytes>> {
        let next = |(target, which, number): (Self, StoredSnapshot, usize)| async move {
            let Some(part) = which.parts.get(number) else { return Ok(None) };
            let bytes = target.read_exactly(&which.writer.part(which.unix_ms, number), *part).await?;
            Ok(Some((bytes, (target, which, number + 1))))
        };
        stream::try_unfold((self.clone(), which.clone(), 0), next).boxed()
    }

    /// Deletes this writer's snapshots that `keep` does not choose from their times, and extends
    /// the locks of the rest. The newest always stays. An unfinished one goes after a day, and
    /// a damaged one once a later one is complete, too.
    pub async fn prune_snapshots(&self, keep: &(dyn Fn(&[u64]) -> BTreeSet<u64> + Sync)) -> Result<()> {
        let (writer, now) = (self.options.writer, self.ready().await?);
        let (all, mut complete) = (by_time(writer, self.current(&writer.snapshots()).await?), Vec::new());
        for (time, listed) in &all {
            complete.extend(self.complete(writer, *time, listed).await?.map(|it| it.unix_ms));
        }
        let mut kept = keep(&complete);
        let newest = complete.iter().copied().rfind(|time| *time <= now);
        kept.extend(newest.iter().chain(complete.last()));
        let (mut locked, mut indexes, mut parts) = (vec![writer.marker()], Vec::new(), Vec::new());
        for (time, listed) in &all {
            let index = writer.index(*time);
            if !complete.contains(time) {
                let is_old = listed.values().all(|it| now.saturating_sub(it.written_unix_ms) > ABANDONED_MS);
                if !is_old || (listed.contains_key(&index) && newest < Some(*time)) {
                    continue;
                }
                self.check_incomplete(*time, listed).await?;
            } else if kept.contains(time) {
                locked.extend(listed.keys().cloned());
                continue;
            }
            parts.extend(listed.keys().filter(|key| **key != index).cloned());
            indexes.extend(listed.contains_key(&index).then_some(index));
        }
        self.keep_locked(locked, now).await?;
        self.delete_all(&indexes).await?;
        self.delete_all(&parts).await
    }

    /// Reads what the listing lacks, since only a read proves that it is missing.
    async fn check_incomplete(&self, unix_ms: u64, listed: &Objects) -> Result<()> {
        let (writer, index) = (self.options.writer, self.options.writer.index(unix_ms));
        let Some(parts) = unless_lost(self.get(&index, None).await.and_then(|bytes| decode_index(&bytes)))?
        else {
            return Ok(());
        };
        let keys = (0..parts.len()).map(|number| writer.part(unix_ms, number));
        for key in Vec::from_iter(keys.filter(|key| !listed.contains_key(key))) {
            if unless_lost(self.get(&key, None).await)?.is_none() {
                return Ok(());
            }
        }
        Err(unreliable(&format!("lacks objects of {index}")))
    }
}
