//! The end of a new or imported point: its holders get all its packs, and learn of it.

use futures_util::future::join_all;
use longshore_core::NodeId;
use longshore_model::sessions::{Holder, HolderState, Point, Report, Session};
use longshore_volumes::PackInfo;

use super::catalog::CatalogNews;
use super::failure::Failure;
use super::holders::Uploader;
use super::runner::Attempt;
use super::source::root_of;

impl Attempt {
    /// Tells the nodes that store a new point about it, for their catalogs: the copies of the
    /// records beside the packs. The group's leader does that too, but may die first. Fails only if
    /// every node fails.
    pub(super) async fn announce(&self, point: &Point) -> Result<(), Failure> {
        let session = Session { points: Vec::new(), job: None, ..self.info.session.clone() };
        let news = Box::new(CatalogNews::Point { session, point: point.clone() });
        let complete_holders = point.complete();
        let mut replies =
            join_all(complete_holders.map(|node| self.points.tell_news(node, news.clone()))).await;

        if replies.iter().any(Result::is_ok) {
            return Ok(());
        }
        replies.pop().unwrap_or(Ok(()))
    }

    /// Copies an imported point from this node to the nodes that are to store it, its holders.
    /// Returns the report that lists the point in the session.
    pub(super) async fn spread(&self, point: &Point) -> Result<Report, Failure> {
        let points = &self.points;
        let source = points.source(point).await?;
        // Puts the point's mounted files, and images that the fleet lacks, into this node's stores.
        Box::pin(points.restore_blobs(&source, &self.progress)).await?;

        let preferred = &[];
        let candidates = points.holder_candidates(&self.info.session.name, self.job.home, preferred);
        let mut uploader = Uploader::new(points, self.job.id, candidates, vec![points.core.me]).await?;
        // Holders must read the packs that they have already: people import a point when the
        // fleet's own copies of these very packs have rotted.
        uploader.rereads = true;
        let holders =
            self.complete_holders(uploader, source.root.packs.values().copied(), root_of(point)).await?;

        // `None`: an import has no base point from which a holder could inherit its last check.
        let holders = holders.into_iter().map(|node| self.holder(node, None)).collect();
        Ok(Report::Captured(Box::new(Point { holders, taken: self.info.now, ..point.clone() })))
    }

    /// Lets the holders copy what they lack of a point. Returns those that have all of it.
    pub(super) async fn complete_holders(
        &self,
        uploader: Uploader,
        packs: impl Iterator<Item = PackInfo>,
        root: PackInfo,
    ) -> Result<Vec<NodeId>, Failure> {
        self.progress.begin("copying to the holders", 0);
        let on_copied = |done_bytes, total_bytes| {
            self.progress.advance(|progress| {
                progress.done_bytes = done_bytes;
                progress.total_bytes = total_bytes;
            });
        };
        uploader.complete(&packs.chain([root]).collect::<Vec<_>>(), &on_copied).await
    }

    /// The record of a holder of a new point. If the node also holds the `base`, whose packs the
    /// point shares, its last check is that of the base.
    pub(super) fn holder(&self, node: NodeId, base: Option<&Point>) -> Holder {
        let checked = base.and_then(|base| base.holder(node)).map_or(self.info.now, |before| before.checked);
        Holder { node, state: HolderState::Complete, checked, repaired: 0 }
    }
}
