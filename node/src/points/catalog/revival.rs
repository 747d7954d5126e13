//! After a recovery, offers each of this node's copies to its group, which takes what it has lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::{FormatLevel, NodeId, Runtime};

use super::Copy;
use crate::points::Points;
use crate::points::failure::{Failure, blocking};
use crate::points::source::root_of;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Points {
    pub(super) fn has_unoffered_copies(&self, generation: u64) -> bool {
        self.catalog.all().iter().any(|copy| copy.generation < generation)
    }

    /// Whether this node knows of that recovery, and its groups have been offered all its copies.
    pub(in crate::points) async fn has_offered(&self, generation: u64) -> bool {
        drop(self.catalog.turn().await);
        self.generation() >= generation && !self.has_unoffered_copies(generation)
    }

    /// The same of all members that answer.
    pub(crate) async fn have_all_offered(self: &Arc<Self>, generation: u64) -> bool {
        if self.offered.load(Ordering::Relaxed) < generation && self.router.knows(FormatLevel::V0_16) {
            let members: Vec<NodeId> =
                self.core.group.with_state(|state| state.membership.members().map(|it| it.id).collect());
            let asked = members.into_iter().map(|node| self.has_offered_at(node, generation));
            if join_all(asked).await.contains(&Ok(false)) {
                return false;
            }
            self.offered.store(generation, Ordering::Relaxed);
        }
        true
    }

    /// Never returns.
    pub(crate) async fn revive(self: Arc<Self>) {
        drop(self.catalog.turn().await);
        loop {
            let (seen, generation) = (self.core.group.version(), self.generation());
            for copy in self.catalog.all().iter().filter(|copy| copy.generation < generation) {
                if let Err(failure) = self.offer(copy, generation).await {
                    tracing::debug!(session = %copy.entry.session.name, %failure, "cannot offer a copy; retrying");
                }
            }
            match self.has_unoffered_copies(generation) {
                true => Runtime::sleep(RETRY_PAUSE).await,
                false => drop(self.core.group.changed(seen).await),
            }
        }
    }

    async fn offer(&self, copy: &Copy, generation: u64) -> Result<(), Failure> {
        let (mut copy, me) = (Copy { generation, ..copy.clone() }, self.core.me);
        // If its job has failed, its packs were deleted in time.
        let (store, root) = (Arc::clone(&self.store), copy.pending.iter().map(root_of).collect());
        let is_deleted = !blocking(move || store.missing(None, root)).await?.is_empty();
        copy.pending.take_if(|_| is_deleted);
        let (former, points) = (std::mem::replace(&mut copy.node, me), &mut copy.entry.session.points);
        let holders = points.iter_mut().chain(&mut copy.pending).flat_map(|point| &mut point.holders);
        holders.filter(|holder| holder.node == former).for_each(|holder| holder.node = me);
        // Until the group has restarted, the offer would reach its old log.
        let name = copy.entry.session.name.clone();
        let group = self.router.groups()?.group_of(name.partition());
        if self
            .core
            .group
            .with_state(|state| state.recovery.restarts.values().any(|it| it.source.group == group))
        {
            return Err(Failure::passing("its group has not restarted yet"));
        }
        self.router.revive(copy.whole()).await?;
        let _turn = self.catalog.turn().await;
        self.catalog.set(&name, Some(copy)).await
    }
}
