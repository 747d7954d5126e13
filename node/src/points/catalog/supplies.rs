//! Lets a holder fetch the images and the files of its newest point in advance. A failover then
//! needs no registry, and no other node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::Runtime;
use longshore_model::layers::ImageKey;
use longshore_model::operations::SessionId;
use longshore_model::sessions::Point;

use super::Copy;
use crate::containers::images::{Duty, DutyKind, PointImages, Sharing};
use crate::points::Points;
use crate::points::calls::Digest;
use crate::points::contents::project_in;
use crate::points::failure::Failure;
use crate::points::payload::Payload;

/// Only a new point is read from the disk.
const REPORT_EVERY: Duration = Duration::from_secs(5);

struct ImagesOfPoint {
    /// Of all its services: a restore brings them back, also after `down`.
    needed: Vec<ImageKey>,
    /// Of its runs with volumes, which a failover starts.
    loads: Vec<Duty>,
}

impl Points {
    /// After a failure, the next change of the session lets it try again.
    pub(in crate::points) async fn supply(self: &Arc<Self>, name: &SessionId) -> Result<(), Failure> {
        let Some(copy) = self.catalog.get(name).filter(|_| self.host().is_ok()) else { return Ok(()) };
        let is_held = |point: &&Point| point.complete().any(|it| it == self.core.me);
        let newest = copy.entry.session.newest().filter(is_held);
        let Some(point) = newest.filter(|point| !copy.archives.contains_key(&point.id)) else {
            return Ok(());
        };
        let (runs, mut archives) = (Payload::of(&self.source(point).await?.root)?.runs, BTreeSet::new());
        for run in &runs {
            self.provide(run, Some(Sharing::Once)).await?;
            let setups = run.plan.spec.container.service.iter();
            archives.extend(setups.flat_map(|setup| setup.archives()).map(|archive| archive.digest));
        }
        let _turn = self.catalog.turn().await;
        let Some(mut copy) = self.catalog.get(name).map(|it| Copy::clone(&it)) else { return Ok(()) };
        copy.archives.insert(point.id, archives);
        self.catalog.set(name, Some(copy)).await
    }

    /// Says which images the points of this holder need. Runs until the node stops.
    pub(crate) async fn report_images(self: Arc<Self>) {
        let mut by_root: BTreeMap<Digest, ImagesOfPoint> = BTreeMap::new();
        loop {
            Runtime::sleep(REPORT_EVERY).await;
            drop(self.catalog.turn().await);
            let mut known = std::mem::take(&mut by_root);
            let mut images = PointImages { is_complete: true, ..PointImages::default() };
            for copy in self.catalog.all() {
                let session = &copy.entry.session;
                for point in session.points.iter().filter(|it| it.holder(self.core.me).is_some()) {
                    let of_point = match known.remove(&point.root.0) {
                        Some(known) => Some(known),
                        None => Box::pin(self.images_of(point)).await,
                    };
                    let Some(of_point) = of_point else {
                        images.is_complete &= point.is_damaged;
                        continue;
                    };
                    images.needed.extend(of_point.needed.clone());
                    // A session that was removed does not fail over.
                    if session.newest().is_some_and(|it| it.id == point.id) && !copy.entry.runs.is_empty() {
                        images.duties.extend(of_point.loads.iter().cloned());
                    }
                    by_root.insert(point.root.0, of_point);
                }
            }
            self.lifecycle.hosting.layers().keep_for_points(images);
        }
    }

    /// `None`: this node has no complete copy of the point, or cannot read it.
    async fn images_of(self: &Arc<Self>, point: &Point) -> Option<ImagesOfPoint> {
        point.complete().find(|node| *node == self.core.me)?;
        let root = &self.source(point).await.ok()?.root;
        let runs = Payload::of(root).ok()?.runs;
        let duties = runs.iter().map(|run| {
            let (image, origin) = run.stored_image();
            Duty { kind: DutyKind::Load, image, origin, platform: run.plan.spec.container.platform() }
        });
        let loads = Vec::from_iter(duties.filter(|duty| duty.origin.is_some()));

        let services = project_in(root).ok()?.unwrap_or_default().services;
        let of_services = services.iter().flat_map(|it| it.container.stored_images()).map(|(image, _)| image);
        let all = loads.iter().map(|duty| duty.image.clone()).chain(of_services);
        Some(ImagesOfPoint { needed: all.map(|image| ImageKey::of(&image)).collect(), loads })
    }

    /// The archives that the points of this holder need.
    pub(crate) async fn archives(&self) -> Vec<Digest> {
        drop(self.catalog.turn().await);
        self.catalog.all().iter().flat_map(|copy| copy.archives.values().flatten().copied()).collect()
    }
}
