//! Saves the closed segments of this node's replicas, so that they can leave the groups' states.
//!
//! One pass compares what the states list with the copies on this disk, and takes the missing
//! steps. A replica that is behind gets its copies from other nodes. A full disk needs no special
//! care: the next pass tries again, and until then the events stay in the states.
//!
//! Must never: report a segment that is not durable here, add an entry to a log that changes
//! nothing, or read anything but memory while no log has a segment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use longshore_core::backoff::next_pause;
use longshore_core::machine::LogTime;
use longshore_core::{Blob, Instant, NodeId, Runtime};
use longshore_model::audit::{AuditCommand, SegmentId, SegmentInfo};
use longshore_storage::BlobError;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::client::{AuditClient, SegmentCopy};
use super::groups::AuditReplica;
use super::segments::Segments;

/// Interval of the passes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before a missing segment is looked for again. Doubles each time, up to the second value.
const SEARCH_PAUSES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(3_600)];
/// Most missing segments of one replica that one pass looks for.
const SEARCHES_MAX: usize = 256;
/// A replica that has not saved a segment for this long has a problem.
const SAVE_TIME_MS: u64 = 60_000;

/// The loop that copies closed audit segments from the groups' states to disk. One per node.
pub(crate) struct Saver {
    client: Arc<AuditClient>,
    /// Why this node could not save a segment in the last pass.
    failure: Mutex<Option<String>>,
    searches: Mutex<BTreeMap<SegmentId, Search>>,
}

/// When to look for a segment again that no reachable node has.
#[derive(Debug, Clone, Copy)]
struct Search {
    next: Instant,
    pause: Duration,
}

/// What a replica lacks.
#[derive(Debug, Default)]
struct Missing {
    /// Segments that are still in the state.
    held: Vec<(SegmentId, Blob)>,
    /// Segments that only other nodes have.
    elsewhere: Vec<SegmentInfo>,
    /// Segments that the group does not know to be saved here.
    unreported: Vec<SegmentId>,
}

impl Saver {
    pub(crate) fn new(client: Arc<AuditClient>) -> Arc<Self> {
        Arc::new(Self { client, failure: Mutex::default(), searches: Mutex::default() })
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        // Copies that an earlier process has left, and that no log lists any longer.
        let _ = self.segments().list().await;
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.client.server.passes.requested() => {}
                () = Runtime::sleep(CHECK_INTERVAL) => {}
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.pass() => {}
            }
        }
    }

    /// Why this node cannot save segments at the moment.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// The reachable nodes whose replicas do not save segments, so that events wait in the state of
    /// a group. Sees only groups with a replica on this node.
    pub(crate) fn nodes_without_copies(&self) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for replica in self.client.groups.here() {
            let Some(voters) = replica.voters() else { continue };
            let until = LogTime(replica.log_time().0.saturating_sub(SAVE_TIME_MS));
            let ids = voters.keys().copied().collect();
            let late = replica.read(|log| log.not_saved_by(&ids, until));
            nodes.extend(late.iter().filter_map(|replica| voters.get(replica)).copied());
        }
        nodes.retain(|node| self.client.groups.is_alive(*node));
        nodes
    }

    fn segments(&self) -> &Arc<Segments> {
        &self.client.server.segments
    }

    pub(super) async fn pass(&self) {
        let _pass = self.client.server.passes.begin();
        let replicas = self.client.groups.here();
        for replica in &replicas {
            self.sweep(&**replica).await;
        }
        let saved = self.save_all(&replicas).await;
        let failure = saved.err().map(|error| error.to_string());
        let before = std::mem::replace(&mut *self.failure.lock(), failure.clone());
        match failure {
            Some(error) if before.is_none() => {
                tracing::warn!(%error, "cannot save the audit log; retrying until it works");
            }
            None if before.is_some() => tracing::info!("the audit log is saved again"),
            _ => {}
        }
        if let Err(error) = self.delete_old().await {
            tracing::warn!(%error, "cannot delete old segments of the audit log; retrying later");
        }
    }

    /// Adds and removes events that are due, in the groups that this node leads.
    async fn sweep(&self, replica: &dyn AuditReplica) {
        let keep_ms = self.client.groups.keep_ms();
        let is_due = || replica.next_sweep(keep_ms).is_some_and(|due| due <= replica.log_time());
        if replica.is_leader() && is_due() {
            let command = AuditCommand::Sweep { keep_ms, unix_ms: Runtime::unix_time_ms() };
            if let Err(error) = replica.propose(command).await {
                tracing::debug!(group = %replica.group(), %error, "cannot sweep an audit log; retrying");
            }
        }
    }

    async fn save_all(&self, replicas: &[Arc<dyn AuditReplica>]) -> Result<(), BlobError> {
        let has_segments =
            |replica: &&Arc<dyn AuditReplica>| replica.read(|log| log.segments().next().is_some());
        let with_segments: Vec<_> = replicas.iter().filter(has_segments).collect();
        if with_segments.is_empty() {
            self.searches.lock().clear();
            return Ok(());
        }
        let copies = self.segments().list().await?;
        // One group must not hold up the others, so the first error is returned at the end.
        let mut result = Ok(());
        for replica in with_segments {
            let saved = self.save(&**replica, &copies).await;
            result = result.and(saved);
        }
        result
    }

    async fn save(&self, replica: &dyn AuditReplica, copies: &BTreeSet<SegmentId>) -> Result<(), BlobError> {
        let Missing { held, elsewhere, mut unreported } = missing(replica, copies);
        let mut saved = Ok(());
        for (id, bytes) in held {
            if saved.is_ok() {
                saved = self.segments().save(id, bytes.to_vec()).await;
            }
            // Report those before it, also if the disk stays full.
            if saved.is_err() {
                unreported.retain(|other| *other != id);
            }
        }
        let voters = replica.voter_ids().filter(|voters| voters.contains(&replica.id()));
        if let Some(voters) = voters.filter(|_| !unreported.is_empty()) {
            let command = AuditCommand::Saved { replica: replica.id(), segments: unreported, voters };
            if let Err(error) = replica.propose(command).await {
                tracing::debug!(group = %replica.group(), %error, "cannot report saved segments; retrying");
            }
        }
        saved?;
        self.fetch(replica, elsewhere).await
    }

    /// Copies segments from other nodes. If none has a segment any longer, the group records the
    /// loss, and nobody looks for it again.
    async fn fetch(&self, replica: &dyn AuditReplica, missing: Vec<SegmentInfo>) -> Result<(), BlobError> {
        let is_due =
            |id: &SegmentId| self.searches.lock().get(id).is_none_or(|search| search.next <= Instant::now());
        let mut gone = Vec::new();
        for SegmentInfo { id, .. } in missing.into_iter().filter(|one| is_due(&one.id)).take(SEARCHES_MAX) {
            match self.client.segment(replica.group(), id).await {
                SegmentCopy::Found(bytes) => {
                    self.segments().save(id, bytes).await?;
                    self.searches.lock().remove(&id);
                    continue;
                }
                SegmentCopy::Gone => gone.push(id),
                SegmentCopy::Unreachable => {}
            }
            let mut searches = self.searches.lock();
            let [first, longest] = SEARCH_PAUSES;
            let pause = searches.get(&id).map_or(first, |search| next_pause(search.pause, longest));
            searches.insert(id, Search { next: Instant::now() + pause, pause });
        }
        if !gone.is_empty() && replica.is_leader() {
            let (group, segments) = (replica.group(), gone.len());
            tracing::error!(%group, segments, "no node has these parts of the audit log");
            let command = AuditCommand::Lost { segments: gone, unix_ms: Runtime::unix_time_ms() };
            if let Err(error) = replica.propose(command).await {
                tracing::debug!(group = %replica.group(), %error, "cannot report lost segments; retrying");
            }
        }
        Ok(())
    }

    /// Deletes copies that no replica of this node lists.
    async fn delete_old(&self) -> Result<(), BlobError> {
        if !self.segments().has_old() || !self.client.groups.is_complete() {
            return Ok(());
        }
        let as_of = self.segments().now();
        let listed = |replica: &Arc<dyn AuditReplica>| {
            replica.read(|log| log.segments().map(|segment| segment.id).collect::<Vec<_>>())
        };
        let listed: BTreeSet<SegmentId> = self.client.groups.here().iter().flat_map(listed).collect();
        self.searches.lock().retain(|id, _| listed.contains(id));
        match self.segments().retain(listed, as_of).await? {
            0 => {}
            deleted => tracing::debug!(deleted, "deleted old segments of the audit log"),
        }
        Ok(())
    }
}

fn missing(replica: &dyn AuditReplica, copies: &BTreeSet<SegmentId>) -> Missing {
    replica.read(|log| {
        let mut missing = Missing::default();
        for segment in log.segments().filter(|one| !one.is_lost() && !copies.contains(&one.id)) {
            match log.held(segment.id) {
                Some(bytes) => missing.held.push((segment.id, bytes.clone())),
                None => missing.elsewhere.push(*segment),
            }
        }
        missing.unreported = log.unsaved(replica.id()).map(|(segment, _)| segment.id).collect();
        missing
    })
}
