//! Answers questions of other nodes about this node's audit logs.
//!
//! Must never: hold more than a few segments in memory for other nodes.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use longshore_core::{GroupId, Runtime};
use longshore_model::audit::{Checked, SegmentInfo};
use longshore_raft::transport::Replier;
use longshore_storage::Disk;
use tokio::sync::Semaphore;

use super::calls::{AuditCall, AuditCallReply, Position};
use super::groups::{AuditGroups, AuditReplica};
use super::passes::PassRequests;
use super::segments::Segments;
use crate::wire;

/// Most calls that are answered at a time, since each may hold a segment in memory.
const CALLS_MAX: usize = 16;
/// Most calls that wait for their turn.
const WAITING_MAX: usize = 1_024;

/// Serves this node's audit logs and segments to other nodes. One per node.
pub(crate) struct AuditServer {
    pub(super) segments: Arc<Segments>,
    /// For the saver of this node.
    pub(super) passes: PassRequests,
    /// Unset while the node starts.
    groups: OnceLock<Arc<dyn AuditGroups>>,
    calls: Semaphore,
    waiting: Semaphore,
}

impl AuditServer {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self {
            segments: Segments::new(disk),
            passes: PassRequests::default(),
            groups: OnceLock::new(),
            calls: Semaphore::new(CALLS_MAX),
            waiting: Semaphore::new(WAITING_MAX),
        })
    }

    /// Sets the groups whose logs are served.
    pub(crate) fn serve(&self, groups: Arc<dyn AuditGroups>) {
        let _ = self.groups.set(groups);
    }

    /// Handles a call from another node. Returns at once.
    pub(crate) fn receive(self: &Arc<Self>, body: &Bytes, replier: Replier) {
        let call = match wire::decode::<AuditCall>(body) {
            Ok(call) => call,
            Err(error) => return replier.refuse(error),
        };
        let this = Arc::clone(self);
        Runtime::run_task("audit call", async move {
            let Ok(_slot) = this.waiting.try_acquire() else {
                return replier.refuse(format!("{WAITING_MAX} audit calls are waiting, the limit"));
            };
            // Without a permit: other nodes may need one to send what this call waits for.
            let ready = this.prepare(call).await;
            // The caller has its own time limit.
            let Ok(_permit) = this.calls.acquire().await else {
                return replier.refuse("the node is stopping");
            };
            replier.reply(wire::encode_reply(&this.answer_if(ready, call).await));
        });
    }

    pub(super) async fn answer(&self, call: AuditCall) -> AuditCallReply {
        self.answer_if(self.prepare(call).await, call).await
    }

    /// Waits until this node has what it needs for a check. The error says why it has not.
    async fn prepare(&self, call: AuditCall) -> Result<(), String> {
        let AuditCall::Check { group, index, .. } = call else { return Ok(()) };
        let Some(replica) = self.replica(group) else { return Ok(()) };
        if !replica.until_applied(index).await {
            return Err("its replica lags behind".to_owned());
        }
        // After a restart, copies of segments that were closed meanwhile are still on their way.
        let copies = self.segments.list().await.map_err(|error| error.to_string())?;
        let is_coming = |segment: &SegmentInfo| !segment.is_lost() && !copies.contains(&segment.id);
        if replica.read(|log| log.segments().any(is_coming)) {
            self.passes.request().await;
        }
        Ok(())
    }

    async fn answer_if(&self, ready: Result<(), String>, call: AuditCall) -> AuditCallReply {
        if let Err(why) = ready {
            return AuditCallReply::Failed(why);
        }
        match call {
            AuditCall::Segment(id) => match self.segments.read(id).await {
                Ok(copy) => copy.map_or(AuditCallReply::Missing, AuditCallReply::Segment),
                Err(error) => AuditCallReply::Failed(error.to_string()),
            },
            AuditCall::Position(group) => match self.replica(group) {
                Some(replica) => {
                    replica.catch_up().await;
                    // In this order, so that every replica that has applied the entry has the
                    // event.
                    let seq = replica.read(|log| log.head().seq);
                    AuditCallReply::Position(Position { index: replica.applied(), seq })
                }
                None => AuditCallReply::Missing,
            },
            AuditCall::After { group, seq } => match self.replica(group) {
                Some(replica) => replica.read(|log| {
                    let starts = log.heads().into_iter().rev().find(|head| head.seq <= seq);
                    let start = starts.map_or(0, |head| head.seq);
                    AuditCallReply::After { start, part: log.part_after(seq) }
                }),
                None => AuditCallReply::Missing,
            },
            AuditCall::Check { group, after, until, .. } => match self.replica(group) {
                Some(replica) => self.check(&*replica, after, until).await,
                None => AuditCallReply::Missing,
            },
        }
    }

    fn replica(&self, group: GroupId) -> Option<Arc<dyn AuditReplica>> {
        self.groups.get().and_then(|groups| groups.get(group))
    }

    async fn check(&self, replica: &dyn AuditReplica, after: u64, until: u64) -> AuditCallReply {
        let Ok(stretch) = replica.read(|log| log.stretch(after, until)) else { return AuditCallReply::Moved };
        let segments = Arc::clone(&self.segments);
        let checked: std::io::Result<Result<Checked, String>> = Runtime::blocking(move || {
            let mut failure = None;
            let checked = stretch.check(|segment: &SegmentInfo| match segments.read_as_is(segment.id) {
                Ok(copy) => copy,
                Err(error) => {
                    failure.get_or_insert(error.to_string());
                    None
                }
            });
            failure.map_or(Ok(checked), Err)
        })
        .await;
        match checked {
            Ok(Ok(checked)) => AuditCallReply::Checked(checked),
            Ok(Err(why)) => AuditCallReply::Failed(why),
            Err(error) => AuditCallReply::Failed(error.to_string()),
        }
    }
}
