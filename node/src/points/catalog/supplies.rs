//! Lets a holder fetch the images and the files of its newest point in advance. A failover then
//! needs no registry, and no other node.

use std::collections::BTreeSet;
use std::sync::Arc;

use longshore_model::operations::SessionId;
use longshore_model::sessions::Point;

use super::Copy;
use crate::points::Points;
use crate::points::calls::Digest;
use crate::points::failure::Failure;
use crate::points::payload::Payload;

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
            self.provide(run, true).await?;
            let setups = run.plan.spec.container.service.iter();
            archives.extend(setups.flat_map(|setup| setup.archives()).map(|archive| archive.digest));
        }
        let _turn = self.catalog.turn().await;
        let Some(mut copy) = self.catalog.get(name).map(|it| Copy::clone(&it)) else { return Ok(()) };
        copy.archives.insert(point.id, archives);
        self.catalog.set(name, Some(copy)).await
    }

    /// The archives that the points of this holder need.
    pub(crate) async fn archives(&self) -> Vec<Digest> {
        drop(self.catalog.turn().await);
        self.catalog.all().iter().flat_map(|copy| copy.archives.values().flatten().copied()).collect()
    }
}
