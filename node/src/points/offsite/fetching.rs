//! Downloads a point from a target to this node.

use futures_util::{StreamExt, TryStreamExt, stream};
use longshore_model::sessions::*;
use longshore_offsite::{PointName, Target, TargetError};
use longshore_volumes::{Pack, PackInfo, PointKeys};

use super::copying::PACKS_AT_ONCE;
use crate::offsite::point_keys;
use crate::points::Points;
use crate::points::failure::Failure;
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
    /// Finds the point `name` in a target, and stores its root (the list of its packs) on this
    /// node. The caller downloads the packs. This node keeps them for as long as the result exists.
    pub(super) async fn begin_download(
        &self,
        target: &Target,
        session: &str,
        name: &PointName,
        keys: &[PointKeys],
        progress: &Progress,
    ) -> Result<Download, Failure> {
        let no_bytes_to_count = 0;
        progress.begin("listing the target", no_bytes_to_count);
        let id = &name.id;
        let stored = target.points(session).await?.into_iter().rfind(|point| point.name == *name);
        let stored =
            stored.ok_or_else(|| Failure::lasting(format!("the target has no recovery point {id}")))?;
        let source = Box::pin(TargetSource::open(target, &stored, keys)).await?;

        let root_pack = Pack::of(source.stored_root.to_vec());
        // This describes the point, and protects the packs that will arrive from deletion.
        let imported = self.expect_import(&source.root, root_pack.info)?;
        self.store_imported(root_pack.info, root_pack.bytes.into()).await?;
        progress.begin(format!("downloading {id}"), imported.point.new_bytes);
        Ok(Download { source, imported })
    }
}

/// If a pack is lost for good, the failure says how to get the other files of the point.
fn failed_download(point: &str, error: TargetError) -> Failure {
    if error.may_pass {
        return error.into();
    }
    let advice = "`point export --tar` with the target's URL and key saves the intact files";
    Failure::lasting(format!("{point} lacks a pack: {error}; {advice}"))
}

impl Attempt {
    /// Downloads a point from a target, and copies it to the nodes that are to store it. A later
    /// attempt goes on with the packs that this one has stored.
    pub(in crate::points) async fn fetch(&self, wanted: &FetchedPoint) -> Result<Report, Failure> {
        let Self { points, progress, .. } = self;
        // This node may not know the target yet.
        points.core.group.read_barrier().await.map_err(Failure::transient)?;
        // `with_deleted` also finds points of which the target has only older object versions.
        let target = points.offsite.open(Some(&wanted.target))?.target.with_deleted();
        let session = self.info.session.name.as_str();
        let name = PointName { unix_ms: wanted.unix_ms, id: wanted.id.clone() };
        let keys = points.core.group.with_state(point_keys);
        let download = &points.begin_download(&target, session, &name, &keys, progress).await?;

        let get = |pack: PackInfo| async move {
            if !points.has_intact(pack).await? {
                let bytes =
                    download.source.pack(pack).await.map_err(|error| failed_download(&wanted.id, error))?;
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
