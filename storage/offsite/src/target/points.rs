//! Lists, writes and reads the points of sessions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use longshore_volumes::PackInfo;

use super::requests::{info_of, retry};
use super::{CACHED_MAX, Target};
use crate::error::{ErrorKind, Result};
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredPack {
    pub bytes: u32,
    /// By the server's clock.
    pub written_unix_ms: u64,
}

impl StoredPack {
    pub(super) fn listed(entry: &Entry) -> Self {
        Self { bytes: entry.bytes.try_into().unwrap_or(u32::MAX), written_unix_ms: entry.written_unix_ms }
    }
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

    /// The packs of this writer, by digest. One with the wrong size must be uploaded again.
    pub async fn packs(&self, session: &str) -> Result<BTreeMap<[u8; 32], StoredPack>> {
        let keys = self.options.writer.session(session);
        let listed = self.current(&keys.packs()).await?;
        Ok(listed.values().filter_map(|it| Some((keys.pack_of(&it.key)?, StoredPack::listed(it)))).collect())
    }

    /// # Errors
    /// Also if the bytes do not match `pack`: later uploads compare only sizes.
    pub async fn put_pack(&self, session: &str, pack: PackInfo, bytes: Bytes) -> Result<()> {
        let key = self.options.writer.session(session).pack(&pack.digest);
        if info_of(bytes.clone()).await? != pack {
            return Err(ErrorKind::Damaged.because("this node's copy is damaged").during("write", &key));
        }
        self.put(&key, bytes, self.still_ready().await?).await
    }

    /// Completes a point.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] if one of `packs` is not listed with its size.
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
            .filter(|pack| stored.get(&pack.digest).is_none_or(|it| it.bytes != pack.bytes))
            .count();
        if lacking > 0 {
            let text = format!(
                "{lacking} of its {} packs are missing in the target, or have the wrong size",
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

    /// A version of the pack that matches its digest.
    pub async fn pack(&self, writer: WriterId, session: &str, pack: PackInfo) -> Result<Bytes> {
        self.read_exactly(&writer.session(session).pack(&pack.digest), pack).await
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
