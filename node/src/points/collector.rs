//! Deletes the packs that no point needs any more.
//!
//! Only the logs decide. If a group does not answer, or the root of a point cannot be read, nothing
//! is deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use longshore_core::Runtime;
use longshore_model::sessions::{JobId, Point, SessionInfo};

use super::Points;
use super::calls::Digest;
use super::failure::{Failure, blocking};
use super::store::Needs;

/// What the collector remembers between two surveys.
#[derive(Default)]
struct Memory {
    /// The packs of each root.
    packs: BTreeMap<Digest, Vec<Digest>>,
    /// Jobs that may have begun before this process did. It does not know what they count on.
    earlier_jobs: Option<BTreeSet<JobId>>,
}

/// The points of a session, those that its job reads, and those that are not listed.
fn all_points(info: &SessionInfo) -> impl Iterator<Item = &Point> {
    let of_job = info.session.job.iter().flat_map(|job| job.source.iter().chain(&job.draft));
    info.session.points.iter().chain(of_job).chain(info.session.backup.unlisted())
}

impl Points {
    /// Runs until the node stops.
    pub(crate) async fn collect(self: Arc<Self>) {
        let mut memory = Memory::default();
        loop {
            Runtime::sleep(self.timings.survey_every).await;
            match self.survey(&mut memory).await {
                Ok(0) => {}
                Ok(packs) => tracing::info!(packs, "deleted packs that no recovery point needs"),
                Err(failure) => tracing::debug!(%failure, "cannot tell which packs are needed; all stay"),
            }
        }
    }

    async fn survey(self: &Arc<Self>, memory: &mut Memory) -> Result<usize, Failure> {
        let (store, as_of) = (Arc::clone(&self.store), self.store.now());
        if blocking(move || store.is_empty()).await? {
            return Ok(0);
        }
        let generation = self.generation();
        let has_offered = self.has_offered(generation).await;
        let sessions = self.router.all_sessions(Some(self.core.me)).await;
        longshore_core::mutant!("collect-without-asking" => {
            let (store, packs, jobs) = (Arc::clone(&self.store), BTreeSet::new(), BTreeSet::new());
            return blocking(move || store.collect(Needs { as_of, packs, jobs })).await;
        });
        let sessions = sessions?;
        // A group that has restarted lacks its points until the nodes have offered their copies.
        self.core.group.read_barrier().await.map_err(Failure::passing)?;
        if !has_offered || generation != self.generation() {
            return Ok(0);
        }
        let jobs: BTreeSet<JobId> =
            sessions.iter().filter_map(|info| Some(info.session.job.as_ref()?.id)).collect();
        let earlier = memory.earlier_jobs.get_or_insert_with(|| jobs.clone());
        earlier.retain(|job| jobs.contains(job));
        if !earlier.is_empty() {
            return Ok(0);
        }
        let mut roots = BTreeSet::new();
        for point in sessions.iter().flat_map(all_points).filter(|point| point.holder(self.core.me).is_some())
        {
            if roots.insert(point.root.0) && !memory.packs.contains_key(&point.root.0) {
                match self.source(point).await {
                    Ok(source) => {
                        let packs = source.root.packs.values().map(|pack| pack.digest);
                        memory.packs.insert(point.root.0, packs.collect());
                    }
                    // Without its root, its packs are of no use.
                    Err(failure) if point.is_damaged && !failure.may_pass => {}
                    Err(failure) => return Err(failure),
                }
            }
        }
        memory.packs.retain(|root, _| roots.contains(root));
        let (store, packs) =
            (Arc::clone(&self.store), memory.packs.values().flatten().copied().chain(roots).collect());
        blocking(move || store.collect(Needs { as_of, packs, jobs })).await
    }
}
