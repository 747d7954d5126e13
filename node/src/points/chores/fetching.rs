//! Downloads a point from a target to this node.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::sessions::*;
use longshore_offsite::{StoredPoint, Target, TargetError};
use longshore_volumes::{Pack, PackInfo, Root};

use super::copying::PACKS_AT_ONCE;
use crate::points::Points;
use crate::points::failure::{Failure, blocking};
use crate::points::progress::Progress;
use crate::points::runner::Attempt;
use crate::points::transfer::Imported;

/// A point in a target, whose root has been read.
pub(super) struct Download<'a> {
    pub(super) target: &'a Target,
    pub(super) stored: StoredPoint,
    pub(super) root: Root,
    pub(super) imported: Imported,
}

impl Download<'_> {
    pub(super) async fn pack(&self, pack: PackInfo) -> Result<bytes::Bytes, TargetError> {
        self.target.pack(self.stored.writer, &self.stored.session, pack).await
    }
}

impl Points {
    /// Stores the root on this node, which keeps the point's packs for as long as the result exists.
    pub(super) async fn begin_download<'a>(
        &self,
        target: &'a Target,
        session: &str,
        (id, unix_ms): (&str, u64),
        progress: &Progress,
    ) -> Result<Download<'a>, Failure> {
        progress.begin("listing the target", 0);
        let is_meant = |it: &StoredPoint| (it.name.id.as_str(), it.name.unix_ms) == (id, unix_ms);
        let stored = target.points(session).await?.into_iter().rfind(is_meant);
        let stored =
            stored.ok_or_else(|| Failure::lasting(format!("the target has no recovery point {id}")))?;
        // Somebody with the credentials alone could put another root of the fleet in its place.
        let is_valid = |bytes: &[u8]| {
            let payload =
                self.open_root(bytes).and_then(|root| crate::points::payload::Payload::of(&root).ok());
            payload.is_some_and(|it| it.session.as_str() == session && it.unix_ms == unix_ms)
        };
        let sealed = Pack::of(target.root(&stored, &is_valid).await?.to_vec());
        let root = Root::open(&self.keys_of(&sealed.bytes).await?, &sealed.bytes)?;
        let imported = self.expect_import(&root, sealed.info)?;
        self.store_imported(sealed.info, sealed.bytes.into()).await?;
        progress.begin(format!("downloading {id}"), imported.point.new_bytes);
        Ok(Download { target, stored, root, imported })
    }

    pub(super) async fn has_intact(&self, pack: PackInfo) -> Result<bool, Failure> {
        let store = Arc::clone(&self.store);
        blocking(move || Ok::<_, Failure>(store.check(pack))).await
    }
}

impl Attempt {
    /// A later attempt goes on with the packs that this one has stored.
    pub(in crate::points) async fn fetch(&self, wanted: &FetchedPoint) -> Result<Report, Failure> {
        let (points, progress) = (&self.points, &self.progress);
        points.core.group.read_barrier().await.map_err(Failure::passing)?;
        let target = points.offsite.open(Some(&wanted.target))?.target.with_deleted();
        let session = self.info.session.name.as_str();
        let download =
            &points.begin_download(&target, session, (&wanted.id, wanted.unix_ms), progress).await?;
        let get = |pack: PackInfo| async move {
            if !points.has_intact(pack).await? {
                points.store_imported(pack, download.pack(pack).await?).await?;
            }
            progress.add(pack.bytes);
            Ok::<(), Failure>(())
        };
        let packs = Vec::from_iter(download.root.packs.values().copied());
        stream::iter(packs).map(get).buffer_unordered(PACKS_AT_ONCE).try_collect::<()>().await?;
        self.spread(&download.imported.point).await
    }
}
