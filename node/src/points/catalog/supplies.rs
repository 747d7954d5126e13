//! Lets a holder fetch the images and the files of its newest point in advance. A failover then
//! needs no registry, and no other node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::layers::ImageKey;
use longshore_model::operations::SessionId;
use longshore_model::sessions::Point;

use super::CatalogCopy;
use crate::containers::images::{Duty, DutyKind, PointImages, Sharing};
use crate::points::Points;
use crate::points::calls::Digest;
use crate::points::contents::project_in;
use crate::points::failure::Failure;
use crate::points::payload::Payload;
use crate::points::source::root_of;

/// A report is cheap, since only a new point is read from the disk.
const REPORT_EVERY: Duration = Duration::from_secs(5);

struct ImagesOfPoint {
    /// The fleet must keep the images of all its services: a restore brings them back, also after
    /// `down`.
    needed: Vec<ImageKey>,
    /// This node's engine should have the images of its runs with volumes, which a failover starts.
    loads: Vec<Duty>,
}

impl Points {
    /// Fetches the images and mounted files of the session's newest point in advance, if this node
    /// has a complete copy of that point. After a failure, the next change of the session lets it
    /// try again.
    pub(in crate::points) async fn supply(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(copy) = self.catalog.get(name) else { return Ok(()) };
        let Some(point) = copy.entry.session.newest() else { return Ok(()) };
        let has_engine = self.volume_host().is_ok();
        let is_held = point.complete().any(|holder| holder == self.core.me);
        // `archives` gets an entry for the point at the end of this function.
        let is_supplied = copy.archives.contains_key(&point.id);
        if !has_engine || !is_held || is_supplied {
            return Ok(());
        }

        let runs = Payload::of(&self.source(point).await?.root)?.runs;
        let mut archives = BTreeSet::new();
        for run in &runs {
            // Fetches the run's image and files. `Once`: if the fleet lacks the image, one host
            // pulls or builds it for all.
            self.provide(run, Some(Sharing::Once)).await?;
            if let Some(setup) = &run.plan.spec.container.service {
                archives.extend(setup.archives().map(|archive| archive.digest));
            }
        }

        // This node's copy of the session's catalog entry may have changed meanwhile.
        let _turn = self.catalog.turn().await;
        let Some(present) = self.catalog.get(name) else { return Ok(()) };
        let mut updated = CatalogCopy::clone(&present);
        updated.archives.insert(point.id, archives);
        self.catalog.set(name, Some(updated)).await
    }

    /// Tells the image store which images this holder's points need. Runs until the node stops.
    pub(crate) async fn report_images(self: Arc<Self>) {
        let mut by_root = BTreeMap::new();
        loop {
            Runtime::sleep(REPORT_EVERY).await;
            self.catalog.until_settled().await;
            let images = self.images_of_held_points(&mut by_root).await;
            self.lifecycle.hosting.layers().keep_for_points(images);
        }
    }

    /// The images that the points on this node need. `by_root` is a cache between calls, by the
    /// digest of each point's root. Points that were removed drop out of it.
    async fn images_of_held_points(
        self: &Arc<Self>,
        by_root: &mut BTreeMap<Digest, ImagesOfPoint>,
    ) -> PointImages {
        let mut known = std::mem::take(by_root);
        let mut images = PointImages { is_complete: true, ..PointImages::default() };
        for copy in self.catalog.all() {
            let session = &copy.entry.session;
            for point in &session.points {
                if point.holder(self.core.me).is_none() {
                    continue;
                }
                let root = root_of(point).digest;
                let of_point = match known.remove(&root) {
                    Some(known) => Some(known),
                    None => Box::pin(self.images_of(point)).await,
                };
                let Some(of_point) = of_point else {
                    // While the list is incomplete, this node gives up none of the images that it
                    // keeps for points. A damaged point may never be readable, and must not cause
                    // that for good.
                    images.is_complete &= point.is_damaged;
                    continue;
                };

                images.needed.extend(of_point.needed.clone());
                // The engine loads in advance the images that a failover starts: those of the
                // newest point. A session that was removed has no runs, and does not fail over.
                let is_newest = session.newest().is_some_and(|newest| newest.id == point.id);
                if is_newest && !copy.entry.runs.is_empty() {
                    images.duties.extend(of_point.loads.iter().cloned());
                }
                by_root.insert(root, of_point);
            }
        }
        images
    }

    /// The images that a point needs. `None`: this node has no complete copy of the point, or
    /// cannot read it.
    async fn images_of(self: &Arc<Self>, point: &Point) -> Option<ImagesOfPoint> {
        point.complete().find(|node| *node == self.core.me)?;
        let root = &self.source(point).await.ok()?.root;
        let runs = Payload::of(root).ok()?.runs;
        // A `Load` duty tells this node to load an image from the fleet's store into its engine.
        // `origin` says whether the image was built, pulled, or found on a host.
        let duties = runs.iter().map(|run| {
            let (image, origin) = run.stored_image();
            Duty { kind: DutyKind::Load, image, origin, platform: run.plan.spec.container.platform() }
        });
        // Without an origin, only a tag is known, and not which image it stood for.
        let loads = Vec::from_iter(duties.filter(|duty| duty.origin.is_some()));

        let services = project_in(root).ok()?.unwrap_or_default().services;
        let of_services =
            services.iter().flat_map(|service| service.container.stored_images()).map(|(image, _)| image);
        let all = loads.iter().map(|duty| duty.image.clone()).chain(of_services);
        Some(ImagesOfPoint { needed: all.map(|image| ImageKey::of(&image)).collect(), loads })
    }

    /// The archives that the points of this holder need.
    pub(crate) async fn archives(&self) -> Vec<Digest> {
        self.catalog.until_settled().await;
        self.catalog.all().iter().flat_map(|copy| copy.archives.values().flatten().copied()).collect()
    }
}
