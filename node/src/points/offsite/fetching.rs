//! Downloads a point from a target to this node.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::sessions::*;
use longshore_offsite::{PointName, Target};
use longshore_volumes::{Pack, PackInfo, PointKeys};

use super::copying::PACKS_AT_ONCE;
use crate::offsite::point_keys;
use crate::points::Points;
use crate::points::failure::{Failure, blocking};
use crate::points::progress::Progress;
use crate::points::runner::Attempt;
use crate::points::stored::TargetSource;
use crate::points::transfer::Imported;

/// A point in a target, whose root is on this node.
pub(super) struct Download {
    pub(super) source: TargetSource,
    pub(super) imported: Imported,
}

impl Points {
    /// Stores the root on this node, which keeps the point's packs for as long as the result exists.
    pub(super) async fn begin_download(
        &self,
        target: &Target,
        session: &str,
        name: &PointName,
        keys: &[PointKeys],
        progress: &Progress,
    ) -> Result<Download, Failure> {
        progress.begin("listing the target", 0);
        let id = &name.id;
        let stored = target.points(session).await?.into_iter().rfind(|point| point.name == *name);
        let stored =
            stored.ok_or_else(|| Failure::lasting(format!("the target has no recovery point {id}")))?;
        let source = Box::pin(TargetSource::open(target, &stored, keys)).await?;

        let sealed = Pack::of(source.stored_root.to_vec());
        let imported = self.expect_import(&source.root, sealed.info)?;
        self.store_imported(sealed.info, sealed.bytes.into()).await?;
        progress.begin(format!("downloading {id}"), imported.point.new_bytes);
        Ok(Download { source, imported })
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
        let name = PointName { unix_ms: wanted.unix_ms, id: wanted.id.clone() };
        let keys = points.core.group.with_state(point_keys);
        let download = &points.begin_download(&target, session, &name, &keys, progress).await?;
        let get = |pack: PackInfo| async move {
            if !points.has_intact(pack).await? {
                let bytes = match download.source.pack(pack).await {
                    Err(error) if !error.may_pass => {
                        let advice =
                            "`point export --tar` with the target's URL and key saves the intact files";
                        return Err(Failure::lasting(format!(
                            "{} lacks a pack: {error}; {advice}",
                            wanted.id
                        )));
                    }
                    bytes => bytes?,
                };
                points.store_imported(pack, bytes).await?;
            }
            progress.add(pack.bytes);
            Ok::<(), Failure>(())
        };
        let packs = download.source.packs();
        stream::iter(packs).map(get).buffer_unordered(PACKS_AT_ONCE).try_collect::<()>().await?;
        self.spread(&download.imported.point).await
    }
}
