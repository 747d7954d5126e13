//! The caches of a project in its points. Each is a file of the hidden volume. Since release
//! 0.22.0.
//!
//! A cache is in another Raft group than its project's session, so it follows a switch, in a step
//! that can be repeated. Moves and failovers leave it alone: it is newer than any point.

use std::sync::Arc;
use std::time::Duration;

use longshore_core::{Blob, Runtime};
use longshore_model::operations::SessionId;
use longshore_model::operations::placement::lot;
use longshore_model::projects::{ProjectInfo, cache_name};
use longshore_model::sessions::{PAUSE_USUAL_MS, Point, Task};

use super::Points;
use super::blobs::CHUNKS;
use super::failure::Failure;
use super::payload::Payload;
use super::reading::{FEED_BYTES, Reading};
use super::runner::Attempt;
use crate::cache::{WholeError, WholeRequest};

/// Short, because the containers may be paused while a cache freezes its keys.
const FREEZE_TIMEOUT: Duration = Duration::from_millis(PAUSE_USUAL_MS / 2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(120);
/// A point lists what it lacks as texts. That of a cache is this prefix and the namespace.
const LACK_PREFIX: &str = "the cache ";
/// After this many failed attempts, a point goes on without the caches that it cannot read.
const FAILURES_BEFORE_OMISSION: u32 = 2;
/// The total of an activity whose progress is not counted in bytes.
const NO_BYTE_COUNT: u64 = 0;

/// A cache on its way into a point.
pub(super) struct SavedCache {
    namespace: String,
    /// Names the frozen keys on the cache's leader.
    id: u64,
    /// Empty until it is fetched.
    dump: Result<Blob, WholeError>,
}

fn file_of(namespace: &str) -> String {
    format!("caches/{namespace}")
}

/// What a restore leaves out, for each cache among the `lacks` of its point.
pub(super) fn unrestored_caches(lacks: &[String]) -> Vec<String> {
    let caches = lacks.iter().filter(|lack| lack.starts_with(LACK_PREFIX));
    caches
        .map(|cache| format!("the restore of {cache}, which the point lacks; its keys stay as they are"))
        .collect()
}

/// The namespaces of the caches that stand in for a project's services.
pub(super) fn namespaces_of(ProjectInfo { project, .. }: &ProjectInfo) -> Vec<String> {
    let cached = project.services.iter().filter(|service| service.cache.is_some());
    cached.map(|service| cache_name(project.name.as_str(), &service.name)).collect()
}

impl Attempt {
    /// The namespaces of the caches that the session's project uses.
    pub(super) async fn caches(&self) -> Result<Vec<String>, Failure> {
        self.points.caches_of(&self.info.session.name).await
    }

    /// Lets each cache set its present keys aside, for [`Self::fetch_caches`]. That fixes the
    /// moment that the point shows.
    pub(super) async fn freeze(&self, namespaces: &[String]) -> Vec<SavedCache> {
        self.freeze_with(namespaces, WholeRequest::Freeze).await
    }

    /// Downloads the keys that the caches had when the volumes that this job saves were replaced by
    /// a switch (a restore, move, failover or undo). Leaves out the caches that no longer have
    /// them.
    pub(super) async fn replaced_caches(&self) -> Vec<SavedCache> {
        let Some(chosen) = self.info.session.generations.chosen else { return Vec::new() };
        // `chosen.switch` counts the switches before that one. Caches count that one too.
        let switch = u64::from(chosen.switch) + 1;
        let namespaces = &self.points.kept_caches(&self.info.session.name);
        let mut caches = self.freeze_with(namespaces, |id| WholeRequest::FreezeReplaced { id, switch }).await;
        caches.retain(|cache| !matches!(cache.dump, Err(WholeError::Refused(_))));
        self.fetch_caches(caches).await
    }

    /// Lets all caches set keys aside at the same time. `request` makes the request for a cache
    /// from a new id, which names the frozen keys. Downloads nothing: each result's `dump` is an
    /// empty blob for [`Self::fetch_caches`] to fill, or the error if the cache has not frozen its
    /// keys.
    async fn freeze_with(
        &self,
        namespaces: &[String],
        request: impl Fn(u64) -> WholeRequest,
    ) -> Vec<SavedCache> {
        let freeze = |namespace: String| {
            let id = Runtime::random_u64();
            let request = request(id);
            async move {
                let frozen = self.points.wholes.ask(&namespace, request, FREEZE_TIMEOUT).await;
                SavedCache { namespace, id, dump: frozen.map(|_| Blob::default()) }
            }
        };
        let frozen = Vec::from_iter(namespaces.iter().cloned().map(freeze));
        futures_util::future::join_all(frozen).await
    }

    /// Downloads the frozen keys. Call it soon: a cache's leader keeps them only for a minute.
    pub(super) async fn fetch_caches(&self, mut caches: Vec<SavedCache>) -> Vec<SavedCache> {
        for cache in &mut caches {
            if cache.dump.is_err() {
                continue;
            }
            self.progress.begin(format!("reading the cache {}", cache.namespace), NO_BYTE_COUNT);
            let request = WholeRequest::Dump(cache.id);
            let answer = self.points.wholes.ask(&cache.namespace, request, TRANSFER_TIMEOUT).await;
            cache.dump = answer.map(|mut blobs| blobs.pop().unwrap_or_default());
        }
        caches
    }

    /// Writes the caches into a new point. Returns those that the point lacks, in words.
    pub(super) async fn save_caches(
        &self,
        reading: &mut Reading<'_>,
        caches: &[SavedCache],
    ) -> Result<Vec<String>, Failure> {
        // A cache without a quorum must not cost a database its backups, so the last attempt goes
        // on without it. A move does not restore caches at all. `runs` has only the containers with
        // volumes.
        let has_volumes = !self.info.runs.is_empty();
        let is_last_attempt = self.job.failures >= FAILURES_BEFORE_OMISSION;
        let may_lack = has_volumes && (is_last_attempt || self.job.task == Task::Move);

        let mut lacks = Vec::new();
        for SavedCache { namespace, dump, .. } in caches {
            match dump {
                Ok(dump) => {
                    reading.scanner()?.begin_blob(&file_of(namespace));
                    for piece in dump.chunks(FEED_BYTES) {
                        reading.feed_blob(dump.slice_ref(piece)).await?;
                    }
                    reading.scanner()?.end_blob();
                }
                Err(error) if may_lack => {
                    tracing::warn!(namespace, %error, "a recovery point lacks a cache");
                    lacks.push(format!("{LACK_PREFIX}{namespace}"));
                }
                Err(error) => {
                    return Err(Failure::transient(format!("cannot read the cache {namespace}: {error}")));
                }
            }
        }
        Ok(lacks)
    }

    /// Makes the caches match the volumes that this job has just put in place: a restore or a copy
    /// loads the point's keys, and an undo brings back the replaced keys. Other jobs change
    /// nothing.
    pub(super) async fn switch_caches(&self) -> Result<(), Failure> {
        let session = &self.info.session;
        // `lot` is a hash. It is the same in every attempt, so that the step can be repeated.
        let job_hash = lot(&[self.job.id.to_string().as_bytes(), &self.job.began.0.to_le_bytes()]);
        // A *switch* is a job's replacement of the session's runs and volumes.
        let switch = u64::from(session.switches);

        match self.job.task {
            Task::Restore | Task::Copy => {
                self.progress.begin("restoring the caches", NO_BYTE_COUNT);
                self.points.restore_caches(&session.name, self.source_point()?, job_hash, switch).await
            }
            Task::Undo => {
                // `chosen` names the replaced volumes that the undo brings back. A cache has only
                // the keys that the switch before this one has replaced. If the undo reverts that
                // switch, the count has risen twice since `chosen.switch`: for that switch, and for
                // the undo.
                let chosen = session.generations.chosen;
                let undoes_an_older_switch =
                    chosen.is_some_and(|chosen| chosen.switch + 2 != session.switches);
                if undoes_an_older_switch {
                    return Ok(());
                }
                for namespace in self.caches().await? {
                    self.points
                        .change_cache(&namespace, WholeRequest::Undo { job: job_hash, switch })
                        .await?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Points {
    /// The namespaces that belong to a project, also while it is down.
    pub(crate) fn kept_caches(&self, name: &SessionId) -> Vec<String> {
        self.core.group.with_state(|state| {
            let own =
                state.wholes.iter().filter(|(_, record)| record.project.as_deref() == Some(name.as_str()));
            own.map(|(namespace, _)| namespace.clone()).collect()
        })
    }

    /// The namespaces that a project's services use at present.
    pub(crate) async fn caches_of(&self, name: &SessionId) -> Result<Vec<String>, Failure> {
        if self.kept_caches(name).is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.router.project(name).await?.as_ref().map(namespaces_of).unwrap_or_default())
    }

    async fn change_cache(&self, namespace: &str, request: WholeRequest) -> Result<(), Failure> {
        let changed = self.wholes.ask(namespace, request, TRANSFER_TIMEOUT).await;
        changed
            .map(drop)
            .map_err(|error| Failure::lasting(format!("cannot restore the cache {namespace}: {error}")))
    }

    /// Replaces the keys of a project's caches by those in a point. A cache that the point does not
    /// have stays as it is. `job` identifies this restore, so that it can be repeated. `switch` is
    /// the session's count of switches, by which an undo finds the replaced keys.
    pub(crate) async fn restore_caches(
        self: &Arc<Self>,
        name: &SessionId,
        point: &Point,
        job: u64,
        switch: u64,
    ) -> Result<(), Failure> {
        for namespace in self.caches_of(name).await? {
            let source = self.source(point).await?;
            // A point has its caches as files of a hidden volume. This is that volume's file list.
            let tree = source.hidden_tree().await?;

            // A namespace is `PROJECT.SERVICE`, so a copy of a project has other namespaces than
            // the point.
            let project_prefix_len = cache_name(name.as_str(), "").len();
            let service = &namespace[project_prefix_len..];
            let original = cache_name(Payload::of(&source.root)?.session.as_str(), service);
            let Some(entry) = tree.find(file_of(&original).as_bytes()) else { continue };

            let mut dump = Vec::with_capacity(entry.stat.size as usize);
            // Reads the file in batches of `CHUNKS` parts.
            for parts in Vec::from_iter(longshore_volumes::archive::contents(entry)).chunks(CHUNKS) {
                dump.extend_from_slice(&source.read_parts(parts.to_vec()).await?);
            }
            self.change_cache(&namespace, WholeRequest::Restore { job, switch, dump: dump.into() }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_names_the_caches_that_its_point_lacks() {
        let remarks = unrestored_caches(&["the image web:1".to_owned(), format!("{LACK_PREFIX}shop.redis")]);
        assert!(matches!(&remarks[..], [one] if one.contains("the cache shop.redis")), "{remarks:?}");
    }

    #[test]
    fn stored_lack_of_a_cache_stays_as_released() {
        assert_eq!(LACK_PREFIX, "the cache ");
    }
}
