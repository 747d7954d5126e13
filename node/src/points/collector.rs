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
use super::source::root_of;
use super::store::Needs;

/// What the collector remembers between two surveys.
#[derive(Default)]
struct Memory {
    /// The packs of each root.
    packs: BTreeMap<Digest, Vec<Digest>>,
    /// Data jobs that may have begun before this process did. It does not know which packs they
    /// count on. `None` until the first complete survey.
    earlier_jobs: Option<BTreeSet<JobId>>,
}

/// All points whose packs a session needs: its listed points, those that its job uses, the draft of
/// a failed attempt, and the point of its warm standby.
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

    /// Asks all groups which packs this node must keep, and deletes the others once their grace
    /// period is over. Returns how many it has deleted.
    async fn survey(self: &Arc<Self>, memory: &mut Memory) -> Result<usize, Failure> {
        let store = Arc::clone(&self.store);
        // Taken before the groups are asked, since their answers may not cover later packs.
        let as_of = self.store.now();
        if blocking(move || store.is_empty()).await? {
            return Ok(0);
        }

        // The number of times that the fleet was recovered, and whether this node has since offered
        // the groups all points in its own catalog.
        let recoveries = self.generation();
        let has_offered = self.has_offered(recoveries).await;
        let concerning_me = Some(self.core.me);
        let sessions = self.router.all_sessions(concerning_me).await;
        // Planted bug: the node ignores the groups' answers, and deletes packs that points need.
        longshore_core::mutant!("collect-without-asking" => {
            let store = Arc::clone(&self.store);
            let needs = Needs { as_of, packs: BTreeSet::new(), jobs: BTreeSet::new() };
            return blocking(move || store.collect(needs)).await;
        });
        let sessions = sessions?;

        // After a recovery, a group lacks its points until the nodes have offered it the copies in
        // their catalogs. The barrier reveals a recovery during the survey.
        self.core.group.read_barrier().await.map_err(Failure::transient)?;
        if !has_offered || recoveries != self.generation() {
            return Ok(0);
        }

        // A backup or restore from before this process began may count on any pack. So nothing is
        // deleted until all those that the first survey saw have ended.
        let data_jobs: BTreeSet<JobId> =
            sessions.iter().filter_map(|info| Some(info.session.job.as_ref()?.id)).collect();
        let earlier_jobs = memory.earlier_jobs.get_or_insert_with(|| data_jobs.clone());
        earlier_jobs.retain(|job| data_jobs.contains(job));
        if !earlier_jobs.is_empty() {
            return Ok(0);
        }

        let packs = self.needed_packs(&sessions, memory).await?;
        let store = Arc::clone(&self.store);
        blocking(move || store.collect(Needs { as_of, packs, jobs: data_jobs })).await
    }

    /// The digests of all that this node must keep for these sessions: the root of each point that
    /// it holds, and the packs which that root lists. `memory` spares reading a root twice.
    async fn needed_packs(
        self: &Arc<Self>,
        sessions: &[SessionInfo],
        memory: &mut Memory,
    ) -> Result<BTreeSet<Digest>, Failure> {
        let mut roots = BTreeSet::new();
        for point in Vec::from_iter(sessions.iter().flat_map(all_points)) {
            if point.holder(self.core.me).is_none() {
                continue;
            }
            let root = root_of(point).digest;
            let is_unread = roots.insert(root) && !memory.packs.contains_key(&root);
            if !is_unread {
                continue;
            }

            match self.source(point).await {
                Ok(source) => {
                    let packs = source.root.packs.values().map(|pack| pack.digest);
                    memory.packs.insert(root, packs.collect());
                }
                // The root is lost for good, and without it the point's packs are of no use.
                Err(failure) if point.is_damaged && !failure.may_pass => {}
                Err(failure) => return Err(failure),
            }
        }

        memory.packs.retain(|root, _| roots.contains(root));
        Ok(memory.packs.values().flatten().copied().chain(roots).collect())
    }
}
