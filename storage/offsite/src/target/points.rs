//! Lists, writes and reads the points of sessions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;
use longshore_volumes::PackInfo;

use super::requests::{PARALLEL, info_of, retry};
use super::{CACHED_MAX, Target};
use crate::error::{ErrorKind, Result, TargetError};
use crate::layout::{PointName, WriterId, damaged, unescape};
use crate::objects::Entry;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPoint {
    pub writer: WriterId,
    pub session: String,
    pub name: PointName,
    pub root_bytes: u32,
    /// By the server's clock.
    pub written_unix_ms: u64,
}

impl StoredPoint {
    pub(super) fn listed(writer: WriterId, session: &str, entry: &Entry) -> Option<Self> {
        let (name, root_bytes) =
            (writer.session(session).point_of(&entry.key)?, entry.bytes.try_into().unwrap_or(u32::MAX));
        Some(Self {
            writer,
            session: session.to_owned(),
            name,
            root_bytes,
            written_unix_ms: entry.written_unix_ms,
        })
    }
}

/// What a listing tells of a pack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredPack {
    bytes: u64,
    pub is_archived: bool,
    /// See [`Target::put_spare`].
    pub has_spare: bool,
}

impl StoredPack {
    /// Whether a new point can rely on it.
    pub fn serves_as(&self, pack: PackInfo) -> bool {
        self.bytes == u64::from(pack.bytes) && !self.is_archived
    }
}

/// Whether a listed object has this size, and can be read at once.
pub(super) fn is_readable(entry: Option<&Entry>, bytes: u64) -> bool {
    entry.is_some_and(|entry| entry.bytes == bytes && !entry.is_archived)
}

impl Target {
    /// The sessions of all writers of this fleet, sorted. One may have packs and no point.
    pub async fn sessions(&self) -> Result<Vec<String>> {
        let mut sessions = BTreeSet::new();
        for writer in self.fleet_writers().await? {
            sessions.extend(self.folders(&writer.id.sessions()).await?.iter().filter_map(|it| unescape(it)));
        }
        Ok(sessions.into_iter().collect())
    }

    /// The points of all writers of this fleet, oldest first.
    pub async fn points(&self, session: &str) -> Result<Vec<StoredPoint>> {
        let mut points = Vec::new();
        for writer in self.fleet_writers().await? {
            let listed = self.visible(&writer.id.session(session).points()).await?;
            points.extend(listed.values().filter_map(|entry| StoredPoint::listed(writer.id, session, entry)));
        }
        points.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(points)
    }

    /// The packs of this writer, by digest.
    pub async fn packs(&self, session: &str) -> Result<BTreeMap<[u8; 32], StoredPack>> {
        let keys = self.options.writer.session(session);
        let listed = self.current(&keys.packs()).await?;
        let stored = |entry: &Entry| {
            let digest = keys.pack_of(&entry.key)?;
            let has_spare = is_readable(listed.get(&keys.spare(&digest)), entry.bytes);
            Some((digest, StoredPack { bytes: entry.bytes, is_archived: entry.is_archived, has_spare }))
        };
        Ok(listed.values().filter_map(stored).collect())
    }

    /// Those of a point's packs that are missing, cut off or archived. It reads only the packs that
    /// the listing casts doubt on, so it finds no changed byte.
    pub async fn lost_packs(
        &self,
        point: &StoredPoint,
        mut packs: Vec<PackInfo>,
    ) -> Result<BTreeMap<PackInfo, TargetError>> {
        let keys = point.writer.session(&point.session);
        let listed = self.visible(&keys.packs()).await?;
        packs.retain(|pack| {
            let copies = [keys.pack(&pack.digest), keys.spare(&pack.digest)];
            !copies.iter().any(|key| is_readable(listed.get(key), pack.bytes.into()))
        });

        let mut lost = BTreeMap::new();
        for doubtful in packs.chunks(PARALLEL) {
            let last_byte = |pack: &PackInfo| {
                self.range(point.writer, &point.session, *pack, pack.bytes.saturating_sub(1), 1)
            };
            let reads = join_all(Vec::from_iter(doubtful.iter().map(last_byte))).await;
            for (pack, read) in doubtful.iter().zip(reads) {
                match read {
                    Err(error) if error.may_pass => return Err(error),
                    Err(error) => drop(lost.insert(*pack, error)),
                    Ok(_) => {}
                }
            }
        }
        Ok(lost)
    }

    /// # Errors
    /// Also if the bytes do not match `pack`: later uploads compare only sizes.
    pub async fn put_pack(&self, session: &str, pack: PackInfo, bytes: Bytes) -> Result<()> {
        self.put_checked(self.options.writer.session(session).pack(&pack.digest), pack, bytes).await
    }

    /// Stores a second copy of a pack, which stays as long as the first. It is for the packs with a
    /// point's list of files, whose loss would cost all files.
    pub async fn put_spare(&self, session: &str, pack: PackInfo, bytes: Bytes) -> Result<()> {
        self.put_checked(self.options.writer.session(session).spare(&pack.digest), pack, bytes).await
    }

    async fn put_checked(&self, key: String, pack: PackInfo, bytes: Bytes) -> Result<()> {
        if info_of(bytes.clone()).await? != pack {
            return Err(ErrorKind::Damaged.because("this node's copy is damaged").during("write", &key));
        }
        self.put(&key, bytes, self.still_ready().await?).await
    }

    /// Completes a point.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] if one of `packs` is archived, or not listed with its size.
    pub async fn put_root(
        &self,
        session: &str,
        name: &PointName,
        root: Bytes,
        packs: &[PackInfo],
    ) -> Result<()> {
        let (keys, now) = (self.options.writer.session(session), self.ready().await?);
        let (key, stored) = (keys.point(name), self.packs(session).await?);
        let lacking = packs
            .iter()
            .filter(|pack| stored.get(&pack.digest).is_none_or(|it| !it.serves_as(**pack)))
            .count();
        if lacking > 0 {
            let text = format!(
                "{lacking} of its {} packs are missing in the target, are archived, or have the wrong size",
                packs.len()
            );
            return Err(ErrorKind::Missing.because(text).during("write", &key));
        }
        let needed = BTreeSet::from_iter(packs.iter().map(|pack| keys.pack(&pack.digest)));
        self.keep_locked(needed.into_iter().chain([self.options.writer.marker()]).collect(), now).await?;
        self.put(&key, root, now).await?;
        let roots = &mut self.cache.lock().roots;
        if roots.len() < CACHED_MAX || roots.contains_key(&key) {
            roots.insert(key, None);
        }
        Ok(())
    }

    /// A version of the root that `is_valid` accepts.
    pub async fn root(
        &self,
        point: &StoredPoint,
        is_valid: &(dyn Fn(&[u8]) -> bool + Sync),
    ) -> Result<Bytes> {
        let key = point.writer.session(&point.session).point(&point.name);
        self.read(&key, |bytes| if is_valid(&bytes) { Ok(bytes) } else { Err(damaged()) }).await
    }

    /// A version of the pack, or of its spare, that matches its digest.
    pub async fn pack(&self, writer: WriterId, session: &str, pack: PackInfo) -> Result<Bytes> {
        let keys = writer.session(session);
        let loss = match self.read_exactly(&keys.pack(&pack.digest), pack).await {
            Err(error) if !error.may_pass => error,
            read => return read,
        };
        let spare = self.read_exactly(&keys.spare(&pack.digest), pack).await;
        spare.map_err(|error| if error.may_pass { error } else { loss })
    }

    /// Unchecked bytes of the current version. If they are missing or wrong, use [`Target::pack`].
    pub async fn range(
        &self,
        writer: WriterId,
        session: &str,
        pack: PackInfo,
        offset: u32,
        len: u32,
    ) -> Result<Bytes> {
        let (key, range) = (
            writer.session(session).pack(&pack.digest),
            u64::from(offset)..u64::from(offset) + u64::from(len),
        );
        retry("read", &key, || self.objects.get(&key, None, Some(range.clone()))).await
    }
}
