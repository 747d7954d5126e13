//! After a recovery, offers each of this node's copies to its group, which takes what it has lost.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use longshore_core::{FormatLevel, NodeId, Runtime};

use super::CatalogCopy;
use crate::points::Points;
use crate::points::failure::{Failure, blocking};
use crate::points::source::root_of;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl CatalogCopy {
    /// A user may have copied the file and its packs from another node. `node` then takes that
    /// node's place as a holder.
    fn move_to(&mut self, node: NodeId) {
        let writer = std::mem::replace(&mut self.node, node);
        for point in self.entry.session.points.iter_mut().chain(&mut self.pending) {
            for holder in point.holders.iter_mut().filter(|holder| holder.node == writer) {
                holder.node = node;
            }
        }
    }
}

impl Points {
    /// Whether a copy is from before the recovery with the number `generation`.
    pub(super) fn has_unoffered_copies(&self, generation: u64) -> bool {
        self.catalog.all().iter().any(|copy| copy.generation < generation)
    }

    /// Whether this node knows of that recovery, and its groups have been offered all its copies.
    pub(in crate::points) async fn has_offered(&self, generation: u64) -> bool {
        self.catalog.until_settled().await;
        self.generation() >= generation && !self.has_unoffered_copies(generation)
    }

    /// Whether all members that answer have offered their catalog copies to the groups, since the
    /// fleet's recovery with the number `generation`. Until then, a group may lack applications.
    pub(crate) async fn have_all_offered(self: &Arc<Self>, generation: u64) -> bool {
        let is_known = self.offered.load(Ordering::Relaxed) >= generation;
        // Before release 0.16.0, nodes cannot offer copies, so there is nothing to wait for.
        if is_known || !self.router.knows(FormatLevel::V0_16) {
            return true;
        }

        let members: Vec<NodeId> =
            self.core.group.with_state(|state| state.membership.members().map(|member| member.id).collect());
        let asked = members.into_iter().map(|node| self.has_offered_at(node, generation));
        // A member that does not answer yields an error, and is not waited for.
        if join_all(asked).await.contains(&Ok(false)) {
            return false;
        }
        self.offered.store(generation, Ordering::Relaxed);
        true
    }

    /// After each recovery of the fleet, offers this node's catalog copies to their groups, which
    /// may have lost them. Retries until all are offered. Never returns.
    pub(crate) async fn revive(self: Arc<Self>) {
        // Wait until the catalog is read from disk.
        self.catalog.until_settled().await;
        loop {
            let seen = self.core.group.version();
            // The number of recoveries so far. A copy with a lower one has not been offered yet.
            let generation = self.generation();
            for copy in self.catalog.all().iter().filter(|copy| copy.generation < generation) {
                if let Err(failure) = self.offer(copy, generation).await {
                    tracing::debug!(session = %copy.entry.session.name, %failure, "cannot offer a copy; retrying");
                }
            }

            if self.has_unoffered_copies(generation) {
                Runtime::sleep(RETRY_PAUSE).await;
            } else {
                let _ = self.core.group.changed(seen).await;
            }
        }
    }

    /// Offers one copy to its group, which takes what it has lost. Then marks the copy as offered
    /// after the recovery with the number `generation`.
    async fn offer(&self, copy: &CatalogCopy, generation: u64) -> Result<(), Failure> {
        let mut copy = CatalogCopy { generation, ..copy.clone() };

        // The pending point is one that the group had not listed yet. If its job has failed, the
        // collector has deleted its packs since.
        let store = Arc::clone(&self.store);
        let pending_root = copy.pending.iter().map(root_of).collect();
        let keep_for_job = None;
        let is_deleted = !blocking(move || store.missing(keep_for_job, pending_root)).await?.is_empty();
        if is_deleted {
            copy.pending = None;
        }
        // A user may have brought the copy and its packs from another node.
        copy.move_to(self.core.me);

        // Until the group has restarted, the offer would reach its old log.
        let name = copy.entry.session.name.clone();
        let group = self.router.groups()?.group_of(name.partition());
        let is_restarting = self.core.group.with_state(|state| {
            state.recovery.restarts.values().any(|restart| restart.source.group == group)
        });
        if is_restarting {
            return Err(Failure::transient("its group has not restarted yet"));
        }

        // The offer includes the pending point.
        self.router.revive(copy.whole()).await?;
        // Lock the catalog against other changes.
        let _turn = self.catalog.turn().await;
        self.catalog.set(&name, Some(copy)).await
    }
}
